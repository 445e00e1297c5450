//! Runs the seeds of a sweep in workers, and checks each report. A failure runs again to record its events and logs.

use std::borrow::Cow;
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::case::Keeper;
use super::mode::Mode;
use super::process::{Keep, Workers};
use super::{Case, Job, Sweep, Work, pool, project, slow};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::directory::{COMPILER, DISKS, EVENTS, LOG, PLAN, Repro, TARGET, write_seed};
use crate::report::text::seconds;
use crate::report::totals::Done;
use crate::run::{Requests, SelfTest, Setup};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::text::{command, quoted};

/// The failures of one signature that get a run directory. Later ones are only counted.
pub(crate) const KEPT: u64 = 10;

/// The log filter of a recorded failure. It omits the events, which have their own file, and raft's debug lines,
/// which take about 100 MB.
pub(crate) const TRACE: &str = "debug,openraft=info,engine::event=off";

/// The files that a run writes in addition to its report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recording<'a> {
    /// The folder for the events and the log.
    pub directory: Option<&'a Path>,
    /// Filter of the log.
    pub trace: Option<String>,
    /// The virtual time at which the run stops.
    pub until: Option<Period>,
    /// Whether the nodes' disks are saved at the end.
    pub disks: bool,
}

/// Whether a sweep compares its seeds with the reviewed snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Snapshots {
    /// A seed that differs fails.
    Compare,
    /// The caller is about to replace them.
    Ignore,
}

/// The seeds that run a self-test instead of their scenario, written as `panic@3,hang@*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SelfTests(Vec<(SelfTest, Option<u64>)>);

impl Sweep<'_> {
    /// The case of a seed of the sweep's scenario with this index.
    pub(crate) fn case_at(&self, scenario: usize, seed: u64, snapshots: Snapshots) -> Result<Case<'_>, String> {
        if self.generated { self.generate(seed) } else { Ok(self.case(&self.scenarios[scenario], seed, snapshots)) }
    }

    /// Runs the `case` of each index and seed. `goes_on` gets each index with its result, on the thread that ran it.
    /// Once it returns false, no further case starts.
    pub(crate) fn run_cases<'c>(
        &self,
        cases: &mut (dyn Iterator<Item = (usize, u64)> + Send),
        mode: &Mode,
        case: &(dyn Fn(usize, u64) -> Result<Case<'c>, String> + Sync),
        goes_on: &(dyn Fn(usize, &Done) -> bool + Sync),
        stop: &AtomicBool,
        mut done: &mut dyn FnMut(Done),
    ) -> Result<(), String> {
        let keeper = Keeper::new(KEPT, KEPT);
        let trouble = Mutex::new(None);
        let ended = AtomicBool::new(false);
        let cases = cases.take_while(|_| !stop.load(Ordering::Relaxed) && !ended.load(Ordering::Relaxed));
        let work = |(index, seed): (usize, u64)| {
            // The sweep ends if the files of a failure cannot be written.
            let fails = |message| {
                ended.store(true, Ordering::Relaxed);
                trouble.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(message);
            };
            let mut case = case(index, seed).map_err(fails).ok()?;
            self.allow_slow(&mut case);
            let (done, kept) = match mode {
                Mode::Simulated => {
                    let mut report = self.run_case(&case, &Recording::default(), stop);
                    if slow::is_cut_off(&case.plan, &report) {
                        report.is_cut_off = true;
                        return Some(self.done(&case, report, None));
                    }
                    let report = self.first_wrong_state(&mut case, report, stop);
                    self.conclude(&case, report, &keeper, stop)
                }
                Mode::Real(program) => (self.run_real(case, program, stop).map_err(fails).ok()?, Ok(())),
                Mode::Upgrade(old) => self.run_upgrade(case, old, &keeper, stop),
            };
            kept.unwrap_or_else(fails);
            ended.fetch_or(!goes_on(index, &done), Ordering::Relaxed);
            Some(done)
        };
        pool::each(self.jobs, cases, work, |result| result.into_iter().for_each(&mut done));
        match trouble.into_inner().unwrap_or_else(PoisonError::into_inner) {
            Some(message) => {
                Err(format!("{message}\nthe files of a failure cannot be written, so no further seed was started"))
            }
            None => Ok(()),
        }
    }

    /// The same sweep with another limit on the real time of a run.
    pub(crate) fn with_wall(&self, wall: Duration) -> Sweep<'_> {
        Sweep {
            workers: Workers { wall, ..self.workers.clone() },
            scenarios: Cow::Borrowed(&self.scenarios),
            self_tests: self.self_tests.clone(),
            build: self.build.clone(),
            commit: self.commit.clone(),
            ..*self
        }
    }

    /// Runs one seed. The report is not checked against the expected outcome or the snapshots.
    pub(crate) fn report(
        &self,
        scenario: &Scenario,
        seed: u64,
        recording: &Recording<'_>,
        stop: &AtomicBool,
    ) -> Report {
        let plan = Plan::resolve_as(scenario, seed, self.profile);
        self.run_plan(plan, &scenario.directory, recording, stop)
    }

    /// Runs a plan. The report is not checked against the expected outcome or the snapshots.
    pub(crate) fn run_plan(
        &self,
        plan: Plan,
        directory: &Path,
        recording: &Recording<'_>,
        stop: &AtomicBool,
    ) -> Report {
        self.run_requested(plan, directory, recording, &Requests::default(), stop)
    }

    /// The plan as a worker gets it, or the self-test that replaces it.
    pub(crate) fn work_of(&self, plan: Plan, directory: &Path, recording: &Recording<'_>) -> Work {
        match self.self_tests.of(plan.seed) {
            Some(SelfTest::Slow) if !plan.allows_slow => Work::SelfTest { test: SelfTest::Liveness, seed: plan.seed },
            Some(test) => Work::SelfTest { test, seed: plan.seed },
            None => self.work(plan, directory, recording),
        }
    }

    pub(crate) fn write(
        &self,
        directory: &Path,
        source: &str,
        command: &str,
        plan: &Plan,
        report: &Report,
    ) -> Result<(), String> {
        // Callers give the source as it is shown, which may be relative to the working directory.
        let in_project = self.project.root.join(source);
        let source = if in_project.exists() || !Path::new(source).exists() {
            in_project
        } else {
            project::absolute(Path::new(source))
        };
        let repro = Repro {
            v: 1,
            scenario: plan.scenario.clone(),
            source: self.project.relative(&source),
            project: self.project.root.display().to_string(),
            plan: PLAN.to_string(),
            seed: plan.seed,
            cell: plan.cell.clone(),
            build: self.build.clone(),
            commit: self.commit.clone(),
            compiler: COMPILER.to_string(),
            target: TARGET.to_string(),
            command: command.to_string(),
            report: report.clone(),
        };
        write_seed(directory, &repro, plan)
    }

    /// The command that runs a seed again.
    pub(crate) fn replay(&self, scenario: &Scenario, seed: u64) -> String {
        let name = if self.generated { scenario.name.clone() } else { self.project.selector(scenario) };
        command(&["replay", &name, "--seed", &seed.to_string()]) + &argument(self.profile) + &self.self_tests.argument()
    }

    /// The path of the scenario's file, for display.
    pub(crate) fn source(&self, scenario: &Scenario) -> String {
        self.project.shown(&scenario.file())
    }

    fn work(&self, plan: Plan, directory: &Path, recording: &Recording<'_>) -> Work {
        // The worker has another working directory.
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
        let disks = recording.directory.filter(|_| recording.disks).map(|kept| absolute(&kept.join(DISKS)));
        Work::Run(Box::new(Setup { plan, directory: absolute(directory), until: recording.until, disks }))
    }

    /// The work with the sweep's limits.
    pub(crate) fn job(&self, work: Work, recording: &Recording<'_>) -> Job {
        let record = recording.directory.is_some();
        let wall_ms = u64::try_from(self.workers.wall.as_millis()).unwrap_or(u64::MAX);
        Job { work, memory_mb: self.memory_mb, wall_ms, record, trace: recording.trace.clone() }
    }

    /// As [`Sweep::run_plan`], with the successors of its setup and report.
    pub(crate) fn run_requested(
        &self,
        plan: Plan,
        directory: &Path,
        recording: &Recording<'_>,
        requests: &Requests,
        stop: &AtomicBool,
    ) -> Report {
        let job = self.job(self.work_of(plan, directory, recording), recording);
        let events = recording.directory.map(|directory| directory.join(EVENTS));
        let log = recording.directory.map(|directory| directory.join(LOG));
        self.workers.run_hosted(
            self.host,
            &job,
            requests,
            &Keep { events: events.as_deref(), log: log.as_deref() },
            stop,
        )
    }
}

/// The `--profile` argument; empty for the default.
pub(crate) fn argument(profile: Profile) -> String {
    if profile == Profile::Default { String::new() } else { format!(" --profile {profile}") }
}

/// Compares two runs of one seed. Returns the first report, as nondeterminism if they differ.
pub(crate) fn compared(first: Report, second: &Report) -> Report {
    let is = |outcome: Outcome| [&first, second].iter().any(|report| report.outcome == outcome);
    // A killed run has no fingerprint. A snapshot file may have changed between the runs.
    let is_other = first.signature != second.signature && !is(Outcome::Snapshot);
    if is(Outcome::Harness) || first.fingerprint == second.fingerprint && !is_other {
        return first;
    }
    let (outcome, what) = (Outcome::Nondeterminism, "the same seed ran differently the second time");
    let evidence = vec![
        format!("first   {} {} {} ({} events)", first.fingerprint, first.outcome, first.signature, first.events),
        format!("second  {} {} {} ({} events)", second.fingerprint, second.outcome, second.signature, second.events),
        where_they_part(&first, second),
    ];
    let at_ms = last_in_common(&first, second).1;
    let mut report = first.turned(outcome, "nondeterminism", what);
    if let Some(failure) = &mut report.failure {
        failure.evidence = evidence;
        failure.at_ms = Some(at_ms);
    }
    report
}

/// Names the two checkpoints between which the runs diverge.
pub(crate) fn where_they_part(first: &Report, second: &Report) -> String {
    let (same, same_ms) = last_in_common(first, second);
    let next = first.checkpoints.iter().find(|point| point.events > same);
    let after = format!("they part after event {same} ({})", seconds(same_ms));
    match next {
        Some(next) => format!("{after} and not after event {} ({})", next.events, seconds(next.virtual_ms)),
        None => after,
    }
}

/// The event count and the virtual time of the last checkpoint that both runs share.
fn last_in_common(first: &Report, second: &Report) -> (u64, u64) {
    let pairs = first.checkpoints.iter().zip(&second.checkpoints);
    pairs.take_while(|(a, b)| a == b).last().map_or((0, 0), |(a, _)| (a.events, a.virtual_ms))
}

impl SelfTests {
    /// The `--self-test` argument; empty if there is no self-test.
    pub(crate) fn argument(&self) -> String {
        if self.0.is_empty() { String::new() } else { format!(" --self-test {}", quoted(&self.to_string())) }
    }

    fn of(&self, seed: u64) -> Option<SelfTest> {
        self.0.iter().find(|(_, wanted)| wanted.is_none_or(|wanted| wanted == seed)).map(|(test, _)| *test)
    }
}

impl FromStr for SelfTests {
    type Err = String;

    fn from_str(text: &str) -> Result<SelfTests, String> {
        let mut tests = Vec::new();
        for part in text.split(',') {
            let (test, seed) = part.split_once('@').unwrap_or((part, "*"));
            let seed = match seed {
                "*" => None,
                seed => Some(seed.parse().map_err(|_| format!("expected TEST@SEED or TEST@*, found \"{part}\""))?),
            };
            tests.push((test.parse()?, seed));
        }
        Ok(SelfTests(tests))
    }
}

impl fmt::Display for SelfTests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (test, seed)) in self.0.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            match seed {
                Some(seed) => write!(f, "{comma}{test}@{seed}")?,
                None => write!(f, "{comma}{test}@*")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::report::Checkpoint;

    #[test]
    fn where_two_runs_part_is_told_with_its_time() {
        let run = |hashes: &[&str]| {
            let point = |(at, hash): (usize, &&str)| Checkpoint {
                events: (at as u64 + 1) * 1024,
                virtual_ms: (at as u64 + 1) * 1500,
                hash: (*hash).to_string(),
            };
            let checkpoints = hashes.iter().enumerate().map(point).collect();
            Report { checkpoints, fingerprint: hashes.concat(), ..Report::new(Outcome::Pass) }
        };
        let (a, b) = (run(&["a", "b", "c"]), run(&["a", "b", "d"]));
        let told = "they part after event 2048 (3.000 s) and not after event 3072 (4.500 s)";
        assert_eq!(where_they_part(&a, &b), told);
        assert_eq!(
            where_they_part(&a, &run(&["x"])),
            "they part after event 0 (0.000 s) and not after event 1024 (1.500 s)"
        );
        assert_eq!(where_they_part(&run(&["a"]), &a), "they part after event 1024 (1.500 s)");
        let failure = compared(a, &b).failure.unwrap_or_default();
        assert_eq!((failure.at_ms, failure.evidence.last().map(String::as_str)), (Some(3000), Some(told)));
    }
}
