//! UPDATEs and DELETEs of several rows, beside other writers and readers of those rows.
//!
//! A region then refuses such a statement, which locks its rows and tries again.

use super::actions::Feature;
use super::catalog::Merge;
use super::faults::Place;
use super::topics;
use super::walk::Walk;
use crate::scenario::build::{self, millis, named};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Statement, WorkloadKind};

impl Walk {
    /// Starts all these statements within a few commits, on a table that may have views and indexes.
    pub(super) fn contend(&mut self) -> bool {
        let Some(table) = self.relation(|table| table.is_writable() && table.merge != Merge::Append) else {
            return false;
        };
        let (name, number) = (&table.name, table.number());
        let field = self.dice.any(table.fields()).map(|field| field.name().to_string());
        let change = |walk: &Walk, rows: String| match &field {
            Some(field) if walk.dice.percent(85) => format!("UPDATE {name} SET {field} = {field} WHERE {rows}"),
            _ => format!("DELETE FROM {name} WHERE {rows}"),
        };

        let hot = self.row_number();
        self.insert_numbers(name, [hot]);
        for turn in 0..self.dice.range(4, 9) {
            let kind = if turn == 1 { 0 } else { self.dice.range(0, 5) };
            let start = Some(self.name("s"));
            if kind == 5 {
                let read = Statement { start, ..self.any_read(&table) };
                self.send_query(&table, read);
                continue;
            }
            let sql = match kind {
                0 => change(self, format!("{number} BETWEEN {} AND {}", hot - self.dice.spread(1, 20) as i64, hot + 2)),
                1 | 2 => change(self, format!("{number} = {hot}")),
                _ => self.insert_of_numbers(&table, [hot]),
            };
            self.send_write(name, Statement { start, ..Statement::new(sql) });
            if self.dice.percent(40) {
                self.sleep(self.dice.range(1, 10));
            }
        }
        self.join_all();
        self.aim_at_locks();
        true
    }

    /// Adds clients that keep changing the rows 1 to 4 of `table`, which has the columns `k` and `n`.
    pub(super) fn add_contenders(&mut self, table: &str) {
        self.push(Statement::new(format!("INSERT INTO {table} VALUES (1, 0), (2, 0), (3, 0), (4, 0)")));
        let several = format!(
            "UPDATE {table} SET n = n + 1; SELECT * FROM {table}; DELETE FROM {table} WHERE k > 2; \
             INSERT INTO {table} VALUES (3, :op), (4, :op)"
        );
        let one = format!("INSERT INTO {table} VALUES (1, :op); UPDATE {table} SET n = n + 1 WHERE k = 3");
        let ops = self.dice.range(3, 6);
        for (sql, clients, ops) in [(several, self.dice.range(1, 2), ops), (one, 1, 4 * ops)] {
            self.scenario.add_workload(WorkloadKind::Script { sql, staleness: None }, clients, ops, millis(1));
        }
        self.aim_at_locks();
    }

    /// Once in a run: a fault at a leader that has granted a lock, or at any node.
    fn aim_at_locks(&mut self) {
        let may_add = self.faults.are_injected() && !self.faults.only_intrude && !self.has(Feature::RuleAtLocks);
        if !may_add || !self.dice.percent(60) {
            return;
        }
        let node = self.dice.pick(&[Target::It, Target::It, Target::RandomNode]);
        let fault = self.rule_fault(&topics::WRITE, Place { node, region: Regions::One(Region::It) }).fault;
        self.scenario.add_rule(build::rule(named("RowsLocked"), self.dice.spread(1, 4), fault));
        self.mark(Feature::RuleAtLocks);
    }
}
