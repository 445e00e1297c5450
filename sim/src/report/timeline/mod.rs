//! What happened in a run as a picture, for whoever looks for the cause of a failed seed: `timeline.html`, one page that
//! needs nothing else, and `trace.json` for Perfetto (<https://ui.perfetto.dev>) or Chrome's `about:tracing`.
//!
//! 1. [`recorded`] reads the recorded `events`, line by line and twice: first to count them.
//! 2. [`tracks`] makes bars and marks of them, on a track for each region, view, client, and region of a node.
//! 3. [`fills`] adds the progress of each fill from the report.
//! 4. [`page`] and [`perfetto`] write them down. The page also marks the failure's history, and draws [`why`] if
//!    `sim why` has sampled the run. Its scripts are in `scripts/`.
//!
//! Nothing here knows the events that there are, but for leadership and the rounds of a fill. What an event is about is said
//! by its fields (`region=`, `replica=`, `client=`); what lasts is two events whose names go together (`FlushStarted` and
//! `FlushFinished`, `pause.begins` and `pause.ends`). So a new event or fault is in the picture without a change here.

mod fills;
mod names;
mod page;
mod perfetto;
pub(crate) mod recorded;
mod tracks;
mod why;

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use super::directory::{EVENTS, Repro, read_run};
use super::faults::describe;
use super::index::INDEX;
use crate::outcome::injected::InjectedFault;
use crate::outcome::report::Report;

/// The page, beside the recorded events.
pub(crate) const TIMELINE: &str = "timeline.html";
/// The trace for Perfetto.
pub(crate) const TRACE: &str = "trace.json";

/// What is drawn of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Timeline {
    /// Events that were recorded.
    pub events: u64,
    /// The end of the run, in microseconds as all times here.
    pub end: u64,
    /// The kinds of events, by name.
    pub kinds: Vec<Kind>,
    /// From top to bottom.
    pub groups: Vec<Group>,
}

/// All events of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Kind {
    /// The name.
    pub name: String,
    /// How many there were.
    pub count: u64,
    /// How many are shown one by one: the last ones. The others are only counted, by moment.
    pub shown: u64,
}

/// Tracks that belong together: those of a node, all regions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Group {
    /// `run`, `clients`, `regions`, `views`, `n1`.
    pub name: String,
    /// From top to bottom.
    pub tracks: Vec<Track>,
}

/// What happened to one thing, in order of time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Track {
    /// What it is about: `flights/0`.
    pub name: String,
    /// What lasted.
    pub bars: Vec<Bar>,
    /// What only happened.
    pub marks: Vec<Mark>,
    /// How many events are not shown one by one, by slice of the run: there are [`SLICES`].
    pub busy: Vec<(u64, u64)>,
    /// The progress of the fills on this track. A view that is created again has a second one.
    pub curves: Vec<Curve>,
}

/// The rows that a fill has stored, over time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Curve {
    /// Each time at which the number changed, with the number.
    pub points: Vec<(u64, u64)>,
    /// The rows that the source had when the fill began.
    pub rows: u64,
    /// When the fill or the run ended.
    pub end: u64,
    /// Whether the fill ended.
    pub is_done: bool,
    /// Its interruptions and resume points, in order.
    pub turns: Vec<Turn>,
}

/// A fill was interrupted or resumed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Turn {
    /// When.
    pub at: u64,
    /// The leader that stopped or resumed.
    pub node: u64,
    /// The rows that were stored then.
    pub rows: u64,
    /// Whether it was resumed.
    pub is_resume: bool,
    /// In a few words.
    pub label: String,
    /// All that is known.
    pub text: String,
}

/// The recorded event that an item shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    /// Its line in the file of events, from 1, as in `--until "event N"`.
    pub event: u64,
    /// Its node. 0 is the simulator.
    pub node: u64,
}

/// Something that lasted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bar {
    /// When it began.
    pub from: u64,
    /// When it ended, or the run did.
    pub to: u64,
    /// The event that began it.
    pub origin: Origin,
    /// The line of the event that ended it, if it has such an event.
    pub end_event: Option<u64>,
    /// Bars of one layer do not overlap.
    pub layer: u64,
    /// Index of its kind: of the event that began it.
    pub kind: usize,
    /// What it says of itself, and by what it has its colour.
    pub tone: Tone,
    /// In a word or two.
    pub label: String,
    /// All that is known.
    pub text: String,
}

/// What a bar is, as far as the picture tells it by colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Work, a statement.
    Plain,
    /// A fault is on, or it ended badly.
    Bad,
    /// This node leads.
    Leader(u64),
    /// This round of a fill.
    Round(u64),
    /// A view follows what is written.
    Live,
}

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// When.
    pub at: u64,
    /// Its event.
    pub origin: Origin,
    /// Index of its kind.
    pub kind: usize,
    /// All that is known.
    pub text: String,
}

/// Into so many slices a run is cut to count what is not shown one by one.
pub(crate) const SLICES: u64 = 1_000;

/// Draws the run whose events were recorded in `directory`; without recorded events there is nothing to draw.
pub fn draw(directory: &Path, repro: &Repro) -> Result<(), String> {
    let events = directory.join(EVENTS);
    if !events.is_file() {
        return Ok(());
    }
    let mut timeline = tracks::read(&events, &repro.report.tables, repro.report.virtual_ms * 1000)?;
    fills::add(&mut timeline, &repro.report);
    name_faults(&mut timeline, &repro.report);
    let why = why::Why::read(directory, &repro.report.fingerprint)?;
    let write = |name: &str, write: &dyn Fn(&mut dyn Write) -> std::io::Result<()>| {
        let path = directory.join(name);
        let failed = |err: std::io::Error| format!("{} cannot be written: {err}", path.display());
        let mut file = BufWriter::new(File::create(&path).map_err(failed)?);
        write(&mut file).and_then(|()| file.flush()).map_err(failed)
    };
    write(TIMELINE, &|to| page::write(&timeline, repro, why.as_ref(), has_report(directory), to))?;
    write(TRACE, &|to| perfetto::write(&timeline, repro, to))
}

/// Whether the folder above `directory` has the page of a sweep. A running sweep writes that page at its end.
fn has_report(directory: &Path) -> bool {
    let sweep = directory.join("..");
    sweep.join(INDEX).is_file() || read_run(&sweep).is_some_and(|run| run.summary.is_none())
}

/// The recorded text of a fault says `leader of it`; the report knows which region and node that was.
fn name_faults(timeline: &mut Timeline, report: &Report) {
    let tracks = timeline.groups.iter_mut().filter(|group| group.name == "run").flat_map(|group| &mut group.tracks);
    for track in tracks.filter(|track| track.name == "faults" && !report.faults.is_empty()) {
        let kind = track.marks.first().map_or(0, |mark| mark.kind);
        let mark = |fault: &InjectedFault| {
            let origin = Origin { event: fault.events_after.clamp(1, timeline.events.max(1)), node: 0 };
            Mark { at: fault.at_us, origin, kind, text: describe(fault, report) }
        };
        track.marks = report.faults.iter().filter(|fault| fault.hit).map(mark).collect();
        track.marks.sort_by_key(|mark| mark.at);
    }
}

/// JSON that may stand inside a `<script>` of a page: nothing in it can end the element or begin a comment.
pub(crate) fn in_a_page(json: &str) -> String {
    // Outside of strings JSON has none of them.
    json.replace('<', "\\u003c").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_in_a_page_cannot_end_its_element() {
        let text = "</script><!-- \u{2028}\\";
        let json = in_a_page(&serde_json::to_string(text).unwrap());
        assert!(!json.contains('<') && !json.contains('\u{2028}'), "{json}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
