//! Lists the states of its regions that a query may have read. Pure.
//!
//! Each function also says whether its list is complete. If not, a result that matches none of them proves nothing.

use engine::types::{RegionId, Sequence};

use super::history::History;
use crate::oracle::Cut;

/// The most combinations of states that are tried.
const STATES: usize = 32;

/// A region that a query reads, and the states that it had meanwhile, the oldest first.
pub(super) struct Choice {
    /// None: all scans read the same state.
    pub scan: Option<usize>,
    pub region: RegionId,
    pub is_view: bool,
    /// A split has made it. A cut from before that lacks it.
    pub is_sibling: bool,
    pub states: Vec<Sequence>,
}

/// One state for each choice.
type States = Vec<Sequence>;

pub(super) enum Candidates {
    /// The result must be that of one of them.
    Of(Vec<States>),
    /// No cut has all views. That is right only if the planner has dropped their scans. So the result must match both
    /// with those views empty and with their newest rows.
    Uncut([Vec<States>; 2]),
}

/// Any state of each choice.
pub(super) fn in_any_order(choices: &[Choice]) -> (Candidates, bool) {
    let total = choices.iter().fold(1_usize, |total, choice| total.saturating_mul(choice.states.len()));
    if total > STATES {
        return (Candidates::Of(extremes(choices)), false);
    }
    let numbered = |mut number: usize| {
        let next = |choice: &Choice| {
            let at = number % choice.states.len();
            number /= choice.states.len();
            choice.states[at]
        };
        choices.iter().map(next).collect()
    };
    (Candidates::Of((0..total).map(numbered).collect()), true)
}

/// States that existed at the same time. Those of views come from the recent `cuts`, which have their own checks.
pub(super) fn at_one_moment(choices: &[Choice], cuts: &[&Cut], history: &History) -> (Candidates, bool) {
    let views = || choices.iter().filter(|choice| choice.is_view);
    let whole = Vec::from_iter(cuts.iter().copied().filter(|cut| views().all(|view| cut.contains_key(&view.region))));
    if views().next().is_some() && !whole.is_empty() {
        let (states, is_complete) = limited(at_cuts(choices, &whole, newest));
        return (Candidates::Of(states), is_complete);
    }

    let listed = |of_view: fn(&Choice) -> Sequence| {
        let mut all = at_cuts(choices, cuts, of_view);
        let tables = choices.iter().filter(|choice| !choice.is_view);
        let moments = history.moments(&Vec::from_iter(tables.map(|one| (one.region, &one.states[..]))), STATES);
        let with_views = |moment: &States| {
            let mut states = moment.iter().copied();
            Vec::from_iter(
                choices.iter().filter_map(|one| if one.is_view { Some(of_view(one)) } else { states.next() }),
            )
        };
        for states in moments.as_ref().map_or_else(|| extremes(choices), |all| all.iter().map(with_views).collect()) {
            if !all.contains(&states) {
                all.push(states);
            }
        }
        let (all, is_complete) = limited(all);
        (all, is_complete && moments.is_some())
    };
    let (states, is_complete) = listed(newest);
    match views().next() {
        None => (Candidates::Of(states), is_complete),
        Some(_) => (Candidates::Uncut([listed(|_| Sequence(0)).0, states]), is_complete),
    }
}

/// The states at each cut that has one of the regions. A query reads no row of a region that its cut lacks.
fn at_cuts(choices: &[Choice], cuts: &[&Cut], of_view: fn(&Choice) -> Sequence) -> Vec<States> {
    let mut all: Vec<States> = Vec::new();
    for cut in cuts.iter().filter(|cut| choices.iter().any(|choice| cut.contains_key(&choice.region))) {
        let unread = |choice: &Choice| match choice {
            Choice { is_view: true, .. } => of_view(choice),
            Choice { is_sibling: true, .. } => Sequence(0),
            _ => newest(choice),
        };
        let states =
            Vec::from_iter(choices.iter().map(|one| cut.get(&one.region).copied().unwrap_or_else(|| unread(one))));
        if !all.contains(&states) {
            all.push(states);
        }
    }
    all
}

fn limited(mut all: Vec<States>) -> (Vec<States>, bool) {
    let is_complete = all.len() <= STATES;
    all.truncate(if is_complete { STATES } else { 4 });
    (all, is_complete)
}

/// The oldest states, and the newest.
fn extremes(choices: &[Choice]) -> Vec<States> {
    vec![choices.iter().map(|choice| choice.states[0]).collect(), choices.iter().map(newest).collect()]
}

fn newest(choice: &Choice) -> Sequence {
    choice.states[choice.states.len() - 1]
}
