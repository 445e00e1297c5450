//! From CI to a laptop: run directories without their project, and the failures of the last sweep.

use std::fs;

use serde_json::Value;

use super::command::Project;
use super::project::installed;

/// Fails because of the row with the key 7. One file lies outside `scenarios/`, and one is large.
const LOADS: &str = r#"# Goal: fail because of the data.
title = "loads"
step = [
    { sql = "CREATE TABLE t (k BIGINT PRIMARY KEY, s STRING)" },
    { load = { table = "t", file = "../small.csv" } },
    { load = { table = "t", file = "data/large.csv", rows = 1 } },
]
[cluster]
nodes = 1
[expect]
holds = ["SELECT k FROM t WHERE k = 7"]
"#;

#[test]
fn a_run_directory_carries_its_data_and_names_what_has_changed() {
    let project = Project::new();
    let large: String = (100..1200).map(|key| format!("{key},{}\n", "x".repeat(1000))).collect();
    project.write("scenarios/loads.toml", LOADS);
    project.write("small.csv", "k,s\n7,a\n8,b\n");
    project.write("scenarios/data/large.csv", &format!("k,s\n{large}"));
    project.sim("run loads --seeds 1..2 --out o", 10);

    // A replay with another fingerprint would exit with 13. This one also replaces the directory that it reads.
    project.write("small.csv", "k,s\n8,b\n");
    let told = installed(&project.path(""), &["replay", "o/loads@1", "--out", "o"], 10);
    assert!(!told.contains("has changed") && !told.contains("another build"), "{told}");

    let laptop = tempfile::tempdir().unwrap();
    let root = laptop.path();
    fs::rename(project.path("o"), root.join("o")).unwrap();
    drop(project);
    let copies = |name: &str| Vec::from_iter(glob::glob(&format!("{}/o/**/{name}", root.display())).unwrap().flatten());
    assert_eq!((copies("small.csv").len(), copies("large.csv").len()), (2, 1));
    installed(root, &["replay", "o/loads@1"], 10);
    installed(root, &["run", "--failed", "o", "--fail-fast", "--jobs", "1"], 10);
    assert!(installed(root, &["run", "--failed", "o", "--out", "o"], 2).contains("the only copy"));

    fs::write(&copies("small.csv")[0], "k,s\n8,b\n").unwrap();
    assert!(installed(root, &["replay", "o/loads@1"], 0).contains("small.csv has changed"));
    fs::remove_file(&copies("large.csv")[0]).unwrap();
    assert!(installed(root, &["shrink", "o/loads@2"], 2).contains("copy the whole sweep"));
}

#[test]
fn a_difference_from_a_snapshot_repeats_without_the_project() {
    let project = Project::new();
    let laptop = tempfile::tempdir().unwrap();
    project.write("snapshots/one.snap", "---\nsource: x\n---\nanother result\n");
    project.sim("replay one --seed 2 --out o", 15);
    fs::rename(project.path("o/one@2"), laptop.path().join("kept")).unwrap();
    drop(project);
    assert!(installed(laptop.path(), &["replay", "kept"], 15).contains("another result"));
}

#[test]
fn failures_are_repeated_until_they_pass() {
    let project = Project::new();
    let seeds = |arguments: &str, code| -> Vec<Value> {
        project.json(&format!("run {arguments} --jobs 1"), code).0.iter().map(|line| line["seed"].clone()).collect()
    };
    project.sim("run --failed", 2);
    assert_eq!(seeds("one --seeds 1..9 --fail-fast --self-test panic@2", 12), [1, 2]);
    assert_eq!(seeds("one --seeds 2..4 --out elsewhere --self-test panic@2,panic@4", 12), [2, 3, 4]);
    assert_eq!(seeds("--failed --fail-fast --self-test panic@2", 12), [2]);
    assert_eq!(seeds("--failed", 0), [2, 4], "the seed that did not run again is still listed");
    assert!(seeds("--failed", 0).is_empty());

    // A full disk leaves an empty summary, and a killed sweep leaves none.
    seeds("one --seeds 1..1 --out cut", 0);
    project.write("cut/summary.json", "");
    project.sim("run --failed cut", 2);
    fs::remove_file(project.path("cut/summary.json")).unwrap();
    project.sim("run --failed cut", 2);
}
