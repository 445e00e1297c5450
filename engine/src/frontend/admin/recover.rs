//! `ADMIN RECOVER`: gives each region that has lost its majority to its best surviving replica.
//!
//! 1. Each node reports its replicas ([`survey`]), because meta may be one of those regions. Where several replicas
//!    survive, they verify their files first.
//! 2. Meta logs the findings, and makes the catalog agree with them (`meta::state::reconcile`).
//! 3. The nodes store meta's roster. They then refuse the late requests of ended procedures and of older sessions.
//! 4. Each survivor becomes its region's only voter. With that entry it detaches its views, or fails as a view.
//! 5. The statement returns when no view can be read that may have lost rows, and no TRUNCATE can remove later rows.
//!
//! The statement can be repeated after any failure.
//!
//! The preview opens no closed replica, and the recovery does. So the recovery may save more rows than the preview
//! said. The preview fails with `busy` where a closed replica could make the result worse than it says: if the survivor
//! is damaged, or if only the closed replica can show whether the region has a majority.
//!
//! A replica that cannot open has no vote. The statement waits for it for a limited time. It then fails with `busy`, if
//! the replica is a member of a region without a majority, or if such replicas may be a majority that no open log knows.
//! Only the operator gives a replica up, by naming its node.
//!
//! A delayed request cannot undo a recovery or start another. A region refuses to be recovered if its lost nodes have
//! returned since the statement began.

mod preview;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use seedbed_io::runtime::Instant;

use self::survey::Survey;
use crate::catalog::{ClusterChange, Fate, Findings, RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::{Routes, mismatch};
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::meta::MetaAnswer;
use crate::protocol::region::{ReplicaStatus, ViewChange};
use crate::protocol::split::SplitChange;
use crate::protocol::{ProcedureRef, RegionRequest, Request, Response};
use crate::sql::Recovery;
use crate::task::join_all;
use crate::types::{NodeId, ProcedureId, RegionId};

/// The longest wait for a replica that is being opened. It is also at most a quarter of the statement's timeout.
const OPENING_MAX: Duration = Duration::from_secs(30);

impl Session {
    pub(in crate::frontend) async fn recover(&self, recovery: &Recovery, deadline: Deadline) -> Result<Output> {
        let &Recovery { ref without, starts_empty, accepts_loss } = recovery;
        let routes = self.frontend().routes();
        let nodes = living_nodes(routes, without, deadline).await?;
        let soon = || Instant::now() + (deadline.left() / 4).min(OPENING_MAX);
        let opened_by = soon();
        let settle = |opened_by| Box::pin(settled_survey(self.frontend(), &nodes, without, opened_by, deadline));
        let (mut survey, mut tables) = settle(opened_by).await?;
        if accepts_loss && open_closed(routes, &survey, &tables, deadline).await? {
            (survey, tables) = settle(opened_by).await?;
        }
        if examine_rivals(routes, &survey, &tables, deadline).await {
            // An error that this has found may pass too.
            (survey, tables) = settle(soon()).await?;
        }
        if let Some((region, nodes)) = survey.unheard_majority(&tables) {
            let nodes = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
            let what = format!(
                "region {region} may have its majority in replicas that are not open, on {nodes}. Restart those nodes \
                 or repair their disks. To give the replicas up, add their nodes to WITHOUT NODES"
            );
            return Err(Error::Busy { what });
        }
        if let Some((region, node)) = survey.unopened_member(&tables) {
            let what = format!(
                "{node} has not opened its replica of region {region}, which may have the newest rows. Wait, or repair \
                 that disk. To give the replica up, add {} to WITHOUT NODES",
                node.0
            );
            return Err(Error::Busy { what });
        }
        if !accepts_loss {
            if let Some((node, region)) = survey.closed_witness(&tables) {
                let what = format!(
                    "only the closed replica on {node} can show whether region {region} has a majority. Restart that \
                     node, and repeat the preview"
                );
                return Err(Error::Busy { what });
            }
            if let Some((node, region)) = survey.closed_rival(&tables) {
                let what = format!(
                    "the open replicas of region {region} are damaged, so the recovery may choose the closed one on \
                     {node}. Restart that node or run ADMIN OPEN REPLICA there, and repeat the preview"
                );
                return Err(Error::Busy { what });
            }
            return preview::rows(&survey, &survey.findings(&tables, starts_empty), &tables);
        }

        let findings = survey.findings(&tables, starts_empty);
        let recovered = self.carry_out(&survey, findings, &tables, deadline).await;
        routes.forget_tables();
        recovered.map(|()| Output::Done).map_err(|err| Error::Unknown {
            message: format!("some regions may be recovered, so repeat the statement: {err}"),
        })
    }

    async fn carry_out(
        &self,
        survey: &Survey,
        findings: Findings,
        tables: &[TableDef],
        deadline: Deadline,
    ) -> Result<()> {
        let routes = self.frontend().routes();
        prepare_adoptions(routes, survey, &findings, tables, deadline).await?;
        if findings.is_of_meta() {
            recover_meta(routes, survey, &findings, deadline).await?;
        } else if !findings.regions.is_empty() || !findings.traces.tables.is_empty() {
            let defs = tables.iter().flat_map(|table| &table.regions);
            let placed = defs.filter(|def| findings.regions.contains_key(&def.id)).cloned().collect();
            let change = ClusterChange::ReconcileIf { findings: Box::new(findings.clone()), placed };
            self.change_cluster(&change, deadline).await?;
        }
        fence(self.frontend(), &findings, deadline).await?;
        let recovered = recover_regions(routes, survey, &findings, deadline).await;
        recovered.and(fail_views(routes, deadline).await)?;
        Box::pin(finish_truncates(routes, &findings, deadline)).await
    }
}

/// The nodes that answer. All others must be in `without`, and no other node may reach them.
async fn living_nodes(routes: &Routes, without: &BTreeSet<NodeId>, deadline: Deadline) -> Result<Vec<NodeId>> {
    let nodes = routes.meta_nodes();
    if let Some(unknown) = without.iter().find(|node| !nodes.contains(node)) {
        return Err(Error::invalid(Invalid::OutOfRange, format!("{unknown} is not a node of the cluster")));
    }
    let (mut living, mut silent) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.iter().zip(join_all(nodes.iter().map(|node| routes.status(*node, deadline))).await) {
        match answer {
            Ok(_) => living.push(*node),
            Err(_) if without.contains(node) => silent.push(*node),
            // The connection may be from before a restart of the node.
            Err(_) if routes.status(*node, deadline).await.is_ok() => living.push(*node),
            Err(err) => {
                let what = format!("{node} does not answer. Start it, or name it as lost: {err}");
                return Err(Error::Busy { what });
            }
        }
    }

    let askers = living.iter().filter(|node| !without.contains(node));
    let pairs = Vec::from_iter(askers.flat_map(|asker| silent.iter().map(move |lost| (*asker, *lost))));
    let mut asked = Vec::new();
    for (asker, lost) in &pairs {
        asked.push(routes.node(format!("node {lost}"), *asker, Request::StatusOf(*lost), deadline));
    }
    for ((asker, lost), answer) in pairs.iter().zip(join_all(asked).await) {
        if matches!(answer?, Response::Status(replicas) if !replicas.is_empty()) {
            let message =
                format!("{lost} is not lost: {asker} reaches it. Stop it first, or send the statement to {asker}");
            return Err(Error::invalid(Invalid::OutOfRange, message));
        }
    }
    Ok(living)
}

/// Surveys the nodes until two surveys in a row agree. Returns the second, and the catalog from between them.
///
/// The nodes answer at different times, so one survey can miss a replica that moves. A region without a majority
/// cannot change. A replica that is being opened has until `opened_by`.
async fn settled_survey(
    frontend: &Frontend,
    nodes: &[NodeId],
    without: &BTreeSet<NodeId>,
    opened_by: Instant,
    deadline: Deadline,
) -> Result<(Survey, Vec<TableDef>)> {
    let routes = frontend.routes();
    let mut backoff = routes.backoff();
    let mut earlier = take_survey(routes, nodes, without, deadline).await?;
    loop {
        let Some(meta) = earlier.best(RegionId::META) else {
            return Err(Error::invalid(Invalid::OutOfRange, "no replica of meta survives: restore a backup"));
        };
        // A table in the catalog must be older than the survey, or its regions would seem lost.
        let tables = match earlier.has_majority(RegionId::META) {
            true => routes.tables(deadline).await?,
            false => local_tables(routes, &meta.status, deadline).await?,
        };
        if earlier.has_majority(RegionId::META) {
            earlier.recoveries = frontend.current_roster(deadline.left()).await?.recoveries;
        }
        let mut later = take_survey(routes, nodes, without, deadline).await?;
        later.recoveries = earlier.recoveries.clone();

        let agree = earlier.losses(&tables) == later.losses(&tables) && later.best(RegionId::META).is_some();
        if agree && (Instant::now() >= opened_by || !later.awaits_opening(&tables)) {
            return Ok((later, tables));
        }
        if !deadline.pause(&mut backoff).await {
            return Err(Error::Busy { what: "the replicas keep changing, so nothing was recovered".into() });
        }
        earlier = later;
    }
}

/// Makes the candidates for a survivor read their files, so that the next survey shows their damage. Returns whether
/// there are any. One that does not finish stays a candidate: meta keeps the others until it is verified.
async fn examine_rivals(routes: &Routes, survey: &Survey, tables: &[TableDef], deadline: Deadline) -> bool {
    let soon = Deadline::after(deadline.left() / 3);
    let mut asked = Vec::new();
    for ReplicaStatus { region, replica, node, .. } in survey.rivals(tables) {
        asked.push(routes.replica(*region, *node, Request::Examine(*replica), soon));
    }
    !join_all(asked).await.is_empty()
}

async fn take_survey(
    routes: &Routes,
    nodes: &[NodeId],
    without: &BTreeSet<NodeId>,
    deadline: Deadline,
) -> Result<Survey> {
    let mut asked = Vec::new();
    for node in nodes {
        asked.push(routes.node(format!("node {node}"), *node, Request::Inventory, deadline));
    }
    let mut inventories = BTreeMap::new();
    for (node, answer) in nodes.iter().zip(join_all(asked).await) {
        match answer? {
            Response::Inventory(inventory) => inventories.insert(*node, *inventory),
            other => return Err(mismatch(&other)),
        };
    }
    Ok(Survey::new(inventories, without))
}

/// The catalog as one replica of meta has applied it.
async fn local_tables(routes: &Routes, meta: &ReplicaStatus, deadline: Deadline) -> Result<Vec<TableDef>> {
    match routes.node("meta".to_string(), meta.node, Request::LocalTables, deadline).await? {
        Response::Meta(MetaAnswer::Tables(tables)) => Ok(tables),
        other => Err(mismatch(&other)),
    }
}

/// Opens the closed replicas that may have the newest rows. Returns whether it has opened any.
async fn open_closed(routes: &Routes, survey: &Survey, tables: &[TableDef], deadline: Deadline) -> Result<bool> {
    let mut has_opened = false;
    for (node, region) in survey.worth_opening(tables) {
        // The answer has an error for a replica that is damaged.
        let open = Request::Open { regions: [region].into() };
        match routes.node(format!("region {region} on {node}"), node, open, deadline).await? {
            Response::Opened(regions) => has_opened |= regions.values().any(Result::is_ok),
            other => return Err(mismatch(&other)),
        }
    }
    Ok(has_opened)
}

/// Gives the roster to the surveyed nodes. One that cannot store it learns it from its peers' beats.
async fn fence(frontend: &Frontend, findings: &Findings, deadline: Deadline) -> Result<()> {
    let routes = frontend.routes();
    let request = Request::StoreRoster(Box::new(frontend.current_roster(deadline.left()).await?));
    let soon = Deadline::after(deadline.left() / 4);
    let mut asked = Vec::new();
    for node in findings.stores.keys() {
        asked.push(routes.node(format!("node {node}"), *node, request.clone(), soon));
    }
    let answers = join_all(asked).await;
    answers.into_iter().reduce(Result::or).transpose().map(drop)
}

async fn prepare_adoptions(
    routes: &Routes,
    survey: &Survey,
    findings: &Findings,
    tables: &[TableDef],
    deadline: Deadline,
) -> Result<()> {
    // A new replica can replay a log only from the table's first schema, which may be lost with the catalog's entry.
    for table in findings.traces.tables.values().filter(|table| findings.can_adopt(table)) {
        if !findings.traces.origins.contains_key(&table.id) && tables.iter().all(|known| known.id != table.id) {
            for ReplicaStatus { region, replica, node, .. } in survey.replicas_of(table.id) {
                routes.replica(*region, *node, Request::PurgeFirstEntry(*replica), deadline).await?;
            }
        }
    }

    Ok(())
}

async fn recover_meta(routes: &Routes, survey: &Survey, findings: &Findings, deadline: Deadline) -> Result<()> {
    let meta = &survey.best(RegionId::META).expect("the findings have its survivor").status;
    let (surveyed, findings) = (survey.last_entry(RegionId::META), Some(Box::new(findings.clone())));
    let request = Request::Force { replica: meta.replica, surveyed, findings, split: None };
    routes.replica(RegionId::META, meta.node, request, deadline).await
}

/// Gives each region to its survivor, or to the empty replica that meta has placed. One region's failure stops no
/// other.
async fn recover_regions(routes: &Routes, survey: &Survey, findings: &Findings, deadline: Deadline) -> Result<()> {
    let mut asked = Vec::new();
    for table in routes.tables(deadline).await? {
        let may_be_empty = findings.starts_empty || table.view.is_some();
        for def in table.regions {
            let voter = match fate_of(def.id, findings) {
                Fate::Survivor(replica) => def.replicas.get_key_value(&replica),
                Fate::Lost if may_be_empty && def.replicas.len() == 1 => {
                    def.replicas.iter().find(|(replica, node)| survey.is_new(**replica, **node))
                }
                Fate::Lost | Fate::Intact => None,
            };
            if let Some((replica, node)) = voter {
                let (surveyed, split) = (survey.last_entry(def.id), SplitChange::after_recovery(&table.schema));
                let force = Request::Force { replica: *replica, surveyed, findings: None, split };
                asked.push(routes.replica(def.id, *node, force, deadline));
            }
        }
    }
    join_all(asked).await.into_iter().collect()
}

/// The findings of meta's recovery leave out the regions without any replica. All others leave out the intact ones.
fn fate_of(region: RegionId, findings: &Findings) -> Fate {
    let unlisted = if findings.is_of_meta() { Fate::Lost } else { Fate::Intact };
    findings.regions.get(&region).map_or(unlisted, |found| found.fate)
}

/// Makes all regions of the failed views refuse reads. Meta does that too, but in the background.
async fn fail_views(routes: &Routes, deadline: Deadline) -> Result<()> {
    let by = ProcedureRef { procedure: ProcedureId::default(), step: 0, term: 0 };
    for status in routes.views(deadline).await? {
        let Some(reason) = status.failure() else { continue };
        for def in &status.view.regions {
            let fail = RegionRequest::View { change: ViewChange::Fail { reason: reason.clone() }, by }.to(def.id);
            match routes.region(def, &fail, deadline).await.result {
                // The view was dropped meanwhile.
                Ok(_) | Err(Error::RegionNotFound { .. }) => {}
                Err(err) => return Err(err),
            }
        }
    }
    Ok(())
}

/// Makes the regions apply the running TRUNCATEs. Meta does that too, but perhaps after the next write.
async fn finish_truncates(routes: &Routes, findings: &Findings, deadline: Deadline) -> Result<()> {
    // An intact region may be one that an interrupted attempt has recovered.
    let serves = |def: &&RegionDef| findings.starts_empty || fate_of(def.id, findings) != Fate::Lost;
    let mut backoff = routes.backoff();
    loop {
        // The catalog comes first, so that a name stands for no later table than the procedure's.
        let tables = routes.tables(deadline).await?;
        let mut running = routes.procedures(deadline).await?;
        running.retain(|procedure| procedure.kind == "truncate_table");

        // A node refuses the request once the procedure has ended, so each round asks meta again.
        let (mut outcome, soon) = (Ok(()), Deadline::after(deadline.left() / 4));
        for procedure in running {
            let by = ProcedureRef { procedure: procedure.id, step: 0, term: 0 };
            let regions = tables.iter().filter(|table| table.name == procedure.table).flat_map(|table| &table.regions);
            for def in regions.filter(serves) {
                let answer = routes.region(def, &RegionRequest::Truncate { by }.to(def.id), soon).await;
                outcome = outcome.and(answer.result.map(drop));
            }
        }
        if outcome.is_ok() || !deadline.pause(&mut backoff).await {
            return outcome;
        }
    }
}
