//! The sweep of one test. It stops at the lowest failing seed, so the number of jobs does not change its report.
#![expect(clippy::print_stdout, reason = "libtest captures only the print macros")]

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use seedbed_world::Host;

use super::{Run, SEEDS_MAX, Source};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::report::directory::{RunDirectory, write};
use crate::report::policy::{Scope, unreviewed};
use crate::report::snapshot::required_files;
use crate::report::summary::Summary;
use crate::report::totals::Totals;
use crate::run::invariant::{WRONG_RESULTS, caught};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::sweep::batch::{Recording, SelfTests, Snapshots};
use crate::sweep::case::Keeper;
use crate::sweep::process::Workers;
use crate::sweep::project::{Project, absolute};
use crate::sweep::seeds::{self, Seeds};
use crate::sweep::update::uncompared;
use crate::sweep::{Case, Sweep, inputs, pool};
use crate::text::{call_program_sim, command, near, printable};

/// The limit on a worker's address space, as for `sim run`.
const MEMORY_MB: u64 = 4096;

struct Runner<'a> {
    host: &'a Host,
    source: &'a Source,
    scenario: &'a Scenario,
    sweep: Sweep<'a>,
    keeper: Keeper,
}

/// The error is the message of the test's panic.
pub(super) fn run(
    host: &Host,
    source: &Source,
    seeds: Option<Vec<u64>>,
    inspect: &mut dyn FnMut(&Run),
) -> Result<(), String> {
    check_hashers()?;
    call_program_sim();
    let here = std::env::current_dir().map_err(|err| format!("the working directory cannot be read: {err}"))?;
    let program = PathBuf::from(host.worker().get_program());
    let test = std::thread::current().name().unwrap_or_default().replace("::", "-");

    let name = test.rsplit('-').next().unwrap_or(&test);
    let source = &match source {
        Source::Text(text) => Source::Text(with_goal(text, name)),
        Source::File(path) => Source::File(path.clone()),
    };
    let scenario = match source {
        Source::Text(text) => Scenario::dry_run(text, "scenario", name, &here).map(Scenario::with_batches),
        Source::File(path) => Scenario::read(&absolute(path), &near(path)),
    };
    let scenario = scenario.map_err(|problems| printable(&problems.to_string()))?;
    let mut seeds = host.seeds(own_seeds(seeds, &scenario)?)?.peekable();
    if seeds.peek().is_none() {
        println!("note: other shards have all seeds of this test");
        return Ok(());
    }
    note_omissions(&scenario);

    let directory = directory_of(&program, &test, &here);
    let project = scenario.project().unwrap_or(Project { root: here });
    let (jobs, timeout) = host.limits();
    let sweep = Sweep {
        project: &project,
        scenarios: std::slice::from_ref(&scenario).into(),
        generated: false,
        workers: Workers::new(program, timeout),
        host: Some(host),
        jobs,
        memory_mb: MEMORY_MB,
        self_tests: SelfTests::default(),
        profile: Profile::Default,
        allows_slow: false,
        directory: &directory,
        build: project.build(),
        commit: project.commit().unwrap_or_else(|_| "unknown".to_string()),
    };
    Runner { host, source, scenario: &scenario, sweep, keeper: Keeper::new(1, 1) }.run(seeds, inspect)
}

/// A text without a leading comment gets the test's name as its goal. That takes the place of an empty first line.
fn with_goal(text: &str, test: &str) -> String {
    if text.trim_start().starts_with('#') {
        return text.to_string();
    }
    format!("# The test {test}.\n{}", text.strip_prefix('\n').unwrap_or(text))
}

impl Runner<'_> {
    fn run(&self, seeds: impl Iterator<Item = u64> + Send, inspect: &mut dyn FnMut(&Run)) -> Result<(), String> {
        let stop = AtomicBool::new(false);
        let seeds = seeds.enumerate().take_while(|_| !stop.load(Ordering::Relaxed));
        let snapshots = if matches!(self.source, Source::File(_)) { Snapshots::Compare } else { Snapshots::Ignore };
        let work = |(position, seed): (usize, u64)| {
            let mut case = self.sweep.case(self.scenario, seed, snapshots);
            let report = self.sweep.run_case(&case, &Recording::default(), &stop);
            let report = self.sweep.first_wrong_state(&mut case, report, &stop);
            (position as u64, (case, report))
        };

        // A vacuous seed does not stop the sweep, so that it hides no real failure.
        let mut summary = Summary::from(Totals::of(&self.sweep.scenarios));
        let mut early = BTreeMap::new();
        let mut to_keep = None;
        pool::each(self.sweep.jobs, seeds, work, |(position, ran)| {
            early.insert(position, ran);
            while !stop.load(Ordering::Relaxed)
                && let Some((case, report)) = early.remove(&summary.seeds())
            {
                let report = inspected(Run { seed: case.plan.seed, report }, inspect);
                println!("seed {}: {}, fingerprint {}", case.plan.seed, report.outcome, report.fingerprint);
                let missing = uncompared(self.scenario, case.plan.seed, &report);
                let totals = summary.totals.scenarios.entry(self.scenario.name.clone()).or_default();
                totals.add_uncompared(missing.iter().map(|file| near(file)));
                summary.add(self.sweep.done(&case, report.clone(), None));

                let stops = !matches!(report.outcome, Outcome::Pass | Outcome::Vacuous);
                stop.store(stops, Ordering::Relaxed);
                if stops || self.host.is_replay() || (report.outcome == Outcome::Vacuous && to_keep.is_none()) {
                    to_keep = Some((case, report));
                }
            }
        });

        if let Some((case, report)) = to_keep {
            let alike = summary.totals.outcomes[&report.outcome];
            self.keep(&case, report, alike)?;
        }
        self.check_demands(summary)
    }

    /// Records the seed in a run directory. The error is its screen, if it has failed.
    fn keep(&self, case: &Case<'_>, mut report: Report, alike: u64) -> Result<(), String> {
        // A full disk must not hide the failure.
        let directory = self.record(case, &mut report).inspect_err(|err| println!("warning: {err}")).ok();
        let mut done = self.sweep.done(case, report, None);
        done.directory = directory.map(|directory| near(&directory).into());
        if done.report.outcome != Outcome::Pass {
            let screen = done.screen(alike).lines().join("\n");
            return Err(screen.replace("--wall", "SEEDBED_TIMEOUT"));
        }
        done.directory.inspect(|directory| println!("files: {}", directory.display()));
        Ok(())
    }

    fn record(&self, case: &Case<'_>, report: &mut Report) -> Result<PathBuf, String> {
        RunDirectory::create(&self.sweep.project.root, Some(&self.sweep.directory.path))?;
        let directory = self.sweep.record(case, report, &self.keeper, 1, &AtomicBool::new(false))?;
        if let Source::Text(text) = self.source {
            write(&inputs::scenario_copy(&directory, &self.scenario.name), text)?;
        }
        Ok(directory)
    }

    /// As in `sim run`, some seed must have checked each demand, and no seed may lack a snapshot.
    fn check_demands(&self, mut summary: Summary) -> Result<(), String> {
        summary.is_shard = self.host.is_shard();
        if self.host.is_replay() {
            summary.unchecked = Scope::Nothing;
        }
        summary.notes().iter().for_each(|note| println!("{note}"));

        let (errors, warnings): (Vec<_>, Vec<_>) = summary.findings().into_iter().partition(|finding| finding.is_error);
        warnings.iter().for_each(|warning| println!("{}", warning.line()));
        if errors.is_empty() { Ok(()) } else { Err(Vec::from_iter(errors.iter().map(|error| error.line())).join("\n")) }
    }
}

/// Names the checks that this test cannot make.
fn note_omissions(scenario: &Scenario) {
    if scenario.is_measured() {
        println!("note: only `sim run` compares the cost snapshot of {}", scenario.name);
    }
    if scenario.expect.outcome != Outcome::Pass {
        println!("note: {} must fail, so an invariant may not see the end of its run", scenario.name);
    }

    let Some(project) = scenario.project() else { return };
    let required = required_files(&project.snapshots(), scenario);
    let missing = BTreeSet::from_iter(required.iter().filter(|file| !file.exists()).map(|file| near(file)));
    if !missing.is_empty() {
        let update = command(&["run", &near(&scenario.file()), "--update-snapshots"]);
        println!("note: {}; to write the missing snapshots: {update}", unreviewed(&scenario.name, &missing));
    }
}

/// Gives a passing run to the test. A panic there counts as a difference from a snapshot.
fn inspected(run: Run, inspect: &mut dyn FnMut(&Run)) -> Report {
    if run.report.outcome != Outcome::Pass {
        return run.report;
    }
    let Err(evidence) = caught(|| inspect(&run)) else { return run.report };
    let what = "the results fail an assertion of the test";
    let mut report = run.report.turned(Outcome::Snapshot, WRONG_RESULTS, what);
    report.failure.get_or_insert_default().evidence = evidence;
    report
}

fn own_seeds(listed: Option<Vec<u64>>, scenario: &Scenario) -> Result<Seeds, String> {
    let Some(listed) = listed else {
        return Ok(Seeds::with_pinned(
            &Vec::from_iter(scenario.seeds.iter().copied()),
            1..=scenario.cells.len().max(1) as u64,
        ));
    };
    if !(1..=SEEDS_MAX).contains(&listed.len()) || listed.iter().any(|seed| *seed >= seeds::END) {
        return Err(format!("Simulation::seeds: expected 1 to {SEEDS_MAX} seeds, all below 2^53"));
    }
    Ok(Seeds::List(Vec::from_iter(BTreeSet::from_iter(listed))))
}

/// `sim-tests/PROGRAM-TEST` in Cargo's target folder.
fn directory_of(program: &Path, test: &str, here: &Path) -> RunDirectory {
    // A test program is in `TARGET/PROFILE/build/PACKAGE/HASH/out`.
    let build = program.ancestors().nth(4).filter(|folder| folder.ends_with("build"));
    let target = build.and_then(|build| build.parent()?.parent());
    let target = target.map_or_else(|| here.join("target"), Path::to_path_buf);
    let file = program.file_name().unwrap_or_default().to_string_lossy();
    let name = file.rsplit_once('-').map_or(&*file, |(name, _hash)| name);
    RunDirectory { path: target.join("sim-tests").join(format!("{name}-{test}")) }
}

/// Cargo ignores the `[patch]` of a dependency, so another workspace may lack the stand-in for foldhash.
fn check_hashers() -> Result<(), String> {
    let hashes = [(); 2].map(|()| datafusion::common::HashMap::<u8, u8>::default().hasher().hash_one(0));
    if hashes[0] != hashes[1] {
        let message = "hash maps have random seeds, so a run may not repeat; patch foldhash";
        return Err(crate::outcome::help::linked(message, "sim/docs/rust.md#outside-this-workspace"));
    }
    Ok(())
}
