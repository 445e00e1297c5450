//! Faults without an end in an ordinary walk, whose statements must still succeed wherever a majority is left.
//!
//! Nothing here asks whether the cluster can go on. The ending `outlast` decides what each region is owed.

use super::actions::Deed;
use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::fault::lasting;

/// The actions that place replicas or need every region.
const WORK: &[Deed] = &[
    Deed::Refill,
    Deed::Refill,
    Deed::CreateView,
    Deed::CreateTable,
    Deed::Reshape,
    Deed::Truncate,
    Deed::Replace,
    Deed::Read,
];

impl Walk {
    /// Gives one or two nodes a fault that stays.
    pub(super) fn outage(&mut self) -> bool {
        if self.nodes < 3 || self.is_racing || self.is_terse || !self.outages.is_empty() {
            return false;
        }
        self.inject_outage();
        if self.dice.percent(if self.nodes >= 5 { 60 } else { 20 }) {
            self.sleep(self.dice.spread(1, 5_000));
            self.inject_outage();
        }
        for _ in 0..self.dice.range(1, 3) {
            if self.dice.percent(50) {
                self.sleep(self.dice.spread(1, 20_000));
            }
            self.take(self.dice.pick(WORK));
        }
        true
    }

    fn inject_outage(&mut self) {
        let options = self.settings.first.clone().try_into().expect("each range fits the type of its option");
        let draw = |count: usize| self.dice.range(0, count as u64 - 1) as usize;
        let Some((name, fault)) = lasting::draw_outage(self.nodes, &options, &draw) else { return };
        self.outages.extend(fault.targets()[0].node());
        self.note("outage", name);
        self.inject(fault);
        self.shorten_node_dead();
    }

    /// No repair is demanded with the default of `node_dead_ms`, because the wait would cost too much.
    pub(super) fn shorten_node_dead(&mut self) {
        if self.settings.most("node_dead_ms") > 60_000 && self.dice.percent(90) {
            let shortest = self.scenario.cluster.environment.shortest_node_dead_ms();
            self.settings.fix(&[("node_dead_ms", self.dice.pick(&[20_000, 30_000, 60_000]).max(shortest))]);
        }
    }

    /// Sometimes removes a node that has an outage. This comes last, because the other actions name nodes by number.
    pub(super) fn remove_a_sick_node(&mut self) {
        let is_certain = !self.faults.destroy_data() && !self.settings.forget_results();
        if let Some(node) = self.dice.any(self.outages.clone()).filter(|_| is_certain && self.dice.percent(25)) {
            self.push(Statement::new(format!("ADMIN REMOVE NODE {node}")).or(&["out_of_range"]));
        }
    }
}
