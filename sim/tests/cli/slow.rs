//! `--allow slow`, and runs that are cut off. A rate limit makes a correct engine miss a bound.

use std::fs;

use serde_json::Value;

use super::command::Project;

/// The fill takes about a second for each row. A file with a generator's name counts as generated.
fn with_fill(name: &str, rows: u64, steps: &str, more: &str) -> Project {
    let text = format!(
        r#"# Goal.
cluster.nodes = 1
step = [
    {{ sql = "CREATE TABLE t (k INT PRIMARY KEY)" }},
    {{ sql = "INSERT INTO t SELECT value FROM generate_series(1, {rows})" }},
    {{ sql = "CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 1) AS SELECT k FROM t" }},
    {steps},
]
{more}
"#
    );
    let project = Project::new();
    project.write(&format!("scenarios/{name}.toml"), &text);
    project
}

const WAIT: &str = r#"{ sql = "WAIT FOR MATERIALIZED VIEW v TIMEOUT '2s'" }"#;
const RUN: &str = "run scenarios/swarm.toml --seeds 1..1";

#[test]
fn a_late_run_is_listed_and_a_stuck_or_wrong_one_fails() {
    let late = with_fill("swarm", 8, WAIT, "");
    late.sim(RUN, 11);
    let (runs, summary) = late.json(&format!("{RUN} --allow slow --junit report.xml"), 0);
    let overrun = &runs[0]["overruns"][0];
    assert_eq!((&overrun["bound"], &overrun["limit"]), (&Value::from(2_000), &Value::from(22_000)));
    assert!((6_000..12_000).contains(&overrun["figure"].as_u64().unwrap()), "{overrun}");
    assert_eq!(&summary["slow"]["listed"][0]["overruns"][0], overrun);
    let listed = "swarm with seed 1 is slow: the time of the step of line 7 is ";
    assert!(fs::read_to_string(late.path("report.xml")).unwrap().contains(listed));

    let replay = summary["slow"]["listed"][0]["replay"].as_str().unwrap().strip_prefix("cargo sim ").unwrap();
    assert_eq!(late.json(replay, 0).0[0]["fingerprint"], runs[0]["fingerprint"]);

    let stuck = with_fill("swarm", 30, WAIT, "");
    assert!(stuck.sim(&format!("{RUN} --allow slow --out out"), 11).contains("stuck: the time of the step"));
    stuck.sim("replay out", 11);
    with_fill("swarm", 8, WAIT, "expect.holds = ['SELECT k FROM v']").sim(&format!("{RUN} --allow slow"), 10);
}

#[test]
fn shrink_and_why_name_the_replay_that_makes_a_slow_run_fail() {
    let project = with_fill("swarm", 8, WAIT, "");
    project.sim("replay scenarios/swarm.toml --seed 1 --allow slow --out slow", 0);
    let told = project.refusal("shrink slow");
    assert_eq!(project.refusal("why slow"), told);
    let (_, replay) = told.lines().find_map(|line| line.split_once("cargo sim ")).unwrap();
    project.sim(replay, 11);
}

#[test]
fn the_flag_changes_no_run_that_keeps_its_bounds() {
    let project = with_fill("swarm", 3, "{ wait.ready = 'v' }, { ending = 'restart' }, { ending = 'settle' }", "");
    let (strict, _) = project.json(RUN, 0);
    let (allowed, summary) = project.json(&format!("{RUN} --allow slow"), 0);
    assert_eq!((&allowed[0]["fingerprint"], &summary["slow"]), (&strict[0]["fingerprint"], &Value::Null));
}

#[test]
fn a_budget_gets_overtime_too() {
    let told = with_fill("swarm", 8, "{ wait.ready = 'v' }", "budget = '3s'").sim(&format!("{RUN} --allow slow"), 0);
    assert!(told.contains("the time of the run is ") && told.ends_with("1 passed; 1 slow\n"), "{told}");
}

#[test]
fn a_step_that_an_outage_excuses_is_not_slow() {
    let steps = "{ crash = 'n1' },\n{ sql = 'SELECT k FROM t', within = '2s' },\n{ ending = 'outlast' }";
    let (runs, summary) = with_fill("swarm", 1, steps, "").json(&format!("{RUN} --allow slow"), 14);
    assert_eq!((&runs[0]["overruns"], &summary["slow"]), (&Value::Null, &Value::Null));
}

#[test]
fn a_remedy_that_a_lost_majority_blocks_is_not_slow() {
    let text = r#"# Goal.
unknown = "retry"
accept_data_loss = true
step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "INSERT INTO t SELECT value FROM generate_series(1, 40)" },
    { sql = "CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 10) AS SELECT count(*) AS n FROM t" },
    { sql = "PAUSE JOB OF v" },
    { wipe = "n2" },
    { wipe = "n3" },
    { ending = "outlast" },
]
expect.may_idle = true
"#;
    let project = Project::new();
    project.write("scenarios/swarm.toml", text);
    let (runs, summary) = project.json(&format!("{RUN} --allow slow"), 0);
    assert_eq!((&runs[0]["overruns"], &summary["slow"]), (&Value::Null, &Value::Null));
}

#[test]
fn a_bound_that_a_user_wrote_stays() {
    with_fill("x", 8, WAIT, "").sim("run x --seeds 1..1 --allow slow", 11);

    // A varied step gets three more minutes in any case.
    let varied = "run x --seeds 1..1 --vary --allow slow";
    with_fill("x", 260, WAIT, "").sim(varied, 11);
    assert!(with_fill("x", 260, "{ wait.ready = 'v' }", "").sim(varied, 0).contains("--seed 1 --vary --allow slow"));
}

#[test]
fn an_exploration_gives_a_written_statement_overtime() {
    // The wrong row makes it keep its plan.
    let project = with_fill("x", 1, "{ sql = 'WAIT FOR MATERIALIZED VIEW v' }", "expect.holds = ['SELECT k FROM v']");
    project.sim("explore x --seed 1 --allow slow --out out", 10);
    let plan = fs::read_to_string(project.path("out/x@1-base/plan.toml")).unwrap();
    assert!(plan.contains("steps = [7]"), "{plan}");
}

#[test]
fn a_shrunk_step_gets_no_overtime_that_it_lacked() {
    let project = with_fill("x", 8, WAIT, "");
    project.sim("run x --seeds 1..1 --out out", 11);

    // A varied run has this slack too, but needs minutes to miss its bound.
    let plan = fs::read_to_string(project.path("out/x@1/plan.toml")).unwrap();
    project.write("out/x@1/plan.toml", &format!("{plan}\n[slack]\nbudget = true\n"));
    project.sim("shrink out/x@1 --for 1s", 0);
}

#[test]
fn shards_add_up_their_slow_runs() {
    let project = with_fill("swarm", 4, WAIT, "");
    for part in 1..=2 {
        project
            .sim(&format!("run scenarios/swarm.toml --seeds 1..4 --shard {part}/2 --allow slow --out parts/{part}"), 0);
    }
    let told = project.sim("merge parts --allow slow", 11);
    assert!(told.contains("error: 4 of 4 runs missed a bound, and --allow slow accepts at most 2"), "{told}");

    project.sim(&format!("{RUN} --allow slow --out one"), 0);
    project.sim("merge one --allow slow", 0);
    project.sim("merge one", 11);
}

#[test]
fn a_generated_run_is_cut_off_unless_it_stands_still() {
    let project = Project::new();
    let steps = "step = [{ sql = 'CREATE TABLE t (k INT PRIMARY KEY)' }, { sleep = '20h' }]";
    project.write("scenarios/swarm.toml", &format!("# Goal.\nbudget = '23h'\n{steps}\n"));
    let (runs, summary) = project.json(&format!("{RUN} --wall 3s"), 16);
    assert_eq!((runs.len(), &summary["seeds"], &summary["cut_off"]["runs"]), (0, &Value::from(0), &Value::from(1)));
    project.sim("fuzz --short --seeds 1..1 --wall 2s --self-test spin", 16);
}
