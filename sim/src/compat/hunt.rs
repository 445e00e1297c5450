//! The released way to run a hunt.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::sweep::Sweep;
use super::working;
use crate::hunt::corpus::store::Store;
use crate::hunt::library::Library;
use crate::hunt::schedule::Source;
use crate::hunt::{Hunt, Settings, Start};
use crate::report::summary::Done;

/// What a hunt reports while it runs.
#[derive(Debug)]
pub enum News {
    /// A run has ended. A vacuous one counts as passed.
    Ran {
        /// Its source.
        source: Source,
        /// The faults that an exploration or a variation added.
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

impl From<working::News> for News {
    fn from(news: working::News) -> News {
        match news {
            working::News::Ran { source, faults, done } => News::Ran { source, faults, done: Box::new(done.convert()) },
            working::News::CutOff { after, replay } => News::CutOff { after, replay },
        }
    }
}

impl<'a> Hunt<'a> {
    /// A hunt whose time starts with its first run. It starts from the shipped corpus.
    pub fn new(sweep: &'a Sweep<'a>, settings: Settings, stop: &'a AtomicBool) -> Hunt<'a> {
        let sweep = sweep.full();
        let library = Library::of_scenarios(&sweep.scenarios);
        let (_, corpus) = Store::open(&[], &|name| library.has(name)).expect("a test reads the shipped corpus");
        Hunt::starting_from(Start { library, corpus, ..Start::default() }, sweep, settings, stop)
    }

    /// Runs until the time is over, no source has a run left, or `stop` is set. `hear` is called on this thread.
    pub fn run(&self, mut hear: impl FnMut(News)) -> Result<(), String> {
        self.search(|news| hear(news.into()))
    }
}
