//! The progress of a fill over time.

use serde::{Deserialize, Serialize};

/// How one source region filled one view or index. Times are microseconds of virtual time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FillCurve {
    /// The name of the view or index.
    pub name: String,
    /// Whether it is an index.
    pub is_index: bool,
    /// Which scan of the view's query reads the source.
    pub leg: u32,
    /// The source region, by id.
    pub source: String,
    /// The regions of the view, by id. An index has none: it is stored with its source.
    pub destinations: Vec<String>,
    /// The rows that the source had when the fill began.
    pub rows: u64,
    /// Each time at which the number of stored rows changed, with that number. Later rounds add the changes that they carry.
    pub points: Vec<(u64, u64)>,
    /// Each time that a leader continued the fill.
    pub resumes: Vec<Resume>,
    /// When the fill went live or the index was complete.
    pub done_us: Option<u64>,
}

/// A leader continued a fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    /// When.
    pub at_us: u64,
    /// The leader's node.
    pub node: u64,
    /// The round of the first row that it stored, from 1. It is 0 in the files of older programs.
    #[serde(default)]
    pub round: u64,
    /// That row's place in its round, from 1.
    #[serde(default)]
    pub row: u64,
}

impl FillCurve {
    /// The rows that are stored at the end of the curve.
    pub fn stored(&self) -> u64 {
        self.points.last().map_or(0, |(_, rows)| *rows)
    }

    /// The rows that were stored before `at`.
    pub(crate) fn stored_before(&self, at: u64) -> u64 {
        self.points.iter().take_while(|(time, _)| *time < at).last().map_or(0, |(_, rows)| *rows)
    }

    /// Extends the curve.
    pub(crate) fn reach(&mut self, at: u64, rows: u64) {
        if rows != self.stored() {
            self.points.push((at, rows));
        }
    }
}
