//! Compares the engine's answer to a step with the answers that the step accepts.

use engine::Result;
use engine::frontend::Output;

use crate::scenario::answer::{Answer, difference};
use crate::text::counted;

/// The rows that were returned or written; none for a statement without rows.
pub(super) fn count(output: &Output) -> Option<u64> {
    match output {
        Output::Rows { batches, .. } => Some(batches.iter().map(|batch| batch.num_rows() as u64).sum()),
        Output::Affected(rows) => Some(*rows),
        Output::Done => None,
    }
}

/// How the engine's answer to `sql` differs from `accepted`; none if it is that answer.
pub(super) fn mismatch(accepted: &Answer, sql: &str, found: &Result<Output>) -> Option<String> {
    let output = match (found, &accepted.error) {
        (Err(err), Some(code)) => return (err.code() != code).then(|| format!("{err} (expected {code})")),
        (Err(err), None) => return Some(err.to_string()),
        (Ok(_), Some(code)) => return Some(format!("expected the error {code}, but the statement succeeded")),
        (Ok(output), None) => output,
    };
    let found = count(output).map_or("an answer without rows".to_string(), |rows| counted(rows, "row"));
    match (&accepted.returns, accepted.rows, output) {
        (Some(rows), _, Output::Rows { schema, batches }) => difference(rows, sql, schema, batches)
            .map(|diff| format!("the rows differ from `returns` (- expected, + found)\n{diff}")),
        (Some(_), ..) => Some("`returns` needs a query, and the statement is not one".to_string()),
        (None, Some(rows), _) if count(output) != Some(rows) => {
            Some(format!("{} expected, found {found}", counted(rows, "row")))
        }
        _ => None,
    }
}
