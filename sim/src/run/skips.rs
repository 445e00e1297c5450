//! Passes over the failed steps that the plan's [`Leeway`] forgives, and counts each as a skipped check.
//!
//! The later steps still run, because they may end a fault or a pause. The calm and all oracles follow as usual.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::hub::Hub;
use crate::outcome::account::{Demand, Kind, Need, Skip};
use crate::outcome::cause::Failed;
use crate::plan::{Leeway, Origin, Plan};
use crate::scenario::Step;

/// The demand of a step that expects nothing else.
const SUCCESS: &str = "success";

/// Clones share their state.
#[derive(Clone)]
pub(super) struct Skips {
    hub: Hub,
    plan: Arc<Plan>,
    has_any: Arc<AtomicBool>,
    /// For the steps of a script: whether its fill stands at the written row.
    is_at_written_row: Option<bool>,
}

impl Skips {
    pub(super) fn new(plan: &Plan, hub: &Hub) -> Skips {
        Skips { hub: hub.clone(), plan: Arc::new(plan.clone()), has_any: Arc::default(), is_at_written_row: None }
    }

    /// The same for the steps of a script.
    pub(super) fn in_script(&self, is_at_written_row: bool) -> Skips {
        Skips { is_at_written_row: Some(is_at_written_row), ..self.clone() }
    }

    /// False if drawn options have stopped the script's fill at another row than its author expects.
    pub(super) fn compares_rows(&self) -> bool {
        self.plan.origin != Origin::Varied || self.is_at_written_row != Some(false)
    }

    /// Whether a step was passed over. Later expectations may rely on it.
    pub(super) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// Turns a forgiven failure of `step` into a success. Without a step, the statement of a rule has `ended`.
    pub(super) fn pass_over(&self, step: Option<&Step>, ended: Result<(), Failed>) -> Result<(), Failed> {
        let Err(failed) = ended else { return Ok(()) };
        let is_wrong =
            |step: &&Step| self.is_at_written_row == Some(true) && Leeway::is_wrong_at_breakpoint(step, &failed);
        if !Leeway(&self.plan).passes_over(step.filter(|step| !is_wrong(step)), &failed, self.has_any()) {
            return Err(failed);
        }
        self.has_any.store(true, Ordering::Relaxed);

        let success = Demand::new(Kind::Reply, SUCCESS);
        let demand = match step {
            Some(step) => step.demand().unwrap_or_else(|| success.at(&step.line)),
            None => success.at("a rule"),
        };
        let mut state = self.hub.state();
        let entry = state.account.list(demand, Need::Optional);
        entry.skip(Skip::Varied, 1);
        entry.remark = failed.what.lines().next().map(String::from);
        Ok(())
    }
}
