//! Repeats a query that must never return a row.

use engine::frontend::Output;

use super::{Client, PATIENCE, unfit, wrong};
use crate::outcome::account::{Demand, Kind, Skip};
use crate::outcome::cause::CHECK_FAILED;
use crate::plan::model::PlannedWorkload;
use crate::run::clients::{Clients, as_text};
use crate::run::steps::Failed;
use crate::scenario::model::WorkloadKind;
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
                Err(err) if client.retries(op, query, &err).await? => {}
                Err(err) => return Err(client.failed(op, &err)),
            }
        };
        expect_none(&client.clients, &client.demand, format!("client {}, statement {op}", client.name), query, &rows)?;
    }
    Ok(())
}

/// Runs the query of a `check` once more, after its clients have ended. A step may have dropped what it reads.
pub(in crate::run) async fn ask_again(clients: &Clients, workload: &PlannedWorkload) -> Result<(), Failed> {
    let WorkloadKind::Check { query, .. } = &workload.kind else { return Ok(()) };
    let demand = Demand::new(Kind::Workload, &workload.name);
    let client = format!("{} again", workload.name);
    let Ok(Output::Rows { batches, .. }) = clients.execute(&client, query, PATIENCE).await else {
        clients.hub().account(&demand, Err(Skip::Refused));
        return Ok(());
    };
    let rows = as_text(&batches).map_err(|err| unfit(format!("{query}: {err}")))?;
    expect_none(clients, &demand, format!("{}, after its last operation", workload.name), query, &rows)
}

fn expect_none(
    clients: &Clients,
    demand: &Demand,
    asker: String,
    query: &str,
    rows: &[Vec<String>],
) -> Result<(), Failed> {
    if rows.is_empty() {
        return Ok(());
    }
    let shown = rows.iter().take(5).map(|row| row.join(", "));
    let failed = wrong(clients, demand, CHECK_FAILED, [asker, query.to_string()].into_iter().chain(shown).collect());
    clients.hub().blame(&failed, query);
    Err(failed)
}
