//! `sim init`. If the example's snapshots are out of date:
//! `cargo sim run 'sim/template/scenarios/*.toml' --update-snapshots`.

use std::fs;

use super::project::installed;

const NAME: &str = "fill_resumes_after_power_loss";

#[test]
fn a_new_project_passes_at_once_and_its_fill_snapshot_follows_the_fault() {
    let folder = tempfile::tempdir().unwrap();
    let created = installed(folder.path(), &["init", "my tests"], 0);
    assert!(created.contains("cd 'my tests' && sim run"), "{created}");
    let root = folder.path().join("my tests");
    let read = |name: &str| fs::read_to_string(root.join(name)).unwrap();
    assert_eq!(read("scenario.schema.json").trim_end(), installed(&root, &["schema"], 0).trim_end());
    installed(&root, &["run", "--seeds", "1..2"], 0);
    let snapshots = || [".snap", ".fill.snap"].map(|end| read(&format!("snapshots/{NAME}{end}")));
    let written = snapshots();
    installed(&root, &["run", "--update-snapshots", "--seeds", "3..3", "--out", "updated"], 0);
    assert_eq!(snapshots(), written);

    let scenario = format!("scenarios/{NAME}.toml");
    fs::write(root.join(&scenario), read(&scenario).replace("\"50%\"", "\"75%\"")).unwrap();
    let failed = installed(&root, &["run", "--seeds", "1..1"], 15);
    assert!(failed.contains(&format!("snapshot: fill of {NAME}")), "{failed}");
    assert!(installed(&root, &["review", "--accept"], 0).contains("1 accepted"));
    let kept = read(&format!("target/sim/2/{NAME}@1/fill.txt"));
    assert!(read(&format!("snapshots/{NAME}.fill.snap")).ends_with(&kept), "{kept}");
}

#[test]
fn the_gate_and_the_search_are_two_workflows_with_one_installation() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(".github/workflows").join(name);
    assert!(!installed(folder.path(), &["init"], 0).contains("has a search too"));
    let [gate, search] = ["sim.yml", "sim.search.yml"].map(|name| fs::read_to_string(at(name)).unwrap());
    assert!(gate.contains("sim run --seeds 1..20") && !gate.contains("sim hunt") && !gate.contains("  schedule:"));
    assert!(search.contains("  schedule:") && !search.contains("--seeds 1..") && !search.contains("  push:"));
    assert_eq!(search.matches("--no-generated --allow slow").count(), 2);
    assert!(search.contains("sim run --vary") && !gate.contains("--vary"));
    assert!(gate.contains("    name: \"scenarios\"\n") && search.contains("    name: \"search\"\n"));
    for workflow in [&gate, &search] {
        assert!(workflow.contains("uses: ./.github/actions/sim\n") && !workflow.contains("SEEDBED_REF"), "{workflow}");
    }

    // An earlier release wrote both into one file.
    fs::rename(at("sim.search.yml"), at("sim.yml")).unwrap();
    assert!(installed(folder.path(), &["init"], 0).contains("sim.yml has a search too"));
}

#[test]
fn a_regression_with_a_matrix_gets_a_fill_snapshot_for_each_cell() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    installed(root, &["init"], 0);
    let example = fs::read_to_string(root.join(format!("scenarios/{NAME}.toml"))).unwrap();
    let text = example.replace("\"data/", "\"../data/").replace("\"50%\"", "\"$at\"");
    fs::create_dir(root.join("scenarios/regressions")).unwrap();
    fs::write(root.join("scenarios/regressions/cells.toml"), text + "[matrix]\nat = [\"25%\", \"50%\", \"75%\"]\n")
        .unwrap();
    installed(root, &["run", "cells", "--seeds", "1..1", "--update-snapshots"], 0);
    let denied = installed(root, &["run", "cells", "--seeds", "1..1", "--deny", "unreviewed"], 15);
    assert!(denied.contains("snapshots/cells@25.fill.snap, snapshots/cells@75.fill.snap"), "{denied}");
    installed(root, &["run", "cells", "--update-snapshots", "--deny", "unreviewed"], 0);
    let fill = |cell: &str| fs::read_to_string(root.join(format!("snapshots/cells@{cell}.fill.snap"))).unwrap();
    assert_ne!(fill("25"), fill("75"));
}

#[test]
fn the_files_of_a_folder_stay_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let own = [".gitignore", "scenarios/data/orders.csv", ".github/workflows/sim.yml"];
    for name in own {
        fs::create_dir_all(at(name).parent().unwrap()).unwrap();
        fs::write(at(name), "target/\n").unwrap();
    }
    std::os::unix::fs::symlink("elsewhere", at("scenario.schema.json")).unwrap();
    let told = installed(folder.path(), &["init"], 0);
    assert!(own.iter().all(|name| fs::read_to_string(at(name)).unwrap() == "target/\n") && !at("elsewhere").exists());
    assert!(
        told.contains("add to .gitignore: *.snap.new\n") && told.contains("example scenario was left out"),
        "{told}"
    );
    assert_eq!(installed(folder.path(), &["list"], 0).trim(), "");

    assert!(
        installed(folder.path(), &["init", ".gitignore/below"], 2).contains(".gitignore exists and is not a folder")
    );
    installed(folder.path(), &["init", "twice"], 0);
    assert!(!installed(folder.path(), &["init", "twice"], 0).contains("created"));
}

#[test]
fn the_workflows_pin_the_program_and_work_in_a_subfolder() {
    let folder = tempfile::tempdir().unwrap();
    let top = folder.path();
    fs::create_dir(top.join(".git")).unwrap();
    installed(top, &["init", "--git", "/home/me/seedbed"], 2);
    installed(top, &["init", "db/tests", "--git", "https://me:hunter2@example.org/a/b"], 0);
    let files = ["workflows/sim-db-tests.yml", "workflows/sim-db-tests.search.yml", "actions/sim-db-tests/action.yml"];
    let workflow = files.map(|name| fs::read_to_string(top.join(".github").join(name)).unwrap()).concat();
    assert_eq!(workflow.matches("uses: ./.github/actions/sim-db-tests\n").count(), 2);
    assert!(
        workflow.contains("name: \"scenarios in db/tests\"\n") && workflow.contains("name: \"search in db/tests\"\n")
    );
    for part in [
        "SEEDBED_GIT: \"https://example.org/a/b\"",
        "working-directory: \"./db/tests\"",
        " ./db/tests/target/sim\n",
        "$GITHUB_WORKSPACE/.github/install-sim.sh",
    ] {
        assert!(workflow.contains(part) && !workflow.contains("__"), "{part}\n{workflow}");
    }
    assert_eq!(fs::read(top.join(".github/install-sim.sh")).unwrap(), include_bytes!("../../install.sh"));

    let version = installed(top, &["--version"], 0);
    let pinned = |key: &str| workflow.split_once(&format!("{key}: \"")).unwrap().1.split('"').next().unwrap();
    assert!(version.contains(&format!("Rust {}", pinned("SEEDBED_RUST"))), "{version}");
    assert!(version.contains(pinned("SEEDBED_REF")) || version.contains("unknown commit"), "{version}");

    let run = ["run", "--seeds", "1..1", "--self-test", "panic", "--format", "github"];
    let told = installed(&top.join("db/tests"), &run, 12);
    assert!(told.contains(&format!("::error file=db/tests/scenarios/{NAME}.toml,")), "{told}");
}
