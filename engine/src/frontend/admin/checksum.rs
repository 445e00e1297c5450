//! `ADMIN CHECKSUM TABLE t`: a checksum of each replica of a table or view, taken at the same log entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, UInt64Array};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::{FuturesUnordered, StreamExt as _};
use seedbed_io::runtime::sleep;

use crate::catalog::RegionDef;
use crate::error::{Error, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::system::{batch, texts};
use crate::frontend::{Frontend, Output};
use crate::protocol::region::{Checksum, Moment};
use crate::task::join_all;
use crate::types::{NodeId, RegionId, ReplicaId};

const SILENCE_MAX: Duration = Duration::from_secs(40);

/// Each future ends when its node has been silent for too long.
type Silences<'a> = BTreeMap<NodeId, Shared<BoxFuture<'a, Error>>>;

/// A replica's checksum, or its error.
struct Row {
    region: RegionId,
    replica: ReplicaId,
    node: NodeId,
    at: Option<Moment>,
    answer: Result<Checksum>,
}

impl Frontend {
    /// One row for each replica. A replica gets an error in its row if its node is silent, or after half of the
    /// statement's time.
    pub(in crate::frontend) async fn checksum(&self, name: &str, deadline: Deadline) -> Result<Output> {
        // Replicas may have moved.
        let table = self.routes().table_now(name, deadline).await?;
        let soon = Deadline::after(deadline.left().mul_f64(0.5).max(Duration::from_millis(1)));
        let nodes = BTreeSet::from_iter(table.regions.iter().flat_map(|region| region.replicas.values().copied()));
        let silences = nodes.into_iter().map(|node| (node, self.silence(node).boxed().shared())).collect();
        let rows = join_all(table.regions.iter().map(|region| self.checksums(region, &silences, soon))).await;
        let rows: Vec<Row> = rows.into_iter().flatten().collect();
        let known = |value: fn(&Checksum) -> u64| -> ArrayRef {
            let values = rows.iter().map(|row| row.answer.as_ref().ok().map(value));
            Arc::new(values.collect::<UInt64Array>())
        };
        let at = |value: fn(&Moment) -> Option<u64>| -> ArrayRef {
            Arc::new(rows.iter().map(|row| row.at.as_ref().and_then(value)).collect::<UInt64Array>())
        };
        let checksum = |row: &Row| row.answer.as_ref().ok().map(|answer| format!("{:016x}", answer.checksum));
        let (schema, batch) = batch(vec![
            ("region", false, texts(rows.iter().map(|row| Some(row.region.to_string())))),
            ("replica", false, Arc::new(UInt64Array::from_iter_values(rows.iter().map(|row| row.replica.0)))),
            ("node", false, Arc::new(UInt64Array::from_iter_values(rows.iter().map(|row| row.node.0)))),
            ("applied", true, at(|moment| moment.applied.map(|applied| applied.index))),
            ("sequence", true, at(|moment| Some(moment.sequence.0))),
            ("rows", true, known(|answer| answer.rows)),
            ("checksum", true, texts(rows.iter().map(checksum))),
            ("error", true, texts(rows.iter().map(|row| row.answer.as_ref().err().map(ToString::to_string)))),
        ])?;
        Ok(Output::Rows { schema, batches: vec![batch] })
    }

    async fn checksums(&self, region: &RegionDef, silences: &Silences<'_>, deadline: Deadline) -> Vec<Row> {
        let silent = FuturesUnordered::from_iter(region.replicas.values().map(|node| silences[node].clone()));
        let mut without_majority = silent.skip(region.replicas.len().saturating_sub(1) / 2);
        let moment = tokio::select! {
            biased;
            moment = self.routes().moment(region, deadline) => moment,
            Some(err) = without_majority.next() => Err(err),
        };
        let of = |(replica, node): (&ReplicaId, &NodeId)| {
            let (region, replica, node, moment) = (region.id, *replica, *node, moment.clone());
            async move {
                let answer = match moment.clone() {
                    Ok(at) => tokio::select! {
                        biased;
                        answer = self.routes().checksum(region, node, at, deadline) => answer,
                        err = silences[&node].clone() => Err(err),
                    },
                    Err(err) => Err(err),
                };
                Row { region, replica, node, at: moment.ok(), answer }
            }
        };
        join_all(region.replicas.iter().map(of)).await
    }

    /// Ends when `node` has not answered for [`SILENCE_MAX`]. A large replica may take far longer for its checksum.
    async fn silence(&self, node: NodeId) -> Error {
        let mut patience = Deadline::after(SILENCE_MAX);
        while !patience.is_over() {
            sleep((SILENCE_MAX / 4).min(patience.left())).await;
            if !patience.is_over() && self.routes().status(node, patience).await.is_ok() {
                patience = Deadline::after(SILENCE_MAX);
            }
        }
        Error::Busy { what: format!("node {node} has not answered for {} s", SILENCE_MAX.as_secs()) }
    }
}
