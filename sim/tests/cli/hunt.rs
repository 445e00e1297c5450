//! `sim explore`, `sim hunt` and the gaps of a sweep, on failures that need no bug in the engine.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::Value;

use super::command::{Project, all};

/// One node whose disk only pretends to sync, three times. That shows only if the power goes before the next sync.
const LYING: &str = r#"# Goal: fail after a power loss.
title = "a lying disk"
[cluster]
nodes = 1
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY)"
[[step]]
sql = "INSERT INTO t VALUES (0)"
[[step]]
disk = { node = "n1", files = "log", op = "fsync", effect = "lie", times = 3 }
[[step]]
sql = "INSERT INTO t VALUES (1)"
[[step]]
sql = "INSERT INTO t VALUES (2)"
[[step]]
sql = "INSERT INTO t VALUES (3)"
[[step]]
sql = "INSERT INTO t VALUES (4)"
[expect]
holds = ["SELECT k FROM t WHERE k < 0"]
"#;

/// Its impatient steps and its claim hold only while nothing goes wrong.
const IMPATIENT: &str = r#"# Goal: pass.
title = "a fill without faults"
[cluster]
nodes = 1
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY)"
[[step]]
sql = "INSERT INTO t VALUES (1), (2)"
[[step]]
sql = "CREATE INDEX i ON t (k)"
within = "2s"
[[step]]
sql = "WAIT FOR INDEX i ON t TIMEOUT '2s'"
[expect]
holds = ["SELECT k FROM t WHERE k < 0"]
happened = ["NodeStarted exactly once"]
"#;

fn with(name: &str, text: &str) -> Project {
    let project = Project::new();
    project.write(&format!("scenarios/{name}.toml"), text);
    project
}

fn refusal(project: &Project, arguments: &str) -> String {
    let output = project.command(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{}", all(&output));
    all(&output)
}

#[test]
#[ignore = "repeat: a rare tool"]
fn explore_finds_the_points_where_a_lying_disk_matters_and_each_failure_replays_and_shrinks() {
    let project = with("lying", LYING);
    project.sim("run lying --seeds 1..1", 0);
    let (runs, summary) = project.json("explore lying --faults power_loss --restart-after 1s --out found", 10);
    let first = &summary["explored"][0];
    assert_eq!((&first["points_tried"], &first["points_found"]), (&Value::from(runs.len()), &Value::from(runs.len())));
    let failed: Vec<&Value> = runs.iter().filter(|run| run["outcome"] != "pass").collect();
    assert!(!failed.is_empty() && failed.len() < runs.len(), "{summary}");
    assert!(failed.iter().all(|run| project.path(run["run_dir"].as_str().unwrap()).join("plan.toml").is_file()));

    let one = failed.iter().find(|run| run["outcome"] == "safety").unwrap();
    let (again, _) = project.json(one["replay"].as_str().unwrap().strip_prefix("cargo sim ").unwrap(), 10);
    assert_eq!((&again[0]["signature"], &again[0]["fingerprint"]), (&one["signature"], &one["fingerprint"]));
    project.sim(&format!("shrink {} --for 1s --out small.toml", one["run_dir"].as_str().unwrap()), 0);
    project.sim("run small.toml", 10);
}

#[test]
fn a_fault_breaks_neither_claims_nor_impatient_steps_and_shards_add_up() {
    let project = with("impatient", IMPATIENT);
    let explore =
        |more: &str| project.json(&format!("explore impatient --faults crash --restart-after 5s {more}"), 0).1;
    let found = explore("--for 0s")["explored"][0].clone();
    assert_eq!(found["points_tried"], 0);
    explore("--shard 1/2 --out parts/1");
    explore("--shard 2/2 --out parts/2");
    let merged = project.json("merge parts", 0).1["explored"][0].clone();
    assert_eq!((&merged["points_tried"], &merged["inconclusive"]), (&found["points_found"], &Value::from(0)));
    assert_eq!(merged["points_pruned"], found["points_pruned"]);
}

#[test]
#[ignore = "repeat: a rare tool"]
fn at_depth_two_each_point_of_the_recovery_gets_a_second_fault() {
    let project = with("impatient", IMPATIENT);
    let (runs, summary) =
        project.json("explore impatient --faults crash --restart-after 300ms --depth 2 --shard 1/999", 0);
    let second = &summary["explored"][1];
    assert_eq!(second["points_tried"], second["points_found"]);
    let in_restart = |run: &&Value| run["faults"][1].as_str().is_some_and(|fault| fault.ends_with("of incarnation"));
    assert_eq!(runs.iter().find(in_restart).unwrap()["effects"]["crashes"], 2);
}

#[test]
fn hunt_reports_a_failure_at_once_and_shrinks_it() {
    let project = with("wrong", &IMPATIENT.replace("k < 0", "k = 2"));
    let told =
        project.sim("hunt wrong --sources scenarios --fail-fast --jobs 1 --shrink-for 1s --junit r.xml --out out", 10);
    let at = |text: &str| told.find(text).unwrap_or_else(|| panic!("{text}\n{told}"));
    assert!(at("FOUND after") < at("FAILED wrong") && at("FAILED wrong") < at("shrunk.toml"), "{told}");
    assert!(told.ends_with(": 1 failed (safety)\n"), "{told}");
    assert!(std::fs::read_to_string(project.path("r.xml")).unwrap().contains("<failure type=\"safety\""));
}

#[test]
fn a_vacuous_run_does_not_fail_a_hunt_and_an_empty_project_is_hunted_with_generated_runs() {
    let project = with("idle", &IMPATIENT.replace("NodeStarted exactly once", "a node lost power"));
    let (runs, summary) = project.json("hunt idle --sources scenarios --for 1s --jobs 1", 0);
    assert_eq!(summary["hunted"]["scenarios"]["vacuous"], runs.len());

    std::fs::remove_dir_all(project.path("scenarios")).unwrap();
    // The self-test replaces what each generated scenario does.
    let (runs, _) = project.json("hunt --seed 1 --jobs 1 --fail-fast --no-shrink --self-test panic", 12);
    assert_eq!((&runs[0]["source"], &runs[0]["scenario"]), (&Value::from("swarm"), &Value::from("swarm")));
    assert!(refusal(&project, "hunt --sources scenarios").contains("there is no scenario"));

    // A replay by name needs a project, which may be empty.
    std::fs::create_dir(project.path("scenarios")).unwrap();
    let replay = shlex::split(runs[0]["replay"].as_str().unwrap()).unwrap();
    project.sim(replay.join(" ").strip_prefix("cargo sim ").unwrap(), 12);
}

#[test]
fn a_hunt_without_generated_scenarios_runs_only_those_of_the_project() {
    let project = Project::new();
    let (runs, _) = project.json("hunt one --no-generated --allow slow --seed 1 --for 3s --jobs 1", 0);
    assert!(runs.iter().all(|run| run["scenario"] == "one"), "{runs:?}");
    assert!(refusal(&project, "hunt --no-generated --sources swarm").contains("needs generated scenarios"));

    std::fs::remove_dir_all(project.path("scenarios")).unwrap();
    assert!(refusal(&project, "hunt --no-generated").contains("there is no scenario"));
}

#[test]
fn an_invalid_scenario_fails_a_hunt_that_is_too_short_to_run_it() {
    let project = Project::new();
    for number in 0..200 {
        project.write(&format!("scenarios/valid_{number}.toml"), IMPATIENT);
    }
    project.write("scenarios/wrong.toml", "not a scenario");
    let told = refusal(&project, "hunt --sources scenarios --seed 1 --for 300ms --jobs 1");
    assert!(told.contains("wrong.toml"), "{told}");
}

#[test]
fn one_seed_gives_the_same_runs_with_one_job_and_with_two() {
    let project = with("impatient", IMPATIENT);
    let first_runs = |jobs| {
        // The self-test replaces what each run does, so that it takes no time.
        let mut hunt =
            project.command(&format!("hunt --seed 7 --for 1h --jobs {jobs} --self-test vacuous --format json"));
        let mut hunt = hunt.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(hunt.stdout.take().unwrap()).lines();
        let runs = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let first = runs.filter(|run| run["number"].as_u64().unwrap() < 24).take(24);
        let first = BTreeSet::from_iter(
            first.map(|run| ["number", "source", "scenario", "seed"].map(|key| run[key].to_string())),
        );
        hunt.kill().and_then(|()| hunt.wait()).unwrap();
        first
    };
    let runs = first_runs(1);
    assert_eq!(BTreeSet::from_iter(runs.iter().map(|run| &run[1])).len(), 4, "{runs:?}");
    assert_eq!(runs, first_runs(2));
}

#[test]
fn a_diff_gives_the_first_turn_to_a_changed_scenario() {
    let project = with("wrong", &IMPATIENT.replace("k < 0", "k = 2"));
    for number in 0..30 {
        project.write(&format!("scenarios/valid_{number}.toml"), IMPATIENT);
    }
    project.write("change.patch", "+++ b/scenarios/wrong.toml\n@@ -0,0 +1 @@\n+# Goal\n");
    let (runs, _) =
        project.json("hunt --diff change.patch --no-generated --seed 1 --jobs 1 --fail-fast --no-shrink", 10);
    assert_eq!((runs.len(), &runs[0]["scenario"]), (1, &Value::from("wrong")));
}

#[test]
fn a_failure_of_a_varied_run_replays_from_its_run_directory() {
    // A company may excuse the query, so the scenario has no fill.
    let project = with("wrong", "# Goal.\nsql = 'CREATE TABLE t (k INT)'\nexpect.holds = ['SELECT 1']");
    let (runs, _) = project.json("hunt wrong --sources vary --seed 1 --jobs 1 --fail-fast --no-shrink", 10);
    let (again, _) = project.json(runs[0]["replay"].as_str().unwrap().strip_prefix("cargo sim ").unwrap(), 10);
    assert_eq!(again[0]["fingerprint"], runs[0]["fingerprint"]);
}

#[test]
fn the_name_of_a_scenario_does_not_change_its_verdict() {
    let text = r#"# The only replica is damaged, so the simulator's remedy gives up acknowledged rows.
unknown = "retry"
cluster = { nodes = 1, options.block_cache_bytes = 0 }
step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "INSERT INTO t SELECT value FROM generate_series(1, 40)" },
    { sql = "ADMIN FLUSH TABLE t" },
    { corrupt = { node = "n1", file = "sst" } },
    { ending = "lead" },
]
expect.happened = ["RegionRecovered"]
"#;
    let told = with("swarm", text).sim("run scenarios/swarm.toml --seeds 1..1 --allow unreviewed", 14);
    assert!(told.contains("accept_data_loss"), "{told}");
}

#[test]
fn wrong_arguments_are_refused_with_their_cause() {
    let project = with("canary", &format!("{LYING}outcome = \"safety\"\n"));
    for (arguments, cause) in [
        ("explore canary", "only a scenario that passes"),
        ("explore on", "did you mean \"one\""),
        ("explore one --depth 3", "--depth"),
        ("explore one --faults flood", "power_loss"),
        ("hunt --shard 1/2", "--seed"),
        ("hunt --seed soon", "\"git\""),
        ("hunt --for 0s", "above zero"),
        ("hunt --sources swarm,diff", "remove the other values"),
        ("hunt --diff nowhere", "expected a patch file or a commit"),
        ("hunt --diff scenarios/one.toml", "expected a unified diff"),
        ("hunt --for 20m --corpus kept --no-generated", "remove `--corpus DIR`"),
        ("hunt --corpus=kept", "remove `--corpus DIR`"),
        ("corpus --list", "remove this command"),
        ("planted --check", "cargo sim-planted"),
        ("replay fuzz --seed 1", "long generator"),
        ("explore fuzz", "long generator"),
    ] {
        assert!(refusal(&project, arguments).contains(cause), "{arguments}");
    }
}

#[test]
fn a_sweep_reports_the_states_that_faults_hit_and_the_features_that_never_met() {
    let crash = "[[step]]\nrestart = \"n1\"\n[[step]]\nsql = \"TRUNCATE TABLE t\"\n\
        [[step]]\nsql = \"INSERT INTO t VALUES (1)\"\n[expect]\nholds = [\"SELECT k FROM t WHERE k < 0\"]\n";
    let project =
        with("crash", &format!("{}{crash}", &IMPATIENT[..IMPATIENT.find("[[step]]\nsql = \"INSERT").unwrap()]));
    project.write("scenarios/index.toml", IMPATIENT);
    let told = project.sim("run crash index --seeds 1..1 --verbose", 0);
    assert!(told.contains("  restart: leader 1, meta leader 1"), "{told}");
    assert!(told.contains("fault:restart (1 run) and procedure:create_index (1 run)"), "{told}");
    assert!(!told.contains("fault:restart (1 run) and procedure:truncate_table"), "{told}");
}

#[test]
fn a_run_with_a_company_passes_over_a_step_and_checks_the_later_rows() {
    let project = Project::new();
    let text = r#"# The query's expectation is wrong.
step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "SELECT k FROM t", rows = 1 },
    { sql = "INSERT INTO t VALUES (1), (2), (3)" },
]"#;
    project.write("scenarios/x.toml", text);
    project.sim("run x --seeds 1..1 --out out", 10);

    let plan = std::fs::read_to_string(project.path("out/x@1/plan.toml")).unwrap();
    project.write("out/x@1/plan.toml", &format!("has_company = true\n{plan}"));
    assert_eq!(project.json("replay out/x@1/plan.toml", 0).0[0]["oracles"]["ledger"], 3);
}

#[test]
fn a_run_with_a_company_reaches_the_calm_after_a_query_of_a_late_view() {
    let project = Project::new();
    let text = r#"# The fill is too slow for the wait, so the view refuses the query.
step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "INSERT INTO t SELECT value FROM generate_series(1, 300)" },
    { sql = "CREATE MATERIALIZED VIEW v WITH (fill_rate_limit = 10, fill_chunk_rows = 5) AS SELECT k FROM t" },
    { sql = "WAIT FOR MATERIALIZED VIEW v", within = "2s" },
    { sql = "SELECT * FROM v" },
]"#;
    project.write("scenarios/x.toml", text);
    project.sim("run x --seeds 1..1 --out out", 11);

    let plan = std::fs::read_to_string(project.path("out/x@1/plan.toml")).unwrap();
    project.write("out/x@1/plan.toml", &format!("has_company = true\n{plan}"));
    project.sim("replay out/x@1/plan.toml", 0);
}
