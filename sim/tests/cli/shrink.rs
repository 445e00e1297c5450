//! `sim shrink`, on failures that need no bug in the engine.

use std::fs;

use super::command::{Project, all};

/// One row breaks what must hold. The other table, the workload and the storm have nothing to do with it.
const NEGATIVE: &str = r#"# Goal: fail.
title = "a negative amount"
[cluster]
nodes = 1
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT, note STRING)"
unknown = "retry"
[[step]]
sql = "CREATE TABLE u (k BIGINT PRIMARY KEY, v BIGINT)"
unknown = "retry"
[[step]]
sql = "INSERT INTO t VALUES (1, 10, 'a'), (2, -20, 'b'), (3, 30, 'c')"
unknown = "retry"
rows = 3
[[step]]
sleep = "1s"
[[workload]]
kind = "mutate"
table = "u"
ops = 4
mix = { insert = 1 }
[[storm]]
kinds = ["crash"]
from = "500ms"
until = "600ms"
[expect]
result = ["SELECT count(*) FROM u"]
holds = ["SELECT k FROM t WHERE v < 0"]
"#;

fn refusal(project: &Project, arguments: &str) -> String {
    let output = project.command(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", all(&output));
    all(&output)
}

#[test]
fn a_failure_becomes_a_small_regression_test_that_fails_until_its_cause_is_gone() {
    let project = Project::new();
    project.write("scenarios/negative.toml", NEGATIVE);
    project.sim("run negative --seeds 1..1 --out failed", 10);
    let file = "scenarios/regressions/small.toml";
    let told = project.sim(&format!("shrink failed --out {file} --jobs 2"), 0);
    assert!(told.contains("0 faults and 3 statements") && told.contains("fails under 20 of 20"), "{told}");
    let text = fs::read_to_string(project.path(file)).unwrap();
    assert!(text.contains("INSERT INTO t VALUES (2, -20)") && text.contains("seeds = [1]"), "{text}");
    assert!(refusal(&project, &format!("shrink failed --out {file}")).contains("exists"));
    assert_eq!(fs::read_to_string(project.path(file)).unwrap(), text);
    assert!(refusal(&project, "shrink failed --out scenarios/regressions/one.toml").contains("has that name already"));

    project.sim("run small --seeds 1..1", 10);
    project.write(file, &text.replace("-20", "20"));
    project.sim("run small --seeds 1..1", 0);

    let plan = fs::read_to_string(project.path("failed/negative@1/plan.toml")).unwrap();
    project.write("failed/negative@1/plan.toml", &plan.replace("-20", "20"));
    assert!(refusal(&project, "shrink failed").contains("no longer fails on this build"));
}

#[test]
fn a_sweep_shrinks_the_first_failure_of_a_signature_and_writes_its_best_when_the_time_is_over() {
    let project = Project::new();
    project.write("scenarios/negative.toml", NEGATIVE);
    let told = project.sim("run negative --seeds 1..2 --jobs 1 --out failed --shrink --shrink-for 0ms", 10);
    assert!(told.matches("shrinking negative").count() == 1 && told.contains("the time was over"), "{told}");
    project.sim("replay failed/negative@1/shrunk.toml --seed 1", 10);
}

#[test]
fn the_failed_step_is_told_from_the_others_on_its_line() {
    let project = Project::new();
    let text = r#"# Goal: fail.
        cluster = { nodes = 1 }
        sql = "CREATE TABLE t (k INT PRIMARY KEY)"
        step = [{ sql = "INSERT INTO t VALUES (1)" }, { check = "SELECT * FROM t" }, { sleep = "1s" }]"#;
    project.write("scenarios/inline.toml", text);
    project.sim("run inline --seeds 1..1 --out failed", 10);
    project.sim("shrink failed --out small.toml --for 0ms", 0);
    project.sim("replay small.toml --seed 1", 10);
}

#[test]
fn a_run_without_a_failure_is_refused_with_the_reason() {
    let project = Project::new();
    project.sim("replay one --seed 1 --out kept", 0);
    assert!(refusal(&project, "shrink kept").contains("one with seed 1 passed"));
    assert!(refusal(&project, "shrink scenarios/one.toml").contains("is not a run directory"));
    let repro = fs::read_to_string(project.path("kept/one@1/repro.json")).unwrap();
    for (outcome, reason) in [("vacuous", "is vacuous"), ("snapshot", "differs only from a reviewed snapshot")] {
        project.write("kept/one@1/repro.json", &repro.replace("\"pass\"", &format!("\"{outcome}\"")));
        assert!(refusal(&project, "shrink kept").contains(reason));
    }
}

#[test]
fn a_step_that_fails_only_under_a_fault_keeps_the_statements_that_its_expectation_needs() {
    let project = Project::new();
    let text = r#"# Goal: fail, because the node is cut off for longer than the query waits.
        title = "an impatient query"
        cluster = { nodes = 1 }
        step = [
            { sql = "CREATE TABLE t (k BIGINT PRIMARY KEY)" },
            { sql = "INSERT INTO t VALUES (1)" },
            { sleep = "2s" },
            { sql = "SELECT * FROM t", rows = 1, within = "1s" },
        ]
        storm = [{ kinds = ["isolate"], from = "1s", until = "1100ms", targets = ["n1"] }]
        expect = { happened = ["NodeStarted"] }"#;
    project.write("scenarios/impatient.toml", &text.replace("        ", ""));
    project.sim("run impatient --seeds 1..1 --out failed", 11);
    project.sim("shrink failed --out small.toml", 0);
    let small = fs::read_to_string(project.path("small.toml")).unwrap();
    assert!(small.contains("INSERT") && small.contains("[[step]]\nisolate = \"n1\""), "{small}");
    project.sim("replay small.toml --seed 1", 11);
}
