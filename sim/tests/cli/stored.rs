//! The commands open the files that earlier simulators stored. A seed may have another schedule now, so no fingerprint is
//! compared.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::account::read;
use super::command::Project;
use super::project::installed;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(name)
}

/// A project that has the contents of these archives. The files of a later archive replace those of an earlier one.
fn unpacked(archives: &[&str]) -> Project {
    let project = Project::new();
    for archive in archives {
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(fixture(archive)).arg("--strip-components=1").current_dir(project.path(""));
        assert!(tar.status().unwrap().success(), "{archive}");
    }
    project
}

/// Each line of the file `list` in `expected/` must occur in `text`, whatever its spacing.
fn assert_has(project: &Project, list: &str, text: &str) {
    let squeezed = Vec::from_iter(text.split_whitespace()).join(" ");
    for line in read(project, &format!("expected/{list}")).lines() {
        assert!(squeezed.contains(line), "{line:?} of {list} is missing:\n{text}");
    }
}

#[test]
fn the_files_of_8e8143ae_open() {
    let project = unpacked(&["sim-8e8143ae.tar.gz"]);
    // The fill snapshot needs the upgrade step, and the result snapshot needs none.
    let (shop, result) = (project.path("shop"), read(&project, "shop/snapshots/resume.snap"));
    assert!(installed(&shop, &["run", "resume", "--seed", "1"], 15).contains("--update-snapshots"));
    installed(&shop, &["run", "resume", "--seed", "1", "--update-snapshots"], 0);
    project.write("shop/snapshots/resume.snap", &result);
    installed(&shop, &["run", "resume", "--seed", "1"], 0);

    assert_has(&project, "show.txt", &project.sim("show failed", 0));
    assert_has(&project, "show-shard.txt", &project.sim("show shard-2", 0));
    assert_has(&project, "diff.txt", &project.sim("diff failed/overdrawn@1 shard-2/overdrawn@2", 1));
    project.sim("diff failed/overdrawn@1 shard-1/overdrawn@1", 0);

    assert_has(&project, "replay.txt", &project.sim("replay failed/overdrawn@1 --out again", 10));
    assert_has(&project, "plan.txt", &read(&project, "again/overdrawn@1/plan.toml"));

    let (_, summary) = project.json("merge shard-1 shard-2", 0);
    let expected: serde_json::Value = serde_json::from_str(&read(&project, "expected/merge.json")).unwrap();
    for key in ["seeds", "outcomes", "virtual_ms"] {
        assert_eq!(summary[key], expected[key], "{key}");
    }
    assert_eq!(summary["known"][0]["runs"], 2);
}

#[test]
fn older_reports_open() {
    let project = unpacked(&["sim-8e8143ae.tar.gz", "older.tar.gz"]);
    let shown = project.sim("show failed", 0);
    assert_has(&project, "show.txt", &shown);
    assert!(!shown.contains("observed/"), "{shown}");

    // The leaders are read from the events.
    let differences = project.sim("diff failed/overdrawn@1 shard-2/overdrawn@2", 1);
    assert!(differences.contains("n2, term 2, 11.157 s") && !differences.contains("observed/"), "{differences}");

    // Without `split`, no failure is known.
    let (_, summary) = project.json("merge shard-1 shard-2", 10);
    assert_eq!(summary["outcomes"], serde_json::json!({ "pass": 4, "safety": 2 }));
}

#[test]
fn an_older_plan_replays() {
    let project = Project::new();
    fs::copy(fixture("older-plan.toml"), project.path("plan.toml")).unwrap();
    project.sim("replay plan.toml --out out", 0);
    assert!(read(&project, "out/older@1/events").contains("step of line 2 in SQL file 1 done"));

    let plan: toml::Table = read(&project, "out/older@1/plan.toml").parse().unwrap();
    assert_eq!(plan["workloads"][0]["kind"]["script"]["sql"].as_str(), Some("SELECT :op"));
}

#[test]
fn the_plans_of_the_searches_of_f008a996_replay() {
    let project = unpacked(&["plans-f008a996.tar.gz"]);
    for (name, origin) in [("long", "generated"), ("company", "written"), ("statement", "generated")] {
        let (runs, _) = project.json(&format!("replay {name}.toml --out {name}"), 0);
        let plan =
            read(&project, &format!("{name}/{}@{}/plan.toml", runs[0]["scenario"].as_str().unwrap(), runs[0]["seed"]));
        assert_eq!(plan.parse::<toml::Table>().unwrap()["origin"].as_str(), Some(origin), "{name}");
    }
}
