//! The page: `page.html` with its styles, its scripts and the run in it.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde_json::{Value, json};

use super::names::{group_title, lane_title};
use super::why::Why;
use super::{Curve, SLICES, Timeline, Tone, Track, Turn, in_a_page};
use crate::outcome::Outcome;
use crate::outcome::report::Failure;
use crate::report::directory::Repro;
use crate::report::events::shown;
use crate::report::faults;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
/// The scripts share one scope. While one is loaded, it may use only those before it. Its functions may use all.
const SCRIPT: &str = concat!(
    include_str!("scripts/text.js"),
    include_str!("../replay.js"),
    include_str!("scripts/run.js"),
    include_str!("scripts/canvas.js"),
    include_str!("scripts/folds.js"),
    include_str!("scripts/view.js"),
    include_str!("scripts/axis.js"),
    include_str!("scripts/fills.js"),
    include_str!("scripts/why.js"),
    include_str!("scripts/lanes.js"),
    include_str!("scripts/plot.js"),
    include_str!("scripts/history.js"),
    include_str!("scripts/overview.js"),
    include_str!("scripts/search.js"),
    include_str!("scripts/list.js"),
    include_str!("scripts/address.js"),
    include_str!("scripts/header.js"),
    include_str!("scripts/filters.js"),
    include_str!("scripts/pointer.js"),
    include_str!("scripts/keys.js"),
    include_str!("scripts/main.js"),
);
/// A failure opens on the time span of this many of its events, within these bounds in microseconds.
const OPENING_EVENTS: usize = 8;
const OPENING_SPAN: (u64, u64) = (100_000, 5_000_000);
/// What stands in the page where the run goes.
const HERE: &str = "{{run}}";

/// Texts that are told once, however often they are there.
#[derive(Default)]
struct Texts<'a> {
    all: Vec<&'a str>,
    known: BTreeMap<&'a str, usize>,
}

/// Writes the page of the run. With `has_report`, it links the page of its sweep.
pub(super) fn write(
    timeline: &Timeline,
    repro: &Repro,
    why: Option<&Why>,
    has_report: bool,
    to: &mut dyn Write,
) -> io::Result<()> {
    let page = PAGE.replacen("{{style}}", STYLE, 1).replacen("{{script}}", SCRIPT, 1);
    let (before, after) = page.split_once(HERE).unwrap_or((&page, ""));
    to.write_all(before.as_bytes())?;
    to.write_all(in_a_page(&data(timeline, repro, why, has_report).to_string()).as_bytes())?;
    to.write_all(after.as_bytes())
}

/// The run, as the page reads it. Times count from the one before.
fn data(timeline: &Timeline, repro: &Repro, why: Option<&Why>, has_report: bool) -> Value {
    let mut texts = Texts::default();
    let groups: Vec<Value> = timeline
        .groups
        .iter()
        .map(|group| {
            let tracks: Vec<Value> = group.tracks.iter().map(|track| texts.track(&group.name, track)).collect();
            json!({ "name": group.name, "title": group_title(&group.name), "tracks": tracks })
        })
        .collect();
    let kinds: Vec<Value> = timeline.kinds.iter().map(|kind| json!([kind.name, kind.count, kind.shown])).collect();
    let report = &repro.report;
    let failure = report.failure.as_ref().filter(|_| report.outcome != Outcome::Pass);
    json!({
        "scenario": repro.scenario,
        "seed": repro.seed,
        "cell": repro.cell,
        "outcome": report.outcome,
        "stopped_ms": (report.stopped && report.outcome == Outcome::Pass).then_some(report.virtual_ms),
        "has_report": has_report,
        "signature": report.signature,
        "failure": failure.map(|failure| failure_data(failure, why, timeline.end)),
        "faults": faults::lines(report, usize::MAX),
        "why": why,
        "replay": repro.command,
        "build": repro.build,
        "commit": repro.commit,
        "events": timeline.events,
        "end": timeline.end,
        "slices": SLICES,
        "kinds": kinds,
        "groups": groups,
        "texts": texts.all,
    })
}

fn failure_data(failure: &Failure, why: Option<&Why>, end: u64) -> Value {
    // Reports have milliseconds, and a run ends with its failure.
    let at = failure.at_ms.map_or(end, |ms| (ms * 1000 + 999).min(end.max(ms * 1000)));
    let moment = failure.stall.as_ref().map_or(at, |stall| stall.since_ms * 1000);
    let times = shown(&failure.around, OPENING_EVENTS).into_iter().map(|line| line.at_ms * 1000);
    let reach = times.map(|time| time.abs_diff(moment)).max().unwrap_or_default().clamp(OPENING_SPAN.0, OPENING_SPAN.1);
    let (mut from, mut to) = (moment.saturating_sub(reach), (moment + reach).min(at));
    if let Some(window) = why.and_then(|why| why.window) {
        (from, to) = (from.min(window.from_us), to.max(window.to_us));
    }
    json!({
        "oracle": failure.oracle,
        "what": failure.what,
        "at": at,
        "evidence": failure.evidence,
        "about": failure.about,
        "stall": failure.stall,
        "history": failure.history,
        "span": [from, to],
    })
}

fn curve_data(curve: &Curve) -> Value {
    let turn = |Turn { at, node, rows, is_resume, label, text }: &Turn| json!({ "at": at, "node": node, "rows": rows, "resume": is_resume, "label": label, "text": text });
    let turns: Vec<Value> = curve.turns.iter().map(turn).collect();
    json!({ "points": curve.points, "rows": curve.rows, "end": curve.end, "done": curve.is_done, "turns": turns })
}

impl<'a> Texts<'a> {
    fn number(&mut self, text: &'a str) -> usize {
        let next = self.all.len();
        let number = *self.known.entry(text).or_insert(next);
        if number == next {
            self.all.push(text);
        }
        number
    }

    /// A mark is `time, event, node, kind, text`. A bar also has `length, layer, tone, label, end_event`. They follow each
    /// other in one array.
    fn track(&mut self, group: &str, track: &'a Track) -> Value {
        let (mut bars, mut marks) = (Vec::new(), Vec::new());
        let mut last = 0;
        for bar in &track.bars {
            let (label, text) = (self.number(&bar.label), self.number(&bar.text));
            let start = [bar.from - last, bar.origin.event, bar.origin.node, bar.kind as u64, text as u64];
            bars.extend(start.map(Value::from));
            bars.extend([json!(bar.to - bar.from), json!(bar.layer), json!(tone(bar.tone)), json!(label)]);
            bars.push(json!(bar.end_event));
            last = bar.from;
        }
        last = 0;
        for mark in &track.marks {
            let text = self.number(&mark.text) as u64;
            marks.extend([mark.at - last, mark.origin.event, mark.origin.node, mark.kind as u64, text]);
            last = mark.at;
        }
        let busy: Vec<u64> = track.busy.iter().flat_map(|(slice, count)| [*slice, *count]).collect();
        let curves: Vec<Value> = track.curves.iter().map(curve_data).collect();
        let title = lane_title(group, &track.name);
        json!({ "name": track.name, "title": title, "bars": bars, "marks": marks, "busy": busy, "curves": curves })
    }
}

/// `n2`: led by that node, `r3`: the third round.
fn tone(tone: Tone) -> String {
    match tone {
        Tone::Plain => "plain".to_string(),
        Tone::Bad => "bad".to_string(),
        Tone::Live => "live".to_string(),
        Tone::Leader(node) => format!("n{node}"),
        Tone::Round(round) => format!("r{round}"),
    }
}
