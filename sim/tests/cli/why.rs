//! `sim why` and `sim replay --bisect`, on failures that the scenarios themselves cause.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::command::{Project, all};

const START: &str = r#"# Goal: fail.
title = "fails"
budget = "20s"
[cluster]
nodes = 1
[[step]]
sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, v BIGINT)"
"#;

/// The insert fails because the disk is full. The clocks do not matter.
const FULL_DISK: &str = r#"[[step]]
clock = { node = "n1", offset = "1ms" }
[[step]]
disk = { node = "n1", op = "write", effect = "full" }
[[step]]
clock = { node = "n1", offset = "2ms" }
[[step]]
sql = "INSERT INTO t VALUES (1, 10)"
within = "2s"
"#;

/// The node stays down, so the insert is never answered.
const NEVER_BACK: &str = r#"[[on]]
name = "for good"
event = "WriteAnswered"
do = { crash = "n1" }
[[step]]
sql = "INSERT INTO t VALUES (1, 10)"
unknown = "retry"
[[step]]
sql = "INSERT INTO t VALUES (2, 20)"
unknown = "retry"
"#;

/// The insert needs a majority, so it is answered unless both crashes happen.
const TWO_FAULTS: &str = r#"[[step]]
crash = "n3"
[[step]]
crash = "n2"
[[step]]
sql = "INSERT INTO t VALUES (1, 10)"
unknown = "retry"
"#;

const WRONG_COUNT: &str =
    "[[step]]\nclock = { node = \"n1\", offset = \"1ms\" }\n[[step]]\nsql = \"SELECT k FROM t\"\nrows = 1\n";

const KEPT: &str = "kept/fails@1";

fn scenario(steps: &str) -> String {
    // Nothing reads the wrong clocks.
    format!("{START}{steps}[expect]\nmay_idle = true\nholds = [\"SELECT k FROM t WHERE k < 0\"]\n")
}

/// A project whose scenario has failed, with its run directory in [`KEPT`].
fn failed(steps: &str) -> Project {
    let project = Project::new();
    let nodes = if steps.contains("n3") { "nodes = 3" } else { "nodes = 1" };
    project.write("scenarios/fails.toml", &scenario(steps).replace("nodes = 1", nodes));
    let output = project.command("replay fails --seed 1 --out kept").output().unwrap();
    assert!(matches!(output.status.code(), Some(10 | 11)), "{}", all(&output));
    project
}

fn why(project: &Project, more: &str) -> Value {
    serde_json::from_str(&project.sim(&format!("why {KEPT} --samples 3 --jobs 1 --format json {more}"), 0)).unwrap()
}

fn read(project: &Project, file: &str) -> String {
    std::fs::read_to_string(project.path(&format!("{KEPT}/{file}"))).unwrap()
}

#[test]
fn the_fault_is_named_among_others_and_the_plans_repeat_the_answer() {
    let project = failed(FULL_DISK);
    let answer = why(&project, "");
    assert_eq!((&answer["cause"]["source"], &answer["complete"]), (&"step 10".into(), &true.into()), "{answer}");
    assert_eq!((&answer["earlier"][0]["need"], &answer["later_faults"]), (&"not_needed".into(), &1.into()));
    assert_eq!(answer["window"]["to_event"], answer["cause"]["events_after"]);
    let failed_at = |event: &Value| {
        let point = answer["points"].as_array().unwrap().iter().find(|point| point["event"] == *event).unwrap();
        (point["failed"].as_u64().unwrap(), point["runs"].as_u64().unwrap())
    };
    assert_eq!(
        [failed_at(&answer["window"]["from_event"]), failed_at(&answer["window"]["to_event"])],
        [(0, 2), (3, 3)]
    );
    assert_eq!(serde_json::from_str::<Value>(&read(&project, "why.json")).unwrap(), answer);
    assert!(read(&project, "timeline.html").contains("The failure was inevitable after"));
    let signature = |plan: &str| {
        let output = project.command(&format!("replay {KEPT}/{plan} --format json")).output().unwrap();
        serde_json::from_str::<Value>(all(&output).lines().next().unwrap()).unwrap()["signature"].clone()
    };
    assert_eq!([signature("why-fails.toml"), signature("why-avoids.toml")], [answer["signature"].clone(), Value::Null]);
}

#[test]
fn an_earlier_fault_that_is_needed_too_is_named() {
    let answer = why(&failed(TWO_FAULTS), "");
    let earlier = &answer["earlier"][0];
    let named = [&answer["cause"]["source"], &earlier["fault"]["source"], &earlier["need"]];
    assert_eq!(named, ["step 10", "step 8", "needed"], "{answer}");
}

#[test]
fn a_liveness_failure_is_traced_to_its_rule() {
    let text = failed(NEVER_BACK).sim(&format!("why {KEPT} --samples 2 --jobs 2"), 0);
    assert!(text.contains("liveness") && text.contains("crash of n1 [n1] (rule for good)"), "{text}");
    assert!(text.contains("0 of 1") && text.contains("2 of 2"), "{text}");
}

#[test]
fn a_failure_that_needs_no_fault_has_no_cause() {
    let answer = why(&failed(WRONG_COUNT), "");
    assert_eq!(answer["cause"], Value::Null);
    assert_eq!(answer["verdict"], "The failure needs no fault and no particular schedule.");
}

#[test]
fn a_run_that_no_longer_fails_is_reported_and_one_that_runs_differently_is_kept_again() {
    let project = failed(WRONG_COUNT);
    let plan = read(&project, "plan.toml");
    project.write(&format!("{KEPT}/plan.toml"), &plan.replace("seed = 1\n", "seed = 1\nstir = 5\n"));
    assert_eq!(why(&project, "")["run_dir"], "target/sim/1/fails@1");
    assert!(
        project.path("target/sim/1/fails@1/why.json").is_file() && !project.path(&format!("{KEPT}/why.json")).exists()
    );
    project.write(&format!("{KEPT}/plan.toml"), &plan.replace("\nrows = 1\n", "\nrows = 0\n"));
    let output = project.command(&format!("why {KEPT} --jobs 1")).output().unwrap();
    assert!(
        output.status.code() == Some(2) && all(&output).contains("no longer fails on this build"),
        "{}",
        all(&output)
    );
}

#[test]
fn ctrl_c_keeps_the_answer_so_far() {
    let project = failed(WRONG_COUNT);
    // Without its events the run is kept again, and the note about that shows that the search has begun.
    std::fs::remove_file(project.path(&format!("{KEPT}/events"))).unwrap();
    let mut command = project.command(&format!("why {KEPT} --samples 1000 --jobs 1 --format json"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(notes.any(|line| line.unwrap().contains("is kept in")));
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
    let output = child.wait_with_output().unwrap();
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &answer["complete"]), (Some(130), &false.into()));
    assert!(project.path("target/sim/1/fails@1/why.json").is_file());
}

#[test]
fn bisect_tells_good_bad_and_untestable_commits_apart() {
    let project = failed(WRONG_COUNT);
    let bisect = |what: &str, code| project.sim(&format!("replay {what} --bisect --schedules 2 --jobs 1"), code);
    assert!(bisect(KEPT, 1).starts_with("bad: safety: line"));
    assert!(bisect(&format!("{KEPT} --signature raft"), 125).contains("ends in another way"));
    assert!(bisect(&format!("{KEPT} --with false"), 125).contains("does not build"));
    bisect("fails --seed 1", 1);
    bisect("no_such_scenario --seed 1", 125);
    bisect("no/such/directory", 128);
    // This commit cannot read the plan, so its own scenario is used.
    project.write(&format!("{KEPT}/plan.toml"), "newer_key = 1\n");
    bisect(KEPT, 1);
    project.write("scenarios/fails.toml", &scenario("[[step]]\nsql = \"INSERT INTO t VALUES (1, 10)\"\n"));
    assert_eq!(bisect(KEPT, 0), "good: 2 of 2 schedules passed, and none failed\n");
    project.write("scenarios/fails.toml", "not a scenario");
    bisect(KEPT, 125);
}
