//! Reads the times of a run's events, and the events of the window.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use super::answer::Line;
use crate::report::timeline::recorded::{self, Recorded};
use crate::run::cluster::CLIENTS;
use crate::text::with_region_names;

/// The engine's events before the window that are shown.
const BEFORE: usize = 5;
/// The most events of a window that are shown.
const SHOWN: usize = 24;

/// The times of a recorded run.
pub(super) struct Times {
    /// The virtual time of each event in microseconds, by its number. Entry 0 is the start.
    pub at_us: Vec<u64>,
    /// Whether the run got to its final checks.
    pub is_calm: bool,
}

impl Times {
    pub(crate) fn read(events: &Path) -> Result<Times, String> {
        let mut times = Times { at_us: vec![0], is_calm: false };
        recorded::each(events, |event| {
            times.at_us.push(event.at);
            times.is_calm |= event.kind == "calm";
        })?;
        Ok(times)
    }

    /// The number of the last event.
    pub(crate) fn end(&self) -> u64 {
        self.at_us.len() as u64 - 1
    }

    pub(crate) fn of(&self, event: u64) -> u64 {
        self.at_us[event.min(self.end()) as usize]
    }
}

/// The engine's last events up to the event `from`, and the events after it up to `to`.
///
/// Of a long window only the last events are kept, and none of the network or the disks.
pub(super) fn events(
    file: &Path,
    tables: &BTreeMap<u32, String>,
    (from, to): (u64, u64),
) -> Result<(Vec<Line>, Vec<Line>), String> {
    let is_long = to - from > SHOWN as u64;
    let (mut before, mut within, mut number) = (VecDeque::new(), VecDeque::new(), 0);
    recorded::each(file, |event| {
        number += 1;
        let is_detail = event.kind.starts_with("net.") || event.kind.starts_with("disk.");
        let (lines, room) = match number {
            _ if number <= from && event.kind.starts_with(char::is_uppercase) => (&mut before, BEFORE),
            _ if number > from && number <= to && !(is_long && is_detail && number < to) => (&mut within, SHOWN),
            _ => return,
        };
        if lines.len() == room {
            lines.pop_front();
        }
        lines.push_back(line(number, event));
    })?;
    let named = |lines: VecDeque<Line>| -> Vec<Line> {
        lines.into_iter().map(|line| Line { text: with_region_names(tables, &line.text), ..line }).collect()
    };
    Ok((named(before), named(within)))
}

fn line(number: u64, event: &Recorded<'_>) -> Line {
    let node = match event.node {
        0 => "sim".to_string(),
        node if node == CLIENTS.0 => "clients".to_string(),
        node => format!("n{node}"),
    };
    // The harness's own notes may begin with their kind.
    let text = event.text.strip_prefix(event.kind).unwrap_or(event.text).trim();
    Line { event: number, at_us: event.at, node, text: format!("{} {text}", event.kind) }
}
