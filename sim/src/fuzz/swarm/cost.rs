//! Keeps most short runs cheap. Tiny limits find bugs, but with many rows they only repeat the same work.

use toml::Value;

use super::walk::Walk;
use crate::scenario::fault::model::Fault;
use crate::scenario::model::Action;

/// The percentage of runs that have no bound.
pub(super) const HEAVY_PERCENT: u64 = 8;

/// A walk takes no further action at this [cost](Walk::is_over_budget).
const BUDGET: u64 = 110;

/// About how many row groups, batches or flushes the rows of a run make at most, on all replicas together.
const PIECES: u64 = 32;

/// The options that cut rows into pieces, each with about how much of it a row takes.
const LIMITS: &[(&str, u64)] = &[
    ("sst_row_group_rows", 1),
    ("scan_batch_rows", 1),
    ("write_batch_rows", 1),
    ("memtable_rows", 1),
    ("compaction_output_bytes", 100),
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
        if self.is_heavy {
            return self.note("cost", "heavy");
        }
        let replicas = self.catalog.relations.iter().map(|relation| relation.replicas).max().unwrap_or(1);
        let least_rows = self.steps.iter().map(rows_of).sum::<usize>() as u64 * replicas / PIECES;
        let raise = |(name, value): (&String, &mut Value)| {
            if let (Some((_, per_row)), Value::Integer(value)) = (LIMITS.iter().find(|one| one.0 == name), value) {
                *value = (*value).max((least_rows * per_row) as i64);
            }
        };

        self.settings.first.iter_mut().for_each(raise);
        let of_steps = self.steps.iter_mut().filter_map(|step| match step {
            Action::Fault(fault) => Some(fault),
            _ => None,
        });
        for fault in of_steps.chain(self.scenario.rules.iter_mut().map(|drawn| &mut drawn.rule.fault)) {
            if let Fault::Option(options) = fault {
                options.iter_mut().for_each(raise);
            }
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
