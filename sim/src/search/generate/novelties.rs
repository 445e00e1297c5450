//! Uses a new thing at once. By chance, a write would seldom reach it before a restart or a flush has repaired it.

use engine::sql::Statement as Sql;

use super::catalog::Relation;
use super::topics;
use super::walk::Walk;
use crate::scenario::fault::Fault;
use crate::scenario::target::{Region, Target};
use crate::scenario::{Action, build};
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

    /// Lets the replicas of `node` catch up, compact and lead. A compaction acts on the state that a restart or a snapshot has
    /// restored, before a flush renews it. Only a leader then shows what is lost.
    pub(super) fn promote(&mut self, relation: &Relation, node: &Target) {
        let catch_up_ms = if relation.replicas > 1 { 2 * self.settings.most("heartbeat_ms") } else { 300 };
        self.sleep(catch_up_ms + self.settings.most("version_keep_ms").min(2_000));
        if self.dice.percent(80) {
            let compact = self.admin(&topics::COMPACTION, relation, format!("ADMIN COMPACT TABLE {}", relation.name));
            // The statement waits for all replicas, and one may be down.
            self.push(compact.within(1_000));
        }
        self.lead_all(relation, node);
    }

    /// Makes `node` the leader of each region of which it has a replica.
    pub(super) fn lead_all(&mut self, relation: &Relation, node: &Target) {
        if relation.replicas > 1 {
            // The target may be a follower of the first region, so that region comes last.
            for region in (0..relation.regions).rev() {
                self.inject(build::transfer(Region::Of(relation.name.clone(), region as u32), Some(node.clone())));
            }
        }
    }

    /// Only a leader shows all that a new replica has.
    pub(super) fn lead_and_write(&mut self, relation: &Relation, node: &Target) {
        if self.running.is_some() && self.dice.percent(50) {
            self.promote(relation, node);
        } else if relation.replicas > 1 {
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
    match statement {
        Sql::MoveReplica { to, .. } => return Some(Novelty::Replica(Some(Target::Node(to.0 as u32)))),
        Sql::Sink(_) => return None,
        _ => {}
    }
    match Facts::of(&statement) {
        Facts { kind: Kind::SetReplicas | Kind::AdminReshape, .. } => Some(Novelty::Replica(None)),
        Facts { creates: Some(_), .. } | Facts { kind: Kind::AlterTable | Kind::Refill, .. } => {
            Some(Novelty::Definition)
        }
        _ => None,
    }
}
