//! The answers that a generated statement accepts.

use crate::scenario::answer::{Answer, DEADLINE, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::build::{self, millis};
use crate::scenario::{Statement, Unknown};

/// A client whose deadline expires gets one of these.
pub(super) const GAVE_UP: &[&str] = &[DEADLINE, UNKNOWN_OUTCOME, PARTIAL];

/// A statement at a node's own frontend is not resent when the node or the connection fails.
pub(super) const NODE_FAILED: &[&str] = &["io", "stopped", "busy", "session_expired", "damaged"];

/// A region has forgotten the session of a write that may have been applied.
pub(super) const FORGOTTEN: &[&str] = &[UNKNOWN_OUTCOME, PARTIAL];

/// A statement that overlaps a change of the catalog may meet the definitions before or after that change.
pub(super) const RACED: &[&str] = &[
    "unknown_table",
    "unknown_column",
    "view_not_ready",
    "unsupported",
    "wrong_type",
    "out_of_range",
    "not_null",
    "missing_key",
    "plan",
    PARTIAL,
    UNKNOWN_OUTCOME,
];

/// A statement on a view that may have failed, or that was not created because its feeder had failed.
pub(super) const VIEW_FAILED: &[&str] = &["view_failed", "unknown_table"];

/// The same for a statement on its job.
pub(super) const JOB_FAILED: &[&str] = &["view_failed", "out_of_range"];

/// In a loose run, a fault may fail any statement. The next ones then meet another catalog than the walk expects.
pub(super) const ANY_ERROR: &[&str] = &[
    "busy",
    "conflict",
    "damaged",
    "duplicate_column",
    "duplicate_index",
    "duplicate_table",
    "duplicate_user",
    "evaluation",
    "has_dependants",
    "io",
    "mismatch",
    "missing_key",
    "not_leader",
    "not_null",
    "option",
    "out_of_range",
    "permission_denied",
    "plan",
    "region_not_found",
    "request",
    "schema_changed",
    "session_expired",
    "source_stopped",
    "split_failed",
    "stopped",
    "storage_full",
    "too_old",
    "unknown_column",
    "unknown_index",
    "unknown_table",
    "unknown_user",
    "unsupported",
    "view_failed",
    "view_not_ready",
    "wrong_type",
];

impl Statement {
    /// A statement that is resent until it succeeds. The first item of its `one_of` is that success.
    pub(super) fn new(sql: String) -> Statement {
        Statement { one_of: vec![Answer { ok: true, ..Answer::default() }], ..build::statement(&sql) }
    }

    pub(super) fn refused(sql: &str, error: &str) -> Statement {
        build::statement(sql).or(&[error])
    }

    /// Also accepts these errors.
    pub(super) fn or(mut self, errors: &[&str]) -> Statement {
        self.one_of.extend(errors.iter().map(|code| Answer { error: Some(code.to_string()), ..Answer::default() }));
        self.one_of.sort_by(|a, b| a.error.cmp(&b.error));
        self.one_of.dedup();
        self
    }

    pub(super) fn or_if(self, condition: bool, errors: &[&str]) -> Statement {
        if condition { self.or(errors) } else { self }
    }

    /// The client gives up after this time.
    pub(super) fn within(self, ms: u64) -> Statement {
        Statement { within: millis(ms), unknown: Unknown::Ignore, ..self }.or(GAVE_UP)
    }

    pub(super) fn is_write(&self) -> bool {
        ["INSERT", "UPDATE", "DELETE"].iter().any(|verb| self.sql.starts_with(verb))
    }

    /// If it succeeds, it returns no row.
    pub(super) fn without_rows(mut self) -> Statement {
        self.one_of[0] = Answer { rows: Some(0), ..Answer::default() };
        self
    }
}
