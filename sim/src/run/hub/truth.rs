//! Adds the state of the disks to the [facts of replicas](crate::facts::replicas), for the checks. No check asks a disk or
//! the injector about damage. The checks of [`harm`] run here, whenever the engine gives a replica up.

use std::collections::{BTreeMap, BTreeSet};

use engine::event::Event;
use engine::meta::{Command, Outcome, ProcedureState};
use engine::sql::{Recovery, Statement};
use engine::types::{NodeId, RegionId, ReplicaId, TableId};

use super::relations::Relations;
use super::{State, now};
use crate::disk::{Class, SimDisk};
use crate::facts::{Input, Model};
use crate::oracle::owed::reserve_of;
use crate::oracle::stalls::Machines;
use crate::oracle::truth::{Disk, Stored, TRASH, replica_of};
use crate::oracle::{LAST_COPY, Notice, RaftOracle, excuse, harm};
use crate::run::space::Space;

#[derive(Default)]
pub(in crate::run) struct Record {
    disks: BTreeMap<NodeId, SimDisk>,
    /// For each node that had its reserve when it last got a replica: the bytes that clients have written since.
    written_since_copy: BTreeMap<NodeId, u64>,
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

impl Record {
    /// Other programs have filled the node's disk, so its earlier copies are not the cause.
    pub(in crate::run) fn note_crowding(&mut self, node: NodeId) {
        self.written_since_copy.remove(&node);
    }

    /// Whether clients have written too little to explain why the node has used up its reserve.
    pub(in crate::run) fn is_filled_by_copies(&self, node: NodeId, reserve: u64) -> bool {
        self.written_since_copy.get(&node).is_some_and(|written| *written < reserve / 8)
    }

    /// A node starts with this `trash_keep_ms`.
    pub(in crate::run) fn allow_trash_time(&mut self, keep_ms: u64) {
        self.trash_keep_ms = self.trash_keep_ms.into_iter().chain([keep_ms]).min();
    }

    /// A statement gives up the replicas that its nodes have now. A preview gives up none.
    pub(super) fn note_statement(&mut self, model: &Model, statement: &Statement) {
        if let Statement::Recover(Recovery { without, accepts_loss: true, .. }) = statement {
            let named = model.replicas.copies().filter(|(_, told)| without.contains(&told.node));
            self.named = named.map(|(_, told)| told.replica).collect();
            self.failed_calls = self.disks.iter().map(|(node, disk)| (*node, failed_calls(disk))).collect();
        }
    }

    /// A recovery of the `regions` takes effect. A refused statement gives nothing up.
    pub(super) fn note_recovery(&mut self, model: &mut Model, regions: &[RegionId]) {
        model.replicas.supersede(regions);
        for replica in std::mem::take(&mut self.named) {
            model.replicas.update(replica, |it| it.is_given_up = true);
        }
    }
}

/// Says what the disks hold now.
pub(in crate::run) struct Truth<'a> {
    record: &'a Record,
    model: &'a Model,
    relations: Relations<'a>,
    raft: &'a RaftOracle,
    has_wrong_clock: bool,
}

impl Truth<'_> {
    pub(in crate::run) fn disk(&self, node: NodeId) -> Disk {
        let disk = self.record.disks.get(&node).map(Disk::of).unwrap_or_default();
        Disk { was_damaged: disk.was_damaged || self.model.replicas.was_wiped_in_part(node), ..disk }
    }

    pub(in crate::run) fn disks(&self) -> Vec<Disk> {
        self.record.disks.keys().map(|node| self.disk(*node)).collect()
    }

    /// Adds the damage of a node's files to the survey for the check of stalls.
    pub(in crate::run) fn add_damage(&self, node: NodeId, machines: &mut Machines) {
        let Some(disk) = self.record.disks.get(&node) else { return };
        let (effects, replicas) = (disk.effects(), &self.model.replicas);
        let was_wiped = replicas.was_wiped_in_part(node);
        if effects.rotted + effects.misdirected + effects.bad_sectors + effects.lies == 0 && !was_wiped {
            return;
        }

        // A damaged SST concerns only its replica.
        let is_shared = |path: &String| !path.starts_with(TRASH) && Class::of(path) != Class::Sst;
        if effects.lies > 0 || was_wiped && replicas.is_opening(node) || disk.rotten().iter().any(is_shared) {
            machines.damaged.insert(node);
        }
        let own = replicas.copies().map(|(_, copy)| copy).filter(|copy| copy.node == node && copy.set_aside.is_none());
        let own = own.map(|copy| copy.replica);
        machines.unsound.extend(own.filter(|replica| !disk.is_sound(&format!("replicas/{}", replica.0))));
    }

    pub(super) fn is_crowded(&self, node: NodeId) -> bool {
        self.record.disks.get(&node).is_some_and(Space::is_short)
    }

    pub(in crate::run) fn stored(&self, node: NodeId, replica: ReplicaId) -> Stored {
        let known = self.model.replicas.get(replica);
        let told = known.stored.clone().unwrap_or_default();
        // The wall clock counts only beyond an hour. The node reads it some fsyncs before it reports the replica.
        let keep_ms = self.record.trash_keep_ms.unwrap_or(0);
        let least_ms = keep_ms.min(3_600_000).max(if self.has_wrong_clock { 0 } else { keep_ms / 10 * 9 });
        let told = Stored {
            node,
            replica,
            is_wiped: self.model.replicas.is_wiped(node, replica),
            has_expired: told.set_aside.is_some_and(|since| now().saturating_sub(since).as_millis() >= least_ms.into()),
            has_lost_entries: told.has_lost_entries || self.raft.has_lost_entries(replica),
            is_given_up: told.is_given_up || self.relations.is_removed(node),
            ..told
        };
        let Some(disk) = self.record.disks.get(&node) else {
            // A real process has no simulated disk, and only a wipe damages its replicas.
            return Stored { has_files: known.stored.is_some(), ..told };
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
            has_full_disk: self.is_crowded(node),
            is_out_of_reach: told.is_out_of_reach || is_failing || known.is_broken,
            ..told
        }
    }

    /// The replicas of a region that the engine has not erased, also those outside the catalog.
    pub(super) fn stored_of(&self, region: RegionId) -> Vec<Stored> {
        let of_region = self.model.replicas.copies().filter(|(of, _)| *of == region);
        of_region.map(|(_, told)| self.stored(told.node, told.replica)).collect()
    }

    fn corrupted_files(&self, (replica, node): (&ReplicaId, &NodeId)) -> Vec<String> {
        self.disk(*node).corrupted.into_iter().filter(|path| replica_of(path) == Some(*replica)).collect()
    }
}

impl State {
    pub(in crate::run) fn truth(&self) -> Truth<'_> {
        let State { record, model, oracles, has_wrong_clock, .. } = self;
        Truth { record, model, relations: self.relations(), raft: &oracles.raft, has_wrong_clock: *has_wrong_clock }
    }

    /// Follows the disks, and checks each replica that the engine gives up.
    pub(super) fn follow_truth(&mut self, input: Input<'_>) {
        let record = &mut self.record;
        let has_reserve = |disk: &SimDisk| disk.free_bytes() >= reserve_of(disk.total_bytes()) / 2;
        match input {
            Input::Notice(Notice::Started(node, disk)) => _ = record.disks.insert(node, disk.clone()),
            Input::Event(node, Event::ReplicaCreated { .. }) if record.disks.get(&node).is_some_and(has_reserve) => {
                record.written_since_copy.insert(node, 0);
            }
            Input::Event(_, Event::WriteProposed { bytes, .. }) => {
                record.written_since_copy.values_mut().for_each(|sum| *sum += bytes)
            }
            Input::Event(node, Event::SnapshotInstalled { replica, .. }) => {
                let files = self.truth().corrupted_files((replica, &node));
                self.record.findable.values_mut().for_each(|findable| findable.extend_from_slice(&files));
            }

            Input::Event(node, Event::ReplicaDropping { replica, .. } | Event::ReplicaDropped { replica, .. }) => {
                let stored = self.truth().stored(node, *replica);
                if stored.set_aside.is_none() {
                    self.record_erasure(stored);
                } else if !stored.has_files {
                    // It has not arrived in the trash.
                    self.record_erasure(Stored { has_files: true, ..stored });
                }
            }
            Input::Event(node, &Event::ReplicaSetAside { region, replica, .. }) => {
                self.record_set_aside(node, region, replica)
            }
            Input::Event(node, Event::TrashEmptied { replica, .. }) => {
                self.record_erasure(self.truth().stored(node, *replica))
            }
            _ => {}
        }
    }

    fn record_set_aside(&mut self, node: NodeId, region: RegionId, replica: ReplicaId) {
        self.model.replicas.update(replica, |it| _ = it.set_aside.get_or_insert(now()));
        let stored = self.truth().stored(node, replica);
        self.model.replicas.update(replica, |it| it.has_lost_entries = stored.has_lost_entries);
        // The successor may be damaged already. `harm::check_departure` decides whether the engine could know that.
        let copies = self.truth().stored_of(region);
        let is_successor = |it: &Stored| it.replica != replica && it.last >= stored.applied && it.set_aside.is_none();
        self.model.replicas.update(replica, |it| it.is_superseded |= copies.iter().any(is_successor));
        if stored.has_rows && excuse::erasure(&stored).is_none() && harm::is_last(&stored, &copies) {
            self.record.trashed.insert(region);
        }
    }

    /// The engine deletes a replica for good.
    fn record_erasure(&mut self, erased: Stored) {
        if let Some(region) = self.model.replicas.erase(erased.replica)
            && erased.has_rows
            && self.model.table(region.table()).is_some_and(|table| table.view.is_none())
            && self.is_committed(region)
            && !self.record.dropped_tables.contains(&region.table())
        {
            self.conclude(LAST_COPY, harm::check_erasure(region, &erased, &self.truth().stored_of(region)));
        }
    }

    /// False for the sibling of a split that was never committed. Its parent has all its rows.
    fn is_committed(&self, region: RegionId) -> bool {
        self.model.table(region.table()).is_some_and(|table| table.regions.iter().any(|def| def.id == region))
    }

    /// Meta has applied `command`.
    pub(super) fn record_catalog(&mut self, command: &Command, outcome: &Outcome) {
        if let Command::ChangeCluster { change, .. } = command
            && !change.recovered_regions().is_empty()
        {
            self.record.note_recovery(&mut self.model, &change.recovered_regions());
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
                let files = findable
                    .unwrap_or_else(|| def.replicas.iter().flat_map(|it| self.truth().corrupted_files(it)).collect());
                self.record.findable.insert(replica, files);
            } else if let Some(findable) = findable
                && !(is_recovery || self.losses.is_reconciling || self.is_lost(node, replica))
            {
                let old =
                    |member| self.truth().corrupted_files(member).into_iter().find(|file| findable.contains(file));
                let (leaver, copies) = (self.truth().stored(node, replica), self.truth().stored_of(def.id));
                verdicts.push(harm::check_departure(def.id, &leaver, &copies, def.replicas.iter().map(old).collect()));
            }
        }
        verdicts.into_iter().for_each(|verdict| self.conclude(LAST_COPY, verdict));
    }
}

/// How many calls of a disk have failed or hung.
fn failed_calls(disk: &SimDisk) -> u64 {
    let effects = disk.effects();
    effects.io_errors() + effects.full + effects.stalls + effects.bad_sectors
}
