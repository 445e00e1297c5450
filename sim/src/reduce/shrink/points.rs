//! Turns the fault of a branch into a rule that fires at the same point. A scenario cannot have branches.

use crate::outcome::injected::{InjectedFault, Point, Source};
use crate::outcome::report::Report;
use crate::plan::{At, Plan};
use crate::scenario::condition::Condition;
use crate::scenario::fault::Fault;
use crate::scenario::trigger::Trigger;
use crate::scenario::{DrawnRule, Scenario};

/// Moves the timed rules that stand for the branches of `plan` to their points. `report` is of a run that listed its points.
pub(crate) fn tie_to_points(scenario: &mut Scenario, plan: &Plan, report: &Report) {
    for injected in &report.faults {
        let Source::Branch(number) = injected.source else { continue };
        let Some(At::Point(at)) = plan.branches.get(number - 1).map(|branch| branch.at) else { continue };
        let Some((on, nth)) = trigger(injected, at, &report.points) else { continue };
        let name = injected.source.to_string();
        for DrawnRule { rule, nth_most } in scenario.rules.iter_mut().filter(|drawn| drawn.rule.name == name) {
            rule.at_once = rule.first_fault().is_some_and(Fault::is_a_death) && matches!(on, Trigger::Event(_));
            (rule.on, rule.after) = (on.clone(), None);
            (rule.nth, *nth_most) = (nth, nth);
        }
    }
}

/// The trigger that matches the point `at`, and the point's number among its matches.
fn trigger(injected: &InjectedFault, at: u64, points: &[Point]) -> Option<(Trigger, u64)> {
    let point = points.iter().find(|point| point.number == at)?;
    if point.what.starts_with("at ") {
        // A rule also counts the events before the first point. The anchor includes them.
        let anchor = injected.anchor.as_ref()?;
        let on = Condition { node: u32::try_from(anchor.node).ok(), ..Condition::of(&anchor.event).ok()? };
        return Some((Trigger::Event(on), anchor.nth_on_node));
    }
    let is_alike = |other: &&Point| other.number <= at && other.node == point.node && other.what == point.what;
    let on = format!("{} on n{}", point.what, point.node).parse().ok()?;
    Some((on, points.iter().filter(is_alike).count() as u64))
}
