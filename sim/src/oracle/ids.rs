//! Meta gives out no session id twice, also after a recovery has lost the entry that gave it out. This is a check of
//! the oracle `clients`.
//!
//! Regions remember sessions. They would take a write of the new session for a retry of the old one.

use std::collections::BTreeSet;

use engine::meta::{Command, MetaState, Outcome};
use engine::types::SessionId;

use super::checks::Checks;
use super::clients::NAME;
use super::{Context, Notice, Oracle, Violation, violation};
use crate::facts::Model;

#[derive(Default)]
pub(crate) struct Ids {
    pub checks: Checks,
    sessions: BTreeSet<SessionId>,
}

impl Oracle for Ids {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        let Notice::MetaApplied(Command::OpenSession, Outcome::Session(id), _) = notice else { return Ok(()) };
        if !self.sessions.insert(*id) {
            let again = format!("meta gives out session {id} again");
            return self.checks.broken(NAME, violation(NAME, "two sessions get the same id", [again]));
        }
        self.checks.held(NAME);
        Ok(())
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}
