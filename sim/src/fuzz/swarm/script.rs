//! The steps of a generated scenario and their text.

use std::collections::BTreeSet;
use std::fmt;

use crate::fuzz::quoted;

/// A client whose deadline expires gets one of these.
pub(super) const GAVE_UP: &[&str] = &["deadline", "unknown_outcome", "partial"];

/// A statement at a node's own frontend is not resent when the node or the connection fails.
pub(super) const NODE_FAILED: &[&str] = &["io", "stopped", "busy", "session_expired", "damaged"];

/// A region has forgotten the session of a write that may have been applied.
pub(super) const FORGOTTEN: &[&str] = &["unknown_outcome", "partial"];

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
    "partial",
    "unknown_outcome",
];

/// A statement on a view that may have failed, or that was not created because its feeder had failed.
pub(super) const VIEW_FAILED: &[&str] = &["view_failed", "unknown_table"];

/// The same for a statement on its job.
pub(super) const JOB_FAILED: &[&str] = &["view_failed", "out_of_range"];

/// An `sql` step with its legal outcomes.
#[derive(Clone, Debug, Default)]
pub(super) struct Statement {
    pub sql: String,
    pub client: Option<String>,
    pub node: Option<u64>,
    /// Without a deadline the client resends the statement until it has an answer.
    pub within_ms: Option<u64>,
    pub errors: BTreeSet<&'static str>,
    pub must_fail: bool,
    /// If it succeeds, it returns no row.
    pub is_empty: bool,
    pub start: Option<String>,
}

impl Statement {
    pub(super) fn new(sql: String) -> Statement {
        Statement { sql, ..Statement::default() }
    }

    /// Also accepts these errors.
    pub(super) fn or(mut self, errors: &[&'static str]) -> Statement {
        self.errors.extend(errors);
        self
    }

    pub(super) fn or_if(self, condition: bool, errors: &[&'static str]) -> Statement {
        if condition { self.or(errors) } else { self }
    }

    pub(super) fn within(self, ms: u64) -> Statement {
        Statement { within_ms: Some(ms), ..self }.or(GAVE_UP)
    }

    pub(super) fn is_write(&self) -> bool {
        ["INSERT", "UPDATE", "DELETE"].iter().any(|verb| self.sql.starts_with(verb))
    }

    pub(super) fn without_rows(self) -> Statement {
        Statement { is_empty: true, ..self }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Statement(Statement),
    /// The keys of any other step, like `sleep = "1s"`.
    Keys(Vec<String>),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "[[step]]")?;
        match self {
            Step::Keys(keys) => keys.iter().try_for_each(|key| writeln!(f, "{key}")),
            Step::Statement(statement) => write!(f, "{statement}"),
        }
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "sql = {}", quoted(&self.sql))?;
        if let Some(client) = &self.client {
            writeln!(f, "client = \"{client}\"")?;
        }
        if let Some(node) = self.node {
            writeln!(f, "node = \"n{node}\"")?;
        }
        match self.within_ms {
            Some(ms) => writeln!(f, "within = \"{ms}ms\"\nunknown = \"ignore\"")?,
            None => writeln!(f, "unknown = \"retry\"")?,
        }
        let errors = format!("error = {:?}", Vec::from_iter(&self.errors));
        let success = if self.is_empty { "rows = 0" } else { "ok = true" };
        if self.must_fail {
            writeln!(f, "{errors}")?;
        } else if !self.errors.is_empty() {
            writeln!(f, "one_of = [{{ {success} }}, {{ {errors} }}]")?;
        } else if self.is_empty {
            writeln!(f, "{success}")?;
        }
        self.start.iter().try_for_each(|name| writeln!(f, "start = \"{name}\""))
    }
}
