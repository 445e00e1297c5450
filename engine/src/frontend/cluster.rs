//! The statements that change the cluster, `WAIT FOR CLUSTER`, and `sys.nodes`.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, UInt64Array};
use arrow::datatypes::SchemaRef;

use super::deadline::Deadline;
use super::route::mismatch;
use super::system::{batch, texts};
use super::{Frontend, Output, Session};
use crate::error::{Error, Result};
use crate::protocol::cluster::{ClusterChange, ClusterStatus};
use crate::protocol::meta::{MetaAnswer, MetaRequest};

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
    pub(super) async fn wait_for_cluster(&self, deadline: Deadline) -> Result<Output> {
        let mut backoff = self.options().pauses();
        while let Some(waiting_for) = self.cluster(deadline).await?.waits_for {
            if !deadline.pause(&mut backoff).await {
                return Err(Error::Deadline { waiting_for });
            }
        }
        Ok(Output::Done)
    }

    pub(super) async fn nodes(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let nodes = self.cluster(deadline).await?.nodes;
        batch(vec![
            ("node", false, Arc::new(UInt64Array::from_iter_values(nodes.iter().map(|one| one.node.0)))),
            ("state", false, texts(nodes.iter().map(|one| Some(one.state.name().to_string())))),
            ("replicas", false, Arc::new(UInt64Array::from_iter_values(nodes.iter().map(|one| one.replicas)))),
            ("has_meta", false, Arc::new(BooleanArray::from_iter(nodes.iter().map(|one| Some(one.has_meta))))),
            ("waits_for", true, texts(nodes.iter().map(|one| one.waits_for.clone()))),
        ])
    }

    async fn cluster(&self, deadline: Deadline) -> Result<ClusterStatus> {
        match self.routes().meta(MetaRequest::Cluster, deadline).await.result? {
            MetaAnswer::Cluster(status) => Ok(status),
            other => Err(mismatch(&other)),
        }
    }
}
