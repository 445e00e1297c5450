//! A hunt: for a given time, it runs whatever currently finds most per CPU second.
//!
//! | module | job |
//! |---|---|
//! | [`schedule`], `supply` | choose the source of each run, and give that source's next run |
//! | `attempt` | runs it |
//! | `code` | names the lines of the engine that it reached |
//! | `corpus`, `recipe` | keep the runs that reach something new |
//! | `guide`, `vary` | choose among those, and vary them; `sweep::vary` draws their settings |
//! | `company`, `statements` | draw what a variation sends: around a fill, and at a point |
//! | `diff`, `library` | read the change to aim at, and the written scenarios |
//!
//! The choice of runs depends on their measured cost, so a failure is repeated by its own replay command.

mod attempt;
mod code;
mod company;
pub(crate) mod corpus;
pub(crate) mod diff;
mod guide;
pub(crate) mod library;
mod recipe;
pub(crate) mod schedule;
mod statements;
mod supply;
mod vary;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use self::code::CodeMap;
use self::code::source::ENGINE;
use self::corpus::Corpus;
use self::corpus::store::Store;
use self::diff::Change;
use self::guide::Guide;
use self::library::Library;
use self::schedule::{Scheduler, Source, Ticket};
use self::supply::{Supply, Task};
use crate::outcome::report::Report;
use crate::report::known::{self, Entry};
use crate::report::reach::Reach;
use crate::report::search::Hunted;
use crate::report::totals::Done;
use crate::run::blocks;
use crate::sweep::case::Keeper;
use crate::sweep::project::Project;
use crate::sweep::seeds::Shard;
use crate::sweep::{Sweep, pool};

/// A run has ended, or has used up its part of the time.
pub(crate) enum News {
    Ran { source: schedule::Source, faults: Vec<String>, done: Box<Done> },
    CutOff { after: Duration, replay: String },
}

/// A hunt reads the line tables after this time, unless it needs all of its coverage. A shorter one gains too little.
const MEASURES_AFTER: Duration = Duration::from_secs(15);
/// The failures of one signature that get a run directory. Only the first is recorded, because that takes time.
const WRITTEN: u64 = 10;

/// What a hunt does.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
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

/// A hunt over the scenarios of a sweep, and over generated ones.
#[derive(Debug)]
pub(crate) struct Hunt<'a> {
    sweep: Sweep<'a>,
    settings: Settings,
    stop: &'a AtomicBool,
    /// The start of the first run, moved on by the time in which no run could start.
    started: Mutex<Instant>,
    excused: Vec<Entry>,
    keeper: Keeper,
    /// Only its run directory can repeat a variant, so each gets one.
    keeper_of_variants: Keeper,
    pub(crate) library: Library,
    measures_all: bool,
    code: OnceLock<Option<CodeMap>>,
    state: Mutex<State>,
}

/// What a hunt starts from.
#[derive(Debug, Default)]
pub(crate) struct Start {
    pub library: Library,
    pub corpus: Corpus,
    pub change: Change,
    /// The written scenarios that the change affects.
    pub changed: Vec<String>,
    /// Whether the corpus is saved afterwards.
    pub is_saved: bool,
    /// Leaves out the generated scenarios of the corpus and of explorations.
    pub is_written_only: bool,
    /// The known failures that [`Settings::fail_fast`] ignores.
    pub excused: Vec<Entry>,
}

#[derive(Debug)]
struct State {
    scheduler: Scheduler,
    supply: Supply,
    guide: Guide,
    totals: BTreeMap<String, Hunted>,
    has_failed: bool,
    warnings: Vec<String>,
    /// Why the files of a failure could not be written.
    trouble: Option<String>,
}

impl<'a> Hunt<'a> {
    /// A hunt whose time starts with its first run.
    pub(crate) fn new(start: Start, sweep: Sweep<'a>, settings: Settings, stop: &'a AtomicBool) -> Hunt<'a> {
        let Start { library, corpus, change, changed, is_saved, is_written_only, excused } = start;
        let measures_all = is_saved || change.touches_engine();
        let shard = settings.shard.unwrap_or(Shard { part: 1, of: 1 });
        let mut guide = Guide::new(corpus, change, settings.seed, shard, &|name| library.has(name));
        let mut supply = Supply::new(library.names(), changed, &guide, settings.seed, shard);
        if is_written_only {
            guide.exclude_generated();
            supply.exclude_generated();
        }
        let state = Mutex::new(State {
            scheduler: Scheduler::new(&settings.sources),
            supply,
            guide,
            totals: settings.sources.iter().map(|source| (source.name().to_string(), Hunted::default())).collect(),
            has_failed: false,
            warnings: Vec::new(),
            trouble: None,
        });
        Hunt {
            sweep,
            settings,
            stop,
            started: Mutex::new(Instant::now()),
            excused,
            keeper: Keeper::new(1, WRITTEN),
            keeper_of_variants: Keeper::new(1, u64::MAX),
            library,
            measures_all,
            code: OnceLock::new(),
            state,
        }
    }

    /// Runs until the time is over, no source has a run left, or `stop` is set. `hear` is called on this thread.
    pub(crate) fn search(&self, mut hear: impl FnMut(News)) -> Result<(), String> {
        if self.measures_all {
            self.code();
        }
        *self.started() = Instant::now();

        let tasks = std::iter::from_fn(|| self.next_task());
        let work = |(ticket, task): (Ticket, Task)| self.work(ticket, task);
        pool::each(self.sweep.jobs, tasks, work, |news| news.into_iter().for_each(&mut hear));
        self.state().trouble.take().map_or(Ok(()), Err)
    }

    /// The totals so far, by source.
    pub(crate) fn totals(&self) -> BTreeMap<String, Hunted> {
        self.state().totals.clone()
    }

    pub(crate) fn dropped_checks(&self) -> Vec<String> {
        self.library.dropped_checks()
    }

    pub(crate) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.state().warnings)
    }

    /// Writes the corpus to `folder`, and describes it.
    pub(crate) fn save(&self, store: &Store, folder: &Path) -> Result<String, String> {
        let state = self.state();
        let corpus = &state.guide.corpus;
        let ranked = corpus.ranked();
        Ok(format!("wrote {}: {}", store.save(folder, corpus, &ranked)?.display(), corpus.describe(&ranked)))
    }

    /// The changed lines, by whether a run has reached them.
    pub(crate) fn reach(&self) -> Reach {
        let code = self.code();
        let state = self.state();
        let mut reach = Reach::default();
        for (line, name) in &state.guide.change.lines {
            match code.and_then(|code| code.blocks(name)) {
                None => reach.unmeasured.push(line.clone()),
                Some(_) if state.guide.has_reached(name) => reach.reached.push(line.clone()),
                Some(_) => reach.unreached.push(line.clone()),
            }
        }
        reach
    }

    fn next_task(&self) -> Option<(Ticket, Task)> {
        let left = self.left();
        let state = &mut *self.state();
        let is_over = left.is_zero() || state.trouble.is_some() || (self.settings.fail_fast && state.has_failed);
        if is_over || self.stop.load(Ordering::Relaxed) || !self.library.problems().is_empty() {
            return None;
        }

        // An idle source pays for its ticket too, so that it saves up no time.
        let mut idle = Vec::new();
        loop {
            let ticket = state.scheduler.start(&idle, u64::try_from(left.as_millis()).unwrap_or(u64::MAX))?;
            match state.supply.take(ticket.source, &mut state.guide) {
                Some(task) => return Some((ticket, task)),
                None => idle.push(ticket.source),
            }
        }
    }

    /// The map of the engine's code, if the hunt measures it by now. The caller must not hold the state.
    fn code(&self) -> Option<&CodeMap> {
        let read = || {
            let began = Instant::now();
            let map = match checkout(self.sweep.project) {
                _ if blocks::count() == 0 => Err("this build has no counters".to_string()),
                None => Err("its sources are not here".to_string()),
                Some(checkout) => CodeMap::read(&self.sweep.workers.program, &checkout),
            };
            // Every job waits for the map, so this time does not count.
            *self.started() += began.elapsed();

            let mut state = self.state();
            if let Some(why) = map.as_ref().err().filter(|_| state.guide.change.touches_engine()) {
                state.warnings.push(format!("the engine's lines are not measured: {why}"));
            }
            map.ok()
        };
        let is_due = self.measures_all || self.started().elapsed() >= MEASURES_AFTER;
        is_due.then(|| self.code.get_or_init(read))?.as_ref()
    }

    fn note_failure(&self, scenario: &str, report: &Report) {
        self.state().has_failed |= !known::cover(&self.excused, scenario, report);
    }

    fn left(&self) -> Duration {
        self.settings.time.saturating_sub(self.started().elapsed())
    }

    fn started(&self) -> MutexGuard<'_, Instant> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn count(&mut self, ticket: Ticket, scenario: Option<usize>, counts: Hunted) {
        self.scheduler.finish(ticket, counts.cpu_ms, counts.new_coverage);
        if let Some(scenario) = scenario {
            self.supply.charge(ticket.source, scenario, counts.cpu_ms);
        }
        self.totals.entry(ticket.source.name().to_string()).or_default().merge(counts);
    }
}

/// The folder with the engine's sources: the project, or the one that this program is installed in, or was built in.
pub(crate) fn checkout(project: &Project) -> Option<PathBuf> {
    let program = std::env::current_exe().and_then(std::fs::canonicalize).unwrap_or_default();
    let installed = program.ancestors().nth(2).map(Path::to_path_buf);
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    [Some(project.root.clone()), installed, Some(built)]
        .into_iter()
        .flatten()
        .find(|root| root.join(ENGINE).join("region").is_dir())
}
