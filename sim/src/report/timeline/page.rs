//! The page: `page.html` with the run in it.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde_json::{Value, json};

use super::{SLICES, Timeline, Tone, Track, in_a_page};
use crate::outcome::Outcome;
use crate::report::directory::Repro;

const PAGE: &str = include_str!("page.html");
/// What stands in the page where the run goes.
const HERE: &str = "{{run}}";

/// Texts that are told once, however often they are there.
#[derive(Default)]
struct Texts<'a> {
    all: Vec<&'a str>,
    known: BTreeMap<&'a str, usize>,
}

/// Writes the page of the run.
pub(super) fn write(timeline: &Timeline, repro: &Repro, to: &mut dyn Write) -> io::Result<()> {
    let (before, after) = PAGE.split_once(HERE).unwrap_or((PAGE, ""));
    to.write_all(before.as_bytes())?;
    to.write_all(in_a_page(&data(timeline, repro).to_string()).as_bytes())?;
    to.write_all(after.as_bytes())
}

/// The run, as the page reads it. Times count from the one before.
fn data(timeline: &Timeline, repro: &Repro) -> Value {
    let mut texts = Texts::default();
    let groups: Vec<Value> = timeline
        .groups
        .iter()
        .map(|group| {
            let tracks: Vec<Value> = group.tracks.iter().map(|track| texts.track(track)).collect();
            json!({ "name": group.name, "tracks": tracks })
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
        "signature": report.signature,
        "failure": failure.map(|failure| json!({
            "oracle": failure.oracle,
            "what": failure.what,
            "at": failure.at_ms.map_or(timeline.end, |ms| ms * 1000),
            "evidence": failure.evidence,
        })),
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

impl<'a> Texts<'a> {
    fn number(&mut self, text: &'a str) -> usize {
        let next = self.all.len();
        let number = *self.known.entry(text).or_insert(next);
        if number == next {
            self.all.push(text);
        }
        number
    }

    /// Bars are `from, length, layer, kind, tone, label, text`, marks `at, kind, text`, one after the other.
    fn track(&mut self, track: &'a Track) -> Value {
        let (mut bars, mut marks) = (Vec::new(), Vec::new());
        let mut last = 0;
        for bar in &track.bars {
            let (label, text) = (self.number(&bar.label), self.number(&bar.text));
            bars.push(json!(bar.from - last));
            bars.push(json!(bar.to - bar.from));
            bars.extend([json!(bar.layer), json!(bar.kind), json!(tone(bar.tone)), json!(label), json!(text)]);
            last = bar.from;
        }
        last = 0;
        for mark in &track.marks {
            marks.extend([mark.at - last, mark.kind as u64, self.number(&mark.text) as u64]);
            last = mark.at;
        }
        let busy: Vec<u64> = track.busy.iter().flat_map(|(slice, count)| [*slice, *count]).collect();
        json!({ "name": track.name, "bars": bars, "marks": marks, "busy": busy })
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
