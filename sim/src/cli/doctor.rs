//! `sim doctor`: the same seeds under conditions that must not matter.
//!
//! A seed runs twice, as in any sweep and under all other conditions at once. Only of one that was another run then each condition
//! is tried by itself: to name what is to blame. Some seeds are also [forked](forks). The first run is watched
//! for [`escapes`].

mod escapes;
mod forks;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime};

use clap::Args;

use super::diff::first_event;
use super::{Ended, Failure, Format, Work, note, project_for, say, scenario_files, stop_on_signals};
use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::report::directory::{EVENTS, RunFile};
use crate::report::progress::Progress;
use crate::report::totals::{Done, Totals};
use crate::scenario::Scenario;
use crate::scenario::file::Cells;
use crate::sweep::batch::{Recording, TRACE, argument, where_they_part};
use crate::sweep::process::aslr_can_be_switched;
use crate::sweep::project::Project;
use crate::sweep::seeds::{self, Wanted};
use crate::sweep::{Sweep, inputs, pool};
use crate::text::{command, counted};

#[derive(Debug, Args)]
pub(super) struct Doctor {
    /// Scenarios by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// N fresh seeds, the range a..b, or `git` for ten derived from the commit. Each seed runs one of the scenarios.
    #[arg(long, value_name = "N | a..b | git", default_value = "10")]
    seeds: Wanted,
    #[command(flatten)]
    work: Work,
}

/// Seeds that are compared before the next ones run: their reports are in memory meanwhile, and lost when it is interrupted.
const AT_A_TIME: usize = 64;

/// What is varied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// Nothing: this is what the others are compared with.
    Usual,
    /// All of the others, in a batch in another order and with twice as many beside it.
    AtOnce,
    Again,
    WithAslr,
    Traced,
    Elsewhere,
}

const AT_ONCE: (Condition, &str) = (Condition::AtOnce, "under all other conditions at once");
const EACH: &[(Condition, &str)] = &[
    (Condition::Again, "the second time"),
    (Condition::WithAslr, "with random addresses"),
    (Condition::Traced, "with tracing and recording"),
    (Condition::Elsewhere, "in another environment, time zone and directory"),
];

/// Of one seed in so many the log has everything, which takes three times as long as the run itself.
const ALL_IS_TRACED: u64 = 8;

/// The first seed and one in so many are also forked, which takes five more runs.
const IS_FORKED: u64 = 32;

impl Doctor {
    pub(super) fn run(self) -> Ended {
        let project = project_for(&self.scenarios)?;
        let files = scenario_files(&project, &self.scenarios, &[])?;
        let range = match &self.seeds {
            Wanted::Fresh(count) => seeds::fresh(*count),
            Wanted::Range(from, to) => *from..=*to,
            Wanted::List(_) => {
                return Err(Failure::usage("--seeds: `doctor` takes a number, a range or `git`, and no list"));
            }
            Wanted::Git => {
                let seed = project.commit().and_then(|commit| seeds::of_commit(&commit)).map_err(Failure::usage)?;
                seed..=(seed + 9).min(seeds::END - 1)
            }
        };
        if range.end() - range.start() >= 1_000_000 {
            return Err(Failure::usage("--seeds: `doctor` takes at most a million seeds"));
        }
        let (scenarios, cases) = deal(&project, &files, range.clone(), self.work.jobs())?;
        let again = |names: &[String], from: u64, to: u64| {
            let (profile, self_tests) = (argument(self.work.profile), self.work.self_test.clone().unwrap_or_default());
            let words = [&["doctor".to_string()], names, &["--seeds".to_string(), format!("{from}..{to}")]].concat();
            command(&words) + &profile + &self_tests.argument()
        };
        let command = again(&self.scenarios, *range.start(), *range.end());
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = self.work.sweep(&project, &scenarios, &directory)?;
        let run = sweep.run_file(command);
        let format = self.work.format;
        if !aslr_can_be_switched() {
            note("address randomisation cannot be switched off here: it is on under every condition");
        }
        if format != Format::Json {
            say(format!("each seed twice, the second time {}; to repeat: {}", AT_ONCE.1, run.command));
        }

        let started = Instant::now();
        let started_at = SystemTime::now();
        let first_seed = *range.start();
        let mut equal_forks = 0;
        let mut progress = Progress::new(Some(2 * cases.len() as u64), format.is_quiet());
        let elsewhere = tempfile::tempdir().map_err(Failure::harness)?;
        let mut summary = Totals::default();
        for (part, cases) in cases.chunks(AT_A_TIME).enumerate() {
            let mut run = |condition, before: usize| {
                let tick = |done: usize| progress.tick((2 * part * AT_A_TIME + before + done) as u64, summary.failed());
                run_all(&varied(&sweep, condition, elsewhere.path()), cases, condition, &stop, tick)
            };
            let (usual, at_once) = (run(Condition::Usual, 0), run(Condition::AtOnce, cases.len()));
            if stop.load(Ordering::Relaxed) {
                break;
            }
            for ((scenario, seed), ((usual, calls), (at_once, _))) in cases.iter().zip(usual.into_iter().zip(at_once)) {
                let scenario = &scenarios[*scenario];
                let report = diagnose(&sweep, scenario, *seed, (usual, at_once), elsewhere.path(), &stop)?;
                let mut report = escapes::check(report, &calls, &sweep.replay(scenario, *seed));
                if report.outcome == Outcome::Pass && (*seed == first_seed || seed.is_multiple_of(IS_FORKED)) {
                    let checked = forks::check(&sweep, scenario, *seed, &stop);
                    equal_forks += checked.equal;
                    let cpu_ms = report.cpu_ms + checked.cpu_ms;
                    report = Report { cpu_ms, ..checked.failure.unwrap_or(report) };
                }
                let plan = Plan::resolve_as(scenario, *seed, sweep.profile);
                let report = inputs::unless_data_changed(report, &plan, &scenario.directory, started_at);
                let done = Done {
                    cell: scenario.of_seed(*seed).1.map(str::to_string),
                    scenario: scenario.name.clone(),
                    file: sweep.source(scenario),
                    seed: *seed,
                    report,
                    directory: None,
                    replay: again(&[project.selector(scenario)], *seed, *seed),
                };
                format.seed(&done)?;
                summary.add(done);
            }
        }
        progress.finish();
        if format != Format::Json {
            say(format!("{} had the fingerprint of the same plan in a fresh process", counted(equal_forks, "fork")));
        }
        let run = RunFile { interrupted: stop.load(Ordering::Relaxed), ..run };
        self.work.end(&summary.clone().into(), &run, &directory, started.elapsed())?;
        if run.interrupted {
            note("interrupted");
            return Ok(Outcome::Interrupted);
        }
        Ok(summary.worst())
    }
}

/// The position of a scenario in the sweep, and a seed.
type Case = (usize, u64);

/// Gives each seed one of the files. Returns the scenarios that got a seed, with only those cells, and the cases by seed.
fn deal(
    project: &Project,
    files: &[PathBuf],
    seeds: RangeInclusive<u64>,
    jobs: usize,
) -> Result<(Vec<Scenario>, Vec<Case>), Failure> {
    // A seed runs the same scenario in any range. Each round begins with another one, or else a scenario would always
    // meet the same cells of its matrix.
    let count = files.len() as u64;
    let mut dealt: BTreeMap<usize, Vec<u64>> = BTreeMap::new();
    for seed in seeds {
        let at = seed.saturating_sub(1);
        let first = Draws::new(at / count).range("first scenario", 0..count);
        dealt.entry(((at + first) % count) as usize).or_default().push(seed);
    }

    let wanted = Vec::from_iter(dealt.iter().map(|(file, seeds)| (files[*file].as_path(), Cells::OfSeeds(seeds))));
    let scenarios = project.read_cells(&wanted, jobs).map_err(Failure::usage)?;
    let mut cases = Vec::new();
    for (position, seeds) in dealt.values().enumerate() {
        cases.extend(seeds.iter().map(|seed| (position, *seed)));
    }
    cases.sort_by_key(|(_, seed)| *seed);
    Ok((scenarios, cases))
}

/// One seed as usual and under all conditions at once: the first report, or where the runs part.
fn diagnose(
    sweep: &Sweep<'_>,
    scenario: &Scenario,
    seed: u64,
    (usual, at_once): (Report, Report),
    elsewhere: &Path,
    stop: &AtomicBool,
) -> Result<Report, Failure> {
    // A worker that was killed has no fingerprint; an empty one equal to another empty one shows nothing.
    if usual.fingerprint.is_empty() {
        return Ok(match usual.outcome {
            Outcome::Pass => usual.turned(Outcome::Harness, "harness: no fingerprint", "the run has no fingerprint"),
            _ => usual,
        });
    }
    if at_once.outcome == Outcome::Harness {
        return Ok(at_once);
    }
    if is_the_same(&usual, &at_once) {
        // What the scenario's end is worth is `run`'s matter; here only a lost worker is.
        return Ok(match usual.outcome {
            Outcome::Harness => usual,
            _ => Report { outcome: Outcome::Pass, signature: String::new(), cause: None, ..usual },
        });
    }
    let by_itself = |(condition, name): &(Condition, &'static str)| {
        let other = report(&varied(sweep, *condition, elsewhere), scenario, seed, *condition, stop);
        (other.outcome != Outcome::Harness && !is_the_same(&usual, &other)).then_some((*condition, *name, other))
    };
    let (condition, name, other) =
        EACH.iter().find_map(by_itself).unwrap_or_else(|| (AT_ONCE.0, AT_ONCE.1, at_once.clone()));
    let mut evidence = vec![
        format!("as usual   {} ({} events, {})", usual.fingerprint, usual.events, usual.outcome),
        format!("otherwise  {} ({} events, {})", other.fingerprint, other.events, other.outcome),
        where_they_part(&usual, &other),
    ];
    // Both once more, recorded. They may happen to be the same this time.
    let mut recordings = Vec::new();
    for (condition, part) in [(Condition::Usual, "usual"), (condition, "otherwise")] {
        let plan = Plan::resolve_as(scenario, seed, sweep.profile);
        let create = || sweep.directory.seed(&format!("{}-{part}", scenario.name), seed);
        let kept = inputs::keep(sweep.directory, &plan, &scenario.directory, Some(scenario), &create);
        let kept = kept.map_err(Failure::harness)?;
        let recording = Recording { directory: Some(&kept), trace: trace(condition, seed), ..Recording::default() };
        let varied = varied(sweep, condition, elsewhere);
        let report = varied.report(scenario, seed, &recording, stop);
        let (source, command) = (sweep.source(scenario), sweep.replay(scenario, seed));
        varied.write(&kept, &source, &command, &plan, &report).map_err(Failure::harness)?;
        evidence.push(format!("{part:<10} {}", sweep.project.shown(&kept)));
        recordings.push(kept.join(EVENTS));
    }
    if let [a, b] = recordings.as_slice() {
        match first_event(a, b).map_err(Failure::harness)? {
            Some(difference) => evidence.extend(difference.lines()),
            None => evidence.push("recorded once more, the two were the same".to_string()),
        }
    }
    let what = format!("the seed ran differently {name}");
    let mut report = usual.turned(Outcome::Nondeterminism, format!("nondeterminism: {name}"), what);
    if let Some(failure) = &mut report.failure {
        failure.evidence = evidence;
    }
    Ok(report)
}

fn is_the_same(one: &Report, other: &Report) -> bool {
    other.fingerprint == one.fingerprint
        && other.signature == one.signature
        && other.events == one.events
        && other.result == one.result
        && other.story == one.story
        && other.fills == one.fills
}

/// Runs the cases under a condition: their reports and escapes, in the order of the cases; fewer if `stop` is set
/// meanwhile.
fn run_all(
    sweep: &Sweep<'_>,
    cases: &[Case],
    condition: Condition,
    stop: &AtomicBool,
    mut tick: impl FnMut(usize),
) -> Vec<(Report, Vec<String>)> {
    let mut order: Vec<usize> = (0..cases.len()).collect();
    if condition == Condition::AtOnce {
        order.reverse();
    }
    let mut reports = Vec::new();
    let work = |at: usize| {
        let (scenario, seed) = cases[at];
        let scenario = &sweep.scenarios[scenario];
        match condition {
            Condition::Usual => (at, escapes::run(sweep, scenario, seed, stop)),
            _ => (at, (report(sweep, scenario, seed, condition, stop), Vec::new())),
        }
    };
    let open = order.into_iter().take_while(|_| !stop.load(Ordering::Relaxed));
    pool::each(sweep.jobs, open, work, |done| {
        reports.push(done);
        tick(reports.len());
    });
    reports.sort_by_key(|(at, _)| *at);
    reports.into_iter().map(|(_, report)| report).collect()
}

fn report(sweep: &Sweep<'_>, scenario: &Scenario, seed: u64, condition: Condition, stop: &AtomicBool) -> Report {
    let trace = trace(condition, seed);
    if trace.is_none() {
        return sweep.report(scenario, seed, &Recording::default(), stop);
    }
    // Recorded and traced to files that nobody needs: only their making could matter.
    let recorded = sweep.directory.seed(&format!("{}-traced", scenario.name), seed);
    match recorded {
        Ok(path) => {
            let recording = Recording { directory: Some(&path), trace, ..Recording::default() };
            let report = sweep.report(scenario, seed, &recording, stop);
            let _ = std::fs::remove_dir_all(&path);
            report
        }
        Err(message) => Report::failed(Outcome::Harness, "harness: no directory", message),
    }
}

/// What is in the log, if there is one.
fn trace(condition: Condition, seed: u64) -> Option<String> {
    let is_traced = matches!(condition, Condition::Traced | Condition::AtOnce);
    let all = condition == Condition::Traced || seed.is_multiple_of(ALL_IS_TRACED);
    is_traced.then(|| if all { "trace" } else { TRACE }.to_string())
}

/// The sweep as the condition wants it.
fn varied<'a>(sweep: &'a Sweep<'a>, condition: Condition, elsewhere: &Path) -> Sweep<'a> {
    let mut workers = sweep.workers.clone();
    workers.aslr = matches!(condition, Condition::WithAslr | Condition::AtOnce);
    if matches!(condition, Condition::Elsewhere | Condition::AtOnce) {
        let set = |name: &str, value: &str| (name.to_string(), value.to_string());
        workers.environment = vec![
            set("TZ", "Pacific/Chatham"),
            set("LANG", "tr_TR.UTF-8"),
            set("HOME", "/nonexistent"),
            set("RUST_LOG", "trace"),
            // Moves the stack.
            set("PADDING", &"x".repeat(3_001)),
        ];
        workers.directory = elsewhere.to_path_buf();
    }
    Sweep {
        project: sweep.project,
        scenarios: (&*sweep.scenarios).into(),
        generated: sweep.generated,
        workers,
        host: None,
        jobs: if condition == Condition::AtOnce { 2 * sweep.jobs } else { sweep.jobs },
        memory_mb: sweep.memory_mb,
        self_tests: sweep.self_tests.clone(),
        profile: sweep.profile,
        allows_slow: sweep.allows_slow,
        directory: sweep.directory,
        build: sweep.build.clone(),
        commit: sweep.commit.clone(),
    }
}
