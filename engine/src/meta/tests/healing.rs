//! The view of health and the planner, on small clusters without I/O whose nodes fail, fill up and return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::property::answer;
use super::{bootstrap, table, view};
use crate::catalog::{CreateTable, RegionDef};
use crate::error::{Error, IoKind};
use crate::meta::fitness::RollCall;
use crate::meta::health::{ClusterHealth, Timeouts};
use crate::meta::planner::{Planner, Setbacks, abandon};
use crate::meta::{Action, Command, MetaState, NodeRecord, Outcome, Procedure, Progress, Reshape, Target};
use crate::protocol::cluster::ClusterChange;
use crate::protocol::region::ReplicaStatus;
use crate::rpc::Sickness;
use crate::rpc::vitals::{DiskReport, DiskState, Link, Pulse, Report};
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, Room, SessionId, Timestamp};

const TICK: Duration = Duration::from_secs(10);
/// A node is overdue after one tick, and dead after this many.
const DEAD_TICKS: u32 = 6;
const RESERVE_BYTES: u64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Down,
    HungDisk,
}

struct World {
    state: MetaState,
    health: ClusterHealth,
    setbacks: Setbacks,
    faults: BTreeMap<NodeId, Fault>,
    damaged: BTreeSet<ReplicaId>,
    capacities: BTreeMap<NodeId, u64>,
    sizes: BTreeMap<RegionId, u64>,
    now: Duration,
    /// When each record was logged, and each procedure advanced.
    logged: BTreeMap<NodeId, (NodeRecord, Duration)>,
    advanced: BTreeMap<(ProcedureId, u32), Duration>,
    entries: u64,
    random: u64,
}

impl World {
    fn new(nodes: u64, seed: u64) -> World {
        let timeouts = Timeouts { avoid: Duration::ZERO, overdue: TICK, dead: Some(TICK * DEAD_TICKS) };
        let mut world = World {
            state: MetaState::new(),
            health: ClusterHealth::new(timeouts),
            setbacks: Setbacks::default(),
            faults: BTreeMap::new(),
            damaged: BTreeSet::new(),
            capacities: (1..=nodes).map(|node| (NodeId(node), 1 << 20)).collect(),
            sizes: BTreeMap::new(),
            now: Duration::ZERO,
            logged: BTreeMap::new(),
            advanced: BTreeMap::new(),
            entries: 0,
            random: seed,
        };
        world.apply(bootstrap(nodes));
        world.apply(Command::OpenSession);
        world
    }

    /// A number below `bound`.
    fn draw(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % bound
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.entries += 1;
        let mut entry = command.at(Timestamp(0));
        entry.away = self.health.avoided();
        self.state.apply_entry(entry)
    }

    fn create(&mut self, table: CreateTable) {
        self.apply(Command::StartCreate { table: Box::new(table), request: (SessionId(1), self.entries) });
    }

    fn change(&mut self, change: ClusterChange) {
        self.apply(Command::ChangeCluster { change, request: (SessionId(1), self.entries) });
    }

    fn elect(&mut self) {
        self.health = ClusterHealth::new(self.health.timeouts);
        self.setbacks = Setbacks::default();
    }

    fn size(&self, region: RegionId) -> u64 {
        self.sizes.get(&region).copied().unwrap_or(0)
    }

    fn free_bytes(&self, node: NodeId) -> u64 {
        let regions = self.state.regions().filter(|def| def.replica_on(node).is_some());
        self.capacities[&node].checked_sub(regions.map(|def| self.size(def.id)).sum()).expect("a disk overflows")
    }

    fn is_up(&self, replica: (&ReplicaId, &NodeId)) -> bool {
        !self.faults.contains_key(replica.1) && !self.state.is_lost(replica)
    }

    fn has_majority(&self, def: &RegionDef) -> bool {
        def.replicas.iter().filter(|replica| self.is_up(*replica)).count() * 2 > def.replicas.len()
    }

    fn observe(&mut self, elapsed: Duration) {
        let pulse = |node: &NodeId| {
            let fault = self.faults.get(node);
            let state = if fault == Some(&Fault::HungDisk) { DiskState::Sick } else { DiskState::Well };
            let room = Some(Room { free_bytes: self.free_bytes(*node), reserve_bytes: RESERVE_BYTES });
            let report = Report { disk: DiskReport { state, read_ms: 0, room }, ..Report::default() };
            (*node, Pulse { is_silent: fault == Some(&Fault::Down), sick_for: Duration::ZERO, report })
        };
        let beats = Sickness { pulses: self.capacities.keys().map(pulse).collect() };
        self.health.observe(&self.state, &beats, |node| self.now - self.logged[&node].1, elapsed);
    }

    /// What meta's leader does in one tick. Returns the number of entries that it logs.
    fn tick(&mut self) -> u64 {
        let before = self.entries;
        self.now += TICK;
        self.observe(TICK);
        self.health.record_answers(&self.health.to_ask(true), |_| true);
        self.survey();
        self.observe(Duration::ZERO);

        while let Some((node, record)) = self.health.unlogged(&self.state, Timestamp(0)) {
            self.apply(Command::Reshape(Reshape::Health { node, record }));
            self.logged.insert(node, (record, self.now));
        }
        while let Some(step) = Planner::new(&self.state, &self.health, &self.setbacks).next(3) {
            self.check(&step);
            let outcome = self.apply(step.clone());
            assert!(matches!(outcome, Outcome::Started { .. } | Outcome::Advanced { .. }), "{step:?}: {outcome:?}");
        }
        for procedure in self.state.procedures().cloned().collect::<Vec<_>>() {
            self.advance(&procedure);
        }
        self.entries - before
    }

    fn survey(&mut self) {
        let replicas = || self.state.regions().flat_map(|def| def.replicas.iter().map(move |one| (def.id, one)));
        let status = |(region, (replica, _)): (RegionId, (&ReplicaId, &NodeId))| ReplicaStatus {
            region,
            replica: *replica,
            is_leader: self.state.regions().any(|def| def.id == region && self.has_majority(def)),
            sst_bytes: self.size(region),
            damaged: self.damaged.contains(replica).then(String::new),
            ..ReplicaStatus::default()
        };
        let statuses = replicas().filter(|(_, replica)| self.is_up(*replica)).map(status);
        let roll = RollCall { open: statuses.map(|status| (status.replica, status)).collect(), ..RollCall::default() };
        self.health.record_survey(&Vec::from_iter(self.state.regions().cloned()), roll, TICK);
    }

    fn advance(&mut self, procedure: &Procedure) {
        // A receiver admits a replica by its size.
        let moving = procedure.state.moves().filter(|_| procedure.state.can_be_given_up());
        let joining = moving.and_then(|of| Some((of.region, of.change.joining()?)));
        let is_full = joining.is_some_and(|(region, (_, node))| self.free_bytes(node) < self.size(region));
        let refusal = is_full.then(|| Error::Io { kind: IoKind::StorageFull, message: String::new() });
        let target_is_up = !is_full && joining.is_none_or(|(_, (replica, node))| self.is_up((&replica, &node)));
        let reply = |Action { target, node, .. }| {
            let is_possible = match target {
                Target::Replica(_) => !self.faults.contains_key(&node),
                Target::Region(region) => {
                    let mut regions = procedure.subject.regions().iter().chain(self.state.regions());
                    target_is_up && regions.find(|def| def.id == region).is_some_and(|def| self.has_majority(def))
                }
            };
            (target, if is_possible { answer(procedure, target, false) } else { Err(Error::Stopped) })
        };
        let progress = procedure.progress(procedure.next(1, 0).into_iter().map(reply));
        let age = self.now - *self.advanced.entry((procedure.id, procedure.step)).or_insert(self.now);
        let aborted = || abandon(&self.state, &self.health, procedure, age, refusal.as_ref()).map(Progress::GivenUp);
        if let Some(progress) = progress.or_else(aborted) {
            self.apply(Command::Advance { procedure: procedure.id, from: procedure.step, term: 1, progress });
        }
    }

    /// Checks a step against what the nodes really are.
    fn check(&self, step: &Command) {
        let (region, from, to) = match step {
            Command::StartRepair { region, from, among } => (*region, Some(*from), among.first().copied()),
            Command::Reshape(Reshape::Replica { region, from, to }) => (*region, *from, *to),
            _ => return,
        };
        if let Some(to) = to {
            assert_eq!(self.faults.get(&to), None, "{step:?} is onto an unusable node");
            // No node can tell the size of a region whose replicas are all down.
            let is_known = |def: &&RegionDef| def.replicas.iter().any(|replica| self.is_up(replica));
            let moves =
                self.state.procedures().filter(|one| !one.state.is_decided()).filter_map(|one| one.state.moves());
            let arriving = moves.filter(|of| of.change.joining().is_some_and(|(_, node)| node == to));
            let arriving =
                arriving.filter_map(|of| self.state.regions().filter(is_known).find(|def| def.id == of.region));
            let needed = arriving.map(|def| self.size(def.id)).sum::<u64>() + self.size(region) + RESERVE_BYTES;
            assert!(self.free_bytes(to) >= needed, "{step:?} is onto a full node");
        }

        // Meta's own count follows the nodes that stay.
        let def = self.state.regions().find(|def| def.id == region).unwrap();
        let intact = def.replicas.iter().filter(|replica| self.is_up(*replica) && !self.damaged.contains(replica.0));
        let left = intact.clone().filter(|(_, node)| Some(**node) != from).count() + usize::from(to.is_some());
        let owed = intact.count().min(self.state.wanted_replicas(def));
        assert!(left >= owed || region == RegionId::META, "{step:?} leaves {left} intact copies of {def:?}");
    }

    /// Ticks until nothing has been logged for longer than any timeout.
    fn settle(&mut self) {
        let mut quiet = 0;
        for _ in 0..400 {
            quiet = if self.tick() == 0 { quiet + 1 } else { 0 };
            if quiet > DEAD_TICKS + 1 {
                return self.state.check();
            }
        }
        panic!("the steps do not end");
    }

    fn disturb(&mut self) {
        let nodes = self.capacities.len() as u64;
        let (node, name) = (NodeId(1 + self.draw(nodes)), format!("t{}", self.draw(3)));
        let replicas: Vec<ReplicaId> = self.state.regions().flat_map(|def| def.replicas.keys().copied()).collect();
        let replica = replicas[self.draw(replicas.len() as u64) as usize];
        let count = 1 + self.draw(5) as u32;
        match self.draw(12) {
            0 | 1 => _ = self.faults.insert(node, Fault::Down),
            2 => _ = self.faults.insert(node, Fault::HungDisk),
            3 => _ = self.faults.remove(&node),
            4 => _ = self.damaged.insert(replica),
            5 => _ = self.apply(Command::Lose { replica }),
            6 | 7 => self.change(ClusterChange::SetReplicas { name, is_view: false, count }),
            8 => self.change(ClusterChange::RemoveNode(node)),
            9 => self.change(ClusterChange::Rebalance),
            10 => self.create(table(&name, 1)),
            _ => self.elect(),
        }
    }

    fn nodes_of(&self, name: &str) -> Vec<u64> {
        let mut nodes = Vec::from_iter(self.state.table(name).unwrap().regions[0].replicas.values().map(|node| node.0));
        nodes.sort_unstable();
        nodes
    }

    /// A world with the table `t`, whose one region is on the nodes 1 to 3.
    fn with_table(nodes: u64) -> World {
        let mut world = World::new(nodes, 0);
        world.create(table("t", 1));
        world.settle();
        assert_eq!(world.nodes_of("t"), [1, 2, 3]);
        world
    }
}

/// Returns whether a replica was left on an unusable node, and whether one was taken from such a node.
fn heal(seed: u64) -> (bool, bool) {
    let mut world = World::new(3 + seed % 5, seed);
    for name in ["t0", "t1"] {
        let (regions, replicas) = (1 + world.draw(2) as u32, [1, 2, 3, 3][world.draw(4) as usize]);
        world.create(CreateTable { replicas: Some(replicas), ..table(name, regions) });
    }
    while world.tick() > 0 {}
    for region in Vec::from_iter(world.state.tables().flat_map(|table| &table.regions).map(|def| def.id)) {
        let size = world.draw(200);
        world.sizes.insert(region, size);
    }
    for node in Vec::from_iter(world.capacities.keys().copied()) {
        let capacity = world.capacities[&node] - world.free_bytes(node) + RESERVE_BYTES / 2 + world.draw(400);
        world.capacities.insert(node, capacity);
    }
    let placed: Vec<RegionDef> = world.state.regions().cloned().collect();

    for _ in 0..1 + world.draw(8) {
        world.disturb();
        (0..world.draw(4)).for_each(|_| _ = world.tick());
    }
    world.settle();

    // What is not repaired cannot be.
    let mut is_left = false;
    for def in world.state.regions().filter(|def| def.replicas.iter().any(|replica| !world.is_up(replica))) {
        let has_place = world.state.active_nodes().any(|node| {
            let has_room = world.free_bytes(node) >= world.sizes.values().sum::<u64>() + 2 * RESERVE_BYTES;
            has_room && !world.faults.contains_key(&node) && def.replica_on(node).is_none()
        });
        assert!(!has_place || !world.has_majority(def) || !world.health.has_majority(), "{def:?} is not repaired");
        is_left |= def.id != RegionId::META;
    }
    let has_left = |(replica, node): (&ReplicaId, &NodeId)| {
        world.faults.contains_key(node) && world.state.regions().all(|def| !def.replicas.contains_key(replica))
    };
    (is_left, placed.iter().flat_map(|def| &def.replicas).any(has_left))
}

#[test]
fn small_clusters_heal_and_come_to_rest_without_harm() {
    let (mut waiting, mut healed) = (0, 0);
    let cases = crate::testing::cases(2_000);
    for seed in 0..cases.into() {
        let outcome = std::panic::catch_unwind(|| heal(seed));
        let (is_left, is_healed) = outcome.unwrap_or_else(|_| panic!("at seed {seed}"));
        waiting += u32::from(is_left);
        healed += u32::from(is_healed);
    }
    assert!(waiting.min(healed) > cases / 10, "{waiting} clusters wait, and {healed} have healed");
}

#[test]
fn an_outage_outlasts_the_leaders_and_a_healthy_cluster_logs_nothing() {
    for fault in [Fault::Down, Fault::HungDisk] {
        let mut world = World::with_table(4);
        assert_eq!(world.state.node_records().count(), 0);
        world.faults.insert(NodeId(3), fault);
        (0..2).for_each(|_| _ = world.tick());
        for _ in 2..DEAD_TICKS {
            world.elect();
            world.tick();
            assert!(!world.health.is_dead(NodeId(3)));
        }
        world.elect();
        world.tick();
        assert!(world.health.is_dead(NodeId(3)));
        assert_eq!(MetaState::decode(&world.state.encode()).unwrap(), world.state);
        world.settle();
        assert_eq!(world.nodes_of("t"), [1, 2, 4]);

        world.faults.clear();
        world.settle();
        assert_eq!(world.state.node_record(NodeId(3)).unwrap().trouble, None);
    }
}

#[test]
fn trouble_counts_only_while_a_majority_answers() {
    let mut world = World::with_table(4);
    world.faults.extend([(NodeId(2), Fault::Down), (NodeId(3), Fault::Down)]);
    world.settle();
    world.faults.remove(&NodeId(2));
    world.tick();
    assert_eq!(world.health.lasted(NodeId(3)), Duration::ZERO);
}

#[test]
fn a_cut_link_keeps_leaders_from_a_node_unless_it_leads_out_of_the_cluster() {
    for (peer, can_lead) in [(2, false), (9, true)] {
        let mut world = World::new(3, 0);
        let links = [(NodeId(peer), Link { is_silent: true, ..Link::default() })].into();
        let pulse = Pulse { report: Report { links, ..Report::default() }, ..Pulse::default() };
        world.health.observe(&world.state, &Sickness { pulses: [(NodeId(1), pulse)].into() }, |_| TICK, TICK);
        assert_eq!(world.health.can_lead(NodeId(1), world.state.nodes().unwrap()), can_lead);
    }
}

#[test]
fn a_repair_waits_for_room_and_says_so() {
    let mut world = World::with_table(4);
    world.sizes.insert(world.state.table("t").unwrap().regions[0].id, 500);
    world.capacities.insert(NodeId(4), 520);
    world.faults.insert(NodeId(3), Fault::Down);
    world.settle();
    let status = Planner::new(&world.state, &world.health, &world.setbacks).status(|_| None);
    assert_eq!(
        status.nodes[2].waits_for.as_deref(),
        Some("free disk space for a replica of region 0 of t (500 bytes)")
    );
    assert_eq!(world.nodes_of("t"), [1, 2, 3]);

    world.capacities.insert(NodeId(4), 600);
    world.settle();
    assert_eq!(world.nodes_of("t"), [1, 2, 4]);
}

/// Its remaining files may be the only copy of the rows.
#[test]
fn a_lost_replica_is_rebuilt_on_its_node_only_if_most_others_are_whole() {
    for (lost, is_rebuilt) in [(1, true), (2, false)] {
        let mut world = World::with_table(4);
        let replicas = world.state.table("t").unwrap().regions[0].replicas.clone();
        replicas.keys().take(lost).for_each(|replica| _ = world.apply(Command::Lose { replica: *replica }));
        world.settle();
        assert_eq!((world.nodes_of("t"), !world.state.has_lost()), (vec![1, 2, 3], is_rebuilt));
    }
}

#[test]
fn meta_repairs_itself_although_most_of_its_replicas_were_reported_as_lost() {
    let mut world = World::new(3, 0);
    (1..=2).for_each(|replica| _ = world.apply(Command::Lose { replica: ReplicaId(replica) }));
    world.tick();
    assert!(world.state.is_changing(RegionId::META));
}

#[test]
fn a_creation_is_placed_again_at_whichever_step_its_nodes_fail() {
    for ticks in 0..3 {
        let mut world = World::new(5, 0);
        world.create(table("t", 1));
        (0..ticks).for_each(|_| _ = world.tick());
        world.faults.extend([(NodeId(1), Fault::Down), (NodeId(2), Fault::HungDisk)]);
        (0..DEAD_TICKS).for_each(|_| _ = world.tick());
        assert_eq!(world.nodes_of("t"), [3, 4, 5], "after {ticks} steps");
    }
}

/// The others may have voted for the replica that formed the group, or lack their own replica.
#[test]
fn a_group_that_may_never_form_is_given_up_although_most_of_its_nodes_are_usable() {
    for (made, is_formed, is_given_up) in [(3, false, true), (3, true, false), (2, true, true)] {
        let mut world = World::new(4, 0);
        world.faults.insert(NodeId(1), Fault::Down);
        world.create(table("t", 1));
        (0..2).for_each(|_| world.observe(TICK));
        let procedure = world.state.procedures().next().unwrap().clone();
        let made = Progress::Replicas(procedure.replicas().into_iter().take(made).collect());
        let formed = is_formed.then(|| Progress::Regions(procedure.regions()));
        for (from, progress) in (0..).zip([made].into_iter().chain(formed)) {
            world.apply(Command::Advance { procedure: procedure.id, from, term: 1, progress });
        }
        let procedure = world.state.procedure(procedure.id).unwrap();
        assert_eq!(abandon(&world.state, &world.health, procedure, TICK, None).is_some(), is_given_up);
        assert_eq!(abandon(&world.state, &world.health, procedure, Duration::ZERO, None), None);
    }
}

/// Otherwise its feeders would keep versions for it, and could not be altered.
#[test]
fn a_dropped_view_does_not_wait_for_dead_nodes_and_a_table_does() {
    let mut world = World::with_table(5);
    let feeder = world.state.table("t").unwrap().clone();
    world.create(CreateTable { replicas: Some(1), ..view("v", 1, &[&feeder]) });
    world.create(CreateTable { replicas: Some(1), ..table("u", 1) });
    world.settle();
    for (name, is_view) in [("v", true), ("u", false)] {
        world.faults.insert(NodeId(world.nodes_of(name)[0]), Fault::Down);
        let request = (SessionId(1), world.entries);
        world.apply(Command::StartDrop { name: name.into(), if_exists: false, is_view, cascade: false, request });
    }
    world.settle();
    let steps = Vec::from_iter(world.state.procedures().map(|one| (one.subject.name(), one.state.step().name())));
    assert_eq!(steps, [("v", "dropping"), ("u", "unpublished")]);
}

#[test]
fn a_removed_node_counts_for_the_silent_side_until_its_fence() {
    let mut world = World::new(5, 0);
    let (removed, silent) = ([4, 5].map(NodeId), BTreeSet::from([NodeId(3)]));
    for node in removed {
        world.change(ClusterChange::RemoveNode(node));
        world.apply(Command::Reshape(Reshape::FenceNode { node, is_complete: false }));
        world.apply(Command::Reshape(Reshape::Retire(node)));
    }
    assert!(MetaState::decode(&world.state.encode()).unwrap().could_serve_alone(&silent));
    for node in removed {
        world.apply(Command::Reshape(Reshape::FenceNode { node, is_complete: true }));
    }
    assert!(!world.state.could_serve_alone(&silent));
}
