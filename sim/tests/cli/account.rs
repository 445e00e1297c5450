//! The account of checks: no demand passes without its check, and no known failure hides another.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use crate::command::Project;

/// Without `--deny unchecked`, so that no case fails only for a cell that has no seed.
const CI: &str = "run x --allow vacuous";

pub(super) const TABLE: &str =
    "CREATE TABLE t (k INT PRIMARY KEY, n INT); INSERT INTO t SELECT value, value % 2 FROM generate_series(1, 40);";
pub(super) const VIEW: &str = "CREATE MATERIALIZED VIEW v AS SELECT n, count(*) AS c FROM t GROUP BY n;";
pub(super) const CRASH: &str = r#"on = [{ fill = "v", progress = "50%", do.crash = "leader of it" }]"#;
pub(super) const HOLDS: &str = r#"expect.holds = ["SELECT k FROM t WHERE k < 0"]"#;
pub(super) const KAFKA: &str = "cluster = { nodes = 1, kafka.topics.topic = 1 }";
pub(super) const SOURCE: &str = "CREATE SOURCE s (k INT PRIMARY KEY) WITH (broker = 'kafka', topic = 'topic')";
pub(super) const SINK: &str = "CREATE SINK feed FROM t WITH (broker = 'kafka', topic = 'topic')";
const NEVER: &str = r#"expect.happened = ["CompactionStarted"]"#;

/// A project whose only scenario, x, has this `sql` and these other lines.
pub(super) fn project(sql: &[&str], lines: &[&str]) -> Project {
    let project = Project::new();
    ["one", "two"].iter().for_each(|name| fs::remove_file(project.path(&format!("scenarios/{name}.toml"))).unwrap());
    fs::create_dir(project.path("snapshots")).unwrap();
    project.write("scenarios/x.toml", &format!("# A case.\nsql = {sql:?}\n{}\n", lines.join("\n")));
    project
}

pub(super) fn read(project: &Project, file: &str) -> String {
    fs::read_to_string(project.path(file)).unwrap()
}

pub(super) fn edit(project: &Project, file: &str, old: &str, new: &str) {
    let text = read(project, file);
    assert!(text.contains(old), "{text}");
    project.write(file, &text.replace(old, new));
}

/// The demands of this kind in a JSON line.
fn demands<'a>(line: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    line["checks"].as_array().unwrap().iter().filter(move |demand| demand["kind"] == kind)
}

/// The entry of an oracle or of one of its parts, after seed 1 of a scenario that passes.
fn entry_of(project: &Project, oracle: &str) -> Value {
    let (seeds, _) = project.json("run x --seeds 1..1", 0);
    demands(&seeds[0], "oracle").find(|demand| demand["name"] == oracle).unwrap().clone()
}

fn know(project: &Project, entries: &[&str]) {
    let entry = |keys: &&str| format!("[[failure]]\n{keys}\nreason = \"Open.\"\nuntil = 2999-01-01\n");
    project.write("known-failures.toml", &entries.iter().map(entry).collect::<String>());
}

#[test]
fn no_kind_of_demand_passes_without_its_check() {
    let outage = r#"{ crash = "every node", restart_after = "5s" }"#;
    let unanswered =
        format!(r#"step = [{outage}, {{ sql = "SELECT k FROM t", rows = 9, within = "1s", unknown = "ignore" }}]"#);
    let late = r#"step = [{ wait = { event = "CompactionStarted", within = "1s" } }]"#;
    let cases: &[(&str, &str, &[&str])] = &[
        ("rule", "did_not_happen", &[r#"on = [{ event = "CompactionStarted", do.crash = "it" }]"#]),
        ("claim", "did_not_happen", &[NEVER]),
        ("fault", "no_effect", &[r#"step = [{ cut = { kind = "truncate", side = "request" } }]"#]),
        ("oracle", "not_reached", &[]),
        ("branch", "not_reached", &[]),
        ("reply", "no_answer", &[&unanswered]),
        (
            "workload",
            "not_reached",
            &[
                r#"workload = [{ name = "w", ops = 1, sql = "SELECT :op" }]"#,
                r#"on = [{ event = "CompactionStarted", do.sql = "START WORKLOAD w" }]"#,
                "expect.may_idle = true",
            ],
        ),
        ("query", "not_reached", &[late, r#"expect.exempt = [{ oracle = "liveness", reason = "a test" }]"#]),
        ("source", "unmoved", &[KAFKA, &format!("step = [{{ sql = {SOURCE:?} }}]")]),
        ("sink", "unmoved", &[KAFKA, &format!("step = [{{ sql = {:?} }}]", SINK.replace(')', ", paused = true)"))]),
        ("environment", "no_effect", &["cluster = { nodes = 1, environment.loss_percent = 1 }"]),
        ("ending", "no_spare_node", &["cluster.nodes = 2", r#"step = [{ ending = "sick_minority" }]"#]),
        ("snapshot", "vacuous", &[NEVER, r#"step = [{ measure = "all" }]"#]),
        ("cell", "vacuous", &[r#"matrix.event = ["Applied", "CompactionStarted"]"#, r#"expect.happened = ["$event"]"#]),
    ];
    let source = include_str!("../../src/outcome/account.rs");
    let declared =
        source.lines().skip_while(|line| line.trim() != "Kind {").skip(1).map_while(|line| line.split_once(" = "));
    let kinds: BTreeSet<String> = declared.map(|(kind, _)| kind.trim().to_lowercase()).collect();
    assert_eq!(kinds, cases.iter().map(|(kind, ..)| kind.to_string()).collect(), "each kind needs a case");

    for (kind, skip, lines) in cases {
        // Without a row, `replicas_scan` has nothing to compare.
        let sql = if *kind == "oracle" { "CREATE TABLE t (k INT PRIMARY KEY)" } else { TABLE };
        let project = project(&[sql], &[lines, &[HOLDS][..]].concat());
        let line = if *kind == "branch" {
            project.sim("replay x --seed 1 --out out", 0);
            project.write(
                "plan.toml",
                &(read(&project, "out/x@1/plan.toml") + "[[branch]]\nat = \"point 999999\"\nreseed = 1\n"),
            );
            project.json("replay plan.toml", 14).0.remove(0)
        } else {
            project.json(&format!("{CI} --seeds 1..2"), 14).1
        };
        let is_zero =
            |demand: &Value| demand["checked"] == 0 && demand["need"] != "optional" && demand["skipped"][skip].is_u64();
        assert!(demands(&line, kind).any(is_zero), "{kind}: {:#}", line["checks"]);
    }
}

#[test]
fn shards_add_up_and_every_report_names_a_zero() {
    let project = project(&[TABLE], &["cluster.nodes = 2", r#"step = [{ ending = "sick_minority" }]"#]);
    for shard in 1..=2 {
        project.sim(&format!("{CI} --seeds 1..2 --shard {shard}/2 --out part-{shard}"), 0);
    }
    let output = project.sim("merge part-1 part-2 --allow vacuous --junit all.xml --html all.html", 14);
    assert!(output.contains("error: x: no seed checked ending sick_minority (line 4): the cluster cannot"), "{output}");
    assert!(output.contains("without a node. Add nodes"), "{output}");
    for file in ["all.xml", "all.html"] {
        assert!(
            read(&project, file).contains("ending sick_minority (line 4): checked 0 times, skipped 2 times"),
            "{file}"
        );
    }
    project.sim("merge part-1 part-2 --allow vacuous --allow unchecked", 0);
}

#[test]
fn a_cell_without_a_seed_is_named_and_can_be_denied() {
    let project = project(&[TABLE], &["matrix.nodes = [1, 2]", r#"cluster.nodes = "$nodes""#, HOLDS]);
    assert!(project.sim("run x --seeds 1..1", 0).contains("the sweep has no seed for it"));
    project.sim("run x --seeds 1..1 --deny unchecked", 14);
    project.sim("run x --seeds 1..2 --deny unchecked", 0);
}

#[test]
fn each_reviewed_file_is_compared_and_each_difference_needs_its_entry() {
    let project = project(&[TABLE, VIEW], &[CRASH]);
    project.sim("run x --seeds 1..1 --update-snapshots", 0);
    know(&project, &[r#"signature = "snapshot: fill of x""#]);
    assert!(project.sim("run --seeds 1..1", 0).contains("no run met \"snapshot: fill of x\""));

    edit(&project, "snapshots/x.fill.snap", "40 rows", "41 rows");
    project.sim("run x --seeds 1..1 --junit x.xml", 0);
    assert!(read(&project, "x.xml").contains("<skipped>"));
    edit(&project, "snapshots/x.snap", "20", "21");
    assert_eq!(project.json("run x --seeds 1..1", 15).1["new"][0], "snapshot: result of x");

    // A script that writes turns the implied result off.
    edit(&project, "scenarios/x.toml", "on = ", "workload = [{ ops = 1, sql = \"DELETE FROM t WHERE k = 0\" }]\non = ");
    let summary = project.json("run x --seeds 1..1", 15).1;
    assert!(demands(&summary, "snapshot").any(|demand| demand["skipped"]["unused"] == 1), "{summary}");
}

#[test]
fn an_entry_can_name_its_scenario_and_its_statement() {
    let project = project(&[TABLE], &[r#"expect.holds = ["SELECT 1", "SELECT 2"]"#]);
    let moved = |keys: &str| format!("signature = \"safety: line 99 of x\"\n{keys}");
    let first = moved("statement = \"SELECT 1\"");
    for (second, code) in [
        ("signature = \"raft: other\"".to_string(), 10),
        (moved("statement = \"SELECT  2;\"\nscenario = \"y\""), 10),
        (moved("statement = \"SELECT  2;\"\nscenario = \"x\""), 0),
    ] {
        know(&project, &[&first, &second]);
        project.sim("run x --seeds 1..1", code);
    }
}

#[test]
fn a_cost_difference_is_no_seed() {
    let project = project(&[TABLE], &[r#"step = [{ measure = "write" }, { sql = "DELETE FROM t" }]"#]);
    project.write("snapshots/x.cost.snap", "---\nsource: x\n---\nphase write\n      999999 fsyncs\n");
    let output = project.sim("run x --seeds 1..1", 15);
    assert!(output.contains("x: 1 passed\n") && !output.contains("plan.toml"), "{output}");
}

#[test]
fn a_check_sees_the_loaded_rows_and_the_last_ones() {
    let tables = "CREATE TABLE t (k INT PRIMARY KEY); CREATE TABLE a (k INT); CREATE TABLE b (k INT);";
    let check = r#"workload = [{ kind = "check", ops = 1, query = "SELECT k FROM t" }]"#;
    for steps in [
        r#"step = [{ sql = "INSERT INTO t VALUES (1)" }, { sleep = "1s" }, { sql = "DELETE FROM t" }]"#,
        r#"step = [{ sleep = "1s" }, { sql = "INSERT INTO t VALUES (1)" }]"#,
    ] {
        project(&[tables], &[check, steps]).sim("run x --seeds 1..1", 10);
    }
}

#[test]
fn skipped_results_and_the_skips_of_a_search_are_printed() {
    let project =
        project(&[&TABLE.replace("40", "2100")], &[r#"workload = [{ ops = 2, sql = "SELECT count(*) FROM t" }]"#]);
    let output = project.sim("run x --seeds 1..1", 0);
    assert!(output.contains("it is too large") && output.contains(". Use fewer rows"), "{output}");
    // This shard has only the first point.
    let output = project.sim("explore x --seed 1 --shard 1/1000 --faults crash --verbose", 0);
    assert!(
        output.contains("oracle indexes, of ") && output.contains("100 % (the run had nothing for it to check)"),
        "{output}"
    );
}

#[test]
#[ignore = "repeat: a rare tool"]
fn a_fork_checks_a_lasting_fault_as_a_fresh_process_does() {
    let project = project(&[TABLE, VIEW, "WAIT FOR MATERIALIZED VIEW v"], &[HOLDS]);
    let [forked, fresh] = ["", " --no-fork"].map(|flag| {
        project.json(&format!("explore x --seed 1 --shard 1/40 --jobs 1 --faults hung_disk{flag}"), 0).0.remove(0)
    });
    assert_eq!(forked["fingerprint"], fresh["fingerprint"]);
    assert!(
        demands(&forked, "oracle").any(|demand| demand["name"] == "availability/progress" && demand["checked"] == 2)
    );
}

#[test]
fn a_step_that_a_lasting_fault_blocks_excuses_only_its_region() {
    let lonely = "CREATE TABLE u (k INT PRIMARY KEY) WITH (replicas = 1)";
    let steps = r#"step = [{ power_loss = "leader of u/0" }, { sql = "SELECT * FROM u" }, { ending = "outlast" }]"#;
    let (_, summary) =
        project(&[TABLE, lonely], &[steps, r#"expect.happened = ["Applied"]"#]).json("run x --seeds 1..1", 0);
    let serves = demands(&summary, "oracle").find(|demand| demand["name"] == "availability/serves").unwrap();
    // Meta and t beside the fault, and all three regions after the calm.
    assert_eq!((&serves["checked"], &serves["skipped"]["relies_on_sick_node"]), (&Value::from(5), &Value::from(1)));
}

#[test]
fn an_image_with_a_damaged_manifest_counts_as_skipped() {
    let corrupt = r#"{ corrupt = { node = "follower of t/0", file = "manifest" } }"#;
    let restart = r#"{ power_loss = "follower of t/0", restart_after = "1s" }"#;
    let steps = format!(r#"step = [{corrupt}, {restart}, {{ sleep = "5s" }}]"#);
    let project = project(&[TABLE, "ADMIN FLUSH TABLE t"], &[&steps, r#"expect.happened = ["ReplicaLost"]"#]);
    let images = entry_of(&project, "disk_images");
    assert!(images["checked"] != 0 && images["skipped"]["damaged"].is_u64(), "{images}");
}

#[test]
fn rows_that_a_truncate_removed_are_skipped_for_that_reason() {
    let project = project(&[TABLE, "TRUNCATE TABLE t", "INSERT INTO t VALUES (1, 1)"], &[HOLDS]);
    let reads = entry_of(&project, "ledger/reads");
    assert_eq!((&reads["checked"], &reads["skipped"]), (&json!(1), &json!({ "emptied": 40 })));
}

#[test]
fn a_view_that_a_recovery_has_invalidated_counts_as_skipped() {
    let steps = r#"step = [
        { crash = "n3" },
        { sql = "INSERT INTO t VALUES (41, 1)", unknown = "retry", within = "60s" },
        { wipe = "n1", restart_after = "20s" },
        { wipe = "n2", restart_after = "20s" },
        { restart = "n3" },
        { sleep = "2s" },
        { sql = "ADMIN RECOVER WITHOUT NODES 1, 2 ACCEPT DATA LOSS", within = "60s" },
    ]"#;
    let views = entry_of(&project(&[TABLE, VIEW, "WAIT FOR MATERIALIZED VIEW v"], &[steps, HOLDS]), "views");
    assert!(views["skipped"]["invalidated"].is_u64(), "{views}");
}

#[test]
fn the_checks_before_the_model_lost_the_history_count_as_checked() {
    let project = project(&[TABLE], &[HOLDS]);
    let scenario = include_str!("../../../scenarios/recovery/second_recovery_may_restore_lost_entries.toml");
    project.write("scenarios/x.toml", scenario);
    let raft = entry_of(&project, "raft");
    assert!(raft["checked"] != 0 && raft["skipped"]["no_history"] == 1, "{raft}");
}

#[test]
fn the_unbounded_profile_waives_a_bound_or_a_timeout_and_says_so() {
    let run = "run x --seeds 1..1 --profile unbounded --deny unchecked";
    let sql = [TABLE, "ADMIN FLUSH TABLE t"];
    let bound = r#"expect.happened = ["a flush finished in t/0 at most 1 times"]"#;
    let output = project(&sql, &[bound]).sim(run, 0);
    assert!(output.contains("the profile unbounded lets the run pass") && !output.contains("exemption"), "{output}");

    let late = "step = [{ sleep = '1h' }]\nbudget = '10s'";
    let output = project(&sql, &[late]).sim(run, 0);
    assert!(output.contains("the profile unbounded waives a timeout"), "{output}");

    let corrupt = r#"step = [{ corrupt = { node = "follower of t/0", file = "sst" } }]"#;
    let output = project(&sql, &[bound, corrupt]).sim(run, 0);
    assert!(output.contains("the damage may be beyond repair; the profile unbounded lets the run pass"), "{output}");
}

#[test]
fn an_unbounded_run_that_checks_no_row_is_vacuous() {
    let storm =
        "storm = [{ kinds = ['wipe_log'], from = '1ms', until = '300ms', every = '50ms', targets = ['every node'] }]";
    let output = project(&[TABLE], &[storm, "budget = '20s'"]).sim("run x --seeds 1..1 --profile unbounded", 14);
    assert!(output.contains("no row was checked"), "{output}");
}

#[test]
fn a_lost_table_does_not_end_the_checks_of_the_others() {
    let lost = "CREATE TABLE a (k INT PRIMARY KEY) WITH (replicas = 1); INSERT INTO a VALUES (1);";
    let run = "run x --seeds 1..1 --profile unbounded";
    let project = project(&[lost, TABLE], &["step = [{ wipe = 'leader of a/0' }]"]);
    let (seeds, _) = project.json(run, 0);
    let ledger = demands(&seeds[0], "oracle").find(|demand| demand["name"] == "ledger").unwrap();
    assert_eq!((&ledger["checked"], &ledger["skipped"]["not_reached"]), (&json!(40), &json!(1)), "{ledger}");

    edit(&project, "scenarios/x.toml", "step =", "expect.holds = ['SELECT k FROM a', 'SELECT k FROM t']\nstep =");
    let output = project.sim(run, 10);
    assert!(output.contains("must return no row returns 40 rows"), "{output}");
}

#[test]
fn an_ending_reads_unread_damage_and_demands_its_repair() {
    let steps =
        "step = [{ sleep = '1s' }, { corrupt = { node = 'follower of t/0', file = 'sst' } }, { ending = 'outlast' }]";
    let heals = entry_of(&project(&[TABLE, "ADMIN FLUSH TABLE t"], &[steps, HOLDS]), "availability/heals");
    assert!(heals["checked"] == 2 && heals["skipped"].is_null(), "{heals}");
}
