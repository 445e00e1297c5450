//! The options of a table: how its rows are merged, and how its regions store them.
//!
//! They are part of the [`Schema`](super::Schema), so a log entry changes them at the same point on all replicas. An
//! option that is not set falls back to the node's option.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How the versions of one row are merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MergeMode {
    /// The newest version wins.
    #[default]
    LastRow,
    /// Each column takes its newest value that is not NULL, since the row was last deleted.
    LastNonNull,
    /// All versions are kept. Rows are never replaced, and never deleted individually.
    Append,
}

impl MergeMode {
    const NAMES: [(MergeMode, &'static str); 3] =
        [(MergeMode::LastRow, "last_row"), (MergeMode::LastNonNull, "last_non_null"), (MergeMode::Append, "append")];
}

impl fmt::Display for MergeMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, name) = MergeMode::NAMES.iter().find(|(mode, _)| mode == self).expect("all have names");
        f.write_str(name)
    }
}

/// The options of a table. Times are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOptions {
    /// How the versions of one row are merged.
    pub merge_mode: MergeMode,
    /// Rows expire when their time is older than this. None: rows never expire.
    pub ttl_ms: Option<u64>,
    /// Length of the time windows in which files are compacted. None: it is inferred from the files.
    pub compaction_window_ms: Option<u64>,
    /// See [`Options::compaction_active_runs`](crate::options::Options::compaction_active_runs).
    pub compaction_active_runs: Option<u64>,
    /// See [`Options::compaction_inactive_runs`](crate::options::Options::compaction_inactive_runs).
    pub compaction_inactive_runs: Option<u64>,
    /// See [`Options::memtable_rows`](crate::options::Options::memtable_rows).
    pub memtable_rows: Option<u64>,
    /// See [`Options::memtable_bytes`](crate::options::Options::memtable_bytes).
    pub memtable_bytes: Option<u64>,
    /// See [`Options::flush_interval_ms`](crate::options::Options::flush_interval_ms).
    pub flush_interval_ms: Option<u64>,
}

/// Why a table option cannot be set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    #[error("table option {0:?} is unknown")]
    Unknown(String),
    #[error("table option {name} = {value}: must be {legal}")]
    Value { name: String, value: String, legal: &'static str },
    #[error("table option ttl needs a TIME INDEX, which determines the age of a row")]
    NoTime,
    #[error("table option merge_mode can change only from last_row to append, and the rows were merged as {from}")]
    Mode { from: MergeMode },
}

const TIME: &str = "a time of at least 1ms, like 90s, 15m, 12h or 30d";
const COUNT: &str = "a whole number, at least 1";
const MODE: &str = "last_row, last_non_null or append";

impl TableOptions {
    /// The names of all options.
    pub const NAMES: [&'static str; 8] = [
        "merge_mode",
        "ttl",
        "compaction_window",
        "compaction_active_runs",
        "compaction_inactive_runs",
        "memtable_rows",
        "memtable_bytes",
        "flush_interval",
    ];

    /// Sets the option `name` to what `value` says; none: as if it never was set.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), OptionError> {
        let wrong =
            |legal| OptionError::Value { name: name.to_string(), value: value.unwrap_or_default().to_string(), legal };
        let time = || value.map(|value| parse_time(value).ok_or_else(|| wrong(TIME))).transpose();
        let count = || {
            let parsed = |value: &str| value.parse().ok().filter(|count: &u64| *count >= 1);
            value.map(|value| parsed(value).ok_or_else(|| wrong(COUNT))).transpose()
        };
        match name {
            "merge_mode" => {
                let mode = |value| MergeMode::NAMES.iter().find(|(_, name)| *name == value).map(|(mode, _)| *mode);
                self.merge_mode = match value {
                    Some(value) => mode(value).ok_or_else(|| wrong(MODE))?,
                    None => MergeMode::default(),
                };
            }
            "ttl" => self.ttl_ms = time()?,
            "compaction_window" => self.compaction_window_ms = time()?,
            "compaction_active_runs" => self.compaction_active_runs = count()?,
            "compaction_inactive_runs" => self.compaction_inactive_runs = count()?,
            "memtable_rows" => self.memtable_rows = count()?,
            "memtable_bytes" => self.memtable_bytes = count()?,
            "flush_interval" => self.flush_interval_ms = time()?,
            _ => return Err(OptionError::Unknown(name.to_string())),
        }
        Ok(())
    }

    /// Whether a table that has options `self` may get `next`: rows that were merged cannot be taken apart again.
    pub(super) fn may_become(&self, next: &TableOptions) -> Result<(), OptionError> {
        match (self.merge_mode, next.merge_mode) {
            (from, to) if from == to => Ok(()),
            (MergeMode::LastRow, MergeMode::Append) => Ok(()),
            (from, _) => Err(OptionError::Mode { from }),
        }
    }

    /// The options that are set, by name, as SQL writes them.
    pub fn shown(&self) -> Vec<(&'static str, String)> {
        let time = |name, time: Option<u64>| time.map(|ms| (name, show_time(ms)));
        let count = |name, count: Option<u64>| count.map(|count| (name, count.to_string()));
        let mode = (self.merge_mode != MergeMode::default()).then(|| ("merge_mode", self.merge_mode.to_string()));
        let all = [
            mode,
            time("ttl", self.ttl_ms),
            time("compaction_window", self.compaction_window_ms),
            count("compaction_active_runs", self.compaction_active_runs),
            count("compaction_inactive_runs", self.compaction_inactive_runs),
            count("memtable_rows", self.memtable_rows),
            count("memtable_bytes", self.memtable_bytes),
            time("flush_interval", self.flush_interval_ms),
        ];
        all.into_iter().flatten().collect()
    }
}

impl fmt::Display for TableOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: Vec<String> = self.shown().into_iter().map(|(name, value)| format!("{name} = {value}")).collect();
        f.write_str(&shown.join(", "))
    }
}

/// The units that a time is shown in and their milliseconds, the longest first.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// The milliseconds of `1d12h` or `90s`. `None` if it is no duration, is zero, or does not fit a timestamp.
fn parse_time(text: &str) -> Option<u64> {
    super::parse_duration_ms(text).ok().filter(|ms| *ms >= 1 && i64::try_from(*ms).is_ok())
}

fn show_time(ms: u64) -> String {
    let mut rest = Duration::from_millis(ms).as_millis() as u64;
    let mut shown = String::new();
    for (unit, factor) in UNITS {
        if rest >= factor {
            shown += &format!("{}{unit}", rest / factor);
            rest %= factor;
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_shown_as_one_that_is_read_as_the_same() {
        for (text, ms, shown) in [
            ("90s", 90_000, "1m30s"),
            ("2w", 1_209_600_000, "14d"),
            ("1d 12h", 129_600_000, "1d12h"),
            ("5ms", 5, "5ms"),
            ("1.5 h 2min", 5_520_000, "1h32m"),
        ] {
            assert_eq!(parse_time(text), Some(ms));
            assert_eq!(show_time(ms), shown);
            assert_eq!(parse_time(shown), Some(ms));
        }
        for wrong in ["", "0s", "5", "s", "-1s", "1y", "99999999999999999999s", "9999999999999w"] {
            assert_eq!(parse_time(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn an_option_has_a_name_and_legal_values() {
        let mut options = TableOptions::default();
        for (name, value) in [("ttl", "30d"), ("merge_mode", "append"), ("memtable_rows", "7")] {
            options.set(name, Some(value)).unwrap();
        }
        assert_eq!(options.to_string(), "merge_mode = append, ttl = 30d, memtable_rows = 7");
        let mut again = TableOptions::default();
        options.shown().into_iter().for_each(|(name, value)| again.set(name, Some(&value)).unwrap());
        assert_eq!(again, options);
        TableOptions::NAMES.iter().for_each(|name| again.set(name, None).unwrap());
        assert_eq!(again, TableOptions::default());
        for (name, value, message) in [
            ("tll", "1s", "table option \"tll\" is unknown"),
            ("ttl", "soon", "table option ttl = soon: must be a time of at least 1ms, like 90s, 15m, 12h or 30d"),
            ("memtable_rows", "0", "table option memtable_rows = 0: must be a whole number, at least 1"),
            ("merge_mode", "last", "table option merge_mode = last: must be last_row, last_non_null or append"),
        ] {
            assert_eq!(again.set(name, Some(value)).unwrap_err().to_string(), message);
        }
    }

    #[test]
    fn rows_that_were_merged_are_not_taken_apart() {
        let of = |merge_mode| TableOptions { merge_mode, ..TableOptions::default() };
        let (row, fields, append) = (of(MergeMode::LastRow), of(MergeMode::LastNonNull), of(MergeMode::Append));
        for options in [&row, &fields, &append] {
            assert!(options.may_become(options).is_ok());
        }
        assert!(row.may_become(&append).is_ok());
        for (from, to) in [(&append, &row), (&row, &fields), (&fields, &row), (&fields, &append), (&append, &fields)] {
            assert_eq!(from.may_become(to), Err(OptionError::Mode { from: from.merge_mode }));
        }
    }
}
