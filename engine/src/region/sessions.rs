//! Deduplication of writes: a region applies a resent write only once.
//!
//! [`Sessions`] remembers the outcome of each request until its client acknowledges it. [`Ingested`] remembers the
//! names of ingested files. Both are part of the replicated metadata
//! ([`ReplicatedState`](super::side::ReplicatedState)), so every replica recognizes the same duplicates, also after a
//! restart or a snapshot.
//!
//! Not here: how requests get their ids (`frontend::session`), and where an entry is checked against these records
//! (`apply`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::command::Outcome;
pub use super::ingested::Ingested;
use crate::types::{RequestId, SessionId};

/// The outcomes of clients' requests, so that a resent write is answered and not applied again.
///
/// A session starts with its first write. Session ids are assigned in order and never reused. An unknown session counts
/// as new only if it is newer than every forgotten one. An older one is refused, because it may have been forgotten
/// after its writes were applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// The newest forgotten session, or 0.
    forgotten: SessionId,
    /// Counts the writes of all sessions.
    tick: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    /// The client has the answers of all statements below this number.
    acknowledged: u64,
    /// Answers of (statement, part) from `acknowledged` on.
    answered: BTreeMap<(u64, u32), Outcome>,
    /// The tick of its last request.
    used: u64,
}

/// What the region knows of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// It was not applied.
    New,
    /// It was applied, with this outcome.
    Answered(Outcome),
    /// The outcome is no longer known, so the request must not be applied.
    Forgotten,
}

impl Sessions {
    /// Whether `request` was applied.
    pub fn look(&self, request: RequestId) -> Seen {
        match self.open.get(&request.session) {
            Some(session) => match session.answered.get(&(request.statement, request.part)) {
                Some(outcome) => Seen::Answered(outcome.clone()),
                None if request.statement < session.acknowledged => Seen::Forgotten,
                None => Seen::New,
            },
            None if request.session <= self.forgotten => Seen::Forgotten,
            None => Seen::New,
        }
    }

    /// Number of answers that are remembered for the session's statements from `acknowledged` on. A limit on it bounds
    /// a client that never acknowledges. Older answers are removed when the next request is applied.
    pub fn remembered(&self, session: SessionId, acknowledged: u64) -> u64 {
        let needed = |session: &Session| session.answered.range((acknowledged, 0)..).count() as u64;
        self.open.get(&session).map_or(0, needed)
    }

    /// Remembers the outcome of `request`, forgets what its client has acknowledged, and forgets the sessions that were
    /// used least recently while there are more than `limit`.
    pub fn record(&mut self, request: RequestId, acknowledged: u64, outcome: Outcome, limit: u64) {
        self.tick += 1;
        let session = self.open.entry(request.session).or_default();
        session.used = self.tick;
        session.acknowledged = session.acknowledged.max(acknowledged);
        session.answered.insert((request.statement, request.part), outcome);
        session.answered = session.answered.split_off(&(session.acknowledged, 0));
        while self.open.len() as u64 > limit.max(1) {
            let oldest = self.open.iter().min_by_key(|(_, session)| session.used).map(|(id, _)| *id);
            let Some(oldest) = oldest else { return };
            self.open.remove(&oldest);
            self.forgotten = self.forgotten.max(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::region::WriteAnswer;
    use crate::types::Sequence;

    fn request(session: u64, statement: u64, part: u32) -> RequestId {
        RequestId { session: SessionId(session), statement, part }
    }

    fn answer(rows: u64) -> Outcome {
        Ok(WriteAnswer { rows, sequence: Sequence(rows) })
    }

    #[test]
    fn a_resent_request_is_answered_until_its_client_has_the_answer() {
        let mut sessions = Sessions::default();
        sessions.record(request(1, 1, 0), 1, answer(10), 9);
        sessions.record(request(1, 2, 0), 1, answer(20), 9);
        sessions.record(request(1, 2, 1), 1, answer(21), 9);
        assert_eq!(sessions.look(request(1, 1, 0)), Seen::Answered(answer(10)));
        assert_eq!(sessions.look(request(1, 2, 1)), Seen::Answered(answer(21)));
        assert_eq!(sessions.look(request(1, 2, 2)), Seen::New);
        sessions.record(request(1, 3, 0), 2, answer(30), 9);
        assert_eq!(sessions.look(request(1, 1, 0)), Seen::Forgotten, "a late duplicate must not be applied again");
        assert_eq!(sessions.look(request(1, 2, 0)), Seen::Answered(answer(20)));
        assert_eq!([0, 2, 3, 4].map(|acknowledged| sessions.remembered(SessionId(1), acknowledged)), [3, 3, 1, 0]);
    }

    #[test]
    fn requests_of_a_session_may_overlap() {
        let mut sessions = Sessions::default();
        sessions.record(request(1, 7, 0), 3, answer(7), 9);
        assert_eq!(sessions.look(request(1, 5, 0)), Seen::New);
        sessions.record(request(1, 5, 0), 3, answer(5), 9);
        assert_eq!(sessions.look(request(1, 7, 0)), Seen::Answered(answer(7)));
    }

    #[test]
    fn a_forgotten_session_is_refused_and_a_newer_one_is_not() {
        let mut sessions = Sessions::default();
        for session in [3, 1, 4] {
            sessions.record(request(session, 1, 0), 1, answer(1), 2);
        }
        assert_eq!(sessions.look(request(3, 1, 0)), Seen::Forgotten, "3 was used least recently");
        assert_eq!(sessions.look(request(1, 1, 0)), Seen::Answered(answer(1)));
        assert_eq!(sessions.look(request(2, 1, 0)), Seen::Forgotten, "2 may have been forgotten, for all we know");
        assert_eq!(sessions.look(request(5, 1, 0)), Seen::New);
    }
}
