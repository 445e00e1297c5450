//! The final checks of a run, on a cluster that has converged.

use engine::server::Stop;

use super::clients::{Clients, as_text, quoted};
use super::cluster::Cluster;
use super::hub::Hub;
use super::refusal::Before;
use super::steps::{Failed, account_for, check};
use super::{calm, handover, probes, workload};
use crate::draw::Draws;
use crate::oracle::{LIVENESS, ViewOracle};
use crate::outcome::Outcome;
use crate::outcome::account::Demand;
use crate::outcome::cause::Part;
use crate::outcome::line::Line;
use crate::outcome::report::ResultRows;
use crate::plan::Plan;
use crate::record::cells::quoted_rows;
use crate::scenario::Held;

/// Only damage excuses a node that stopped, or that gave up its data.
pub(super) fn nodes(cluster: &Cluster, hub: &Hub) -> Result<(), Failed> {
    let may_stop =
        |node, stop: &Stop| matches!(stop.0, engine::Error::Damaged { .. }) && hub.excuses_damage(LIVENESS, node);
    if let Some((node, stop)) = cluster.stopped().iter().find(|(node, stop)| !may_stop(*node, stop)) {
        return Err(Failed::new(Outcome::Safety, format!("{node} stopped by itself: {stop}")));
    }
    hub.check(|state| state.oracles.images.judge_given_up(|node| state.truth().disk(node).was_damaged));
    Ok(())
}

/// Compares every replica and table with the model. The error says that a table cannot be read.
pub(super) async fn rows(plan: &Plan, cluster: &Cluster, clients: &Clients) -> Result<(), Failed> {
    let hub = clients.hub();
    // An ALTER may have ended only at the calm.
    let tables = Vec::from_iter(hub.state().meta.tables().cloned());
    tables.iter().for_each(|table| hub.learn(table));

    hub.state().tally.set_probing(true);
    calm::check_replicas(cluster, hub, probes::Versions::within(plan.expect.scan_percent)).await;
    let compared = clients.compare_all().await;
    hub.state().tally.set_probing(false);
    compared.map_err(|err| calm::unreadable(Part::Tables, "the tables", &err))
}

/// Appends the rows of each `result` query to `result`.
pub(super) async fn read_result(
    plan: &Plan,
    clients: &Clients,
    result: &mut Vec<(ResultRows, ResultRows)>,
) -> Result<(), Failed> {
    for query in &plan.expect.result {
        let read = rows_of(clients, query).await.map(|rows| result.push(rows));
        let worth = clients.hub().worth_of_query(query);
        account_for(clients.hub(), Some(Demand::result(query)), query, read.map(|()| worth))?;
    }
    Ok(())
}

/// Runs the queries that must return no row: those of the workloads, and the engine's own check of its views.
pub(super) async fn queries(plan: &Plan, cluster: &Cluster, clients: &Clients) -> Result<(), Failed> {
    let hub = clients.hub();
    hub.state().tally.set_probing(true);
    for planned in plan.workloads.iter().filter(|planned| !hub.holds_workload(&planned.name)) {
        workload::ask_again(clients, planned).await?;
    }

    // ADMIN CHECK must agree with the oracles: for all fills after an upgrade, else for one drawn view.
    if hub.state().history.is_taken_over {
        return handover::check_fills(cluster, clients).await;
    }
    let views = hub.state().ready_views();
    let is_exempt = hub.state().is_exempt(ViewOracle::NAME);
    if !is_exempt && let Some(name) = Draws::new(plan.seed).pick("checked view", &views) {
        check(clients, &format!("ADMIN CHECK MATERIALIZED VIEW {}", quoted(name))).await?;
    }
    Ok(())
}

/// Runs every query, so that one failure hides no other.
pub(super) async fn holds(clients: &Clients, holds: &[Held]) -> Result<(), Failed> {
    let mut failures = Vec::new();
    for held in holds {
        let checked = check(clients, &held.sql).await.map_err(|failed| failed.at_line(&Line::Own(held.line)));
        let worth = clients.hub().worth_of_query(&held.sql);
        failures.extend(account_for(clients.hub(), Some(held.demand()), &held.sql, checked.map(|()| worth)).err());
        let may_go_on = |failed: &Failed| {
            failed.outcome == Outcome::Safety
                || failed.outcome == Outcome::Liveness && clients.hub().state().is_beyond_repair()
        };
        if !failures.last().is_none_or(may_go_on) {
            break;
        }
    }
    // A timeout may be waived, so it must not stand for another failure.
    failures.sort_by_key(|failed| failed.outcome == Outcome::Liveness);
    let joined = |first: Failed, next: Failed| Failed { what: format!("{}\n{}", first.what, next.what), ..first };
    failures.into_iter().reduce(joined).map_or(Ok(()), Err)
}

async fn rows_of(clients: &Clients, query: &str) -> Result<(ResultRows, ResultRows), Failed> {
    let wrong = |what: String| Failed::new(Outcome::Safety, format!("{query}: {what}"));
    let before = Before::now(clients);
    let output = clients.query("result", query).await;
    let output = output.map_err(|err| before.failure(clients, query, &err, format!("{query}: {err}")))?;
    clients.hub().note_expected(query, Ok(&output));
    let engine::frontend::Output::Rows { schema, batches } = output else { return Err(wrong("is not a query".into())) };
    let columns = schema.fields().iter().map(|field| field.name().clone()).collect();
    let rows = as_text(&batches).map_err(|err| wrong(err.to_string()))?;
    let plain = ResultRows { query: query.to_string(), columns, rows };
    let rows = quoted_rows(query, &schema, &batches).map_err(|err| wrong(err.to_string()))?;
    Ok((plain.clone(), ResultRows { rows, ..plain }))
}
