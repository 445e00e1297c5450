//! Where a plan comes from. That decides what its run must show, and the scenario's name decides nothing.

use serde::{Deserialize, Serialize};

/// Who has chosen a plan's steps, settings and faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A scenario, as its author wrote it. All its expectations apply.
    #[default]
    Written,
    /// The generator's scenario of the seed. Each step lists its legal answers, and holds under any further fault.
    Generated,
    /// A written scenario under drawn options and leaders. See [`Plan::loosen`](super::Plan::loosen).
    Varied,
    /// A written scenario that may get a fault which its author did not plan. See [`Plan::relax`](super::Plan::relax).
    Disturbed,
}
