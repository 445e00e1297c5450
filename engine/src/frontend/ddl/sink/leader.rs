//! What the leader of a sink asks of other nodes.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::protocol::{RegionRequest, Request, Response};
use crate::types::{Attempt, Lineage, NodeId, RegionId, Sequence};

impl Frontend {
    /// The sequence of a sink's region at a new cut. It waits however long that takes.
    pub(crate) fn cut_for_sink<'a>(&'a self, sink: &'a TableDef) -> BoxFuture<'a, Result<Sequence>> {
        let deadline = Deadline::after(Duration::MAX);
        Box::pin(async move {
            // The region is ready a moment before the catalog says so.
            let (soon, mut backoff) = (self.soon(deadline), self.options().pauses());
            loop {
                match self.sink_sequence(sink, deadline).await {
                    Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) if soon.pause(&mut backoff).await => {}
                    result => return result,
                }
            }
        })
    }

    /// The lineage of a sink. It includes `attempt`, the newest one of the sink's region.
    pub(crate) async fn lineage(&self, sink: &TableDef, attempt: Option<Attempt>) -> Result<Lineage> {
        self.lineage_until(sink, attempt, self.usual_deadline()).boxed().await
    }

    /// Replaces the lineage of a sink. Returns false if it is no longer `was`.
    pub(crate) async fn change_lineage(&self, sink: &TableDef, was: &Lineage, is: &Lineage) -> Result<bool> {
        let now = self.ask_lineage(sink, Some([was.clone(), is.clone()]), self.usual_deadline()).await?;
        Ok(now.attempt == is.attempt)
    }

    /// Fails unless the sink's replica on `node` could log `bytes` and reach the brokers.
    pub(crate) async fn check_sink_at(
        &self,
        node: NodeId,
        region: RegionId,
        bytes: u64,
        within: Duration,
    ) -> Result<()> {
        let request = RegionRequest::SinkFitness { bytes }.to(region);
        self.routes().replica(region, node, request, Deadline::after(within)).boxed().await
    }

    pub(super) async fn lineage_until(
        &self,
        sink: &TableDef,
        attempt: Option<Attempt>,
        deadline: Deadline,
    ) -> Result<Lineage> {
        let mut lineage = self.ask_lineage(sink, None, deadline).await?;
        while let Some(attempt) = attempt.filter(|attempt| lineage.lacks(*attempt)) {
            let mut whole = lineage.clone();
            whole.is_shared |= lineage.attempt.is_none() && sink.schema.sink().is_some_and(|def| def.reuses_topic);
            whole.record(attempt);
            lineage = self.ask_lineage(sink, Some([lineage, whole]), deadline).await?;
        }
        Ok(lineage)
    }

    async fn ask_lineage(&self, sink: &TableDef, change: Option<[Lineage; 2]>, deadline: Deadline) -> Result<Lineage> {
        let request = Request::Lineage { sink: sink.id, change: change.map(Box::new) };
        match self.routes().ask_meta(request, deadline).boxed().await.result {
            Ok(Response::Lineage(lineage)) => Ok(lineage),
            Ok(other) => Err(mismatch(&other)),
            // A statement then starts again, with the sink that has the name now.
            Err(Error::Invalid { code: Invalid::UnknownTable, .. }) => {
                Err(Error::RegionNotFound { region: RegionId::new(sink.id, 0) })
            }
            Err(err) => Err(err),
        }
    }

    pub(in crate::frontend) fn usual_deadline(&self) -> Deadline {
        Deadline::after(Duration::from_millis(self.options().statement_timeout_ms))
    }
}
