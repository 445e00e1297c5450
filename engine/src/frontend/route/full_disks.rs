//! Decides what becomes of a write that a node has refused with `storage_full`.
//!
//! The frontend asks the group's other nodes too. If a majority has room, a full leader hands over and the write goes
//! on. Otherwise the write fails without waiting for its deadline.

use std::collections::BTreeSet;

use crate::catalog::ClusterChange;
use crate::error::{Error, IoKind};
use crate::protocol::meta::MetaRequest;
use crate::protocol::{RegionRequest, Request};
use crate::types::NodeId;

/// The bytes of rows in a request that adds data. None: a node accepts the request even if its disk is full.
pub(crate) fn added_bytes(request: &Request) -> Option<usize> {
    match request {
        Request::Region { request: RegionRequest::Write { write, .. }, .. } => Some(write.rows.len()),
        Request::Region {
            request: RegionRequest::Absorb { batch, .. } | RegionRequest::Retract { batch, .. }, ..
        } => Some(batch.rows.len()),
        Request::Region { request: RegionRequest::Feed { feed, .. }, .. } => {
            feed.delivery().map(|delivery| delivery.write.rows.len())
        }
        Request::Meta(MetaRequest::CreateTable { .. } | MetaRequest::OpenSession) => Some(0),
        Request::Meta(MetaRequest::ChangeCluster { change: ClusterChange::AddSuccessor { .. }, .. }) => Some(0),
        _ => None,
    }
}

/// What the answers to one request have shown of a group's disks.
#[derive(Default)]
pub(in crate::frontend) struct FullDisks {
    full: BTreeSet<NodeId>,
    /// A node checks its disk first, so one that answers `NotLeader` has room.
    with_room: BTreeSet<NodeId>,
    /// How often a node has named a full leader while no majority had room.
    futile: usize,
    refusal: Option<Error>,
}

/// The frontend's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Step {
    /// Ask the next node in turn.
    AskNext,
    /// Ask this leader to hand over to the node that has just answered.
    Relieve(NodeId),
    Fail(Error),
}

impl FullDisks {
    /// Whether each node that has refused is one of `members`.
    pub(crate) fn are_among(&self, members: &[NodeId]) -> bool {
        self.full.iter().all(|node| members.contains(node))
    }

    /// Records the answer of `node`, one of `nodes` in its group. None: no full disk explains the answer.
    pub(crate) fn record(&mut self, node: NodeId, answer: &Error, nodes: usize) -> Option<Step> {
        let majority = nodes / 2 + 1;
        match answer {
            Error::Io { kind: IoKind::StorageFull, .. } => {
                self.with_room.remove(&node);
                self.full.insert(node);
                self.refusal = Some(answer.clone());
            }
            Error::NotLeader { hint, .. } if self.refusal.is_some() => {
                self.full.remove(&node);
                self.with_room.insert(node);
                let (_, leader) = hint.filter(|(_, leader)| self.full.contains(leader))?;
                if self.with_room.len() >= majority {
                    return Some(Step::Relieve(leader));
                }
                self.futile += 1;
            }
            _ => return None,
        }

        // With `majority` futile answers, one node has answered twice, so the silent ones have had their turn.
        let is_hopeless = self.full.len() + majority > nodes || self.futile >= majority;
        Some(self.refusal.clone().filter(|_| is_hopeless).map_or(Step::AskNext, Step::Fail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{RegionId, ReplicaId};

    #[test]
    fn a_write_goes_on_only_if_a_majority_has_room() {
        let full = Error::Io { kind: IoKind::StorageFull, message: String::new() };
        let led_by = |node| Error::NotLeader { region: RegionId::META, hint: Some((ReplicaId(node), NodeId(node))) };
        let decision = |nodes: usize, answers: &[(u64, &Error)]| {
            let mut disks = FullDisks::default();
            let mut steps = answers.iter().filter_map(|(node, answer)| disks.record(NodeId(*node), answer, nodes));
            steps.find(|step| *step != Step::AskNext)
        };
        let fail = Some(Step::Fail(full.clone()));

        assert_eq!(decision(1, &[(1, &full)]), fail);
        assert_eq!(decision(3, &[(1, &full), (2, &led_by(1)), (3, &full)]), fail);
        assert_eq!(decision(3, &[(1, &full), (2, &led_by(1)), (3, &led_by(1))]), Some(Step::Relieve(NodeId(1))));
        assert_eq!(decision(3, &[(1, &full), (2, &led_by(3)), (2, &led_by(3))]), None, "only a follower is full");
        assert_eq!(decision(3, &[(1, &full), (2, &led_by(1)), (3, &Error::Stopped), (2, &led_by(1))]), fail);
    }
}
