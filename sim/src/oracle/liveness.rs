//! The run ends within its budget, and the replicas converge once the faults are lifted.
//!
//! The run itself finds these violations, because they are deadlines. This oracle counts its checks.
//!
//! Not here: the [`stalls`](super::stalls) within those deadlines.

use engine::meta::MetaState;

use super::checks::Checks;
use super::{LIVENESS, Oracle};
use crate::facts::Model;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct LivenessOracle {
    pub(crate) checks: Checks,
}

impl LivenessOracle {
    /// The run checks whether the replicas have converged.
    pub(crate) fn convergence_checked(&mut self) {
        self.checks.held(LIVENESS);
    }
}

impl Oracle for LivenessOracle {
    fn name(&self) -> &'static str {
        LIVENESS
    }

    fn evaluations(&self) -> u64 {
        self.checks.ran(LIVENESS)
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}
