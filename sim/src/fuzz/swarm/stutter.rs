//! Runs with one cheap fault after most actions and at many batches of each fill, and with other limits at each start of a node.
//!
//! A bug of recovery usually needs an interruption in one particular state. A few faults rarely meet it; dozens do. A region with one
//! replica recovers from a crash without an election, and one with several hands over its leadership without one.

use super::dice::Dice;
use super::options::changes;
use super::script::Step;
use super::walk::Walk;

/// The fault of a run that stutters.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stutter {
    verb: &'static str,
    /// The percentage of actions that it follows.
    percent: u64,
    /// In a fill, all nodes die together. That leaves the regions of a view at different positions.
    is_everywhere: bool,
}

impl Stutter {
    pub(super) fn draw(dice: &Dice, is_single: bool) -> Stutter {
        let verb = if is_single { dice.pick(&["crash", "power_loss"]) } else { "transfer_leader" };
        Stutter { verb, percent: dice.pick(&[25, 50, 80]), is_everywhere: dice.percent(35) }
    }

    fn keys(self, dice: &Dice, node: &str, region: &str) -> Vec<String> {
        match self.verb {
            "transfer_leader" => vec![format!("transfer_leader = \"{region}\"")],
            verb => vec![format!("{verb} = \"{node}\""), format!("restart_after = \"{}ms\"", dice.spread(2, 60))],
        }
    }
}

impl Walk {
    /// May interrupt what the last action has started.
    pub(super) fn stutter(&mut self) {
        let Some(stutter) = self.faults.stutter.filter(|stutter| self.dice.percent(stutter.percent)) else { return };
        // Views get less work from the steps than their tables.
        let table = self.relation(|table| !table.is_view()).filter(|_| self.dice.percent(60));
        let Some(relation) = table.or_else(|| self.relation(|_| true)) else { return };
        let region = format!("{}/{}", relation.name, self.dice.range(0, relation.regions - 1));
        if self.dice.percent(60) {
            self.short_sleep();
        }
        self.steps.push(Step::Keys(stutter.keys(&self.dice, &format!("leader of {region}"), &region)));
        self.note("stutter", stutter.verb);
    }

    /// Rules that interrupt the sender of batches every few batches, in fills and in live views.
    pub(super) fn stutter_in_fills(&mut self) {
        let Some(stutter) = self.faults.stutter else { return };
        let fills =
            [("BatchSent", self.faults.has_had_a_view), ("IndexBackfilled", self.features.contains("fill:index"))];
        for (event, _) in fills.into_iter().filter(|(_, occurs)| *occurs) {
            let (stride, mut nth) = (self.dice.pick(&[3, 5, 9]), 0);
            for _ in 0..self.dice.range(3, 8) {
                nth += self.dice.range(2, stride);
                let node = if stutter.is_everywhere { "every node" } else { "it" };
                let (after, fault) = (self.dice.spread(1, 12), stutter.keys(&self.dice, node, "it").join(", "));
                self.sections.push(format!(
                    "[[on]]\nevent = \"{event}\"\nnth = {nth}\nafter = \"{after}ms\"\ndo = {{ {fault} }}\n"
                ));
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
            self.sections.push(format!(
                "[[on]]\nsending = {{ kind = \"absorb\", side = \"request\", when = \"after\" }}\nnth = {nth}\n\
                 do = {{ power_loss = \"it\", restart_after = \"{}ms\" }}\n",
                self.dice.range(5, 40)
            ));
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
                let trigger = match start {
                    0 => "event = \"Applied\"".to_string(),
                    _ => format!("event = \"NodeStarted\"\nnth = {}", self.nodes + start),
                };
                self.sections.push(format!("[[on]]\n{trigger}\ndo = {{ option = {} }}\n", toml::Value::Table(changed)));
            }
            before = next;
        }
        self.note("options", "other sizes at each start");
    }
}
