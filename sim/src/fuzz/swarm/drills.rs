//! Very short runs that repeat one action on the smallest cluster that it needs.
//!
//! An ordinary walk takes each episode seldom, and its other actions often spoil the state that the episode builds. A drill costs about
//! a third of a walk. Its options, tables, values and faults are drawn as in any run.

use super::dice::Dice;
use super::focus::{self, Focus};
use super::walk::Walk;

#[derive(Debug)]
pub(super) struct Drill {
    pub action: &'static str,
    /// The name of the focus that draws the rest of the run.
    focus: &'static str,
    /// How often it is dealt, relative to the other drills and to the ordinary walks of each focus.
    weight: u64,
    cluster: Cluster,
    /// Actions that may come before the first round, each with its percentage.
    before: &'static [(&'static str, u64)],
    /// How often the action is tried.
    rounds: u64,
}

#[derive(Clone, Copy, Debug)]
enum Cluster {
    OneNode,
    /// Two or three nodes, and one replica of each region.
    Spread,
    /// Three nodes and three replicas.
    Replicated,
}

const fn drill(
    action: &'static str,
    focus: &'static str,
    weight: u64,
    cluster: Cluster,
    before: &'static [(&'static str, u64)],
    rounds: u64,
) -> Drill {
    Drill { action, focus, weight, cluster, before, rounds }
}

const VIEW: &[(&str, u64)] = &[("create view", 100)];
const INDEX: &[(&str, u64)] = &[("create index", 100)];
const FILLS: &[(&str, u64)] = &[("create view", 40), ("create index", 25)];
const CHANGES: &[(&str, u64)] = &[("alter", 70), ("create index", 30), ("alter", 70), ("create view", 25)];

const ALL: &[Drill] = &[
    drill("create view", "view fills", 10, Cluster::OneNode, &[], 1),
    drill("stagger", "view fills", 5, Cluster::OneNode, &[], 1),
    drill("stagger", "view fills", 8, Cluster::Spread, &[], 1),
    drill("lag", "view fills", 6, Cluster::OneNode, VIEW, 2),
    drill("expire", "view fills", 5, Cluster::OneNode, VIEW, 1),
    drill("undo", "view fills", 7, Cluster::OneNode, &[], 1),
    drill("watch", "view logic", 14, Cluster::OneNode, &[], 1),
    drill("chain", "view logic", 6, Cluster::OneNode, &[], 1),
    drill("slide", "view logic", 5, Cluster::OneNode, &[], 1),
    drill("create index", "index fills", 14, Cluster::OneNode, &[], 2),
    drill("lag", "index fills", 4, Cluster::OneNode, INDEX, 2),
    drill("break commits", "storage", 16, Cluster::OneNode, &[], 2),
    drill("truncate", "storage", 8, Cluster::OneNode, FILLS, 3),
    drill("alter", "storage", 8, Cluster::OneNode, &[("create index", 25)], 3),
    drill("depose", "replication", 12, Cluster::Replicated, &[], 2),
    drill("catch up", "replication", 9, Cluster::Replicated, &[("pin", 40)], 1),
    drill("read behind", "replication", 4, Cluster::Replicated, &[], 1),
    drill("wipe twice", "replication", 3, Cluster::Replicated, &[], 1),
    drill("carry", "catalog", 7, Cluster::Spread, &[("create view", 65)], 1),
    drill("move", "catalog", 6, Cluster::Spread, CHANGES, 2),
    drill("overtake", "catalog", 4, Cluster::Spread, &[], 2),
    drill("race", "catalog", 5, Cluster::Spread, &[], 2),
    drill("define apart", "catalog", 5, Cluster::Spread, &[], 2),
    drill("take turns", "retries", 15, Cluster::OneNode, &[], 2),
    drill("lose an answer", "retries", 15, Cluster::OneNode, &[], 3),
];

/// The focus of a seed's run, and its drill unless it is an ordinary walk. Consecutive seeds get each kind in its proportion.
pub(super) fn deal(dice: &Dice) -> (&'static Focus, Option<&'static Drill>) {
    let walks = focus::ALL.iter().map(|focus| ((focus, None), focus.weight));
    let drills = ALL.iter().map(|drill| ((Focus::named(drill.focus), Some(drill)), drill.weight));
    dice.dealt(&walks.chain(drills).collect::<Vec<_>>())
}

impl Drill {
    /// The number of nodes, and whether most regions have one replica.
    pub(super) fn cluster(&self, dice: &Dice) -> (u64, bool) {
        match self.cluster {
            Cluster::OneNode => (1, true),
            Cluster::Spread => (dice.pick(&[2, 2, 3]), true),
            Cluster::Replicated => (3, false),
        }
    }
}

impl Walk {
    /// Takes the drill's action in each round, with a few others around it. Returns false if the run allowed it in no round.
    pub(super) fn run_drill(&mut self, drill: &Drill) -> bool {
        for (action, percent) in drill.before {
            if self.dice.percent(*percent) {
                self.take_named(action);
            }
        }
        let mut is_taken = false;
        for _ in 0..drill.rounds {
            self.act_briefly(1);
            is_taken |= self.take_named(drill.action);
            self.after_action();
        }
        self.act_briefly(2);
        self.note("drill", drill.action);
        is_taken
    }

    fn act_briefly(&mut self, most: u64) {
        for _ in 0..self.dice.range(0, most) {
            self.act(true);
            self.after_action();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_get_each_drill_in_its_proportion() {
        let total: u64 = focus::ALL.iter().map(|focus| focus.weight).chain(ALL.iter().map(|drill| drill.weight)).sum();
        let dealt: Vec<&Drill> = (5_000..5_000 + total).filter_map(|seed| deal(&Dice::new(seed)).1).collect();
        for drill in ALL {
            let wanted: u64 = ALL.iter().filter(|other| other.action == drill.action).map(|other| other.weight).sum();
            let count = dealt.iter().filter(|other| other.action == drill.action).count() as u64;
            assert!(count.abs_diff(wanted) <= 2, "{}: {count} runs, not {wanted}", drill.action);
        }
    }

    #[test]
    fn any_two_hundred_consecutive_seeds_take_the_action_of_every_drill() {
        for first in [0, 77_777, 99_999_999_900] {
            let walks: Vec<Walk> = (first..first + 200).map(Walk::of).collect();
            for drill in ALL {
                let features = ["drill", "action"].map(|family| format!("{family}:{}", drill.action));
                let is_taken = walks.iter().any(|walk| features.iter().all(|one| walk.features.contains(one)));
                assert!(is_taken, "{} from seed {first}", drill.action);
            }
        }
    }
}
