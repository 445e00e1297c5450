//! A project's list of known failures. Until its last day, a listed signature does not fail a sweep.
//!
//! A known failure does not trigger `--fail-fast`, and is not shrunk. `sim merge` uses the list that each shard ran
//! with.

use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use toml::Spanned;
use toml::value::Datetime;

use super::stored::signature;
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::outcome::report::{FailedCheck, Report};
use crate::text::near;

/// The list's file, beside `scenarios/`.
pub(crate) const FILE: &str = "known-failures.toml";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default)]
    failure: Vec<Spanned<Entry>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    #[serde(deserialize_with = "text")]
    pub signature: String,
    /// The outcome, and the step or query, if the signature in the project's file names a line.
    #[serde(skip)]
    pub place: Option<(Outcome, Cause)>,
    /// It applies only to this scenario.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// It applies only to this statement or claim, on any line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    #[serde(deserialize_with = "text")]
    pub reason: String,
    /// The last day, in UTC. As `2027-01-31`, days sort like their texts.
    #[serde(deserialize_with = "day")]
    pub until: String,
}

impl Entry {
    /// Whether both are about the same failure.
    pub(crate) fn is_same(&self, other: &Entry) -> bool {
        (&self.signature, &self.scenario, &self.statement) == (&other.signature, &other.scenario, &other.statement)
    }

    fn matches(&self, scenario: &str, failed: &FailedCheck) -> bool {
        if self.scenario.as_ref().is_some_and(|own| own.trim() != scenario) {
            return false;
        }
        let Some(statement) = &self.statement else { return self.signature == failed.signature.trim() };

        // An edit above the statement moves its line.
        let has_moved = match (&self.place, &failed.cause) {
            (Some((outcome, own)), Some(found)) if found.line().is_some() => {
                own.signature(*outcome, scenario) == self.signature
                    && found.signature(*outcome, scenario) == failed.signature
            }
            _ => false,
        };
        let words = |text: &str| Vec::from_iter(text.trim().trim_end_matches(';').split_whitespace().map(String::from));
        (has_moved || self.signature == failed.signature.trim())
            && failed.statement.as_deref().map(words) == Some(words(statement))
    }
}

/// Each failure of a run, with the index of its entry. An entry covers at most one of them.
pub(crate) fn assign(entries: &[Entry], scenario: &str, report: &Report) -> Vec<(FailedCheck, Option<usize>)> {
    let mut free = Vec::from_iter(0..entries.len());
    free.sort_by_key(|at| (entries[*at].statement.is_none(), entries[*at].scenario.is_none()));
    let with_entry = |failed: FailedCheck| {
        // An entry may have been written for the failure's later effect.
        let later =
            report.later_signature.clone().map(|signature| FailedCheck { signature, cause: None, statement: None });
        let found = free
            .iter()
            .position(|at| [&failed].into_iter().chain(&later).any(|one| entries[*at].matches(scenario, one)));
        (failed, found.map(|found| free.remove(found)))
    };
    report.failed_checks().into_iter().map(with_entry).collect()
}

/// Whether each failure of a run has an entry.
pub(crate) fn cover(entries: &[Entry], scenario: &str, report: &Report) -> bool {
    assign(entries, scenario, report).iter().all(|(_, entry)| entry.is_some())
}

/// The largest list that is read.
const BYTES_MAX: u64 = 1 << 20;

/// The entries of the project in `root`. A project without the file has none.
pub(crate) fn read(root: &Path) -> Result<Vec<Entry>, String> {
    let file = root.join(FILE);
    match super::directory::read_within(&file, BYTES_MAX) {
        Ok(bytes) => parse(&encoding_rs::UTF_8.decode(&bytes).0, &near(&file)),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(err) => Err(format!("{} cannot be read: {err}", near(&file))),
    }
}

/// Today, in the form of [`Entry::until`].
pub(crate) fn today() -> String {
    (chrono::DateTime::UNIX_EPOCH + UNIX_EPOCH.elapsed().unwrap_or_default()).date_naive().to_string()
}

fn parse(text: &str, file: &str) -> Result<Vec<Entry>, String> {
    let error = |offset: usize, message: &str| {
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        format!("{file}:{line}: {message}")
    };
    let list: List = toml::from_str(text).map_err(|err| error(err.span().unwrap_or_default().start, err.message()))?;

    let mut entries: Vec<Entry> = Vec::new();
    for entry in list.failure {
        if entries.iter().any(|earlier| earlier.is_same(entry.get_ref())) {
            return Err(error(entry.span().start, "an earlier entry has the same signature"));
        }
        let mut entry = entry.into_inner();
        let cause = signature::cause(&entry.signature, "");
        if cause.line().is_some() {
            entry.place = signature::outcome(&entry.signature).map(|outcome| (outcome, cause));
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match String::deserialize(deserializer)?.trim() {
        "" => Err(D::Error::custom("expected a text that is not empty")),
        text => Ok(text.to_string()),
    }
}

/// Reads a date, with or without quotes.
fn day<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    match value.as_datetime().copied().or_else(|| value.as_str()?.trim().parse().ok()) {
        Some(Datetime { date: Some(date), time: None, .. }) => Ok(date.to_string()),
        _ => Err(D::Error::custom("expected the last day as year-month-day, such as 2027-01-31")),
    }
}
