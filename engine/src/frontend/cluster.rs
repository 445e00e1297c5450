//! The statements that change the cluster, `WAIT FOR CLUSTER`, and `sys.nodes`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch, TimestampMillisecondArray, UInt64Array};
use arrow::datatypes::SchemaRef;
use seedbed_io::runtime::{sleep, timeout};

use super::deadline::Deadline;
use super::route::mismatch;
use super::system::{batch, texts};
use super::{Frontend, Output, Session};
use crate::error::{Error, Result};
use crate::protocol::Request;
use crate::protocol::cluster::{ClusterChange, ClusterStatus, FillWait, Lag, NodeState, Trouble};
use crate::protocol::full::{FullRequest, FullResponse};
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::roster::Roster;
use crate::task::join_all;
use crate::types::NodeId;

/// A node counts as down after it has left this many questions about its lag unanswered.
const QUESTIONS_MAX: u32 = 3;

impl Session {
    pub(super) async fn change_cluster(&self, change: &ClusterChange, deadline: Deadline) -> Result<Output> {
        let request = |request| MetaRequest::ChangeCluster { change: change.clone(), request };
        match self.meta(request, deadline).await? {
            MetaAnswer::Controlled => Ok(Output::Done),
            other => Err(mismatch(&other)),
        }
    }
}

impl Frontend {
    /// What meta has ended by now.
    pub(crate) async fn current_roster(&self, within: Duration) -> Result<Roster> {
        match self.routes().ask_meta(FullRequest::Roster { of_leader: true }, Deadline::after(within)).await.result? {
            FullResponse::Roster(answer) => Ok(answer.roster),
            other => Err(mismatch(&other)),
        }
    }

    /// Tells meta that `node` has stored its own removal.
    pub(crate) async fn report_departure(&self, node: NodeId, within: Duration) -> Result<()> {
        self.routes().ask_meta(FullRequest::Depart(node), Deadline::after(within)).await.result.map(drop)
    }

    /// Waits until all changes have ended, and every running node has caught up. Any one node may then stop.
    pub(super) async fn wait_for_cluster(&self, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let nodes = loop {
            let status = self.cluster(Request::Meta(MetaRequest::Cluster).into(), deadline).await?;
            let Some(waiting_for) = status.waits_for else { break status.nodes };
            if !deadline.pause(&mut backoff).await {
                return Err(Error::Deadline { waiting_for });
            }
        };
        let members = nodes.iter().filter(|one| one.state != NodeState::Removed);
        self.wait_for_nodes(members.map(|one| one.node).collect(), deadline).await
    }

    /// Waits until each of `nodes` has caught up, is down, or has a disk that keeps it from catching up.
    async fn wait_for_nodes(&self, mut nodes: BTreeSet<NodeId>, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let mut waiting_for = "the nodes to catch up".to_string();
        let mut silence_max = Duration::from_millis(self.options().rpc_timeout_ms).min(deadline.left() / 2);
        loop {
            let asked =
                join_all(nodes.iter().map(|node| async move { Some((*node, self.lag(*node, silence_max).await?)) }));
            let Ok(lags) = timeout(deadline.left(), asked).await else { break };
            let mut lags: BTreeMap<NodeId, Lag> = lags.into_iter().flatten().collect();
            if !lags.is_empty() {
                let sick = self.with_bad_disks(deadline).await;
                lags.retain(|node, _| !sick.contains(node));
            }

            let Some((node, lag)) = lags.first_key_value() else { return Ok(Output::Done) };
            waiting_for = format!("{node} to catch up: {lag}");
            if !deadline.pause(&mut backoff).await {
                break;
            }

            // The link of a node that catches up may be busy, so it has more time to answer.
            silence_max = self.options().lag_timeout();
            nodes = lags.into_keys().collect();
        }
        Err(Error::Deadline { waiting_for })
    }

    /// Why `node` has not caught up. None: it has, or it is down. It counts as down if it ignores a ping for
    /// `silence_max`, or the question again and again.
    async fn lag(&self, node: NodeId, silence_max: Duration) -> Option<Lag> {
        let mut backoff = self.options().pauses();
        for _ in 0..QUESTIONS_MAX {
            if !self.routes().responds(node, silence_max).await {
                break;
            }
            match self.routes().lag(node).await {
                Ok(lag) => return lag,
                Err(Error::Unknown { .. } | Error::Deadline { .. }) => sleep(backoff.next_pause()).await,
                Err(_) => break,
            }
        }
        None
    }

    /// The nodes whose disks are sick or full, if meta says so soon.
    async fn with_bad_disks(&self, deadline: Deadline) -> BTreeSet<NodeId> {
        let status = self.cluster(FullRequest::ClusterHealth, self.soon(deadline)).await;
        let mut nodes = status.ok().and_then(|status| status.health).unwrap_or_default().nodes;
        nodes.retain(|one| matches!(one.trouble, Some(Trouble::SickDisk | Trouble::FullDisk)));
        nodes.iter().map(|one| one.node).collect()
    }

    pub(super) async fn nodes(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let ClusterStatus { nodes, health, .. } = self.cluster(FullRequest::ClusterHealth, deadline).await?;
        let health = health.unwrap_or_default().nodes;
        // A removed node has none.
        let conditions = || nodes.iter().map(|one| health.iter().find(|condition| condition.node == one.node));
        batch(vec![
            ("node", false, Arc::new(UInt64Array::from_iter_values(nodes.iter().map(|one| one.node.0)))),
            ("state", false, texts(nodes.iter().map(|one| Some(one.state.name().to_string())))),
            ("replicas", false, Arc::new(UInt64Array::from_iter_values(nodes.iter().map(|one| one.replicas)))),
            ("has_meta", false, Arc::new(BooleanArray::from_iter(nodes.iter().map(|one| Some(one.has_meta))))),
            ("waits_for", true, texts(nodes.iter().map(|one| one.waits_for.clone()))),
            (
                "is_usable",
                true,
                Arc::new(BooleanArray::from_iter(conditions().map(|one| Some(one?.trouble.is_none())))),
            ),
            ("trouble", true, texts(conditions().map(|one| Some(one?.trouble?.name().to_string())))),
            (
                "since",
                true,
                Arc::new(TimestampMillisecondArray::from_iter(conditions().map(|one| Some(one?.since?.0)))),
            ),
            ("free_bytes", true, Arc::new(UInt64Array::from_iter(conditions().map(|one| one?.free_bytes)))),
        ])
    }

    /// What the fills wait for. It only adds to an answer, so it is empty if meta does not say it soon.
    pub(super) async fn fill_waits(&self, deadline: Deadline) -> Vec<FillWait> {
        let status = self.cluster(FullRequest::ClusterHealth, self.soon(deadline)).await;
        status.ok().and_then(|status| status.health).unwrap_or_default().fills
    }

    pub(super) async fn cluster(&self, request: FullRequest, deadline: Deadline) -> Result<ClusterStatus> {
        match self.routes().leader_of_meta(request, deadline).await.result? {
            MetaAnswer::Cluster(status) => Ok(status),
            other => Err(mismatch(&other)),
        }
    }
}
