//! Producers of a source's topic. Each puts, replaces and deletes rows under its own keys, so the final table is the same for every
//! seed. The oracle `sources` checks the result.

use engine::types::{Column, Op, Value};

use super::rows::{Cells, field_cell, key_cell};
use super::{Client, Verb, unfit};
use crate::run::steps::Failed;
use crate::scenario::Mix;

/// The messages of one batch.
const BATCH_MESSAGES: u64 = 4;

pub(super) async fn run(client: Client, table: &str, mix: Mix, ops: u64) -> Result<(), Failed> {
    let table = client.table(table).await?;
    let kafka = client.clients.kafka().map_err(unfit)?;
    // The numbers of the rows that exist.
    let mut rows: Vec<u64> = Vec::new();
    let mut batch: Vec<(Op, Cells)> = Vec::new();
    for op in 1..=ops {
        client.turn().await;
        let chosen = client.draws.range(format!("op{op}/row"), 0..rows.len().max(1) as u64) as usize;
        let (kind, number) = match client.verb(op, mix) {
            Verb::Update if !rows.is_empty() => (Op::Put, rows[chosen]),
            Verb::Delete if !rows.is_empty() => (Op::Delete, rows.swap_remove(chosen)),
            _ => {
                rows.push(op);
                (Op::Put, op)
            }
        };
        let cell = |(at, column): (usize, &Column)| -> Value {
            match table.schema.is_key(at) {
                true => key_cell(column.column_type, client.of_all, client.of_all * 1_000_000 + number),
                false => field_cell(column.column_type, client.draws.range(format!("op{op}/cell{at}"), 0..8)),
            }
        };
        batch.push((kind, table.schema.columns().iter().enumerate().map(cell).collect()));
        if op.is_multiple_of(BATCH_MESSAGES) || op == ops {
            kafka.produce_rows(&table, &std::mem::take(&mut batch)).await.map_err(unfit)?;
        }
    }
    Ok(())
}
