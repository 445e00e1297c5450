//! Checks the state's invariants, for tests.

use std::collections::{BTreeMap, BTreeSet};

use super::{Answer, Lock, MetaState, NO_STATEMENT};
use crate::meta::command::StatementId;
use crate::meta::procedure::{Move, ProcedureState};
use crate::meta::view::{Doing, Then, ViewState};
use crate::types::{NodeId, ProcedureId, RegionId, ReplicaId, TableId};

impl MetaState {
    /// Panics if the parts contradict each other.
    pub(in crate::meta) fn check(&self) {
        let successors = crate::catalog::successors(self.tables.values());
        assert_eq!(successors, self.all_successor_stages().copied().collect(), "frontends see other successors");
        assert_eq!(
            self.names.len() + successors.len(),
            self.tables.len(),
            "a table without a name, or a name without a table"
        );
        for (name, id) in &self.names {
            assert_eq!(&self.tables[id].name, name);
        }

        let mut locks = BTreeMap::new();
        for (id, procedure) in &self.procedures {
            assert_eq!(*id, procedure.id);
            assert!(procedure.state.open() > 0, "{procedure:?} has nothing to do");
            let of_rows = procedure.state.is_of_rows();
            let is_discarding = procedure.state.split().is_some() && !of_rows;
            let is_indexing = is_discarding || matches!(procedure.state, ProcedureState::Indexing { .. });
            let of_view = match &procedure.state {
                ProcedureState::View(work) => Some(&work.doing),
                _ => None,
            };
            let is_dropped = |doing: &Doing| matches!(doing, Doing::Detaching(Then::Drop));
            let keeps_view = of_view.is_some_and(|doing| !is_dropped(doing));
            let lock = match (procedure.state.moves(), of_rows) {
                // Fills hold no lock.
                (None, false) if keeps_view || is_indexing => None,
                (Some(of), _) => (!procedure.state.is_decided()).then_some(Lock::Members(of.region)),
                (None, true) => Some(Lock::Rows(procedure.subject.id())),
                (None, false) => Some(Lock::Table(procedure.subject.id())),
            };
            if let Some(lock) = lock {
                assert_eq!(locks.insert(lock, *id), None, "two at a time");
            }

            let is_left = procedure.state.moves().is_some() && procedure.state.is_decided();
            assert_eq!(procedure.subject.table().is_none(), is_left, "it keeps more, or less, than it needs");
            if let Some(Move { region, change }) = procedure.state.moves() {
                assert!(change.joins.0 < self.next.replica, "will be given out again");
                let def = self.regions().find(|def| def.id == *region).unwrap();
                let nodes: BTreeSet<&NodeId> = def.replicas.values().collect();
                assert_eq!(nodes.len(), def.replicas.len(), "two replicas of a region on one node");
                if !procedure.state.is_decided() {
                    let has = |(id, node): &(ReplicaId, NodeId)| def.replicas.get(id) == Some(node);
                    assert!(
                        change.leaving().iter().all(has) && !has(&change.joins),
                        "the catalog is ahead of the region"
                    );
                    assert_eq!(change.stay.len() + change.leaving().iter().len(), def.replicas.len());
                }
            }

            let name = procedure.subject.table().map_or(procedure.subject.name(), |table| table.public_name());
            let name = Lock::Name(name.to_string());
            // In a refill, the name passes to the new view at once.
            let is_going = matches!(procedure.state, ProcedureState::Unpublished { .. });
            if procedure.state.is_creating() || (is_going && self.locks.get(&name) == Some(id)) {
                locks.insert(name, *id);
                let owner = self.names.get(procedure.whole().public_name());
                let is_replaced =
                    |view: &TableId| self.has_successor(*view) || self.is_tracked_sink(&self.tables[view].schema);
                assert!(owner.is_none_or(is_replaced), "a name in use is another one's");
            }
            if !procedure.state.is_decided() {
                let answer =
                    procedure.request.filter(|request| *request != NO_STATEMENT).map(|request| self.answer(request));
                assert!(answer.is_none_or(|answer| answer == Some(&Answer::Running(*id))), "nobody will be answered");
            }

            let of_members = procedure.state.moves().is_some();
            let is_visible = of_rows
                || of_members
                || keeps_view
                || is_indexing
                || matches!(procedure.state, ProcedureState::Published { .. });
            let is_there = self.regions().any(|def| def.id.table() == procedure.subject.id());
            assert_eq!(is_there, is_visible, "visible too early or too long");
        }

        assert_eq!(self.locks, locks, "a lock without its procedure, or a procedure without its lock");
        self.check_views();
        for def in self.regions() {
            assert!((1..=self.active_nodes().count()).contains(&self.wanted_replicas(def)), "{def:?} cannot be placed");
            assert!(
                def.replicas.values().all(|node| !self.shape.removed.contains(node)),
                "{def:?} is on a removed node"
            );
        }
        for statement in self.statements.values() {
            if let Answer::Running(id) = &statement.answer {
                assert!(self.procedures.contains_key(id), "{statement:?} waits for ever");
            }
        }
        let tables =
            self.tables.values().chain(self.procedures.values().filter_map(|procedure| procedure.subject.table()));
        for region in tables.flat_map(|table| &table.regions) {
            assert!(region.replicas.keys().all(|replica| *replica < self.next.replica), "will be given out again");
            assert!(region.id.table() < self.next.table);
        }
    }

    fn check_views(&self) {
        let of_tables = self.tables.values().filter(|table| table.view.is_some()).map(|table| table.id);
        assert!(of_tables.eq(self.views.keys().copied()), "a view that nothing is known of, or the other way round");
        for (id, view) in &self.views {
            let legs = self.tables[id].view.iter().flat_map(|view| &view.legs);
            let may_be_outdated = self.tracks_sinks() && matches!(view.state, ViewState::Failed(_));
            let has_feeders = legs.clone().all(|leg| self.tables.contains_key(&leg.feeder));
            assert!(has_feeders || may_be_outdated, "what it reads is gone");
            if !matches!(view.state, ViewState::Failed(_)) {
                let unfit =
                    self.tables[id].view.as_ref().and_then(|view| self.unfit_feeder(&self.tables[id].schema, view));
                assert_eq!(unfit, None, "it reads something else than it was made for");
            }

            let works = self.procedures.values().filter(|procedure| procedure.subject.id() == *id);
            let works = works.filter_map(|procedure| match &procedure.state {
                ProcedureState::View(work) => Some((procedure.id, work)),
                _ => None,
            });
            let fills: Vec<ProcedureId> =
                works.clone().filter(|(_, work)| work.kind() == "fill_view").map(|(id, _)| id).collect();
            let wanted: &[ProcedureId] = if view.state == ViewState::Filling { &[view.job] } else { &[] };
            assert_eq!(fills, wanted, "a view that is filled by nobody, or by several, or without need");
            let fails = works.filter(|(_, work)| work.kind() == "fail_view").count();
            assert!(fails == 0 || (fails == 1 && matches!(view.state, ViewState::Failed(_))));
        }

        for procedure in self.procedures.values() {
            let ProcedureState::View(work) = &procedure.state else { continue };
            for feeder in &work.feeders {
                let table = self.tables.get(&feeder.region.id.table()).expect("a region of a table that is there");
                assert!(table.regions.contains(&feeder.region), "asks replicas that are none any more");
            }
            let regions = procedure.subject.regions().iter().map(|region| region.id);
            let known: BTreeSet<RegionId> = regions.chain(work.feeders.iter().map(|feeder| feeder.region.id)).collect();
            assert!(work.open.is_subset(&known), "nobody is asked about it");
        }
    }

    /// The statements that are remembered.
    pub(in crate::meta) fn answers(&self) -> impl Iterator<Item = (&StatementId, &Answer)> {
        self.statements.iter().map(|(request, statement)| (request, &statement.answer))
    }
}
