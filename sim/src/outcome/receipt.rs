//! The receipt of one seed: for each fill, the ranges of rows that were stored, and the resumes between them.

use serde::{Deserialize, Serialize};

use super::report::Report;
use crate::text::counted;

/// Something that happened at one row of a fill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// `revenue <- orders/0`
    pub fill: String,
    pub round: u64,
    /// Counts from 1 within its round.
    pub row: u64,
    pub item: Item,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Item {
    /// One attempt sent these rows, and they were stored.
    Stored { rows: u64, sender: Option<u64> },
    /// These batches were in flight at a rule's fault. They were lost, or delivered after the next fence.
    InFlight { batches: u64, is_late: bool },
}

impl Report {
    /// The lines of the receipt, by fill and then by row.
    pub(crate) fn receipt_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for Entry { fill, round, row, item } in &self.receipt {
            let (rank, text) = match *item {
                Item::InFlight { batches, is_late } => {
                    let fate = if is_late { "delivered after the next fence" } else { "lost" };
                    let batches = if batches == 1 { "1 batch".to_string() } else { format!("{batches} batches") };
                    (0, format!("{batches} in flight, {fate}"))
                }
                Item::Stored { rows, sender } => {
                    let sender = sender.map(|node| format!(", sent by n{node}")).unwrap_or_default();
                    (
                        2,
                        format!(
                            "stored {}, {row} to {} of round {round}{sender}",
                            counted(rows, "row"),
                            row + rows - 1
                        ),
                    )
                }
            };
            lines.push(((fill, *round, *row, rank), format!("{fill}: {text}")));
        }
        lines.extend(self.resumes.iter().map(|one| ((&one.fill, one.round, one.row, 1), one.line())));
        lines.sort_by_key(|(place, _)| *place);
        lines.into_iter().map(|(_, line)| line).collect()
    }
}
