//! Repeats a query that must never return a row.

use engine::frontend::Output;

use super::encore::Allowed;
use super::{Client, PATIENCE, check_forbidden, unfit, wrong};
use crate::outcome::account::{Demand, Kind, Skip};
use crate::outcome::cause::CHECK_FAILED;
use crate::plan::PlannedWorkload;
use crate::run::clients::{Clients, as_text};
use crate::run::steps::Failed;
use crate::scenario::WorkloadKind;
use crate::scenario::period::Period;

/// Runs the query `ops` times, once its tables and views are ready. It then goes on in the background.
pub(super) async fn run(client: Client, query: &str, staleness: Option<Period>, ops: u64) -> Result<(), Failed> {
    if let Some(staleness) = staleness {
        client.reads_within(staleness.duration()).await?;
    }
    for op in 1..=ops {
        client.turn().await;
        loop {
            match client.clients.execute(&client.name, query, client.within()).await {
                output if client.gives_up(&output) => break,
                Ok(output) => break expect_none(&client.clients, &client.demand, client.place(op), query, &output)?,
                Err(err) if client.retries(op, query, &err).await? => {}
                Err(err) => return Err(client.failed(op, &err)),
            }
        }
    }
    client.go_on(vec![query.to_string()], Allowed::NoRow, ops);
    Ok(())
}

/// Runs the query of a `check` once more, after its clients have ended. A step may have dropped what it reads.
pub(in crate::run) async fn ask_again(clients: &Clients, workload: &PlannedWorkload) -> Result<(), Failed> {
    let WorkloadKind::Check { query, .. } = &workload.kind else { return Ok(()) };
    let demand = Demand::new(Kind::Workload, &workload.name);
    let client = format!("{} again", workload.name);
    let asker = format!("{}, after its last operation", workload.name);
    match clients.execute(&client, query, PATIENCE).await {
        Ok(output) => expect_none(clients, &demand, asker, query, &output),
        Err(err) => {
            check_forbidden(clients, &demand, &workload.forbid, asker, query, &err)?;
            clients.hub().account(&demand, Err(Skip::Refused));
            Ok(())
        }
    }
}

pub(super) fn expect_none(
    clients: &Clients,
    demand: &Demand,
    asker: String,
    query: &str,
    output: &Output,
) -> Result<(), Failed> {
    let Output::Rows { batches, .. } = output else {
        return Err(unfit(format!("{query}: the statement is not a query")));
    };
    let rows = as_text(batches).map_err(|err| unfit(format!("{query}: {err}")))?;
    if rows.is_empty() {
        return Ok(());
    }
    let shown = rows.iter().take(5).map(|row| row.join(", "));
    let failed = wrong(clients, demand, CHECK_FAILED, [asker, query.to_string()].into_iter().chain(shown).collect());
    Err(clients.hub().blame(failed, query))
}
