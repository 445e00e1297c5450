//! Exploration: a run is repeated with one more fault at each point of its fills.
//!
//! 1. [`relax`](crate::plan::relax) removes the scenario's expectations that another fault may legally break.
//! 2. A run of that plan lists its points. `points` prunes the equivalent ones.
//! 3. [`trial`] makes a plan for each point and fault, with a [branch](crate::plan::Branch) there.
//! 4. [`queue`] orders the trials, so that an exploration that is cut short has tried as many classes of points as it could.
//! 5. Each trial runs in a fork of the run without a fault, made at its first point. A fresh worker confirms a failure.
//! 6. At depth 2, the run of each trial lists its points too. Those of its recovery get a second fault.
//!
//! A run without a fill is explored whole. Forks need Linux, and a different fingerprint in the fresh worker is an
//! error. A fork that aborts or exceeds `--wall` runs again, so a hang takes twice `--wall`.
//!
//! | fault | at a point |
//! |---|---|
//! | `power_loss`, `crash` | The point's node dies exactly there. |
//! | `transfer_leader` | A moment later, the leader of the point's region hands over. |
//! | `hung_disk`, `slow_link`, `cut_link` | The fault stays, and fills must finish beside it. |
//! | A kind of storm | The fault hits the point's node with a drawn strength. It damages only what replicas can repair. |
//!
//! If a scenario destroys durable data, one more fault may lose rows for good. `sim explore` warns of it, and hunts do
//! not explore it.

pub(crate) mod cost;
mod points;
pub(super) mod queue;
pub(crate) mod trial;

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use self::queue::{Queue, Taken};
use self::trial::{Explorer, Found, Trial, TrialFault, Verdict};
use crate::draw::Draws;
use crate::outcome::Outcome;
use crate::outcome::injected::Point;
use crate::outcome::report::Report;
use crate::plan::Leeway;
use crate::report::search::Explored;
use crate::report::totals::Done;
use crate::run::fork::Fork;
use crate::sweep::batch::{KEPT, Recording};
use crate::sweep::case::Keeper;
use crate::sweep::forks::{Forks, Lost, confirmed};
use crate::sweep::{Case, Sweep, pool};

/// The trials in a batch, for each job. Each batch costs each job one more run up to the last point.
const BATCH_MIN: usize = 16;
const BATCH_MAX: usize = 256;

/// Runs a case and also returns its points. Neither the case nor the report keeps them.
pub(crate) fn list_points(sweep: &Sweep<'_>, case: &Case<'_>, stop: &AtomicBool) -> (Report, Vec<Point>) {
    let mut listing = case.clone();
    listing.plan.list_points = true;
    let mut report = sweep.run_case(&listing, &Recording::default(), stop);
    let points = std::mem::take(&mut report.points);
    (report, points)
}

/// The trials of one seed, and how many of them have run.
#[derive(Debug)]
pub(crate) struct Exploration<'a> {
    explorer: Explorer<'a>,
    depth: usize,
    may_fork: bool,
    agenda: Mutex<Agenda>,
}

#[derive(Debug)]
struct Agenda {
    draws: Draws,
    /// By depth.
    levels: Vec<Level>,
    taken: Taken,
    /// The next trials. They have left their queues.
    batch: VecDeque<Trial>,
    /// The depths take turns, so that a second fault is tried long before all first ones are.
    turn: usize,
    /// Why the files of a failure could not be written.
    trouble: Option<String>,
}

#[derive(Debug, Default)]
struct Level {
    queue: Queue<Trial>,
    tried: BTreeSet<(Option<(u64, TrialFault)>, u64)>,
    totals: Explored,
}

impl<'a> Exploration<'a> {
    /// Plans the trials at `points`, which are those of the explorer's run without a fault. `depth` is 1 or 2.
    pub(crate) fn new(explorer: Explorer<'a>, points: &[Point], depth: usize, seed: u64) -> Exploration<'a> {
        let mut levels: Vec<Level> = (0..depth).map(|_| Level::default()).collect();
        levels[0].add(explorer.first_trials(points));
        let agenda = Agenda {
            draws: Draws::new(seed),
            levels,
            taken: Taken::new(),
            batch: VecDeque::new(),
            turn: 0,
            trouble: None,
        };
        Exploration { explorer, depth, may_fork: true, agenda: Mutex::new(agenda) }
    }

    /// Sets whether trials run in forks. They do by default.
    pub(crate) fn forking(self, may_fork: bool) -> Exploration<'a> {
        Exploration { may_fork, ..self }
    }

    /// The estimated CPU time of the planned trials with one fault. `base` is the run that listed `points`.
    pub(crate) fn estimate_ms(&self, sweep: &Sweep<'_>, base: &Report, points: &[Point]) -> u64 {
        let is_forked = self.forks(sweep).is_some();
        let agenda = self.agenda();
        let starts = agenda.levels[0].queue.iter().map(|trial| if is_forked { trial.first_point() } else { 0 });
        cost::estimate_ms(base, points, starts)
    }

    /// The totals so far, by depth.
    pub(crate) fn totals(&self) -> Vec<Explored> {
        self.agenda().levels.iter().map(|level| level.totals).collect()
    }

    /// Runs trials until none is left, `stop` is set or `may_start` returns false. `hear` gets each on this thread.
    pub(crate) fn run(
        &self,
        sweep: &Sweep<'_>,
        stop: &AtomicBool,
        may_start: impl Fn() -> bool + Sync,
        mut hear: impl FnMut(&Trial, Done),
    ) -> Result<(), String> {
        let keeper = Keeper::new(KEPT, u64::MAX);
        let forks = self.forks(sweep);
        let goes_on = || !stop.load(Ordering::Relaxed) && may_start() && self.agenda().has_work();
        // The queues may be empty for a moment, until a running trial adds its second faults.
        while goes_on() {
            let trials = std::iter::from_fn(|| if goes_on() { self.agenda().take(sweep.jobs) } else { None });
            let work =
                |trial: Trial| self.run_trial(sweep, forks.as_ref(), &trial, &keeper, stop).map(|done| (trial, done));
            pool::each(sweep.jobs, trials, work, |ran| ran.into_iter().for_each(|(trial, done)| hear(&trial, done)));
        }
        self.agenda().trouble.take().map_or(Ok(()), Err)
    }

    /// Runs a trial in a fork. A fresh worker runs it if there is no fork, or to confirm a failure.
    fn report(
        &self,
        sweep: &Sweep<'_>,
        forks: Option<&Forks>,
        case: &Case<'_>,
        trial: &Trial,
        stop: &AtomicBool,
    ) -> Report {
        let list_points = trial.depth() < self.depth;
        let fork = Fork { list_points, ..self.explorer.fork(trial) };
        let forked = forks.map_or(Err(Lost::default()), |forks| forks.run(&fork, stop));
        match forked.map(|report| sweep.checked(case, report)) {
            Ok(report) if matches!(report.outcome, Outcome::Pass | Outcome::Vacuous) => report,
            Ok(report) if Leeway(&case.plan).is_inconclusive(&report) => report,
            forked => {
                let mut fresh = case.clone();
                fresh.plan.list_points |= list_points;
                confirmed(forked, sweep.run_case(&fresh, &Recording::default(), stop))
            }
        }
    }

    fn run_trial(
        &self,
        sweep: &Sweep<'_>,
        forks: Option<&Forks>,
        trial: &Trial,
        keeper: &Keeper,
        stop: &AtomicBool,
    ) -> Option<Done> {
        let mut case = self.explorer.case_of(Some(trial));
        let goes_deeper = trial.depth() < self.depth;
        let mut report = self.report(sweep, forks, &case, trial, stop);
        let points = std::mem::take(&mut report.points);
        if report.outcome == Outcome::Interrupted {
            return None;
        }
        let verdict = match self.explorer.assess(Some(trial), &mut report) {
            Verdict::Checked if self.explorer.was_idle(trial, &report) => Verdict::WithoutEffect,
            verdict => verdict,
        };
        let report = sweep.first_wrong_state(&mut case, report, stop);
        let (done, kept) = sweep.conclude(&case, report, keeper, stop);
        let mut agenda = self.agenda();
        agenda.levels[trial.depth() - 1].count(trial, verdict);
        if goes_deeper && verdict == Verdict::Checked && done.report.outcome == Outcome::Pass {
            agenda.levels[trial.depth()].add(self.explorer.second_trials(trial, &points));
        }
        if let Err(message) = kept {
            agenda.trouble.get_or_insert(message);
        }
        Some(done)
    }

    fn forks(&self, sweep: &Sweep<'_>) -> Option<Forks> {
        Forks::of_case(sweep, &self.explorer.case_of(None)).filter(|_| self.may_fork)
    }

    fn agenda(&self) -> MutexGuard<'_, Agenda> {
        self.agenda.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Agenda {
    fn has_work(&self) -> bool {
        self.trouble.is_none() && (!self.batch.is_empty() || self.levels.iter().any(|level| !level.queue.is_empty()))
    }

    /// The next trial. Trials leave the queues in batches that are sorted by point, because a trunk only moves forward.
    fn take(&mut self, jobs: usize) -> Option<Trial> {
        if self.batch.is_empty() {
            // A batch that is cut short favours early points, so it is small compared with the trials before it.
            let size = (self.turn / 2).clamp(BATCH_MIN * jobs.max(1), BATCH_MAX * jobs.max(1));
            let mut batch = Vec::new();
            while batch.len() < size {
                let classes = self.taken.len();
                let Some(trial) = self.pop() else { break };
                batch.push((self.taken.len() == classes, trial));
            }
            batch.sort_by_key(|(repeats_class, trial)| (*repeats_class, trial.first_point()));
            self.batch.extend(batch.into_iter().map(|(_, trial)| trial));
        }
        self.batch.pop_front()
    }

    fn pop(&mut self) -> Option<Trial> {
        self.turn += 1;
        let depths = self.levels.len();
        (0..depths).find_map(|at| self.levels[(self.turn + at) % depths].queue.pop(&mut self.taken, &self.draws))
    }
}

impl Level {
    fn add(&mut self, found: Found) {
        self.totals.points_found += found.points;
        self.totals.points_pruned += found.pruned;
        self.totals.runs_planned += found.trials.len() as u64;
        self.queue.extend(found.trials);
    }

    fn count(&mut self, trial: &Trial, verdict: Verdict) {
        self.totals.runs += 1;
        self.totals.points_tried += u64::from(self.tried.insert(trial.last_point()));
        self.totals.inconclusive += u64::from(verdict == Verdict::Inconclusive);
        self.totals.without_effect += u64::from(verdict == Verdict::WithoutEffect);
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::path::Path;

    use super::points::tests::points;
    use super::trial::Settings;
    use super::*;
    use crate::plan::Plan;
    use crate::sweep::batch::Snapshots;
    use crate::sweep::seeds::Shard;

    fn explorer(shard: Option<Shard>) -> Explorer<'static> {
        let text = "# Goal.\ntitle = \"x\"\n[expect]\nholds = [\"SELECT 1\"]\n";
        let scenario =
            crate::scenario::Scenario::parse(text, "x.toml", "x", Path::new(".")).unwrap_or_else(|err| panic!("{err}"));
        let (plan, scenario) = (Plan::resolve(&scenario, 1), Cow::Owned(scenario));
        let case = Case { scenario, is_generated: false, plan, variant: None, snapshots: Snapshots::Compare };
        Explorer::of(case, Settings { shard, ..Settings::default() })
    }

    #[test]
    fn shards_together_try_each_fault_at_each_distinct_point_of_the_fill_once() {
        let mut all = points(&[(1, "before sending append request"), (1, "after sending append request")].repeat(8));
        all[..2].iter_mut().for_each(|point| point.scene.in_fill = false);
        let of = |shard| {
            let Found { trials, points, pruned } = explorer(shard).first_trials(&all);
            (trials.iter().flat_map(|(_, trial)| trial.lines()).collect::<Vec<_>>(), points, pruned)
        };
        let (mut whole, found, pruned) = of(None);
        assert_eq!((whole.len(), found, pruned), (21, 7, 7));
        let parts = [1, 2, 3].map(|part| of(Some(Shard { part, of: 3 })));
        assert_eq!(parts.each_ref().map(|(_, found, pruned)| (*found, *pruned)), [(3, 3), (2, 2), (2, 2)]);
        let mut together = parts.map(|(lines, ..)| lines).concat();
        whole.sort();
        together.sort();
        assert_eq!(together, whole);
    }

    #[test]
    fn trials_come_in_few_ascending_passes_after_one_of_each_class() {
        let mut all = points(&[(1, "after fsync of sst")].repeat(100));
        all[99].what = "after fsync of log segment".to_string();
        let exploration = Exploration::new(explorer(None), &all, 1, 1);
        let trials = std::iter::from_fn(|| exploration.agenda().take(1));
        let order: Vec<u64> = trials.map(|trial| trial.first_point()).collect();
        assert_eq!((order.len(), &order[3..6]), (300, &[100; 3][..]));
        assert!(order.windows(2).filter(|pair| pair[0] > pair[1]).count() <= 8, "{order:?}");
    }

    #[test]
    fn a_second_fault_follows_the_first_one_in_a_plan_that_can_be_read_again() {
        let (explorer, all) = (explorer(None), points(&[(1, "after fsync of sst"), (2, "after fsync of sst")]));
        let (_, first) = explorer.first_trials(&all).trials.remove(0);
        let (_, second) = explorer.second_trials(&first, &all).trials.pop().unwrap();
        let case = explorer.case_of(Some(&second));
        assert_eq!(case.variant.as_deref(), Some("power_loss-1-transfer_leader-2"));
        assert_eq!(case.plan.branches[0], explorer.case_of(Some(&first)).plan.branches[0]);
        assert_eq!(Plan::read(&case.plan.to_toml().unwrap(), "plan.toml").ok(), Some(case.plan));
    }
}
