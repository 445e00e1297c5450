//! The trace for Perfetto: JSON trace events, in which a process is a node (or all regions) and a thread is a track.
//!
//! Threads cannot show bars that overlap: each layer of a track is a thread of its own.

use std::io::{self, Write};

use serde_json::{Value, json};

use super::{SLICES, Timeline};
use crate::report::directory::Repro;

/// Writes the trace of the run.
pub(super) fn write(timeline: &Timeline, repro: &Repro, to: &mut dyn Write) -> io::Result<()> {
    let other =
        json!({ "scenario": repro.scenario, "seed": repro.seed, "replay": repro.command, "build": repro.build });
    write!(to, "{{\"displayTimeUnit\":\"ms\",\"otherData\":{other},\"traceEvents\":[")?;
    let mut comma = "\n";
    let mut put = |event: Value| {
        write!(to, "{comma}{event}")?;
        comma = ",\n";
        Ok::<(), io::Error>(())
    };
    let name =
        |timeline: &Timeline, kind: usize| timeline.kinds.get(kind).map_or(String::new(), |kind| kind.name.clone());
    let mut tid = 0;
    for (at, group) in timeline.groups.iter().enumerate() {
        // A node has its own number.
        let pid = group.name.strip_prefix('n').and_then(|node| node.parse().ok()).unwrap_or(10_000 + at);
        put(json!({ "ph": "M", "name": "process_name", "pid": pid, "args": { "name": group.name } }))?;
        put(json!({ "ph": "M", "name": "process_sort_index", "pid": pid, "args": { "sort_index": at } }))?;
        for track in &group.tracks {
            let first = tid;
            let layers = track.bars.iter().map(|bar| bar.layer + 1).max().unwrap_or(1);
            tid += layers;
            for tid in first..tid {
                put(
                    json!({ "ph": "M", "name": "thread_name", "pid": pid, "tid": tid, "args": { "name": track.name } }),
                )?;
                put(
                    json!({ "ph": "M", "name": "thread_sort_index", "pid": pid, "tid": tid, "args": { "sort_index": tid } }),
                )?;
            }
            for bar in &track.bars {
                put(json!({
                    "ph": "X", "name": bar.label, "cat": name(timeline, bar.kind), "pid": pid, "tid": first + bar.layer,
                    "ts": bar.from, "dur": bar.to - bar.from, "args": { "text": bar.text },
                }))?;
            }
            for mark in &track.marks {
                put(json!({
                    "ph": "i", "s": "t", "name": name(timeline, mark.kind), "pid": pid, "tid": first, "ts": mark.at,
                    "args": { "text": mark.text },
                }))?;
            }
            for (at, rows) in track.curves.iter().flat_map(|curve| &curve.points) {
                put(json!({ "ph": "C", "name": track.name, "pid": pid, "ts": at, "args": { "rows stored": rows } }))?;
            }
            // What is not there one by one, as a curve.
            let mut next = 0;
            for (slice, count) in &track.busy {
                let at = |slice: u64| slice * (timeline.end + 1) / SLICES;
                let mut counter = |slice: u64, count: u64| {
                    let name = format!("{} events", track.name);
                    put(json!({ "ph": "C", "name": name, "pid": pid, "ts": at(slice), "args": { "events": count } }))
                };
                if *slice > next {
                    counter(next, 0)?;
                }
                counter(*slice, *count)?;
                next = slice + 1;
            }
        }
    }
    write!(to, "\n]}}\n")
}
