//! Without flags, exit code 0 means that the selected checks were made. Nothing outside the selection fails a sweep.

use std::fs;

use crate::account::{TABLE, project};
use crate::ci::MATRIX;
use crate::command::Project;

const ALONE: &str = "cluster.nodes = 1";

#[test]
fn a_missing_snapshot_fails_and_is_pending_until_it_is_reviewed() {
    let project = Project::new().strict();
    project.sim("run one --seed 2 --allow unreviewed", 0);
    assert!(!project.path("snapshots").exists());

    let output = project.sim("run one --seed 2 --out part", 15);
    assert!(output.contains("error: one lacks 1 reviewed snapshot: snapshots/one.snap\n"), "{output}");
    assert!(project.path("snapshots/one.snap.new").is_file());
    project.sim("merge part", 15);
    project.sim("merge part --allow unreviewed", 0);
    project.sim("replay one --seed 2", 0);

    project.sim("review --accept", 0);
    project.sim("run one --seed 2", 0);
}

#[test]
fn only_the_snapshots_of_the_selected_seeds_must_exist() {
    let project = Project::new().strict();
    project.sim("run one --seed 2 --update-snapshots", 0);
    assert!(project.sim("run one --seed 2", 0).contains("warning: one lacks 2 reviewed snapshots"));
    project.sim("run one --seed 2 --deny unreviewed", 15);
    assert!(project.sim("run one --seed 1", 15).contains("lacks 1 reviewed snapshot: snapshots/one@seed-1.snap"));

    // A varied run has no story.
    project.sim("run one --seed 1 --vary", 0);
    fs::remove_file(project.path("snapshots/one.snap")).unwrap();
    project.sim("run one --seed 1 --vary", 15);
}

#[test]
fn a_missing_snapshot_does_not_hide_why_a_run_failed() {
    let project = Project::new().strict();
    project.sim("run one --seed 2 --self-test vacuous@2", 14);
    project.sim("run one --seed 2 --self-test exit@2", 16);
}

#[test]
fn a_run_without_seeds_covers_every_cell_and_so_does_its_command() {
    let project = Project::new().strict();
    project.write("scenarios/x.toml", &MATRIX.replace("[1, 2, 3]", "[1, 2, 3, 8, 9]"));
    let (runs, summary) = project.json("run x --deny unchecked", 0);
    assert!((1..=5).all(|seed| runs.iter().any(|run| run["seed"] == seed)));
    assert!(summary["command"].as_str().unwrap().contains(" --pinned --cells"), "{}", summary["command"]);
    project.sim("run x --seed 1", 0);
}

#[test]
fn a_snapshot_without_a_scenario_fails_only_a_sweep_of_the_whole_project() {
    let project = project(&[TABLE], &[ALONE]).strict();
    project.write("snapshots/lost.snap", "");
    for (command, code) in [
        ("run --seed 1", 15),
        ("run --seed 1 --allow unused", 0),
        ("run --seed 1 --update-snapshots", 0),
        ("run --seed 1 --vary", 0),
        ("run x --seed 1", 0),
        ("run x --seed 1 --deny unused", 15),
        ("run --seed 1 --shard 1/2 --out parts/1", 0),
        // This shard has no seed.
        ("run --seed 1 --shard 2/2 --out parts/2", 0),
        ("merge parts", 15),
    ] {
        project.sim(command, code);
    }
}

#[test]
fn a_sweep_without_a_run_fails() {
    let project = project(&[TABLE], &[ALONE]).strict();
    for command in ["run --for 0s", "run --seeds 1..2 --for 0s", "fuzz --short --for 0s"] {
        assert!(project.sim(command, 16).contains("nothing ran"), "{command}");
    }
}
