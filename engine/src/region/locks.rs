//! The locks that let an UPDATE or DELETE end beside steady writers of its rows.
//!
//! A statement whose write was refused takes a lock before it reads again. The leader grants it when
//! the earlier writes are applied, and holds later writes of its rows back until it ends.
//!
//! * No result depends on a lock, because each write still names the versions that it replaces. So locks are only in
//!   the leader's memory, and a new leader has none.
//! * A lock is a lease. It ends by itself if its frontend dies.
//! * Locks and writes take turns in the order of their arrival, so neither can starve the other.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use seedbed_io::runtime::{Instant, timeout};
use tokio::sync::{Notify, Semaphore};

use super::Region;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::options::Options;
use crate::protocol::lock::{LockRequest, Scope};
use crate::protocol::region::WriteRequest;
use crate::types::{RequestId, decode_batch, encode_keys};

/// How many ended locks are remembered, so that a late request does not take one again.
const ENDED_MAX: usize = 64;

/// The locks of one region, and the requests that wait for them.
pub(super) struct Locks {
    turns: Mutex<Turns>,
    changed: Notify,
    /// Limits the waiting requests. Each occupies a slot of its connection, which the lock's owner needs too.
    seats: Semaphore,
}

/// A write that may be proposed. Later locks wait until this is dropped.
pub(crate) struct Turn {
    locks: Arc<Locks>,
    number: u64,
}

/// The order of locks and writes. This is pure. A later arrival has a greater number.
#[derive(Default)]
struct Turns {
    last: u64,
    /// The writes that have their turn. Their rows are not known.
    writing: BTreeSet<u64>,
    /// The locks, granted or not, and the writes that wait.
    queue: BTreeMap<u64, Place>,
    ended: VecDeque<RequestId>,
}

/// A request's place in the queue. A request that is sent again finds its place.
#[derive(Clone)]
struct Place {
    id: Option<RequestId>,
    is_lock: bool,
    scope: Arc<Scope>,
    until: Instant,
}

impl Region {
    /// Takes a lock, or extends it. Fails with `Busy` if it is not granted `within` this time.
    pub(crate) async fn lock(&self, LockRequest { id, scope, lease_ms }: LockRequest, within: Duration) -> Result<()> {
        let options = &self.engine.options;
        let lease = Duration::from_millis(lease_ms.min(options.rpc_timeout_ms.max(options.statement_timeout_ms / 2)));
        let is_whole = scope == Scope::Region;
        let place = Place { id: Some(id), is_lock: true, scope: Arc::new(scope), until: Instant::now() };
        self.locks.wait(place, lease, within).await.ok_or_else(|| self.locked())?;
        self.engine.events.emit(|| Event::RowsLocked { region: self.id, replica: self.spec.replica, is_whole });
        Ok(())
    }

    /// Ends a lock, even one whose request has not arrived yet.
    pub(crate) fn unlock(&self, id: RequestId) {
        self.locks.turns().unlock(id);
        self.locks.changed.notify_waiters();
    }

    /// Waits until no earlier lock has a row of `write`, for at most `within`. The owner of `lock` does not wait.
    pub(crate) async fn turn(&self, write: &WriteRequest, lock: Option<RequestId>, within: Duration) -> Result<Turn> {
        let mut number = self.locks.turns().pass(lock);
        if number.is_none() {
            let scope = Arc::new(self.scope_of(write));
            let place = Place { id: write.request, is_lock: false, scope, until: Instant::now() };
            // A write with less time is near its deadline, and will not come again.
            let lease = Duration::from_millis(self.engine.options.rpc_timeout_ms).min(2 * within);
            number = self.locks.wait(place, lease, within).await;
        }
        Ok(Turn { number: number.ok_or_else(|| self.locked())?, locks: self.locks.clone() })
    }

    fn scope_of(&self, write: &WriteRequest) -> Scope {
        let schema = self.version().schema().clone();
        if write.schema_version != schema.version {
            return Scope::Region;
        }
        match decode_batch(&write.rows, &schema.to_arrow()) {
            Ok(rows) if rows.num_rows() <= Scope::KEYS_MAX => Scope::of(&encode_keys(&rows, &schema.key())),
            _ => Scope::Region,
        }
    }

    fn locked(&self) -> Error {
        Error::Busy { what: format!("other statements are changing the same rows of region {}", self.id) }
    }
}

impl Locks {
    pub(super) fn new(options: &Options) -> Arc<Locks> {
        let seats = usize::try_from(options.rpc_window / 2).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Arc::new(Locks { turns: Mutex::default(), changed: Notify::new(), seats: Semaphore::new(seats) })
    }

    /// Waits for the turn of `place`, and returns its number. None: the request must come again within `lease`.
    async fn wait(&self, mut place: Place, lease: Duration, within: Duration) -> Option<u64> {
        let began = Instant::now();
        let seat = self.seats.try_acquire();
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();

            let now = Instant::now();
            place.until = now + lease;
            let lapse = match self.turns().enter(&place, now) {
                Ok(number) => return Some(number),
                Err(lapse) => lapse,
            };
            let left = within.saturating_sub(began.elapsed());
            if seat.is_err() || left.is_zero() {
                return None;
            }

            // Wake in time to keep the place.
            let pause = left.min(lease / 2).min(lapse.saturating_duration_since(now));
            let _ = timeout(pause.max(Duration::from_millis(1)), changed).await;
        }
    }

    fn turns(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.locks.turns.lock().writing.remove(&self.number);
        self.locks.changed.notify_waiters();
    }
}

impl Turns {
    /// Gives a write its turn if nothing is queued, or if its statement has `lock`.
    fn pass(&mut self, lock: Option<RequestId>) -> Option<u64> {
        if !self.queue.is_empty() && self.find(lock).is_none() {
            return None;
        }
        self.last += 1;
        self.writing.insert(self.last);
        Some(self.last)
    }

    /// Takes or renews a place. Returns its number if it has its turn, or else the time at which the next place lapses.
    fn enter(&mut self, place: &Place, now: Instant) -> Result<u64, Instant> {
        self.queue.retain(|_, other| other.until > now);
        if place.is_lock && place.id.is_some_and(|id| self.ended.contains(&id)) {
            return Ok(0);
        }
        let number = self.find(place.id).unwrap_or_else(|| {
            self.last += 1;
            self.last
        });

        // Only a lock excludes others.
        let excludes = |other: &Place| (place.is_lock || other.is_lock) && place.scope.overlaps(&other.scope);
        let is_blocked = self.queue.range(..number).any(|(_, other)| excludes(other))
            || place.is_lock && self.writing.first().is_some_and(|first| *first < number);
        if !is_blocked && !place.is_lock {
            self.queue.remove(&number);
            self.writing.insert(number);
            return Ok(number);
        }

        // A write without an id could not find its place again.
        if place.id.is_some() {
            self.queue.insert(number, place.clone());
        }
        let lapse = self.queue.values().map(|other| other.until).min().unwrap_or(place.until);
        if is_blocked { Err(lapse) } else { Ok(number) }
    }

    fn unlock(&mut self, id: RequestId) {
        self.queue.retain(|_, place| place.id != Some(id));
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(id);
    }

    fn find(&self, id: Option<RequestId>) -> Option<u64> {
        self.queue.iter().find(|(_, place)| place.id == id).map(|(number, _)| *number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::SessionId;

    const LEASE: Duration = Duration::from_secs(2);

    fn write(session: u64, key: u32, now: Instant) -> Place {
        let id = Some(RequestId { session: SessionId(session), statement: 1, part: 0 });
        Place { id, is_lock: false, scope: Arc::new(Scope::Rows([key].into())), until: now + LEASE }
    }

    fn lock(session: u64, key: u32, now: Instant) -> Place {
        Place { is_lock: true, ..write(session, key, now) }
    }

    #[tokio::test]
    async fn locks_and_writes_of_one_row_take_turns() {
        let (mut turns, now) = (Turns::default(), Instant::now());
        let (first, held, second) = (lock(1, 7, now), write(2, 7, now), lock(3, 7, now));
        let earlier = turns.pass(None).unwrap();
        assert!(turns.enter(&first, now).is_err(), "a write is in flight");
        turns.writing.remove(&earlier);
        assert!(turns.enter(&first, now).is_ok());

        assert!(turns.pass(None).is_none() && turns.enter(&held, now).is_err() && turns.enter(&second, now).is_err());
        assert!(turns.enter(&write(4, 8, now), now).is_ok(), "it has another row");
        assert!(turns.pass(first.id).is_some(), "it has the lock");

        turns.unlock(first.id.unwrap());
        assert!(turns.enter(&second, now).is_err(), "the held write came first");
        let number = turns.enter(&held, now).unwrap();
        turns.writing.remove(&number);
        assert!(turns.enter(&second, now).is_ok());
    }

    #[tokio::test]
    async fn a_lock_lapses_and_a_late_request_takes_none() {
        let (mut turns, now) = (Turns::default(), Instant::now());
        turns.enter(&lock(1, 7, now), now).unwrap();
        assert_eq!(turns.enter(&write(2, 7, now), now), Err(now + LEASE));
        assert!(turns.enter(&write(2, 7, now + LEASE), now + LEASE).is_ok());

        let late = lock(3, 7, now);
        turns.unlock(late.id.unwrap());
        turns.enter(&late, now).unwrap();
        assert!(turns.queue.is_empty());
    }
}
