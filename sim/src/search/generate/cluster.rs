//! Changes of the cluster: replica counts, rebalancing, and the replacement of a node.

use super::admin::NODE_WITHIN_MS;
use super::catalog::Relation;
use super::rules::PROGRESS;
use super::script::VIEW_FAILED;
use super::topics;
use super::walk::Walk;
use crate::scenario::fault::{Death, Fault};
use crate::scenario::target::{Region, Target};
use crate::scenario::{Statement, build};

const REPLACE_PERCENT: u64 = 10;

impl Walk {
    pub(super) fn reshape(&mut self) -> bool {
        let Some(relation) = self.relation(|_| true).filter(|_| self.nodes > 1) else { return false };
        self.aim(&topics::MOVE, &relation.name);
        let sql = if self.dice.percent(80) { self.set_replicas(&relation) } else { "ADMIN REBALANCE".to_string() };
        self.define(Statement::new(sql).or_if(relation.is_fragile, VIEW_FAILED));
        if self.adds(30) {
            self.push(Statement::new("WAIT FOR CLUSTER".to_string()).within(NODE_WITHIN_MS));
        }
        true
    }

    /// The statement. The change takes time, so later steps rely only on the smaller count.
    pub(super) fn set_replicas(&mut self, relation: &Relation) -> String {
        let count = self.dice.range(if self.faults.destroy_data() { 3 } else { 1 }, self.nodes);
        self.set_replicas_to(relation, count)
    }

    pub(super) fn set_replicas_to(&mut self, relation: &Relation, count: u64) -> String {
        for known in self.catalog.relations.iter_mut().filter(|known| known.name == relation.name) {
            known.replicas = count.min(known.replicas);
        }
        let kind = if relation.is_view() { "MATERIALIZED VIEW" } else { "TABLE" };
        format!("ALTER {kind} {} SET (replicas = {count})", relation.name)
    }

    /// Sometimes adds a node and removes another. This comes last, because the other actions name nodes by number.
    pub(super) fn replace_a_node(&mut self) {
        let is_certain = !self.faults.destroy_data() && !self.settings.forget_results() && !self.is_over_budget();
        let table =
            self.relation(|table| !table.is_view()).filter(|_| is_certain && self.dice.percent(REPLACE_PERCENT));
        let Some(table) = table else { return };
        self.join_all();
        self.scenario.cluster.nodes += 1;
        self.inject(Fault::AddNode(Target::Node(self.scenario.cluster.nodes)));
        if self.dice.percent(40) {
            self.push(Statement::new("ADMIN REBALANCE".to_string()));
            self.lead_and_write(&table, &Target::Node(self.scenario.cluster.nodes));
        }

        let node = self.node();
        let target = Target::Node(node as u32);
        match self.dice.range(0, 5) {
            0 => {
                self.inject(Fault::RemoveNode(target));
                self.sleep(self.dice.spread(1, 500));
                self.push(Statement::new(format!("ADMIN KEEP NODE {node}")).or(&["out_of_range"]));
            }
            1 | 2 => {
                self.inject(Fault::RemoveNode(target.clone()));
                self.sleep(self.dice.spread(1, 500));
                let target = self.dice.pick(&[target, Target::Leader(Region::Meta), Target::RandomNode]);
                self.inject(Fault::PowerLoss(Death {
                    target,
                    restart_after: build::millis(self.dice.spread(10, 30_000)),
                }));
            }
            _ => {
                let (name, query) = (self.name("v"), self.query(&table, true));
                let target = self.dice.pick(&[target, Target::Leader(Region::It), build::leader(&name)]);
                self.scenario.add_rule(build::rule_in_fill(
                    &name,
                    self.dice.pick(PROGRESS),
                    false,
                    Fault::RemoveNode(target),
                ));
                self.note("trigger", "progress with a removal");
                self.create_view_at(name, query, false, Some(self.data.rows));
            }
        }
    }
}
