//! Handles beats, and the requests that take voters from a group.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::{FuturesUnordered, StreamExt};

use super::{Store, to_its_end};
use crate::error::{Error, Invalid, Result};
use crate::protocol::Replacement;
use crate::protocol::full::{FullRequest, Gate};
use crate::raft::answer_beat;
use crate::region::command::{LaterCommand, decode_outcome};
use crate::types::{ProcedureId, RegionId, ReplicaId};

type Verdict = Shared<BoxFuture<'static, Result<()>>>;

/// The last check of a replica's files. It outlasts the request that started it.
pub(super) type Verification = Mutex<Option<(ProcedureId, Verdict)>>;

impl Store {
    pub(in crate::server) fn answer_beat(&self, claims: &Bytes) -> Result<Bytes> {
        answer_beat(claims, |id| Some(self.replica(id).ok()?.group.clone()), &self.context)
    }

    /// Checks the replica's files, once for each procedure.
    pub(in crate::server) async fn verify(self: &Arc<Self>, id: ReplicaId, by: ProcedureId) -> Result<()> {
        let replica = self.replica(id)?;
        let verdict = {
            let mut last = replica.verification.lock().unwrap_or_else(PoisonError::into_inner);
            last.take_if(|(of, _)| *of != by);
            let start = || to_its_end(self.clone().check_replica(replica.clone())).boxed().shared();
            last.get_or_insert_with(|| (by, start())).1.clone()
        };
        verdict.await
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
