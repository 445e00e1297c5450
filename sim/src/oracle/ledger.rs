//! The ledger of acknowledged rows. It knows what a client knows: statements, their answers, and a table's columns.
//!
//! # Invariants
//!
//! * An acknowledged row stays readable under its table's name, with its cells. Only a later or concurrent statement
//!   may change or remove it, or its TTL. Any other loss needs a [proof](super::excuse::missing_row).
//! * A statement has no effect after its success. One with an unknown outcome may have its effect at any later time.
//! * A dropped table acknowledges no row.
//!
//! The ledger reads each table at the calm, before each ending that removes rows, and after the last ending. It also
//! checks runs from stored data.
//!
//! A row is *decided* if it is found, if a statement or its TTL removed it, or if its loss has a proof. A proof covers
//! the earlier writes of the keys that a recovery has lost. If the table has no key, or is lost as a whole, it covers
//! that number of rows. Any other row fails the run, unless it is skipped:
//!
//! * `given_up`, `no_history` or `beyond_repair`: damage or a recovery may have lost it.
//! * `uncomputable`: its key depends on a table, a default, time or chance, or its INSERT ran beside a change of the
//!   columns. Or it is missing, and only the counts of DELETEs show that they may have removed it.
//!
//! Does not check: views, sources, rows that come back after a TRUNCATE or a DROP, and cells that are NULL, omitted,
//! computed by an UPDATE, or older than an INSERT with unknown keys. The comparisons with the model check those.

mod audit;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use engine::Error;
use engine::frontend::Output;
use engine::meta::MetaState;
use engine::sql::{Change, Insert, Planner, Source, Statement};
use engine::types::{ColumnId, MergeMode, Schema, Value};

pub(crate) use self::audit::Reading;
use super::checks::Checks;
use super::statements::UNCERTAIN;
use super::{Contents, Oracle, READS, Violation, fail};
use crate::facts::Model;
use crate::outcome::account::Skip;
use crate::statement::Kind;
use crate::statement::rows::{Rows, Term};

pub(crate) const NAME: &str = "ledger";

/// Orders the starts and the answers of statements. Several of them may have the same virtual time.
pub(crate) type Tick = u64;

#[derive(Default)]
pub(crate) struct Ledger {
    now: Tick,
    books: BTreeMap<String, Book>,
    /// A recovery may bring a dropped table back, and may forget the decision on a statement that is then refused.
    has_recovered: bool,
    /// Counts each acknowledged row once.
    checks: Checks,
}

/// What clients did to one name.
#[derive(Default)]
struct Book {
    /// The statements that may still decide a row.
    ops: BTreeMap<Tick, Op>,
    /// The shortest TTL that the table has had.
    ttl_ms: Option<u64>,
    /// The first ingest of each file. A later one may write nothing.
    files: BTreeMap<String, Tick>,
}

struct Op {
    text: String,
    began: Tick,
    /// `Tick::MAX` while it may still take effect.
    ended: Tick,
    /// The rows in its answer, if it has succeeded.
    acknowledged: Option<u64>,
    /// Its acknowledged rows that are not in the account yet.
    uncounted: u64,
    effect: Effect,
}

enum Effect {
    /// With `adds`, its rows replace none.
    Put {
        rows: Option<Rows>,
        adds: bool,
    },
    Update(Term, Vec<(ColumnId, Term)>),
    Delete(Term),
    Truncate,
    Drop,
    Create,
}

/// A statement without an answer. Dropping it leaves its outcome unknown.
pub(crate) struct Pending {
    pub table: String,
    id: Tick,
    schema: Option<Schema>,
    insert: Option<Insert>,
}

/// The columns and options that a name has now.
pub(crate) type Describe<'a> = &'a dyn Fn(&str) -> Option<Schema>;

impl Oracle for Ledger {
    fn name(&self) -> &'static str {
        NAME
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(NAME)
    }

    fn is_required(&self, _: Contents) -> bool {
        false
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        let mut checks = self.checks.clone();
        let ops = self.books.values().flat_map(|book| book.ops.values());
        checks.count(NAME, Err(Skip::NotReached), ops.map(|op| op.uncounted).sum());
        checks
    }
}

impl Ledger {
    pub(crate) fn now(&self) -> Tick {
        self.now
    }

    /// The names that are owed rows.
    pub(crate) fn names(&self) -> Vec<String> {
        let has_rows = |book: &Book| book.ops.values().any(|op| matches!(op.effect, Effect::Put { .. }));
        self.books.iter().filter(|(_, book)| has_rows(book)).map(|(name, _)| name.clone()).collect()
    }

    /// None: the statement decides no row.
    pub(crate) fn begin(&mut self, sql: &str, statement: Statement, describe: Describe) -> Option<Pending> {
        self.has_recovered |= Kind::of(&statement) == Kind::AdminRecover;
        let (table, effect, insert) = match statement {
            Statement::Insert(insert) => (insert.table.clone(), Effect::Put { rows: None, adds: true }, Some(insert)),
            Statement::Change(change) => (change.table.clone(), Effect::of(&change, describe(&change.table)), None),
            Statement::TruncateTable { name } => (name, Effect::Truncate, None),
            Statement::DropTable { name, .. } => (name, Effect::Drop, None),
            Statement::CreateTable(table) => (table.name, Effect::Create, None),
            Statement::AlterTable(alter) => {
                self.book(&alter.name, describe(&alter.name).as_ref());
                return None;
            }
            _ => return None,
        };
        Some(Pending { insert, ..self.open(table, sql, effect, None, describe) })
    }

    /// A client sends rows without SQL, perhaps as a `file`.
    pub(crate) fn begin_load(
        &mut self,
        table: &str,
        rows: &[RecordBatch],
        file: Option<&str>,
        describe: Describe,
    ) -> Pending {
        let rows = describe(table).and_then(|schema| Rows::of_batches(rows, &schema));
        self.open(table.to_string(), "a load", Effect::Put { rows, adds: true }, file, describe)
    }

    pub(crate) fn answer(
        &mut self,
        Pending { table, id, schema: before, insert }: Pending,
        answer: Result<&Output, &Error>,
        describe: Describe,
        planner: &Planner,
    ) -> Result<(), Violation> {
        self.now += 1;
        let (now, has_recovered, schema) = (self.now, self.has_recovered, describe(&table));
        let book = self.book(&table, schema.as_ref());
        let mut op = book.ops.remove(&id).expect("an open statement is kept");
        match answer {
            Ok(Output::Affected(rows)) => (op.ended, op.acknowledged) = (now, Some(*rows)),
            Ok(_) => (op.ended, op.acknowledged) = (now, Some(0)),
            Err(err) if UNCERTAIN.contains(&err.code()) => {}
            Err(_) if has_recovered => op.ended = now,
            Err(_) => return Ok(()),
        }

        // A statement beside an ALTER may have meant the old columns or the new ones.
        let steady = before.filter(|before| schema.as_ref().is_some_and(|now| now.columns() == before.columns()));
        let mut removed = 0;
        match (&mut op.effect, steady) {
            (Effect::Put { rows, adds }, Some(schema)) => {
                *adds &=
                    op.began == id && (schema.row_id().is_some() || schema.options().merge_mode == MergeMode::Append);
                // A query without an answer may be endless.
                if let Some(insert) = insert.filter(|it| answer.is_ok() || matches!(it.source, Source::Values(_))) {
                    *rows = Rows::of_insert(insert, &schema, planner);
                    rows.take_if(|rows| op.acknowledged.is_some_and(|told| told != rows.count as u64));
                }
            }
            (Effect::Put { rows, .. }, None) => *rows = None,
            (Effect::Delete(filter), None) => *filter = Term::Unknown,
            (Effect::Update(filter, set), None) => {
                *filter = Term::Unknown;
                *set = schema.iter().flat_map(Schema::columns).map(|column| (column.id, Term::Unknown)).collect();
            }
            (effect @ (Effect::Truncate | Effect::Drop), _) if answer.is_ok() => {
                let drops = matches!(effect, Effect::Drop);
                let is_over =
                    |_: &Tick, old: &mut Op| old.ended < id && (drops || !matches!(old.effect, Effect::Create));
                removed = book.ops.extract_if(.., is_over).map(|(_, old)| old.uncounted).sum();
                book.files.retain(|_, first| book.ops.values().any(|op| op.began == *first));
                book.ttl_ms.take_if(|_| drops);
            }
            _ => {}
        }
        if let (Effect::Put { rows, .. }, Some(told)) = (&op.effect, op.acknowledged) {
            op.uncounted = rows.as_ref().map_or(told, |rows| rows.count as u64);
        }

        if op.acknowledged > Some(0) && schema.is_none() && !has_recovered && book.was_dropped_before(id) {
            return fail(NAME, "a dropped table acknowledges a write", [format!("table {table}: {}", op.text)]);
        }
        book.ops.insert(id, op);
        self.checks.count(NAME, Ok(()), removed);
        self.checks.count(READS, Err(Skip::Emptied), removed);
        Ok(())
    }

    fn open(&mut self, table: String, text: &str, effect: Effect, file: Option<&str>, describe: Describe) -> Pending {
        self.now += 1;
        let (id, schema) = (self.now, describe(&table));
        let book = self.book(&table, schema.as_ref());
        let began = file.map_or(id, |file| *book.files.entry(file.to_string()).or_insert(id));
        let text = text.chars().take(200).collect();
        book.ops.insert(id, Op { text, began, ended: Tick::MAX, acknowledged: None, uncounted: 0, effect });
        Pending { table, id, schema, insert: None }
    }

    /// The book of a name, which has this schema now.
    fn book(&mut self, table: &str, schema: Option<&Schema>) -> &mut Book {
        let book = self.books.entry(table.to_string()).or_default();
        book.ttl_ms = book.ttl_ms.into_iter().chain(schema.and_then(|schema| schema.options().ttl_ms)).min();
        book
    }
}

impl Book {
    fn was_dropped_before(&self, tick: Tick) -> bool {
        self.ops.values().any(|op| matches!(op.effect, Effect::Drop) && op.ended < tick)
            && !self.ops.values().any(|op| matches!(op.effect, Effect::Create))
    }
}

impl Effect {
    fn of(change: &Change, schema: Option<Schema>) -> Effect {
        let term = |expr| schema.as_ref().map_or(Term::Unknown, |schema| Term::of(expr, schema));
        let filter = change.selection.as_ref().map_or(Term::Constant(Value::Boolean(true)), term);
        let Some(set) = &change.set else { return Effect::Delete(filter) };
        let set = set.iter().filter_map(|(name, expr)| Some((schema.as_ref()?.column(name)?.1.id, term(expr))));
        Effect::Update(filter, set.collect())
    }
}
