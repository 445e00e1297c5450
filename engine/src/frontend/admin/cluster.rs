//! The statements that change the cluster, and `sys.nodes`.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch, TimestampMillisecondArray, UInt64Array};
use arrow::datatypes::SchemaRef;

use crate::error::Result;
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::system::{batch, texts};
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::cluster::{ClusterChange, ClusterStatus, FillWait};
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::roster::Roster;
use crate::protocol::{Request, Response};
use crate::types::NodeId;

impl Session {
    pub(in crate::frontend) async fn change_cluster(
        &self,
        change: &ClusterChange,
        deadline: Deadline,
    ) -> Result<Output> {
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
        match self.routes().ask_meta(Request::Roster { of_leader: true }, Deadline::after(within)).await.result? {
            Response::Roster(answer) => Ok(answer.roster),
            other => Err(mismatch(&other)),
        }
    }

    /// Tells meta that `node` has stored its own removal.
    pub(crate) async fn report_departure(&self, node: NodeId, within: Duration) -> Result<()> {
        self.routes().ask_meta(Request::Depart(node), Deadline::after(within)).await.result.map(drop)
    }

    pub(in crate::frontend) async fn nodes(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let ClusterStatus { nodes, health, .. } = self.cluster(Request::ClusterHealth, deadline).await?;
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
    pub(in crate::frontend) async fn fill_waits(&self, deadline: Deadline) -> Vec<FillWait> {
        let status = self.cluster(Request::ClusterHealth, self.soon(deadline)).await;
        status.ok().and_then(|status| status.health).unwrap_or_default().fills
    }

    pub(in crate::frontend) async fn cluster(&self, request: Request, deadline: Deadline) -> Result<ClusterStatus> {
        match self.routes().ask_meta(request, deadline).await.result? {
            Response::Meta(MetaAnswer::Cluster(status)) => Ok(status),
            other => Err(mismatch(&other)),
        }
    }
}
