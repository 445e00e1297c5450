//! Runs with one cheap fault after most actions and at many batches of each fill, and with other limits at each start of a node.
//!
//! A bug of recovery usually needs an interruption in one particular state. A few faults rarely meet it; dozens do. A region with one
//! replica recovers from a crash without an election, and one with several hands over its leadership without one.

use super::actions::Feature;
use super::dice::Dice;
use super::options::changes;
use super::walk::Walk;
use crate::scenario::Rule;
use crate::scenario::build::{self, millis, named};
use crate::scenario::durable::When;
use crate::scenario::fault::{Death, Fault, Side};
use crate::scenario::target::{Region, Target};

/// The fault of a run that stutters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stutter {
    /// None: the leader hands over instead.
    kills: Option<fn(Death) -> Fault>,
    /// The percentage of actions that it follows.
    percent: u64,
    /// In a fill, all nodes die together. That leaves the regions of a view at different positions.
    is_everywhere: bool,
}

impl Stutter {
    pub(super) fn draw(dice: &Dice, is_single: bool) -> Stutter {
        let kills = is_single.then(|| dice.pick(&[Fault::Crash, Fault::PowerLoss][..]));
        Stutter { kills, percent: dice.pick(&[25, 50, 80]), is_everywhere: dice.percent(35) }
    }

    fn fault(self, dice: &Dice, node: Target, region: Region) -> Fault {
        self.kills.map_or(build::transfer(region, None), |how| build::kill(how, node, dice.spread(2, 60)))
    }
}

impl Walk {
    /// May interrupt what the last action has started.
    pub(super) fn stutter(&mut self) {
        let Some(stutter) = self.faults.stutter.filter(|stutter| self.dice.percent(stutter.percent)) else { return };
        // Views get less work from the steps than their tables.
        let table = self.relation(|table| !table.is_view()).filter(|_| self.dice.percent(60));
        let Some(relation) = table.or_else(|| self.relation(|_| true)) else { return };
        let region = Region::Of(relation.name, self.dice.range(0, relation.regions - 1) as u32);
        if self.dice.percent(60) {
            self.short_sleep();
        }
        let fault = stutter.fault(&self.dice, Target::Leader(region.clone()), region);
        self.note("stutter", fault.verb());
        self.inject(fault);
    }

    /// Rules that interrupt the sender of batches every few batches, in fills and in live views.
    pub(super) fn stutter_in_fills(&mut self) {
        let Some(stutter) = self.faults.stutter else { return };
        let fills = [("BatchSent", self.faults.has_had_a_view), ("IndexBackfilled", self.has(Feature::IndexFill))];
        for (event, _) in fills.into_iter().filter(|(_, occurs)| *occurs) {
            let (stride, mut nth) = (self.dice.pick(&[3, 5, 9]), 0);
            for _ in 0..self.dice.range(3, 8) {
                nth += self.dice.range(2, stride);
                let node = if stutter.is_everywhere { Target::EveryNode } else { Target::It };
                let after = millis(self.dice.spread(1, 12));
                let fault = stutter.fault(&self.dice, node, Region::It);
                self.scenario.add_rule(Rule { after, ..build::rule(named(event), nth, fault) });
            }
        }
    }

    /// Rules that kill a sender every few batches, just after a request. The regions on other nodes get it, and those on its own do not.
    pub(super) fn stagger_batches(&mut self) {
        if !self.faults.staggers || self.nodes == 1 {
            return;
        }
        let mut nth = 0;
        for _ in 0..self.dice.range(4, 7) {
            nth += self.dice.range(1, 3);
            let fault = build::kill(Fault::PowerLoss, Target::It, self.dice.range(5, 40));
            self.scenario.add_rule(build::rule(build::sending("absorb", Side::Request, When::After), nth, fault));
        }
    }

    /// Rules that give each restart other limits, so that resumed work meets pages, files and batches of another size.
    pub(super) fn redraw_limits(&mut self) {
        let (percent, starts) = match (self.faults.staggers, self.faults.stutter) {
            (true, _) => (100, 8..=12),
            (false, Some(_)) => (80, 2..=12),
            (false, None) => (40, 2..=4),
        };
        if !self.faults.are_injected() || !self.dice.percent(percent) {
            return;
        }
        let mut before = self.settings.first.clone();
        for start in 0..self.dice.range(*starts.start(), *starts.end()) {
            let next = self.settings.with_other_sizes(&self.dice);
            let changed = changes(&before, &next);
            if !changed.is_empty() {
                // Each change is made at the start before the one that gets it.
                let (event, nth) = if start == 0 { ("Applied", 1) } else { ("NodeStarted", self.nodes + start) };
                self.scenario.add_rule(build::rule(named(event), nth, Fault::Option(changed.into_iter().collect())));
            }
            before = next;
        }
        self.note("options", "other sizes at each start");
    }
}
