//! Tells a slow change of members from one that is stuck. Only a stuck one gives up its place in the planner's queue.

use std::time::Duration;

use seedbed_io::runtime::Instant;

use super::{Answered, Runner};
use crate::error::Error;
use crate::meta::procedure::{Procedure, ProcedureState};
use crate::protocol::{Request, Response};
use crate::types::LogId;

/// A copy that has started again more often than this advances only beyond its best attempt.
const RESTARTS_MAX: u32 = 2;

/// What a new replica has reported of its copy.
#[derive(Default)]
pub(super) struct Copying {
    asked: Option<Instant>,
    advanced: Option<Instant>,
    /// Its last applied entry and its bytes.
    reached: (Option<LogId>, u64),
    restarts: u32,
}

impl Runner {
    /// Records whether a change of members is stuck. A copy may rest for `node_dead_ms`, and the region's leader is
    /// busy meanwhile.
    pub(super) async fn note_stall(&self, procedure: &Procedure, answers: &[Answered], copy: &mut Copying) {
        let Some(of) = procedure.state.moves() else { return };
        let is_switching = matches!(procedure.state, ProcedureState::Switching(_));
        let age = self.watch.known().age(procedure);
        let is_due = copy.asked.map_or(age, |asked| asked.elapsed()) >= self.timeouts.overdue / 3;
        if is_switching
            && is_due
            && let Some((replica, node)) = of.change.joining()
            && self.watch.health().responds(node)
        {
            copy.asked = Some(Instant::now());
            if let Ok(Response::Copied(Some(reached))) =
                self.nodes.call(node, Request::Copied(replica), self.call).await
            {
                copy.record(reached, Instant::now());
            }
        }

        let is_copying = is_switching && answers.iter().any(|(.., answer)| matches!(answer, Err(Error::Busy { .. })));
        // A node whose reads fail seems well, but it cannot create a replica.
        let is_failing = matches!(procedure.state, ProcedureState::Making(_))
            && answers.iter().any(|(.., answer)| matches!(answer, Err(Error::Io { .. })));
        let limit = match (is_copying, is_failing) {
            (true, _) => self.timeouts.dead.unwrap_or(Duration::MAX),
            (false, true) => self.call,
            (false, false) => self.timeouts.overdue,
        };
        let stalled = &mut self.watch.known().setbacks.stalled;
        if age >= limit && copy.advanced.is_none_or(|at| at.elapsed() >= limit) {
            stalled.insert(procedure.id);
        } else {
            stalled.remove(&procedure.id);
        }
    }
}

impl Copying {
    fn record(&mut self, reached: (Option<LogId>, u64), now: Instant) {
        if reached > self.reached {
            (self.reached, self.advanced) = (reached, Some(now));
        } else if reached < self.reached && self.restarts < RESTARTS_MAX {
            self.reached = reached;
            self.restarts += 1;
        }
    }
}
