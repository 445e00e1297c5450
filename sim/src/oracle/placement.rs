//! Replicas are where the operators' statements want them. These are checks of the oracle `replicas`.
//!
//! * A node leaves only after `ADMIN REMOVE NODE`, and not after a later `ADMIN KEEP NODE`.
//! * No replica in the catalog is on a node that has left, and no node has two replicas of a region.
//! * When meta has no change left, each node that was to leave has left, and each table has the count that was set.
//!
//! The calm checks that the changes end, and that each group's voters are those of the catalog.
//!
//! Does not check: how even a rebalancing leaves the nodes.

use std::collections::{BTreeMap, BTreeSet};

use engine::meta::{Command, MetaState, Outcome, StatementId};
use engine::protocol::cluster::ClusterChange;
use engine::types::{NodeId, TableId};

use super::checks::Checks;
use super::evidence::list;
use super::replicas::NAME;
use super::{Context, Notice, Oracle, Violation, fail};
use crate::facts::Model;

#[derive(Default)]
pub(crate) struct Placement {
    pub checks: Checks,
    /// A resent statement gets its answer again, and changes nothing.
    applied: BTreeSet<StatementId>,
    counts: BTreeMap<TableId, usize>,
    nodes: BTreeSet<NodeId>,
    leaving: BTreeSet<NodeId>,
}

impl Placement {
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.leaving.contains(&node) && !self.nodes.contains(&node)
    }

    fn record(&mut self, change: &ClusterChange, meta: &MetaState) {
        match change {
            ClusterChange::SetReplicas { name, count, .. } => {
                let stages = meta.tables().filter(|table| table.public_name() == name.as_str());
                self.counts.extend(stages.map(|table| (table.id, *count as usize)));
            }
            ClusterChange::RemoveNode(node) | ClusterChange::RemoveStoppedNode { node, .. } => {
                _ = self.leaving.insert(*node)
            }
            ClusterChange::KeepNode(node) => _ = self.leaving.remove(node),
            _ => {}
        }
    }

    fn check(&mut self, meta: &MetaState) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.nodes, meta.nodes().cloned().unwrap_or_default());
        if let Some(node) = before.difference(&self.nodes).find(|node| !self.leaving.contains(node)) {
            return fail(NAME, "a node is removed, and no statement asks for that", [format!("{node} has left")]);
        }

        let is_done = !meta.is_reshaping();
        let unfinished = |what: String| fail(NAME, "a change of the cluster ends before its goal", [what]);
        if let Some(node) = self.leaving.intersection(&self.nodes).next().filter(|_| is_done) {
            return unfinished(format!("{node} is still in the cluster"));
        }
        for region in meta.regions() {
            let count = region.replicas.len();
            if self.nodes.iter().filter(|node| region.replicas.values().any(|at| at == *node)).count() != count {
                let replicas = list(region.replicas.iter().map(|(replica, node)| format!("{replica} on {node}")));
                let found = format!("region {} has {replicas}, and the nodes are {}", region.id, list(&self.nodes));
                return fail(NAME, "a replica is on a removed node, or shares its node", [found]);
            }
            if let Some(wanted) = self.counts.get(&region.id.table()).filter(|wanted| is_done && **wanted != count) {
                return unfinished(format!("region {}: expected {wanted} replicas, found {count}", region.id));
            }
        }
        Ok(())
    }
}

impl Oracle for Placement {
    fn name(&self) -> &'static str {
        NAME
    }

    fn needs_history(&self) -> bool {
        true
    }

    fn on_notice(&mut self, _: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        let Notice::MetaApplied(command, outcome, meta) = notice else { return Ok(()) };
        if let (Command::ChangeCluster { change, request }, Outcome::Decided(Ok(_))) = (command, outcome)
            && self.applied.insert(*request)
        {
            self.record(change, meta);
        }
        let checked = self.check(meta);
        self.checks.report(NAME, checked)
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}
