//! Replicas are where the operators' statements want them. These are checks of the oracle `replicas`.
//!
//! * A node leaves only after `ADMIN REMOVE NODE`, and not after a later `ADMIN KEEP NODE`.
//! * No replica in the catalog is on a node that has left, and no node has two replicas of a region.
//! * A new table has the count that its statement asks for: by default three replicas, or one on each node. A refill
//!   keeps the count of its view. A default count grows to three with the third node.
//! * When meta has no change left, each node that was to leave has left, and each table has the count that it was
//!   created with or that was set. Meta has three replicas in a cluster of three nodes or more.
//!
//! The calm checks that the changes end, and that each group's voters are those of the catalog.
//!
//! Does not check: how even a rebalancing leaves the nodes.

use std::collections::{BTreeMap, BTreeSet};

use engine::catalog::CreateTable;
use engine::meta::{Command, MetaState, Outcome, StatementId};
use engine::protocol::cluster::ClusterChange;
use engine::types::{NodeId, RegionId, TableId};

use super::checks::Checks;
use super::evidence::list;
use super::replicas::NAME;
use super::{Context, Notice, Oracle, Violation, fail};
use crate::facts::Model;

/// The replicas of a table whose statement names no count, and the fewest of meta.
const USUAL_COUNT: usize = 3;

/// The replicas that a statement has asked for.
#[derive(Clone, Copy)]
struct Count {
    replicas: usize,
    is_default: bool,
}

#[derive(Default)]
pub(crate) struct Placement {
    pub checks: Checks,
    /// A resent statement gets its answer again, and changes nothing.
    applied: BTreeSet<StatementId>,
    counts: BTreeMap<TableId, Count>,
    /// The count that each statement asks for that creates a table.
    requested: BTreeMap<StatementId, Count>,
    /// The table that each name had after the last entry.
    named: BTreeMap<String, TableId>,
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
                self.counts
                    .extend(stages.map(|table| (table.id, Count { replicas: *count as usize, is_default: false })));
            }
            ClusterChange::RemoveNode(node) | ClusterChange::RemoveStoppedNode { node, .. } => {
                _ = self.leaving.insert(*node)
            }
            ClusterChange::KeepNode(node) => _ = self.leaving.remove(node),
            _ => {}
        }
    }

    /// Notes the count that a new statement asks for, and gives it to the tables that the statement is creating.
    fn record_creations(&mut self, command: &Command, meta: &MetaState) {
        let usual = self.nodes.difference(&self.leaving).count().min(USUAL_COUNT);
        let of_new = |table: &CreateTable| {
            Some(Count {
                replicas: table.replicas.map_or(usual, |count| count as usize),
                is_default: table.replicas.is_none(),
            })
        };
        let of_old = |name: &str| self.counts.get(self.named.get(name)?).copied();
        let asked = match command {
            Command::StartCreate { table, request } => Some(*request).zip(of_new(table)),
            Command::StartRefill { name, request } => Some(*request).zip(of_old(name)),
            Command::StartRedefine { table, request, .. } | Command::StartRepartition { table, request, .. } => {
                Some(*request).zip(of_old(&table.name))
            }
            Command::ChangeCluster { change: ClusterChange::AddSuccessor { of, table }, request } => {
                Some(*request).zip(if of.is_some() { of_old(&table.name) } else { of_new(table) })
            }
            _ => None,
        };

        // A view stops growing when a replacement names a count.
        if let Command::ChangeCluster { change: ClusterChange::AddSuccessor { of: None, table }, .. } = command
            && table.replicas.is_some()
        {
            self.counts.retain(|id, count| {
                let is_its_stage = meta.table_by_id(*id).is_some_and(|def| def.public_name() == table.name);
                !(is_its_stage && count.is_default && count.replicas < USUAL_COUNT)
            });
        }

        for procedure in meta.procedures().filter(|procedure| procedure.state.is_creating()) {
            let Some(request) = procedure.request else { continue };
            if let Some((_, count)) = asked.filter(|(asker, _)| *asker == request) {
                self.requested.entry(request).or_insert(count);
            }
            if let Some(count) = self.requested.get(&request) {
                self.counts.entry(procedure.subject.id()).or_insert(*count);
            }
        }
        let served = meta.tables().filter(|table| !meta.is_successor(table.id));
        self.named = served.map(|table| (table.name.clone(), table.id)).collect();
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
            let wanted = match region.id {
                RegionId::META => (self.nodes.len() >= USUAL_COUNT).then_some(count.max(USUAL_COUNT)),
                id => self.counts.get(&id.table()).map(|asked| match (asked.is_default, self.nodes.len()) {
                    (true, USUAL_COUNT..) => USUAL_COUNT,
                    // It may have begun to grow before a node was removed.
                    (true, nodes) => nodes.min(asked.replicas.max(count)),
                    (false, nodes) => nodes.min(asked.replicas),
                }),
            };
            if let Some(wanted) = wanted.filter(|wanted| is_done && *wanted != count) {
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
        // A catalog that has lost entries takes its counts from the regions that it finds.
        if matches!(notice, Notice::EntriesLost(rewind) if rewind.region == RegionId::META) {
            self.counts.clear();
            self.requested.clear();
        }
        let Notice::MetaApplied(command, outcome, meta) = notice else { return Ok(()) };
        self.record_creations(command, meta);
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
