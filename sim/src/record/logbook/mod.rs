//! The events of a run, kept so that a failure can show the ones that concern it.
//!
//! The logbook stores events as values and formats nothing, so a passing run pays one clone for each. After a failure, [`Focus`] reads
//! from the evidence which regions, views and nodes are concerned, [`select`] folds and ranks their events, and [`wording`] prints them.

mod focus;
mod messages;
mod names;
mod select;
pub(crate) mod wording;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use engine::event::Event;
use engine::types::RegionId;

pub(crate) use focus::{Focus, mentions};
pub(crate) use messages::{region_of, trace_network};
pub(crate) use names::{Names, with_region_ids};
pub(crate) use select::{Selection, select};

use crate::facts::{Input, Model};

/// A longer logbook folds its older repeats.
const FOLD_ABOVE: usize = 20_000;
/// How many of the latest events about single log entries are kept.
const LOG_EVENTS: usize = 200;
/// How many characters of a statement are kept.
const STATEMENT_CHARS: usize = 200;

/// The events and statements that a failure can show.
#[derive(Debug, Default)]
pub(crate) struct Logbook {
    /// Empty unless the run is recorded.
    pub(crate) names: Names,
    entries: Vec<Entry>,
    /// The length after the last folding.
    folded: usize,
    log_events: VecDeque<Entry>,
    /// The last event of each kind that is too frequent or too large to keep.
    latest: BTreeMap<&'static str, Entry>,
    /// The open statements, and those that have just failed.
    statements: BTreeMap<u64, Statement>,
    /// The run has failed: later events are consequences.
    is_closed: bool,
}

/// One event, or several of the same kind.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// When the first one happened.
    pub first: Duration,
    /// When the last one happened.
    pub last: Duration,
    /// How many there were.
    pub count: u64,
    /// The node; 0 is the harness.
    pub node: u64,
    /// The last one.
    pub what: What,
    /// The first one, if there were several.
    opening: Option<Box<What>>,
}

/// What an [`Entry`] records.
#[derive(Clone, Debug)]
pub(crate) enum What {
    /// An event of the engine.
    Event(Event),
    /// Something that the harness did or saw, with its kind.
    Note(&'static str, String),
}

impl What {
    /// None for a note.
    pub(crate) fn event(&self) -> Option<&Event> {
        match self {
            What::Event(event) => Some(event),
            What::Note(..) => None,
        }
    }
}

/// A statement of a client.
#[derive(Clone, Debug)]
pub(crate) struct Statement {
    /// Who sent it.
    pub client: String,
    /// Its beginning.
    pub text: String,
    /// When it was sent.
    pub sent: Duration,
    /// When it returned an error.
    pub failed: Option<Duration>,
}

impl Logbook {
    /// Records an input that `model` has received.
    pub(crate) fn receive(&mut self, at: Duration, input: Input<'_>, model: &Model) {
        let node = input.node();
        match input {
            _ if self.is_closed => {}
            Input::Event(_, event) => self.keep(at, node.0, event, model),
            Input::Crash { power: true, .. } => self.note(at, node.0, "down", &format!("{node} lost power")),
            // After a clean stop, the simulator kills the node's process only to remove it. That is no crash.
            Input::Crash { .. } if model.nodes.has_stopped(node) => {
                self.note(at, node.0, "down", &format!("{node} exited"))
            }
            Input::Crash { power: false, .. } => self.note(at, node.0, "down", &format!("{node} crashed")),
            _ => {}
        }
    }

    /// The text of an event in the `events` file. `model` has not received it yet.
    pub(crate) fn text_of(&self, event: &Event, model: &Model) -> String {
        self.names.learn(event, model);
        let version = version_of_view(model, event).filter(|version| *version > 1);
        let fields = wording::fields(event, model) + &version.map(|it| format!(" version={it}")).unwrap_or_default();
        self.names.named(&fields)
    }

    fn keep(&mut self, at: Duration, node: u64, event: &Event, model: &Model) {
        let entry = || Entry::new(at, node, What::Event(event.clone()));
        match event {
            Event::Appended { .. }
            | Event::Durable { .. }
            | Event::Committed { .. }
            | Event::Applied { .. }
            | Event::VoteSaved { .. }
            | Event::WriteProposed { .. }
            | Event::WriteAnswered { .. }
            | Event::ManifestEdited { .. }
            | Event::SegmentCreated { .. }
            | Event::SegmentsTrimmed { .. }
            | Event::SegmentRemoved { .. }
            | Event::EntriesCopied { .. }
            | Event::LogForgotten { .. }
            | Event::ManifestCheckpointed { .. } => {
                if self.log_events.len() == LOG_EVENTS {
                    self.log_events.pop_front();
                }
                self.log_events.push_back(entry());
            }
            Event::VersionSwapped { .. }
            | Event::PageRead { .. }
            | Event::FillPageRead { .. }
            | Event::ViewWritten { .. }
            | Event::IndexDiffers { .. } => _ = self.latest.insert(event.name(), entry()),
            _ if is_echo(model, event) => {}
            _ => self.push(entry()),
        }
    }

    /// Records something that the harness did or saw. Faults and their targets are left to the report's list of faults.
    pub(crate) fn note(&mut self, at: Duration, node: u64, kind: &'static str, text: &str) {
        if !self.is_closed && !matches!(kind, "fault" | "decided") {
            self.push(Entry::new(at, node, What::Note(kind, text.to_string())));
        }
    }

    /// Records that `client` sent its statement `number`.
    pub(crate) fn sent(&mut self, at: Duration, number: u64, client: &str, text: &str) {
        self.statements.retain(|_, statement| statement.failed.is_none() || statement.client != client);
        let end = text.char_indices().nth(STATEMENT_CHARS).map_or(text.len(), |(end, _)| end);
        let text = format!("{}{}", &text[..end], if end < text.len() { " .." } else { "" });
        self.statements.insert(number, Statement { client: client.to_string(), text, sent: at, failed: None });
    }

    /// Records that the statement `number` returned.
    pub(crate) fn returned(&mut self, at: Duration, number: u64, is_error: bool) {
        match self.statements.get_mut(&number) {
            Some(statement) if is_error => statement.failed = Some(at),
            _ => drop(self.statements.remove(&number)),
        }
    }

    /// Stops recording.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// All entries but those about single log entries, oldest first.
    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The last event of each frequent kind. The latest ones about single log entries and manifest edits follow, oldest first.
    pub(crate) fn log_events(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.latest.values().chain(&self.log_events)
    }

    /// The statements that are open at `at`, or have failed within the millisecond before it. The oldest is first.
    pub(crate) fn open_statements(&self, at: Duration) -> impl Iterator<Item = &Statement> {
        let is_open = move |failed: Duration| failed + Duration::from_millis(1) >= at;
        self.statements.values().filter(move |statement| statement.failed.is_none_or(is_open))
    }

    fn push(&mut self, entry: Entry) {
        self.entries.push(entry);
        if self.entries.len() > FOLD_ABOVE.max(2 * self.folded) {
            self.fold_older_half();
        }
    }

    /// Bounds the memory of a long run. Repeats are merged only within a 64th of the run, and keep their count and their times.
    fn fold_older_half(&mut self) {
        let newer = self.entries.split_off(self.entries.len() / 2);
        let grain = newer.last().map_or(Duration::ZERO, |entry| entry.last / 64);
        let mut latest: BTreeMap<Kind, usize> = BTreeMap::new();
        for entry in std::mem::take(&mut self.entries) {
            let kind = entry.kind();
            match latest.get(&kind).map(|at| &mut self.entries[*at]) {
                Some(earlier) if entry.last <= earlier.first + grain => earlier.absorb(entry),
                _ => {
                    latest.insert(kind, self.entries.len());
                    self.entries.push(entry);
                }
            }
        }
        self.entries.extend(newer);
        self.folded = self.entries.len();
    }
}

/// Entries of one kind are repeats of each other: the node, the name, the region, and the peer, view or text.
type Kind = (u64, &'static str, Option<RegionId>, u64, String);

impl Entry {
    /// A single event.
    pub(crate) fn new(at: Duration, node: u64, what: What) -> Entry {
        Entry { first: at, last: at, count: 1, node, what, opening: None }
    }

    fn kind(&self) -> Kind {
        let event = match &self.what {
            What::Note(kind, text) => return (self.node, kind, None, 0, text.clone()),
            What::Event(event) => event,
        };
        let other = match event {
            Event::BatchAbsorbed { feeder, .. } | Event::BatchRefused { feeder, .. } => feeder.0,
            Event::BatchSent { destination, .. } | Event::BatchAcknowledged { destination, .. } => destination.0,
            Event::PeerConnected { peer } | Event::PeerLost { peer, .. } => peer.0,
            Event::IndexBackfilled { index, .. } | Event::IndexComplete { index, .. } => index.0.into(),
            Event::BatchResent { destination, .. } => destination.0,
            Event::BatchRepeated { source, .. } => source.feeder.0,
            Event::ViewGated { is_closed, .. } => u64::from(*is_closed),
            Event::CutStep { step: text, .. } | Event::FileRewritten { file: text } => {
                return (self.node, event.name(), event.region(), 0, text.clone());
            }
            // A procedure that is retried has a new id each time.
            Event::ProcedureStep { kind, step, .. } => {
                return (self.node, event.name(), None, 0, format!("{kind} {step}"));
            }
            event if event.region().is_none() => event.replica().map_or(0, |replica| replica.0),
            _ => 0,
        };
        (self.node, event.name(), event.region(), other, view_of(event).unwrap_or_default().to_string())
    }

    fn absorb(&mut self, later: Entry) {
        let earlier = std::mem::replace(&mut self.what, later.what);
        self.opening.get_or_insert_with(|| Box::new(earlier));
        (self.last, self.count) = (later.last, self.count + later.count);
    }
}

/// Whether another replica has already reported this result of a log entry, or this replica has before its restart.
fn is_echo(model: &Model, event: &Event) -> bool {
    match event {
        Event::RoundStarted { region, replica, .. }
        | Event::LegLive { region, replica, .. }
        | Event::LegFailed { region, replica, .. }
        | Event::FillResumed { region, replica, .. }
        | Event::BatchAbsorbed { region, replica, .. }
        | Event::BatchDeferred { region, replica, .. }
        | Event::BacklogSettled { region, replica, .. }
        | Event::ViewErrors { region, replica, .. }
        | Event::IndexBackfilled { region, replica, .. }
        | Event::UniqueChecked { region, replica, .. }
        | Event::SplitStep { region, replica, .. }
        | Event::DuplicateFound { region, replica, .. }
        | Event::IndexComplete { region, replica, .. } => {
            let is_first = model.log.fresh(*region).is_some_and(|entry| entry.replica == *replica);
            !is_first && model.log.last(*region).is_some()
        }
        // The engine reports this one before it reports the entry as applied.
        Event::BatchRefused { region, replica, .. } => {
            model.log.last_index(*region) > model.replicas.get(*replica).applied.map(|entry| entry.index)
        }
        _ => false,
    }
}

/// Which of the views with its name the event is about, from 1. A successor has the name of the view that it replaces.
fn version_of_view(model: &Model, event: &Event) -> Option<usize> {
    let name = event.field("view")?;
    let own = match event {
        Event::BatchSent { destination, .. } | Event::BatchAcknowledged { destination, .. } => destination.table().0,
        // Only the newest one is being filled.
        _ => u32::MAX,
    };
    Some(model.names().range(..=own).filter(|(_, other)| **other == name).count())
}

/// The region of an event, also if the event names only a replica.
pub(crate) fn region_of_event(model: &Model, event: &Event) -> Option<RegionId> {
    event.region().or_else(|| model.replicas.get(event.replica()?).region)
}

/// The view that an event of a source region is about.
pub(crate) fn view_of(event: &Event) -> Option<&str> {
    match event {
        Event::RoundStarted { view, .. }
        | Event::LegLive { view, .. }
        | Event::FillResumed { view, .. }
        | Event::LegFailed { view, .. }
        | Event::BatchSent { view, .. }
        | Event::BatchAcknowledged { view, .. } => Some(view),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
