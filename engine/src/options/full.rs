//! The successor of [`Options`], whose fields are frozen.

use std::fmt;
use std::ops::{Deref, DerefMut};

use serde::de::{Deserializer, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::Options;
use crate::error::{Error, Invalid};
use crate::types::ViewReads;

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

/// The default of [`FullOptions::memtable_bulk_rows`].
pub(crate) const BULK_ROWS: u64 = 1_024;

/// All options of a node. A new option is a field here. In a file, its key stands among those of `base`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullOptions {
    /// The options that programs build by literal.
    #[serde(flatten)]
    pub base: Options,
    /// Reads of a view wait this long for the switch to its successor. Meta then reopens the view, and tries again later.
    /// Before a switch, meta times its steps while the view still serves. If three such trials in a row need over two
    /// thirds of this time, the switch gets twice the time of the fastest.
    #[serde(default = "view_switch_ms")]
    pub view_switch_ms: u64,
    /// The scrub reads all files of the node twice in this time, and repairs damage. 0 turns it off.
    #[serde(default = "scrub_period_ms")]
    pub scrub_period_ms: u64,
    /// The rate at which the scrub reads. 0: no limit.
    #[serde(default = "scrub_bytes_per_s")]
    pub scrub_bytes_per_s: u64,
    /// How a session reads views until it sets `view_reads`: `"latest"` or `"consistent"`.
    #[serde(default)]
    pub view_reads: ViewReads,
    /// Size of the keys and values that a sink has in flight. A larger message is sent alone.
    #[serde(default = "sink_batch_bytes")]
    pub sink_batch_bytes: u64,
    /// Time for which a sink collects changes after it has sent the earlier ones.
    #[serde(default = "sink_interval_ms")]
    pub sink_interval_ms: u64,
    /// A replica that has left its region stays in the node's trash for this long, unless the disk needs the room. 0: it is deleted.
    #[serde(default = "trash_keep_ms")]
    pub trash_keep_ms: u64,
    /// The longest time from SIGTERM to the end of the node. It hands over, dismisses its clients and flushes in that time.
    /// Running statements get half of it. 0: the node stops at once.
    #[serde(default = "drain_timeout_ms")]
    pub drain_timeout_ms: u64,
    /// A write or a fill's batch of at least this many rows stays in columns until its flush, without an index entry for
    /// each row. That flush writes each part of a view to its own file.
    #[serde(default = "memtable_bulk_rows")]
    pub memtable_bulk_rows: u64,
}

fn memtable_bulk_rows() -> u64 {
    BULK_ROWS
}

fn drain_timeout_ms() -> u64 {
    20_000
}

fn sink_batch_bytes() -> u64 {
    512 << 10
}

fn sink_interval_ms() -> u64 {
    100
}

fn trash_keep_ms() -> u64 {
    24 * 3_600_000
}

fn scrub_period_ms() -> u64 {
    14 * 24 * 3_600_000
}

fn scrub_bytes_per_s() -> u64 {
    16 << 20
}

fn view_switch_ms() -> u64 {
    5_000
}

impl Default for FullOptions {
    fn default() -> FullOptions {
        Options::default().into()
    }
}

impl From<Options> for FullOptions {
    fn from(base: Options) -> FullOptions {
        FullOptions {
            base,
            view_switch_ms: view_switch_ms(),
            scrub_period_ms: scrub_period_ms(),
            scrub_bytes_per_s: scrub_bytes_per_s(),
            view_reads: ViewReads::default(),
            sink_batch_bytes: sink_batch_bytes(),
            sink_interval_ms: sink_interval_ms(),
            trash_keep_ms: trash_keep_ms(),
            drain_timeout_ms: drain_timeout_ms(),
            memtable_bulk_rows: memtable_bulk_rows(),
        }
    }
}

impl Deref for FullOptions {
    type Target = Options;

    fn deref(&self) -> &Options {
        &self.base
    }
}

impl DerefMut for FullOptions {
    fn deref_mut(&mut self) -> &mut Options {
        &mut self.base
    }
}

impl FullOptions {
    /// As [`Options::validate`], for all options.
    pub fn validate(&self) -> Result<(), Error> {
        for (name, value) in [("view_switch_ms", self.view_switch_ms), ("memtable_bulk_rows", self.memtable_bulk_rows)]
        {
            if value == 0 {
                return Err(Error::invalid(Invalid::Option, format!("{name} = 0: must be at least 1")));
            }
        }
        if !matches!(self.scrub_period_ms, 0 | 100..=YEAR_MS) {
            let message = format!("scrub_period_ms = {}: must be 0, or 100 to {YEAR_MS}", self.scrub_period_ms);
            return Err(Error::invalid(Invalid::Option, message));
        }
        if self.trash_keep_ms > YEAR_MS {
            let message = format!("trash_keep_ms = {}: must be 0 to {YEAR_MS}", self.trash_keep_ms);
            return Err(Error::invalid(Invalid::Option, message));
        }
        if self.drain_timeout_ms > YEAR_MS {
            let message = format!("drain_timeout_ms = {}: must be 0 to {YEAR_MS}", self.drain_timeout_ms);
            return Err(Error::invalid(Invalid::Option, message));
        }
        for (name, value, most) in [
            ("sink_batch_bytes", self.sink_batch_bytes, 16 << 20),
            ("sink_interval_ms", self.sink_interval_ms, 3_600_000),
        ] {
            if !(1..=most).contains(&value) {
                return Err(Error::invalid(Invalid::Option, format!("{name} = {value}: must be 1 to {most}")));
            }
        }
        self.base.validate()
    }

    /// Reads the options of a file, for `#[serde(deserialize_with)]`. It refuses unknown keys, and an error has its
    /// position in the file. `flatten` alone does neither.
    pub fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FullOptions, D::Error> {
        deserializer.deserialize_map(Keys)
    }
}

/// Reads each key of a file, with the type of its option.
struct Keys;

impl<'de> Visitor<'de> for Keys {
    type Value = FullOptions;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<FullOptions, A::Error> {
        let mut all = defaults();
        while let Some(Name(name)) = map.next_key()? {
            let value = match name.as_str() {
                "view_reads" => map.next_value::<ViewReads>()?.to_string().into(),
                _ => map.next_value::<u64>()?.into(),
            };
            all.insert(name, value);
        }
        FullOptions::deserialize(Value::Object(all)).map_err(A::Error::custom)
    }
}

/// The name of an option that exists.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Name(String);

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(name: String) -> Result<Name, String> {
        let known = defaults();
        if known.contains_key(&name) {
            return Ok(Name(name));
        }
        let known: Vec<&str> = known.keys().map(String::as_str).collect();
        Err(format!("unknown field `{name}`, expected one of `{}`", known.join("`, `")))
    }
}

fn defaults() -> Map<String, Value> {
    match serde_json::to_value(FullOptions::default()) {
        Ok(Value::Object(defaults)) => defaults,
        _ => unreachable!("a struct is a JSON object"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_flat_and_a_mistake_has_its_position() {
        let read = |text| FullOptions::read(toml::Deserializer::parse(text).unwrap());
        assert_eq!(read("fill_window = 9"), Ok(Options { fill_window: 9, ..Options::default() }.into()));
        assert_eq!(read("view_reads = 'consistent'").unwrap().view_reads, ViewReads::Consistent);
        for (text, wrong) in [
            ("view_reads = 'fresh'", "'fresh'"),
            ("fill_window = 9\nwindow = 1", "window"),
            ("rpc_window = 9\nfill_window = -1", "-1"),
        ] {
            assert_eq!(&text[read(text).unwrap_err().span().unwrap()], wrong);
        }
    }
}
