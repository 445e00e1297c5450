//! A follower answers heartbeats without waiting for its disk.
//!
//! openraft answers every append, also an empty one, only when all entries accepted before it are durable. The leader
//! waits `heartbeat_ms` for that answer. A follower with a slower fsync would look dead: the leader would lose its
//! quorum, and refuse reads and writes.
//!
//! The answer to an empty append makes two promises. [`Heartbeats::can_answer`] checks both without I/O:
//!
//! * The follower has granted no later vote. A vote is in the log before it is granted, and the log's vote is still the
//!   leader's.
//! * The follower has the entry `prev_log_id` durably. It has already acknowledged that entry to this leader, and only
//!   a later leader can truncate it.
//!
//! openraft still gets the message, to reset its election timer and to learn the commit index. All other appends wait
//! for its answer.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::log::ReplicaLog;
use crate::types::{LogId, Vote};

/// Decides whether a heartbeat can be answered without I/O.
pub struct Heartbeats {
    log: ReplicaLog,
    /// The leader's vote, and the last entry that was acknowledged to it since the replica was opened.
    acknowledged: Mutex<Option<(Vote, LogId)>>,
}

impl Heartbeats {
    pub fn new(log: ReplicaLog) -> Heartbeats {
        Heartbeats { log, acknowledged: Mutex::default() }
    }

    /// Whether an empty append from `leader` after the entry `prev` succeeds.
    pub fn can_answer(&self, leader: Vote, prev: Option<LogId>) -> bool {
        let acknowledged = self.acknowledged().filter(|(to, _)| *to == leader).map(|(_, entry)| entry);
        prev <= acknowledged && self.log.state().vote == Some(leader)
    }

    /// Records that openraft has acknowledged all entries up to `last` to `leader`.
    pub fn record_acknowledged(&self, leader: Vote, last: LogId) {
        let mut acknowledged = self.acknowledged();
        if acknowledged.is_none_or(|(to, entry)| (to.term, entry) < (leader.term, last)) {
            *acknowledged = Some((leader, last));
        }
    }

    fn acknowledged(&self) -> MutexGuard<'_, Option<(Vote, LogId)>> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
