//! Handles beats, and the requests that take voters from a group.
//!
//! A member may have the only intact copy. So no move, repair or shrink takes it out before
//! [`RegionServer::check_copy`] succeeds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use seedbed_io::runtime::Instant;

use super::{RegionServer, folder, to_its_end};
use crate::error::{Error, Invalid, Result};
use crate::protocol::region::Gate;
use crate::protocol::{Replacement, Request};
use crate::raft::{Group, answer_beat};
use crate::region::command::{Command, decode_outcome};
use crate::server::trash::bytes_in;
use crate::types::{LogId, ProcedureId, RegionId, ReplicaId};

/// For intact files: the time until which that verdict is recent.
type Verdict = Shared<BoxFuture<'static, Result<Instant>>>;

/// The last check of a replica's files. It outlasts the request that started it.
pub(super) type Verification = Mutex<Option<Verdict>>;

/// A verdict is recent for this many times the duration of its check, so a caller that has timed out finds it at the
/// next attempt. It is never recent for longer than that caller needs to ask all members.
const RECENT_FACTOR: u32 = 8;

impl RegionServer {
    pub(in crate::server) fn answer_beat(&self, claims: &Bytes) -> Result<Bytes> {
        answer_beat(claims, |id| Some(self.replica(id).ok()?.group.clone()), self.lease.vouch(), &self.context)
    }

    /// Checks the replica's files, unless a recent check has found them intact.
    pub(in crate::server) async fn verify(self: &Arc<Self>, id: ReplicaId) -> Result<()> {
        let replica = self.replica(id)?;
        if let Some(file) = self.status_of(&replica).damaged {
            return Err(Error::Damaged { file, message: "it is not repaired yet".into() });
        }
        let checks = || replica.verification.lock();
        let start = || {
            let (options, members) = (&self.context.options, replica.group.standing().membership.replicas.len() as u64);
            let round = Duration::from_millis((members + 1) * options.rpc_timeout_ms + options.retry_max_ms);
            let (began, check) = (Instant::now(), self.clone().check_replica(replica.clone()));
            let timed =
                async move { check.await.map(|()| Instant::now() + round.min(began.elapsed() * RECENT_FACTOR)) };
            to_its_end(timed).boxed().shared()
        };
        let is_recent = |verdict: Result<Instant>| verdict.is_ok_and(|until| Instant::now() < until);
        checks().take_if(|check| check.clone().now_or_never().is_some_and(|verdict| !is_recent(verdict)));
        let check = checks().get_or_insert_with(start).clone();
        check.await.map(drop)
    }

    /// The last applied entry and the bytes of a new replica. None: it has applied the entry that added it.
    pub(in crate::server) async fn copied(&self, id: ReplicaId) -> Result<Option<(Option<LogId>, u64)>> {
        let raft = self.replica(id)?.group.standing();
        if raft.membership.replicas.contains_key(&id) && raft.applied >= raft.membership.log_id {
            return Ok(None);
        }
        let bytes = bytes_in(self.context.disk.as_ref(), &folder(id)).await?;
        Ok(Some((raft.applied, bytes)))
    }

    pub(in crate::server) async fn gate(&self, region: RegionId, gate: Gate) -> Result<()> {
        let (group, _) = self.region(region)?;
        decode_outcome(&group.propose(Command::from(gate).encode()).await?).map(drop)
    }

    /// Removes a voter from a region that is led here. `Mismatch` makes meta plan again.
    pub(in crate::server) async fn remove_voter(
        &self,
        region: RegionId,
        change: &Replacement,
        by: ProcedureId,
        is_current: BoxFuture<'_, Result<()>>,
        within: Duration,
    ) -> Result<()> {
        let group = self.of_region(region)?.group.clone();
        let is_intact = self.check_copy(&group, &change.stay, within / 2).boxed();
        group.remove_voter_if(change, by, is_intact, is_current).await
    }

    /// Gives a voter's place to a learner, in a region that is led here.
    pub(in crate::server) async fn replace_voter(
        &self,
        region: RegionId,
        change: &Replacement,
        within: Duration,
    ) -> Result<()> {
        let group = self.of_region(region)?.group.clone();
        let is_intact = async {
            // The learner serves nothing yet, so it reads its files first.
            let Err(err) = self.check_copy(&group, &[change.joins.0].into(), within / 3).await else {
                return Ok(());
            };
            // The move waits, because a damaged learner repairs itself.
            let busy = |_| Error::Busy { what: format!("region {region}: {err}") };
            self.check_copy(&group, &change.stay, within / 3).await.map_err(busy)
        };
        group.replace_voter_if(change, is_intact.boxed()).await
    }

    /// Takes the learner of an aborted move out of a region that is led here. If it has the only intact copy, `Request`
    /// makes the move go forward.
    pub(in crate::server) async fn remove_learner(
        &self,
        region: RegionId,
        change: &Replacement,
        within: Duration,
    ) -> Result<()> {
        let group = self.of_region(region)?.group.clone();
        let learner = BTreeSet::from_iter(change.joining().map(|(replica, _)| replica));
        let voters = BTreeSet::from_iter(group.standing().membership.voters.into_iter().flatten());
        if !group.current_among(&learner).is_empty()
            && let Err(err) = self.check_copy(&group, &voters, within / 3).await
            && self.check_copy(&group, &learner, within / 3).await.is_ok()
        {
            let is_known = matches!(err, Error::Invalid { .. });
            return Err(if is_known {
                Error::invalid(Invalid::Request, format!("region {region}: {err}"))
            } else {
                err
            });
        }
        group.remove_learner(change).await
    }

    /// Succeeds if one of `replicas` has the entries from before the change, and has read all its files. Fails with
    /// `Mismatch` if none can read them.
    async fn check_copy(&self, group: &Group, replicas: &BTreeSet<ReplicaId>, within: Duration) -> Result<()> {
        // A slow link needs the whole timeout. If the caller gives up first, it waits longer at its next attempt.
        let within = within.max(Duration::from_millis(self.context.options.rpc_timeout_ms));
        let verify = |(replica, node)| self.context.router.call(node, Request::Examine(replica), within);
        let mut verdicts: FuturesUnordered<_> = group.current_among(replicas).into_iter().map(verify).collect();
        let mut refusal = None;
        while let Some(verdict) = verdicts.next().await {
            match verdict {
                Ok(_) => return Ok(()),
                Err(err @ (Error::Damaged { .. } | Error::Io { .. })) => {
                    let message = format!("no intact replica would stay: {err}");
                    refusal.get_or_insert(Error::invalid(Invalid::Mismatch, message));
                }
                Err(err) => {
                    refusal = Some(Error::Busy { what: format!("a replica has not read its files yet: {err}") })
                }
            }
        }
        Err(refusal.unwrap_or(Error::Busy { what: "no replica that stays has caught up".into() }))
    }
}
