//! Shrinks a failed seed to a small scenario that has the same failure.
//!
//! 1. [`draft`] makes a scenario of the seed, without the expectations that did not fail.
//! 2. [`search`] applies the edits of the [`passes`]. It keeps an edit if the scenario still has the failure, and if the
//!    [`goal`] allows it: no edit may make a correct engine fail.
//! 3. [`finish`] turns the best scenario into a file, and counts the schedules under which that file fails.
//!
//! A candidate's schedule is its seed, because that is all that a scenario file can pin.

mod draft;
mod finish;
mod goal;
mod parts;
mod passes;
mod points;
mod search;
mod sql;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::{Duration, Instant};

pub(crate) use finish::{Shrunk, Tally};
pub(crate) use parts::Size;

use self::goal::Goal;
use self::search::{Attempt, Found, Search, Seen, Test};
use super::Kept;
use super::trials::{Halt, Trials};
use crate::oracle::{LIVENESS, NAMES};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::{Origin, Plan};
use crate::run::script::{self, Script};
use crate::scenario::period::Period;
use crate::scenario::{self, Exempt, Scenario};

/// The schedules under which a plan is tried before it counts as not failing on this build.
const STIRS: u64 = 4;

/// The share of the time, in percent, that the search gets. The rest is for the schedules of the result.
const SEARCH_PERCENT: u32 = 85;

/// Why no scenario was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    /// The failure does not happen again. The text says what happened instead.
    NotRepeated(String),
    /// The runs were stopped before the failure had happened again, or a file could not be written.
    Halted(Halt),
}

impl From<Halt> for Error {
    fn from(halt: Halt) -> Error {
        Error::Halted(halt)
    }
}

/// Shrinks the failure of `kept`, for about `time` at most, and writes the scenario to `file`. Its folder must exist.
///
/// `source` is the scenario that the seed ran, if it is still there. After Ctrl-C the best scenario so far is written.
pub(crate) fn shrink_kept(
    kept: &Kept,
    source: Option<&Scenario>,
    trials: &Trials,
    time: Duration,
    file: &Path,
) -> Result<Shrunk, Error> {
    let started = Instant::now();
    let mut lab = Lab { kept, trials, goal: Goal::of(&kept.repro.report, kept.plan.profile) };
    trials.allow(None);
    trials.status("repeating the failure");
    let first = lab.repeat(source)?;
    trials.allow(Some((time / 100 * SEARCH_PERCENT).saturating_sub(started.elapsed())));

    // The control run has no faults. It would trivially keep a claim's upper bound, so a broken claim gets no control
    // run.
    let can_be_controlled = lab.goal.is_expectation() && lab.goal.claim().is_none();
    let control = can_be_controlled && passes::without_faults(&first.scenario) != first.scenario;
    let control = if control { lab.passes_without_faults(&first.scenario, first.seed) } else { Ok(false) };
    lab.goal.has_control = control == Ok(true);
    let mut search = Search::new(first, &lab.goal, &lab);
    let halt = control.and_then(|_| search.run()).err();

    let rest = time.saturating_sub(started.elapsed()).max(time / 100 * (100 - SEARCH_PERCENT));
    finish::write(&lab, search.best, halt, rest, file)
}

/// Runs candidates in workers.
struct Lab<'a> {
    kept: &'a Kept,
    trials: &'a Trials,
    goal: Goal,
}

impl Lab<'_> {
    /// A scenario that has the failure on this build.
    fn repeat(&self, source: Option<&Scenario>) -> Result<Found, Error> {
        let plan = &self.kept.plan;
        let (report, seen) = self.run(Plan { list_points: !plan.branches.is_empty(), ..plan.clone() }, None)?;
        let (seen, is_same_run) = match self.kept.confirm(&report) {
            Ok(()) => (seen, true),
            // Another build schedules differently.
            Err(message) => {
                let stirred = (1..=STIRS).map(|more| Plan { stir: plan.stir + more, ..plan.clone() });
                let found = self.trials.first(stirred, |plan| self.fails(plan, None))?;
                let message = format!("{message}. Nor does that happen under {STIRS} other schedules");
                (found.ok_or(Error::NotRepeated(message))?, false)
            }
        };
        let (mut scenario, is_exact) = draft::draft(self.kept, source, &self.goal, &seen).map_err(Halt::Broken)?;
        points::tie_to_points(&mut scenario, plan, &report);
        let mut drafts = draft::suspects(&scenario, &self.goal);
        if drafts.is_empty() {
            if is_exact && is_same_run {
                return Ok(Found { scenario, seed: plan.seed, seen });
            }
            drafts.push(scenario);
        }

        let seeds = std::iter::once(plan.seed).chain(1..=finish::SCHEDULES);
        let attempts: Vec<Attempt<'_>> =
            seeds.flat_map(|seed| drafts.iter().map(move |scenario| Attempt { scenario, seed, until: None })).collect();
        let Some((at, seen)) = self.first(&attempts)? else {
            return Err(Error::NotRepeated(format!(
                "the plan fails, but the scenario written from it does not under {} schedules. The failure needs \
                 something that only a plan can hold: its exact schedule, a mute or a branch",
                attempts.len() / drafts.len()
            )));
        };
        Ok(Found { seed: attempts[at].seed, scenario: attempts[at].scenario.clone(), seen })
    }

    fn plan(&self, scenario: &Scenario, seed: u64) -> Plan {
        // Without overtime, a stuck run could shrink to one that is only slow.
        let Plan { allows_slow, has_flat_budget, origin, .. } = self.kept.plan;
        let origin = if origin == Origin::Generated { origin } else { Origin::Written };
        Plan { allows_slow, has_flat_budget, origin, ..Plan::resolve_as(scenario, seed, self.goal.profile) }
    }

    fn run(&self, plan: Plan, until: Option<Period>) -> Result<(Report, Seen), Halt> {
        let broken = |err: std::io::Error| Halt::Broken(format!("a temporary file cannot be used: {err}"));
        let folder = tempfile::tempdir().map_err(broken)?;
        let log = folder.path().join("script");
        let report = self.trials.run_logged(self.kept.setup(plan, until), script::FILTER, &log)?;
        let script = Script::read(&String::from_utf8_lossy(&std::fs::read(&log).map_err(broken)?));
        // A worker that died without a report has only left its script.
        let last_ms = script.sent.last().map_or(0, |sent| sent.at_us / 1000);
        let at_ms = report.failure.as_ref().and_then(|failure| failure.at_ms).unwrap_or(report.virtual_ms.max(last_ms));
        let faults = report.faults.clone();
        Ok((report, Seen { at_ms, script, faults }))
    }

    fn fails(&self, plan: Plan, until: Option<Period>) -> Result<Option<Seen>, Halt> {
        self.run(plan, until).map(|(report, seen)| self.goal.is_met(&report).then_some(seen))
    }

    /// Runs a scenario to its end: the findings of these oracles do not stop it.
    fn run_without(&self, oracles: &[&str], scenario: &Scenario, seed: u64) -> Result<Report, Halt> {
        let mut plan = self.plan(scenario, seed);
        let exempt = |oracle: &&str| Exempt { oracle: oracle.to_string(), reason: String::new() };
        plan.expect.exempt.extend(oracles.iter().map(exempt));
        self.trials.run_one(self.kept.setup(plan, None))
    }

    /// Checks the parts that the failing run did not reach: a fixed engine will reach them.
    fn is_sound(&self, scenario: &Scenario, seed: u64, seen: &Seen) -> Result<bool, Halt> {
        let text = scenario::write::to_toml(scenario).map_err(Halt::Broken)?;
        if Scenario::dry_run(&text, &scenario.name, &scenario.name, &scenario.directory).is_err() {
            return Ok(false);
        }
        // Only a running workload finds out whether its table has the columns that it needs.
        let have_begun = scenario.workloads.iter().all(|workload| passes::sent_by(seen, workload).next().is_some());
        Ok(have_begun || self.run_without(&safety_oracles(), scenario, seed)?.outcome != Outcome::Harness)
    }

    /// The control run: without its faults the scenario meets its expectations, so the faults cause the failure.
    fn passes_without_faults(&self, scenario: &Scenario, seed: u64) -> Result<bool, Halt> {
        let calm = passes::without_faults(scenario);
        let lines = calm.listed_steps().into_iter().map(|step| step.id());
        let mut lines = lines.chain(calm.expect.holds.iter().map(|held| held.line));
        if self.goal.line.is_some_and(|failed| !lines.any(|line| line == failed)) {
            return Ok(false);
        }
        let report = self.trials.run_one(self.kept.setup(self.plan(&calm, seed), None))?;
        Ok(matches!(report.outcome, Outcome::Pass | Outcome::Vacuous))
    }
}

/// All oracles but the one that waits for the run's end.
fn safety_oracles() -> Vec<&'static str> {
    NAMES.iter().copied().filter(|oracle| *oracle != LIVENESS).collect()
}

impl Test for Lab<'_> {
    fn first(&self, attempts: &[Attempt<'_>]) -> Result<Option<(usize, Seen)>, Halt> {
        self.trials.first(attempts.iter().enumerate(), |(at, Attempt { scenario, seed, until })| {
            let Some(seen) = self.fails(self.plan(scenario, *seed), *until)? else { return Ok(None) };
            let is_real = self.is_sound(scenario, *seed, &seen)?
                && (!self.goal.has_control || self.passes_without_faults(scenario, *seed)?);
            Ok(is_real.then_some((at, seen)))
        })
    }

    fn width(&self) -> usize {
        2 * self.trials.jobs() - 1
    }

    fn progress(&self, pass: &str, best: &Found) {
        self.trials.status(format!("{}; {pass}", Size::of_scenario(&best.scenario, best.seed, self.goal.profile)));
    }
}
