//! A query that must return no row whenever it is asked: what holds of tables and views at every moment, not only at the end.

use std::time::Duration;

use engine::frontend::Output;

use super::{Client, unfit};
use crate::outcome::cause::CHECK_FAILED;
use crate::run::clients::as_text;
use crate::run::steps::Failed;
use crate::scenario::period::Period;

/// What the answer is while a table is still to be made, or a view to be filled.
const NOT_YET: [&str; 2] = ["unknown_table", "view_not_ready"];

/// Asks `ops` times, from when everything that the query names is there.
pub(super) async fn run(client: Client, query: &str, staleness: Option<Period>, ops: u64) -> Result<(), Failed> {
    if let Some(staleness) = staleness {
        client.reads_within(staleness.duration()).await?;
    }
    for op in 1..=ops {
        client.turn().await;
        let rows = loop {
            match client.clients.execute(&client.name, query, client.within()).await {
                output if client.gives_up(&output) => break Vec::new(),
                Ok(Output::Rows { batches, .. }) => {
                    break as_text(&batches).map_err(|err| unfit(format!("{query}: {err}")))?;
                }
                Ok(_) => return Err(unfit(format!("{query}: the statement is not a query"))),
                Err(err) if NOT_YET.contains(&err.code()) => madsim::time::sleep(Duration::from_millis(50)).await,
                Err(err) => return Err(client.failed(op, &err)),
            }
        };
        if !rows.is_empty() {
            let shown = rows.iter().take(5).map(|row| row.join(", "));
            let evidence = std::iter::once(query.to_string()).chain(shown).collect();
            return Err(client.wrong(op, CHECK_FAILED, evidence));
        }
    }
    Ok(())
}
