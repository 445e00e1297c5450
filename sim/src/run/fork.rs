//! The terms of forking. A *trunk* runs a plan and pauses at places. A *fork* is a copy of its process that changes the
//! plan and runs to the end.
//!
//! [`Branches`](super::branch::Branches) pauses the run. The processes are in `sweep::forks` and `sweep::worker`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::plan::{At, Branch, Mute, Plan};

/// The changes of a fork to the plan of its trunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The place of the copy. No branch and no muted fault may come before it.
    pub(crate) at: At,
    pub(crate) branches: Vec<Branch>,
    pub(crate) mutes: Vec<Mute>,
    /// Whether the report lists the points from `at` on.
    pub(crate) list_points: bool,
}

/// How a paused run continues.
pub(crate) enum Resume {
    /// It is still the trunk, and pauses again at this place.
    Until(At),
    /// It is now this fork.
    As(Fork),
}

/// Makes a run a trunk. Its places are either all events or all points.
#[derive(Clone)]
pub(crate) struct Trunk {
    /// The place of the first pause.
    pub(crate) first: At,
    /// Blocks during a pause. It returns once in each fork, and once in the trunk.
    pub(crate) pause: Arc<dyn Fn(At) -> Resume + Send + Sync>,
}

impl Fork {
    /// A fork that changes nothing yet.
    pub(crate) fn at(at: At) -> Fork {
        Fork { at, branches: Vec::new(), mutes: Vec::new(), list_points: false }
    }

    /// The plan that makes the same run in a fresh process.
    pub(crate) fn plan(&self, trunk: &Plan) -> Plan {
        let mut plan = trunk.clone();
        plan.branches.extend_from_slice(&self.branches);
        plan.mutes.extend_from_slice(&self.mutes);
        plan.list_points |= self.list_points;
        plan
    }
}
