//! Every fault verb works in a step, a rule, a mute and an exploration, and counts only when it meets work.

use std::collections::BTreeSet;

use sim::internal::{InjectedFault, Source, TrialFault, only_seed, read_repro};

use super::command::{Project, all};

/// The verbs of steps that are not faults.
const OTHER_VERBS: &[&str] =
    &["sql", "load", "produce", "join", "wait", "check", "sleep", "measure", "ending", "repeat"];

/// How a case keeps its fault from meeting work.
#[derive(Clone, Copy)]
enum Idle {
    /// The run ends right after the fault.
    Last,
    /// Its target resolves to no node.
    NoTarget,
    /// These steps replace the fault and the work.
    Steps(&'static str),
    /// It only ends other faults.
    Never,
}

#[derive(Clone, Copy)]
struct Case {
    fault: &'static str,
    idle: Idle,
    cluster: &'static str,
    before: &'static str,
    after: &'static str,
}

const fn case(fault: &'static str, idle: Idle) -> Case {
    Case { fault, idle, cluster: "", before: "", after: "" }
}

const fn with_sink(fault: &'static str, idle: Idle) -> Case {
    let before = r#"{ sql = "CREATE SINK s FROM t WITH (broker = 'kafka', topic = 't'); WAIT FOR SINK s" },"#;
    Case { cluster: "kafka.topics = { t = 1 }", before, ..case(fault, idle) }
}

#[rustfmt::skip]
const CASES: &[Case] = {
    use Idle::*;
    &[
        case("power_loss = 'n2', restart_after = '100ms'", NoTarget),
        case("crash = 'n2', restart_after = '100ms'", NoTarget),
        case("restart = 'n2'", NoTarget),
        case("stop = 'n2', restart_after = '100ms'", NoTarget),
        case("rolling_restart = 'n2'", NoTarget),
        case("crash_loop = 'n2', times = 2, every = '100ms'", NoTarget),
        case("wipe = 'n2', restart_after = '100ms'", NoTarget),
        case("wipe_replica = 'n2', restart_after = '100ms'", NoTarget),
        case("wipe_log = 'n2', restart_after = '100ms'", NoTarget),
        case("lose_log_end = 'n2', restart_after = '100ms'", NoTarget),
        case("pause = 'n2', for = '1s'", Last),
        Case { before: "{ pause = 'follower of t/0' }, { sleep = '1s' },", ..case("resume = 'every node'", Never) },
        case("slow = 'n2', percent = 50", Last),
        Case { cluster: "nodes = 4", ..case("add_node = 'n4'", Steps("{ add_node = 'n4' },\n{ add_node = 'n4' }")) },
        Case { cluster: "nodes = 4", ..case("remove_node = 'n2'", NoTarget) },
        case("transfer_leader = 't/0'", Steps("{ transfer_leader = 't/0', to = 'old leader' }")),
        case("isolate = 'n2', for = '1s'", Last),
        case("starve = 'n2', for = '1s'", Last),
        case("partition = [['n2'], ['n1', 'n3']], for = '1s'", Last),
        case("link = { node = 'n2', latency = '10ms' }", Last),
        case("clog = 'n2', for = '1s'", Last),
        case("reset = 'n2'", NoTarget),
        case("half_open = 'n2'", NoTarget),
        Case { before: "{ link = { node = 'n2', latency = '1ms' } },", ..case("heal = true", Never) },
        case("cut = { kind = 'write', side = 'answer' }", Last),
        case("messages = { effect = 'lose', kinds = ['write'], percent = 100, times = 1 }", Last),
        case("disk = { node = 'n2', op = 'fsync', effect = 'slow', delay = '5ms' }", Last),
        case("hold = { activity = 'replication', for = '10ms', within = '3s' }", Steps("{ hold.activity = 'repair' }")),
        Case { after: "{ sql = 'TRUNCATE TABLE t' },", ..case("clock = { node = 'every node', offset = '1s' }", Last) },
        Case { after: "{ restart = 'n2' },", ..case("option = { memtable_rows = 7 }", Last) },
        case("corrupt = { node = 'n2', file = 'sst' }", Steps("{ corrupt = { node = 'n2', file = 'small' } }")),
        case("crowd = { node = 'n2', room = 0, for = '1s' }", Last),
        // The fault of another step on its line does not count for it.
        case("slow_cpu = { node = 'n2', per_row = '5ms' }",
            Steps("{ slow_cpu = { node = 'n2', per_row = '5ms' } }, { reset = 'n3' }, { sleep = '1s' }")),
        with_sink("broker = { effect = 'down', for = '1s' }", Last),
        with_sink("broker.effect = 'move_leaders'", Last),
        with_sink("producers.effect = 'forget'", Last),
        with_sink("isolate_from_brokers = 'every node', for = '1s'", Last),
    ]
};

impl Case {
    fn verb(&self) -> String {
        let table: toml::Table = format!("do = {{ {} }}", self.fault).parse().unwrap();
        let verbs = fault_verbs();
        table["do"].as_table().unwrap().keys().find(|key| verbs.contains(*key)).unwrap().clone()
    }

    /// The scenario in which `steps` follow a flush and a second write.
    fn scenario(&self, steps: &str, rule: &str) -> String {
        let Case { cluster, before, .. } = self;
        format!(
            "# One fault.
            unknown = 'retry'
            cluster = {{ {cluster} }}
            expect.holds = ['SELECT k FROM t WHERE k < 0']
            on = [{rule}]
            step = [
                {{ sql = 'CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1); ADMIN FLUSH TABLE t' }},
                {before}
                {{ sql = 'INSERT INTO t VALUES (2), (3)' }}, {{ sleep = '350ms' }},
                {steps}
            ]"
        )
    }
}

fn fault_verbs() -> BTreeSet<String> {
    let schema = sim::internal::schema();
    let verbs =
        schema["$defs"]["step"]["oneOf"].as_array().unwrap().iter().map(|one| one["required"][0].as_str().unwrap());
    verbs.filter(|verb| !OTHER_VERBS.contains(verb)).map(String::from).collect()
}

struct Replayed {
    code: i32,
    output: String,
    faults: Vec<InjectedFault>,
    plan: String,
}

fn replay(file: &str, text: &str, flags: &str) -> Replayed {
    let project = Project::new();
    project.write(file, text);
    let ended = project.command(&format!("replay {file} {flags} --out out")).output().unwrap();
    let output = format!("{text}\n{}", all(&ended));

    let directory = only_seed(&project.path("out")).expect(&output);
    let plan = std::fs::read_to_string(directory.join("plan.toml")).unwrap();
    Replayed { code: ended.status.code().unwrap(), output, faults: read_repro(&directory).unwrap().report.faults, plan }
}

fn check(case: &Case) {
    let (verb, fault) = (case.verb(), case.fault);
    let run = |steps: &str, rule: &str| replay("scenarios/x.toml", &case.scenario(steps, rule), "--seed 1");
    let listed = |run: &Replayed| run.faults.iter().find(|fault| fault.verb == verb).expect(&run.output).clone();
    let work = format!("{{ sql = 'INSERT INTO t VALUES (4)' }}, {{ sleep = '2s' }}, {}", case.after);

    let step = run(&format!("{{ {fault} }},\n{work}"), "");
    let injected = listed(&step);
    assert!(step.code == 0 && injected.hit && matches!(injected.source, Source::Step(_)), "{}", step.output);

    let rule = run(&work, &format!("{{ event = 'WriteAnswered', nth = 2, after = '300ms', do = {{ {fault} }} }}"));
    assert!(rule.code == 0 && listed(&rule).hit && matches!(listed(&rule).source, Source::Rule(_)), "{}", rule.output);

    let muted = replay("plan.toml", &format!("{}[[mute]]\nsource = '{}'\n", step.plan, injected.source), "");
    assert!(muted.code == 0 && listed(&muted).muted && !listed(&muted).hit, "{}", muted.output);

    // An exploration has a fault only if a kind of storm draws it.
    if injected.disrupts && verb != "restart" {
        let is_drawn = |fault: &TrialFault| matches!(fault, TrialFault::Drawn(kind) if kind.sample().verb() == verb);
        let fault =
            TrialFault::all().iter().find(|fault| fault.verb() == verb || is_drawn(fault)).expect("no trial has it");
        sim::internal::grammar().try_get_matches_from(["sim", "explore", "x", "--faults", fault.verb()]).unwrap();
    }

    let idle = match case.idle {
        Idle::Last => run(&format!("{{ {fault} }}"), ""),
        Idle::NoTarget => run(&format!("{{ {} }}", fault.replace("n2", "old leader")), ""),
        Idle::Steps(steps) => run(steps, ""),
        Idle::Never => return assert!(!injected.disrupts),
    };
    assert!(idle.code == 14 && idle.output.contains("it had no effect"), "{}", idle.output);
}

#[test]
fn every_verb_works_in_a_step_a_rule_and_a_mute_and_is_vacuous_without_work() {
    assert_eq!(BTreeSet::from_iter(CASES.iter().map(Case::verb)), fault_verbs(), "each verb needs a case");
    let failed = CASES.iter().step_by(crate::stride()).filter(|case| std::panic::catch_unwind(|| check(case)).is_err());
    assert_eq!(Vec::from_iter(failed.map(|case| case.fault)), [""; 0]);
}

#[test]
fn a_later_request_is_hit_by_its_own_name_and_its_class_is_spared() {
    let view = "{ sql = 'CREATE MATERIALIZED VIEW v AS SELECT k FROM t; WAIT FOR MATERIALIZED VIEW v' }";
    let read = "{ sql = 'SELECT * FROM v' }";
    for (step, rule) in [
        ("{ messages = { effect = 'lose', kinds = ['probe'] } },", ""),
        ("{ cut = { kind = 'probe', side = 'answer' } },", ""),
        ("", "{ sending = { kind = 'probe', side = 'answer', when = 'after' }, do.reset = 'it' }"),
    ] {
        // The view's creation sends other requests of that class.
        for (last, code) in [(read, 0), ("", 14)] {
            let text = CASES[0].scenario(&format!("{step} {view}, {last}"), rule);
            let run = replay("scenarios/x.toml", &text, "--seed 1");
            assert_eq!(run.code, code, "{}", run.output);
        }
    }
}
