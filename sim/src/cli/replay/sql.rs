//! `sim replay --sql`: checks the statements, and prints their answers.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::util::pretty::pretty_format_batches;
use engine::sql::{Statement, parse};

use super::until::Found;
use crate::cli::{Failure, Format, say};
use crate::report::directory::{EVENTS, LOG};
use crate::report::timeline::recorded;
use crate::run::breakpoint::{Answer, Read};
use crate::text::counted;

/// Refuses a statement that does more than read.
pub(super) fn check(sql: &str) -> Result<(), Failure> {
    match parse(sql).map_err(|err| Failure::usage(format!("--sql: {err}")))? {
        Statement::Query(_)
        | Statement::Explain(_)
        | Statement::Describe { .. }
        | Statement::ShowCreate { .. }
        | Statement::ShowJobs
        | Statement::ShowTables
        | Statement::ShowUsers => Ok(()),
        _ => Err(Failure::usage(format!(
            "--sql only reads: expected SELECT, SHOW, DESCRIBE or EXPLAIN, found \"{sql}\""
        ))),
    }
}

/// Prints the answers at `moment`, the last event in the run directory `kept`. Fails if a query has failed.
pub(super) fn print(answers: Vec<Answer>, moment: &Found, kept: &Path, format: Format) -> Result<(), Failure> {
    if answers.is_empty() {
        return Err(Failure::harness(format!("--sql: the worker gave no answer; see {}", kept.join(LOG).display())));
    }
    let committed = committed(&kept.join(EVENTS)).map_err(Failure::harness)?;
    let mut errors = Vec::new();
    for mut answer in answers {
        for Read { region, name, node, applied, .. } in &answer.read {
            if let Some(index) = committed.get(region).filter(|index| *index > applied) {
                answer.notes.push(format!("{name} on n{node} is behind: entry {index} is committed"));
            }
        }
        errors.extend(answer.error.as_ref().map(|error| format!("--sql \"{}\": {error}", answer.sql)));
        if format == Format::Json {
            say(serde_json::json!({ "v": 1, "type": "answer", "event": moment.number, "answer": answer }));
            continue;
        }

        say(format!("\n{}", answer.sql));
        if answer.error.is_none() {
            table(&answer)?.lines().for_each(say);
            say(counted(answer.rows.len() as u64, "row"));
        }
        for Read { name, node, is_leader, term, applied, .. } in &answer.read {
            let role = if *is_leader { "leader" } else { "not leader" };
            say(format!("read: {name} on n{node} ({role}, term {term}), applied up to entry {applied}"));
        }
        answer.notes.iter().for_each(|note| say(format!("note: {note}")));
    }
    if errors.is_empty() { Ok(()) } else { Err(Failure::usage(errors.join("\n"))) }
}

/// The index of the last entry of each region that any replica has applied, also one that has crashed since.
fn committed(events: &Path) -> Result<BTreeMap<String, u64>, String> {
    let mut committed = BTreeMap::new();
    recorded::each(events, |event| {
        if let Some((region, index)) = event.applied() {
            let last = committed.entry(region.to_string()).or_insert(index);
            *last = index.max(*last);
        }
    })?;
    Ok(committed)
}

fn table(answer: &Answer) -> Result<String, Failure> {
    if answer.columns.is_empty() {
        return Ok(String::new());
    }
    let columns = answer.columns.iter().enumerate().map(|(at, name)| {
        let cells = StringArray::from_iter_values(answer.rows.iter().map(|row| cell(row[at].as_deref())));
        (name, Arc::new(cells) as ArrayRef)
    });
    let batch = RecordBatch::try_from_iter(columns).map_err(Failure::harness)?;
    Ok(pretty_format_batches(&[batch]).map_err(Failure::harness)?.to_string())
}

/// Quotes a text that could be mistaken for another value.
fn cell(value: Option<&str>) -> String {
    match value {
        None => "NULL".to_string(),
        Some(text) if ["", "NULL"].contains(&text) || text.trim() != text || text.starts_with('\'') => {
            format!("'{}'", text.escape_debug())
        }
        Some(text) => text.to_string(),
    }
}
