//! No step of the cluster gives up the last intact copy of a row. This is a check of the oracle `availability`.
//!
//! The disks tell what is intact. The checks do not ask why the engine acts:
//!
//! * When an intact replica leaves its group or is erased, not all members are damaged.
//! * When an intact replica of a table is erased, another replica has stored its last entry.
//! * When a recovery loses an entry, no intact replica has that entry.
//!
//! Damage counts only if the engine could have found it first: it is older than the change, or it arrived with a
//! snapshot. A statement may ask for a loss: a DROP names its table, and ADMIN RECOVER names nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::ClusterChange;
use engine::event::Event;
use engine::meta::{MetaState, ProcedureState};
use engine::sql::Statement;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, Sequence};

use super::availability::NAME;
use super::model::Model;
use super::{Context, Loss, Notice, Oracle, Violation, fail};
use crate::disk::SimDisk;
use crate::statement::{self, Kind};

#[derive(Default)]
pub(crate) struct Harm {
    disks: BTreeMap<NodeId, SimDisk>,
    /// The replicas that the engine has not erased.
    replicas: BTreeMap<ReplicaId, Stored>,
    /// The tables and the nodes that statements have given up.
    dropped_tables: BTreeSet<String>,
    lost_nodes: BTreeSet<NodeId>,
    /// By the replica that leaves.
    departures: BTreeMap<ReplicaId, Departure>,
}

struct Stored {
    region: RegionId,
    node: NodeId,
    /// The last entry in its log or its files, and the last one in its rows. An empty learner has none.
    durable: Option<LogId>,
    applied: Option<LogId>,
    /// A fault has erased it, or an operator has closed it.
    is_out: bool,
    /// The count of [`failed_calls`] when it last opened.
    failed_calls: u64,
}

/// How many calls of a disk have failed or hung.
fn failed_calls(disk: &SimDisk) -> u64 {
    let effects = disk.effects();
    effects.io_errors() + effects.full + effects.stalls + effects.bad_sectors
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
    /// Notes what a client's statement allows the cluster to lose.
    pub(crate) fn begin_statement(&mut self, sql: &str) {
        if !matches!(statement::kind(sql), Some(Kind::DropTable | Kind::DropSource | Kind::AdminRecover)) {
            return;
        }
        match statement::parse(sql) {
            Some(Statement::DropTable { name, .. } | Statement::DropSource { name, .. }) => {
                self.dropped_tables.insert(name);
            }
            Some(Statement::ChangeCluster(ClusterChange::Recover { without, .. })) => self.lost_nodes.extend(without),
            _ => {}
        }
    }

    pub(crate) fn check_loss(&self, loss: &Loss) -> Result<(), Violation> {
        let Some((node, _)) = loss.holders.iter().find(|(_, replica)| self.is_usable_copy(*replica)) else {
            return Ok(());
        };
        let evidence =
            format!("region {} has lost its entries from {} on, and {node} has them", loss.region, loss.first);
        fail(NAME, "a recovery loses what a survivor has", [evidence])
    }

    /// Whether the replica is intact, no statement has given it up, and its disk has worked since it opened.
    fn is_usable_copy(&self, replica: ReplicaId) -> bool {
        let Some(stored) = self.replicas.get(&replica) else { return false };
        let is_whole = |disk: &SimDisk| {
            disk.is_sound(&format!("replicas/{}", replica.0))
                && disk.is_sound("log")
                && disk.effects().lies == 0
                && failed_calls(disk) == stored.failed_calls
        };
        !stored.is_out && !self.lost_nodes.contains(&stored.node) && self.disks.get(&stored.node).is_some_and(is_whole)
    }

    fn check_erasure(&self, model: &Model, replica: ReplicaId) -> Result<(), Violation> {
        let Some(Stored { region, node, applied, .. }) = self.replicas.get(&replica) else { return Ok(()) };
        let Some(table) = model.table(region.table()) else { return Ok(()) };
        let has_rows = model.region(*region).is_some_and(|region| region.sequence() > Sequence(0));
        let is_needed = has_rows && table.view.is_none() && !self.dropped_tables.contains(&table.name);
        let is_copy = |(id, other): (&ReplicaId, &Stored)| {
            *id != replica && other.region == *region && other.durable.max(other.applied) >= *applied
        };
        if !is_needed || applied.is_none() || !self.is_usable_copy(replica) || self.replicas.iter().any(is_copy) {
            return Ok(());
        }
        let evidence = format!("region {region} of {}: {node} erases {replica}, and no other has its rows", table.name);
        fail(NAME, "the last intact copy of a region is removed", [evidence])
    }

    fn update(&mut self, replica: ReplicaId, change: impl FnOnce(&mut Stored)) {
        if let Some(stored) = self.replicas.get_mut(&replica) {
            change(stored);
        }
    }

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
        // Meta may keep another survivor of a recovery.
        let applied = self.replicas.get(&replica).and_then(|it| it.applied);
        let is_spare = |(id, other): (&ReplicaId, &Departure)| {
            let has_rows = self.replicas.get(id).is_some_and(|it| !it.is_out && it.durable.max(it.applied) >= applied);
            let is_sound = |disk: &SimDisk| disk.is_sound(&format!("replicas/{}", id.0));
            *id != replica && other.region == *region && has_rows && self.disks.get(&other.node).is_some_and(is_sound)
        };
        if self.departures.iter().any(is_spare) {
            return Ok(());
        }

        let damage = |(member, node): (&ReplicaId, &NodeId)| {
            let file = self.damaged_files(*member, *node).into_iter().find(|file| findable.contains(file))?;
            Some(format!("{member} stays on {node}, and {file} is damaged"))
        };
        match members.iter().map(damage).collect::<Option<Vec<String>>>() {
            Some(mut evidence) if is_intact && self.replicas.get(&replica).is_some_and(|it| it.applied.is_some()) => {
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

    fn observe(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let node = context.node;
        match *event {
            Event::ReplicaOpened { region, replica, flushed, .. } => {
                let failed_calls = self.disks.get(&node).map_or(0, failed_calls);
                let new = Stored { region, node, durable: None, applied: flushed, is_out: false, failed_calls };
                let stored = self.replicas.entry(replica).or_insert(new);
                (stored.is_out, stored.failed_calls) = (false, failed_calls);
            }
            Event::ReplicaClosed { replica, .. } => self.update(replica, |it| it.is_out = true),
            Event::Durable { replica, upto } => self.update(replica, |it| it.durable = Some(upto)),
            Event::Applied { replica, log_id, .. } => self.update(replica, |it| it.applied = Some(log_id)),
            Event::ReplicaMended { replica, last, .. } => self.update(replica, |it| it.applied = Some(last)),
            Event::SnapshotInstalled { region, replica, last, .. } => {
                self.update(replica, |it| it.applied = Some(last));
                let files = self.damaged_files(replica, node);
                let of_region = self.departures.values_mut().filter(|departure| departure.region == region);
                of_region.for_each(|departure| departure.findable.extend_from_slice(&files));
            }
            Event::ReplicaDropping { replica, .. } => {
                let checked = self.check(replica).and_then(|()| self.check_erasure(context.model, replica));
                self.replicas.remove(&replica);
                return checked;
            }
            _ => {}
        }
        Ok(())
    }

    fn on_notice(&mut self, _: Duration, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::Started(node, disk) => _ = self.disks.insert(node, disk.clone()),
            Notice::ReplicaWiped(_, replica) | Notice::LogEndLost(_, replica, _) => {
                self.update(replica, |it| it.is_out = true);
            }
            Notice::DiskWiped(node) => {
                self.replicas.values_mut().filter(|it| it.node == node).for_each(|it| it.is_out = true);
            }
            Notice::MetaApplied(.., meta) => return self.follow(meta),
            _ => {}
        }
        Ok(())
    }
}
