//! The part `availability/readiness`: when `WAIT FOR CLUSTER` succeeds, the next node may stop. Pure.
//!
//! Each running node has opened its store. Each replica that the catalog gives it runs, has been reached by its leader,
//! and has applied what all its peers had applied when the statement began. The evidence is the nodes' events and the
//! frames that arrive at their ports. No node is asked.
//!
//! The statement sees each node at some moment, and this check sees it at the end. So a finding is excused if the node
//! has had a setback meanwhile. A recent fault of the node, or of its link to the statement's host, may also make it look
//! down. That never excuses the node that ran the statement.
//!
//! In an environment, only the node that ran the statement can fail the check.
//!
//! Does not check: `/health`, real processes, and the entry that gives a replica its vote, apart from the other entries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::RegionDef;
use engine::event::Event;
use engine::meta::MetaState;
use engine::options::Options;
use engine::types::{NodeId, RegionId, ReplicaId};

use super::availability::NAME;
use super::checks::{Checked, Checks, HELD};
use super::stalls::Part;
use super::{Context, Notice, Oracle, Promise, Violation, fail};
use crate::facts::Model;
use crate::outcome::account::Skip;

#[derive(Default)]
pub(crate) struct Readiness {
    nodes: BTreeMap<NodeId, Process>,
    /// When each replica has last won an election.
    elected: BTreeMap<ReplicaId, Duration>,
    /// The longest time for which a node may rely on an old beat, or on a connection to a peer's former process.
    memory: Duration,
    /// The run's usual disks or links can make any running node look down or sick.
    pub has_slow_machines: bool,
}

/// What is known of a node since its last start.
#[derive(Default)]
struct Process {
    is_simulated: bool,
    has_restarted: bool,
    is_up: bool,
    has_log: bool,
    /// When it last started or stopped, or stopped a replica.
    setback: Duration,
    /// When a beat or an append has last arrived.
    called: Option<Duration>,
    open: BTreeMap<ReplicaId, Opened>,
    /// The replicas that an operator has closed, and when each has served again.
    closed_until: BTreeMap<ReplicaId, Duration>,
}

#[derive(Default)]
struct Opened {
    /// An append or a snapshot has arrived for it.
    is_reached: bool,
    /// When it first acknowledged an append or won an election.
    serves_since: Option<Duration>,
}

/// A `WAIT FOR CLUSTER` that has begun.
pub(crate) struct Wait {
    began: Duration,
    /// The node that runs it. None: a client's frontend does.
    receiver: Option<NodeId>,
    catalog: BTreeMap<RegionId, RegionDef>,
    /// The last index that each replica had applied, and the replicas that led.
    applied: BTreeMap<ReplicaId, u64>,
    leaders: BTreeSet<ReplicaId>,
}

/// The run at the end of a [`Wait`].
pub(crate) struct Scene<'a> {
    pub model: &'a Model,
    pub meta: &'a MetaState,
    /// The nodes whose disks are nearly full, or have been full.
    pub crowded: BTreeSet<NodeId>,
    /// The nodes and links that a fault has hit since [`Readiness::remembers_from`].
    pub disturbed: BTreeSet<Part>,
}

/// The signature of a violation, and its evidence.
type Finding = (&'static str, String);

impl Wait {
    pub(crate) fn new(began: Duration, receiver: Option<NodeId>, model: &Model, meta: &MetaState) -> Wait {
        let replicas = meta.regions().flat_map(|def| def.replicas.keys());
        Wait {
            began,
            receiver,
            catalog: meta.regions().map(|def| (def.id, def.clone())).collect(),
            applied: replicas.filter_map(|id| Some((*id, model.replicas.get(*id).applied?.index))).collect(),
            leaders: meta.regions().filter_map(|def| Some(model.leaders.of(def.id)?.election.replica)).collect(),
        }
    }
}

impl Readiness {
    /// A node starts with these options.
    pub(crate) fn allow(&mut self, options: &Options) {
        let memory_ms =
            options.election_max_ms.saturating_add(options.rpc_timeout_ms).saturating_add(options.retry_max_ms);
        self.memory = self.memory.max(Duration::from_millis(memory_ms));
    }

    /// Nodes may still act on the faults from this time on.
    pub(crate) fn remembers_from(&self, wait: &Wait) -> Duration {
        wait.began.saturating_sub(self.memory)
    }

    /// A beat arrives at `node`, or an append for `replica`.
    pub(crate) fn record_call(&mut self, at: Duration, node: NodeId, replica: Option<ReplicaId>) {
        let process = self.nodes.entry(node).or_default();
        process.called = Some(at);
        if let Some(opened) = replica.and_then(|replica| process.open.get_mut(&replica)) {
            opened.is_reached = true;
        }
    }

    /// The checks of a wait that has succeeded: one for each running node, and one for each of its replicas.
    pub(crate) fn check(&self, wait: &Wait, scene: &Scene<'_>) -> Vec<Checked> {
        let mut checks = Vec::new();
        let members = scene.meta.nodes().into_iter().flatten();
        for (node, process) in members.filter_map(|node| self.nodes.get_key_value(node)).filter(|(_, it)| it.is_up) {
            let conclude = |finding: Option<Finding>, excuse: Option<Skip>| {
                let Some((signature, evidence)) = finding else { return HELD };
                match self.excuse_node(wait, scene, *node).or(excuse) {
                    Some(excuse) => Ok(Some(excuse)),
                    None => fail(NAME, signature, [format!("it began at {:.3} s", wait.began.as_secs_f64()), evidence]),
                }
            };
            let closed = (!process.has_log)
                .then(|| ("WAIT FOR CLUSTER succeeds beside a closed store", format!("{node} has not opened its log")));
            checks.push(conclude(closed, None));

            for def in scene.meta.regions() {
                let Some((&replica, _)) = def.replicas.iter().find(|(_, at)| *at == node) else { continue };
                let finding = self.examine(wait, scene.model, def, replica, *node);
                let excuse = finding.as_ref().and_then(|_| self.excuse_replica(wait, scene, def, replica));
                checks.push(conclude(finding, excuse));
            }
        }
        checks
    }

    /// Why the replica is not ready.
    fn examine(&self, wait: &Wait, model: &Model, def: &RegionDef, id: ReplicaId, node: NodeId) -> Option<Finding> {
        let region = model.region_name(def.id).unwrap_or_else(|| def.id.to_string());
        let found = |signature, what: &str| Some((signature, format!("replica {id} of {region} on {node} {what}")));
        let process = &self.nodes[&node];
        let Some(opened) = process.open.get(&id) else {
            return found("WAIT FOR CLUSTER succeeds before a replica runs", "is in the catalog, and is not open");
        };

        // A leader has all committed entries, and gets no appends. One from stored data goes on without an election.
        let may_lead = wait.leaders.contains(&id) || model.lacks_history && model.leaders.of(def.id).is_none();
        if may_lead || self.elected.get(&id).is_some_and(|at| *at >= wait.began) {
            return None;
        }
        const UNREACHED: &str = "WAIT FOR CLUSTER succeeds before a leader has reached a replica";
        if !opened.is_reached {
            return found(UNREACHED, "has had no append since it was opened");
        }
        if process.called.is_none_or(|at| at.saturating_add(self.memory) < wait.began) {
            return found(UNREACHED, "has had no recent beat");
        }

        // A peer that restarts has applied less than before.
        let peers = def.replicas.iter().filter(|(peer, _)| **peer != id);
        let steady = |node: &NodeId| self.nodes.get(node).is_some_and(|it| it.setback < wait.began);
        let goal = peers.map(|(peer, node)| wait.applied.get(peer).filter(|_| steady(node))).min().flatten()?;
        let applied = model.replicas.get(id).applied.map_or(0, |entry| entry.index);
        if applied < *goal {
            let what = format!("has applied index {applied}, and all its peers had applied {goal}");
            return found("WAIT FOR CLUSTER succeeds before a replica has caught up", &what);
        }
        None
    }

    /// Why the wait may have passed over the node, or have seen it in a better state.
    fn excuse_node(&self, wait: &Wait, scene: &Scene<'_>, node: NodeId) -> Option<Skip> {
        let process = &self.nodes[&node];
        if !process.is_simulated {
            Some(Skip::OtherMode)
        } else if process.setback > wait.began {
            Some(Skip::Overtaken)
        } else if wait.receiver == Some(node) {
            None
        } else if scene.crowded.contains(&node) {
            Some(Skip::NoRoom)
        } else if self.may_look_down(scene, node, wait.receiver) {
            Some(Skip::OtherFaults)
        } else {
            self.is_fresh(wait, process).then_some(Skip::Unavailable)
        }
    }

    /// Why the replica needs no proof.
    fn excuse_replica(&self, wait: &Wait, scene: &Scene<'_>, def: &RegionDef, id: ReplicaId) -> Option<Skip> {
        let closed_until = self.nodes[&def.replicas[&id]].closed_until.get(&id);
        if wait.catalog.get(&def.id) != Some(def) {
            Some(Skip::Overtaken)
        } else if closed_until.is_some_and(|until| *until >= wait.began) {
            Some(Skip::Closed)
        } else if def.replicas.iter().all(|replica| scene.meta.is_lost(replica)) {
            Some(Skip::BeyondRepair)
        } else {
            (2 * self.peers_gone(wait, scene, def, id) >= def.replicas.len()).then_some(Skip::ReliesOnSickNode)
        }
    }

    /// How many other replicas of the region may have looked gone at one moment of the wait.
    fn peers_gone(&self, wait: &Wait, scene: &Scene<'_>, def: &RegionDef, id: ReplicaId) -> usize {
        let has_served = |(peer, node): &(&ReplicaId, &NodeId)| {
            let Some(process) = self.nodes.get(*node) else { return false };
            let since = process.open.get(*peer).and_then(|opened| opened.serves_since);
            since.is_some_and(|since| since < wait.began)
                && !(process.has_restarted && self.is_fresh(wait, process))
                && !scene.meta.is_lost((peer, node))
        };
        let peers = def.replicas.iter().filter(|(peer, _)| **peer != id);
        let (serving, gone): (Vec<_>, Vec<_>) = peers.partition(has_served);
        let may_look_gone =
            |node: NodeId| scene.crowded.contains(&node) || self.may_look_down(scene, node, Some(def.replicas[&id]));
        let hidden = Vec::from_iter(serving.into_iter().filter(|(_, node)| may_look_gone(**node)));

        // Meta has answered, so its leader has seen most of its own nodes.
        let meta = wait.catalog.get(&RegionId::META).filter(|meta| scene.meta.regions().next() == Some(*meta));
        let has_meta = |node: NodeId| meta.is_some_and(|meta| meta.replicas.values().any(|at| *at == node));
        let with_meta = hidden.iter().filter(|(_, node)| has_meta(**node)).count();
        let minority = meta.map_or(0, |meta| (meta.replicas.len() - 1) / 2);
        gone.len() + (hidden.len() - with_meta) + with_meta.min(minority)
    }

    /// Whether a fault may have made `node` look down or sick to the node `asker`, or else to a client.
    fn may_look_down(&self, scene: &Scene<'_>, node: NodeId, asker: Option<NodeId>) -> bool {
        let is_client = |host: NodeId| self.nodes.get(&host).is_none_or(|process| !process.is_simulated);
        let is_asker = |host: NodeId| asker.map_or_else(|| is_client(host), |asker| asker == host);
        let hides = |part: &Part| match *part {
            Part::Node(sick) => sick == node || is_asker(sick),
            Part::Link(a, b) => a == node && is_asker(b) || b == node && is_asker(a),
            _ => true,
        };
        self.has_slow_machines || scene.disturbed.iter().any(hides)
    }

    /// Whether others may not yet know that the node runs.
    fn is_fresh(&self, wait: &Wait, process: &Process) -> bool {
        process.setback.saturating_add(self.memory) >= wait.began
    }

    fn record_service(&mut self, at: Duration, node: NodeId, replica: ReplicaId) {
        let process = self.nodes.entry(node).or_default();
        if let Some(opened) = process.open.get_mut(&replica) {
            opened.serves_since.get_or_insert(at);
            process.closed_until.entry(replica).and_modify(|until| *until = at.min(*until));
        }
    }
}

impl Process {
    fn stop(&mut self) {
        *self = Process { is_simulated: self.is_simulated, ..Process::default() };
    }
}

impl Oracle for Readiness {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, &Context { at, node, .. }: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let process = self.nodes.entry(node).or_default();
        match *event {
            Event::NodeStarted { .. } => (process.is_up, process.setback) = (true, at),
            Event::NodeStopped { .. } | Event::DrainFinished { .. } => process.stop(),
            Event::LogOpened { .. } => {
                // The store has failed, if it had replicas.
                if !std::mem::take(&mut process.open).is_empty() {
                    process.setback = at;
                }
                process.has_log = true;
            }
            Event::ReplicaOpened { replica, .. } => _ = process.open.insert(replica, Opened::default()),
            Event::ReplicaReopening { replica, .. }
            | Event::ReplicaClosed { replica, .. }
            | Event::ReplicaLost { replica, .. }
            | Event::ReplicaDropping { replica, .. } => {
                if process.open.remove(&replica).is_some() {
                    process.setback = at;
                }
                if matches!(event, Event::ReplicaClosed { .. }) {
                    process.closed_until.insert(replica, Duration::MAX);
                }
            }
            Event::SnapshotInstalled { replica, .. } => self.record_call(at, node, Some(replica)),
            Event::BecameLeader { replica, .. } => {
                self.elected.insert(replica, at);
                self.record_service(at, node, replica);
            }
            _ => {}
        }
        Ok(())
    }

    fn on_crash(&mut self, node: NodeId, _: bool) {
        self.nodes.entry(node).or_default().stop();
    }

    fn on_notice(&mut self, &Context { at, .. }: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::Started(node, _) => {
                let has_restarted = self.nodes.contains_key(&node);
                self.nodes.insert(node, Process { is_simulated: true, has_restarted, ..Process::default() });
            }
            Notice::Promised(node, replica, Promise::Entry { .. }) => self.record_service(at, node, replica),
            _ => {}
        }
        Ok(())
    }

    /// The hub counts the checks that [`Readiness::check`] returns.
    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        Checks::default()
    }
}
