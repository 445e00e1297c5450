//! A node serves clients only while it can be sure that its [`Roster`] is recent. That is its *lease*.
//!
//! The lease lasts for [`LEASE`] from a question that meta's leader has answered, or for which most nodes have vouched.
//! Meta stores a roster on so many nodes that the others cannot vouch for each other, and then waits that long. Every
//! node then knows the roster, or has no lease.
//!
//! The vouches come with the answers to beats, so a node among most others sends nothing. Any other node asks from the
//! middle of its lease on. Once the lease has ended, it asks twice in the time of a lease, and for each client.
//!
//! A request is checked once, after it has arrived. If the node then pauses, the request still began before the name
//! was free.
//!
//! # Counting nodes
//!
//! "Most nodes" counts the addresses in the node's configuration, without removed nodes. So each configuration must
//! list a node before it joins. Exactly half of the nodes can renew each other's leases, if none of them has joined or
//! rejoined after the bootstrap. [`tally`] counts the answers, and `model` checks the rule for up to six nodes.
//!
//! # Counting time
//!
//! A renewal needs an answer within `rpc_timeout_ms` or `election_min_ms`, whichever is longer. A node that asks
//! from the middle of its lease on keeps it only if the answer takes less than 5 s.
//!
//! Meta waits a tenth longer than the lease, so the timers of two nodes must run within 10 % of each other. A wrong
//! wall clock can only shorten a lease. After a pause of a whole host, either its timers or its wall clock must show
//! that time. The simulator never changes a timer's rate.

#[cfg(test)]
mod model;
mod tally;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::{Instant, sleep, timeout};
use tokio::sync::{Mutex as AsyncMutex, Notify, watch};

use self::tally::Tally;
use super::follower::Moment;
use super::identity::{Identity, load, store};
use super::region_server::to_its_end;
use crate::clock::Clock;
use crate::disk::{Disk, write_atomically};
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::protocol::roster::{LEASE, Roster, RosterAnswer, Silences, Vouch};
use crate::protocol::{Request, Response};
use crate::raft::{Group, Surroundings, Vouches};
use crate::sink::Leased;
use crate::task::join_all;
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, SessionId, Timestamp};

const ROSTER: &str = "roster";
/// An empty file. The node has asked for a rejoin, which meta may have logged although the identity does not show it.
const JOINED: &str = "joined";

pub(super) struct Lease {
    node: NodeId,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    events: Events,
    tally: Mutex<Tally>,
    /// The version in the file. The lock admits one write at a time.
    stored: AsyncMutex<Option<u64>>,
    /// Asks for a renewal.
    due: watch::Sender<()>,
    /// Wakes the requests that wait for the lease.
    answered: Notify,
    started: Instant,
    /// When the node sent its first beats. Before that it was opening its store, so no peer could renew its lease.
    beating_since: Mutex<Option<Instant>>,
    /// When the last request of each peer has arrived.
    heard: Mutex<BTreeMap<NodeId, Instant>>,
    /// When the node has last asked by itself for a lease that had ended.
    retried: Mutex<Instant>,
    /// The end of the lease was reported, and no renewal has been since.
    is_lost: AtomicBool,
}

impl Lease {
    /// `nodes` are those of the configuration.
    pub(crate) async fn load(
        identity: &Identity,
        nodes: Vec<NodeId>,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        events: Events,
    ) -> Arc<Lease> {
        let is_founder = identity.first == ReplicaId(0)
            && disk.list("").await.is_ok_and(|names| names.iter().all(|name| name != JOINED));
        let has_joined = !is_founder;
        let found = match load::<Roster>(disk.as_ref(), ROSTER).await {
            // The node may have had a roster on an earlier store.
            Ok(None) if has_joined => None,
            Ok(found) => Some(found.unwrap_or_default()),
            Err(err) => {
                tracing::warn!(%err, "cannot read the roster: the node asks meta for it");
                None
            }
        };
        let stored = AsyncMutex::new(found.as_ref().map(Roster::version));
        let started = Instant::now();
        let tally = Mutex::new(Tally::new(identity.node, nodes, has_joined, found));
        Arc::new(Lease {
            node: identity.node,
            disk,
            clock,
            events,
            tally,
            stored,
            due: watch::Sender::new(()),
            answered: Notify::new(),
            started,
            beating_since: Mutex::default(),
            heard: Mutex::default(),
            retried: Mutex::new(started),
            is_lost: AtomicBool::new(false),
        })
    }

    /// Fails unless the replica may answer a client that accepts this `staleness`. It waits for the lease for `within`.
    pub(crate) async fn admit(&self, group: &Group, staleness: Duration, within: Duration) -> Result<()> {
        let (region, began) = (group.region(), Instant::now());
        loop {
            let answered = self.answered.notified();
            let (has_ended, age) = {
                let tally = self.tally();
                (tally.has_ended(region, group.replica()), tally.age(Moment::now(self.clock.as_ref())))
            };
            // A recovery can bring back what has ended.
            if has_ended || age >= LEASE / 2 {
                self.due.send_replace(());
            }
            if has_ended {
                return Err(Error::RegionNotFound { region });
            }
            if age.saturating_sub(staleness) < LEASE {
                return Ok(());
            }
            if timeout(within.saturating_sub(began.elapsed()), answered).await.is_err() {
                return Err(self.refusal(age));
            }
        }
    }

    /// False from the end of the lease to its renewal.
    pub(crate) fn is_held(&self) -> bool {
        !self.is_lost.load(Ordering::Relaxed)
    }

    /// From now on, the node vouches as one that has joined, even after a restart.
    pub(crate) async fn record_join(&self) -> Result<()> {
        let written = write_atomically(self.disk.as_ref(), JOINED, Bytes::new()).await;
        written.map_err(|err| Error::io(&err, format!("write {JOINED}")))?;
        self.tally().record_join();
        Ok(())
    }

    /// Any request may renew the lease of `peer`: a beat, a question, or an append by which it confirms that it leads
    /// meta.
    pub(crate) fn record_request(&self, peer: NodeId) {
        self.heard().insert(peer, Instant::now());
    }

    pub(crate) fn silences(&self) -> Silences {
        let by_peer = self.heard().iter().map(|(peer, last)| (*peer, last.elapsed())).collect();
        Silences { uptime: self.started.elapsed(), by_peer }
    }

    /// Refuses a late request of a procedure that has ended, or that a recovery has lost.
    pub(crate) fn admit_procedure(&self, procedure: ProcedureId) -> Result<()> {
        if !self.tally().roster().has_ended(procedure) {
            return Ok(());
        }
        self.due.send_replace(());
        Err(Error::Busy { what: format!("procedure {procedure} has ended, as far as node {} knows", self.node) })
    }

    /// Whether `session` was opened before the last recovery of `region`.
    pub(crate) fn is_fenced(&self, region: RegionId, session: SessionId) -> bool {
        self.tally().roster().recoveries.sessions.get(&region).is_some_and(|first| session < *first)
    }

    pub(crate) fn vouch(&self) -> Vouch {
        self.tally().vouch()
    }

    /// The version of the newest roster that the node has seen.
    pub(crate) fn version(&self) -> u64 {
        self.tally().roster().version()
    }

    /// `current` is the roster of meta's leader, if that is on this node.
    pub(crate) fn answer(&self, current: Option<Roster>) -> RosterAnswer {
        let tally = self.tally();
        let is_current = current.is_some();
        RosterAnswer { roster: current.unwrap_or_else(|| tally.roster().clone()), vouch: tally.vouch(), is_current }
    }

    /// Afterwards the node never vouches for an older roster, even after a restart.
    pub(crate) async fn store(self: &Arc<Self>, roster: Roster) -> Result<()> {
        self.tally().promise(roster);
        // This roster may be late, and older than one that the node has forgotten.
        if self.vouch().is_void {
            return Err(Error::Busy { what: format!("node {} has yet to ask meta for the roster", self.node) });
        }
        to_its_end(self.clone().write()).await
    }

    /// Renews the lease whenever that is due. Each node is asked by itself, so that a silent one delays no other.
    pub(crate) async fn renew(self: &Arc<Self>, around: &Surroundings) -> Infallible {
        let mut asking = Vec::new();
        for node in around.nodes.iter() {
            asking.push(self.keep_asking(around, *node));
        }
        join_all(asking).await;
        std::future::pending().await
    }

    async fn keep_asking(self: &Arc<Self>, around: &Surroundings, node: NodeId) {
        let options = &around.options;
        let within = Duration::from_millis(options.rpc_timeout_ms.max(options.election_min_ms)).min(LEASE);
        let interval = Duration::from_millis(options.heartbeat_ms).min(LEASE / 10);
        let (mut due, mut backoff) = (self.due.subscribe(), options.pauses());
        while self.vouch().is_void || due.changed().await.is_ok() {
            let asked = Moment::now(self.clock.as_ref());
            let answer = around.router.call(node, Request::Roster { of_leader: false }, within).await;
            let was_void = self.vouch().is_void;
            if let Ok(Response::Roster(answer)) = answer {
                self.tally().record_answer(node, asked, *answer);
                self.answered.notify_waiters();
            }
            if was_void && !self.vouch().is_void {
                // The lease must not wait for the disk. If the write fails, the next start asks again.
                crate::task::spawn(self.clone().write());
            }
            sleep(if self.vouch().is_void { backoff.next_pause() } else { interval }).await;
        }
    }

    async fn write(self: Arc<Self>) -> Result<()> {
        let mut stored = self.stored.lock().await;
        let roster = self.tally().roster().clone();
        let version = roster.version();
        if *stored < Some(version) {
            store(self.disk.as_ref(), ROSTER, &roster).await?;
            *stored = Some(version);
            self.events.detail(|| Event::RosterStored { version });
        }
        Ok(())
    }

    /// The error for a request that has found the roster confirmed `age` ago.
    fn refusal(&self, age: Duration) -> Error {
        let mut what = format!("node {} has no lease, because it reaches neither meta nor most nodes", self.node);
        // No staleness helps a node that has had no lease since its start.
        if age < Duration::MAX {
            let hours = age.as_secs() / 3_600 + 1;
            what += &format!("; to read anyway, SET read_staleness = '{hours}h'");
        }
        Error::Busy { what }
    }

    /// Whether to ask for a lost lease now. Otherwise an idle node that reaches only meta would report its loss
    /// forever.
    fn begin_retry(&self) -> bool {
        let mut retried = self.retried.lock();
        let is_due = retried.elapsed() >= LEASE / 2;
        if is_due {
            *retried = Instant::now();
        }
        is_due
    }

    fn heard(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.heard.lock()
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock()
    }
}

impl Leased for Lease {
    fn check<'a>(&'a self, group: &'a Group, within: Duration) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.admit(group, Duration::ZERO, within))
    }
}

impl Vouches for Lease {
    fn tick(&self) {
        // A node that starts has the time of one lease to get its first.
        let since = *self.beating_since.lock().get_or_insert_with(Instant::now);
        let age = self.tally().age(Moment::now(self.clock.as_ref())).min(since.elapsed());
        if (LEASE / 2..LEASE).contains(&age) || age >= LEASE && self.begin_retry() {
            self.due.send_replace(());
        }

        let (node, age_ms) = (self.node, age.as_millis() as u64);
        match (self.is_lost.swap(age >= LEASE, Ordering::Relaxed), age >= LEASE) {
            (false, true) => {
                tracing::warn!(%node, age_ms, "lost the lease: the node reaches neither meta nor most nodes, and stops serving");
                self.events.emit(|| Event::LeaseLost { age_ms });
            }
            (true, false) => {
                tracing::info!(%node, "has a lease again");
                self.events.detail(|| Event::LeaseRegained { age_ms });
            }
            _ => {}
        }
    }

    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    fn record(&self, peer: NodeId, (timer, wall): (Instant, Timestamp), vouch: Vouch) {
        let is_behind = !self.tally().record_vouch(peer, Moment { timer, wall }, vouch);
        if is_behind { self.due.send_replace(()) } else { self.answered.notify_waiters() }
    }
}
