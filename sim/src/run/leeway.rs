//! Lets a varied run pass over a step that its drawn values or its company may legally break.
//!
//! The later steps still run, because they may end a fault or a pause. The calm and all oracles follow as usual.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::hub::Hub;
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Kind, Need, Skip};
use crate::outcome::cause::{Cause, Failed};
use crate::plan::Plan;
use crate::scenario::Step;

/// The demand of a step that expects nothing else.
const SUCCESS: &str = "success";

/// Clones share their state.
#[derive(Clone)]
pub(super) struct Leeway {
    hub: Hub,
    is_varied: bool,
    has_company: bool,
    has_fragile_steps: bool,
    /// A step was passed over. Later expectations may rely on it.
    is_used: Arc<AtomicBool>,
}

impl Leeway {
    pub(super) fn new(plan: &Plan, hub: &Hub) -> Leeway {
        let has_fragile_steps = plan.has_company || plan.varied && plan.has_fragile_steps();
        Leeway {
            hub: hub.clone(),
            is_varied: plan.varied || plan.has_company,
            has_company: plan.has_company,
            has_fragile_steps,
            is_used: Arc::default(),
        }
    }

    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Counts the step's failure as a skipped check, if the drawn values explain it.
    pub(super) fn excuse(&self, step: &Step, ended: Result<(), Failed>) -> Result<(), Failed> {
        match ended {
            Err(failed) if self.is_varied && (step.is_fragile() || self.has_fragile_steps || self.is_used()) => {
                let demand = step.demand().unwrap_or_else(|| Demand::new(Kind::Reply, SUCCESS).at(&step.line));
                self.skip(demand, failed)
            }
            ended => ended,
        }
    }

    /// The same for the statements of rules, which may now be sent at other moments.
    pub(super) fn excuse_rules(&self, ended: Result<(), Failed>) -> Result<(), Failed> {
        match ended {
            Err(failed) if self.has_fragile_steps || self.is_used() => {
                self.skip(Demand::new(Kind::Reply, SUCCESS).at("a rule"), failed)
            }
            ended => ended,
        }
    }

    fn skip(&self, demand: Demand, failed: Failed) -> Result<(), Failed> {
        // A justified refusal counts too. A view whose fill is stuck refuses its queries, and only the calm finds that fill.
        let is_refusal = self.has_company && failed.outcome == Outcome::Harness && failed.cause.line().is_some();
        let is_failure = is_refusal || matches!(failed.outcome, Outcome::Safety | Outcome::Liveness);
        if !is_failure || matches!(failed.cause, Cause::Oracle(..)) {
            return Err(failed);
        }
        self.is_used.store(true, Ordering::Relaxed);
        let mut state = self.hub.state();
        let entry = state.account.list(demand, Need::Optional);
        entry.skip(Skip::Varied, 1);
        entry.remark = failed.what.lines().next().map(String::from);
        Ok(())
    }
}
