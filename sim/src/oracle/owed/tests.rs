use engine::types::TableId;

use super::*;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn table(number: u32) -> RegionId {
    RegionId::new(TableId(number), 0)
}

/// A sound cluster with the server's timers. Meta is on all nodes, and table N on the nodes of `tables[N - 1]`.
fn world(nodes: u64, tables: &[&[u64]]) -> World {
    let all = Vec::from_iter(1..=nodes);
    let group = |nodes: &[u64]| Group {
        replicas: nodes.iter().map(|node| (NodeId(*node), Replica::Intact)).collect(),
        other_voters: Vec::new(),
        lost_voters: BTreeSet::new(),
        wanted: nodes.len(),
        behind: BTreeSet::new(),
        bytes: 1_000,
    };
    let machine = Machine { health: Fitness::Works, fsync: ms(3), apply: ms(0), room: 1 << 30, is_leaving: false };
    let link = Link { round_trip: ms(10), loss: 0.0, bytes_per_second: 1 << 30 };
    let ends = all.iter().flat_map(|a| (a + 1..=nodes).map(|b| (NodeId(*a), NodeId(b))));
    let of_tables = (1..).zip(tables).map(|(number, nodes)| (table(number), group(nodes)));
    World {
        nodes: all.iter().map(|node| (NodeId(*node), machine)).collect(),
        links: ends.map(|ends| (ends, link)).collect(),
        regions: of_tables.chain([(RegionId::META, group(&all))]).collect(),
        log_bytes: 100,
        timers: Timeouts {
            heartbeat: ms(200),
            election_min: ms(1_000),
            election_max: ms(2_000),
            shortest_timeout: ms(1_000),
            attempt: ms(5_000),
            dead_after: Some(ms(60_000)),
            periods: [ms(300_000), ms(60_000), ms(0)],
            retry: ms(1_000),
            snapshot_chunk_bytes: 1 << 20,
        },
    }
}

impl World {
    fn node(&mut self, node: u64) -> &mut Machine {
        self.nodes.get_mut(&NodeId(node)).unwrap()
    }

    fn set(&mut self, node: u64, replica: Replica) {
        self.regions.get_mut(&table(1)).unwrap().replicas.insert(NodeId(node), replica);
    }

    fn of(&self, number: u32) -> Demands {
        owed(self).regions[&table(number)]
    }

    fn goal(&self) -> Result<(usize, usize), Skip> {
        self.of(1).heals.map(|heals| (heals.has, heals.goal))
    }
}

#[test]
fn a_lone_replica_of_meta_is_owed_two_more_or_none() {
    let goal = |third: Fitness| {
        let mut world = world(3, &[]);
        world.regions.get_mut(&RegionId::META).unwrap().replicas.retain(|node, _| *node == NodeId(1));
        world.node(3).health = third;
        owed(&world).regions[&RegionId::META].heals.map(|heals| heals.goal)
    };
    assert_eq!([Fitness::Works, Fitness::Impaired].map(goal), [Ok(3), Err(Skip::NoFreeNode)]);
}

#[test]
fn a_node_without_its_log_is_owed_replicas_only_if_it_can_rejoin() {
    let goal = |dead: u64| {
        let mut world = world(5, &[&[1, 2, 3, 4, 5], &[1, 2, 3], &[4]]);
        world
            .regions
            .values_mut()
            .filter_map(|it| it.replicas.get_mut(&NodeId(1)))
            .for_each(|it| *it = Replica::Broken);
        world.node(dead).health = Fitness::Silent;
        world.note_rejoining(&BTreeSet::from([NodeId(1)]));
        world.goal()
    };
    // Table 2 has no majority without n1 and n2. Table 3 has none without n4, but n1 has no replica of it.
    assert_eq!([2, 4].map(goal), [Err(Skip::NoFreeNode), Ok((3, 4))]);
}

#[test]
fn an_excuse_covers_only_its_region() {
    let mut world = world(3, &[&[1, 2, 3], &[3], &[1]]);
    world.node(3).health = Fitness::Silent;
    assert_eq!([1, 2, 3].map(|table| world.of(table).serves), [Ok(()), Err(Skip::ReliesOnSickNode), Ok(())]);

    // Without meta, a region still serves and rests.
    world.node(2).health = Fitness::Impaired;
    let Demands { serves, works, heals, rests } = world.of(3);
    assert_eq!((serves, works, heals.is_ok(), rests.is_ok()), (Ok(()), Err(Skip::NoMeta), true, true));
}

#[test]
fn a_node_that_hears_no_other_need_not_serve() {
    let mut world = world(3, &[&[1]]);
    world.node(3).health = Fitness::Silent;
    world.links.remove(&(NodeId(1), NodeId(2)));
    assert_eq!(world.of(1).serves, Err(Skip::NoMeta));
}

#[test]
fn a_cut_link_excuses_only_the_work_across_it() {
    let mut world = world(3, &[&[1], &[2], &[2], &[1, 2], &[1, 2, 3]]);
    world.links.remove(&(NodeId(1), NodeId(2)));
    let demands = [1, 2, 4, 5].map(|table| (world.of(table).serves.is_ok(), world.of(table).works));
    let apart = [(true, Err(Skip::NoMeta)), (true, Ok(())), (false, Err(Skip::ReliesOnSickNode)), (true, Ok(()))];
    assert_eq!(demands, apart);
}

#[test]
fn a_silent_node_is_replaced_where_there_is_room() {
    let mut world = world(4, &[&[1, 2, 3]]);
    world.node(3).health = Fitness::Impaired;
    assert_eq!(world.goal(), Ok((3, 3)));
    world.links.retain(|(a, b), _| ![a, b].contains(&&NodeId(3)));
    assert_eq!(world.goal(), Ok((2, 3)));
    assert!(world.of(1).heals.unwrap().within > ms(60_000));

    world.timers.dead_after = None;
    assert_eq!(world.goal(), Err(Skip::RepairIsLate));
    world.node(4).room = 1_000;
    assert_eq!(world.goal(), Err(Skip::NoRoom));
    world.node(4).is_leaving = true;
    assert_eq!(world.goal(), Err(Skip::NoFreeNode));
}

#[test]
fn damage_must_be_repaired_once_a_read_has_met_it() {
    let mut world = world(3, &[&[1, 2, 3]]);
    world.set(1, Replica::Latent);
    assert_eq!(world.goal(), Err(Skip::LatentDamage));
    world.set(1, Replica::Broken);
    assert_eq!(world.goal(), Ok((2, 3)));
    world.set(2, Replica::Latent);
    assert_eq!(world.of(1).serves, Err(Skip::BeyondRepair));
    assert!(world.of(1).rests.is_ok());
}

#[test]
fn a_replica_that_stays_behind_catches_up_or_is_replaced() {
    let mut world = world(4, &[&[1, 2, 3]]);
    world.regions.get_mut(&table(1)).unwrap().behind.insert(NodeId(3));
    assert_eq!(world.goal(), Ok((2, 3)));
    let in_place = world.of(1).heals.unwrap().within;

    world.node(3).room = 0;
    assert!(world.of(1).heals.unwrap().within >= in_place + ms(60_000));
    world.node(3).health = Fitness::Impaired;
    assert_eq!(world.goal(), Ok((2, 3)));
    world.node(4).room = 0;
    assert_eq!(world.goal(), Err(Skip::NoRoom));
}

#[test]
fn a_broken_replica_on_a_node_that_responds_is_replaced() {
    let mut world = world(4, &[&[1, 2, 3]]);
    world.node(3).health = Fitness::Impaired;
    world.set(3, Replica::Broken);
    assert_eq!(world.goal(), Ok((2, 3)));
    world.set(3, Replica::Closed);
    assert_eq!(world.goal(), Err(Skip::Closed));
}

#[test]
fn a_current_replica_on_a_full_disk_votes_for_a_repair() {
    let mut world = world(5, &[&[1, 2, 3]]);
    world.node(2).health = Fitness::Full;
    world.node(3).health = Fitness::Silent;
    assert_eq!((world.of(1).serves, world.goal()), (Err(Skip::ReliesOnSickNode), Ok((2, 3))));
    world.regions.get_mut(&table(1)).unwrap().behind.insert(NodeId(2));
    assert_eq!(world.goal(), Err(Skip::ReliesOnSickNode));
}

#[test]
fn rest_is_watched_for_two_periods_of_a_timer() {
    let mut world = world(3, &[&[1, 2, 3]]);
    world.timers.periods[0] = ms(25_000);
    assert_eq!(world.of(1).rests.unwrap().window, ms(6_000));
    world.node(3).health = Fitness::Impaired;
    assert_eq!(world.of(1).rests.unwrap().window, ms(50_000));
}

#[test]
fn only_lost_majorities_and_missing_room_need_an_operator() {
    let mut world = world(4, &[&[1, 2, 3]]);
    world.set(1, Replica::Broken);
    world.set(2, Replica::Closed);
    world.node(4).room = 0;
    assert_eq!((world.without_majority(), world.lacks_room()), (vec![], false));
    world.set(2, Replica::Latent);
    world.node(3).is_leaving = true;
    assert_eq!((world.without_majority(), world.lacks_room()), (vec![table(1)], true));
}

#[test]
fn a_change_of_members_needs_both_majorities() {
    let mut world = world(3, &[&[1]]);
    world.node(2).health = Fitness::Silent;
    world.regions.get_mut(&table(1)).unwrap().other_voters.push([NodeId(2)].into());
    assert_eq!(world.of(1).serves, Err(Skip::ReliesOnSickNode));
}

#[test]
fn an_interrupted_recovery_leaves_a_region_without_a_majority() {
    let mut world = world(3, &[&[1]]);
    world.regions.get_mut(&table(1)).unwrap().other_voters.push([1, 2, 3].map(NodeId).into());
    assert_eq!(world.without_majority(), []);
    world.regions.get_mut(&table(1)).unwrap().lost_voters = [2, 3].map(NodeId).into();
    assert_eq!(world.without_majority(), [table(1)]);
}

#[test]
fn full_disks_excuse_writes_and_no_read() {
    let mut world = world(3, &[&[1, 2, 3]]);
    world.node(1).room = 0;
    assert_eq!(world.of(1).works, Ok(()));
    world.node(2).room = 0;
    assert_eq!((world.of(1).serves, world.of(1).works), (Ok(()), Err(Skip::NoRoom)));
}

#[test]
fn bounds_grow_with_the_environment_until_it_outlasts_the_timeouts() {
    let mut world = world(3, &[&[1, 2, 3]]);
    let near = owed(&world).bound;
    world.links.values_mut().for_each(|link| link.round_trip = ms(300));
    world.nodes.values_mut().for_each(|machine| machine.fsync = ms(303));
    assert_eq!(owed(&world).bound - near, 100 * ms(290 + 600));
    assert_eq!(world.of(1).rests, Ok(Rests { window: ms(30_000), allowed: 0, retries: 120 }));

    world.links.values_mut().for_each(|link| link.round_trip = ms(600));
    assert_eq!(world.of(1).serves, Err(Skip::ReliesOnSickNode));
}

#[test]
fn only_a_lossy_link_of_its_own_gives_a_region_a_rate() {
    let mut world = world(4, &[&[1, 2, 3], &[2, 3, 4]]);
    world.links.iter_mut().filter(|((_, b), _)| *b == NodeId(4)).for_each(|(_, link)| link.loss = 0.1);
    assert_eq!([1, 2].map(|table| world.of(table).rests.unwrap().allowed), [0, 1]);
}

#[test]
fn a_remedy_loses_rows_only_after_the_harmless_ones() {
    use crate::oracle::remedy::Remedy::*;
    use crate::oracle::remedy::next;

    let mut world = world(3, &[&[1]]);
    assert_eq!(next(&world, false, &[]), None);
    world.set(1, Replica::Closed);
    assert_eq!(next(&world, false, &[]), Some(OpenReplicas));
    world.set(1, Replica::Broken);
    assert_eq!([&[][..], &[ResumeFills]].map(|tried| next(&world, true, tried)), [Some(ResumeFills), Some(Recover)]);
    world.node(1).room = 0;
    assert_eq!([&[][..], &[EnlargeDisks]].map(|tried| next(&world, false, tried)), [Some(EnlargeDisks), Some(Recover)]);
}

#[test]
fn closed_replicas_are_opened_before_a_second_recovery() {
    use crate::oracle::remedy::Remedy::*;
    use crate::oracle::remedy::next;

    let mut world = world(3, &[&[1, 2, 3]]);
    world.set(1, Replica::Broken);
    world.set(2, Replica::Closed);
    world.set(3, Replica::Broken);
    let tried = [&[][..], &[Recover], &[Recover, OpenReplicas]];
    assert_eq!(tried.map(|tried| next(&world, false, tried)), [Some(Recover), Some(OpenReplicas), Some(Recover)]);
}
