//! Bank transfers in a ledger. One statement writes, corrects or cancels both rows of a transfer.
//!
//! The key is `(transfer, account)`, and `transfer` alone selects the region. So both rows are in one log entry, and the
//! ledger's sum is always 0. Each read checks every transfer in the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use engine::Result;
use engine::catalog::{PartitionRule, TableDef};
use engine::frontend::Output;
use engine::types::ColumnType;

use super::{Client, Verb, unfit};
use crate::run::clients::{as_rows, keyed};
use crate::run::steps::Failed;
use crate::scenario::Mix;
use crate::scenario::period::Period;

/// How many accounts there are: few, so that each is in many transfers.
const ACCOUNTS: u64 = 10;

/// The columns of the ledger; the first two are its row key.
const COLUMNS: [(&str, ColumnType); 3] =
    [("transfer", ColumnType::String), ("account", ColumnType::Int64), ("amount", ColumnType::Int64)];

pub(super) async fn run(
    client: Client,
    table: &str,
    mix: Mix,
    staleness: Option<Period>,
    ops: u64,
) -> Result<(), Failed> {
    let table = client.table(table).await?;
    fits(&table, client.clients.options().atomic_bytes())?;
    let staleness = staleness.map(|staleness| staleness.duration());
    if let Some(staleness) = staleness {
        client.reads_within(staleness).await?;
    }
    let mut teller = Teller { client, table, staleness, made: BTreeMap::new() };
    for op in 1..=ops {
        teller.client.turn().await;
        teller.op(op, mix).await?;
    }
    // A last read checks that all of the client's transfers are there.
    teller.audit(ops).await
}

/// A client and its transfers.
struct Teller {
    client: Client,
    table: TableDef,
    /// How old its reads may be. None: they must be current.
    staleness: Option<Duration>,
    /// Its own transfers that are in the ledger.
    made: BTreeMap<String, Transfer>,
}

#[derive(Clone, Copy)]
struct Transfer {
    from: u64,
    to: u64,
    amount: u64,
}

impl Teller {
    async fn op(&mut self, op: u64, mix: Mix) -> Result<(), Failed> {
        let (client, table) = (&self.client, &self.table);
        let names: Vec<String> = self.made.keys().cloned().collect();
        let drawn = client.draws.pick(format!("op{op}/transfer"), &names);
        // A client never repeats an amount, so a read shows which version it saw.
        let amount = op * 10 + client.draws.range(format!("op{op}/amount"), 0..10);
        match (client.verb(op, mix), drawn) {
            (Verb::Read, _) => self.audit(op).await?,
            (Verb::Update, Some(name)) => {
                let corrected = Transfer { amount, ..self.made[name] };
                let Transfer { from, .. } = corrected;
                let sql = format!(
                    "UPDATE {} SET amount = CASE WHEN account = {from} THEN -{amount} ELSE {amount} END WHERE transfer = '{name}'",
                    table.name
                );
                let output = client.clients.execute(&client.name, &sql, client.within()).await;
                self.told(name, corrected, &output, true)?;
                match client.finished(op, 2, output)? {
                    true => self.made.insert(name.clone(), corrected),
                    false => self.made.remove(name),
                };
            }
            (Verb::Delete, Some(name)) => {
                let sql = format!("DELETE FROM {} WHERE transfer = '{name}'", table.name);
                let output = client.clients.execute(&client.name, &sql, client.within()).await;
                self.told(name, self.made[name], &output, false)?;
                client.finished(op, 2, output)?;
                self.made.remove(name);
            }
            // Without a transfer of its own it can only make one.
            (Verb::Insert | Verb::Update | Verb::Delete, _) => {
                let name = format!("t{:02}-{op:07}", client.number);
                let from = client.draws.range(format!("op{op}/from"), 0..ACCOUNTS);
                let to = (from + client.draws.range(format!("op{op}/to"), 1..ACCOUNTS)) % ACCOUNTS;
                let transfer = Transfer { from, to, amount };
                if client.try_insert(op, table, sides(table, &name, transfer)?).await? {
                    self.made.insert(name, transfer);
                }
            }
        }
        Ok(())
    }

    /// Reports the answer for both rows of a transfer to the oracle.
    fn told(&self, name: &str, transfer: Transfer, answer: &Result<Output>, is_there: bool) -> Result<(), Failed> {
        let answer = answer.as_ref().map(|_| ()).map_err(Clone::clone);
        for (key, row) in keyed(&self.table, &sides(&self.table, name, transfer)?) {
            self.client.clients.told(&self.table, &key, is_there.then_some(&row), &answer);
        }
        Ok(())
    }

    /// Checks that each transfer has both rows, and that none of the client's own is missing.
    async fn audit(&self, op: u64) -> Result<(), Failed> {
        let sql = format!(
            "SELECT transfer, count(*) AS sides, sum(amount) AS total FROM {} GROUP BY transfer",
            self.table.name
        );
        let rows = self.client.rows(op, &sql).await?;
        let halves = rows.iter().filter(|row| row[1..] != ["2", "0"]);
        let halves: Vec<String> = halves.take(5).map(|row| row.join(", ")).collect();
        if !halves.is_empty() {
            let evidence = [vec!["transfer, sides, sum; expected 2 and 0".to_string()], halves].concat();
            return Err(self.client.wrong(op, "a read saw half of a transfer", evidence));
        }
        let seen = |name: &&String| rows.binary_search_by(|row| row[0].cmp(name)).is_ok();
        match self.made.keys().find(|name| !seen(name)) {
            Some(missing) if self.staleness.is_none() => {
                Err(self.client.wrong(op, "a read misses a transfer", vec![missing.clone()]))
            }
            _ => Ok(()),
        }
    }
}

/// Both sides of a transfer, as rows of the ledger.
fn sides(table: &TableDef, name: &str, transfer: Transfer) -> Result<RecordBatch, Failed> {
    let Transfer { from, to, amount } = transfer;
    let (from, to, amount) = (from as i64, to as i64, amount as i64);
    let columns: [ArrayRef; 3] = [
        Arc::new(StringArray::from(vec![name, name])),
        Arc::new(Int64Array::from(vec![from, to])),
        Arc::new(Int64Array::from(vec![-amount, amount])),
    ];
    let rows = RecordBatch::try_from_iter(COLUMNS.into_iter().map(|(name, _)| name).zip(columns));
    let rows = rows.and_then(|rows| as_rows(table, &rows));
    rows.map_err(|err| unfit(format!("transfer: table {}: {err}", table.name)))
}

/// Checks that both rows of a transfer go to one region. Only then are they atomic.
fn fits(table: &TableDef, atomic_bytes: u64) -> Result<(), Failed> {
    let unfit = |what: &str| Err(unfit(format!("transfer: table {}: expected {what}", table.name)));
    for (name, column_type) in COLUMNS {
        if table.schema.column(name).is_none_or(|(_, column)| column.column_type != column_type) {
            return unfit(&format!("a column {name} {column_type}"));
        }
    }
    let key = table.schema.key().into_iter().map(|at| table.schema.columns()[at].name.as_str());
    if !key.eq(COLUMNS[..2].iter().map(|(name, _)| *name)) {
        return unfit("PRIMARY KEY (transfer, account)");
    }
    let (PartitionRule::Hash { columns, .. } | PartitionRule::Expressions { columns, .. }) = &table.partition;
    if table.regions.len() > 1 && columns.iter().any(|column| column != COLUMNS[0].0) {
        return unfit("PARTITION ON COLUMNS (transfer): both sides must be in one region");
    }
    if atomic_bytes < 256 {
        return unfit("write_batch_bytes = 256 or more: both sides must be in one entry");
    }
    Ok(())
}
