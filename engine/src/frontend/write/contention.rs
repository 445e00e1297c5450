//! What an UPDATE or DELETE does between two attempts in one region: it pauses, or locks the rows that it will read.
//!
//! | Refused write | Next attempts |
//! |---|---|
//! | One row | [`UNLOCKED_ATTEMPTS`] without a lock, and then as below |
//! | Several rows | One with a lock on these rows, and then with a lock on the region |
//!
//! A write of over 4,096 rows locks the region at once. A lock ends with its attempt. It lapses after `rpc_timeout_ms`
//! if its frontend dies, or if the attempt takes over twice as long as the last one. Each further lock of the region
//! lasts `rpc_timeout_ms` longer. No lock is extended past half of `statement_timeout_ms`, so that a writer that waits
//! for it can still end in time. A new leader has no locks, so the statement is refused again and takes a new one.
//!
//! The region is locked because other rows may match each time. A statement has at most one lock while it waits for a
//! region, so locks cannot deadlock. Not here: how the leader grants a lock (`region::locks`).

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use seedbed_io::runtime::{Instant, sleep};

use crate::catalog::RegionDef;
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::frontend::session::OpenStatement;
use crate::options::Pauses;
use crate::protocol::RegionRequest;
use crate::protocol::lock::{LockRequest, Scope};
use crate::types::{Key, RegionId, RequestId};

/// Writers of one hot row get further with pauses than with locks.
const UNLOCKED_ATTEMPTS: u32 = 4;

/// The attempts of one statement in one region.
pub(in crate::frontend) struct Contention {
    refusals: u32,
    locks: u32,
    /// When the last attempt began.
    began: Instant,
    pauses: Pauses,
}

/// A lock that was asked for. If it is dropped without [`Lock::release`], its lease ends it.
pub(in crate::frontend) struct Lock {
    frontend: Frontend,
    region: RegionDef,
    request: LockRequest,
    /// It is extended for this long. So a statement that is stuck elsewhere does not hold the writers until its
    /// deadline.
    extended_for: Duration,
    is_released: AtomicBool,
}

impl Contention {
    /// For a statement whose first attempt `began` then.
    pub(in crate::frontend) fn new(frontend: &Frontend, began: Instant) -> Contention {
        Contention { refusals: 0, locks: 0, began, pauses: frontend.options().pauses() }
    }

    /// Waits until the next attempt may begin. `region` has refused a write of `keys`.
    pub(in crate::frontend) async fn prepare(
        &mut self,
        frontend: &Frontend,
        open: &OpenStatement,
        region: &RegionDef,
        keys: &[Key],
        deadline: Deadline,
    ) -> Option<Lock> {
        let took = self.began.elapsed();
        self.refusals += 1;
        let needs_lock = keys.len() > 1 || self.refusals > UNLOCKED_ATTEMPTS;

        // The first retry needs no backoff: the competing writer has probably finished.
        let must_pause = if needs_lock { self.locks > 1 } else { self.refusals > 1 };
        if must_pause {
            deadline.pause_at_most(&mut self.pauses).await;
        }

        let mut lock = None;
        if needs_lock {
            let scope = if self.locks == 0 { Scope::of(keys) } else { Scope::Region };
            // A large write on a slow link delays the extensions, so a lock of the region may have lapsed.
            let lease_ms = frontend.options().rpc_timeout_ms.saturating_mul(self.locks.max(1).into());
            self.locks += 1;
            let spare = Duration::from_millis((frontend.options().statement_timeout_ms / 2).saturating_sub(lease_ms));
            let asked = Lock {
                frontend: frontend.clone(),
                region: region.clone(),
                request: LockRequest { id: open.part(region.id), scope, lease_ms },
                extended_for: (2 * took).min(spare),
                is_released: AtomicBool::new(false),
            };
            asked.take(deadline).await;
            lock = Some(asked);
        }
        self.began = Instant::now();
        lock
    }
}

impl Lock {
    pub(in crate::frontend) fn id(&self) -> RequestId {
        self.request.id
    }

    pub(in crate::frontend) fn region(&self) -> RegionId {
        self.region.id
    }

    /// Runs `attempt` while it extends `lock`, and then releases that.
    pub(in crate::frontend) async fn during<T>(
        lock: Option<&Lock>,
        attempt: impl Future<Output = T>,
        deadline: Deadline,
    ) -> T {
        let Some(lock) = lock else { return attempt.await };
        let done = tokio::select! {
            biased;
            done = attempt => done,
            never = lock.keep(deadline) => match never {},
        };
        lock.release(deadline).await;
        done
    }

    /// Lets the other writers go on. If the leader does not answer soon, the lease ends the lock.
    pub(in crate::frontend) async fn release(&self, deadline: Deadline) {
        if !self.is_released.swap(true, Ordering::Relaxed) {
            let request = RegionRequest::Unlock { lock: self.id() }.to(self.region.id);
            // The client must still get the statement's answer in time.
            let within = Duration::from_millis(self.frontend.options().rpc_timeout_ms).min(deadline.left() / 2);
            self.frontend.routes().region(&self.region, &request, Deadline::after(within)).await;
        }
    }

    /// An attempt is correct without its lock, and meets the cause of an error itself. So the answer does not matter.
    async fn take(&self, deadline: Deadline) {
        let lease_ms = self.request.lease_ms.min(deadline.left().as_millis() as u64);
        let request = RegionRequest::Lock { lock: LockRequest { lease_ms, ..self.request.clone() } }.to(self.region.id);
        self.frontend.routes().region(&self.region, &request, deadline).await;
    }

    async fn keep(&self, deadline: Deadline) -> std::convert::Infallible {
        let began = Instant::now();
        loop {
            sleep(Duration::from_millis(self.request.lease_ms.div_ceil(4))).await;
            if began.elapsed() > self.extended_for || self.is_released.load(Ordering::Relaxed) {
                std::future::pending::<!>().await;
            }
            self.take(deadline).await;
        }
    }
}
