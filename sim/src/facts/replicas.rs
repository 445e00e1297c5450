//! Where each replica is, how far it has come, and what damage it has.
//!
//! Not here: the state of a disk. `run::hub::truth` adds that to a replica's [`Stored`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::RegionDef;
use engine::event::Event;
use engine::types::{LogId, NodeId, RegionId, ReplicaId, TableId};

use super::Input;
use super::input::Notice;
use super::rows::Rows;

#[derive(Default)]
pub(crate) struct Replicas {
    /// The replicas in the catalog.
    places: BTreeMap<ReplicaId, (RegionId, NodeId)>,
    /// Every replica that an event has named, also dropped ones.
    states: BTreeMap<ReplicaId, Replica>,
    /// The replicas that were opened and not dropped.
    opened: BTreeMap<RegionId, BTreeSet<ReplicaId>>,
    /// The nodes that have had a replica of each table, or of meta.
    hosts: BTreeSet<(TableId, NodeId)>,
    wiped: BTreeSet<(NodeId, ReplicaId)>,
    /// The nodes that have lost a log or a replica, and have kept their disk.
    wiped_in_part: BTreeSet<NodeId>,
    /// See [`Replicas::is_opening`].
    opening: BTreeSet<NodeId>,
}

/// The state of one replica, according to its events.
#[derive(Debug)]
pub(crate) struct Replica {
    /// None until it is created or opened.
    pub region: Option<RegionId>,
    /// The node that created it. It may not be in the catalog yet.
    creator: Option<NodeId>,
    /// The last entry in its state. A restart takes it back to its files.
    pub applied: Option<LogId>,
    /// When it last applied an entry or installed a snapshot.
    pub advanced: Option<Duration>,
    /// Its newest membership.
    pub voters: Option<(LogId, Vec<Vec<ReplicaId>>)>,
    /// An operator has closed it.
    pub is_closed: bool,
    /// Its node has reported damage, and no repair since.
    pub is_broken: bool,
    /// What its disk has, from its first opening until the engine erases it.
    pub stored: Option<Stored>,
}

/// The state of a replica that no event has named.
static UNKNOWN: Replica = Replica::NEW;

impl Replica {
    const NEW: Replica = Replica {
        region: None,
        creator: None,
        applied: None,
        advanced: None,
        voters: None,
        is_closed: false,
        is_broken: false,
        stored: None,
    };
}

/// One replica on its disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub node: NodeId,
    pub replica: ReplicaId,
    /// `last` is the last entry in the replica's log or files. `applied` is the last entry that it has applied.
    pub last: Option<LogId>,
    pub applied: Option<LogId>,
    pub has_rows: bool,
    /// Whether the replica holds committed entries that a recovery has dropped from its region's history.
    pub has_lost_entries: bool,
    /// Whether the replica has files on its disk. A replica that its node has not yet set up has none.
    pub has_files: bool,
    /// A fault or a remedy has deleted its files or its log.
    pub is_wiped: bool,
    pub has_damaged_files: bool,
    pub has_damaged_log: bool,
    pub has_lying_disk: bool,
    /// Its disk has less than twice its reserve free, or has refused a write as full.
    pub has_full_disk: bool,
    /// When it went to the trash, and whether `trash_keep_ms` may have passed since.
    pub set_aside: Option<Duration>,
    pub has_expired: bool,
    /// Whether the region has moved on without this replica: a recovery may have chosen another survivor, or another
    /// replica had all its entries when it went to the trash.
    pub is_superseded: bool,
    /// Whether the replica was abandoned: a statement removed its node or declared it lost, or its node discarded it
    /// after damage.
    pub is_given_up: bool,
    /// It is closed or stopped, or its disk has failed a call during the last `ADMIN RECOVER`.
    pub is_out_of_reach: bool,
}

impl Replicas {
    /// Starts with one replica of meta on each founding node. The replica's id is the node's id.
    pub(super) fn new(founders: impl Iterator<Item = NodeId>) -> Replicas {
        let places = founders.map(|node| (ReplicaId(node.0), (RegionId::META, node))).collect();
        Replicas { places, ..Replicas::default() }
    }

    pub(super) fn receive(&mut self, at: Duration, input: Input<'_>, rows: &Rows) {
        match input {
            Input::Event(_, Event::LogRestored { replica, .. }) => self.state(*replica).is_broken = false,
            Input::Event(node, event) => {
                self.follow_life(node, event);
                self.follow_log(at, event, rows);
            }
            Input::Notice(Notice::ReplicaWiped(node, replica)) => {
                self.wiped.insert((node, replica));
                self.wiped_in_part.insert(node);
            }
            Input::Notice(Notice::DiskWiped(node)) => {
                let here =
                    Vec::from_iter(self.copies().filter(|(_, copy)| copy.node == node).map(|(_, copy)| copy.replica));
                self.wiped.extend(here.into_iter().map(|replica| (node, replica)));
            }
            Input::Notice(Notice::LogEndLost(_, replica, last)) => self.update(replica, |it| it.last = Some(last)),
            _ => {}
        }
    }

    /// The catalog has these replicas, beside any earlier ones of the region.
    pub(super) fn place(&mut self, region: &RegionDef) {
        self.places.extend(region.replicas.iter().map(|(replica, node)| (*replica, (region.id, *node))));
    }

    /// The catalog has exactly these replicas of the region.
    pub(crate) fn replace(&mut self, region: &RegionDef) {
        self.retain(|other| other != region.id);
        self.place(region);
    }

    /// Forgets the places of the regions that have left the catalog.
    pub(crate) fn retain(&mut self, is_there: impl Fn(RegionId) -> bool) {
        self.places.retain(|_, (region, _)| is_there(*region));
    }

    /// The region and the node of each replica in the catalog.
    pub(crate) fn places(&self) -> &BTreeMap<ReplicaId, (RegionId, NodeId)> {
        &self.places
    }

    /// The region's replicas in the catalog, by node.
    pub(crate) fn of_region(&self, region: RegionId) -> Vec<(NodeId, ReplicaId)> {
        let of_region = self.places.iter().filter(|(_, (id, _))| *id == region);
        let mut places = Vec::from_iter(of_region.map(|(replica, (_, node))| (*node, *replica)));
        places.sort_unstable();
        places
    }

    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.places.get(&replica).map(|(_, node)| *node).or_else(|| self.get(replica).creator)
    }

    pub(crate) fn get(&self, replica: ReplicaId) -> &Replica {
        self.states.get(&replica).unwrap_or(&UNKNOWN)
    }

    /// The region's replicas that were opened and not dropped.
    pub(crate) fn opened(&self, region: RegionId) -> impl Iterator<Item = ReplicaId> {
        self.opened.get(&region).into_iter().flatten().copied()
    }

    /// Whether a replica of the region was ever opened.
    pub(crate) fn has_had(&self, region: RegionId) -> bool {
        self.opened.contains_key(&region)
    }

    /// Whether the node has ever had a replica of the table.
    pub(crate) fn has_hosted(&self, table: TableId, node: NodeId) -> bool {
        self.hosts.contains(&(table, node))
    }

    /// Whether a fault or a remedy has deleted the replica's files or its log.
    pub(crate) fn is_wiped(&self, node: NodeId, replica: ReplicaId) -> bool {
        self.wiped.contains(&(node, replica))
    }

    /// Whether the node has ever lost a log or a replica, and kept its disk.
    pub(crate) fn was_wiped_in_part(&self, node: NodeId) -> bool {
        self.wiped_in_part.contains(&node)
    }

    /// Whether the node has started or begun to reopen a replica, and has neither opened one nor rejoined since.
    pub(crate) fn is_opening(&self, node: NodeId) -> bool {
        self.opening.contains(&node)
    }

    /// The replicas that the engine has not erased, with their regions.
    pub(crate) fn copies(&self) -> impl Iterator<Item = (RegionId, &Stored)> {
        self.states.values().filter_map(|state| state.region.zip(state.stored.as_ref()))
    }

    /// Changes what is known of the replica's disk, unless the engine has erased it.
    pub(crate) fn update(&mut self, replica: ReplicaId, change: impl FnOnce(&mut Stored)) {
        if let Some(stored) = self.states.get_mut(&replica).and_then(|state| state.stored.as_mut()) {
            change(stored);
        }
    }

    /// The engine deletes the replica for good. Returns its region, unless it was erased before.
    pub(crate) fn erase(&mut self, replica: ReplicaId) -> Option<RegionId> {
        let state = self.states.get_mut(&replica)?;
        state.stored.take().and(state.region)
    }

    /// Records a recovery of `regions`, which may leave out any of their replicas. A recovery of meta may lose any
    /// table, so it affects the replicas of all regions.
    pub(crate) fn supersede(&mut self, regions: &[RegionId]) {
        for state in self.states.values_mut() {
            if let Some((region, stored)) = state.region.zip(state.stored.as_mut()) {
                stored.is_superseded |= regions.contains(&region) || regions.contains(&RegionId::META);
            }
        }
    }

    fn state(&mut self, replica: ReplicaId) -> &mut Replica {
        self.states.entry(replica).or_insert(Replica::NEW)
    }

    /// Follows a replica from its creation to its drop, with its damage.
    fn follow_life(&mut self, node: NodeId, event: &Event) {
        match *event {
            Event::NodeStarted { .. } => _ = self.opening.insert(node),
            Event::ReplicaCreated { region, replica } => {
                let state = self.state(replica);
                state.region.get_or_insert(region);
                state.creator = Some(node);
                self.wiped.remove(&(node, replica));
            }
            Event::ReplicaOpened { region, replica, flushed, .. } => self.open(node, region, replica, flushed),
            Event::ReplicaReopening { replica, .. } => {
                self.opening.insert(node);
                self.update(replica, |it| it.is_out_of_reach = true);
            }
            Event::ReplicaClosed { replica, .. } => {
                self.state(replica).is_closed = true;
                self.update(replica, |it| it.is_out_of_reach = true);
            }
            Event::ReplicaDropped { region, replica } => _ = self.opened.entry(region).or_default().remove(&replica),

            Event::FileDamaged { replica, .. } | Event::ReplicaLost { replica, .. } => {
                self.state(replica).is_broken = true;
            }
            Event::ReplicaMended { replica, .. } => self.state(replica).is_broken = false,
            Event::NodeRejoined { .. } => {
                self.opening.remove(&node);
                let copies = self.states.values_mut().filter_map(|state| state.stored.as_mut());
                copies.for_each(|copy| copy.is_given_up |= copy.node == node);
            }
            _ => {}
        }
    }

    fn open(&mut self, node: NodeId, region: RegionId, replica: ReplicaId, flushed: Option<LogId>) {
        self.opened.entry(region).or_default().insert(replica);
        self.hosts.insert((region.table(), node));
        self.opening.remove(&node);
        // A replica of meta that opens no longer counts as wiped: it can rebuild a lost catalog file from a complete
        // log.
        if region == RegionId::META {
            self.wiped.remove(&(node, replica));
        }

        let state = self.state(replica);
        (state.region, state.applied, state.is_closed) = (Some(region), flushed, false);
        let new = Stored { node, replica, last: flushed, applied: flushed, ..Stored::default() };
        state.stored.get_or_insert(new).is_out_of_reach = false;
    }

    /// Follows the entries that a replica has stored and applied.
    fn follow_log(&mut self, at: Duration, event: &Event, rows: &Rows) {
        match *event {
            Event::Durable { replica, upto } => self.update(replica, |it| it.last = it.applied.max(Some(upto))),
            Event::Applied { region, replica, log_id, sequence, .. } => {
                let state = self.advance(at, region, replica, log_id);
                state.stored.iter_mut().for_each(|it| it.has_rows = sequence.0 > 0);
            }
            Event::SnapshotInstalled { region, replica, last } => {
                let has_rows = rows.region(region).is_some_and(|rows| rows.size() > 0);
                let state = self.advance(at, region, replica, last);
                state.stored.iter_mut().for_each(|it| it.has_rows |= has_rows);
            }
            Event::ReplicaMended { replica, last, .. } => self.update(replica, |it| it.reach(last)),
            Event::MembershipEffective { replica, log_id, ref voters } => {
                self.state(replica).voters = Some((log_id, voters.clone()));
            }
            _ => {}
        }
    }

    fn advance(&mut self, at: Duration, region: RegionId, replica: ReplicaId, entry: LogId) -> &mut Replica {
        let state = self.state(replica);
        (state.region, state.applied, state.advanced) = (Some(region), Some(entry), Some(at));
        state.stored.iter_mut().for_each(|it| it.reach(entry));
        state
    }
}

impl Stored {
    /// The only definition of *intact*: no fault has erased or damaged its files or its log.
    pub(crate) fn is_intact(&self) -> bool {
        !self.is_wiped && !self.has_damaged_files && !self.has_damaged_log
    }

    /// Whether it exists and is intact.
    pub(crate) fn is_a_copy(&self) -> bool {
        self.has_files && self.is_intact()
    }

    fn reach(&mut self, entry: LogId) {
        (self.applied, self.last) = (Some(entry), self.last.max(Some(entry)));
    }
}
