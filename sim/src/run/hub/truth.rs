//! Keeps the one record of damage, and builds its [facts](crate::oracle::truth) for the checks. No check asks a disk or
//! the injector about damage. The checks of [`harm`] run here, whenever the engine gives a replica up.

use std::collections::{BTreeMap, BTreeSet};

use engine::catalog::ClusterChange::{Recover, RecoverWithEmptyRegions};
use engine::event::Event;
use engine::meta::{Command, Outcome, ProcedureState};
use engine::sql::Statement;
use engine::types::{NodeId, RegionId, ReplicaId, TableId};

use super::{State, now};
use crate::disk::SimDisk;
use crate::oracle::owed::reserve_of;
use crate::oracle::truth::{Disk, Stored, TRASH, replica_of};
use crate::oracle::{LAST_COPY, Notice, excuse, harm, recovered_by};

#[derive(Default)]
pub(super) struct Record {
    /// What events have told of each replica that the engine has not erased.
    replicas: BTreeMap<ReplicaId, (RegionId, Stored)>,
    wiped: BTreeSet<(NodeId, ReplicaId)>,
    /// The nodes that have lost a log or a replica, and have kept their disk.
    wiped_in_part: BTreeSet<NodeId>,
    /// The [`failed_calls`] of each disk when the last `ADMIN RECOVER` began.
    failed_calls: BTreeMap<NodeId, u64>,
    pub dropped_tables: BTreeSet<TableId>,
    /// For each member that is to leave: the damaged files that are older than its move, or came with a snapshot.
    findable: BTreeMap<ReplicaId, Vec<String>>,
    /// The replicas that the last `ADMIN RECOVER` gives up, once it takes effect.
    named: Vec<ReplicaId>,
    /// The regions whose last intact copy has gone to the trash. No fault explains a loss there.
    pub trashed: BTreeSet<RegionId>,
    /// The least `trash_keep_ms` that a node has had.
    trash_keep_ms: Option<u64>,
}

impl State {
    pub(in crate::run) fn disk(&self, node: NodeId) -> Disk {
        let disk = self.copies().disks.get(&node).map(Disk::of).unwrap_or_default();
        Disk { was_damaged: disk.was_damaged || self.record.wiped_in_part.contains(&node), ..disk }
    }

    pub(in crate::run) fn disks(&self) -> Vec<Disk> {
        self.copies().disks.keys().map(|node| self.disk(*node)).collect()
    }

    pub(in crate::run) fn stored(&self, node: NodeId, replica: ReplicaId) -> Stored {
        let told = self.record.replicas.get(&replica).map(|(_, told)| told.clone()).unwrap_or_default();
        // The wall clock counts only beyond an hour. The node reads it some fsyncs before it reports the replica.
        let keep_ms = self.record.trash_keep_ms.unwrap_or(0);
        let least_ms = keep_ms.min(3_600_000).max(if self.has_wrong_clock { 0 } else { keep_ms / 10 * 9 });
        let told = Stored {
            node,
            replica,
            is_wiped: self.record.wiped.contains(&(node, replica)),
            has_expired: told.set_aside.is_some_and(|since| now().saturating_sub(since).as_millis() >= least_ms.into()),
            has_lost_entries: told.has_lost_entries || self.checkers.raft.has_lost_entries(replica),
            is_given_up: told.is_given_up || self.is_removed(node),
            ..told
        };
        let Some(disk) = self.copies().disks.get(&node) else {
            // A real process has no simulated disk, and only a wipe damages its replicas.
            return Stored { has_files: self.record.replicas.contains_key(&replica), ..told };
        };

        let is_in_trash = told.set_aside.is_some() && disk.durable_list(TRASH).contains(&replica.0.to_string());
        let folder = format!("{}/{}", if is_in_trash { TRASH } else { "replicas" }, replica.0);
        let is_sound = disk.is_sound(&folder);
        let has_files = is_sound || !disk.durable_list(&folder).is_empty();
        let is_failing = !disk.armed().is_empty() || self.record.failed_calls.get(&node) != Some(&failed_calls(disk));
        Stored {
            has_files,
            has_damaged_files: has_files && !is_sound,
            has_damaged_log: !is_in_trash && disk.rotten().iter().any(|path| path.starts_with("log/")),
            has_lying_disk: disk.effects().lies > 0 && disk.effects().power_losses > 0,
            has_full_disk: disk.free_bytes() < 2 * reserve_of(disk.total_bytes()) || disk.effects().full > 0,
            is_out_of_reach: told.is_out_of_reach || is_failing || self.copies().broken.contains(&replica),
            ..told
        }
    }

    /// The replicas of a region that the engine has not erased, also those outside the catalog.
    pub(super) fn stored_of(&self, region: RegionId) -> Vec<Stored> {
        let of_region = self.record.replicas.iter().filter(|(_, (of, _))| *of == region);
        of_region.map(|(replica, (_, told))| self.stored(told.node, *replica)).collect()
    }

    /// A statement gives up the replicas that its nodes have now. A preview gives up none.
    pub(super) fn record_statement(&mut self, statement: &Statement) {
        if let Statement::ChangeCluster(
            Recover { without, accepts_loss: true, .. } | RecoverWithEmptyRegions { without, accepts_loss: true, .. },
        ) = statement
        {
            let named = self.record.replicas.iter().filter(|(_, (_, told))| without.contains(&told.node));
            self.record.named = named.map(|(replica, _)| *replica).collect();
            self.record.failed_calls =
                self.copies().disks.iter().map(|(node, disk)| (*node, failed_calls(disk))).collect();
        }
    }

    pub(super) fn record_fault(&mut self, notice: Notice<'_>) {
        let record = &mut self.record;
        match notice {
            Notice::ReplicaWiped(node, replica) => {
                record.wiped.insert((node, replica));
                record.wiped_in_part.insert(node);
            }
            Notice::DiskWiped(node) => {
                let here = record.replicas.iter().filter(|(_, (_, told))| told.node == node);
                record.wiped.extend(here.map(|(replica, _)| (node, *replica)));
            }
            Notice::LogEndLost(_, replica, last) => record.update(replica, |it| it.last = Some(last)),
            _ => {}
        }
    }

    pub(super) fn record_event(&mut self, node: NodeId, event: &Event) {
        let record = &mut self.record;
        match *event {
            Event::ReplicaCreated { replica, .. } => _ = record.wiped.remove(&(node, replica)),
            Event::ReplicaOpened { region, replica, flushed, .. } => {
                let new = Stored { node, last: flushed, applied: flushed, ..Stored::default() };
                record.replicas.entry(replica).or_insert((region, new)).1.is_out_of_reach = false;
                // A complete log replaces a lost catalog file.
                if region == RegionId::META {
                    record.wiped.remove(&(node, replica));
                }
            }
            Event::ReplicaClosed { replica, .. } | Event::ReplicaReopening { replica, .. } => {
                record.update(replica, |it| it.is_out_of_reach = true);
            }
            Event::NodeRejoined { .. } => {
                record.replicas.values_mut().for_each(|(_, it)| it.is_given_up |= it.node == node)
            }
            Event::Durable { replica, upto } => record.update(replica, |it| it.last = it.applied.max(Some(upto))),
            Event::Applied { replica, log_id, sequence, .. } => record.update(replica, |it| {
                (it.applied, it.last, it.has_rows) = (Some(log_id), it.last.max(Some(log_id)), sequence.0 > 0);
            }),
            Event::SnapshotInstalled { replica, last, .. } | Event::ReplicaMended { replica, last, .. } => {
                record.update(replica, |it| (it.applied, it.last) = (Some(last), it.last.max(Some(last))));
                if let Event::SnapshotInstalled { region, .. } = *event {
                    record.update(replica, |it| {
                        it.has_rows |= self.model.region(region).is_some_and(|rows| rows.size() > 0)
                    });
                    let files = self.corrupted_files((&replica, &node));
                    self.record.findable.values_mut().for_each(|findable| findable.extend_from_slice(&files));
                }
            }
            Event::ReplicaDropping { replica, .. } | Event::ReplicaDropped { replica, .. } => {
                let stored = self.stored(node, replica);
                if stored.set_aside.is_none() {
                    self.record_erasure(stored);
                } else if !stored.has_files {
                    // It has not arrived in the trash.
                    self.record_erasure(Stored { has_files: true, ..stored });
                }
            }
            _ => {}
        }
    }

    /// A node starts with this `trash_keep_ms`.
    pub(in crate::run) fn allow_trash_time(&mut self, keep_ms: u64) {
        self.record.trash_keep_ms = self.record.trash_keep_ms.into_iter().chain([keep_ms]).min();
    }

    pub(super) fn record_set_aside(&mut self, node: NodeId, region: RegionId, replica: ReplicaId) {
        self.record.update(replica, |it| _ = it.set_aside.get_or_insert(now()));
        let stored = self.stored(node, replica);
        self.record.update(replica, |it| it.has_lost_entries = stored.has_lost_entries);
        // The successor may be damaged already. `harm::check_departure` decides whether the engine could know that.
        let copies = self.stored_of(region);
        let is_successor = |it: &Stored| it.replica != replica && it.last >= stored.applied && it.set_aside.is_none();
        self.record.update(replica, |it| it.is_superseded |= copies.iter().any(is_successor));
        if stored.has_rows && excuse::erasure(&stored).is_none() && harm::is_last(&stored, &copies) {
            self.record.trashed.insert(region);
        }
    }

    /// The engine deletes a replica for good.
    pub(super) fn record_erasure(&mut self, erased: Stored) {
        if let Some((region, _)) = self.record.replicas.remove(&erased.replica)
            && erased.has_rows
            && self.model.table(region.table()).is_some_and(|table| table.view.is_none())
            && !self.record.dropped_tables.contains(&region.table())
        {
            self.conclude(LAST_COPY, harm::check_erasure(region, &erased, &self.stored_of(region)));
        }
    }

    /// Meta has applied `command`.
    pub(super) fn record_catalog(&mut self, command: &Command, outcome: &Outcome) {
        if let Command::ChangeCluster { change, .. } = command
            && !recovered_by(change).is_empty()
        {
            self.record.recover(&recovered_by(change));
        }
        if let (Command::StartDrop { name, .. }, Outcome::Started { .. }) = (command, outcome) {
            self.record.dropped_tables.extend(self.model.tables().filter(|it| it.name == *name).map(|it| it.id));
        }

        let mut earlier = std::mem::take(&mut self.record.findable);
        let mut verdicts = Vec::new();
        let open = self.meta.procedures().filter(|one| !matches!(one.state, ProcedureState::Withdrawing { .. }));
        for of in open.filter_map(|procedure| procedure.state.moves()) {
            let def = self.meta.regions().find(|def| def.id == of.region);
            let Some(((replica, node), def)) = of.change.leaving().zip(def) else { continue };
            let is_recovery = of.change.stay.is_empty() && of.change.joining().is_none();
            let findable = earlier.remove(&replica);
            if def.replicas.contains_key(&replica) {
                let files =
                    findable.unwrap_or_else(|| def.replicas.iter().flat_map(|it| self.corrupted_files(it)).collect());
                self.record.findable.insert(replica, files);
            } else if let Some(findable) = findable
                && !(is_recovery || self.losses.is_reconciling || self.is_lost(node, replica))
            {
                let old = |member| self.corrupted_files(member).into_iter().find(|file| findable.contains(file));
                let (leaver, copies) = (self.stored(node, replica), self.stored_of(def.id));
                verdicts.push(harm::check_departure(def.id, &leaver, &copies, def.replicas.iter().map(old).collect()));
            }
        }
        verdicts.into_iter().for_each(|verdict| self.conclude(LAST_COPY, verdict));
    }

    fn corrupted_files(&self, (replica, node): (&ReplicaId, &NodeId)) -> Vec<String> {
        self.disk(*node).corrupted.into_iter().filter(|path| replica_of(path) == Some(*replica)).collect()
    }
}

impl Record {
    fn update(&mut self, replica: ReplicaId, change: impl FnOnce(&mut Stored)) {
        self.replicas.entry(replica).and_modify(|(_, told)| change(told));
    }

    /// A recovery of the `regions` takes effect. One of meta may lose any table. A refused statement gives nothing up.
    pub(super) fn recover(&mut self, regions: &[RegionId]) {
        for (region, told) in self.replicas.values_mut() {
            told.is_superseded |= regions.contains(region) || regions.contains(&RegionId::META);
        }
        std::mem::take(&mut self.named).into_iter().for_each(|id| self.update(id, |it| it.is_given_up = true));
    }
}

/// How many calls of a disk have failed or hung.
fn failed_calls(disk: &SimDisk) -> u64 {
    let effects = disk.effects();
    effects.io_errors() + effects.full + effects.stalls + effects.bad_sectors
}
