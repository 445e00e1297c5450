//! The script of a run: when each step began and ended, and the full text of each statement that a client sent.
//!
//! The script is written to the log, under a target of its own. So it costs nothing unless [`FILTER`] is set, and it
//! cannot change the run.

use std::collections::BTreeMap;

use arrow::array::{Array, RecordBatch};
use arrow::datatypes::DataType;
use arrow::util::display::array_value_to_string;
use serde::{Deserialize, Serialize};

use super::clients::quoted;
use super::hub::now;

/// The log filter that turns the script on.
pub(crate) const FILTER: &str = "sim::script=trace";

/// What comes before an entry in a line of the log.
const MARK: &str = "script entry ";

/// A batch with more rows than this is recorded without its text.
pub(crate) const BATCH_ROWS: usize = 100;

/// What a run did, in order. Times are microseconds of virtual time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Script {
    /// By line: when the step first began.
    pub begun: BTreeMap<u32, u64>,
    /// By line: when the step last ended. A step that is still running is missing.
    pub done: BTreeMap<u32, u64>,
    /// By line: the rows that a load read from its file.
    pub loaded: BTreeMap<u32, u64>,
    /// The statements of all clients.
    pub sent: Vec<Sent>,
}

/// A statement that a client sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sent {
    /// When it was sent.
    pub at_us: u64,
    /// The client's name.
    pub client: String,
    /// The text. None for a batch of more than [`BATCH_ROWS`] rows.
    pub sql: Option<String>,
    /// It was answered with an error.
    pub refused: bool,
}

#[derive(Serialize, Deserialize)]
enum Entry {
    Begun(u32),
    Done(u32),
    Loaded(u32, u64),
    Sent(String, Option<String>),
    Refused(String),
}

impl Script {
    /// The script in `log`. Other lines are ignored.
    pub(crate) fn read(log: &str) -> Script {
        let mut script = Script::default();
        let entries = log.lines().filter_map(|line| serde_json::from_str(line.split_once(MARK)?.1).ok());
        for (at_us, entry) in entries {
            match entry {
                Entry::Begun(line) => {
                    script.begun.entry(line).or_insert(at_us);
                    script.done.remove(&line);
                }
                Entry::Done(line) => drop(script.done.insert(line, at_us)),
                Entry::Loaded(line, rows) => drop(script.loaded.insert(line, rows)),
                Entry::Sent(client, sql) => script.sent.push(Sent { at_us, client, sql, refused: false }),
                Entry::Refused(client) => {
                    if let Some(last) = script.sent.iter_mut().rfind(|sent| sent.client == client) {
                        last.refused = true;
                    }
                }
            }
        }
        script
    }
}

/// The step of this line begins.
pub(super) fn begun(line: u32) {
    note(|| Entry::Begun(line));
}

/// The step of this line has ended.
pub(super) fn done(line: u32) {
    note(|| Entry::Done(line));
}

/// The load of this line has read its file.
pub(super) fn loaded(line: u32, batches: &[RecordBatch]) {
    note(|| Entry::Loaded(line, batches.iter().map(|batch| batch.num_rows() as u64).sum()));
}

/// `client` sends a statement.
pub(super) fn sent(client: &str, sql: &str) {
    note(|| Entry::Sent(client.to_string(), Some(sql.to_string())));
}

/// `client` sends a batch of rows. It is recorded as the INSERT that has the same effect.
pub(super) fn sent_rows(client: &str, table: &str, rows: &RecordBatch) {
    note(|| Entry::Sent(client.to_string(), insert(table, rows)));
}

/// The last statement of `client` was answered with an error.
pub(super) fn refused(client: &str) {
    note(|| Entry::Refused(client.to_string()));
}

fn note(entry: impl FnOnce() -> Entry) {
    let line = || serde_json::to_string(&(now().as_micros() as u64, entry())).unwrap_or_default();
    if tracing::enabled!(target: "sim::script", tracing::Level::TRACE) {
        let line = line();
        tracing::trace!(target: "sim::script", "{MARK}{line}");
    }
}

fn insert(table: &str, rows: &RecordBatch) -> Option<String> {
    if rows.num_rows() > BATCH_ROWS {
        return None;
    }
    let columns: Vec<String> = rows.schema().fields().iter().map(|field| identifier(field.name())).collect();
    let tuple = |row| {
        let cells: Option<Vec<String>> = rows.columns().iter().map(|column| literal(column, row)).collect();
        Some(format!("({})", cells?.join(", ")))
    };
    let tuples: Vec<String> = (0..rows.num_rows()).map(tuple).collect::<Option<_>>()?;
    Some(format!("INSERT INTO {} ({}) VALUES {}", identifier(table), columns.join(", "), tuples.join(", ")))
}

fn identifier(name: &str) -> String {
    if crate::scenario::target::table_name(name).is_ok() { name.to_string() } else { quoted(name) }
}

/// A cell as SQL.
pub(super) fn literal(column: &dyn Array, row: usize) -> Option<String> {
    if column.is_null(row) {
        return Some("NULL".to_string());
    }
    let text = array_value_to_string(column, row).ok()?;
    Some(match column.data_type() {
        DataType::Boolean => text,
        DataType::Binary => format!("x'{text}'"),
        // Not `NaN` or `inf`.
        number if number.is_numeric() && text.ends_with(|c: char| c.is_ascii_digit()) => text,
        _ => format!("'{}'", text.replace('\'', "''")),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Float64Array, StringArray, TimestampMillisecondArray};

    use super::*;

    #[test]
    fn a_batch_is_recorded_as_an_insert() {
        let columns: [(&str, ArrayRef); 3] = [
            ("k", Arc::new(StringArray::from(vec![Some("o'hare"), None]))),
            ("Load", Arc::new(Float64Array::from(vec![-1.5, f64::NAN]))),
            ("ts", Arc::new(TimestampMillisecondArray::from(vec![0, 1_500]))),
        ];
        let sql = insert("t", &RecordBatch::try_from_iter(columns).unwrap()).unwrap();
        let rows = "('o''hare', -1.5, '1970-01-01T00:00:00'), (NULL, 'NaN', '1970-01-01T00:00:01.500')";
        assert_eq!(sql, format!("INSERT INTO t (k, \"Load\", ts) VALUES {rows}"));
    }
}
