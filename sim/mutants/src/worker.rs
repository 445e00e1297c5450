//! Repeats a recorded run in a worker of `sim`, and checks its report as a hunt does.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::Signal;
use nix::sys::time::TimeValLike;
use serde_json::{Value, json};

use crate::files;
use crate::search::{Checks, Run, Trial};

const WALL_LIMIT: &str = "harness: wall limit";
/// A hunt reports a hang only in a run that had this much real time.
const HANG_MS: u64 = 10_000;
/// A worker is killed this long after its own limit.
const GRACE_MS: u64 = 5_000;

/// The folder in which the recorder has kept one run.
pub struct Recorded(pub PathBuf);

impl Recorded {
    /// The worker's report, or null if it has sent none.
    pub fn report(&self) -> Value {
        let output = fs::read_to_string(self.0.join("report")).unwrap_or_default();
        let line = output.lines().rfind(|line| line.starts_with("{\"report\""));
        line.and_then(|line| serde_json::from_str::<Value>(line).ok()).unwrap_or_default()["report"].take()
    }

    pub fn reached(&self) -> BTreeSet<String> {
        fs::read_to_string(self.0.join("reached")).unwrap_or_default().lines().map(str::to_string).collect()
    }

    /// The job, and the input that followed it. A worker that serves forks has no single job.
    pub fn job(&self) -> Option<(Value, String)> {
        let input = fs::read_to_string(self.0.join("job")).ok()?;
        let mut values = serde_json::Deserializer::from_str(&input).into_iter::<Value>();
        let job = values.next()?.ok().filter(|job| job["wall_ms"].is_u64())?;
        Some((job, input[values.byte_offset()..].to_string()))
    }

    /// How the hunt checks this run, for which it has printed `line`.
    pub fn checks(&self, line: &Value) -> Checks {
        // Relaxing a plan sets this key.
        let may_idle = self.job().is_none_or(|(job, _)| job["work"]["Run"]["plan"]["expect"]["may_idle"] == true);
        let has_additions = line["faults"] != json!([]);
        match (line["source"].as_str(), line["scenario"].as_str()) {
            // Only a hunt names a source.
            (None, _) => Checks::Demands,
            (Some("explore"), _) => Checks::Oracles,
            (Some("scenarios"), _) => Checks::Snapshots,
            (_, Some("swarm")) if has_additions => Checks::Stalls,
            (_, Some("swarm")) => Checks::Steps,
            _ if may_idle || has_additions => Checks::Oracles,
            _ => Checks::Snapshots,
        }
    }

    /// Repeats `run`, which is recorded here, with the mutants `ids`.
    pub fn trial(&self, program: &Path, run: &Run, ids: &[&str]) -> Result<Trial> {
        let allowed_ms = self.job().and_then(|(job, _)| job["wall_ms"].as_u64()).unwrap_or_default();
        // A short limit shows a hang. Only a single mutant that makes progress gets the hunt's whole limit.
        let short_ms = HANG_MS.max(5 * run.cpu_ms);
        let mut report = self.repeat(program, ids, short_ms)?;
        if report["signature"] == WALL_LIMIT && !hangs(&report) && ids.len() == 1 && short_ms < allowed_ms {
            report = self.repeat(program, ids, allowed_ms)?;
        }

        let failure = failure(run.checks, &self.report(), &report);
        Ok(Trial {
            is_incomplete: failure.is_none() && !has_passed(&report),
            failure,
            cpu_ms: if hangs(&report) {
                allowed_ms.max(HANG_MS)
            } else {
                report["cpu_ms"].as_u64().unwrap_or_default()
            },
            reached: self.repetition().reached(),
        })
    }

    /// The report of the same job with the mutants `ids`, within `wall_ms` of real time.
    pub fn repeat(&self, program: &Path, ids: &[&str], wall_ms: u64) -> Result<Value> {
        let (mut job, rest) = self.job().with_context(|| format!("{} has no job", self.0.display()))?;
        job["wall_ms"] = wall_ms.into();
        let again = self.repetition();
        let path = |name: &str| again.0.join(name);
        files::clear(&again.0)?;
        files::write(&path("job"), &format!("{job}{rest}"))?;

        let mut command = Command::new(program);
        command.arg("worker").env_clear().env("MUTANTS_ON", ids.join(",")).env("MUTANTS_REACHED", path("reached"));
        // `sim` sets these too. Without them, the allocator exceeds a worker's address space.
        command.env("MIMALLOC_ARENA_RESERVE", "65536").env("MIMALLOC_ALLOW_THP", "0");
        command
            .stdin(File::open(path("job"))?)
            .stdout(File::create(path("report"))?)
            .stderr(File::create(path("log"))?);
        let before_ms = cpu_ms_of_children()?;
        let deadline = Instant::now() + Duration::from_millis(wall_ms + GRACE_MS);
        let mut worker = command.spawn().with_context(|| format!("{} cannot be started", program.display()))?;
        while worker.try_wait()?.is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        worker.kill()?;
        let status = worker.wait()?;

        let has_aborted = [Signal::SIGABRT, Signal::SIGSEGV].iter().any(|one| status.signal() == Some(*one as i32));
        let mut report = match again.report() {
            Value::Null if has_aborted => json!({ "outcome": "panic", "signature": "abort" }),
            Value::Null if Instant::now() >= deadline => json!({ "outcome": "harness", "signature": WALL_LIMIT }),
            Value::Null => bail!("a worker ended without a report ({status}); see {}", path("log").display()),
            report => report,
        };
        report["cpu_ms"] = (cpu_ms_of_children()? - before_ms).into();
        Ok(report)
    }

    fn repetition(&self) -> Recorded {
        Recorded(self.0.join("again"))
    }
}

/// The CPU time of the programs that this one has waited for.
pub fn cpu_ms_of_children() -> Result<u64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_milliseconds().unsigned_abs())
}

/// A hunt counts a vacuous run as passed.
pub fn has_passed(report: &Value) -> bool {
    report["outcome"] == "pass" || report["outcome"] == "vacuous"
}

/// Whether virtual time stood still when the run was cut off.
fn hangs(report: &Value) -> bool {
    report["signature"] == WALL_LIMIT && report["stood_still"] != false
}

/// The signature of the failure that a hunt would certainly report. `original` is the report without mutants.
fn failure(checks: Checks, original: &Value, report: &Value) -> Option<String> {
    let signature = report["signature"].as_str().unwrap_or_default();
    let is_of_oracle = report["failure"]["oracle"].as_str().is_some_and(|oracle| !["", "liveness"].contains(&oracle));
    let counts = match report["outcome"].as_str()? {
        // The original has met the scenario's snapshots.
        "pass" if checks >= Checks::Snapshots && original["outcome"] == "pass" => {
            let differing = ["result", "fills"].into_iter().find(|part| report[part] != original[part]);
            return differing.map(|part| format!("snapshot: {part}"));
        }
        "vacuous" if checks == Checks::Demands => original["outcome"] == "pass",
        "pass" | "vacuous" => false,
        "panic" => true,
        _ if signature == WALL_LIMIT => hangs(report),
        "liveness" => checks >= Checks::Stalls,
        _ => is_of_oracle || checks >= Checks::Steps,
    };
    counts.then(|| signature.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_a_hunt_reports_counts() {
        let original = json!({ "outcome": "pass", "result": [1] });
        let failed = |oracle| json!({ "outcome": "safety", "failure": { "oracle": oracle } });
        let cut_off =
            |stood_still| json!({ "outcome": "harness", "signature": WALL_LIMIT, "stood_still": stood_still });
        for (checks, report, counts) in [
            (Checks::Snapshots, original.clone(), false),
            (Checks::Snapshots, json!({ "outcome": "pass", "result": [2] }), true),
            (Checks::Snapshots, json!({ "outcome": "vacuous" }), false),
            (Checks::Demands, json!({ "outcome": "vacuous" }), true),
            (Checks::Steps, json!({ "outcome": "pass", "result": [2] }), false),
            (Checks::Steps, failed(""), true),
            (Checks::Stalls, failed(""), false),
            (Checks::Stalls, json!({ "outcome": "liveness" }), true),
            (Checks::Oracles, json!({ "outcome": "liveness" }), false),
            (Checks::Oracles, failed("raft"), true),
            (Checks::Steps, cut_off(true), true),
            (Checks::Steps, cut_off(false), false),
        ] {
            assert_eq!(failure(checks, &original, &report).is_some(), counts, "{checks:?}: {report}");
        }
    }
}
