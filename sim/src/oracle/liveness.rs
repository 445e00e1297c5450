//! The run ends within its budget, and the replicas converge once the faults are lifted.
//!
//! The run itself finds these violations, because they are deadlines. This oracle counts its checks.
//!
//! Does not check: latency or throughput within those deadlines.

use super::{LIVENESS, Oracle};

/// See the module.
#[derive(Debug, Default)]
pub struct LivenessOracle {
    convergence_checks: u64,
}

impl LivenessOracle {
    /// The run checks whether the replicas have converged.
    pub fn convergence_checked(&mut self) {
        self.convergence_checks += 1;
    }
}

impl Oracle for LivenessOracle {
    fn name(&self) -> &'static str {
        LIVENESS
    }

    fn evaluations(&self) -> u64 {
        self.convergence_checks
    }
}
