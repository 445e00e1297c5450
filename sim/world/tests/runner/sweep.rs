//! Sweeps, shrinking, replays and settings.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use seedbed_world::{Case, Check};

use crate::{TIMEOUT, assert_has, report, seeds};

/// The output of another test of this module, with only these environment variables.
fn output_of(test: &str, variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([&format!("sweep::{test}"), "--exact", "--include-ignored", "--nocapture"]);
    let output = command.env_clear().envs(variables.iter().copied()).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn has_steps_3_and_7(case: &Case) -> bool {
    let kept: Vec<bool> = case.slots(10).map(|(_, is_kept)| is_kept).collect();
    case.note(format_args!("{kept:?}"));
    kept[3] && kept[7]
}

#[test]
#[should_panic(expected = "shrinking kept 2 of 10 steps\n")]
fn a_failure_is_shrunk() {
    seeds(2).run(|case| assert!(!has_steps_3_and_7(case)));
}

#[test]
fn the_printed_replay_has_the_same_fingerprint() {
    let cargo = [("CARGO_PKG_NAME", "mine"), ("CARGO_MANIFEST_DIR", env!("CARGO_MANIFEST_DIR"))];
    let sweep = output_of("a_failure_is_shrunk", &cargo);
    assert_has(
        &sweep,
        &["SEEDBED_REPLAY=1/1:3,7 cargo test", "-p mine --test runner -- sweep::a_failure_is_shrunk --exact"],
    );

    let fingerprint = sweep.lines().find(|line| line.contains("fingerprint")).unwrap();
    let replay = output_of("a_failure_is_shrunk", &[("SEEDBED_REPLAY", "1/1:3,7")]);
    assert_has(&replay, &["-- step 3\n-- step 7\n[false, ", "seed 1 fails", fingerprint]);
}

#[test]
fn variables_choose_the_seeds_and_limit_the_shrinking() {
    let variables = [("SEEDBED_SEEDS", "5..10"), ("SEEDBED_SHARD", "2/3"), ("SEEDBED_SHRINK", "1")];
    assert_has(
        &output_of("a_failure_is_shrunk", &variables),
        &["way: 6, 9\n", "10 of 10 steps, until it reached the limit"],
    );
}

#[test]
fn a_bad_variable_is_named() {
    for (name, value, error) in [
        ("SEEDBED_SEEDS", "9..3", "SEEDBED_SEEDS: expected"),
        ("SEEDBED_SHARD", "3/3", "SEEDBED_SHARD: this part has none"),
        ("SEEDBED_JOBS", "0", "SEEDBED_JOBS: expected"),
        ("SEEDBED_TIMEOUT", "soon", "SEEDBED_TIMEOUT: expected"),
        ("SEEDBED_REPLAY", "1:x", "SEEDBED_REPLAY: expected"),
        ("SEEDBED_REPLAY", "1:10", "names step 10"),
    ] {
        assert_has(&output_of("a_failure_is_shrunk", &[(name, value)]), &[error]);
    }
}

#[test]
fn failures_are_grouped_and_a_pinned_seed_runs() {
    let report = report(seeds(3).pin("86"), |case| {
        let seed = case.draws().seed();
        assert!(seed % 2 == 1, "{seed} is even");
        assert!(seed != 3, "three");
    });
    assert_has(&report, &["2 of 4 seeds fail in this way: 2, 86", "seed 3 fails: three", file!()]);
}

#[test]
fn the_default_sweep_stops_after_three_failures() {
    let report = report(Check::new().timeout(TIMEOUT), |case| assert!(case.draws().seed() < 3));
    assert_has(&report, &["3 of 5 seeds", "The sweep stopped"]);
}

#[test]
fn statics_are_fresh_and_a_second_check_is_refused() {
    static HAS_RUN: AtomicBool = AtomicBool::new(false);
    seeds(2).run(|_| assert!(!HAS_RUN.swap(true, Ordering::Relaxed)));
    assert_has(&report(seeds(1), |_| {}), &["only once"]);
}

#[test]
fn a_worker_that_runs_no_test_is_no_pass() {
    let thread = std::thread::Builder::new().name("no such test".into()).spawn(|| report(seeds(1), |_| {}));
    assert_has(&thread.unwrap().join().unwrap(), &["did not reach `check`"]);
}

#[test]
fn an_abort_names_its_seed_and_is_shrunk() {
    let report = report(seeds(2), |case| {
        if case.draws().seed() == 2 && has_steps_3_and_7(case) {
            std::process::abort();
        }
    });
    assert_has(&report, &["seed 2 fails: the process died", "SIGABRT", "=2/2:3,7 "]);
}

#[test]
fn an_endless_run_names_its_seed_and_stops_the_sweep() {
    let report = report(seeds(1 << 40).timeout(Duration::from_millis(200)), |_| {
        loop {
            std::thread::park();
        }
    });
    assert_has(&report, &["seed 1 fails: the run did not end", "1 of 1 seeds", "The sweep stopped"]);
    #[cfg(target_os = "linux")]
    assert_has(&report, &["It used 0.", "CPU seconds"]);
}

#[test]
fn a_run_that_does_not_repeat_names_its_first_difference() {
    let report = report(seeds(1), |case| {
        case.note("the same");
        case.note(std::process::id());
    });
    assert_has(&report, &["seed 1 does not repeat", "event 2 is", "`Case::world`"]);
}

#[test]
fn one_seed_is_enough_to_reach_a_goal() {
    let report = report(seeds(3), |case| {
        case.sometimes("it is two", case.draws().seed() == 2);
        case.sometimes("it is four", case.draws().seed() == 4);
    });
    assert_has(&report, &["seeds pass\n  never true: it is four\n  Check"]);
}

#[test]
fn writing_a_real_file_fails_unless_it_is_allowed() {
    let result = seeds(1).allow_escape("app.log").try_run(|_| {
        std::fs::File::open(std::env::current_exe().unwrap()).unwrap();
        for name in ["app.log", "data"] {
            std::fs::write(PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name), "").unwrap();
        }
    });
    match result {
        Ok(passed) => assert_has(&passed.to_string(), &["seccomp was refused"]),
        Err(failed) => assert_has(&failed.to_string(), &["leaves the simulation", "/data\" (a real file)"]),
    }
}

#[cfg(madsim)]
#[test]
#[ignore = "run by another test as a child process"]
fn child_with_a_snapshot() {
    let Some(folder) = std::env::var_os("SNAPSHOTS") else { return };
    seeds(3).run(|case| {
        let steps = case.steps(4).count();
        // Shrinking this failure reaches the snapshot with fewer steps.
        assert!(case.draws().seed() != 3 || steps < 4, "another failure");
        insta::with_settings!({ snapshot_path => &folder, prepend_module_to_snapshot => false }, {
            insta::assert_snapshot!("steps", steps);
        });
    });
}

#[cfg(madsim)]
#[test]
fn only_a_whole_run_proposes_a_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    let run = |update, seeds| {
        let variables =
            [("SNAPSHOTS", path), ("INSTA_WORKSPACE_ROOT", path), ("INSTA_UPDATE", update), ("SEEDBED_SEEDS", seeds)];
        output_of("child_with_a_snapshot", &variables)
    };
    let file = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();

    assert_has(&run("new", "1..3"), &["a snapshot difference is not shrunk", "another failure"]);
    assert_has(&file("steps.snap.new"), &["---\n4\n"]);
    assert_has(&run("always", "1..2"), &["all 2 seeds pass"]);
    assert_has(&file("steps.snap"), &["---\n4\n"]);
}
