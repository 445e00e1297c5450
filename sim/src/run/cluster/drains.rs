//! SIGTERM for a node, and what has become of it.

use engine::types::NodeId;

use super::Cluster;

/// How far the current process of a machine is with a clean stop.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Drain {
    #[default]
    NotAsked,
    Running,
    /// `Node::run` has returned. The process ends with [`Cluster::kill`].
    Done,
}

/// What has become of a process that was asked to stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::run) enum Exit {
    Pending,
    Clean,
    /// Something else has ended it.
    Killed,
}

impl Cluster {
    /// Asks the node to drain, unless it does already. Returns the number of its start. None: it cannot hear that yet.
    pub(in crate::run) fn drain(&self, node: NodeId) -> Option<u64> {
        if !self.is_draining(node) {
            match self.real() {
                Some(real) => real.terminate(node)?,
                None => self.running(node)?.drain(),
            }
            self.machine(node).state().drain = Drain::Running;
        }
        Some(self.machine(node).state().start)
    }

    pub(in crate::run) fn is_draining(&self, node: NodeId) -> bool {
        let state = self.machine(node).state();
        state.up && state.drain != Drain::NotAsked
    }

    /// `start` is the result of [`Cluster::drain`].
    pub(in crate::run) fn exit_of(&self, node: NodeId, start: u64) -> Exit {
        let state = self.machine(node).state();
        match state.drain {
            _ if state.start != start || !state.up => Exit::Killed,
            Drain::Done => Exit::Clean,
            Drain::NotAsked | Drain::Running => Exit::Pending,
        }
    }
}
