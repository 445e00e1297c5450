//! A hunt: for a given time, it runs whatever currently finds most per CPU second.
//!
//! [`schedule`] chooses the source of each run, `supply` gives that source's next run, and `novelty` measures what the run added.
//! The seeds follow from the hunt's seed. How many of them run depends on the machine, so a failure is repeated by its own
//! replay command.

mod novelty;
pub mod schedule;
mod supply;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use self::novelty::{New, Novelty};
use self::schedule::{Scheduler, Source, Ticket};
use self::supply::{Origin, Run, Supply, Task};
use crate::explore::trial::{self, Explorer, Trial, Verdict};
use crate::explore::{run_listing, tolerance};
use crate::outcome::Outcome;
use crate::outcome::report::SeedReport;
use crate::report::search::Hunted;
use crate::report::summary::Done;
use crate::sweep::batch::{Recording, Snapshots, Sweep};
use crate::sweep::case::{Case, Keeper};
use crate::sweep::pool;
use crate::sweep::seeds::Shard;
use crate::sweep::worker::{WALL_LIMIT, stood_still};

/// One run may take this part of the hunt's time,
const RUN_PART: u32 = 10;
/// or a short generated run this part. Such a run is seldom slow unless it is stuck, and it fails only at its virtual time limit.
const SHORT_RUN_PART: u32 = 3;
/// Each run may take at least this long.
const RUN_MIN: Duration = Duration::from_secs(10);
/// The time that the last runs get after the hunt's time is over.
const GRACE: Duration = Duration::from_secs(3);
/// The failures of one signature that get a run directory. Only the first is recorded, because that takes time.
const WRITTEN: u64 = 10;

/// What a hunt does.
#[derive(Clone, Debug)]
pub struct Settings {
    /// No run starts after this time.
    pub time: Duration,
    /// All seeds follow from it.
    pub seed: u64,
    /// The part of the seeds that runs here.
    pub shard: Option<Shard>,
    /// The sources. [`Source::Scenarios`] needs a sweep with scenarios.
    pub sources: Vec<Source>,
    /// No run starts after the first failure.
    pub fail_fast: bool,
}

/// What a hunt reports while it runs.
#[derive(Debug)]
pub enum News {
    /// A run has ended. A vacuous one counts as passed.
    Ran {
        /// Its source.
        source: Source,
        /// The faults that an exploration added.
        faults: Vec<String>,
        /// The run.
        done: Box<Done>,
    },
    /// A run was stopped before the end of the hunt, because it had used up its part of the time.
    CutOff {
        /// Its time.
        after: Duration,
        /// The command that runs it to its end.
        replay: String,
    },
}

/// A hunt over the scenarios of a sweep, and over generated ones.
#[derive(Debug)]
pub struct Hunt<'a> {
    sweep: &'a Sweep<'a>,
    settings: Settings,
    stop: &'a AtomicBool,
    started: Instant,
    keeper: Keeper,
    state: Mutex<State<'a>>,
}

#[derive(Debug)]
struct State<'a> {
    scheduler: Scheduler,
    supply: Supply<'a>,
    novelty: Novelty,
    totals: BTreeMap<String, Hunted>,
    has_failed: bool,
    /// Why the files of a failure could not be written.
    trouble: Option<String>,
}

/// A run that is ready to start.
struct Prepared<'a> {
    case: Case<'a>,
    explorer: Option<Arc<Explorer<'a>>>,
    /// With its class.
    trial: Option<(Trial, String)>,
    lists_points: bool,
}

impl<'a> Hunt<'a> {
    /// A hunt whose time starts now.
    pub fn new(sweep: &'a Sweep<'a>, settings: Settings, stop: &'a AtomicBool) -> Hunt<'a> {
        let state = Mutex::new(State {
            scheduler: Scheduler::new(&settings.sources),
            supply: Supply::new(sweep.scenarios, settings.seed, settings.shard),
            novelty: Novelty::default(),
            totals: settings.sources.iter().map(|source| (source.name().to_string(), Hunted::default())).collect(),
            has_failed: false,
            trouble: None,
        });
        Hunt { sweep, settings, stop, started: Instant::now(), keeper: Keeper::new(1, WRITTEN), state }
    }

    /// Runs until the time is over or `stop` is set. `hear` is called on this thread.
    pub fn run(&self, mut hear: impl FnMut(News)) -> Result<(), String> {
        let tasks = std::iter::from_fn(|| self.next_task());
        let work = |(ticket, task): (Ticket, Task<'a>)| self.work(ticket, task);
        pool::each(self.sweep.jobs, tasks, work, |news| news.into_iter().for_each(&mut hear));
        self.state().trouble.take().map_or(Ok(()), Err)
    }

    /// The totals so far, by source.
    pub fn totals(&self) -> BTreeMap<String, Hunted> {
        self.state().totals.clone()
    }

    fn next_task(&self) -> Option<(Ticket, Task<'a>)> {
        let (left, mut state) = (self.left(), self.state());
        let is_over = left.is_zero() || state.trouble.is_some() || (self.settings.fail_fast && state.has_failed);
        if is_over || self.stop.load(Ordering::Relaxed) {
            return None;
        }
        let ticket = state.scheduler.start(u64::try_from(left.as_millis()).unwrap_or(u64::MAX))?;
        Some((ticket, state.supply.take(ticket.source)?))
    }

    fn work(&self, ticket: Ticket, Task { run, scenario }: Task<'a>) -> Option<News> {
        let Prepared { case, explorer, trial, lists_points } = match self.prepare(run) {
            Ok(prepared) => prepared,
            Err(done) => {
                self.state().count(
                    ticket,
                    scenario,
                    0,
                    New::default(),
                    Hunted { runs: 1, failed: 1, ..Hunted::default() },
                );
                return Some(News::Ran { source: ticket.source, faults: Vec::new(), done });
            }
        };
        let (trial, class) = trial.unzip();
        let part = if ticket.source == Source::Swarm { SHORT_RUN_PART } else { RUN_PART };
        let (own_time, wall) = ((self.settings.time / part).max(RUN_MIN), self.sweep.workers.wall);
        let limit = own_time.min(self.left().saturating_add(GRACE)).min(wall);
        let (sweep, began) = (self.sweep.with_wall(limit), Instant::now());
        let (mut report, points) = match lists_points {
            true => run_listing(&sweep, &case, self.stop),
            false => (sweep.run_case(&case, &Recording::default(), self.stop), Vec::new()),
        };
        if report.outcome == Outcome::Interrupted {
            return None;
        }
        // A worker that died has not reported its CPU time.
        let cpu_ms = if report.cpu_ms > 0 { report.cpu_ms } else { began.elapsed().as_millis() as u64 };
        let hangs = limit >= RUN_MIN && stood_still(&report);
        if report.signature == WALL_LIMIT && limit < wall && !hangs {
            self.state().count(ticket, scenario, cpu_ms, New::default(), Hunted { cut_off: 1, ..Hunted::default() });
            return (limit == own_time).then(|| News::CutOff { after: limit, replay: self.sweep.command(&case, None) });
        }

        let verdict = match &explorer {
            Some(explorer) => explorer.assess(trial.as_ref(), &mut report),
            None if report.outcome == Outcome::Vacuous => {
                report.excuse();
                Verdict::WithoutEffect
            }
            None => Verdict::Checked,
        };
        let (has_failed, is_vacuous) = (report.outcome != Outcome::Pass, verdict != Verdict::Checked);
        {
            let mut state = self.state();
            let new = state.novelty.add(&report, class.as_deref());
            let counts = Hunted { runs: 1, failed: has_failed.into(), vacuous: is_vacuous.into(), ..Hunted::default() };
            state.count(ticket, scenario, cpu_ms, new, counts);
            if let Some(explorer) = explorer.filter(|_| lists_points && !has_failed && !is_vacuous) {
                let found = match &trial {
                    Some(trial) => explorer.second_trials(trial, &points),
                    None => explorer.first_trials(&points),
                };
                state.supply.plan(&explorer, found, scenario, cpu_ms);
            }
        }
        let (done, kept) = self.sweep.conclude(&case, report, &self.keeper, self.stop);
        if let Err(message) = kept {
            self.state().trouble.get_or_insert(message);
        }
        let faults = trial.as_ref().map(Trial::lines).unwrap_or_default();
        Some(News::Ran { source: ticket.source, faults, done: Box::new(done) })
    }

    /// The error is the failure of a generator whose scenario is invalid.
    fn prepare(&self, run: Run<'a>) -> Result<Prepared<'a>, Box<Done>> {
        let (origin, seed, explores) = match run {
            Run::Plain(origin, seed) => (origin, seed, false),
            Run::Base(origin, seed) => (origin, seed, true),
            Run::Trial { explorer, trial, class, goes_deeper } => {
                let (case, explorer) = (explorer.case(Some(&trial)), Some(explorer));
                return Ok(Prepared { case, explorer, trial: Some((trial, class)), lists_points: goes_deeper });
            }
        };
        let case = match origin {
            Origin::Written(scenario) => self.sweep.case(scenario, seed, Snapshots::Compare),
            Origin::Generated(generator) => self.sweep.generate(generator, seed).map_err(|what| {
                Box::new(Done {
                    scenario: generator.name().to_string(),
                    file: generator.file().to_string(),
                    seed,
                    cell: None,
                    report: SeedReport::failed(Outcome::Harness, "harness: invalid generated scenario", what),
                    directory: None,
                    replay: crate::text::command(&["replay", generator.name(), "--seed", &seed.to_string()]),
                })
            })?,
        };
        if !explores || tolerance::damages_disks(&case.plan) {
            return Ok(Prepared { case, explorer: None, trial: None, lists_points: false });
        }
        let settings = trial::Settings { whole_run: case.generator.is_some(), ..trial::Settings::default() };
        let explorer = Explorer::new(case, settings);
        Ok(Prepared { case: explorer.case(None), explorer: Some(Arc::new(explorer)), trial: None, lists_points: true })
    }

    fn left(&self) -> Duration {
        self.settings.time.saturating_sub(self.started.elapsed())
    }

    fn state(&self) -> MutexGuard<'_, State<'a>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State<'_> {
    fn count(&mut self, ticket: Ticket, scenario: Option<usize>, cpu_ms: u64, new: New, counts: Hunted) {
        self.scheduler.finish(ticket, cpu_ms, new.worth);
        if let Some(scenario) = scenario {
            self.supply.charge(ticket.source, scenario, cpu_ms);
        }
        self.has_failed |= counts.failed > 0;
        let totals = self.totals.entry(ticket.source.name().to_string()).or_default();
        totals.merge(Hunted { cpu_ms, new_coverage: new.items, ..counts });
    }
}
