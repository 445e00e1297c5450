//! `WAIT FOR CLUSTER`: waits until the changes of the cluster have ended, and each running node is ready.
//!
//! Each node proves its own readiness (`server::readiness`). This module decides which nodes the wait may pass over.
//! The node that runs the statement is never one of them.

use std::collections::BTreeMap;
use std::time::Duration;

use seedbed_io::runtime::timeout;

use crate::error::{Error, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::{Frontend, Output};
use crate::protocol::cluster::{ClusterStatus, NodeState, Trouble};
use crate::protocol::meta::MetaRequest;
use crate::protocol::readiness::{Assignment, Unready};
use crate::protocol::{Request, Response};
use crate::task::join_all;
use crate::types::NodeId;

/// The first ping may use a connection from before the node's restart.
const PINGS: u32 = 2;

/// Why a node has not proved that it is ready.
enum Doubt {
    Unready(Unready),
    /// It answers a ping, but not the question.
    Unanswered(Error),
    Silent,
}

impl Frontend {
    /// The replicas that the catalog gives `node` by now.
    pub(crate) async fn assignment(&self, node: NodeId, within: Duration) -> Result<Assignment> {
        match self.routes().ask_meta(Request::Assignment(node), Deadline::after(within)).await.result? {
            Response::Assignment(assignment) => Ok(*assignment),
            other => Err(mismatch(&other)),
        }
    }

    pub(in crate::frontend) async fn wait_for_cluster(&self, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let nodes = loop {
            let status = self.cluster(Request::Meta(MetaRequest::Cluster), deadline).await?;
            let Some(waiting_for) = status.waits_for else { break status.nodes };
            if !deadline.pause(&mut backoff).await {
                return Err(Error::Deadline { waiting_for });
            }
        };
        let members = nodes.iter().filter(|one| one.state != NodeState::Removed);
        self.wait_for_nodes(members.map(|one| one.node).collect(), deadline).await
    }

    async fn wait_for_nodes(&self, mut nodes: Vec<NodeId>, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        let mut waiting_for = "the nodes to say whether they are ready".to_string();
        let mut silence_max = Duration::from_millis(self.options().rpc_timeout_ms).min(deadline.left() / (2 * PINGS));
        let own = self.routes().own_node();
        loop {
            // Ask the nodes that have not been ready yet.
            let ask = |node: NodeId| async move { Some((node, self.doubt(node, silence_max).await?)) };
            let Ok(doubts) = timeout(deadline.left(), join_all(nodes.iter().copied().map(ask))).await else { break };
            let mut doubts: BTreeMap<NodeId, Doubt> = doubts.into_iter().flatten().collect();

            // Only meta's word lets the wait pass over a node.
            if doubts.keys().any(|node| Some(*node) != own)
                && let Ok(status) = self.cluster(Request::ClusterHealth, self.soon(deadline)).await
            {
                doubts.retain(|node, doubt| Some(*node) == own || !may_pass_over(*node, doubt, &status));
            }

            let first = own.and_then(|own| doubts.get_key_value(&own)).or(doubts.first_key_value());
            waiting_for = match first {
                None => return Ok(Output::Done),
                Some((node, Doubt::Unready(why))) => format!("{node} to be ready: {why}"),
                Some((node, Doubt::Unanswered(err))) => format!("{node} to say whether it is ready: {err}"),
                Some((node, Doubt::Silent)) => format!("{node} to answer, or meta to find it silent too"),
            };
            if !deadline.pause(&mut backoff).await {
                break;
            }

            // The link of a node that catches up may be busy, so it has more time to answer.
            if doubts.values().any(|doubt| !matches!(doubt, Doubt::Silent)) {
                silence_max = self.options().lag_timeout();
            }
            nodes = doubts.into_keys().collect();
        }
        Err(Error::Deadline { waiting_for })
    }

    /// None: the node is ready.
    async fn doubt(&self, node: NodeId, silence_max: Duration) -> Option<Doubt> {
        for _ in 0..PINGS {
            if !self.routes().responds(node, silence_max).await {
                continue;
            }
            match self.routes().readiness(node).await {
                Ok(readiness) => return readiness.err().map(Doubt::Unready),
                // Its address refuses the connection.
                Err(Error::Busy { .. }) => break,
                Err(err) => return Some(Doubt::Unanswered(err)),
            }
        }
        Some(Doubt::Silent)
    }
}

/// Whether the node is down, has a disk that keeps it from getting ready, or has left the cluster.
fn may_pass_over(node: NodeId, doubt: &Doubt, status: &ClusterStatus) -> bool {
    let Some(member) = status.nodes.iter().find(|one| one.node == node && one.state != NodeState::Removed) else {
        return true;
    };
    let condition = status.health.iter().flat_map(|health| &health.nodes).find(|one| one.node == node);
    match (doubt, condition.and_then(|condition| condition.trouble)) {
        (_, Some(Trouble::SickDisk | Trouble::FullDisk)) | (Doubt::Silent, Some(Trouble::Silent)) => true,
        // No majority depends on a node without replicas.
        (Doubt::Silent | Doubt::Unanswered(_), _) => member.replicas == 0 && !member.has_meta,
        (Doubt::Unready(_), _) => false,
    }
}
