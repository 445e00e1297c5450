//! The typed calls: each sends one kind of request, and checks the type of its answer.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Routes, mismatch};
use crate::catalog::{FailedIndex, RegionDef, TableDef, successors};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::metrics::Sample;
use crate::protocol::meta::{MetaAnswer, MetaRequest, ProcedureStatus, ViewStatus};
use crate::protocol::readiness::Unready;
use crate::protocol::region::{
    Checksum, IndexStatus, LegStatus, Moment, PinStatus, PositionStatus, ReplicaStatus, ScanRequest, SstStatus,
};
use crate::protocol::trash::TrashStatus;
use crate::protocol::{RegionRequest, Request, Response};
use crate::types::{NodeId, RegionId};

impl Routes {
    /// Scans `region` on its leader. If the scan names a sequence, any replica that has reached it may answer.
    pub(crate) async fn scan(&self, region: &RegionDef, scan: ScanRequest, deadline: Deadline) -> Result<Response> {
        let has_sequence = scan.upto.is_some();
        let request = RegionRequest::Scan { scan }.to(region.id);
        match self.region(region, &request, deadline).await.result {
            // The end of a fill has no sequence, so a follower can have all rows and still refuse. Only a leader that
            // has caught up answers `Health`, so that request corrects the route. Its verdict does not matter here.
            Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) if has_sequence => {
                self.region(region, &RegionRequest::Health.to(region.id), deadline).await;
                self.region(region, &request, deadline).await.result
            }
            answer => answer,
        }
    }

    /// Scans `region` on any replica whose rows are at most `staleness` old.
    ///
    /// Asks each replica once. It starts with the one that answered last, or else with the one on this node. If none
    /// can answer, it asks the leader for current rows.
    pub(crate) async fn scan_anywhere(
        &self,
        region: &RegionDef,
        scan: ScanRequest,
        staleness: Duration,
        deadline: Deadline,
    ) -> Result<Response> {
        let mut nodes: Vec<NodeId> = region.replicas.values().copied().collect();
        let near = self.cache().near.get(&region.id).copied().or_else(|| self.router.node());
        // If no replica is preferred, the region's number chooses one. That spreads the reads over the nodes.
        let first = near.and_then(|near| nodes.iter().position(|node| *node == near));
        let first = first.unwrap_or(region.id.number() as usize % nodes.len().max(1));
        let first = first.min(nodes.len());
        nodes.rotate_left(first);
        let stale_ms = Some(staleness.as_millis() as u64);
        let stale = RegionRequest::Scan { scan: ScanRequest { stale_ms, ..scan.clone() } }.to(region.id);
        for node in nodes {
            if deadline.is_over() {
                break;
            }
            match self.router.call(node, stale.clone(), self.within(deadline)).await {
                Ok(answer) => {
                    self.cache().near.insert(region.id, node);
                    return Ok(answer);
                }
                // This replica may lag. The view may be ready on another one.
                Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) => {}
                // Another replica would return the same error.
                Err(err @ (Error::Invalid { .. } | Error::SchemaChanged { .. } | Error::TooOld { .. })) => {
                    return Err(err);
                }
                Err(_) => {}
            }
        }
        self.cache().near.remove(&region.id);
        self.region(region, &RegionRequest::Scan { scan }.to(region.id), deadline).await.result
    }

    /// The unique indexes of these tables whose fills have failed.
    pub(crate) async fn failed_indexes(&self, tables: &[TableDef], deadline: Deadline) -> Result<Vec<FailedIndex>> {
        if !tables.iter().any(|table| table.view.is_none() && table.schema.has_lost_an_index()) {
            return Ok(Vec::new());
        }
        match self.meta(MetaRequest::FailedIndexes, deadline).await.result? {
            MetaAnswer::FailedIndexes(mut failed) => {
                failed.retain(|index| tables.iter().any(|table| table.id == index.table));
                Ok(failed)
            }
            other => Err(mismatch(&other)),
        }
    }

    /// The procedures that have not ended.
    pub(crate) async fn procedures(&self, deadline: Deadline) -> Result<Vec<ProcedureStatus>> {
        match self.meta(MetaRequest::Procedures, deadline).await.result? {
            MetaAnswer::Procedures(procedures) => Ok(procedures),
            other => Err(mismatch(&other)),
        }
    }

    /// The views that statements can name, and their stages.
    pub(crate) async fn serving_views(&self, deadline: Deadline) -> Result<Vec<ViewStatus>> {
        let mut views = self.views(deadline).await?;
        let successors = successors(views.iter().map(|status| &status.view));
        views.retain(|status| !successors.contains(&status.view.id));
        Ok(views)
    }

    /// All views by id, with their stages and successors.
    pub(crate) async fn views(&self, deadline: Deadline) -> Result<Vec<ViewStatus>> {
        match self.meta(MetaRequest::Views, deadline).await.result? {
            MetaAnswer::Views(views) => Ok(views),
            other => Err(mismatch(&other)),
        }
    }

    /// The progress of the legs that read `region`.
    pub(crate) async fn legs(&self, region: &RegionDef, deadline: Deadline) -> Result<Vec<LegStatus>> {
        match self.region(region, &RegionRequest::Legs { level: None }.to(region.id), deadline).await.result? {
            Response::Legs(legs) => Ok(legs),
            other => Err(mismatch(&other)),
        }
    }

    /// The position of each source in a region of a view.
    pub(crate) async fn positions(&self, region: &RegionDef, deadline: Deadline) -> Result<Vec<PositionStatus>> {
        match self.region(region, &RegionRequest::Positions.to(region.id), deadline).await.result? {
            Response::Positions(positions) => Ok(positions),
            other => Err(mismatch(&other)),
        }
    }

    /// The progress of the backfill of each index in `region`.
    pub(crate) async fn indexes(&self, region: &RegionDef, deadline: Deadline) -> Result<Vec<IndexStatus>> {
        match self.region(region, &RegionRequest::Indexes.to(region.id), deadline).await.result? {
            Response::Indexes(indexes) => Ok(indexes),
            other => Err(mismatch(&other)),
        }
    }

    /// Asks `node` once for the files of its replicas.
    pub(crate) async fn files(&self, node: NodeId, deadline: Deadline) -> Result<Vec<SstStatus>> {
        let within = self.within(deadline);
        match self.router.call(node, Request::Files, within).await? {
            Response::Files(files) => Ok(files),
            other => Err(mismatch(&other)),
        }
    }

    /// Asks `node` once for the replicas in its trash.
    pub(crate) async fn trash(&self, node: NodeId, deadline: Deadline) -> Result<Vec<TrashStatus>> {
        match self.router.call(node, Request::Trash, self.within(deadline)).await? {
            Response::Trash(replicas) => Ok(replicas),
            other => Err(mismatch(&other)),
        }
    }

    /// Whether `node` answers a ping `within` this time, if only with an error, or its address refuses the connection.
    pub(crate) async fn responds(&self, node: NodeId, within: Duration) -> bool {
        let answer = self.router.call(node, Request::Ping, within).await;
        !matches!(answer, Err(Error::Unknown { .. } | Error::Deadline { .. }))
    }

    /// Asks `node` once whether it is ready.
    pub(crate) async fn readiness(&self, node: NodeId) -> Result<Result<(), Unready>> {
        let within = self.options.lag_timeout() + 2 * Duration::from_millis(self.options.rpc_timeout_ms);
        match self.router.call(node, Request::Readiness, within).await? {
            Response::Readiness(readiness) => Ok(readiness),
            other => Err(mismatch(&other)),
        }
    }

    /// Asks `node` once for its metrics.
    pub(crate) async fn metrics(&self, node: NodeId, deadline: Deadline) -> Result<Vec<Sample>> {
        match self.router.call(node, Request::Metrics, self.within(deadline)).await? {
            Response::Metrics(samples) => Ok(samples),
            other => Err(mismatch(&other)),
        }
    }

    /// The pins of a region.
    pub(crate) async fn pins(&self, region: &RegionDef, deadline: Deadline) -> Result<Vec<PinStatus>> {
        match self.region(region, &RegionRequest::Pins.to(region.id), deadline).await.result? {
            Response::Pins(pins) => Ok(pins),
            other => Err(mismatch(&other)),
        }
    }

    /// Asks `node` once for the states of its replicas.
    pub(crate) async fn status(&self, node: NodeId, deadline: Deadline) -> Result<Vec<ReplicaStatus>> {
        let within = self.within(deadline);
        match self.router.call(node, Request::Status { region: None }, within).await? {
            Response::Status(replicas) => Ok(replicas),
            other => Err(mismatch(&other)),
        }
    }

    /// Sends `request` to the replica of `region` on `node`, and retries until the replica has completed it. That may
    /// take long.
    pub(crate) async fn replica(
        &self,
        region: RegionId,
        node: NodeId,
        request: Request,
        deadline: Deadline,
    ) -> Result<()> {
        match self.node(format!("region {region} on {node}"), node, request, deadline).await? {
            Response::Done => Ok(()),
            other => Err(mismatch(&other)),
        }
    }

    /// Has `node` open the replicas of these regions that it has closed. The first that it cannot open is the error.
    pub(crate) async fn open(&self, regions: BTreeSet<RegionId>, node: NodeId, deadline: Deadline) -> Result<()> {
        match self.node(format!("replicas on {node}"), node, Request::Open { regions }, deadline).await? {
            Response::Opened(came) => came.into_values().collect(),
            other => Err(mismatch(&other)),
        }
    }

    /// The current point in the history of `region`: its last applied entry, its sequence and its schema version.
    pub(crate) async fn moment(&self, region: &RegionDef, deadline: Deadline) -> Result<Moment> {
        match self.region(region, &RegionRequest::Moment.to(region.id), deadline).await.result? {
            Response::Moment(moment) => Ok(moment),
            other => Err(mismatch(&other)),
        }
    }

    /// The checksum of the replica of `region` on `node`.
    ///
    /// A call without an answer is repeated with twice the timeout: the replica may have much to read, or the
    /// connection may have died silently. Other retryable errors, as of a node that is down or lacks the replica, are
    /// retried for only one RPC timeout.
    pub(crate) async fn checksum(
        &self,
        region: RegionId,
        node: NodeId,
        at: Moment,
        deadline: Deadline,
    ) -> Result<Checksum> {
        let mut backoff = self.options.pauses();
        let mut attempt_timeout = self.within(deadline);
        let mut away = Deadline::after(attempt_timeout);
        loop {
            let request = RegionRequest::Checksum { at }.to(region);
            let err = match self.router.call(node, request, attempt_timeout.min(deadline.left())).await {
                Ok(Response::Checksum(checksum)) => return Ok(checksum),
                Ok(other) => return Err(mismatch(&other)),
                Err(err) => err,
            };
            if matches!(err, Error::Unknown { .. }) {
                attempt_timeout = attempt_timeout.saturating_mul(2);
                away = Deadline::after(self.within(deadline));
            }
            if !err.is_retryable() || deadline.is_over() || !away.pause(&mut backoff).await {
                return Err(err);
            }
        }
    }
}
