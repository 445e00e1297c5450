//! `sim run --real`. The ignored tests need the server that `cargo test --workspace` builds.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::command::Project;

const CRASH: &str = "resume_after_leader_crash";

fn project(scenarios: &[&str]) -> Project {
    let project = Project::with_resumes(scenarios);
    let server = Path::new(env!("CARGO_BIN_EXE_sim")).with_file_name("seedbed");
    std::os::unix::fs::symlink(server, project.path("server")).unwrap();
    project
}

/// The number of processes that run a node of the project.
fn servers(project: &Project) -> usize {
    let commands =
        fs::read_dir("/proc").unwrap().filter_map(|entry| fs::read_to_string(entry.ok()?.path().join("cmdline")).ok());
    commands
        .filter(|command| command.contains("--driver") && command.contains(project.path("").to_str().unwrap()))
        .count()
}

fn wait_for_servers(project: &Project, count: usize) {
    let started = Instant::now();
    while servers(project) != count {
        assert!(started.elapsed() < Duration::from_secs(60), "expected {count} servers, found {}", servers(project));
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "needs the real server"]
fn three_fills_have_their_snapshots_on_real_processes() {
    let project = project(&[CRASH, "resume_after_leader_transfer", "resume_an_index_after_power_loss"]);
    let (_, summary) = project.json("run resume --real server --seeds 1..1", 0);
    assert_eq!(summary["outcomes"]["pass"], 3);
    assert_eq!(servers(&project), 0);
}

#[test]
#[ignore = "needs the real server"]
fn rows_return_from_the_trash_of_a_real_disk() {
    let project = project(&[]);
    project.write("scenarios/trash.toml", include_str!("../../../scenarios/trash/rows_return_from_the_trash.toml"));
    project.sim("run trash --real server --seeds 1..1", 0);
}

#[test]
#[ignore = "needs the real server"]
fn a_fill_survives_a_rolling_restart_of_real_processes() {
    let project = project(&[]);
    let scenario = include_str!("../../../scenarios/restart/rolling_restart_during_fills.toml");
    project.write("scenarios/roll.toml", scenario);
    project.sim("run roll --real server --seeds 1..1", 0);
    assert_eq!(servers(&project), 0);
}

#[test]
#[ignore = "needs the real server"]
fn another_fill_fails_and_keeps_the_stores() {
    let project = project(&["resume_on_a_single_node"]);
    let scenario = "scenarios/resume/resume_on_a_single_node.toml";
    let text = std::fs::read_to_string(project.path(scenario)).unwrap();
    project.write(scenario, &text.replace("progress =", "race = true, progress ="));
    project.write("snapshots/resume/resume_on_a_single_node.fill.snap", "---\n---\nanother fill\n");
    project.sim("run resume --real server --seeds 1..1 --out found", 15);
    assert!(project.path("found/resume_on_a_single_node@1-real/nodes/n1/log").is_dir());
    assert!(project.refusal("replay found").contains("cannot be replayed"));
}

#[test]
#[ignore = "needs the real server"]
fn no_server_outlives_an_interrupted_or_killed_run() {
    let project = project(&[]);
    project.write(
        "scenarios/long.toml",
        "# Waits.\ntitle = \"long\"\n[[step]]\nsleep = \"4m\"\n[expect]\nholds = [\"SELECT 1\"]",
    );
    for (signal, code) in [(Signal::SIGINT, Some(130)), (Signal::SIGKILL, None)] {
        let mut run = project.command("run long --real server --seeds 1..1").stdout(Stdio::null()).spawn().unwrap();
        wait_for_servers(&project, 3);
        kill(Pid::from_raw(run.id() as i32), signal).unwrap();
        assert_eq!(run.wait().unwrap().code(), code);
        wait_for_servers(&project, 0);
    }
}

#[test]
fn a_fault_of_the_disk_and_another_program_are_refused_by_name() {
    let project = Project::new();
    project.write(
        "scenarios/log.toml",
        "# Wipes.\ntitle = \"log\"\n[[step]]\nwipe_log = \"n1\"\n[expect]\nholds = [\"SELECT 1\"]",
    );
    assert!(project.refusal("run log --real true").contains("it has: wipe_log"));
    assert!(project.sim("run one --real true --seeds 1..1", 16).contains("expected the real build"));
}
