//! No step of the cluster gives up the last intact copy of a region. This is a check of the oracle `availability`.
//!
//! The disks tell what is intact. The check is the same for a move, a repair, a shrink and a recovery. It runs when a
//! replica leaves its group, and when a node begins to erase it.
//!
//! Damage counts only if the engine could have found it first: it is older than the change, or it arrived with a
//! snapshot. Not checked: the log, and a region that a statement has dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::event::Event;
use engine::meta::{MetaState, ProcedureState};
use engine::types::{NodeId, RegionId, ReplicaId};

use super::availability::NAME;
use super::{Notice, Oracle, Violation, fail};
use crate::disk::SimDisk;

#[derive(Default)]
pub(crate) struct Harm {
    disks: BTreeMap<NodeId, SimDisk>,
    /// The replicas that have received anything. An empty learner is no copy.
    filled: BTreeSet<ReplicaId>,
    /// By the replica that leaves.
    departures: BTreeMap<ReplicaId, Departure>,
}

/// A replica that a procedure of meta is taking out of its region.
struct Departure {
    region: RegionId,
    node: NodeId,
    /// The region's replicas in the catalog.
    members: BTreeMap<ReplicaId, NodeId>,
    /// The damaged files that the engine could have found. A path names its replica.
    findable: Vec<String>,
}

impl Harm {
    fn damaged_files(&self, replica: ReplicaId, node: NodeId) -> Vec<String> {
        let folder = format!("replicas/{}/", replica.0);
        let rotten = self.disks.get(&node).into_iter().flat_map(SimDisk::rotten);
        rotten.filter(|path| path.starts_with(&folder)).collect()
    }

    fn follow(&mut self, meta: &MetaState) -> Result<(), Violation> {
        let mut earlier = std::mem::take(&mut self.departures);
        for procedure in meta.procedures() {
            let Some(of) = procedure.state.moves() else { continue };
            let Some((replica, node)) = of.change.leaving() else { continue };
            let Some(def) = meta.regions().find(|def| def.id == of.region) else { continue };
            if meta.is_lost((&replica, &node)) || matches!(procedure.state, ProcedureState::Withdrawing { .. }) {
                continue;
            }

            let (was_member, findable) = match earlier.remove(&replica) {
                Some(known) => (known.members.contains_key(&replica), known.findable),
                None => (false, def.replicas.iter().flat_map(|(id, node)| self.damaged_files(*id, *node)).collect()),
            };
            self.departures
                .insert(replica, Departure { region: def.id, node, members: def.replicas.clone(), findable });
            // A recovery takes all replicas but one out of the group. It may keep their files.
            let is_recovery = of.change.stay.is_empty() && of.change.joining().is_none();
            if was_member && !is_recovery {
                self.check(replica)?;
            }
        }
        Ok(())
    }

    fn check(&self, replica: ReplicaId) -> Result<(), Violation> {
        let Some(Departure { region, node, members, findable }) = self.departures.get(&replica) else { return Ok(()) };
        let is_intact = self.disks.get(node).is_some_and(|disk| disk.is_sound(&format!("replicas/{}", replica.0)));
        let damage = |(member, node): (&ReplicaId, &NodeId)| {
            let file = self.damaged_files(*member, *node).into_iter().find(|file| findable.contains(file))?;
            Some(format!("{member} stays on {node}, and {file} is damaged"))
        };
        match members.iter().map(damage).collect::<Option<Vec<String>>>() {
            Some(mut evidence) if is_intact && self.filled.contains(&replica) => {
                evidence.insert(0, format!("region {region}: {replica} on {node} has left"));
                fail(NAME, "the last intact copy of a region is removed", evidence)
            }
            _ => Ok(()),
        }
    }
}

impl Oracle for Harm {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, _: Duration, node: NodeId, event: &Event) -> Result<(), Violation> {
        match *event {
            Event::SnapshotInstalled { region, replica, .. } => {
                self.filled.insert(replica);
                let files = self.damaged_files(replica, node);
                let of_region = self.departures.values_mut().filter(|departure| departure.region == region);
                of_region.for_each(|departure| departure.findable.extend_from_slice(&files));
                Ok(())
            }
            Event::Applied { replica, .. } => {
                self.filled.insert(replica);
                Ok(())
            }
            Event::ReplicaDropping { replica, .. } => self.check(replica),
            _ => Ok(()),
        }
    }

    fn on_notice(&mut self, _: Duration, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::Started(node, disk) => _ = self.disks.insert(node, disk.clone()),
            Notice::MetaApplied(.., meta) => return self.follow(meta),
            _ => {}
        }
        Ok(())
    }
}
