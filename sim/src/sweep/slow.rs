//! Which runs of a sweep may be slow, and which may be cut off at their limit of real time. Pure.
//!
//! | bound | overtime under `--allow slow` |
//! |---|---|
//! | Serving, healing, resting, a pass of the scrub, and a step beside an outage | Yes |
//! | A stall, and the rows and batches that a fill repeats or logs out of order | Yes. A bound of no rows gets ten pages. |
//! | The work budget | Yes, unless the scenario sets `budget` |
//! | A fill's rate limit, `budget`, a step's timeout, and the [deadline](crate::plan::deadline) | No |
//!
//! A replay without the flag fails where the bound is missed, with evidence. For a stall, it fails when the stall ends.
//! The plan of a run directory keeps its overtime until `allows_slow` is removed from `plan.toml`.

use super::worker::WALL_LIMIT;
use super::{Case, Sweep};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::{Origin, Plan};

/// The flag in a command that repeats a run with overtime.
pub(crate) const ARGUMENT: &str = " --allow slow";

impl Sweep<'_> {
    /// Applies `--allow slow` to a case, unless it is a written scenario as it is.
    pub(crate) fn allow_slow(&self, case: &mut Case<'_>) {
        if self.allows_slow && (is_drawn(&case.plan) || case.variant.is_some()) {
            allow(&mut case.plan);
        }
    }
}

/// Lets a generated or varied plan go on after a missed bound. A run that must fail keeps its bounds.
pub(crate) fn allow(plan: &mut Plan) {
    plan.allows_slow |= plan.expect.outcome == Outcome::Pass;
}

/// Whether the seed has generated the plan's scenario, or has drawn its settings.
pub(crate) fn is_drawn(plan: &Plan) -> bool {
    matches!(plan.origin, Origin::Generated | Origin::Varied)
}

/// The flag that repeats the plan from its scenario; empty if it allows no slow run.
pub(crate) fn argument(plan: &Plan) -> &'static str {
    if plan.allows_slow { ARGUMENT } else { "" }
}

/// Whether the run only lacked real time. Nobody chose the size of a drawn run, so that is no failure.
///
/// A run that has missed a bound may be stuck, and its limit of real time must not hide that.
pub(crate) fn is_cut_off(plan: &Plan, report: &Report) -> bool {
    let advances = report.signature == WALL_LIMIT && report.stood_still == Some(false);
    advances && report.overruns.is_empty() && (plan.origin == Origin::Generated || plan.allows_slow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::overrun::Overrun;
    use crate::outcome::report::Report;
    use crate::scenario::Scenario;

    #[test]
    fn only_a_drawn_run_that_advances_within_its_bounds_is_cut_off() {
        let is = |origin, stood_still, overruns: &[Overrun]| {
            let plan = Plan { origin, ..Plan::resolve(&Scenario::blank(1), 1) };
            let mut report = Report::failed(Outcome::Harness, WALL_LIMIT, "");
            (report.stood_still, report.overruns) = (stood_still, overruns.to_vec());
            is_cut_off(&plan, &report)
        };
        assert!(is(Origin::Generated, Some(false), &[]));
        assert!(!is(Origin::Written, Some(false), &[]));
        assert!(!is(Origin::Generated, Some(true), &[]) && !is(Origin::Generated, None, &[]));
        assert!(!is(Origin::Generated, Some(false), &[Overrun::of_work("x", 2, 1, 1)]));
    }
}
