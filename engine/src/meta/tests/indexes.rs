//! How the indexes of a view reach its successor, and when they delay the switch.

use std::collections::BTreeSet;

use super::{bootstrap, create, view};
use crate::catalog::{ClusterChange, TableDef};
use crate::meta::{Command, MetaState, Outcome, Procedure, ProcedureState, Progress, StatementId, Target};
use crate::protocol::meta::Control;
use crate::types::{Alteration, ProcedureId, SessionId};

/// A catalog with the table `t` and the ready view `v`, which has the index `first`.
struct Catalog {
    state: MetaState,
    statements: u64,
}

impl Catalog {
    fn new() -> Catalog {
        let mut catalog = Catalog { state: MetaState::new(), statements: 1 };
        for command in [bootstrap(3), Command::OpenSession, create("t", 1, (1, 1))] {
            catalog.state.apply(command);
        }
        catalog.finish(|_| true);
        let table = Box::new(view("v", 1, &[catalog.table("t")]));
        catalog.run(|request| Command::StartCreate { table, request });
        catalog.finish(|_| true);
        catalog.add_index("first");
        catalog.finish(|_| true);
        catalog
    }

    fn table(&self, name: &str) -> &TableDef {
        self.state.table(name).unwrap()
    }

    fn successor(&self) -> &TableDef {
        self.state.successor(self.table("v").id).unwrap()
    }

    fn run(&mut self, command: impl FnOnce(StatementId) -> Command) -> Outcome {
        self.statements += 1;
        let outcome = self.state.apply(command((SessionId(1), self.statements)));
        self.state.check();
        outcome
    }

    fn add_index(&mut self, name: &str) {
        let of = (self.table("v").id, self.table("v").schema.version);
        let alterations = vec![Alteration::AddIndex { name: name.into(), columns: vec!["id".into()] }];
        self.run(|request| Command::StartAlter { name: "v".into(), of, alterations, request });
    }

    fn replace(&mut self) -> Outcome {
        let change = ClusterChange::AddSuccessor { of: None, table: Box::new(view("v", 2, &[self.table("t")])) };
        self.run(|request| Command::ChangeCluster { change, request })
    }

    /// Advances the chosen procedures, and those that they start, to their ends.
    fn finish(&mut self, is_chosen: impl Fn(&Procedure) -> bool) {
        loop {
            let Some(next) = self.state.procedures().find(|one| is_chosen(one)).cloned() else { return };
            let (mut replicas, mut regions) = (BTreeSet::new(), BTreeSet::new());
            for action in next.next(1, 0) {
                match action.target {
                    Target::Replica(replica) => replicas.insert(replica),
                    Target::Region(region) => regions.insert(region),
                };
            }
            let progress = if replicas.is_empty() { Progress::Regions(regions) } else { Progress::Replicas(replicas) };
            let outcome = self.state.apply(Command::Advance { procedure: next.id, from: next.step, term: 1, progress });
            assert!(matches!(outcome, Outcome::Advanced { .. }), "{outcome:?}");
            self.state.check();
        }
    }

    /// Gives `v` a ready successor, and then a second index. Returns the job of the successor's copy, which still
    /// fills.
    fn index_during_a_replacement(&mut self) -> ProcedureId {
        self.replace();
        self.finish(|_| true);
        assert!(self.can_switch());
        self.add_index("second");
        assert!(!self.can_switch(), "the ALTER would be lost");

        let old = self.table("v").id;
        self.finish(|one| one.subject.id() == old || matches!(one.state, ProcedureState::Altering { .. }));
        assert_eq!(indexes(self.table("v")), [("first", true), ("second", true)]);
        assert_eq!(indexes(self.successor()), [("first", true), ("second", false)]);
        self.successor().indexes.values().last().unwrap().job
    }

    fn can_switch(&self) -> bool {
        self.state.switches().next().is_some()
    }
}

/// The name of each index, and whether it is ready.
fn indexes(table: &TableDef) -> Vec<(&str, bool)> {
    table.schema.indexes().iter().map(|index| (index.name.as_str(), table.is_index_ready(index.id))).collect()
}

#[test]
fn a_successor_waits_for_a_running_alter_and_inherits_its_index() {
    let mut catalog = Catalog::new();
    catalog.add_index("second");
    assert!(matches!(catalog.replace(), Outcome::Held { .. }));

    catalog.finish(|one| matches!(one.state, ProcedureState::Altering { .. }));
    catalog.replace();
    catalog.finish(|one| one.state.is_creating());
    assert_eq!(indexes(catalog.successor()), [("first", true), ("second", true)]);
    assert_eq!(catalog.successor().schema.version, 1);
}

#[test]
fn a_switch_waits_for_the_copy_of_a_ready_index() {
    let mut catalog = Catalog::new();
    catalog.index_during_a_replacement();
    assert!(!catalog.can_switch());
    catalog.finish(|_| true);
    assert!(catalog.can_switch());
}

#[test]
fn a_pause_of_the_copy_reaches_both_views_and_frees_the_switch() {
    let mut catalog = Catalog::new();
    let job = catalog.index_during_a_replacement();
    catalog.run(|request| Command::StartControl { job, control: Control::Pause, request });
    catalog.finish(|one| matches!(one.state, ProcedureState::Altering { .. }));

    let is_paused = |table: &TableDef| table.schema.index("second").unwrap().is_paused;
    assert!(is_paused(catalog.table("v")) && is_paused(catalog.successor()));
    assert!(catalog.can_switch());
}
