//! The number that identifies a step in plans and signatures.

use std::fmt;

/// Where a step was written. Each file has its own range of numbers, so that steps of different files stay apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// A line of the scenario's file.
    Own(u32),
    /// A line of one of the scenario's SQL files. Both count from 1.
    Shared { file: u32, line: u32 },
    /// The wait that the rule on this line implies.
    Wait(u32),
}

impl Line {
    /// The most SQL files of a scenario. The waits have the range after theirs.
    pub const FILES_MAX: u32 = 98;
    /// More lines than fit into a file of the largest size.
    const RANGE: u32 = 10_000_000;

    pub fn of(number: u32) -> Line {
        let line = number % Line::RANGE;
        match number / Line::RANGE {
            0 => Line::Own(line),
            file @ 1..=Line::FILES_MAX => Line::Shared { file, line },
            _ => Line::Wait(line),
        }
    }

    pub fn number(self) -> u32 {
        match self {
            Line::Own(line) => line,
            Line::Shared { file, line } => file * Line::RANGE + line,
            Line::Wait(line) => (Line::FILES_MAX + 1) * Line::RANGE + line,
        }
    }

    /// Reads a printed line from the start of `text`.
    pub fn at_start_of(text: &str) -> Option<Line> {
        let below = |word: &str, end: u32| word.parse().ok().filter(|number| *number < end);
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["line", line, "in", "SQL", "file", file, ..] => {
                Some(Line::Shared { file: below(file, Line::FILES_MAX + 1)?, line: below(line, Line::RANGE)? })
            }
            ["line", line, "(implied", "wait)", ..] => below(line, Line::RANGE).map(Line::Wait),
            ["line", line, ..] => line.parse().ok().map(Line::Own),
            _ => None,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Own(line) => write!(f, "line {line}"),
            Line::Shared { file, line } => write!(f, "line {line} in SQL file {file}"),
            Line::Wait(line) => write!(f, "line {line} (implied wait)"),
        }
    }
}
