//! Compares the engine's answer to a step with the answers that the step accepts.

use arrow::array::RecordBatch;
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

/// The rows that a write has changed. The answer to a TRUNCATE lacks them, so the caller counts them before it.
pub(super) fn changed(output: &Output, truncated: Option<u64>) -> Option<u64> {
    if let Output::Affected(rows) = output { Some(*rows) } else { truncated }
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
            let mut lines = vec![format!("{} expected, found {found}", counted(rows, "row")), one_line(sql)];
            if let Output::Rows { batches, .. } = output
                && count(output) > Some(0)
            {
                lines.push(first_rows(batches));
            }
            Some(lines.join("\n"))
        }
        _ => None,
    }
}

/// A table of the first ten rows.
pub(super) fn first_rows(batches: &[RecordBatch]) -> String {
    let (mut shown, mut left) = (Vec::new(), 10);
    for batch in batches {
        shown.push(batch.slice(0, batch.num_rows().min(left)));
        left = left.saturating_sub(batch.num_rows());
    }
    arrow::util::pretty::pretty_format_batches(&shown).map_or_else(|err| err.to_string(), |rows| rows.to_string())
}

pub(super) fn one_line(sql: &str) -> String {
    sql.split_whitespace().collect::<Vec<_>>().join(" ")
}
