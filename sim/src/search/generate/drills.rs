//! Very short runs that repeat one action on the smallest cluster that it needs.
//!
//! An ordinary walk takes each episode seldom, and its other actions often spoil the state that the episode builds. A drill costs about
//! a third of a walk. Its options, tables, values and faults are drawn as in any run.

use super::actions::{Deed, Feature};
use super::activities::recipe;
use super::dice::Dice;
use super::focus::{self, Focus};
use super::overlaps::Goal;
use super::pairs::Pair;
use super::walk::Walk;
use crate::scenario::fault::Activity;

#[derive(Debug)]
pub(super) struct Drill {
    pub action: Deed,
    /// The name of the focus that draws the rest of the run.
    focus: &'static str,
    /// How often it is dealt, relative to the other drills and to the ordinary walks of each focus.
    weight: u64,
    cluster: Cluster,
    /// Actions that may come before the first round, each with its percentage.
    before: &'static [(Deed, u64)],
    /// How often the action is tried.
    rounds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cluster {
    OneNode,
    /// Two or three nodes, and one replica of each region.
    Spread,
    /// Three nodes and three replicas.
    Replicated,
    /// Three to five nodes.
    Wide,
    /// Mostly more nodes than replicas, so that a repair has a place.
    Roomy,
}

const fn drill(
    action: Deed,
    focus: &'static str,
    weight: u64,
    cluster: Cluster,
    before: &'static [(Deed, u64)],
    rounds: u64,
) -> Drill {
    Drill { action, focus, weight, cluster, before, rounds }
}

const VIEW: &[(Deed, u64)] = &[(Deed::CreateView, 100)];
const VIEWS: &[(Deed, u64)] = &[(Deed::CreateView, 100), (Deed::CreateView, 60), (Deed::Wait, 80), (Deed::Wait, 80)];
const INDEX: &[(Deed, u64)] = &[(Deed::CreateIndex, 100)];
const FILLS: &[(Deed, u64)] = &[(Deed::CreateView, 20), (Deed::CreateIndex, 15)];
const CHANGES: &[(Deed, u64)] =
    &[(Deed::Alter, 70), (Deed::CreateIndex, 30), (Deed::Alter, 70), (Deed::CreateView, 25)];

/// The drill of each operation. It chooses its own cluster.
const PAIRS: Drill = drill(Deed::Pair, "replication", 280, Cluster::Replicated, &[], 1);

const ALL: &[Drill] = &[
    drill(Deed::CreateView, "view fills", 80, Cluster::OneNode, &[], 1),
    drill(Deed::Stagger, "view fills", 20, Cluster::OneNode, &[], 1),
    drill(Deed::Stagger, "view fills", 8, Cluster::Spread, &[], 1),
    drill(Deed::Lag, "view fills", 20, Cluster::OneNode, VIEW, 2),
    drill(Deed::Expire, "view fills", 5, Cluster::OneNode, VIEW, 1),
    drill(Deed::Undo, "view fills", 20, Cluster::OneNode, &[], 1),
    drill(Deed::Replace, "view fills", 6, Cluster::Spread, VIEW, 2),
    drill(Deed::Replace, "view fills", 3, Cluster::Replicated, VIEW, 1),
    drill(Deed::Watch, "view logic", 14, Cluster::OneNode, &[], 1),
    drill(Deed::Chain, "view logic", 6, Cluster::OneNode, &[], 1),
    drill(Deed::Slide, "view logic", 5, Cluster::OneNode, &[], 1),
    drill(Deed::CreateIndex, "index fills", 50, Cluster::OneNode, &[], 2),
    drill(Deed::Lag, "index fills", 4, Cluster::OneNode, INDEX, 2),
    drill(Deed::BreakCommits, "storage", 16, Cluster::OneNode, &[], 2),
    drill(Deed::Truncate, "storage", 4, Cluster::OneNode, FILLS, 3),
    drill(Deed::Alter, "storage", 8, Cluster::OneNode, &[(Deed::CreateIndex, 25)], 3),
    drill(Deed::ByKey, "storage", 12, Cluster::OneNode, &[(Deed::Alter, 25)], 8),
    drill(Deed::Depose, "replication", 5, Cluster::Replicated, &[], 2),
    drill(Deed::Quorums, "replication", 36, Cluster::Wide, &[], 1),
    drill(Deed::ReadBehind, "replication", 4, Cluster::Replicated, &[], 1),
    drill(Deed::WipeTwice, "replication", 3, Cluster::Replicated, &[], 1),
    drill(
        Deed::Outage,
        "catalog",
        24,
        Cluster::Roomy,
        &[(Deed::CreateView, 40), (Deed::Wait, 60), (Deed::Flush, 50)],
        1,
    ),
    PAIRS,
    drill(Deed::OldRoutes, "catalog", 80, Cluster::Roomy, &[], 1),
    drill(Deed::DeepView, "view fills", 5, Cluster::Replicated, &[], 1),
    drill(Deed::Carry, "catalog", 7, Cluster::Spread, &[(Deed::CreateView, 65)], 1),
    drill(Deed::Move, "catalog", 6, Cluster::Spread, CHANGES, 2),
    drill(Deed::Race, "catalog", 5, Cluster::Spread, &[], 2),
    drill(Deed::DefineApart, "catalog", 5, Cluster::Spread, &[], 2),
    drill(Deed::TakeTurns, "retries", 15, Cluster::OneNode, &[], 2),
    drill(Deed::LoseAnAnswer, "retries", 15, Cluster::OneNode, &[], 3),
    drill(Deed::FlushViews, "view fills", 8, Cluster::OneNode, VIEWS, 4),
    drill(Deed::FlushViews, "view fills", 6, Cluster::Spread, VIEWS, 4),
    drill(Deed::Source, "sources", 30, Cluster::OneNode, FILLS, 7),
    drill(Deed::Source, "sources", 8, Cluster::Spread, FILLS, 5),
    drill(Deed::Age, "storage", 24, Cluster::OneNode, &[], 1),
    drill(Deed::Age, "storage", 5, Cluster::Replicated, &[], 1),
    drill(Deed::Large, "storage", 24, Cluster::OneNode, &[], 1),
    drill(Deed::Large, "storage", 8, Cluster::Spread, &[], 1),
];

/// The drill of each activity. The activity's recipe replaces its focus, its weight and its cluster.
const OVERLAPS: Drill = drill(
    Deed::Overlap,
    "",
    0,
    Cluster::OneNode,
    &[(Deed::CreateView, 20), (Deed::CreateIndex, 15), (Deed::Pin, 15)],
    3,
);

/// A kind of run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deal {
    pub focus: &'static Focus,
    /// None: an ordinary walk.
    pub drill: Option<&'static Drill>,
    pub goal: Option<Goal>,
    pub pair: Option<Pair>,
}

/// The kind of a seed's run. Consecutive seeds get each kind in its proportion.
pub(super) fn deal(dice: &Dice) -> Deal {
    let deal = dice.dealt(&deals());
    // The walk's own draws start at the same place of the stream.
    let other_dice = Dice::new(dice.range(0, u64::from(u32::MAX)));
    Deal { pair: deal.is_drill_of(Deed::Pair).then(|| Pair::draw(&other_dice)), ..deal }
}

/// All kinds of run, with their weights.
fn deals() -> Vec<(Deal, u64)> {
    let walks = focus::ALL.iter().map(|focus| (Deal { focus, drill: None, goal: None, pair: None }, focus.weight));
    let drills = ALL.iter().map(|drill| (Deal::of_drill(drill), drill.weight));
    let of_activity = |activity| (Deal::of_goal(Goal { activity }), recipe(activity).weight);
    walks.chain(drills).chain(Activity::ALL.iter().copied().map(of_activity)).collect()
}

impl Deal {
    pub(super) fn of_goal(goal: Goal) -> Deal {
        Deal { focus: Focus::named(recipe(goal.activity).focus), drill: Some(&OVERLAPS), goal: Some(goal), pair: None }
    }

    #[cfg(test)]
    pub(super) fn of_pair(pair: Pair) -> Deal {
        Deal { pair: Some(pair), ..Deal::of_drill(&PAIRS) }
    }

    fn of_drill(drill: &'static Drill) -> Deal {
        Deal { focus: Focus::named(drill.focus), drill: Some(drill), goal: None, pair: None }
    }

    pub(super) fn is_drill_of(self, action: Deed) -> bool {
        self.drill.is_some_and(|drill| drill.action == action)
    }

    /// The number of nodes, and whether most regions have one replica.
    pub(super) fn cluster(self, dice: &Dice) -> (u64, bool) {
        let Some(drill) = self.drill else { return self.focus.cluster(dice) };
        if self.pair.is_some() {
            return (dice.pick(&[3, 3, 3, 3, 5]), dice.percent(15));
        }
        // Some intrusions need more nodes than the activity does.
        let drawn = dice.weighted(&[(Cluster::OneNode, 8), (Cluster::Spread, 1), (Cluster::Replicated, 1)]);
        match self.goal.map_or(drill.cluster, |goal| recipe(goal.activity).cluster.max(drawn)) {
            Cluster::OneNode => (1, true),
            Cluster::Spread => (dice.pick(&[2, 2, 3]), true),
            Cluster::Wide => (dice.pick(&[3, 3, 4, 5, 5]), false),
            Cluster::Roomy => (dice.pick(&[3, 4, 4, 5, 5]), false),
            Cluster::Replicated => (3 + u64::from(self.goal.is_some() && dice.percent(15)), false),
        }
    }
}

impl Walk {
    /// Takes the drill's action in each round, with a few others around it. Returns false if the run allowed it in no round.
    pub(super) fn run_drill(&mut self, drill: &Drill) -> bool {
        for (action, percent) in drill.before {
            if self.dice.percent(*percent) {
                self.take(*action);
            }
        }
        // A pair sets its stage first.
        if self.pair.is_none() && drill.action != Deed::OldRoutes {
            self.start_backdrop();
        }
        let mut is_taken = false;
        for _ in 0..drill.rounds {
            if is_taken && self.is_over_budget() {
                break;
            }
            // An overlap brings its own actions.
            self.act_briefly(u64::from(self.goal.is_none()));
            is_taken |= self.take(drill.action);
            self.after_action();
        }
        self.act_briefly(if self.goal.is_some() { 1 } else { 2 });
        self.mark(Feature::Drill(drill.action));
        is_taken
    }

    pub(super) fn act_briefly(&mut self, most: u64) {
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
        let total: u64 = deals().iter().map(|(_, weight)| weight).sum();
        let dealt: Vec<&Drill> = (5_000..5_000 + total).filter_map(|seed| deal(&Dice::new(seed)).drill).collect();
        for drill in ALL {
            let wanted: u64 = ALL.iter().filter(|other| other.action == drill.action).map(|other| other.weight).sum();
            let count = dealt.iter().filter(|other| other.action == drill.action).count() as u64;
            assert!(count.abs_diff(wanted) <= 2, "{}: {count} runs, not {wanted}", drill.action.name());
        }
    }

    #[test]
    #[ignore = "repeat: statistical"]
    fn any_six_hundred_consecutive_seeds_take_the_action_of_every_drill() {
        for first in [0, 99_999_999_900] {
            let walks: Vec<Walk> = (first..first + 600).map(Walk::of).collect();
            for activity in Activity::ALL {
                assert!(walks.iter().any(|walk| walk.features.contains(&format!("held:{activity}"))), "{activity}");
            }
            for drill in ALL.iter().filter(|drill| drill.action != Deed::Large) {
                let features = ["drill", "action"].map(|family| format!("{family}:{}", drill.action.name()));
                let is_taken = walks.iter().any(|walk| features.iter().all(|one| walk.features.contains(one)));
                assert!(is_taken, "{} from seed {first}", drill.action.name());
            }
        }
    }
}
