//! `sim::test`, as a user's test calls it.

mod recipe;

use std::path::Path;
use std::process::Command;

use sim::test::{Event, Simulation};

use super::command::all;
use super::project::installed;

const FILE: &str = "../scenarios/resume/power_loss_halfway_through_a_fill.toml";
const SMALL: &str = r#"
    # One row.
    sql = "CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1)"
    expect.result = ["SELECT * FROM t"]
"#;

/// The output of this program's tests, which must fail.
fn failure(arguments: &[&str], variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(arguments).env("FALSE_INVARIANT", "1").env("SEEDBED_JOBS", "1").envs(variables.iter().copied());
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{}", all(&output));
    all(&output)
}

#[track_caller]
fn after<'a>(output: &'a str, label: &str) -> &'a str {
    let (_, rest) = output.split_once(label).unwrap_or_else(|| panic!("{label:?} is not in:\n{output}"));
    rest.lines().next().unwrap_or_default().trim()
}

#[test]
#[ignore = "run by another test as a child process"]
fn child_with_a_false_invariant() {
    let is_false = std::env::var_os("FALSE_INVARIANT").is_some();
    let test = Simulation::text(SMALL).invariant("t stays empty", move |moment| {
        if let (Some(Event::WriteAnswered { rows, .. }), Some("t")) = (moment.event(), moment.table()) {
            assert!(!is_false, "{rows} row was written");
        }
    });
    test.run(|_| {});
}

#[test]
fn a_scenario_in_a_test_needs_no_comment() {
    let text = "cluster.nodes = 1\nsql = 'CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1)'";
    Simulation::text(text).run(|run| assert_eq!(run.seed(), 1));
}

#[test]
fn a_false_invariant_fails_and_its_command_fails_with_the_same_fingerprint() {
    let first = failure(&["rust::child_with_a_false_invariant", "--ignored"], &[("SEEDBED_SEEDS", "7..9")]);
    assert_eq!(after(&first, "  signature "), "invariant: t stays empty");
    assert!(first.contains("1 row was written") && !first.contains("  shrink "), "{first}");
    assert!(Path::new(after(&first, "  timeline ")).is_file());

    // The other tools lack the invariant, and name the test's command.
    let replay = after(&first, "  replay ");
    for (tool, code) in [("show", 0), ("shrink", 2)] {
        let output = installed(Path::new("."), &[tool, after(&first, "  files ")], code);
        assert!(output.contains(replay), "{output}");
    }

    let words = Vec::from_iter(replay.split(' '));
    let test = words.iter().position(|word| word.starts_with("rust::")).unwrap();
    let again = failure(&words[test..], &[words[0].split_once('=').unwrap()]);
    assert_eq!(after(&again, "seed 7: safety, fingerprint"), after(&first, "seed 7: safety, fingerprint"));
}

#[test]
fn a_file_runs_as_under_sim_run() {
    let mut pages = 0;
    let test = Simulation::file(FILE).seeds([5]).invariant("a fill reads pages", move |moment| {
        pages += u32::from(matches!(moment.event(), Some(Event::FillPageRead { .. })));
        assert!(!moment.is_end() || pages > 0);
    });
    let mut runs = Vec::new();
    test.run(|run| {
        assert!(run.fills().contains("resumed by another node") && run.resumes().contains("resumed at row"));
        runs.push((run.seed(), run.fingerprint().to_string()));
    });

    let (seed, fingerprint) = &runs[0];
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("scenarios")).unwrap();
    let file = std::path::absolute(FILE).unwrap();
    let arguments = ["run", file.to_str().unwrap(), "--seeds", &format!("{seed}..{seed}"), "--format", "json"];
    let output = installed(folder.path(), &arguments, 0);
    assert!(output.contains(&format!("\"fingerprint\":\"{fingerprint}\"")), "{fingerprint}: {output}");
}

#[test]
#[should_panic(expected = "at the end of the run")]
fn an_invariant_sees_the_end_and_is_never_the_expected_failure() {
    let canary = SMALL.replace(r#"result = ["SELECT * FROM t"]"#, r#"outcome = "safety""#);
    Simulation::text(canary).invariant("it never ends", |moment| assert!(!moment.is_end())).run(|_| {});
}

#[test]
#[should_panic(expected = "at the end of the run")]
fn an_invariant_sees_the_end_after_an_exempt_timeout() {
    let late = r#"
        budget = "5s"
        step = [{ sleep = "4s" }]
        expect.exempt = [{ oracle = "liveness", reason = "the budget is too short" }]
    "#;
    Simulation::text([SMALL, late].concat()).invariant("it never ends", |moment| assert!(!moment.is_end())).run(|_| {});
}

#[test]
#[should_panic(expected = "with seed 2: snapshot")]
fn asking_for_a_missing_snapshot_fails_its_seed() {
    Simulation::text(SMALL).seeds([2, 1]).run(|run| assert!(run.seed() == 1 || run.fills().is_empty()));
}

#[test]
#[should_panic(expected = "error: unreviewed lacks 1 reviewed snapshot")]
fn a_file_without_its_snapshot_fails() {
    Simulation::file("tests/cli/rust/scenarios/unreviewed.toml").run(|_| {});
}

#[test]
#[should_panic(expected = "scenario:2:1")]
fn a_mistake_in_the_text_names_its_place() {
    Simulation::text("# A mistake.\nsqll = 1").run(|_| {});
}

#[test]
#[should_panic(expected = "Simulation::seeds: expected 1 to")]
fn no_seed_is_no_pass() {
    Simulation::text(SMALL).seeds([]).run(|_| {});
}
