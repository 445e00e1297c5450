//! Keeps most short runs cheap. Tiny limits find bugs, but with many rows they only repeat the same work.

use toml::{Table, Value};

use super::catalog::{Merge, Relation};
use super::walk::Walk;
use crate::scenario::Action;
use crate::scenario::fault::Fault;

/// The percentage of runs that have no bound.
pub(super) const HEAVY_PERCENT: u64 = 5;

/// A walk takes no further action at this [cost](Walk::is_over_budget).
const BUDGET: u64 = 90;

/// About how many row groups, batches or flushes the rows of a run make at most, on all replicas together.
const PIECES: u64 = 32;

/// The same for the pieces of [`CHEAP_LIMITS`].
const CHEAP_PIECES: u64 = 128;

/// A join of up to this many rows needs no bound of its own.
const FEW_PAIRS: u64 = 300;

/// The options that cut rows into pieces, each with about how much of it a row takes.
const LIMITS: &[(&str, u64)] = &[
    ("sst_row_group_rows", 1),
    ("scan_batch_rows", 1),
    ("write_batch_bytes", 40),
    ("write_batch_rows", 1),
    ("memtable_rows", 1),
    ("compaction_output_bytes", 100),
];

/// The options whose pieces are cheap. Only hundreds of rows make them costly.
const CHEAP_LIMITS: &[(&str, u64)] = &[
    ("memtable_bytes", 100),
    ("fill_chunk_rows", 1),
    ("fill_chunk_bytes", 100),
    ("fill_live_rows", 1),
    ("snapshot_chunk_bytes", 20),
    ("source_fetch_bytes", 100),
];

impl Walk {
    /// A statement costs one unit, and one more for every two replicas that it may reach.
    pub(super) fn is_over_budget(&self) -> bool {
        let statements = self.steps.iter().filter(|step| matches!(step, Action::Sql(_) | Action::Produce(_))).count();
        let replicas: u64 = self.catalog.relations.iter().map(|one| one.regions * one.replicas).sum();
        !self.is_heavy && statements as u64 * (1 + replicas / 2) > BUDGET
    }

    /// Raises the limits that would cut the rows of the finished walk into too many pieces.
    pub(super) fn bound_pieces(&mut self) {
        // A join multiplies the rows, which even a heavy run cannot afford.
        let pairs = self.catalog.relations.iter().map(|view| self.pairs(&view.query)).max().unwrap_or(0);
        self.raise_everywhere(LIMITS, pairs / PIECES);
        self.raise_everywhere(CHEAP_LIMITS, pairs / CHEAP_PIECES);
        if self.is_heavy {
            return self.note("cost", "heavy");
        }
        let replicas = self.catalog.relations.iter().map(|relation| relation.replicas).max().unwrap_or(1);
        self.raise_everywhere(LIMITS, self.listed_rows() * replicas / PIECES);
    }

    /// The least `fill_chunk_rows` of a view of `query`.
    pub(super) fn least_chunk_rows(&self, query: &str) -> u64 {
        self.pairs(query) / CHEAP_PIECES
    }

    /// About how many rows the joins of `query` may have. 0: they have few.
    fn pairs(&self, query: &str) -> u64 {
        let keeps_all_rows = |table: &Relation| table.is_keyless || table.merge == Merge::Append;
        let may_grow = query.contains(" JOIN ") && self.catalog.relations.iter().any(keeps_all_rows);
        let pairs = self.listed_rows().pow(2) / 2;
        if may_grow && pairs > FEW_PAIRS { pairs } else { 0 }
    }

    fn listed_rows(&self) -> u64 {
        self.steps.iter().map(rows_of).sum::<usize>() as u64
    }

    /// Raises the first options, and those that steps and rules set.
    fn raise_everywhere(&mut self, limits: &[(&str, u64)], rows: u64) {
        raise(self.settings.first.iter_mut(), limits, rows);
        let of_rules = self.scenario.rules.iter_mut().flat_map(|drawn| &mut drawn.rule.steps);
        for action in self.steps.iter_mut().chain(of_rules.map(|step| &mut step.action)) {
            if let Action::Fault(Fault::Option(options)) = action {
                raise(options.iter_mut(), limits, rows);
            }
        }
    }
}

/// Raises the `options` that would cut a table of so many rows into too many pieces.
pub(crate) fn bound_options(options: &mut Table, rows: u64) {
    raise(options.iter_mut(), LIMITS, rows / PIECES);
    raise(options.iter_mut(), CHEAP_LIMITS, rows / CHEAP_PIECES);
}

/// Gives each of the `options` that is among the `limits` room for `rows` rows.
fn raise<'a>(options: impl Iterator<Item = (&'a String, &'a mut Value)>, limits: &[(&str, u64)], rows: u64) {
    for (name, value) in options {
        if let (Some((_, per_row)), Value::Integer(value)) = (limits.iter().find(|one| one.0 == name), value) {
            *value = (*value).max((rows * per_row) as i64);
        }
    }
}

/// The rows that a step lists.
fn rows_of(step: &Action) -> usize {
    match step {
        Action::Sql(statement) if statement.is_write() => statement.sql.split("), (").count(),
        Action::Produce(produce) => produce.messages.len(),
        _ => 0,
    }
}
