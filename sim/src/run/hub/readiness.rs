//! Brings each `WAIT FOR CLUSTER` to the check of [readiness](crate::oracle::readiness).

use engine::types::NodeId;

use super::{Hub, State, now};
use crate::oracle::checks::Checked;
use crate::oracle::readiness::{Scene, Wait};
use crate::oracle::{READINESS, excuse};

impl Hub {
    /// A `WAIT FOR CLUSTER` is sent to `receiver`, or begins in a client's frontend.
    pub(in crate::run) fn begin_cluster_wait(&self, receiver: Option<NodeId>) -> Wait {
        let state = self.state();
        Wait::new(now(), receiver, &state.model, &state.meta)
    }

    /// The statement has succeeded.
    pub(in crate::run) fn confirm_cluster_wait(&self, wait: &Wait) {
        let checks = self.state().check_readiness(wait);
        for checked in checks {
            self.check(|state| state.checks.conclude(READINESS, checked));
        }
    }
}

impl State {
    fn check_readiness(&self, wait: &Wait) -> Vec<Checked> {
        if let Some(excuse) = excuse::rewound_catalog(self.losses.is_reconciling) {
            return vec![Ok(Some(excuse))];
        }
        let nodes = self.meta.nodes().into_iter().flatten().copied();
        let crowded = nodes.filter(|node| self.truth().is_crowded(*node)).collect();
        let disturbed = self.oracles.stalls.health.disturbed(self.oracles.readiness.remembers_from(wait), now());
        self.oracles.readiness.check(wait, &Scene { model: &self.model, meta: &self.meta, crowded, disturbed })
    }
}
