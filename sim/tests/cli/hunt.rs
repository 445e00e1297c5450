//! `sim explore`, `sim hunt` and the gaps of a sweep, on failures that need no bug in the engine.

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
#[ignore = "repeat: a rare tool"]
fn a_corpus_keeps_what_a_hunt_has_run_and_survives_damage() {
    let project = Project::new();
    project.sim("hunt one --sources scenarios --for 300ms --jobs 1 --corpus kept/part", 0);
    project.write("kept/torn.corpus", "seedbed corpus 1\n0 [");
    project.write("kept/later.corpus", "seedbed corpus 2\n");

    let told = all(&project.command("corpus --out kept --list").output().unwrap());
    for text in [" one@", "skipped 1 damaged line, starting at line 2", "another version"] {
        assert!(told.contains(text), "{text}\n{told}");
    }
    assert!(project.path("kept/torn.damaged").is_file() && project.path("kept/later.corpus").is_file());
    assert_eq!(std::fs::read_dir(project.path("kept/part")).unwrap().count(), 0, "the part is merged");
}

#[test]
#[cfg(target_os = "linux")]
fn a_diff_annotates_the_changed_lines_that_no_run_reached() {
    // Every node opens its store, but the changed scenario reads no Kafka.
    let mut patch = "+++ b/scenarios/one.toml\n@@ -0,0 +1 @@\n+# Goal\n".to_string();
    let mut number = 0;
    for (file, code) in [("server/node.rs", "Event::NodeStarted"), ("kafka/records.rs", "messages.retain(")] {
        let text = std::fs::read_to_string(format!("../engine/src/{file}")).unwrap();
        let line;
        (number, line) = (1..).zip(text.lines()).find(|(_, line)| line.contains(code)).unwrap();
        patch += &format!("+++ b/engine/src/{file}\n@@ -{number},0 +{number} @@\n+{line}\n");
    }

    // The scenario fails, so it is the only run.
    let project = with("one", &IMPATIENT.replace("k < 0", "k = 2"));
    project.write("change.patch", &patch);
    let told = project.sim("hunt --diff change.patch --jobs 1 --fail-fast --no-shrink --format github", 10);
    assert!(told.contains("2 changed lines: 1 reached, 1 not reached"), "{told}");
    assert!(told.contains(&format!("::warning file=engine/src/kafka/records.rs,line={number},")), "{told}");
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
        ("hunt --sources diff", "--diff"),
        ("hunt --diff nowhere", "expected a patch file or a commit"),
        ("hunt --diff scenarios/one.toml", "expected a unified diff"),
        ("hunt --corpus scenarios/one.toml", "no writable folder"),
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
