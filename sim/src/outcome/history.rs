//! The history of the item that a failure is about, as a report has it. `record::history` builds it.

use serde::{Deserialize, Serialize};

/// What happened to the wrong item of a failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The item, such as `group ('SE') of revenue/0`.
    pub item: String,
    /// What the lines show, in a sentence or two. It may be empty.
    pub verdict: String,
    /// Oldest first.
    pub lines: Vec<HistoryLine>,
    /// The number of lighter events that concern the item too, and that only the file `events` has.
    #[serde(default)]
    pub omitted: u64,
}

/// One event of a [`History`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLine {
    /// Its line in the file `events`, from 1.
    pub event: u64,
    /// Its virtual time.
    pub at_us: u64,
    /// Its node. 0 is the simulator.
    pub node: u64,
    /// What happened.
    pub text: String,
    /// The line of the engine that reported it, such as `engine/src/fill/batch.rs:288`.
    pub source: Option<String>,
    /// What it means for the item.
    pub role: Role,
    /// If not all lines fit, those with the highest weight are shown, and of equal ones the latest.
    pub weight: u8,
}

/// What a [`HistoryLine`] means for its item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It concerns the item.
    #[default]
    Step,
    /// The last event after which a check found the item right.
    LastGood,
    /// The event contradicts the model, although no oracle has failed on it.
    Suspect,
    /// The first event after which a check found the item wrong.
    FirstBad,
}

impl Role {
    /// The words beside the line.
    pub fn label(self) -> &'static str {
        match self {
            Role::Step => "",
            Role::LastGood => "last good",
            Role::Suspect => "suspect",
            Role::FirstBad => "first bad",
        }
    }
}

impl History {
    /// The first line with this role.
    pub(crate) fn line(&self, role: Role) -> Option<&HistoryLine> {
        self.lines.iter().find(|line| line.role == role)
    }

    /// The `room` heaviest lines, in their order.
    pub(crate) fn heaviest(&self, room: usize) -> Vec<&HistoryLine> {
        heaviest(self.lines.iter().map(|line| line.weight), room).into_iter().map(|at| &self.lines[at]).collect()
    }
}

/// The places of the `room` highest weights, ascending. Of equal weights the later ones are kept.
pub(crate) fn heaviest(weights: impl Iterator<Item = u8>, room: usize) -> Vec<usize> {
    let mut ranked: Vec<(u8, usize)> = weights.zip(0..).collect();
    ranked.sort_unstable();
    let mut kept: Vec<usize> = ranked.into_iter().rev().take(room).map(|(_, at)| at).collect();
    kept.sort_unstable();
    kept
}
