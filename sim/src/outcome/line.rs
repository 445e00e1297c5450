//! Where a step was written, and the number that identifies it in signatures and in released plans.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

/// Where a step was written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected the number of a line, or a file with its line")]
pub(crate) enum Line {
    /// A line of the scenario's file.
    Own(u32),
    /// A line of one of the scenario's SQL files. Both count from 1. A released plan lacks the file's name.
    Shared { file: u32, name: Option<String>, line: u32 },
    /// The wait that the rule on this line implies.
    Wait { rule: u32 },
}

impl Line {
    /// The most SQL files of a scenario. Each has its own range of numbers, and the waits have the range after theirs.
    pub(crate) const FILES_MAX: u32 = 98;
    /// More lines than fit into a file of the largest size.
    pub(crate) const RANGE: u32 = 10_000_000;

    pub(crate) fn of(number: u32) -> Line {
        let line = number % Line::RANGE;
        match number / Line::RANGE {
            0 => Line::Own(line),
            file @ 1..=Line::FILES_MAX => Line::Shared { file, name: None, line },
            _ => Line::Wait { rule: line },
        }
    }

    pub(crate) fn number(&self) -> u32 {
        let (range, line) = match *self {
            Line::Own(line) => (0, line),
            Line::Shared { file, line, .. } => (file, line),
            Line::Wait { rule } => (Line::FILES_MAX + 1, rule),
        };
        range.saturating_mul(Line::RANGE).saturating_add(line)
    }

    /// Reads it from a plan of any release.
    pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Line, D::Error> {
        Ok(match Line::deserialize(deserializer)? {
            Line::Own(number) => Line::of(number),
            other => other,
        })
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Own(line) => write!(f, "line {line}"),
            Line::Shared { name: Some(name), line, .. } => write!(f, "{name}:{line}"),
            Line::Shared { file, line, .. } => write!(f, "line {line} in SQL file {file}"),
            Line::Wait { rule } => write!(f, "line {rule} (implied wait)"),
        }
    }
}
