//! One run of a hunt: it is prepared, run, checked, learned from, and kept if it failed.
//!
//! A vacuous or inconclusive run passes. A run that takes too much of the hunt's time is stopped and reported, and it
//! fails if its virtual time stands still. A stopped run that has missed a bound runs again with all of `--wall`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::corpus::Entry;
use super::guide::{How, Lesson, Order};
use super::recipe::{Recipe, takes_faults};
use super::schedule::{Source, Ticket};
use super::supply::{Origin, Run, Task};
use super::vary::{self, Trail};
use super::{Hunt, News};
use crate::bits::Bits;
use crate::draw::Draws;
use crate::explore::trial::{self, Explorer, Trial, Verdict};
use crate::fuzz::{Generator, swarm};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::report::directory::write;
use crate::report::search::Hunted;
use crate::report::totals::Done;
use crate::run::Requests;
use crate::scenario::fault::Profile;
use crate::sweep::batch::{Recording, SelfTests};
use crate::sweep::process::Keep;
use crate::sweep::project::absolute;
use crate::sweep::worker::WALL_LIMIT;
use crate::sweep::{Case, slow};

/// A written or long scenario may take this part of the hunt's time,
const RUN_PART: u32 = 10;
/// and any other run this part. Such a run is seldom slow unless it is stuck, and it fails only at its virtual time limit.
const SHORT_RUN_PART: u32 = 3;
/// Each run may take at least this long.
const RUN_MIN: Duration = Duration::from_secs(10);
/// The time that the last runs get after the hunt's time is over.
const GRACE: Duration = Duration::from_secs(3);

/// A run that is ready to start.
struct Attempt {
    case: Case<'static>,
    /// The same run as the corpus would store it.
    recipe: Arc<Recipe>,
    order: Option<Order>,
    explorer: Option<Arc<Explorer<'static>>>,
    trial: Option<Trial>,
    lists_points: bool,
}

/// Why a task has no run.
enum Unprepared {
    /// A variation is invalid, or an entry is outdated.
    Skipped,
    /// A generator has failed.
    Invalid(Box<Done>),
}

impl Attempt {
    fn new(case: Case<'static>, recipe: Recipe) -> Attempt {
        Attempt { case, recipe: Arc::new(recipe), order: None, explorer: None, trial: None, lists_points: false }
    }

    /// Makes the report of a vacuous or inconclusive run a pass.
    fn assess(&self, report: &mut Report) -> Verdict {
        let verdict = match &self.explorer {
            Some(explorer) => return explorer.assess(self.trial.as_ref(), report),
            None if report.outcome == Outcome::Vacuous => Verdict::WithoutEffect,
            None if self.recipe.is_inconclusive(&self.case.plan, report) => Verdict::Inconclusive,
            None => return Verdict::Checked,
        };
        report.excuse();
        verdict
    }

    /// A line for each fault that was added to the scenario.
    fn faults(&self) -> Vec<String> {
        let added =
            self.case.plan.branches.iter().filter_map(|it| Some(format!("{} at {}", it.fault.as_ref()?, it.at)));
        self.trial.as_ref().map_or_else(|| added.collect(), Trial::lines)
    }
}

impl Hunt<'_> {
    pub(super) fn work(&self, ticket: Ticket, Task { run, scenario }: Task) -> Option<News> {
        let source = ticket.source;
        let count = |counts: Hunted| self.state().count(ticket, scenario, counts);
        let mut attempt = match self.prepare(run) {
            Ok(attempt) => attempt,
            Err(Unprepared::Skipped) => return None,
            Err(Unprepared::Invalid(done)) => {
                self.note_failure(&done.scenario, &done.report);
                count(Hunted { runs: 1, failed: 1, ..Hunted::default() });
                return Some(News::Ran { source, faults: Vec::new(), done });
            }
        };

        self.sweep.allow_slow(&mut attempt.case);

        let is_long = matches!(source, Source::Scenarios | Source::Explore | Source::Fuzz);
        let own_time = (self.settings.time / if is_long { RUN_PART } else { SHORT_RUN_PART }).max(RUN_MIN);
        let wall = self.sweep.workers.wall;
        let mut limit = own_time.min(self.left().saturating_add(GRACE)).min(wall);
        let began = Instant::now();
        let (mut report, mut blocks) = self.execute(&attempt, limit);
        // A run in overtime may be stuck, so it gets all the time that a run can have.
        if report.signature == WALL_LIMIT && limit < wall && !report.overruns.is_empty() {
            limit = wall;
            (report, blocks) = self.execute(&attempt, limit);
        }
        if report.outcome == Outcome::Interrupted {
            return None;
        }

        // A worker that died has not reported its CPU time.
        let mut cpu_ms = if report.cpu_ms > 0 { report.cpu_ms } else { began.elapsed().as_millis() as u64 };
        // A worker that had to be killed has not reported its progress.
        let hangs = limit >= RUN_MIN && report.stood_still != Some(false);
        if report.signature == WALL_LIMIT && limit < wall && !hangs || slow::is_cut_off(&attempt.case.plan, &report) {
            count(Hunted { cpu_ms, cut_off: 1, ..Hunted::default() });
            return (limit >= own_time.min(wall))
                .then(|| News::CutOff { after: limit, replay: self.replay_of_cut(attempt, report) });
        }

        let mut verdict = attempt.assess(&mut report);
        let new_coverage = self.learn(&attempt, &mut report, blocks, verdict, scenario);
        if verdict == Verdict::Inconclusive
            && let Some((written, again)) = self.as_written(&attempt.recipe, limit)
        {
            cpu_ms += again.cpu_ms;
            if matches!(again.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Panic | Outcome::Snapshot) {
                (attempt, report, verdict) = (written, again, Verdict::Checked);
            }
        }
        if report.outcome != Outcome::Pass {
            report = self.sweep.with_wall(own_time).first_wrong_state(&mut attempt.case, report, self.stop);
            self.note_failure(&attempt.case.scenario.name, &report);
        }
        let failed = (report.outcome != Outcome::Pass).into();
        count(Hunted {
            runs: 1,
            failed,
            vacuous: (verdict != Verdict::Checked).into(),
            cut_off: 0,
            cpu_ms,
            new_coverage,
        });
        Some(News::Ran { source, faults: attempt.faults(), done: Box::new(self.conclude(attempt, report)) })
    }

    /// A step may fail under other settings because of them, or because of a bug. The scenario as written decides.
    fn as_written(&self, recipe: &Recipe, limit: Duration) -> Option<(Attempt, Report)> {
        if recipe.settings.is_empty() {
            return None;
        }
        let mut attempt =
            self.of_recipe(Recipe { text: recipe.text.clone(), ..Recipe::written(&recipe.name, recipe.seed) }).ok()?;
        self.sweep.allow_slow(&mut attempt.case);
        let (report, _) = self.execute(&attempt, limit);
        Some((attempt, report))
    }

    fn prepare(&self, run: Run) -> Result<Attempt, Unprepared> {
        match run {
            Run::Plain(origin, seed) => self.fresh(origin, seed),
            Run::Base(origin, seed) => {
                let attempt = self.fresh(origin, seed)?;
                if !takes_faults(&attempt.case.plan) {
                    return Ok(attempt);
                }
                let whole_run = attempt.case.generator.is_some();
                let explorer = Explorer::of(attempt.case, trial::Settings { whole_run, ..trial::Settings::default() });
                Ok(explored(Arc::new(explorer), None, true))
            }
            Run::Trial { explorer, trial, goes_deeper } => Ok(explored(explorer, Some(trial), goes_deeper)),
            Run::Entry(order) => {
                let varied = self.follow(&order).map_err(|why| self.skip_outdated(&order, &why))?;
                match self.of_recipe(varied.ok_or(Unprepared::Skipped)?) {
                    Ok(attempt) => Ok(Attempt { order: Some(order), ..attempt }),
                    Err(why) if matches!(order.how, How::Replay) => Err(self.skip_outdated(&order, &why)),
                    Err(_) => Err(Unprepared::Skipped),
                }
            }
        }
    }

    fn fresh(&self, origin: Origin, seed: u64) -> Result<Attempt, Unprepared> {
        match origin {
            // The library reports a file's mistakes.
            Origin::Written(name) => self.of_recipe(Recipe::written(&name, seed)).map_err(|_| Unprepared::Skipped),
            Origin::Generated(generator) => {
                let case = self.sweep.generate(generator, seed).map_err(|what| invalid(generator, seed, what))?;
                Ok(Attempt::new(case, Recipe::generated(generator.name(), &generator.file_text(seed), seed)))
            }
            Origin::Cell(row, column) => {
                let text = swarm::aimed(seed, row, column).ok_or(Unprepared::Skipped)?;
                let attempt = self.of_recipe(Recipe::generated(swarm::NAME, &text, seed));
                attempt
                    .map_err(|what| invalid(Generator::Short, seed, format!("aimed at {}: {what}", row.cell(column))))
            }
        }
    }

    fn of_recipe(&self, recipe: Recipe) -> Result<Attempt, String> {
        Ok(Attempt::new(recipe.case(&self.sweep, &self.library)?, recipe))
    }

    /// The run that an order asks for. None: the draw gave no variation.
    fn follow(&self, order: &Order) -> Result<Option<Recipe>, String> {
        let Order { recipe, how, .. } = order;
        let draws = Draws::new(order.seed);
        Ok(match how {
            How::Replay => Some(Recipe::clone(recipe)),
            How::Reseed => Some(vary::reseeded(recipe, &recipe.scenario(&self.library)?, order.rows, &draws)),
            How::Branch(trail) => {
                let aim = order.watch.first().map(|feature| &**feature);
                vary::branched(trail, &trail.recipe.scenario(&self.library)?, aim, &draws)
            }
            How::Meet(trail, kind, column) => {
                vary::met(trail, &trail.recipe.scenario(&self.library)?, *kind, column, &draws)
            }
            How::Shrink => vary::shrunk(recipe, recipe.scenario(&self.library)?, &draws),
        })
    }

    fn skip_outdated(&self, order: &Order, why: &str) -> Unprepared {
        let mut state = self.state();
        state.guide.discard(order.entry);
        let why = why.lines().next().unwrap_or_default();
        state.warnings.push(format!("skipped the outdated entry {} of the corpus: {why}", order.recipe.id()));
        Unprepared::Skipped
    }

    /// Returns the report, and the blocks that the run reached.
    fn execute(&self, attempt: &Attempt, limit: Duration) -> (Report, Option<Bits>) {
        let mut names = attempt.order.iter().flat_map(|order| &order.watch);
        let watched = names.find_map(|name| self.code()?.blocks(name)).unwrap_or_default();
        let requests = Requests { blocks: Some(watched), ..Requests::default() };

        let mut plan = attempt.case.plan.clone();
        plan.list_points = attempt.lists_points;
        let sweep = self.sweep.with_wall(limit);
        let recording = Recording::default();
        let job = sweep.job(sweep.work_of(plan, &attempt.case.scenario.directory, &recording), &recording);
        let mut report = sweep.workers.run(&job, &requests, &Keep::default(), self.stop);
        let blocks = report.blocks.take();
        (sweep.checked(&attempt.case, report), blocks)
    }

    /// Takes the points out of the report. Returns the number of features that are new to the corpus.
    fn learn(
        &self,
        attempt: &Attempt,
        report: &mut Report,
        blocks: Option<Bits>,
        verdict: Verdict,
        scenario: Option<usize>,
    ) -> u64 {
        let Attempt { case, recipe, order, explorer, trial, lists_points } = attempt;
        let points = std::mem::take(&mut report.points);
        let proposals = std::mem::take(&mut report.proposals);
        let code = self.code().zip(blocks.as_ref());
        let mut state = self.state();
        let reached = state.guide.observe(report, code);
        // The variations of a slow run would be slow too, and would count as many.
        if report.outcome != Outcome::Pass || verdict == Verdict::Inconclusive || report.is_slow() {
            return 0;
        }

        if let Some(explorer) = explorer.as_ref().filter(|_| *lists_points && verdict == Verdict::Checked) {
            let found = match trial {
                Some(trial) => explorer.second_trials(trial, &points),
                None => explorer.first_trials(&points),
            };
            state.supply.plan(explorer, found, scenario, report.cpu_ms);
        }

        // A recipe does not say any of this, so it would give another run.
        if self.sweep.profile != Profile::Default || self.sweep.self_tests != SelfTests::default() {
            return 0;
        }
        let is_open = takes_faults(&case.plan) && (recipe.relaxed || recipe.text.is_some());
        let has_trail = is_open && !lists_points && !points.is_empty();
        let trail = has_trail.then(|| Arc::new(Trail { recipe: recipe.clone(), points, proposals }));
        let run = Entry { recipe: recipe.clone(), cpu_ms: report.cpu_ms, reached, is_reserve: false };
        state.guide.learn(order.as_ref(), Lesson { run, is_measured: code.is_some(), trail })
    }

    fn conclude(&self, mut attempt: Attempt, report: Report) -> Done {
        let placed =
            if report.outcome == Outcome::Pass && !report.is_slow() { Ok(()) } else { self.place(&mut attempt) };
        let keeper = if attempt.case.variant.is_some() { &self.keeper_of_variants } else { &self.keeper };
        let (done, kept) = self.sweep.conclude(&attempt.case, report, keeper, self.stop);
        if let Err(message) = placed.and(kept) {
            self.state().trouble.get_or_insert(message);
        }
        done
    }

    /// Writes a scenario that neither a file nor a generator gives into its run directory.
    fn place(&self, Attempt { case, recipe, .. }: &mut Attempt) -> Result<(), String> {
        let Some(text) = recipe.text.as_ref().filter(|_| case.generator.is_none()) else { return Ok(()) };
        let directory = self.sweep.directory.variant(&recipe.name, recipe.seed, case.variant.as_deref())?;
        case.scenario.to_mut().directory = absolute(&directory);
        write(&case.scenario.file(), text)
    }

    /// The command that repeats a run that was cut off. A variant needs a run directory for that.
    fn replay_of_cut(&self, mut attempt: Attempt, mut report: Report) -> String {
        if attempt.case.variant.is_none() {
            return self.sweep.command(&attempt.case, None);
        }
        let kept = self
            .place(&mut attempt)
            .and_then(|()| self.sweep.keep(&attempt.case, &mut report, &self.keeper_of_variants, self.stop));
        kept.map_or_else(|err| err, |directory| self.sweep.command(&attempt.case, directory.as_deref()))
    }
}

fn explored(explorer: Arc<Explorer<'static>>, trial: Option<Trial>, lists_points: bool) -> Attempt {
    let case = explorer.case_of(trial.as_ref());
    let seed = case.plan.seed;
    let base = match case.generator {
        Some(generator) => Recipe::generated(generator.name(), &generator.file_text(seed), seed),
        None => Recipe { relaxed: true, ..Recipe::written(&case.scenario.name, seed) },
    };
    let recipe = Recipe { branches: case.plan.branches.clone(), ..base };
    Attempt { explorer: Some(explorer), trial, lists_points, ..Attempt::new(case, recipe) }
}

fn invalid(generator: Generator, seed: u64, what: String) -> Unprepared {
    Unprepared::Invalid(Box::new(Done {
        scenario: generator.name().to_string(),
        file: generator.file().to_string(),
        seed,
        cell: None,
        report: Report::failed(Outcome::Harness, "harness: invalid generated scenario", what),
        directory: None,
        replay: crate::text::command(&["replay", generator.name(), "--seed", &seed.to_string()]),
    }))
}
