//! Changes of the cluster: the state and the planner, with nodes that do what they are asked.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::property::answer;
use super::{bootstrap, create};
use crate::meta::planner::Planner;
use crate::meta::{Command, MetaState, Outcome, Reshape};
use crate::protocol::cluster::{ClusterChange, NodeState};
use crate::types::{NodeId, SessionId};

struct Meta {
    state: MetaState,
    statements: u64,
}

impl Meta {
    fn new(nodes: u64) -> Meta {
        let mut meta = Meta { state: MetaState::new(), statements: 0 };
        meta.apply(bootstrap(nodes));
        meta.apply(Command::OpenSession);
        meta
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let outcome = self.state.apply(command);
        self.state.check();
        outcome
    }

    fn create(&mut self, name: &str, regions: u32) {
        self.statements += 1;
        self.apply(create(name, regions, (1, self.statements)));
    }

    /// The error, if there is one.
    fn change(&mut self, change: ClusterChange) -> String {
        self.statements += 1;
        match self.apply(Command::ChangeCluster { change, request: (SessionId(1), self.statements) }) {
            Outcome::Decided(Err(error)) => error.to_string(),
            _ => String::new(),
        }
    }

    fn plan(&self) -> Option<Reshape> {
        match Planner::new(&self.state, &Default::default(), &Default::default()).next(4)? {
            Command::Reshape(step) => Some(step),
            other => panic!("nothing is to be repaired: {other:?}"),
        }
    }

    /// Takes one step of each procedure.
    fn advance(&mut self) {
        for procedure in self.state.procedures().cloned().collect::<Vec<_>>() {
            let answers = procedure
                .next(1, 0)
                .into_iter()
                .map(|action| (action.target, answer(&procedure, action.target, false)));
            let progress = procedure.progress(answers).unwrap();
            self.apply(Command::Advance { procedure: procedure.id, from: procedure.step, term: 1, progress });
        }
    }

    fn finish(&mut self) {
        for _ in 0..1_000 {
            match self.plan() {
                Some(step) => assert_ne!(self.apply(Command::Reshape(step)), Outcome::Stale, "{step:?}"),
                None if self.state.procedures().next().is_none() => return assert!(!self.state.is_reshaping()),
                None => self.advance(),
            }
        }
        panic!("the changes do not end");
    }
}

fn replicas(name: &str, count: u32) -> ClusterChange {
    ClusterChange::SetReplicas { name: name.to_string(), is_view: false, count }
}

#[test]
fn an_impossible_change_names_the_table() {
    let mut meta = Meta::new(4);
    meta.create("orders", 1);
    meta.finish();
    assert_eq!(meta.change(ClusterChange::RemoveNode(NodeId(4))), "");
    assert!(meta.change(replicas("orders", 4)).contains("orders cannot have 4 replicas: the range is 1 to 3"));
    assert!(meta.change(ClusterChange::RemoveNode(NodeId(3))).contains("orders needs 3 nodes"));
}

#[test]
fn a_node_stays_while_a_table_is_being_created_on_it() {
    let mut meta = Meta::new(4);
    meta.create("orders", 4);
    meta.change(ClusterChange::RemoveNode(NodeId(4)));
    assert_eq!(meta.apply(Command::Reshape(Reshape::Retire(NodeId(4)))), Outcome::Stale);
    meta.finish();
    assert_eq!(meta.state.node_state(NodeId(4)), Some(NodeState::Removed));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn changes_end_despite_late_steps_and_rebalancing_evens_the_nodes(moves in prop::collection::vec((0..12, 1u32..7), 1..60)) {
        let mut meta = Meta::new(6);
        let mut planned = Vec::new();
        for (kind, number) in moves {
            let (table, node) = (format!("t{}", number % 2), NodeId(number.into()));
            match kind {
                0 => meta.create(&table, number),
                1 => drop(meta.change(replicas(&table, number))),
                2 => drop(meta.change(ClusterChange::RemoveNode(node))),
                3 => drop(meta.change(ClusterChange::KeepNode(node))),
                4..8 => {
                    planned.extend(meta.plan());
                    let age = if kind == 4 { number as usize } else { 0 };
                    planned.iter().nth_back(age).map(|step| meta.apply(Command::Reshape(*step)));
                }
                _ => meta.advance(),
            }
        }
        prop_assert_eq!(&MetaState::decode(&meta.state.encode()).unwrap(), &meta.state);

        meta.finish();
        meta.change(ClusterChange::Rebalance);
        meta.finish();
        let regions = Vec::from_iter(meta.state.tables().flat_map(|table| &table.regions));
        let count = |node: &NodeId| regions.iter().filter(|def| def.replica_on(*node).is_some()).count();
        let counts: BTreeSet<usize> = meta.state.nodes().unwrap().iter().map(count).collect();
        prop_assert!(counts.last().unwrap() - counts.first().unwrap() <= 1, "{counts:?}");
    }
}
