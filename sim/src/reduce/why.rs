//! Repeats a failure with a watch on its wrong item. On request, also finds the fault and the window after which the
//! failure was inevitable.
//!
//! A probe repeats the failed run up to one of its events, reseeds there, and mutes all later faults. The share of probes
//! that fail with the same signature estimates how far the failure was decided at that event.
//!
//! 1. [`run_again`] runs the plan on this build and records its events. [`First`] answers from that run alone.
//! 2. `search` chooses the probes, and derives the window and the cause from their endings. The probes run in
//!    forks of the failed run. Fresh workers confirm the failures that the answer cites.
//! 3. `earlier` tests the faults before the cause.
//! 4. [`explain`] writes the [`Answer`] and the plans of some probes into the run directory.
//!
//! Sampling works for `safety`, `liveness` and `panic`. The jump that it finds can be where the failure became sure to
//! be noticed, which is later than the bug. The answer can vary with `--jobs`.

mod answer;
mod earlier;
mod first;
mod search;
mod times;

use std::path::Path;

pub(crate) use self::answer::{Answer, Earlier, Evidence, Measured, Window};
pub(crate) use self::first::First;
use self::search::{Ending, Probe, Search};
use self::times::Times;
use super::Kept;
use super::trials::{Halt, Trials};
use crate::outcome::Outcome;
use crate::outcome::injected::{InjectedFault, Source};
use crate::outcome::report::Report;
use crate::plan::{At, Branch, Mute, Plan};
use crate::report::directory::{EVENTS, write};
use crate::report::timeline;
use crate::run::fork::Fork;
use crate::run::watch::Watch;
use crate::scenario::period::Period;
use crate::sweep::forks::Forks;
use crate::sweep::pool;
use crate::text::{command, near};

/// The answer's file in the run directory.
pub(crate) const FILE: &str = "why.json";

/// The other schedules that are tried if the plan no longer fails.
pub(crate) const SCHEDULES: u64 = 10;

const AVOIDS: &str = "why-avoids.toml";
const FAILS: &str = "why-fails.toml";
const FEWEST_FAULTS: &str = "why-fewest-faults.toml";

/// A probe gets at least so much virtual time after the time of the failure.
const LEAST_SLACK_MS: u64 = 3_000;

/// How thorough the search is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Effort {
    /// The runs behind each reported point.
    pub samples: u64,
    /// Whether every probe runs to its end.
    pub to_end: bool,
}

/// Runs the kept plan on this build, and records its events in the file `events`.
///
/// If it does not fail as before, up to [`SCHEDULES`] other schedules are tried. Returns the plan that failed, or else the kept
/// one, with its report.
pub(crate) fn run_again(kept: &Kept, trials: &Trials, events: &Path) -> Result<(Plan, Report), Halt> {
    trials.status("repeating the failure");
    let report = record(kept, trials, &kept.plan, events)?;
    if report.signature == kept.signature() {
        return Ok((kept.plan.clone(), report));
    }
    trials.status("trying other schedules");
    let stirred = (1..=SCHEDULES).map(|more| Plan { stir: kept.plan.stir.saturating_add(more), ..kept.plan.clone() });
    let fails = |plan: Plan| {
        let report = trials.run_one(kept.setup(plan.clone(), None))?;
        Ok((report.signature == kept.signature()).then_some(plan))
    };
    match trials.first(stirred, fails)? {
        Some(plan) => record(kept, trials, &plan, events).map(|report| (plan, report)),
        None => Ok((kept.plan.clone(), report)),
    }
}

fn record(kept: &Kept, trials: &Trials, plan: &Plan, events: &Path) -> Result<Report, Halt> {
    let watch = Watch::of(&kept.repro.report, true);
    let mut report = trials.run_recorded(kept.setup(plan.clone(), None), watch, events)?;

    // Another build or schedule may find another item, and an older run directory names none.
    if report.signature == kept.signature()
        && report.item() != kept.repro.report.item()
        && let Some(watch) = Watch::of(&report, true)
    {
        report = trials.run_recorded(kept.setup(plan.clone(), None), Some(watch), events)?;
    }

    // A worker that aborts reports no faults. A run that stops just before its last event does.
    if report.outcome == Outcome::Panic && report.fingerprint.is_empty() {
        let times = Times::read(events).map_err(Halt::Broken)?;
        let until = Period::ms((times.of(times.end()) / 1_000).saturating_sub(1));
        let prefix = trials.run_one(kept.setup(plan.clone(), Some(until)))?;
        (report.faults, report.tables) = (prefix.faults, prefix.tables);
    }
    Ok(report)
}

/// Explains the failure in `kept`, whose report and events must be those of this build.
///
/// A search that is halted still gives its answer so far, together with the reason.
pub(crate) fn explain_kept(kept: &Kept, trials: &Trials, effort: Effort) -> Result<(Answer, Option<Halt>), String> {
    let times = Times::read(&kept.directory.join(EVENTS))?;
    let failed = Failed::new(kept, trials, &times);
    let spans = failed.faults.iter().map(|fault| fault.events_before..fault.events_after).collect();
    let mut search = Search::new(times.end(), spans, effort.samples, failed.horizon.is_some() && !effort.to_end);
    let searched = failed.search(&mut search).and_then(|()| failed.confirm(&search));
    let before_cause = &failed.faults[..search.cause().unwrap_or(0)];
    let mut earlier: Vec<Earlier> = before_cause.iter().rev().map(Earlier::untested).collect();
    let complete = searched.is_ok();
    let halt = searched.and_then(|()| {
        trials.status("testing earlier faults");
        earlier::test(&failed, &mut earlier, effort.samples, search.cuts_short())
    });
    let mut answer = Answer { complete, earlier, ..failed.answer(&search, &times)? };
    answer.verdict = answer.conclude();
    let json = serde_json::to_string_pretty(&answer).map_err(|err| err.to_string())?;
    write(&kept.directory.join(FILE), &(json + "\n"))?;
    timeline::draw(&kept.directory, &kept.repro)?;
    Ok((answer, halt.err()))
}

/// The failed run, and the means to run variations of it.
struct Failed<'a> {
    kept: &'a Kept,
    plan: &'a Plan,
    trials: &'a Trials,
    /// The faults that may have caused it, in order.
    faults: Vec<InjectedFault>,
    /// The time at which a probe that has not failed is stopped.
    horizon: Option<Period>,
    /// The forks that run to their end.
    whole: Option<Forks>,
    /// The forks that stop at the horizon.
    cut_short: Option<Forks>,
}

impl<'a> Failed<'a> {
    fn new(kept: &'a Kept, trials: &'a Trials, times: &Times) -> Failed<'a> {
        let report = &kept.repro.report;
        // A transfer that timed out has victims, and may have had its effect.
        let is_suspect =
            |fault: &&InjectedFault| fault.disrupts && !fault.muted && (fault.hit || !fault.victims.is_empty());
        let faults = report.faults.iter().filter(is_suspect).cloned().collect();
        // A timeout and the final checks come when the run is over, however long that takes.
        let comes_at_the_end = times.is_calm || report.outcome == Outcome::Liveness;
        let failed_ms = times.of(times.end()) / 1_000;
        let horizon = (!comes_at_the_end).then(|| Period::ms(failed_ms + LEAST_SLACK_MS.max(failed_ms / 2)));
        // A failure without a fingerprint kills its worker. Each such fork would have to run again.
        let forks =
            |until| trials.forks(kept.setup(kept.plan.clone(), until)).filter(|_| !report.fingerprint.is_empty());
        Failed { kept, plan: &kept.plan, trials, faults, horizon, whole: forks(None), cut_short: forks(horizon) }
    }

    fn search(&self, search: &mut Search) -> Result<(), Halt> {
        let jobs = self.trials.jobs();
        while let Some((probes, purpose)) = search.next(jobs as u64) {
            self.trials.status(purpose);
            let mut ended = Vec::new();
            // A trunk cannot go back, so it waits at the lower bound of the bisection.
            let floor = search.floor();
            let run = |probe: Probe| {
                let fork = Fork { at: At::Event(probe.event.min(floor)), ..self.fork_of(probe) };
                (probe, self.run(&fork, probe.is_cut_short))
            };
            pool::each(jobs, probes.into_iter(), run, |one| ended.push(one));
            // The runs that ended count even if others were halted.
            ended.sort_by_key(|(probe, ending)| (ending.is_err(), probe.salt));
            for (probe, ending) in ended {
                search.record(probe, ending?);
            }
        }
        Ok(())
    }

    /// Repeats the failing probes that the answer cites, each in a fresh process.
    fn confirm(&self, search: &Search) -> Result<(), Halt> {
        let at_window = search.window().and_then(|(_, to)| search.failing(to));
        let earliest = search.earliest_failing().filter(|probe| Some(*probe) != at_window);
        for probe in at_window.into_iter().chain(earliest).filter(|_| self.whole.is_some()) {
            self.trials.status("confirming without forks");
            if self.fresh(&self.fork_of(probe), probe.is_cut_short)?.signature != self.kept.signature() {
                return Err(Halt::Broken(format!(
                    "a run from event {} failed in a fork, but not in a fresh process: use --no-fork, and run `sim doctor`",
                    probe.event
                )));
            }
        }
        Ok(())
    }

    fn run(&self, fork: &Fork, is_cut_short: bool) -> Result<Ending, Halt> {
        let forks = if is_cut_short { &self.cut_short } else { &self.whole };
        let forked = forks.as_ref().map_or(Ok(None), |forks| self.trials.forked(forks, fork))?;
        let report = forked.map_or_else(|| self.fresh(fork, is_cut_short), Ok)?;
        Ok(match report.outcome {
            _ if report.signature == self.kept.signature() => Ending::Failed,
            Outcome::Pass if report.stopped => Ending::Stopped,
            // A run without its faults often lacks what the scenario says must happen.
            Outcome::Pass | Outcome::Vacuous => Ending::Passed,
            _ => Ending::Other,
        })
    }

    fn fresh(&self, fork: &Fork, is_cut_short: bool) -> Result<Report, Halt> {
        self.trials.run_one(self.kept.setup(fork.plan(self.plan), self.horizon.filter(|_| is_cut_short)))
    }

    fn fork_of(&self, probe: Probe) -> Fork {
        let at = At::Event(probe.event);
        let branches = vec![Branch { reseed: probe.salt, mute_later: true, ..Branch::at(at) }];
        // `mute_later` leaves the faults of other branches alone.
        let later = self.faults.iter().filter(|fault| fault.events_before >= probe.event);
        let mutes = later.filter(|fault| matches!(fault.source, Source::Branch(_))).map(Mute::one).collect();
        Fork { branches, mutes, ..Fork::at(at) }
    }

    /// The answer without its verdict and without the tests of earlier faults.
    fn answer(&self, search: &Search, times: &Times) -> Result<Answer, String> {
        let Kept { directory, repro, .. } = self.kept;
        let window = search.window().map(|(from, to_event)| {
            let from_event = from.unwrap_or(0);
            let (from_us, to_us) = (times.of(from_event), times.of(to_event));
            Window { from_us, to_us, from_event, to_event }
        });
        let points = search.curve().into_iter().map(|(event, tally)| Measured::new(event, times.of(event), tally));
        Ok(Answer {
            v: 1,
            r#type: "why",
            scenario: repro.scenario.clone(),
            seed: repro.seed,
            signature: repro.report.signature.clone(),
            wording: repro.report.wording.clone(),
            fingerprint: repro.report.fingerprint.clone(),
            complete: false,
            verdict: String::new(),
            cause: search.cause().map(|cause| self.faults[cause].clone()),
            earlier: Vec::new(),
            later_faults: (self.faults.len() - search.cause().map_or(0, |cause| cause + 1)) as u64,
            window,
            points: points.collect(),
            horizon_ms: self.horizon.filter(|_| search.cuts_short()).map(|horizon| horizon.ms),
            plans: self.write_plans(search)?,
            run_dir: near(directory),
            runs: self.trials.runs(),
            cpu_ms: self.trials.cpu_ms(),
        })
    }

    /// Writes the plans that show the answer, and removes those of an earlier answer.
    fn write_plans(&self, search: &Search) -> Result<Vec<Evidence>, String> {
        let avoids = search.window().and_then(|(from, _)| search.avoiding(from?));
        let fails = search.window().and_then(|(_, to)| search.failing(to));
        let faults_in = |probe: Probe| self.faults.iter().filter(|fault| fault.events_before < probe.event).count();
        let fewest =
            search.earliest_failing().filter(|probe| fails.is_some_and(|fails| faults_in(*probe) < faults_in(fails)));
        let failing = |probe| (probe, Ending::Failed);
        let before = match avoids {
            Some((_, Ending::Other)) => "A run that is reseeded before the window and fails in another way",
            _ => "A run that is reseeded before the window and avoids the failure",
        };
        let mut plans = Vec::new();
        for (file, shows, found) in [
            (AVOIDS, before, avoids),
            (FAILS, "A reseeded run that still fails", fails.map(failing)),
            (FEWEST_FAULTS, "A run that fails without the faults that are not needed", fewest.map(failing)),
        ] {
            let path = self.kept.directory.join(file);
            let Some((probe, ending)) = found else {
                // Usually there is no such file.
                let _ = std::fs::remove_file(&path);
                continue;
            };
            write(&path, &self.fork_of(probe).plan(self.plan).to_toml()?)?;
            let mut words = vec!["replay".to_string(), near(&path)];
            if let (Ending::Stopped, Some(until)) = (ending, self.horizon) {
                words.extend(["--until".to_string(), until.to_string()]);
            }
            plans.push(Evidence { file, shows, replay: command(&words) });
        }
        Ok(plans)
    }
}
