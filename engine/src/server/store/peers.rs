//! Handles beats, and the requests that take voters from a group.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::{FuturesUnordered, StreamExt};

use super::{Replica, State, Store, to_its_end};
use crate::error::{Error, Invalid, Result};
use crate::protocol::full::{FullRequest, Gate};
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::{Replacement, Request, Response};
use crate::raft::answer_beat;
use crate::region::command::{LaterCommand, decode_outcome};
use crate::types::{LogId, NodeId, ProcedureId, RegionId, ReplicaId};

type Verdict = Shared<BoxFuture<'static, Result<()>>>;

/// The last check of a replica's files. It outlasts the request that started it.
pub(super) type Verification = Mutex<Option<(ProcedureId, Verdict)>>;

impl Store {
    pub(in crate::server) fn answer_beat(&self, claims: &Bytes) -> Result<Bytes> {
        answer_beat(claims, |id| Some(self.replica(id).ok()?.group.clone()), &self.context)
    }

    pub(in crate::server) async fn verify(&self, replica: ReplicaId, by: ProcedureId) -> Result<()> {
        self.replica(replica)?.verify(by).await
    }

    pub(in crate::server) fn last_entry(&self, replica: ReplicaId) -> Result<LogId> {
        Ok(self.replica(replica)?.group.last_entry().unwrap_or_default())
    }

    pub(in crate::server) async fn recover(&self, replica: ReplicaId) -> Result<()> {
        self.replica(replica)?.group.become_sole_voter(self.identity.node).await
    }

    /// The tables that this node's replica of meta has applied. It needs no majority.
    pub(in crate::server) fn local_tables(&self) -> Result<MetaAnswer> {
        let tables = match &self.of_region(RegionId::META)?.state {
            State::Meta(meta) => meta.inspect(&MetaRequest::Tables),
            State::Region(_) => None,
        };
        tables.ok_or(Error::RegionNotFound { region: RegionId::META })
    }

    pub(in crate::server) async fn relay_status(&self, node: NodeId, within: Duration) -> Result<Response> {
        let answer = self.context.router.call(node, Request::Status { region: None }, within / 2).await;
        Ok(answer.unwrap_or(Response::Status(Vec::new())))
    }

    pub(in crate::server) async fn gate(&self, region: RegionId, gate: Gate) -> Result<()> {
        let (group, _) = self.region(region)?;
        decode_outcome(&group.propose(LaterCommand::Gate(gate).encode()).await?).map(drop)
    }

    /// Removes a voter from a region that is led here. The voter may have the only intact copy, so one of the others
    /// reads its files first. `Mismatch` makes meta plan again.
    pub(in crate::server) async fn remove_voter(
        &self,
        region: RegionId,
        change: &Replacement,
        by: ProcedureId,
        is_current: BoxFuture<'_, Result<()>>,
        within: Duration,
    ) -> Result<()> {
        let group = self.of_region(region)?.group.clone();
        let is_intact = async {
            let mut staying = group.standing().membership.replicas;
            staying.retain(|replica, _| change.stay.contains(replica));
            let verify =
                |(replica, node)| self.context.router.call_full(node, FullRequest::Verify { replica, by }, within / 2);
            let mut verdicts: FuturesUnordered<_> = staying.into_iter().map(verify).collect();
            let mut refusal = None;
            while let Some(verdict) = verdicts.next().await {
                match verdict {
                    Ok(_) => return Ok(()),
                    Err(err @ (Error::Damaged { .. } | Error::Io { .. })) => {
                        refusal.get_or_insert(Error::invalid(
                            Invalid::Mismatch,
                            format!("no intact replica would stay: {err}"),
                        ));
                    }
                    Err(err) => {
                        refusal = Some(Error::Busy { what: format!("a replica has not read its files yet: {err}") })
                    }
                }
            }
            refusal.map_or(Ok(()), Err)
        };
        group.remove_voter_if(change, by, is_intact.boxed(), is_current).await
    }
}

impl Replica {
    fn verify(&self, by: ProcedureId) -> Verdict {
        let mut last = self.verification.lock().unwrap_or_else(PoisonError::into_inner);
        let start = || match &self.state {
            State::Region(region) => to_its_end(region.clone().verify_files()).boxed(),
            // Meta's state is in memory.
            State::Meta(_) => std::future::ready(Ok(())).boxed(),
        };
        last.take_if(|(of, _)| *of != by);
        last.get_or_insert_with(|| (by, start().shared())).1.clone()
    }
}
