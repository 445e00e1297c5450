//! `sim run --vary`, and the key `first_leaders` that it draws.

use serde_json::Value;

use super::command::Project;

fn with(text: &str) -> Project {
    let project = Project::new();
    let sql = "CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1)";
    project.write("scenarios/x.toml", &format!("# Goal.\nsql = '{sql}'\n{text}"));
    project
}

#[test]
fn the_named_nodes_win_the_first_elections() {
    let text = r#"
        cluster.first_leaders = { "*" = "n3", "v/1" = "n1" }
        step = [{ sql = "CREATE MATERIALIZED VIEW v WITH (regions = 2) AS SELECT k FROM t" }, { wait.ready = "v" }]
        expect.happened = ["BecameLeader on n3 exactly 3 times", "BecameLeader on n1 with region = v/1", "BecameLeader exactly 4 times"]
    "#;
    with(text).sim("run x --seeds 1..1", 0);
    for (right, wrong, cause) in
        [("\"n3\"", "'n4'", "up to n3"), ("\"n3\"", "'meta leader'", "like n2"), ("\"v/1\"", "'w/1'", "\"w\"")]
    {
        let refusal = with(&text.replace(right, wrong)).refusal("check x");
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn a_failure_prints_its_drawn_values_and_replays() {
    let project = with("cluster.nodes = 1\nstep = [{ sql = 'SELECT k FROM t', returns = [[2]] }]");
    let (first, _) = project.json("run x --vary --seeds 1..1 --out out", 10);
    assert_eq!(first[0]["replay"], "cargo sim replay x --seed 1 --vary");

    let plan: toml::Table = std::fs::read_to_string(project.path("out/x@1/plan.toml")).unwrap().parse().unwrap();
    let screen = project.sim("run x --vary --seeds 1..1", 10);
    for name in plan["drawn"].as_array().unwrap().iter().map(|name| name.as_str().unwrap()) {
        assert!(screen.contains(&format!("{name} = {}", plan["cluster"]["options"][name])), "{screen}");
    }
    for command in ["replay x --seed 1 --vary", "replay out", "run --failed out"] {
        let (again, _) = project.json(command, 10);
        assert_eq!((&again[0]["fingerprint"], &again[0]["replay"]), (&first[0]["fingerprint"], &first[0]["replay"]));
    }
}

#[test]
fn what_depends_on_drawn_values_is_skipped_and_counted() {
    let project = with(
        r#"
        cluster.nodes = 1
        step = [{ check = "SELECT * FROM sys.tables" }, { wait.event = "SnapshotInstalled" }]
        expect.happened = ["NodeStarted at most 0 times", "a snapshot was installed"]
        "#,
    );
    let (runs, _) = project.json("run x --vary --seeds 1..1", 0);
    let skipped = runs[0]["checks"].as_array().unwrap().iter().filter(|check| check["skipped"]["varied"] == 1);
    let kinds: Vec<&Value> = skipped.map(|check| &check["kind"]).collect();
    assert_eq!(kinds, ["claim", "claim", "reply", "reply"]);
}

#[test]
fn the_result_is_compared_and_no_snapshot_is_written() {
    let project = Project::new();
    project.write("snapshots/one.snap", "---\nsource: x\n---\nanother result\n");
    project.sim("run one --vary --seeds 1..1", 15);
    assert_eq!(std::fs::read_dir(project.path("snapshots")).unwrap().count(), 1);
    for command in ["run --vary --update-snapshots", "fuzz --vary", "replay swarm --seed 1 --vary"] {
        assert!(project.refusal(command).contains("--vary"));
    }
}

#[test]
fn the_scans_that_a_varied_run_leaves_out_are_listed_only_on_request() {
    let project = with("step = [{ repeat = 20, steps = [{ sql = 'INSERT INTO t VALUES (2); ADMIN FLUSH TABLE t' }] }]");
    assert!(project.sim("run x --vary --seeds 1..1 --verbose", 0).contains("budget is used up"));
    assert!(!project.sim("run x --vary --seeds 1..1", 0).contains("skipped"));
}

/// An exploration counts the points of its run, and the recording of a failure does not.
#[test]
fn a_failure_of_a_hunt_repeats_under_first_leaders() {
    let project = with("cluster.first_leaders = { '*' = 'n3' }\nexpect.holds = ['SELECT 1']");
    project.sim("hunt x --sources explore --no-generated --fail-fast --jobs 1 --no-shrink", 10);
}
