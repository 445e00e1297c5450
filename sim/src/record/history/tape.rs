//! The events, pages and crashes of a recorded run, each with the line of the engine that reported it.

use std::panic::Location;
use std::time::Duration;

use engine::event::{Event, PageReader};
use engine::types::{LogId, NodeId, Position, RegionId, Sequence};

use crate::facts::Input;
use crate::facts::rows::Row;
use crate::oracle::Violation;
use crate::outcome::item::Item;
use crate::trace::Trace;

pub(crate) type CallSite = &'static Location<'static>;

/// All that a history may need. The wrong item is not known until the run fails, so nothing is selected here.
pub(crate) struct Tape {
    trace: Trace,
    pub(super) moments: Vec<Moment>,
    /// The call site of the next event or page.
    pub(crate) site: Option<CallSite>,
    /// Whether the latest input is the last moment.
    is_current: bool,
    pub(super) failed: Option<Failed>,
    /// The item that the run was asked to watch.
    pub(crate) watched: Option<Item>,
    /// What the watch has read, each after the moment with this index.
    pub(super) probes: Vec<(usize, Probed)>,
}

pub(super) struct Moment {
    /// Its line in the file `events`.
    pub event: u64,
    pub at: Duration,
    pub node: NodeId,
    pub site: Option<CallSite>,
    pub what: What,
}

pub(super) enum What {
    Event(Event),
    Page(Page),
    Crash { power: bool },
}

/// As [`engine::event::FillPage`].
pub(super) struct Page {
    pub region: RegionId,
    pub reader: PageReader,
    pub after: Option<Position>,
    pub next: Option<Position>,
    pub rows: u64,
}

/// Where the run failed.
#[derive(Clone, Copy)]
pub(super) struct Failed {
    /// The number of moments up to there.
    pub moments: usize,
    /// Whether the latest input was the last of them.
    pub is_at_last_moment: bool,
    pub event: u64,
    pub at: Duration,
}

/// What a watch has found after an event.
pub(crate) enum Probed {
    /// The row at each sequence that could be read, in the columns of this version of the schema.
    Row { version: u64, reads: Vec<(Sequence, Option<Row>)> },
    /// The first promise that a power loss could break.
    Disk(Option<Violation>),
}

impl Tape {
    pub(crate) fn new(trace: Trace) -> Tape {
        Tape {
            trace,
            moments: Vec::new(),
            site: None,
            is_current: false,
            failed: None,
            watched: None,
            probes: Vec::new(),
        }
    }

    /// Records an input that the trace has.
    pub(crate) fn receive(&mut self, at: Duration, input: Input<'_>) {
        let (site, what) = match input {
            Input::Event(_, event) => (self.site.take(), is_kept(event).then(|| What::Event(event.clone()))),
            Input::FillPage(_, page) => {
                let (after, next) = (page.after.cloned(), page.next.cloned());
                let page = Page { region: page.region, reader: page.reader, after, next, rows: page.rows };
                (self.site.take(), Some(What::Page(page)))
            }
            Input::Crash { power, .. } => (None, Some(What::Crash { power })),
            _ => (None, None),
        };
        self.is_current = what.is_some();
        if let Some(what) = what {
            // The event of a page follows the page.
            let event = self.trace.events() + u64::from(matches!(what, What::Page(_)));
            self.moments.push(Moment { event, at, node: input.node(), site, what });
        }
    }

    /// Records what the watch has found after the last event.
    pub(crate) fn probed(&mut self, probed: Probed) {
        self.probes.extend(self.moments.len().checked_sub(1).map(|moment| (moment, probed)));
    }

    /// An oracle has failed the run.
    pub(crate) fn fail(&mut self, at: Duration) {
        self.failed = Some(Failed { is_at_last_moment: self.is_current, at, ..self.end() });
    }

    /// The oracle's failure, or else the end of the run.
    pub(super) fn end(&self) -> Failed {
        let (moments, event, at) = (self.moments.len(), self.trace.events(), self.trace.last());
        self.failed.unwrap_or(Failed { moments, is_at_last_moment: false, event, at })
    }
}

impl Moment {
    pub(super) fn event(&self) -> Option<&Event> {
        if let What::Event(event) = &self.what { Some(event) } else { None }
    }

    pub(super) fn page(&self) -> Option<&Page> {
        if let What::Page(page) = &self.what { Some(page) } else { None }
    }
}

/// The last log entry that the event is about.
pub(super) fn entry_of(event: &Event) -> Option<LogId> {
    match *event {
        Event::Applied { log_id, .. } => Some(log_id),
        Event::Appended { ref entries, .. } => entries.last().map(|(id, _)| *id),
        Event::Durable { upto, .. }
        | Event::Committed { upto, .. }
        | Event::Purged { upto, .. }
        | Event::FlushStarted { upto, .. }
        | Event::FlushFinished { upto, .. } => Some(upto),
        Event::SnapshotInstalled { last, .. } | Event::ReplicaMended { last, .. } => Some(last),
        Event::Truncated { last, .. } | Event::ReplicaOpened { flushed: last, .. } => last,
        Event::LogReverted { missing, .. } => Some(missing),
        _ => None,
    }
}

/// False for an event that changes no stored state, or that repeats what its entry or its page says.
fn is_kept(event: &Event) -> bool {
    !matches!(
        event,
        Event::PageRead { .. }
            | Event::FillPageRead { .. }
            | Event::IndexUsed { .. }
            | Event::WriteProposed { .. }
            | Event::WriteAnswered { .. }
            | Event::RouteRefreshed { .. }
            | Event::CutStep { .. }
            | Event::BufferFlush { .. }
            | Event::ViewWritten { .. }
            | Event::BatchAbsorbed { .. }
            | Event::BatchRefused { .. }
            | Event::BatchAcknowledged { .. }
            | Event::IndexBackfilled { .. }
            | Event::RoundStarted { .. }
            | Event::FillResumed { .. }
            | Event::LegLive { .. }
    )
}
