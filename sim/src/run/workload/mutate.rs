//! A mix of statements on any table. Each client owns its rows, and the oracle `clients` checks every answer.

use std::time::Duration;

use engine::Error;
use engine::catalog::TableDef;
use engine::frontend::Output;
use engine::types::{Column, ColumnType, Key};

use super::rows::{Cells, batch_of, condition, field_cell, key_cell, key_of, key_values, literal};
use super::{Client, Verb, unfit};
use crate::facts::rows::{Row, row};
use crate::run::clients::{as_rows, keyed, quoted};
use crate::run::steps::Failed;
use crate::scenario::Mix;
use crate::scenario::period::Period;

pub(super) async fn run(
    client: Client,
    table: &str,
    mix: Mix,
    staleness: Option<Period>,
    ops: u64,
) -> Result<(), Failed> {
    let table = client.table(table).await?;
    let column = changeable(&table)?;
    let staleness = staleness.map(|staleness| staleness.duration());
    if let Some(staleness) = staleness {
        client.reads_within(staleness).await?;
    }
    let staleness = staleness.unwrap_or_default();
    let mut mutate = Mutate { client, table, column, staleness, keys: 0, held: Vec::new() };
    for op in 1..=ops {
        mutate.client.turn().await;
        mutate.op(op, mix).await?;
    }
    Ok(())
}

struct Mutate {
    client: Client,
    table: TableDef,
    /// The field that updates change.
    column: usize,
    /// How old its reads may be.
    staleness: Duration,
    /// The number of keys that it has created.
    keys: u64,
    /// Rows that it has in the table.
    held: Vec<Cells>,
}

impl Mutate {
    async fn op(&mut self, op: u64, mix: Mix) -> Result<(), Failed> {
        let (client, table, column) = (&self.client, &self.table, self.column);
        // Without a row of its own it can only insert.
        let verb = if self.held.is_empty() { Verb::Insert } else { client.verb(op, mix) };
        let at = match self.held.len() {
            0 => 0,
            count => client.draws.range(format!("op{op}/row"), 0..count as u64) as usize,
        };
        match verb {
            Verb::Insert => {
                self.keys += 1;
                let row = new_row(client, table, self.keys, op);
                if client.try_insert(op, table, batch_of(table, &row)).await? {
                    self.held.push(row);
                }
            }
            Verb::Update => {
                let value = field_cell(table.schema.columns()[column].column_type, client.of_all * 1_000_000 + op);
                let mut cells = self.held[at].clone();
                cells[column] = value.clone();
                let name = quoted(&table.schema.columns()[column].name);
                let condition = condition(table, &key_values(table, &cells));
                let sql = format!("UPDATE {} SET {name} = {} WHERE {condition}", quoted(&table.name), literal(&value));
                let output = client.clients.execute(&client.name, &sql, client.within()).await;
                let answer = output.as_ref().map(|_| ()).map_err(Clone::clone);
                client.clients.told(table, &key_of(table, &cells), Some(&row(&table.schema, cells.clone())), &answer);
                match client.finished(op, 1, output)? {
                    true => self.held[at] = cells,
                    false => drop(self.held.swap_remove(at)),
                }
            }
            Verb::Delete => {
                let row = self.held.swap_remove(at);
                let condition = condition(table, &key_values(table, &row));
                let sql = format!("DELETE FROM {} WHERE {condition}", quoted(&table.name));
                let output = client.clients.execute(&client.name, &sql, client.within()).await;
                let answer = output.as_ref().map(|_| ()).map_err(Clone::clone);
                client.clients.told(table, &key_of(table, &row), None, &answer);
                client.finished(op, 1, output)?;
            }
            Verb::Read => {
                let row = self.held[at].clone();
                let key = key_of(table, &row);
                let condition = condition(table, &key_values(table, &row));
                let sql = format!("SELECT * FROM {} WHERE {condition}", quoted(&table.name));
                let floor = client.clients.floor(table, &key, self.staleness);
                let output = client.clients.execute(&client.name, &sql, client.within()).await;
                if client.gives_up(&output) {
                    return Ok(());
                }
                let Output::Rows { batches, .. } = output.map_err(|err| client.failed(op, &err))? else {
                    return Err(client.failed(op, &Error::Stopped));
                };
                let found = batches.iter().filter_map(|batch| as_rows(table, batch).ok());
                let found: Vec<(Key, Row)> = found.flat_map(|batch| keyed(table, &batch)).collect();
                client.clients.saw(table, &key, floor, &found);
            }
        }
        Ok(())
    }
}

fn new_row(client: &Client, table: &TableDef, key: u64, op: u64) -> Cells {
    let unique = client.of_all * 1_000_000 + key;
    let cell = |(at, column): (usize, &Column)| match table.schema.is_key(at) {
        true => key_cell(column.column_type, client.of_all, unique),
        false => field_cell(column.column_type, unique + op),
    };
    table.schema.columns().iter().enumerate().map(cell).collect()
}

/// The column that updates change. It must be wide enough to tell versions apart.
/// The key must be wide too, so that each client has keys of its own.
fn changeable(table: &TableDef) -> Result<usize, Failed> {
    let wide = |column_type: ColumnType| {
        matches!(
            column_type,
            ColumnType::Int32
                | ColumnType::Int64
                | ColumnType::UInt32
                | ColumnType::UInt64
                | ColumnType::Float64
                | ColumnType::String
                | ColumnType::Binary
        )
    };
    let columns = || table.schema.columns().iter().enumerate();
    let has_room = |column_type: ColumnType| wide(column_type) || matches!(column_type, ColumnType::Timestamp(_));
    let lacks = |what: &str| unfit(format!("mutate: table {} has no {what}", table.name));
    if !columns().any(|(at, column)| table.schema.is_key(at) && has_room(column.column_type)) {
        return Err(lacks("key column of text or of at least 32 bits, which each client needs for its own keys"));
    }
    let field = columns().find(|(at, column)| !table.schema.is_key(*at) && wide(column.column_type));
    field
        .map(|(at, _)| at)
        .ok_or_else(|| lacks("column outside the key, of text or of at least 32 bits, that the clients can update"))
}
