//! `UPDATE .. SET column = column + 1` by all clients on the same few rows: none may be lost, none may count twice.

use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch};
use engine::catalog::TableDef;
use engine::frontend::Output;
use engine::types::Value;
use engine::{Error, Result};

use super::rows::condition;
use super::{Client, PATIENCE};
use crate::facts::rows::key_types;
use crate::run::clients::quoted;
use crate::run::steps::Failed;

/// Begins when the table has `rows` rows: the steps that insert them may still be under way.
pub(super) async fn run(client: Client, table: &str, column: &str, rows: u64, ops: u64) -> Result<(), Failed> {
    let table = client.table(table).await?;
    let enough = format!("SELECT count(*) FROM {} HAVING count(*) >= {rows}", quoted(&table.name));
    while client.rows(0, &enough).await?.is_empty() {
        madsim::time::sleep(Duration::from_millis(100)).await;
    }
    let keys = first_keys(&client, &table).await.map_err(|err| client.failed(0, &err))?;
    for op in 1..=ops {
        client.turn().await;
        let Some(key) = client.draws.pick(format!("op{op}/key"), &keys).cloned() else { continue };
        let condition = condition(&table, &key);
        let sql = format!("UPDATE {} SET {column} = {column} + 1 WHERE {condition}", quoted(&table.name));
        let output = client.clients.execute(&client.name, &sql, client.within()).await;
        client.finished(op, 1, output)?;
    }
    Ok(())
}

/// The keys of the first rows of the table: what all clients increment.
async fn first_keys(client: &Client, table: &TableDef) -> Result<Vec<Vec<Value>>> {
    let columns: Vec<String> = table.schema.key().iter().map(|at| quoted(&table.schema.columns()[*at].name)).collect();
    let columns = columns.join(", ");
    let sql = format!("SELECT {columns} FROM {} ORDER BY {columns} LIMIT 8", quoted(&table.name));
    let Output::Rows { batches, .. } = client.clients.execute(&client.name, &sql, PATIENCE).await? else {
        return Err(Error::Stopped);
    };
    let rows = |batch: &RecordBatch| -> Vec<Vec<Value>> {
        let types = key_types(table);
        let columns: Vec<ArrayRef> = batch
            .columns()
            .iter()
            .zip(types)
            .map(|(column, column_type)| {
                arrow::compute::cast(column, &column_type.to_arrow()).unwrap_or_else(|_| column.clone())
            })
            .collect();
        let row = |number: usize| columns.iter().map(|column| Value::of_cell(column, number)).collect();
        (0..batch.num_rows()).map(row).collect()
    };
    Ok(batches.iter().flat_map(rows).collect())
}
