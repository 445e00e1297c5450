//! The flat deadline, `--allow slow`, and runs that are cut off.

use std::fs;

use serde_json::Value;

use super::command::Project;

/// The fill takes about a second for each row.
fn with_fill(rows: u64, steps: &str, more: &str) -> Project {
    let text = format!(
        r#"# Goal.
cluster.nodes = 1
step = [
    {{ sql = "CREATE TABLE t (k INT PRIMARY KEY)" }},
    {{ sql = "INSERT INTO t SELECT value FROM generate_series(1, {rows})" }},
    {{ sql = "CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 1, fill_chunk_rows = 4) AS SELECT k FROM t" }},
    {steps},
]
{more}
"#
    );
    let project = Project::new();
    project.write("scenarios/x.toml", &text);
    project
}

/// The words that a shell passes for a printed command.
fn unquoted(command: &str) -> String {
    command.replace('\'', "")
}

/// A generated run that misses a bound.
const SLOW: &str = "fuzz --self-test slow --seeds";

#[test]
fn a_slow_run_is_listed_and_fails_without_the_flag() {
    let project = Project::new();
    project.sim(&format!("{SLOW} 1..1"), 11);
    let (runs, summary) = project.json(&format!("{SLOW} 1..1 --allow slow --junit report.xml"), 0);
    let overrun = &runs[0]["overruns"][0];
    assert_eq!((&overrun["bound"], &overrun["limit"]), (&Value::from(7), &Value::from(77)));
    assert_eq!(&summary["slow"]["listed"][0]["overruns"][0], overrun);
    let listed = "swarm with seed 1 is slow: the work of a self-test is 8";
    assert!(fs::read_to_string(project.path("report.xml")).unwrap().contains(listed));

    let replay = summary["slow"]["listed"][0]["replay"].as_str().unwrap().strip_prefix("cargo sim ").unwrap();
    assert_eq!(project.json(&unquoted(replay), 0).0[0]["overruns"], runs[0]["overruns"]);
}

#[test]
fn shrink_and_why_name_the_replay_that_makes_a_slow_run_fail() {
    let project = Project::new();
    project.sim("replay swarm --seed 1 --allow slow --self-test slow --out slow", 0);
    let told = project.refusal("shrink slow");
    assert_eq!(project.refusal("why slow"), told);
    let (_, replay) = told.lines().find_map(|line| line.split_once("cargo sim ")).unwrap();
    project.sim(&unquoted(replay), 11);
}

#[test]
fn shards_add_up_their_slow_runs() {
    let project = Project::new();
    for part in 1..=2 {
        project.sim(&format!("{SLOW} 1..4 --shard {part}/2 --allow slow --out parts/{part}"), 0);
    }
    let told = project.sim("merge parts --allow slow", 11);
    assert!(told.contains("error: 4 of 4 runs missed a bound, and --allow slow accepts at most 2"), "{told}");

    project.sim(&format!("{SLOW} 1..1 --allow slow --out one"), 0);
    project.sim("merge one --allow slow", 0);
    project.sim("merge one", 11);
}

#[test]
fn the_flag_changes_no_run_that_keeps_its_bounds() {
    let project = with_fill(3, "{ wait.ready = 'v' }, { ending = 'restart' }, { ending = 'settle' }", "");
    let (strict, _) = project.json("run x --seeds 1..1 --vary", 0);
    let (allowed, summary) = project.json("run x --seeds 1..1 --vary --allow slow", 0);
    assert_eq!((&allowed[0]["fingerprint"], &summary["slow"]), (&strict[0]["fingerprint"], &Value::Null));
}

#[test]
fn a_timeout_that_a_user_wrote_stays_and_any_other_becomes_the_deadline() {
    let written = r#"{ sql = "WAIT FOR MATERIALIZED VIEW v TIMEOUT '2s'" }"#;
    with_fill(8, written, "").sim("run x --seeds 1..1 --allow slow", 11);

    // A varied step gets three more minutes in any case.
    with_fill(260, written, "").sim("run x --seeds 1..1 --vary --allow slow", 11);
    with_fill(260, "{ wait.ready = 'v' }", "").sim("run x --seeds 1..1 --vary", 0);
}

#[test]
fn a_fill_that_advances_may_end_long_after_the_faults_but_within_the_budget() {
    let claim = "expect.happened = ['Applied']";
    with_fill(200, "{ sleep = '1s' }", claim).sim("run x --seeds 1..1", 0);

    let (runs, _) =
        with_fill(200, "{ sleep = '1s' }", &format!("budget = '30s'\n{claim}")).json("run x --seeds 1..1", 11);
    assert_eq!(runs[0]["signature"], "liveness: not converged # s after the faults were lifted");
}

#[test]
fn a_varied_run_is_cut_off_unless_it_stands_still() {
    let project = Project::new();
    let steps = "step = [{ sql = 'CREATE TABLE t (k INT PRIMARY KEY)' }, { sleep = '20h' }]";
    project.write("scenarios/x.toml", &format!("# Goal.\nbudget = '23h'\n{steps}\n"));
    let (runs, summary) = project.json("run x --seeds 1..1 --vary --allow slow --wall 3s", 16);
    assert_eq!((runs.len(), &summary["seeds"], &summary["cut_off"]["runs"]), (0, &Value::from(0), &Value::from(1)));
    project.sim("fuzz --short --seeds 1..1 --wall 2s --self-test spin", 16);
}
