//! The recorded events of a run, as [`Live`](crate::run::live::Live) writes them: a line each.
//!
//! ```text
//! 3.104512000 n2 FlushStarted 6f2c01d9a0b7e344 region=t5/0 replica=r12 upto=1.36 rows=40
//! ```
//!
//! A line has the virtual time, the node, the kind, a digest and a text. `call` pairs a reply with its request. The
//! final ids distinguish tables of one name. Kafka and PostgreSQL traffic is not decoded.
//!
//! A `disk.write` lists the records that it adds to a log, or the parts of a manifest's edit.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use crate::record::logbook::with_region_ids;

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recorded<'a> {
    /// Virtual time in microseconds.
    pub at: u64,
    /// The node; 0: the harness.
    pub node: u64,
    /// What happened.
    pub kind: &'a str,
    /// The rest, for people.
    pub text: &'a str,
}

impl<'a> Recorded<'a> {
    /// The event of a line; none for one that is cut off.
    pub(crate) fn parse(line: &'a str) -> Option<Recorded<'a>> {
        let mut words = line.splitn(5, ' ');
        let (seconds, rest) = words.next()?.split_once('.')?;
        let at = seconds.parse::<u64>().ok()?.checked_mul(1_000_000)?.checked_add(rest.get(..6)?.parse().ok()?)?;
        let node = words.next()?.strip_prefix('n')?.parse().ok()?;
        let kind = words.next()?;
        words.next()?;
        Some(Recorded { at, node, kind, text: words.next().unwrap_or_default() })
    }

    /// The value of `name=..`: up to the next space.
    pub(crate) fn field(&self, name: &str) -> Option<&'a str> {
        self.text.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    }

    /// The region and the log index of an `Applied` event.
    pub(crate) fn applied(&self) -> Option<(&'a str, u64)> {
        if self.kind != "Applied" {
            return None;
        }
        Some((self.field("region")?, self.field("log_id")?.split_once('.')?.1.parse().ok()?))
    }

    /// The name of the view in an event of a fill. It may contain spaces.
    pub(crate) fn view(&self) -> Option<&'a str> {
        let (_, rest) = self.text.split_once(" view=")?;
        let ends = [" leg=", " destination="].into_iter().filter_map(|next| rest.find(next));
        ends.min().map(|end| &rest[..end])
    }
}

/// What is known of all events before any is drawn.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Census {
    /// Events by kind.
    pub kinds: BTreeMap<String, u64>,
    /// The region of each replica.
    pub regions: BTreeMap<String, String>,
    /// Nodes that something happened on.
    pub nodes: Vec<u64>,
    /// Virtual time of the end of the run.
    pub end: u64,
}

impl Census {
    /// Counts `event`.
    pub(crate) fn add(&mut self, event: &Recorded<'_>) {
        match self.kinds.get_mut(event.kind) {
            Some(count) => *count += 1,
            None => drop(self.kinds.insert(event.kind.to_string(), 1)),
        }
        if let (Some(region), Some(replica)) = (event.field("region"), event.field("replica"))
            && !self.regions.contains_key(replica)
        {
            self.regions.insert(replica.to_string(), region.to_string());
        }
        if let Err(place) = self.nodes.binary_search(&event.node) {
            self.nodes.insert(place, event.node);
        }
        self.end = self.end.max(event.at);
    }
}

/// Calls `hear` with every event of the file, with its regions by id.
/// A last line that is cut off, because its worker was killed, is left out.
pub(crate) fn each(path: &Path, mut hear: impl FnMut(&Recorded<'_>)) -> Result<(), String> {
    let failed = |err: std::io::Error| format!("{} cannot be read: {err}", path.display());
    let mut file = BufReader::new(File::open(path).map_err(failed)?);
    let (mut line, mut last) = (String::new(), 0);
    loop {
        line.clear();
        if file.read_line(&mut line).map_err(failed)? == 0 {
            return Ok(());
        }
        let line = line.trim_end_matches('\n');
        let by_id = with_region_ids(line);
        if let Some(mut event) = Recorded::parse(by_id.as_deref().unwrap_or(line)) {
            // The lines are in order; a disk that loses power knows no time but that of its last operation.
            event.at = event.at.max(last);
            last = event.at;
            hear(&event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_an_event_with_fields() {
        let line = "3.104512999 n2 FlushStarted 6f2c region=t5/0 replica=r12 upto=1.36 rows=40";
        let event = Recorded::parse(line).unwrap();
        assert_eq!((event.at, event.node, event.kind), (3_104_512, 2, "FlushStarted"));
        assert_eq!((event.field("region"), event.field("upto")), (Some("t5/0"), Some("1.36")));
        assert_eq!((event.field("up"), event.field("to")), (None, None));
        assert_eq!(Recorded::parse("0.000001000 n0 calm 00").unwrap().text, "");
        for cut in ["", "3.10", "3.104512999 n2", "3.104512999 x2 a b c", "3.1 n2 a b"] {
            assert_eq!(Recorded::parse(cut), None, "{cut}");
        }
    }

    #[test]
    fn the_lines_are_in_order_whatever_their_times_say() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("events");
        std::fs::write(&path, "2.000000000 n1 a 0 x\n1.000000000 n1 disk.power_loss 0 y\n3.0000").unwrap();
        let mut heard = Vec::new();
        each(&path, |event| heard.push((event.at, event.text.to_string()))).unwrap();
        assert_eq!(heard, [(2_000_000, "x".to_string()), (2_000_000, "y".to_string())]);
    }
}
