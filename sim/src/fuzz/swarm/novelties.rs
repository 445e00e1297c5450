//! Uses a new thing at once. By chance, a write would seldom reach it before a restart or a flush has repaired it.

use engine::sql::Statement as Sql;

use super::catalog::Relation;
use super::walk::Walk;
use crate::scenario::fault::model::Fault;
use crate::scenario::model::Action;
use crate::scenario::target::Target;
use crate::statement::{Facts, Kind, kind, parse};

const USE_PERCENT: u64 = 50;

/// What a step has made.
#[derive(Debug, PartialEq)]
enum Novelty {
    /// A column, view, index or pin, or a changed definition.
    Definition,
    /// A replica, with its node if the step names it.
    Replica(Option<Target>),
    /// A partition, or another history of one.
    Partition,
}

impl Walk {
    /// May write to the last thing that the steps from `first` on have made.
    pub(super) fn use_novelty(&mut self, first: usize) {
        let novelty = self.steps.iter().skip(first).rev().find_map(novelty_of);
        let Some(novelty) = novelty.filter(|_| !self.is_racing && self.adds(USE_PERCENT)) else { return };
        let relation = self.faults.causes.last().and_then(|cause| self.catalog.get(&cause.relation)).cloned();
        let name = match (novelty, relation) {
            (Novelty::Partition, _) => {
                self.produce_to_newest_partition();
                "partition"
            }
            (Novelty::Replica(node), Some(relation)) => {
                self.lead_and_write(&relation, &node.unwrap_or_else(|| self.target()));
                "replica"
            }
            (Novelty::Definition, Some(relation)) => {
                self.write_to(&relation);
                "definition"
            }
            (_, None) => return,
        };
        self.note("used at once", name);
    }

    /// Only a leader shows all that a new replica has.
    pub(super) fn lead_and_write(&mut self, relation: &Relation, node: &Target) {
        if relation.replicas > 1 {
            self.lead_from(relation, node);
        }
        self.write_to(relation);
    }

    /// Writes rows of a table or a source, or of one below a view.
    pub(super) fn write_to(&mut self, relation: &Relation) {
        match self.dice.any(&relation.feeders).and_then(|feeder| self.catalog.get(feeder)).cloned() {
            Some(feeder) => self.write_to(&feeder),
            None if relation.is_writable() => self.insert_numbers(&relation.name, [(); 3].map(|()| self.row_number())),
            None => _ = self.produce_some(),
        }
    }
}

fn novelty_of(step: &Action) -> Option<Novelty> {
    let statement = match step {
        Action::Fault(Fault::Broker(fault)) => return fault.effect.changes_topic().then_some(Novelty::Partition),
        Action::Sql(step) if !matches!(kind(&step.sql)?, Kind::Insert | Kind::Query) => parse(&step.sql)?,
        _ => return None,
    };
    if let Sql::MoveReplica { to, .. } = statement {
        return Some(Novelty::Replica(Some(Target::Node(to.0 as u32))));
    }
    match Facts::of(&statement) {
        Facts { kind: Kind::SetReplicas | Kind::AdminReshape, .. } => Some(Novelty::Replica(None)),
        Facts { creates: Some(_), .. } | Facts { kind: Kind::AlterTable | Kind::Refill, .. } => {
            Some(Novelty::Definition)
        }
        _ => None,
    }
}
