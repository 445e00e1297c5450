//! The one place that forgives a failed step. Pure.
//!
//! A written step may rely on the timing, the rows and the faults that its author planned. What a search adds to the
//! scenario may then break it in a correct engine. Nothing here forgives the finding of an oracle, or a failed calm.
//!
//! | The search has added | A step that this may break |
//! |---|---|
//! | Options and leaders, or a company | Is [passed over](Leeway::passes_over), and the run goes on |
//! | A fault | Ends the run, which is then [inconclusive](Leeway::is_inconclusive) |

use engine::Error;

use super::relax::{must_succeed, varies_at_a_breakpoint};
use super::{Origin, Plan};
use crate::outcome::Outcome;
use crate::outcome::cause::{Cause, Failed};
use crate::outcome::report::Report;
use crate::scenario::answer::{Answer, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Step, Unknown};
use crate::statement::{Kind, kind};

/// What the run of a plan is forgiven.
#[derive(Clone, Copy)]
pub(crate) struct Leeway<'a>(pub &'a Plan);

impl Leeway<'_> {
    /// Whether the run goes on after `step` has failed. Without a step, only the plan can forgive the failure.
    ///
    /// Any step may rely on an earlier one, so all are forgiven once the run `has_passed_over` one.
    pub(crate) fn passes_over(self, step: Option<&Step>, failed: &Failed, has_passed_over: bool) -> bool {
        let Leeway(plan) = self;
        // A justified refusal counts too. A view whose fill is stuck refuses its queries, and only the calm finds that fill.
        let is_refusal = plan.has_company && failed.outcome == Outcome::Harness && failed.cause.line().is_some();
        let is_failure = is_refusal || matches!(failed.outcome, Outcome::Safety | Outcome::Liveness);
        if !is_failure || matches!(failed.cause, Cause::Oracle(..)) {
            return false;
        }
        plan.has_company
            || plan.origin == Origin::Varied
                && (has_passed_over || self.has_fragile_steps() || step.is_some_and(is_fragile))
    }

    /// Whether a script's step has got a wrong answer that no drawn value explains, if its fill stands at the written row.
    pub(crate) fn is_wrong_at_breakpoint(step: &Step, failed: &Failed) -> bool {
        let Action::Sql(one) = &step.action else { return false };
        let answers = one.answers();
        // A timeout or a disk error depends on the options. A refusal, such as `view_not_ready`, does not.
        let refusals = Error::CODES.iter().take_while(|code| **code != "not_leader");
        let is_timeless = |code: &str| refusals.clone().any(|refusal| *refusal == code);
        failed.outcome == Outcome::Safety
            && answers.iter().any(Answer::is_expectation)
            && answers.iter().filter_map(|answer| answer.error.as_deref()).all(is_timeless)
            && !varies_at_a_breakpoint(&one.sql)
    }

    /// Whether the run has ended at something that the additions to its scenario may legally break.
    pub(crate) fn is_inconclusive(self, report: &Report) -> bool {
        let Leeway(plan) = self;
        let outcome = report.outcome;
        let Some(cause) =
            report.cause.as_ref().filter(|cause| !matches!(cause, Cause::Oracle(..) | Cause::Convergence(_)))
        else {
            return false;
        };
        if !matches!(outcome, Outcome::Safety | Outcome::Liveness | Outcome::Harness) {
            return false;
        }

        // The steps were written for other rows. That explains no stopped node and no failed ending.
        if plan.has_company {
            return !matches!(cause, Cause::Claim(_) | Cause::Other(_));
        }

        // A step may need the sick node. The oracle `availability` has checked the work that does not.
        let added = || plan.branches.iter().flat_map(|branch| &branch.fault).map(|fault| fault.properties());
        if outcome == Outcome::Liveness && added().any(|fault| fault.awaits.is_some()) {
            return true;
        }
        let may_be_refused = matches!(cause, Cause::Step(_) | Cause::Rule(_) | Cause::Claim(_) | Cause::Other(_));
        if outcome != Outcome::Harness && may_be_refused && added().any(|fault| fault.refuses_statements) {
            return true;
        }

        plan.origin == Origin::Disturbed
            && match *cause {
                Cause::Step(line) | Cause::Query { line, .. } => self.may_break(line, outcome),
                Cause::Rule(_) => self.has_timed_rule(),
                _ => self.has_timed_rule() && outcome == Outcome::Liveness,
            }
    }

    /// Whether a correct engine may never finish the written step of this line, if the timing is not its author's.
    pub(crate) fn may_not_end(self, line: u32) -> bool {
        self.0.origin != Origin::Generated && self.may_break(line, Outcome::Liveness)
    }

    /// Whether drawn values may make a correct engine fail any step.
    pub(crate) fn has_fragile_steps(self) -> bool {
        let Leeway(plan) = self;
        // The fault may now begin after the step that ends it.
        let may_stay = |rule: &Rule| !rule.open_faults().is_empty() && !matches!(rule.on, Trigger::Fill(_));
        plan.rows_may_differ() || plan.damages_disks() || plan.lacks_room() || plan.rules.iter().any(may_stay)
    }

    /// Whether other timing may make the step of this line end with this outcome.
    fn may_break(self, line: u32, outcome: Outcome) -> bool {
        let steps = self.0.listed_steps();
        // Any other line is that of a `holds` query.
        let Some(at) = steps.iter().position(|step| step.id() == line) else { return false };
        let may_differ = |step: &&Step| match &step.action {
            Action::Sql(one) => {
                let is_open = one.unknown == Unknown::Ignore || one.accepts(&[UNKNOWN_OUTCOME, PARTIAL]);
                is_open || (one.start.is_some() && outcome == Outcome::Safety)
            }
            Action::Load(load) => load.unknown == Unknown::Ignore,
            _ => false,
        };
        outcome == Outcome::Harness
            || self.has_timed_rule()
            || !must_succeed(steps[at])
            || steps[..at].iter().any(may_differ)
    }

    /// Such a rule relies on the steps that run when it fires, and it may now fire at another time.
    fn has_timed_rule(self) -> bool {
        self.0.rules.iter().any(|rule| rule.is_a_client() || !rule.open_faults().is_empty())
    }
}

/// Whether drawn values may make a correct engine fail this step of a varied plan.
fn is_fragile(step: &Step) -> bool {
    match &step.action {
        Action::Sql(one) if kind(&one.sql).is_some_and(|kind| kind.is_check() || kind == Kind::Flush) => {
            one.answers().iter().any(|answer| answer.error.is_some())
        }
        _ => !must_succeed(step),
    }
}
