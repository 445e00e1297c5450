//! Meta gives out no id twice, also after a recovery has lost the entry that gave it out. This is a check of the oracle
//! `clients`.
//!
//! Regions remember sessions, and would take a write of the new session for a retry of the old one. Nodes remember the
//! replicas that they have dropped, and would refuse to create the new one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::meta::{Command, Outcome};
use engine::types::{NodeId, RegionId, ReplicaId, SessionId};

use super::clients::NAME;
use super::{Notice, Oracle, Violation, fail};

#[derive(Default)]
pub(crate) struct Ids {
    sessions: BTreeSet<SessionId>,
    replicas: BTreeMap<ReplicaId, (RegionId, NodeId)>,
}

impl Oracle for Ids {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_notice(&mut self, _: Duration, notice: Notice<'_>) -> Result<(), Violation> {
        let Notice::MetaApplied(command, outcome, meta) = notice else { return Ok(()) };
        if let (Command::OpenSession, Outcome::Session(id)) = (command, outcome)
            && !self.sessions.insert(*id)
        {
            return fail(NAME, "two sessions get the same id", [format!("meta gives out session {id} again")]);
        }

        for def in meta.regions() {
            for (id, node) in &def.replicas {
                let (region, home) = *self.replicas.entry(*id).or_insert((def.id, *node));
                if (region, home) != (def.id, *node) {
                    let evidence = format!("{id} was of {region} on {home}, and is now of {} on {node}", def.id);
                    return fail(NAME, "two replicas get the same id", [evidence]);
                }
            }
        }
        Ok(())
    }
}
