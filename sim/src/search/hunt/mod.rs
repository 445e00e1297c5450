//! A hunt: generated, written, varied and explored runs in a fixed rotation, until its time is over.
//!
//! | module | job |
//! |---|---|
//! | [`rotation`] | says what run number N is |
//! | `attempt` | runs and checks it |
//! | [`library`], [`diff`] | read the written scenarios, and the change that prefers some of them |
//!
//! Invariant: no result of a run and no clock decides a later run. The time only decides where the list ends, and
//! whether a long run is cut off.

mod attempt;
pub(crate) mod diff;
pub(crate) mod library;
mod patch;
pub(crate) mod rotation;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use self::library::Library;
use self::rotation::{Rotation, Source};
use crate::report::known::Entry;
use crate::report::search::Hunted;
use crate::report::totals::Done;
use crate::sweep::case::Keeper;
use crate::sweep::seeds::Shard;
use crate::sweep::{Sweep, pool};

/// A run has ended, or has used up its part of the time.
pub(crate) enum News {
    Ran { number: u64, source: Source, faults: Vec<String>, done: Box<Done> },
    CutOff { after: Duration, replay: String },
}

/// The failures of one signature that get a run directory. Only the first is recorded, because that takes time.
const WRITTEN: u64 = 10;

/// When a hunt ends.
#[derive(Debug)]
pub(crate) struct Limits {
    /// No run starts after this time.
    pub time: Duration,
    /// No run starts after the first failure.
    pub fail_fast: bool,
    /// The known failures that `fail_fast` ignores.
    pub excused: Vec<Entry>,
}

/// A hunt over the scenarios of a library, and over generated ones.
#[derive(Debug)]
pub(crate) struct Hunt<'a> {
    sweep: &'a Sweep<'a>,
    library: &'a Library,
    limits: Limits,
    stop: &'a AtomicBool,
    started: Instant,
    keeper: Keeper,
    /// Only its run directory can repeat a variant, so each gets one.
    keeper_of_variants: Keeper,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    totals: BTreeMap<String, Hunted>,
    has_failed: bool,
    /// Why the files of a failure could not be written.
    trouble: Option<String>,
}

impl<'a> Hunt<'a> {
    /// A hunt whose time starts now.
    pub(crate) fn new(sweep: &'a Sweep<'a>, library: &'a Library, limits: Limits, stop: &'a AtomicBool) -> Hunt<'a> {
        Hunt {
            sweep,
            library,
            limits,
            stop,
            started: Instant::now(),
            keeper: Keeper::new(1, WRITTEN),
            keeper_of_variants: Keeper::new(1, u64::MAX),
            state: Mutex::default(),
        }
    }

    /// Runs the shard's turns until the time is over or `stop` is set. `hear` is called on this thread.
    pub(crate) fn search(&self, rotation: &Rotation, shard: Shard, mut hear: impl FnMut(News)) -> Result<(), String> {
        self.state().totals.extend(rotation.sources().map(|source| (source.name().to_string(), Hunted::default())));
        let turns = rotation.turns(shard).take_while(|_| !self.is_over());
        pool::each(self.sweep.jobs, turns, |turn| self.attempt(&turn), |news| news.into_iter().for_each(&mut hear));
        self.state().trouble.take().map_or(Ok(()), Err)
    }

    /// The totals so far, by source.
    pub(crate) fn totals(&self) -> BTreeMap<String, Hunted> {
        self.state().totals.clone()
    }

    fn is_over(&self) -> bool {
        let state = self.state();
        let has_ended = self.left().is_zero() || state.trouble.is_some() || (self.limits.fail_fast && state.has_failed);
        has_ended || self.stop.load(Ordering::Relaxed) || !self.library.problems().is_empty()
    }

    fn left(&self) -> Duration {
        self.limits.time.saturating_sub(self.started.elapsed())
    }

    fn count(&self, source: Source, counts: Hunted) {
        self.state().totals.entry(source.name().to_string()).or_default().merge(counts);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
