//! The search against fake failures: a predicate on the scenario's text stands for the engine.

use std::cell::Cell;
use std::path::Path;

use super::goal::Goal;
use super::parts::Size;
use super::search::{Attempt, Found, Search, Seen, Test};
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::outcome::injected::{Anchor, InjectedFault, Source};
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::reduce::trials::Halt;
use crate::run::script::Sent;
use crate::scenario::fault::Profile;
use crate::scenario::folders::relative;
use crate::scenario::steps::all_steps;
use crate::scenario::{Action, Scenario, write};

/// Fails if `fails` says so of the text and the seed. A statement takes 10 ms, and every rule and storm injects.
struct Fake<F> {
    fails: F,
    width: usize,
    runs_left: Cell<u64>,
}

impl<F: Fn(&str, u64) -> bool> Test for Fake<F> {
    fn first(&self, attempts: &[Attempt<'_>]) -> Result<Option<(usize, Seen)>, Halt> {
        for (at, Attempt { scenario, seed, .. }) in attempts.iter().enumerate() {
            self.runs_left.set(self.runs_left.get().checked_sub(1).ok_or(Halt::Interrupted)?);
            if (self.fails)(&write::to_toml(scenario).unwrap(), *seed) {
                return Ok(Some((at, seen(scenario, *seed))));
            }
        }
        Ok(None)
    }

    fn width(&self) -> usize {
        self.width
    }
}

fn seen(scenario: &Scenario, seed: u64) -> Seen {
    let (mut seen, mut now) = (Seen::default(), 0);
    for step in all_steps(&scenario.steps) {
        seen.script.begun.insert(step.id(), now);
        now += if let Action::Sleep(period) = step.action { period.ms * 1000 } else { 10_000 };
        seen.script.done.insert(step.id(), now);
    }
    for workload in &scenario.workloads {
        seen.script.sent.extend((1..=workload.ops).map(|op| Sent {
            at_us: now + op,
            client: format!("{}/1", workload.name),
            sql: Some(format!("INSERT INTO t (k) VALUES ({op})")),
            refused: false,
        }));
    }
    let plan = Plan::resolve(scenario, seed);
    let rules = plan.rules.iter().map(|rule| (Source::Rule(rule.name.clone()), rule.after.unwrap_or_default()));
    let storms = plan.faults.iter().map(|planned| (Source::Storm(planned.name.clone()), planned.at));
    let injected = rules.chain(storms).map(|(source, at)| {
        let (event, at_us) = ("FlushStarted".to_string(), at.ms * 1000);
        let anchor = Some(Anchor { event, node: 1, region: None, at_us, nth: 7, nth_on_node: 2 });
        let rest = serde_json::json!({ "source": source, "nth": 1, "verb": "", "what": "", "at_us": at_us,
            "events_before": 0, "events_after": 0, "victims": [], "hit": true, "muted": false, "disrupts": true });
        InjectedFault { anchor, ..serde_json::from_value(rest).unwrap() }
    });
    Seen { at_ms: 60_000, faults: injected.collect(), ..seen }
}

fn scenario(body: &str) -> Scenario {
    let text = format!("# Goal.\ntitle = \"x\"\n{body}");
    Scenario::parse(&text, "x.toml", "x", Path::new(".")).unwrap_or_else(|problems| panic!("{problems}"))
}

fn finding() -> Goal {
    Goal::of(&Report::failed(Outcome::Safety, "views: wrong", "wrong"), Profile::Default)
}

fn failed_at(line: u32, message: &str) -> Report {
    Report::default().blamed(Outcome::Safety, Cause::Step(line), "x", format!("line {line}: {message}"))
}

fn search(start: &Scenario, goal: &Goal, fake: &Fake<impl Fn(&str, u64) -> bool>) -> (Found, Result<(), Halt>) {
    let mut search = Search::new(Found { scenario: start.clone(), seed: 9, seen: seen(start, 9) }, goal, fake);
    let ended = search.run();
    (search.best, ended)
}

fn shrunk(start: &Scenario, goal: &Goal, fails: impl Fn(&str) -> bool) -> String {
    let fake = Fake { fails: |text: &str, _| fails(text), width: 1, runs_left: Cell::new(2_000) };
    let (best, ended) = search(start, goal, &fake);
    assert_eq!(ended, Ok(()));
    write::to_toml(&best.scenario).unwrap()
}

const LARGE: &str = r#"
step = [
    { sql = "CREATE TABLE t (k INT, v INT, w INT, PRIMARY KEY (k)) WITH (regions = 4, memtable_rows = 9)" },
    { sql = "CREATE TABLE u (k INT PRIMARY KEY)" },
    { sql = "CREATE MATERIALIZED VIEW of_u AS SELECT k FROM u" },
    { sql = "INSERT INTO t VALUES (1, 2, 3), (4, 5, 6), (7, 77, 9)" },
    { sql = "INSERT INTO u VALUES (1)", start = "beside" },
    { isolate = "leader of t/2" },
    { repeat = 3, steps = [
        { sql = "SELECT * FROM of_u" },
        { sleep = "1s" },
    ] },
    { heal = true },
    { power_loss = "n2" },
    { join = "beside" },
    { restart = "n2" },
    { sleep = "20s" },
]
[cluster]
nodes = 5
options = { fill_window = 3, write_window = 1 }
[[workload]]
kind = "mutate"
table = "t"
ops = 500
mix = { insert = 1 }
[[storm]]
kinds = ["crash", "pause", "rot"]
from = "5s"
until = "20s"
[expect]
happened = ["NodeStarted"]
"#;

#[test]
fn all_that_the_failure_does_not_need_is_removed() {
    let fails = |text: &str| ["CREATE TABLE t", "77", "write_window"].iter().all(|part| text.contains(part));
    let expected = "# Goal.\ntitle = \"x\"\n\n[cluster]\nnodes = 1\noptions = { write_window = 1 }\n\n\
        [[step]]\nsql = \"CREATE TABLE t (v INT)\"\nunknown = \"retry\"\n\n\
        [[step]]\nsql = \"INSERT INTO t VALUES (77)\"\nunknown = \"retry\"\n\n[expect]\nhappened = [\"NodeStarted\"]\n";
    assert_eq!(shrunk(&scenario(LARGE), &finding(), fails), expected);
}

#[test]
fn a_fault_keeps_its_end_and_a_statement_keeps_what_it_reads() {
    let text = shrunk(&scenario(LARGE), &finding(), |text| text.contains("power_loss") && text.contains("FROM of_u"));
    for kept in ["restart = \"n2\"", "CREATE TABLE u", "VIEW of_u", "nodes = 5"] {
        assert!(text.contains(kept), "{kept} is missing:\n{text}");
    }
    for gone in ["heal", "isolate", "join", "repeat", "TABLE t"] {
        assert!(!text.contains(gone), "{gone} is left:\n{text}");
    }
    let text = shrunk(&scenario(LARGE), &finding(), |text| text.contains("isolate"));
    assert!(
        text.contains("isolate = \"leader of t/0\"\n\n[[step]]\nheal = true") && !text.contains("restart"),
        "{text}"
    );
}

#[test]
fn the_faults_of_a_storm_become_steps_or_rules_at_events_and_damage_stays_repairable() {
    let as_step = shrunk(&scenario(LARGE), &finding(), |text| text.contains("pause"));
    assert!(as_step.contains("[[step]]\npause = ") && !as_step.contains("[[storm]]"), "{as_step}");
    let no_step = |text: &str| text.contains("pause") && !text.contains("\npause");
    let as_rule = shrunk(&scenario(LARGE), &finding(), no_step);
    assert!(as_rule.contains("[[on]]\nevent = \"FlushStarted\"\ndo = { pause = "), "{as_rule}");
    let damage = shrunk(&scenario(LARGE), &finding(), |text| text.contains("\"rot\""));
    assert_eq!(damage.matches("[[storm]]\nkinds = [\"rot\"]").count(), 1, "{damage}");
}

#[test]
fn a_workload_becomes_its_statements() {
    let fails = |text: &str| {
        text.contains("VALUES (3)")
            || text.contains("[[workload]]") && !text.contains("ops = 1\n") && !text.contains("ops = 2\n")
    };
    let text = shrunk(&scenario(LARGE), &finding(), fails);
    assert!(text.contains("INSERT INTO t (k) VALUES (3)") && text.matches("INSERT").count() == 1, "{text}");
}

#[test]
fn a_workload_that_only_makes_the_run_last_becomes_a_sleep() {
    let lasts = |text: &str| text.contains("[[workload]]") || text.contains("sleep = \"1m\"");
    let start = "step = [{ sql = \"CREATE TABLE t (k INT PRIMARY KEY)\" }]\n[[workload]]\nkind = \"metrics\"\n\
                 table = \"t\"\nops = 9\n[expect]\nhappened = [\"NodeStarted\"]\n";
    assert!(!shrunk(&scenario(start), &finding(), lasts).contains("[[workload]]"));
}

#[test]
fn the_result_is_the_same_for_any_number_of_jobs_though_the_failure_depends_on_the_schedule() {
    let fails = |text: &str, seed: u64| {
        text.contains("77") && text.contains("crash") && !(text.len() as u64 + seed).is_multiple_of(3)
    };
    let result = |width| {
        let (best, _) = search(&scenario(LARGE), &finding(), &Fake { fails, width, runs_left: Cell::new(9_000) });
        (best.scenario, best.seed)
    };
    let (one, seed) = result(1);
    assert_eq!(Size::of_scenario(&one, seed, Profile::Default), Size { faults: 1, statements: 2 });
    assert_eq!(result(7), (one, seed));
}

#[test]
fn a_small_scenario_keeps_what_makes_it_fail_under_most_schedules() {
    let fails = |text: &str, seed: u64| text.contains("77") && (text.contains("write_window") || seed == 9);
    let (best, _) = search(&scenario(LARGE), &finding(), &Fake { fails, width: 1, runs_left: Cell::new(2_000) });
    assert!(write::to_toml(&best.scenario).unwrap().contains("options = { write_window = 1 }"));
}

#[test]
fn a_client_goes_with_its_last_statement_and_moves_with_its_node() {
    let start = r#"step = [{ sql = "SELECT 1", client = "a" },
    { sql = "SELECT 2", client = "b" }]
cluster.clients = { a = { beside = "n2" }, b = { beside = "n3" } }
expect.happened = ["NodeStarted"]"#;
    let text = shrunk(&scenario(start), &finding(), |text| text.contains("SELECT 2") && text.contains("beside"));
    assert!(!text.contains("SELECT 1") && text.contains("beside = \"n1\""), "{text}");
}

#[test]
fn a_repeated_message_keeps_only_the_kind_that_matters() {
    let start = r#"expect.happened = ["NodeStarted"]
step = [{ messages = { effect = "repeat", kinds = ["greet", "view", "alter"], percent = 37, delay = "1s" } }]"#;
    let text = shrunk(&scenario(start), &finding(), |text| text.contains("\"view\""));
    assert!(text.contains("kinds = [\"view\"]") && !text.contains("37"), "{text}");
}

#[test]
fn an_interrupted_search_has_its_best_result() {
    let fake = Fake { fails: |text: &str, _| text.contains("77"), width: 1, runs_left: Cell::new(4) };
    let (best, ended) = search(&scenario(LARGE), &finding(), &fake);
    assert_eq!(ended, Err(Halt::Interrupted));
    let text = write::to_toml(&best.scenario).unwrap();
    assert!(text.contains("77") && !text.contains("[[storm]]"), "{text}");
}

const WRITES: &str = r#"step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "CREATE TABLE u (k INT PRIMARY KEY)" },
    { sql = "INSERT INTO t VALUES (1)" },
    { sql = "INSERT INTO t VALUES (2)" },
    { crash = "n1", restart_after = "1s" },
    { sql = "DELETE FROM t WHERE k = 2" },
    LAST,
]
[expect]
happened = ["NodeStarted"]
"#;

#[test]
fn an_expectation_keeps_what_makes_it_true() {
    let kept = |last: &str| {
        // Every candidate fails: only the goal stops the search.
        let goal = Goal::of(&failed_at(10, "wrong"), Profile::Default);
        let text = shrunk(&scenario(&WRITES.replace("LAST", last)), &goal, |_| true);
        ["TABLE t", "TABLE u", "INSERT", "DELETE", "crash"].map(|part| text.matches(part).count())
    };
    assert_eq!(kept(r#"{ sql = "SELECT * FROM t", rows = 1 }"#), [1, 0, 2, 1, 0]);
    assert_eq!(kept(r#"{ check = "SELECT 1 FROM t HAVING count(*) <> 1" }"#), [1, 0, 2, 1, 0]);
    assert_eq!(kept(r#"{ check = "SELECT k FROM t WHERE k = 2" }"#), [1, 0, 0, 1, 0]);
    assert_eq!(kept(r#"{ sql = "SELECT * FROM t" }"#), [1, 0, 0, 0, 0]);
    assert_eq!(kept(r#"{ wait = { event = "LogOpened with torn_bytes > 0" } }"#), [1, 1, 2, 1, 1]);
}

#[test]
fn a_step_fails_in_the_same_way_only_for_the_same_cause() {
    let goal = Goal::of(&failed_at(8, "load of t: [deadline] no answer from n1"), Profile::Default);
    assert!(goal.is_met(&failed_at(8, "load of t: [deadline] no answer from n3")));
    assert!(!goal.is_met(&failed_at(9, "load of t: [deadline] no answer from n1")));
    assert!(!goal.is_met(&failed_at(8, "load of t: [unknown_table] t")));
    let rows = Goal::of(&failed_at(8, "a query that must return no row returns 12 rows\nSELECT"), Profile::Default);
    assert!(rows.is_met(&failed_at(8, "a query that must return no row returns 1 row\nSELECT")));
}

#[test]
fn data_is_found_from_the_folder_of_the_new_file() {
    let way = |from: &str, to: &str| relative(Path::new(from), Path::new(to)).display().to_string();
    assert_eq!(way("/p/scenarios/regressions", "/p/scenarios/data"), "../data");
    assert_eq!(way("/p/scenarios", "/p/scenarios/data"), "data");
    assert_eq!(way("/p/target/sim", "/p"), "../..");
}

#[test]
fn a_lost_log_end_keeps_the_other_replicas() {
    let with =
        |verb| scenario(&format!("step = [{{ {verb} = 'n1', restart_after = '1s' }}]\nexpect.holds = ['SELECT 1']"));
    assert!(Goal::may_thin(&with("power_loss")));
    assert!(!Goal::may_thin(&with("lose_log_end")));
}

#[test]
fn a_draft_does_not_insist_on_an_unknown_outcome() {
    let with = |key| scenario(&format!("step = [{{ sql = 'DELETE FROM t', {key} }}]\nexpect.holds = ['SELECT 1']"));
    let mut draft = with("error = 'unknown_outcome'");
    super::draft::drop_claims(&mut draft, &finding());
    assert_eq!(draft, with("unknown = 'ignore'"));
}

#[test]
fn a_more_frequent_signature_is_suggested_with_its_first_seed() {
    let others = [("rare".to_string(), vec![1]), ("frequent".to_string(), vec![4, 7])].into();
    let note = |failed| super::finish::likelier_failure(&others, super::Tally { failed, ..Default::default() });
    assert!(note(1).is_some_and(|note| note.contains("frequent") && note.ends_with("--seed 4")));
    assert_eq!(note(2), None);
}
