//! `sys.trash` lists the replicas that the nodes have set aside, and `sys.trash_N` has the rows of replica N.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{BooleanArray, RecordBatch, TimestampMillisecondArray, UInt64Array};
use arrow::datatypes::SchemaRef;
use datafusion::datasource::TableProvider;

use super::{batch, texts};
use crate::access::Role;
use crate::error::{Error, Invalid, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::read::scan::RegionTable;
use crate::frontend::read::snapshot::Snapshot;
use crate::frontend::route::mismatch;
use crate::protocol::cluster::NodeState;
use crate::protocol::meta::MetaRequest;
use crate::protocol::trash::TrashStatus;
use crate::protocol::{Request, Response};
use crate::task::join_all;
use crate::types::{NodeId, ReplicaId};

impl Frontend {
    pub(in crate::frontend) async fn trash(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let rows = self.list_trash(deadline).await?;
        let statuses = || rows.iter().map(|(_, status)| status.as_ref());
        let labels = || statuses().map(|status| status?.label.as_ref());
        let times = TimestampMillisecondArray::from_iter(labels().map(|label| Some(label?.at.0)));
        batch(vec![
            ("node", false, Arc::new(UInt64Array::from_iter_values(rows.iter().map(|(node, _)| node.0)))),
            ("replica", true, Arc::new(UInt64Array::from_iter(statuses().map(|one| Some(one?.replica.0))))),
            ("region", true, texts(labels().map(|label| Some(label?.region.to_string())))),
            ("table_name", true, texts(labels().map(|label| Some(label?.table.clone())))),
            ("bytes", true, Arc::new(UInt64Array::from_iter(statuses().map(|one| Some(one?.bytes))))),
            ("set_aside_at", true, Arc::new(times)),
            ("is_complete", true, Arc::new(BooleanArray::from_iter(statuses().map(|one| Some(one?.is_complete))))),
        ])
    }

    pub(in crate::frontend) async fn rows_in_trash(
        &self,
        replica: ReplicaId,
        deadline: Deadline,
    ) -> Result<Arc<dyn TableProvider>> {
        // The trash has rows that their owners have deleted.
        self.require(Role::Admin, "reading the trash", deadline).await?;
        let rows = self.list_trash(deadline).await?;
        let found = rows.iter().find(|(_, status)| status.as_ref().is_some_and(|status| status.replica == replica));
        let Some((node, _)) = found else {
            if let Some((silent, _)) = rows.iter().find(|(_, status)| status.is_none()) {
                let what =
                    format!("{silent} does not answer, and no other node has replica {} in its trash", replica.0);
                return Err(Error::Busy { what });
            }
            let message = format!("no node has replica {} in its trash; see sys.trash", replica.0);
            return Err(Error::invalid(Invalid::UnknownTable, message));
        };
        let table =
            match self.routes().node(format!("node {node}"), *node, Request::DescribeTrash(replica), deadline).await? {
                Response::Definition(table) => Arc::from(table),
                other => return Err(mismatch(&other)),
            };
        // Its sequences are not those of the living region, so it has a snapshot of its own.
        let snapshot = Arc::new(Snapshot::new(self.shared.clock.now()));
        Ok(Arc::new(RegionTable::new(self.clone(), table, snapshot, Duration::ZERO, deadline).in_trash(*node, replica)))
    }

    /// A node that does not answer has one row without a replica.
    async fn list_trash(&self, deadline: Deadline) -> Result<Vec<(NodeId, Option<TrashStatus>)>> {
        let mut nodes = self.cluster(Request::Meta(MetaRequest::Cluster), deadline).await?.nodes;
        nodes.retain(|one| one.state != NodeState::Removed);
        let answers = join_all(nodes.iter().map(|one| self.routes().trash(one.node, deadline))).await;
        let mut rows = Vec::new();
        for (one, answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(replicas) => rows.extend(replicas.into_iter().map(|status| (one.node, Some(status)))),
                Err(_) => rows.push((one.node, None)),
            }
        }
        Ok(rows)
    }
}
