//! Brings each `WAIT FOR CLUSTER` to the check of [readiness](crate::oracle::readiness).

use engine::types::NodeId;

use super::{Hub, State, now};
use crate::oracle::checks::Checked;
use crate::oracle::readiness::{Scene, Wait};
use crate::oracle::{READINESS, excuse};
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::Meets;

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

    /// Notes whether a fault that is about to be injected can make a running node look down or sick.
    pub(in crate::run) fn expect_fault(&self, fault: &Fault) {
        use Meets::{Activity, Connection, DiskCall, DiskWrite, Message, Row, Task, Traffic};
        let meets = fault.properties().meets;
        self.state().oracles.readiness.may_hide_nodes |=
            matches!(meets, Task | Traffic | Connection | Message | Activity | DiskCall | DiskWrite | Row);
    }
}

impl State {
    fn check_readiness(&self, wait: &Wait) -> Vec<Checked> {
        if let Some(excuse) = excuse::rewound_catalog(self.losses.is_reconciling) {
            return vec![Ok(Some(excuse))];
        }
        let nodes = self.meta.nodes().into_iter().flatten().copied();
        let crowded = nodes.filter(|node| self.truth().is_crowded(*node)).collect();
        self.oracles.readiness.check(wait, &Scene { model: &self.model, meta: &self.meta, crowded })
    }
}
