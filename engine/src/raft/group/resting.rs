//! A group's part in the node's beats (`beats`): it makes and answers claims, and wakes openraft when that is needed.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft_rt::AsyncRuntime as _;
use rand::RngExt as _;
use tokio::time::{Instant, timeout};

use super::Group;
use crate::options::Options;
use crate::raft::contact::{Claim, Contact, Reply};
use crate::raft::runtime::Runtime;
use crate::raft::types::{log_id, vote};
use crate::types::{NodeId, ReplicaId};

pub(super) struct Resting {
    contact: Mutex<Contact>,
    is_ticking: AtomicBool,
    /// The reads that wait for a real heartbeat. openraft does not resend a lost one.
    confirming: AtomicUsize,
    /// A write renews a lease of this age, so that it does not expire in openraft's queue.
    renew_after: Duration,
}

impl Resting {
    pub fn new(options: &Options) -> Resting {
        Resting {
            contact: Mutex::new(Contact::new(options, Runtime::thread_rng().random(), Instant::now())),
            is_ticking: AtomicBool::new(false),
            confirming: AtomicUsize::new(0),
            renew_after: Duration::from_millis(options.election_max_ms) / 2,
        }
    }
}

impl Group {
    /// Starts or stops the election timer. A leader gives `send` a claim for each follower.
    pub(in crate::raft) fn tick(&self, now: Instant, mut send: impl FnMut(NodeId, Claim)) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let is_leader = metrics.state.is_leader();

        let is_alone = || members.voter_ids().eq([self.replica.0]);
        let is_formed = metrics.membership_config.log_id().is_some();
        let must_tick = !is_leader && is_formed && (self.contact().may_elect(now) || is_alone());
        if self.resting.is_ticking.swap(must_tick, Ordering::Relaxed) != must_tick {
            self.raft.runtime_config().tick(must_tick);
        }

        // The metrics are stale while openraft waits for a vote's fsync.
        let leader = vote(&metrics.vote);
        let leads = is_leader && metrics.running_state.is_ok() && self.log.state().vote == Some(leader);
        if !leads || self.contact().has_resigned(leader.term) {
            return;
        }
        let committed = metrics.local_committed.as_ref().map(log_id);
        for (follower, matched) in metrics.replication.iter().flatten().filter(|(id, _)| **id != self.replica.0) {
            let Some(node) = members.get_node(follower) else { continue };
            let matched = matched.as_ref().map(log_id);
            send(NodeId(*node), Claim { to: ReplicaId(*follower), leader, matched, committed: committed.min(matched) });
        }
        if self.resting.confirming.load(Ordering::Relaxed) > 0 {
            self.send_heartbeat();
        }
    }

    pub(in crate::raft) fn answer_claim(&self, claim: &Claim, now: Instant) -> Reply {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.running_state.is_err() || self.knows_term_after(claim.leader.term) {
            return Reply::Refused;
        }
        self.contact().record_claim(claim.leader.term, now);
        let has_commit = metrics.local_committed.as_ref().map(log_id) >= claim.committed;
        if has_commit && self.heartbeats.can_answer(claim.leader, claim.matched) {
            Reply::InSync
        } else {
            Reply::Behind
        }
    }

    pub(in crate::raft) fn record_reply(&self, claim: &Claim, reply: Reply, sent: Instant) {
        if reply != Reply::Refused {
            self.contact().record_accepted(claim.to, sent);
        }
        if reply != Reply::InSync {
            self.send_heartbeat();
        }
    }

    /// The leader of `term` hands over. A late copy of that message changes nothing.
    pub(super) fn record_transfer(&self, term: u64) {
        if !self.knows_term_after(term) {
            self.contact().record_transfer(term, Instant::now());
        }
    }

    /// Whether recent beats show a live leader: another replica, or this one with a majority.
    pub(crate) fn has_live_leader(&self) -> bool {
        let raft = self.standing();
        let contact = self.contact();
        match raft.is_leader {
            true => {
                !contact.has_resigned(raft.term)
                    && contact.has_quorum(self.replica, &raft.membership.voters, Instant::now())
            }
            false => contact.has_leader(Instant::now()),
        }
    }

    /// Renews openraft's lease before a write that arrived at `since`. A leader that is cut off does not try, so that
    /// the write is refused at once.
    pub(super) async fn renew_lease(&self, since: Instant) {
        let age = self.raft.metrics().borrow_watched().last_quorum_acked.as_ref().map(|at| at.elapsed());
        let renew_after = self.resting.renew_after;
        if age.is_none_or(|age| age >= renew_after) && self.raft.is_leader() && self.has_live_leader() {
            let _ = timeout(renew_after.saturating_sub(since.elapsed()), self.committed()).await;
        }
    }

    /// Sends real heartbeats until `read` is done.
    pub(super) async fn confirming<T>(&self, read: impl Future<Output = T>) -> T {
        self.resting.confirming.fetch_add(1, Ordering::Relaxed);
        scopeguard::defer! { self.resting.confirming.fetch_sub(1, Ordering::Relaxed); }
        read.await
    }

    pub(super) fn contact(&self) -> MutexGuard<'_, Contact> {
        self.resting.contact.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn knows_term_after(&self, term: u64) -> bool {
        self.log.state().vote.is_some_and(|own| own.term > term)
    }

    fn send_heartbeat(&self) {
        // The other groups' beats must not wait for room in this one's queue.
        let raft = self.raft.clone();
        tokio::spawn(async move { raft.trigger().heartbeat().await });
    }
}
