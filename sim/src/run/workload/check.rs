//! Repeats a query that must never return a row.

use engine::frontend::Output;

use super::{Client, NOT_YET, POLL, unfit};
use crate::outcome::cause::CHECK_FAILED;
use crate::run::clients::as_text;
use crate::run::steps::Failed;
use crate::scenario::period::Period;

/// Runs the query `ops` times, once its tables and views are ready.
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
                Err(err) if NOT_YET.contains(&err.code()) => madsim::time::sleep(POLL).await,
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
