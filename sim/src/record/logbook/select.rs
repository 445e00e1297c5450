//! Chooses the events that a failure shows: those of its focus, with repeats folded, ranked by importance and distance.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::event::Event;
use engine::types::{Incarnation, NodeId};

use super::{Entry, Focus, Kind, Logbook, What, wording};
use crate::facts::Model;
use crate::outcome::report::StoryLine;
use crate::text::seconds;

/// How many lines a failure keeps. The screen shows as many of them as fit, `story.txt` all.
const LINES: usize = 60;
/// Routine events are shown only this close to the moment.
const NOISE_LINES: usize = 3;
/// A kind that occurs more often than this is folded, however important it is.
const FREQUENT: usize = 8;

/// Which events to select.
#[derive(Debug)]
pub(crate) struct Selection<'a> {
    /// What the failure concerns.
    pub focus: &'a Focus,
    /// The moment that matters: the failure, or the last progress before a stall.
    pub moment: Duration,
    /// Whether events about single log entries are of interest.
    pub with_log_events: bool,
    /// The faults, which are not in the logbook.
    pub notes: Vec<Entry>,
}

/// How far from the moment an event is still worth a line, in lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Noise = 1,
    Work = 4,
    /// A change of leader, state or membership. Repeats are not folded across it.
    Turn = 16,
    Fault = 32,
}

/// The lines of a failure, oldest first.
pub(crate) fn select(logbook: &Logbook, model: &Model, selection: Selection<'_>) -> Vec<StoryLine> {
    let Selection { focus, moment, with_log_events, notes } = selection;
    let all = logbook.entries().iter().chain(logbook.log_events().filter(|_| with_log_events));
    let concerned = all.chain(&notes).filter(|entry| focus.concerns(model, entry));
    let mut entries: Vec<(Entry, Reach)> =
        concerned.map(|entry| (entry.clone(), reach(focus, moment, entry))).collect();
    entries.sort_by_key(|(entry, _)| entry.first);
    let after = entries.split_off(entries.partition_point(|(entry, _)| entry.first <= moment));
    // The last event stays by itself: it is often the one that failed, and the one before it shows what changed.
    let last = entries.pop();
    let (mut before, after) = (fold(entries, true), fold(after, false));
    // Before the moment a folded line stands at its last repeat, after it at its first.
    before.sort_by_key(|(entry, _)| entry.last.min(moment));
    before.extend(last);
    let split = before.len();
    let entries: Vec<(Entry, Reach)> = before.into_iter().chain(after).collect();

    let distance = |at: usize| if at < split { split - at } else { at - split + 1 };
    let is_filler = |at: usize| entries[at].1 == Reach::Noise && distance(at) > NOISE_LINES;
    let mut ranked: Vec<usize> = (0..entries.len()).filter(|at| !is_filler(*at)).collect();
    ranked.sort_by_key(|at| ((distance(*at) - 1) * 64 / entries[*at].1 as usize, distance(*at)));
    let mut kept: Vec<(usize, usize)> = ranked.into_iter().take(LINES).enumerate().collect();
    kept.sort_by_key(|(_, at)| *at);
    let line = |(rank, at): (usize, usize)| {
        let entry = &entries[at].0;
        let (shown, other, word) =
            if entry.last <= moment { (entry.last, entry.first, "since") } else { (entry.first, entry.last, "until") };
        let (shown, other) = (shown.as_millis() as u64, other.as_millis() as u64);
        let repeats = match entry.count {
            1 => String::new(),
            count if shown == other => format!(" ({count} times)"),
            count => format!(" ({count} times {word} {})", seconds(other)),
        };
        // The fields belong to the repeat whose time is shown.
        let what = entry.opening.as_deref().filter(|_| entry.last > moment).unwrap_or(&entry.what);
        let text = match what {
            What::Event(event) => format!("{}{repeats} {}", event.name(), wording::brief(event, model)),
            What::Note(_, text) => format!("{text}{repeats}"),
        };
        StoryLine { at_ms: shown, node: entry.node, text: text.trim_end().to_string(), weight: (LINES - rank) as u8 }
    };
    kept.into_iter().map(line).collect()
}

/// Merges repeats. Before the moment none is merged across a turn, so that the order of causes stays visible.
fn fold(entries: Vec<(Entry, Reach)>, is_before: bool) -> Vec<(Entry, Reach)> {
    let kinds: Vec<Kind> = entries.iter().map(|(entry, _)| entry.kind()).collect();
    let mut counts: BTreeMap<&Kind, usize> = BTreeMap::new();
    kinds.iter().for_each(|kind| *counts.entry(kind).or_default() += 1);
    let mut folded: Vec<(Entry, Reach)> = Vec::new();
    let mut open: BTreeMap<&Kind, usize> = BTreeMap::new();
    for ((entry, reach), kind) in entries.into_iter().zip(&kinds) {
        // After the moment, repeats of a rare turn or fault are not merged, because the second one may be the one that
        // matters.
        let is_rare_turn = reach >= Reach::Turn && counts[kind] <= FREQUENT;
        if let Some(at) = open.get(kind).filter(|_| is_before || !is_rare_turn) {
            folded[*at].0.absorb(entry);
            continue;
        }
        if is_before && is_rare_turn {
            open.clear();
        }
        open.insert(kind, folded.len());
        folded.push((entry, reach));
    }
    folded
}

fn reach(focus: &Focus, moment: Duration, entry: &Entry) -> Reach {
    let event = match &entry.what {
        What::Note("down", _) => return Reach::Fault,
        What::Note("fault", _) => return Reach::Turn,
        What::Note("calm" | "answer" | "held" | "one of many faults", _) => return Reach::Work,
        What::Note(..) => return Reach::Noise,
        What::Event(event) => event,
    };
    let is_about_a_view = !focus.views.is_empty();
    let is_elsewhere = !focus.nodes.is_empty() && !focus.nodes.contains(&NodeId(entry.node));
    let work_if = |matters: bool| if matters { Reach::Work } else { Reach::Noise };
    match event {
        Event::NodeStarted { incarnation: Incarnation(1) }
        | Event::FlushStarted { .. }
        | Event::CompactionStarted { .. }
        | Event::BufferFlush { .. }
        | Event::PeerConnected { .. }
        | Event::PeerLost { .. }
        | Event::LogOpened { torn_bytes: 0, rotten: 0, .. }
        | Event::BatchAcknowledged { .. }
        | Event::FollowerRead { .. }
        | Event::IndexUsed { .. }
        | Event::VersionSwapped { .. }
        | Event::PageRead { .. }
        | Event::ViewWritten { .. }
        | Event::IndexDiffers { .. }
        | Event::Appended { .. }
        | Event::Committed { .. }
        | Event::ManifestCheckpointed { .. }
        | Event::SegmentCreated { .. }
        | Event::SegmentsTrimmed { .. }
        | Event::SegmentRemoved { .. }
        | Event::EntriesCopied { .. }
        | Event::LogForgotten { .. }
        | Event::MembershipEffective { .. } => Reach::Noise,
        Event::FlushFinished { .. }
        | Event::CompactionFinished { .. }
        | Event::ReplicaOpened { .. }
        | Event::Purged { .. }
        | Event::Durable { .. }
        | Event::Applied { .. }
        | Event::VoteSaved { .. }
        | Event::ManifestEdited { .. } => work_if(!is_about_a_view && !is_elsewhere),
        Event::BatchSent { .. } | Event::BatchAbsorbed { .. } => work_if(is_about_a_view),
        Event::RoundStarted { .. } | Event::LegLive { .. } | Event::FillResumed { .. } if !is_about_a_view => {
            Reach::Noise
        }
        Event::RouteRefreshed { .. } => work_if(entry.last > moment),
        Event::NodeStarted { .. } | Event::LogOpened { .. } if is_elsewhere => Reach::Work,
        Event::WriteProposed { .. }
        | Event::WriteAnswered { .. }
        | Event::WriteRepeated { .. }
        | Event::ReplicaCreated { .. }
        | Event::ProcedureStep { .. }
        | Event::IndexBackfilled { .. }
        | Event::UniqueChecked { .. }
        | Event::DuplicateRefused { .. }
        | Event::WriteStalled { .. }
        | Event::WriteResumed { .. }
        | Event::WritesSlowed { .. }
        | Event::WriteConflict { .. }
        | Event::RowsLocked { .. }
        | Event::ViewReady { .. } => Reach::Work,
        Event::FillPageRead { .. } | Event::CutStep { .. } | Event::ScrubFinished { failed: 0, .. } => Reach::Noise,
        Event::BatchResent { .. }
        | Event::BatchRepeated { .. }
        | Event::ViewGated { .. }
        | Event::CutTaken { .. }
        | Event::FilesSurveyed { .. }
        | Event::SinkSending { .. }
        | Event::SinkAcknowledged { .. } => Reach::Work,
        _ => Reach::Turn,
    }
}
