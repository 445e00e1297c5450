//! Forked runs equal fresh ones, and no process outlives its runner.
#![cfg(target_os = "linux")]

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::command::Project;

const SMALL: &str = r#"# Goal: pass.
title = "a small fill"
step = [
    { sql = "CREATE TABLE t (k BIGINT PRIMARY KEY)" },
    { sql = "INSERT INTO t VALUES (1), (2)" },
    { sql = "CREATE INDEX i ON t (k)" },
    { sql = "WAIT FOR INDEX i ON t" },
]
expect.holds = ["SELECT k FROM t WHERE k < 0"]
"#;

fn project() -> Project {
    let project = Project::new();
    project.write("scenarios/small.toml", SMALL);
    project
}

/// The state and the parent of a process.
fn status(pid: i32) -> Option<(char, i32)> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}

fn child_of(parent: i32) -> Option<i32> {
    let entries = std::fs::read_dir("/proc").unwrap();
    let mut pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    pids.find(|pid| status(*pid).is_some_and(|(_, of)| of == parent))
}

fn is_gone(pid: i32) -> bool {
    status(pid).is_none_or(|(state, _)| state == 'Z')
}

fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Suspends a fork of `runner`, so that it cannot end by itself. Returns its trunk and the fork.
fn suspend_fork(runner: &Child) -> [i32; 2] {
    eventually("a fork", || {
        let trunk = child_of(runner.id() as i32)?;
        let fork = child_of(trunk)?;
        kill(Pid::from_raw(fork), Signal::SIGSTOP).ok()?;
        (status(fork)?.0 == 'T').then_some([trunk, fork])
    })
}

#[test]
fn forks_give_the_results_of_fresh_processes_even_if_one_is_killed() {
    let project = project();
    let explore = "explore small --shard 1/25 --jobs 1";
    let (mut fresh, _) = project.json(&format!("{explore} --no-fork"), 0);

    let mut command = project.command(&format!("{explore} --format json"));
    let runner = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let [_, fork] = suspend_fork(&runner);
    kill(Pid::from_raw(fork), Signal::SIGKILL).unwrap();
    let output = runner.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("estimated cost: "));

    let lines = String::from_utf8(output.stdout).unwrap();
    let mut forked: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    forked.retain(|line| line["type"] == "seed");
    for run in fresh.iter_mut().chain(&mut forked) {
        assert!(run["cpu_ms"].take().as_u64() > Some(0));
    }
    assert!(fresh.len() > 3);
    assert_eq!(forked, fresh);
}

#[test]
fn no_process_outlives_a_runner_that_is_interrupted_or_killed() {
    let project = project();
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        let mut command = project.command("explore small --jobs 1");
        let mut runner = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let processes = suspend_fork(&runner);
        kill(Pid::from_raw(runner.id() as i32), signal).unwrap();
        runner.wait().unwrap();
        eventually("the end of the trunk and its fork", || processes.into_iter().all(is_gone).then_some(()));
    }
}

#[test]
fn the_doctor_compares_a_fork_at_a_point_and_one_at_an_event() {
    let output = project().sim("doctor small --seeds 1..1", 0);
    assert!(output.contains("2 forks had the fingerprint"), "{output}");
}
