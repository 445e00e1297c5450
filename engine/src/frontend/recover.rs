//! `ADMIN RECOVER`: gives each region that has lost its majority to its best surviving replica.
//!
//! The plan comes from the nodes' own reports, because meta may be one of those regions. Meta is recovered first. For
//! each other region, meta fails the views before the survivor serves, so no view is read that has lost rows.
//! The statement can be repeated after any failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::UInt64Array;

use super::deadline::Deadline;
use super::route::{Routes, mismatch};
use super::system::{batch, texts};
use super::{Output, Session};
use crate::catalog::{ClusterChange, RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::protocol::full::FullRequest;
use crate::protocol::meta::MetaAnswer;
use crate::protocol::region::ReplicaStatus;
use crate::protocol::{Request, Response};
use crate::task::join_all;
use crate::types::{LogId, NodeId, RegionId};

/// The intact voter of a region that has the newest log.
struct Survivor {
    status: ReplicaStatus,
    last: LogId,
    /// Whether its voters still have a majority.
    has_majority: bool,
    /// The nodes that run a replica of the region.
    open_on: BTreeSet<NodeId>,
}

impl Session {
    pub(super) async fn recover(
        &self,
        without: &BTreeSet<NodeId>,
        accepts_loss: bool,
        deadline: Deadline,
    ) -> Result<Output> {
        let routes = self.frontend().routes();
        let mut survivors = survivors(routes, without, deadline).await?;
        let Some(meta) = survivors.get(&RegionId::META) else {
            return Err(Error::invalid(Invalid::OutOfRange, "no replica of meta survives: restore a backup"));
        };
        if !accepts_loss {
            let tables =
                if meta.has_majority { routes.tables(deadline).await? } else { meta.tables(routes, deadline).await? };
            return report(&survivors, &tables);
        }

        if !meta.has_majority {
            meta.take_over(routes, deadline).await?;
        }
        // An earlier attempt may have ended between these two steps.
        if !meta.has_majority || meta.status.members.len() == 1 {
            self.change_cluster(&meta.record(), deadline).await?;
        }
        let tables = routes.tables(deadline).await?;
        let regions = Vec::from_iter(tables.iter().flat_map(|table| &table.regions));
        if open_closed(routes, &regions, &survivors, without, deadline).await? {
            survivors = self::survivors(routes, without, deadline).await?;
        }

        // One region's failure stops no other.
        let mut failure = None;
        for survivor in regions.iter().filter_map(|def| survivors.get(&def.id)).filter(|one| !one.has_majority) {
            let recovered = match self.change_cluster(&survivor.record(), deadline).await {
                Ok(_) => survivor.take_over(routes, deadline).await,
                Err(err) => Err(err),
            };
            failure = failure.or(recovered.err());
        }
        routes.forget_tables();
        failure.map_or(Ok(Output::Done), Err)
    }
}

impl Survivor {
    fn record(&self) -> ClusterChange {
        let ReplicaStatus { region, replica: survivor, schema_version, .. } = self.status;
        ClusterChange::Recovered { region, survivor, schema_version }
    }

    /// The catalog as this replica of meta has applied it.
    async fn tables(&self, routes: &Routes, deadline: Deadline) -> Result<Vec<TableDef>> {
        match routes.node("meta".to_string(), self.status.node, FullRequest::LocalTables, deadline).await? {
            Response::Meta(MetaAnswer::Tables(tables)) => Ok(tables),
            other => Err(mismatch(&other)),
        }
    }

    async fn take_over(&self, routes: &Routes, deadline: Deadline) -> Result<()> {
        let ReplicaStatus { region, replica, node, .. } = self.status;
        routes.replica(region, node, FullRequest::Recover(replica), deadline).await
    }
}

/// Opens the closed replicas of the regions that have lost their majority, because one may have the newest rows.
/// Returns whether it has opened any.
async fn open_closed(
    routes: &Routes,
    regions: &[&RegionDef],
    survivors: &BTreeMap<RegionId, Survivor>,
    without: &BTreeSet<NodeId>,
    deadline: Deadline,
) -> Result<bool> {
    let mut has_opened = false;
    for def in regions {
        let mut nodes = Vec::from_iter(def.replicas.values().filter(|node| !without.contains(node)));
        if 2 * nodes.len() > def.replicas.len() {
            continue;
        }
        nodes.retain(|node| survivors.get(&def.id).is_none_or(|one| !one.has_majority && !one.open_on.contains(node)));
        for node in nodes {
            // The answer has an error for a replica that is damaged, or was never created.
            let open = Request::Open { regions: [def.id].into() };
            match routes.node(format!("region {} on {node}", def.id), *node, open, deadline).await? {
                Response::Opened(regions) => has_opened |= regions.values().any(Result::is_ok),
                other => return Err(mismatch(&other)),
            }
        }
    }
    Ok(has_opened)
}

/// Refuses if one of the `silent` nodes runs replicas, and only this frontend cannot reach it.
async fn refuse_if_reachable(routes: &Routes, silent: &[NodeId], others: &[NodeId], deadline: Deadline) -> Result<()> {
    let pairs = Vec::from_iter(others.iter().flat_map(|asker| silent.iter().map(move |lost| (*asker, *lost))));
    let mut asked = Vec::new();
    for (asker, lost) in &pairs {
        asked.push(routes.node(format!("node {lost}"), *asker, FullRequest::StatusOf(*lost), deadline));
    }
    for ((asker, lost), answer) in pairs.iter().zip(join_all(asked).await) {
        if matches!(answer?, Response::Status(replicas) if !replicas.is_empty()) {
            let message =
                format!("{lost} is not lost: {asker} reaches it. Stop it first, or send the statement to {asker}");
            return Err(Error::invalid(Invalid::OutOfRange, message));
        }
    }
    Ok(())
}

/// A replica counts as lost only if its node is in `without`, and does not report it. All other nodes must answer.
async fn survivors(
    routes: &Routes,
    without: &BTreeSet<NodeId>,
    deadline: Deadline,
) -> Result<BTreeMap<RegionId, Survivor>> {
    let nodes = routes.meta_nodes();
    if let Some(unknown) = without.iter().find(|node| !nodes.contains(node)) {
        return Err(Error::invalid(Invalid::OutOfRange, format!("{unknown} is not a node of the cluster")));
    }
    let mut regions: BTreeMap<RegionId, Vec<ReplicaStatus>> = BTreeMap::new();
    let mut silent = Vec::new();
    for (node, answer) in nodes.iter().zip(join_all(nodes.iter().map(|node| routes.status(*node, deadline))).await) {
        match answer {
            Ok(replicas) => replicas.into_iter().for_each(|one| regions.entry(one.region).or_default().push(one)),
            Err(_) if without.contains(node) => silent.push(*node),
            Err(err) => {
                return Err(Error::Busy {
                    what: format!("{node} does not answer. Start it, or name it as lost: {err}"),
                });
            }
        }
    }

    let others = Vec::from_iter(nodes.iter().copied().filter(|node| !without.contains(node)));
    refuse_if_reachable(routes, &silent, &others, deadline).await?;

    let mut survivors = BTreeMap::new();
    for (region, replicas) in regions {
        let mut candidates = Vec::new();
        for status in replicas.iter().filter(|one| one.voters.iter().any(|set| set.contains(&one.replica))) {
            let is_lost = |id: &&_| {
                status.members.get(id).is_some_and(|node| without.contains(node))
                    && replicas.iter().all(|one| one.replica != **id)
            };
            let has_majority = status.voters.iter().all(|set| 2 * set.iter().filter(is_lost).count() < set.len());
            let request = FullRequest::LastEntry(status.replica);
            match routes.node(format!("region {region}"), status.node, request, deadline).await? {
                Response::ReadIndex(last) => candidates.push(Survivor {
                    status: status.clone(),
                    last,
                    has_majority,
                    open_on: replicas.iter().map(|one| one.node).collect(),
                }),
                other => return Err(mismatch(&other)),
            }
        }
        let best = candidates.into_iter().max_by_key(|one| (one.status.damaged.is_none(), one.last));
        survivors.extend(best.map(|best| (region, best)));
    }
    Ok(survivors)
}

/// A row for each region without a majority.
fn report(survivors: &BTreeMap<RegionId, Survivor>, tables: &[TableDef]) -> Result<Output> {
    let mut rows: BTreeMap<RegionId, Option<&Survivor>> =
        tables.iter().flat_map(|table| &table.regions).map(|def| (def.id, None)).collect();
    rows.extend(survivors.iter().map(|(region, survivor)| (*region, Some(survivor))));
    rows.retain(|_, survivor| survivor.is_none_or(|one| !one.has_majority));

    let name = |region: &RegionId| match tables.iter().find(|table| table.id == region.table()) {
        Some(table) => Some(table.name.clone()),
        None => (*region == RegionId::META).then(|| "meta".to_string()),
    };
    let loss = |(region, survivor): (&RegionId, &Option<&Survivor>)| match survivor {
        None => "all rows: no open replica survives, and the region stays unavailable".to_string(),
        Some(one) if *region == RegionId::META => format!("changes of the catalog after entry {}", one.last),
        Some(one) => format!("writes after entry {}; its views need a REFILL", one.last),
    };
    let nodes = UInt64Array::from_iter(rows.values().map(|survivor| survivor.map(|one| one.status.node.0)));
    let (schema, rows) = batch(vec![
        ("region", false, texts(rows.keys().map(|region| Some(region.to_string())))),
        ("table_name", true, texts(rows.keys().map(name))),
        ("survivor_node", true, Arc::new(nodes)),
        ("may_lose", false, texts(rows.iter().map(loss).map(Some))),
    ])?;
    Ok(Output::Rows { schema, batches: vec![rows] })
}
