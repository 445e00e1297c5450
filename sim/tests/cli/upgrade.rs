//! `sim upgrade`, with this build as the earlier release.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use super::command::Project;

const VIEW: &str = "resume_after_leader_power_loss";
const INDEX: &str = "resume_an_index_after_power_loss";

fn project() -> Project {
    let project = Project::with_resumes(&[VIEW, INDEX]);
    symlink(env!("CARGO_BIN_EXE_sim"), project.path("old")).unwrap();
    project
}

#[test]
fn a_fill_is_handed_over_with_its_oracles() {
    let (seeds, summary) = project().json("upgrade resume --from old --seeds 1..2", 0);
    let second_halves: u64 = seeds.iter().filter_map(|line| line["cpu_ms"].as_u64()).sum();
    assert!(summary["cpu_ms"].as_u64() > Some(second_halves), "{summary}");
    assert_eq!(seeds.len(), 4);
    for line in seeds {
        let oracles = if line["scenario"] == VIEW { ["fills", "views"] } else { ["indexes", "raft"] };
        assert!(oracles.iter().all(|oracle| line["oracles"][oracle].as_u64() > Some(0)), "{line}");
    }
}

#[test]
fn a_release_that_refuses_the_short_form_gets_the_long_one() {
    let project = Project::with_resumes(&["power_loss_halfway_through_a_fill"]);
    let script = format!("#!/bin/sh\ngrep -qs COPY -- \"$2\" && exit 2\nexec '{}' \"$@\"\n", env!("CARGO_BIN_EXE_sim"));
    project.write("old", &script);
    fs::set_permissions(project.path("old"), fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(project.json("upgrade resume --from old --seeds 1..1", 0).1["outcomes"]["pass"], 1);
}

#[test]
#[ignore = "repeat: a rare tool"]
fn another_result_fails_and_its_run_replays_without_the_old_program() {
    let project = project();
    project.write(&format!("snapshots/resume/{VIEW}.snap"), "---\n---\nother rows\n");
    let output = project.sim(&format!("upgrade {VIEW} --from old --seeds 1..1 --out found"), 15);
    assert!(output.contains("after the upgrade"), "{output}");
    fs::remove_file(project.path("old")).unwrap();
    project.sim("replay found --out again", 0);
    let events = fs::read_to_string(project.path(&format!("again/{VIEW}@1/events"))).unwrap();
    let (before, after) = events.split_once("fault upgrade").unwrap();
    assert!(before.contains("BatchAbsorbed") && !before.contains("ViewReady") && after.contains("ViewReady"));
}

#[test]
fn what_cannot_be_handed_over_is_refused_by_name() {
    let project = project();
    assert!(project.refusal("upgrade two --from old").contains("it has: a storm, a workload, no fill"));
    assert!(project.refusal("upgrade --from nowhere").contains("there is no program nowhere"));
    assert!(project.refusal("upgrade --from true").contains("is not a `sim`"));
}
