//! One run of a hunt: it is prepared, run, checked, and kept if it failed.
//!
//! A vacuous or inconclusive run passes. A run that takes too much of the hunt's time is stopped and reported, and it
//! fails if its virtual time stands still. A stopped run that has missed a bound runs again with all of `--wall`.

use std::time::{Duration, Instant};

use super::rotation::{Source, Turn};
use super::{Hunt, News};
use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Leeway;
use crate::report::known;
use crate::report::search::Hunted;
use crate::report::totals::Done;
use crate::search::explore::queue::{Queue, Taken};
use crate::search::explore::trial::{Explorer, Settings, Verdict};
use crate::search::{generate, vary};
use crate::sweep::batch::{Recording, Snapshots};
use crate::sweep::worker::WALL_LIMIT;
use crate::sweep::{Case, slow};

/// A written scenario may take this part of the hunt's time,
const WRITTEN_PART: u32 = 10;
/// and a generated one this part. Such a run is seldom slow unless it is stuck, and it fails only at its deadline.
const GENERATED_PART: u32 = 3;
/// Each run may take at least this long.
const RUN_MIN: Duration = Duration::from_secs(10);
/// The time that the last runs get after the hunt's time is over.
const GRACE: Duration = Duration::from_secs(3);

/// The variant of a varied run. `sim replay --vary` gives another plan, without the company.
const VARIED: &str = "varied";

/// A run that has ended.
struct Attempt<'a> {
    case: Case<'a>,
    report: Report,
    verdict: Verdict,
    /// A line for each fault that was added to the scenario.
    faults: Vec<String>,
}

/// A run without a result. It has news if the user should know of it.
type Unfinished = Option<News>;

impl<'a> Hunt<'a> {
    pub(super) fn attempt(&self, turn: &Turn<'_>) -> Option<News> {
        let attempt = self.case_of(turn).and_then(|case| match turn.source {
            Source::Explore if case.plan.takes_faults() => self.explore(turn, case),
            _ => self.run_and_assess(turn, case),
        });
        match attempt {
            Ok(attempt) => Some(self.conclude(turn, attempt)),
            Err(news) => news,
        }
    }

    /// A scenario that takes no further fault runs as written.
    fn case_of(&self, turn: &Turn<'_>) -> Result<Case<'a>, Unfinished> {
        let Some(name) = turn.scenario else {
            return self
                .sweep
                .generate(turn.seed)
                .map_err(|what| Some(self.report(turn, invalid(turn.seed, what), Vec::new())));
        };
        // The library reports a file's mistakes.
        let scenario = self.library.get(name).map_err(|_| None)?;
        let case = self.sweep.case(scenario, turn.seed, Snapshots::Compare);
        if turn.source == Source::Vary
            && let Some(plan) = vary::resolve_for_a_hunt(scenario, turn.seed, self.sweep.profile)
        {
            return Ok(Case { plan, variant: Some(VARIED.to_string()), snapshots: Snapshots::Ignore, ..case });
        }
        Ok(case)
    }

    fn run_and_assess(&self, turn: &Turn<'_>, mut case: Case<'a>) -> Result<Attempt<'a>, Unfinished> {
        self.sweep.allow_slow(&mut case);
        let mut report = self.run(turn, &case, false)?;
        let verdict = match report.outcome {
            Outcome::Vacuous => Verdict::WithoutEffect,
            _ if Leeway(&case.plan).is_inconclusive(&report) => Verdict::Inconclusive,
            _ => Verdict::Checked,
        };
        if verdict != Verdict::Checked {
            report.excuse();
        }
        Ok(Attempt { case, report, verdict, faults: Vec::new() })
    }

    /// Runs `base` to list its points, and then one drawn trial. If `base` fails or has no point, it is the result.
    fn explore(&self, turn: &Turn<'_>, base: Case<'a>) -> Result<Attempt<'a>, Unfinished> {
        let settings = Settings { whole_run: base.is_generated, ..Settings::default() };
        let explorer = Explorer::of(base, settings).with_overtime_of(self.sweep);
        let base = explorer.case_of(None);
        let mut report = self.run(turn, &base, true)?;
        let points = std::mem::take(&mut report.points);
        let verdict = explorer.assess(None, &mut report);

        // Each class of points is as likely as any other.
        let mut trials = Queue::default();
        if report.outcome == Outcome::Pass && verdict == Verdict::Checked && !report.is_slow() {
            trials.extend(explorer.first_trials(&points).trials);
        }
        let Some(trial) = trials.pop(&mut Taken::new(), &Draws::new(turn.seed)) else {
            return Ok(Attempt { case: base, report, verdict, faults: Vec::new() });
        };

        self.count(turn.source, Hunted { cpu_ms: report.cpu_ms, ..Hunted::default() });
        let case = explorer.case_of(Some(&trial));
        let mut report = self.run(turn, &case, false)?;
        let verdict = explorer.assess(Some(&trial), &mut report);
        Ok(Attempt { case, report, verdict, faults: trial.lines() })
    }

    /// Runs a case within its part of the hunt's time.
    fn run(&self, turn: &Turn<'_>, case: &Case<'a>, lists_points: bool) -> Result<Report, Unfinished> {
        let mut listing = case.clone();
        listing.plan.list_points = lists_points;
        let run = |limit| self.sweep.with_wall(limit).run_case(&listing, &Recording::default(), self.stop);

        let (wall, own_time) = (self.sweep.workers.wall, self.time_of(case));
        let mut limit = own_time.min(self.left().saturating_add(GRACE)).min(wall);
        let began = Instant::now();
        let mut report = run(limit);
        // A run in overtime may be stuck, so it gets all the time that a run can have.
        if report.signature == WALL_LIMIT && limit < wall && !report.overruns.is_empty() {
            limit = wall;
            report = run(limit);
        }
        if report.outcome == Outcome::Interrupted {
            return Err(None);
        }

        // A worker that had to be killed has reported neither its progress nor its CPU time.
        let hangs = limit >= RUN_MIN && report.stood_still != Some(false);
        if report.cpu_ms == 0 {
            report.cpu_ms = began.elapsed().as_millis() as u64;
        }
        if report.signature == WALL_LIMIT && limit < wall && !hangs || slow::is_cut_off(&case.plan, &report) {
            self.count(turn.source, Hunted { cpu_ms: report.cpu_ms, cut_off: 1, ..Hunted::default() });
            let has_had_its_time = limit >= own_time.min(wall);
            return Err(
                has_had_its_time.then(|| News::CutOff { after: limit, replay: self.replay_of_cut(case, report) })
            );
        }
        Ok(report)
    }

    fn time_of(&self, case: &Case<'_>) -> Duration {
        (self.limits.time / if case.is_generated { GENERATED_PART } else { WRITTEN_PART }).max(RUN_MIN)
    }

    /// Keeps the run if it has failed.
    fn conclude(&self, turn: &Turn<'_>, Attempt { mut case, report, verdict, faults }: Attempt<'_>) -> News {
        let report = self.sweep.with_wall(self.time_of(&case)).first_wrong_state(&mut case, report, self.stop);
        let keeper = if case.variant.is_some() { &self.keeper_of_variants } else { &self.keeper };
        let (done, kept) = self.sweep.conclude(&case, report, keeper, self.stop);
        if let Err(message) = kept {
            self.state().trouble.get_or_insert(message);
        }
        self.count(turn.source, Hunted { vacuous: (verdict != Verdict::Checked).into(), ..Hunted::default() });
        self.report(turn, done, faults)
    }

    fn report(&self, turn: &Turn<'_>, done: Done, faults: Vec<String>) -> News {
        let has_failed = done.report.outcome != Outcome::Pass;
        self.state().has_failed |= has_failed && !known::cover(&self.limits.excused, &done.scenario, &done.report);
        self.count(
            turn.source,
            Hunted { runs: 1, failed: has_failed.into(), cpu_ms: done.report.cpu_ms, ..Hunted::default() },
        );
        News::Ran { number: turn.number, source: turn.source, faults, done: Box::new(done) }
    }

    /// The command that repeats a run that was cut off. A variant needs a run directory for that.
    fn replay_of_cut(&self, case: &Case<'_>, mut report: Report) -> String {
        if case.variant.is_none() {
            return self.sweep.command(case, None);
        }
        let kept = self.sweep.keep(case, &mut report, &self.keeper_of_variants, self.stop);
        kept.map_or_else(|err| err, |directory| self.sweep.command(case, directory.as_deref()))
    }
}

/// The failure of a seed whose generated scenario cannot be read.
fn invalid(seed: u64, what: String) -> Done {
    Done {
        scenario: generate::NAME.to_string(),
        file: generate::FILE.to_string(),
        seed,
        cell: None,
        report: Report::failed(Outcome::Harness, "harness: invalid generated scenario", what),
        directory: None,
        replay: crate::text::command(&["replay", generate::NAME, "--seed", &seed.to_string()]),
    }
}
