//! Gives the [ledger](crate::oracle::ledger) what clients send and read, and the proofs of losses.

use arrow::array::RecordBatch;
use engine::Error;
use engine::frontend::Output;
use engine::meta::MetaState;
use engine::types::Schema;

use super::losses::Losses;
use super::{Hub, State, now};
use crate::clock::START_MS;
use crate::oracle::ledger::{NAME, Pending, Reading, Tick};
use crate::oracle::{Violation, excuse};
use crate::outcome::account::{Account, Demand, Kind as Demanded, Need, Skip};
use crate::plan::{Origin, Plan};
use crate::statement::rows::Rows;
use crate::statement::{self, Kind};
use crate::text::counted;

impl State {
    pub(super) fn begin_in_ledger(&mut self, sql: &str) -> Option<Pending> {
        if statement::kind_by_verb(sql) == Some(Kind::Query) {
            return None;
        }
        let statement = statement::parse(sql)?;
        self.record.note_statement(&self.model, &statement);
        self.oracles.ledger.begin(sql, statement, &|name| describe(&self.meta, name))
    }

    pub(in crate::run) fn begin_load(&mut self, table: &str, rows: &[RecordBatch], file: Option<&str>) -> Pending {
        self.oracles.ledger.begin_load(table, rows, file, &|name| describe(&self.meta, name))
    }

    pub(in crate::run) fn end_in_ledger(
        &mut self,
        pending: Pending,
        answer: Result<&Output, &Error>,
    ) -> Result<(), Violation> {
        let planner = self.oracles.views.reference().planner();
        self.oracles.ledger.answer(pending, answer, &|name| describe(&self.meta, name), planner)
    }

    /// A read of the whole table has returned `batches`.
    pub(in crate::run) fn audit(&mut self, table: &str, began: Tick, batches: &[RecordBatch]) -> Result<(), Violation> {
        self.record_lost_tables(false);
        let schema = describe(&self.meta, table);
        let rows = schema.as_ref().and_then(|schema| Rows::of_batches(batches, schema)).unwrap_or_default();
        let clock_ms = (!self.has_wrong_clock).then(|| START_MS + now().as_millis() as i64);
        let reading = Reading { table, began, schema: schema.as_ref(), rows, clock_ms };
        let (mut losses, disks) = (self.losses.writes.clone(), self.truth().disks());
        let table = (table, self.meta.table(table).map(|table| table.id));
        self.oracles.ledger.audit(&reading, |key, at| excuse::missing_row(&mut losses, &disks, table, key, at))
    }
}

impl Hub {
    /// How a query of `[expect]` counts if it has found nothing wrong.
    pub(in crate::run) fn worth_of_query(&self, sql: &str) -> Result<(), Skip> {
        let State { model, meta, losses, .. } = &*self.state();
        let mut tables = statement::facts(sql).map(|facts| facts.reads).unwrap_or_default();
        let read = model.with_feeders(tables.iter().filter_map(|name| meta.table(name)).collect());
        tables.extend(read.iter().map(|table| table.name.clone()));
        excuse::query(&losses.writes, &tables).map_or(Ok(()), Err)
    }
}

impl Losses {
    /// Reports the rows that were given up without the scenario's word. They make a written scenario vacuous.
    pub(in crate::run) fn settle_given_up_rows(&self, plan: &Plan, account: &mut Account) {
        let by_remedy: u64 = self.writes.iter().filter(|loss| loss.is_by_remedy).map(|loss| loss.rows).sum();
        let demand = Demand::oracle(NAME);
        let what = match (by_remedy, account.entry(&demand).skipped.get(&Skip::GivenUp)) {
            (0, None) => return,
            (0, Some(rows)) => format!("a recovery passed over an intact copy of {}", counted(*rows, "row")),
            (rows, _) => format!("the simulator's remedy gave up {}", counted(rows, "row")),
        };
        let entry = account.entry(&demand);
        entry.remark = Some(what.clone());
        // No table is read once the remedy has given up the catalog.
        let unread = entry.skipped.remove(&Skip::NotReached).unwrap_or(0);
        entry.skip(if self.has_lost_all { Skip::GivenUp } else { Skip::NotReached }, unread);

        let is_as_written = plan.origin != Origin::Generated && plan.branches.is_empty();
        if is_as_written && !plan.accept_data_loss {
            (entry.need, entry.checked) = (Need::EachRun, 0);
            entry.detail = Some(format!("{what}: keep an intact majority, or add `accept_data_loss = true`"));
        }
        account.waive_skipped(Demanded::Query, Skip::GivenUp);
    }
}

/// What `DESCRIBE` shows a client.
fn describe(meta: &MetaState, name: &str) -> Option<Schema> {
    meta.table(name).filter(|table| table.view.is_none()).map(|table| table.schema.clone())
}
