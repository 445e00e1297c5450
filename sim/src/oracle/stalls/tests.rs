//! A client waits for meta, which has three replicas. A retry takes 3 s, so the bound is 6 s.

use engine::event::Event;
use engine::meta::{Command, Limits, MetaState};
use engine::types::{LogId, ReplicaId, Sequence};

use super::*;
use crate::facts::Model;
use crate::oracle::sinks::Sinks;
use crate::oracle::{FillOracle, SourceOracle, ViewOracle};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const CLIENT: NodeId = NodeId(1_000);

struct Bench {
    model: Model,
    meta: MetaState,
    stalls: Stalls,
    now: u64,
}

impl Bench {
    /// The replica on n1 has led for 10 s.
    fn new() -> Bench {
        let model = Model::new(&Default::default(), NODES.into_iter());
        let mut bench = Bench { model, meta: MetaState::new(), stalls: Stalls::default(), now: 0 };
        bench.stalls.allow(&Options::default());
        for node in NODES {
            let (region, replica, flushed) = (RegionId::META, ReplicaId(node.0), Some(LogId::default()));
            bench.hear(node, Event::ReplicaOpened { region, replica, flushed, flushed_sequence: Sequence(0) });
        }
        bench.elect(NODES[0], 1);
        bench.wait(10, &[]);
        bench
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Stalls, Scene<'_>) -> T) -> T {
        let (meta, fills, views) = (&self.meta, &FillOracle::default(), &ViewOracle::new(false));
        let (sources, sinks) = (&SourceOracle::new(Default::default()), &Sinks::default());
        let now = Duration::from_secs(self.now);
        call(&mut self.stalls, Scene { now, model: &self.model, meta, fills, views, sources, sinks })
    }

    fn hear(&mut self, node: NodeId, event: Event) {
        self.model.receive(Duration::from_secs(self.now), Input::Event(node, &event));
        self.with(|stalls, scene| stalls.follow(scene, Input::Event(node, &event)));
    }

    fn elect(&mut self, node: NodeId, term: u64) {
        self.hear(node, Event::BecameLeader { region: RegionId::META, replica: ReplicaId(node.0), term });
    }

    /// Puts meta's replicas into the catalog, so that the cluster owes their upkeep.
    fn with_catalog() -> Bench {
        let mut bench = Bench::new();
        let members = BTreeMap::from(NODES.map(|node| (ReplicaId(node.0), node)));
        let voters = vec![Vec::from_iter(members.keys().copied())];
        for (replica, node) in members.clone() {
            bench.hear(node, Event::MembershipEffective { replica, log_id: LogId::default(), voters: voters.clone() });
        }
        bench.meta.apply(Command::Bootstrap { nodes: NODES.into(), members, limits: Limits::of(&Options::default()) });
        bench
    }

    /// The replica on n2 has stopped. Its node may take 3 s to open it again.
    fn with_stopped_replica() -> Bench {
        let mut bench = Bench::with_catalog();
        let (region, replica, reason) = (RegionId::META, ReplicaId(2), "a write has failed".to_string());
        bench.hear(NODES[1], Event::ReplicaReopening { region, replica, reason });
        bench
    }

    /// The signatures of the stalls since the last call.
    fn found(&mut self) -> Vec<String> {
        Vec::from_iter(self.stalls.take_findings().iter().map(|finding| finding.violation().signature))
    }

    /// Lets time pass while the nodes with these numbers are down.
    fn wait(&mut self, seconds: u64, down: &[u64]) {
        self.wait_beside(seconds, down, Cause::Down);
    }

    /// Lets time pass while the nodes with these numbers have this fault.
    fn wait_beside(&mut self, seconds: u64, sick: &[u64], cause: Cause) {
        for _ in 0..seconds {
            self.now += 1;
            let ailing = sick.iter().map(|node| (Part::Node(NodeId(*node)), cause)).collect();
            let machines = Machines { members: NODES.to_vec(), ailing, ..Machines::default() };
            self.with(|stalls, scene| stalls.sample(scene, machines));
        }
    }

    /// The evidence against a query that takes as long as `meanwhile`. It is empty if the query has passed.
    fn query(&mut self, has_succeeded: bool, meanwhile: impl FnOnce(&mut Bench)) -> Vec<String> {
        self.statement("SELECT 1", has_succeeded, meanwhile)
    }

    fn statement(&mut self, sql: &str, has_succeeded: bool, meanwhile: impl FnOnce(&mut Bench)) -> Vec<String> {
        let sent = Sent::Sql(sql.to_string());
        let waiting = self.with(|stalls, scene| stalls.begin_statement(scene, "a", sent, (CLIENT, None)));
        meanwhile(self);
        self.with(|stalls, scene| stalls.end_statement(scene, waiting, has_succeeded));
        self.stalls.take_findings().iter().flat_map(|finding| finding.violation().evidence).collect()
    }
}

#[test]
fn only_a_fault_of_the_leader_or_of_its_majority_excuses_a_wait() {
    let fails = |seconds, down: &[u64]| !Bench::new().query(true, |bench| bench.wait(seconds, down)).is_empty();
    assert_eq!([fails(6, &[]), fails(7, &[])], [false, true]);
    assert_eq!([fails(20, &[2]), fails(20, &[2, 3]), fails(20, &[1])], [true, false, false]);
}

#[test]
fn a_stall_is_reported_at_its_bound() {
    let evidence = Bench::new().query(true, |bench| bench.wait(9, &[]));
    assert_eq!(evidence[2], "nothing had ended the stall at 17.000 s");
}

#[test]
fn an_election_that_ends_a_stall_in_overtime_does_not_erase_it() {
    let evidence = Bench::new().query(true, |bench| {
        bench.stalls.has_overtime = true;
        bench.wait(20, &[]);
        bench.elect(NODES[1], 2);
        bench.wait(1, &[]);
    });
    let expected = [
        "the statement of client a (SELECT 1) has stood still since 10.000 s",
        "the last leader change before the stall: n1 won term 1 of meta at 0.000 s",
        "the stall ended at 31.000 s, after an election in meta",
        "it has idled for 19.750 s while all that it needs was well; the bound is 6.000 s",
    ];
    assert_eq!(evidence[..4], expected);
}

#[test]
fn timeouts_in_a_row_are_one_stall_until_a_statement_succeeds() {
    let fails = |answers: &[bool]| {
        let mut bench = Bench::new();
        answers.iter().any(|has_succeeded| !bench.query(*has_succeeded, |bench| bench.wait(4, &[])).is_empty())
    };
    assert_eq!([fails(&[false, false]), fails(&[true, true, true])], [true, false]);
}

#[test]
fn a_silent_connection_excuses_a_wait_until_raft_gives_it_up() {
    let fails = |election_min_ms: u64, silent: Duration, seconds: u64| {
        let mut bench = Bench::new();
        let mut options = Options::default();
        (options.election_min_ms, options.election_max_ms) = (election_min_ms, 2 * election_min_ms);
        bench.stalls.allow(&options);
        bench.stalls.silence(Part::link(CLIENT, NODES[0]), Duration::from_secs(bench.now), silent);
        !bench.query(true, |bench| bench.wait(seconds, &[])).is_empty()
    };
    assert_eq!([fails(20_000, Duration::MAX, 20), fails(20_000, Duration::MAX, 40)], [false, true]);
    assert_eq!([fails(20_000, Duration::from_secs(1), 20), fails(3_000, Duration::MAX, 20)], [true, true]);
}

#[test]
fn a_batch_of_a_sink_is_a_step_only_of_a_wait_for_that_sink() {
    let sink = crate::facts::testing::view();
    let fails = |sql: &str, seconds_between: u64| {
        let ship = |bench: &mut Bench| {
            bench.model.learn(&sink);
            for _ in 0..20 / seconds_between {
                bench.wait(seconds_between, &[]);
                bench.hear(NODES[0], Event::SinkAcknowledged { region: sink.regions[0].id, keys: 1 });
            }
        };
        !Bench::new().statement(sql, true, ship).is_empty()
    };
    assert_eq!([fails("WAIT FOR SINK v", 1), fails("WAIT FOR SINK v", 20)], [false, true]);
    assert_eq!(["WAIT FOR SINK w", "WAIT FOR SOURCE v", "SELECT 1"].map(|sql| fails(sql, 1)), [true; 3]);
}

#[test]
fn an_election_is_owed_while_a_majority_is_well() {
    let stalls = |seconds, down: &[u64]| {
        let mut bench = Bench::with_catalog();
        bench.model.receive(Duration::from_secs(bench.now), Input::Crash { node: NODES[0], power: false });
        bench.wait(seconds, down);
        bench.found()
    };
    assert_eq!([stalls(9, &[1]).len(), stalls(60, &[1, 2]).len()], [0, 0]);
    assert_eq!(stalls(10, &[1]), ["an election idles"]);
}

#[test]
fn only_damage_within_the_remaining_majority_excuses_an_election() {
    let stalls = |damaged: NodeId| {
        let mut bench = Bench::with_catalog();
        bench.model.receive(Duration::from_secs(bench.now), Input::Crash { node: NODES[0], power: false });
        for _ in 0..10 {
            bench.now += 1;
            let (ailing, damaged) = ([(Part::Node(NODES[0]), Cause::Down)].into(), [damaged].into());
            let machines = Machines { members: NODES.to_vec(), ailing, damaged, ..Machines::default() };
            bench.with(|stalls, scene| stalls.sample(scene, machines));
        }
        bench.found()
    };
    assert_eq!([stalls(NODES[0]), stalls(NODES[1])], [vec!["an election idles"], vec![]]);
}

#[test]
fn a_stopped_replica_is_owed_its_opening_unless_it_is_lost() {
    let lost = |replica: u64| {
        let mut bench = Bench::with_stopped_replica();
        bench.hear(NodeId(replica), Event::ReplicaLost { replica: ReplicaId(replica), file: "CURRENT".to_string() });
        bench.wait(15, &[]);
        assert_eq!(bench.stalls.checks.entry(STALLS).skipped.get(&Skip::Unavailable), Some(&1));
        bench
    };
    assert!(lost(2).found().is_empty());
    assert_eq!(lost(3).found(), ["a replica idles"]);

    // A replica that has opened again is no longer lost.
    let (mut bench, region, replica) = (lost(2), RegionId::META, ReplicaId(2));
    let (flushed, flushed_sequence) = (Some(LogId::default()), Sequence(0));
    bench.hear(NODES[1], Event::ReplicaOpened { region, replica, flushed, flushed_sequence });
    bench.hear(NODES[1], Event::ReplicaReopening { region, replica, reason: "a write has failed".to_string() });
    bench.wait(15, &[]);
    assert_eq!(bench.found(), ["a replica idles"]);
}

#[test]
fn upkeep_gets_new_allowances_only_while_faults_hit_what_it_needs() {
    let hit_six_times = |node: u64| {
        let mut bench = Bench::with_stopped_replica();
        for _ in 0..6 {
            bench.wait_beside(1, &[node], Cause::Disk);
            bench.wait(9, &[]);
        }
        bench
    };
    assert!(!hit_six_times(3).found().is_empty());

    let mut bench = hit_six_times(2);
    assert!(bench.found().is_empty());
    bench.wait(15, &[]);
    assert_eq!(bench.found(), ["a replica idles"]);
}

#[test]
fn a_long_fault_does_not_erase_the_stall_before_it() {
    let mut bench = Bench::with_stopped_replica();
    bench.stalls.has_overtime = true;
    bench.wait(20, &[]);
    bench.wait_beside(10, &[2], Cause::Disk);
    bench.with(|stalls, scene| stalls.close(scene));
    assert_eq!(bench.found(), ["a replica idles"]);
}
