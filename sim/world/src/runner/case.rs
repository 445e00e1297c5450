//! One run, as the test sees it.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use super::message::{Kind, print};
use super::recipe::Recipe;
#[cfg(target_os = "linux")]
use super::watch::Watched;
use crate::draw::Draws;
use crate::hash::Hash128;
use crate::trace::Fingerprint;
#[cfg(madsim)]
use crate::{
    disk::FileClass,
    net::Framing,
    world::{RunOptions, World},
};

/// One run of a test. What it records survives an abort. Clones are the same run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Case(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    recipe: Recipe,
    audience: Audience,
    /// The number of steps that the test has asked for.
    steps: AtomicU64,
    fingerprint: Mutex<Hash128>,
    warnings: Mutex<BTreeSet<String>>,
    pending_failure: OnceLock<String>,
    doubt: OnceLock<&'static str>,
    #[cfg(target_os = "linux")]
    watched: OnceLock<Watched>,
}

/// The reader of a run's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    Runner,
    /// The runner, when it compares the events of two runs.
    Comparison,
    Person,
}

impl Case {
    pub(super) fn new(recipe: Recipe, audience: Audience) -> Case {
        Case(Arc::new(Shared {
            recipe,
            audience,
            steps: AtomicU64::new(0),
            fingerprint: Mutex::default(),
            warnings: Mutex::default(),
            pending_failure: OnceLock::new(),
            doubt: OnceLock::new(),
            #[cfg(target_os = "linux")]
            watched: OnceLock::new(),
        }))
    }

    /// The draws for settings, which shrinking leaves alone. One name always gives the same value.
    pub fn draws(&self) -> Draws {
        Draws::new(self.0.recipe.seed)
    }

    /// The draws of `count` steps. Shrinking leaves steps out, which changes the draws of no other step.
    ///
    /// Steps are numbered from 0. A later call continues the numbers.
    pub fn steps(&self, count: u64) -> impl Iterator<Item = Draws> + Send + use<> {
        self.slots(count).filter_map(|(step, is_kept)| is_kept.then_some(step))
    }

    /// Like [`Case::steps`], but yields every step, and whether it is kept.
    ///
    /// Let a step that is left out still take its virtual time. The other steps then do not move, and more can be left out.
    pub fn slots(&self, count: u64) -> impl Iterator<Item = (Draws, bool)> + Send + use<> {
        let case = self.clone();
        let first = self.0.steps.fetch_add(count, Ordering::Relaxed);
        (first..first.saturating_add(count)).map(move |step| {
            let is_kept = case.0.recipe.keeps(step);
            if is_kept {
                case.tell(Kind::Step, step);
            }
            (case.draws().split(format_args!("step/{step}")), is_kept)
        })
    }

    /// Adds a line to the report of a failure, and to the fingerprint. In a world, the line starts with the virtual time.
    pub fn note(&self, line: impl Display) {
        let line = line.to_string();
        #[cfg(madsim)]
        let line = match madsim::time::TimeHandle::try_current() {
            Some(time) => format!("{:.3} s  {line}", time.elapsed().as_secs_f64()),
            None => line,
        };
        self.event(&line);
        self.tell(Kind::Note, line);
    }

    /// States a goal, such as "a leader changes". The sweep fails unless some call in some run has reached it.
    pub fn sometimes(&self, goal: impl Display, is_reached: bool) {
        self.tell(if is_reached { Kind::Reached } else { Kind::Goal }, goal);
    }

    /// Runs `test` in a new [`World`], whose events become part of this run. It also seeds the hash maps of `std`.
    #[cfg(madsim)]
    pub fn world<T: Send>(&self, test: impl AsyncFnOnce(World) -> T + Send) -> T {
        self.world_with(RunOptions::default(), test)
    }

    /// Like [`Case::world`], with options, file classes and a frame parser.
    #[cfg(madsim)]
    pub fn world_with<C: FileClass, F: Framing, T: Send>(
        &self,
        mut options: RunOptions,
        test: impl AsyncFnOnce(World<C, F>) -> T + Send,
    ) -> T {
        let case = self.clone();
        let listener = options.listener.take();
        options.listener = Some(Arc::new(move |seen| {
            let digest = seen.payload.0 as u64;
            let words = [seen.at.as_nanos() as u64, seen.node, Hash128::of(seen.kind.as_bytes()) as u64, digest];
            let at = seen.at.as_secs_f64();
            case.record(
                &words,
                format_args!("{at:.9} s  n{} {} {} #{:08x}", seen.node, seen.kind, seen.text, digest as u32),
            );
            if let Some(listener) = &listener {
                listener(seen);
            }
        }));
        match World::try_run(self.schedule(), options, test) {
            Ok(run) => run.output,
            Err(failure) => crate::panics::raise(failure),
        }
    }

    /// The seed of delays and of power losses. Shrinking may change it.
    pub(crate) fn schedule(&self) -> u64 {
        self.0.recipe.schedule
    }

    /// Adds a line to the fingerprint, and to the output of a replay.
    pub(crate) fn event(&self, text: impl Display) {
        self.record(&[Hash128::of_display(&text) as u64], format_args!("{text}"));
    }

    /// Sets the lines that explain a failure from now on.
    pub(crate) fn context(&self, text: &str) {
        if !text.is_empty() {
            self.event(text);
        }
        self.tell(Kind::Context, text);
    }

    /// Counts an injected fault.
    pub(crate) fn count_fault(&self, kind: impl Display, took_effect: bool) {
        self.tell(if took_effect { Kind::TookEffect } else { Kind::Injected }, kind);
    }

    /// Adds a warning to the report, once.
    pub(crate) fn warn(&self, text: impl Display) {
        let is_new = self.0.warnings.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_string());
        if is_new {
            self.tell(Kind::Warning, text);
        }
    }

    /// Fails the run from any thread, whatever the test catches. The first such failure counts.
    pub(crate) fn fail_later(&self, failure: String) {
        self.0.pending_failure.get_or_init(|| failure);
    }

    pub(crate) fn pending_failure(&self) -> Option<String> {
        self.0.pending_failure.get().cloned()
    }

    /// Why the simulated disk may differ from a real one. A wrong content then proves nothing.
    pub(crate) fn doubt(&self) -> &OnceLock<&'static str> {
        &self.0.doubt
    }

    /// It is set if the system calls of this run are watched.
    #[cfg(target_os = "linux")]
    pub(crate) fn watched(&self) -> &OnceLock<Watched> {
        &self.0.watched
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint(self.0.fingerprint.lock().unwrap_or_else(PoisonError::into_inner).finish())
    }

    /// A step of the recipe that the test never had.
    pub(super) fn unknown_step(&self) -> Option<u64> {
        let last = *self.0.recipe.kept.as_ref()?.last()?;
        (last >= self.0.steps.load(Ordering::Relaxed)).then_some(last)
    }

    pub(super) fn tell(&self, kind: Kind, text: impl Display) {
        match (self.0.audience, kind) {
            (Audience::Person, Kind::Event) => print(text.to_string()),
            (Audience::Person, Kind::Step) => print(format!("-- step {text}")),
            (Audience::Person, Kind::Warning) => print(format!("warning: {text}")),
            (Audience::Person, _) | (Audience::Runner, Kind::Event) => {}
            _ => print(kind.encode(&text.to_string())),
        }
    }

    fn record(&self, words: &[u64], text: fmt::Arguments<'_>) {
        let mut fingerprint = self.0.fingerprint.lock().unwrap_or_else(PoisonError::into_inner);
        words.iter().for_each(|word| fingerprint.word(*word));
        self.tell(Kind::Event, text);
    }
}
