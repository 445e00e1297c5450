//! Injects faults. Every injection passes [`Injector::begin`], which records it and decides whether it is muted.
//!
//! | module | job |
//! |---|---|
//! | `schedule`, `firings`, `hooks` | when a fault is injected: by a step, a rule or a storm, or at an exact point |
//! | `awaited`, `held_pages` | when a `progress` rule has taken effect, and how its fill waits for that |
//! | `images` | power losses of copies of a disk, which the cluster does not notice |
//! | `reads` | reads of a new leader, of the old one, and of an index that has just been filled |
//! | `targets`, `roles` | which nodes it hits, and which can play a role now |
//! | `apply` | what each kind does, with `processes`, `statements`, `stops`, `transfers`, `links`, `disks`, `holds`, `members`, `wear` and `wipes` |
//! | `conditions` | which faults are in effect, for the check of progress |
//! | `accounts`, `ends`, `fills`, `history`, `pairs` | what it did, for the report |

mod accounts;
mod activity;
mod apply;
mod awaited;
mod conditions;
mod disks;
mod endings;
mod ends;
mod fills;
mod firings;
mod held_pages;
mod history;
mod holds;
mod hooks;
mod images;
mod in_flight;
mod links;
mod log_end;
mod majority;
mod members;
mod messages;
mod pairs;
mod processes;
mod reads;
mod roles;
mod schedule;
mod statements;
mod stops;
mod targets;
mod transfers;
mod wear;
mod wipes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::types::{NodeId, RegionId, ReplicaId};
use madsim::task::JoinHandle;
use tokio::sync::mpsc;

use super::branch::Branches;
use super::clients::Clients;
use super::hub::pending::Control;
use super::hub::{Firing, Hub, It, now};
use super::steps::Failed;
use crate::oracle::truth::replica_of;
use crate::outcome::injected::{InjectedFault, Source};
use crate::outcome::report::Effect as Did;
use crate::plan::PlannedFault;
use crate::run::cluster::{Cluster, Still};
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::{End, Meets, Role};
use accounts::{Account, Miss};
use disks::Reach;
pub(super) use endings::Outage;
pub(super) use ends::WAIT_FOR_IT;
pub(crate) use history::History;
pub(crate) use hooks::Listener;
use hooks::{Aim, Deferred};
use links::{Cut, Placed};
pub(super) use majority::Lag;
pub(super) use roles::Seek;

/// The fault injector of one run. Clones share the faults that are in effect.
#[derive(Clone)]
pub(crate) struct Injector {
    cluster: Cluster,
    clients: Clients,
    hub: Hub,
    branches: Branches,
    history: History,
    /// The index in `history` of the injection that this clone works on.
    current: Option<usize>,
    /// What that injection needs of the nodes that its roles name.
    seek: Seek,
    shared: Arc<Mutex<Shared>>,
    deferred: mpsc::UnboundedSender<Deferred>,
}

#[derive(Default)]
struct Shared {
    /// The nodes that were hit as leaders, in order, each with the name of the injection.
    old_leaders: Vec<(String, NodeId)>,
    /// Those that no fault has named otherwise since.
    hit_as_leader: BTreeSet<NodeId>,
    /// The last leader of each region that accepted a transfer, and when it did.
    transfers: BTreeMap<RegionId, (NodeId, Duration)>,
    obstacles: BTreeMap<u64, Placed>,
    last_obstacle: u64,
    /// The obstacles between nodes and brokers.
    broker_obstacles: Vec<u64>,
    crowdings: BTreeMap<NodeId, Vec<wear::Crowding>>,
    cuts: Vec<Cut>,
    in_flight: in_flight::InFlight,
    holds: Vec<holds::Holding>,
    aims: BTreeMap<NodeId, Vec<Aim>>,
    /// Set if the scenario has `image_percent`.
    sampler: Option<images::Sampler>,
    /// How often each name was drawn for.
    draws: BTreeMap<String, u64>,
    /// The power losses of each node so far, muted ones included. The number names the draws of what a loss tears.
    power_losses: BTreeMap<NodeId, u64>,
    /// Nodes that only a `restart` starts again. The end of another fault does not.
    kept_down: BTreeSet<NodeId>,
    /// Nodes that would be in `kept_down` but for a mute. Their `restart` must not crash them.
    spared: BTreeSet<NodeId>,
    /// The replicas that have lost their files or their log, by node.
    wiped: BTreeMap<NodeId, BTreeSet<ReplicaId>>,
    /// The nodes that are being killed for a wipe of their disks. No other fault may count on their replicas.
    wiping: BTreeSet<NodeId>,
    /// The node, the path and the offset of each flipped bit that the calm restores.
    corrupted_small_files: Vec<(NodeId, String, u64)>,
    /// The statements that rules and branches have sent.
    statements: Vec<JoinHandle<Result<(), Failed>>>,
    /// No fault is injected any more.
    calm: bool,
    effects: BTreeMap<Did, u64>,
    accounts: BTreeMap<String, Account>,
    /// What went amiss with an injection, by its index in the history.
    misses: BTreeMap<usize, Miss>,
    ends: ends::Ends,
    surveyed: conditions::Surveyed,
    /// The labels of the faults that were muted.
    muted: BTreeSet<String>,
}

/// A fault to inject now.
struct Injection {
    source: Source,
    /// Names its draws.
    name: String,
    /// Names its account.
    label: String,
    reach: Reach,
    fault: Fault,
    it: It,
    /// It is one of a list of steps, and not a lone fault.
    is_step: bool,
}

/// The result of an injection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Injected {
    Hit,
    NoTarget,
    Muted,
}

impl Injected {
    /// The line for the story.
    fn words(self, fault: &Fault) -> String {
        match self {
            Injected::Hit => fault.to_string(),
            Injected::NoTarget => format!("{fault}: no target"),
            Injected::Muted => format!("{fault}: muted"),
        }
    }
}

/// The name of a rule's client, and of the account of its lone fault.
pub(crate) fn rule_label(rule: &str) -> String {
    format!("the rule \"{rule}\"")
}

impl Injection {
    fn new(source: Source, name: &str, label: String, fault: &Fault, it: It) -> Injection {
        let (name, reach, fault) = (name.to_string(), Reach::Everything, fault.clone());
        Injection { source, name, label, reach, fault, it, is_step: false }
    }

    fn of_step(line: u32, fault: &Fault) -> Injection {
        let label = step_label(line, fault);
        Injection { is_step: true, ..Injection::new(Source::Step(line), "step", label, fault, It::default()) }
    }

    /// The fault of the rule's step on `line`.
    fn of_rule(fired: &Firing, line: u32, fault: &Fault) -> Injection {
        let (source, is_step) = (Source::Rule(fired.rule.clone()), fired.is_script());
        let label = if is_step { step_label(line, fault) } else { rule_label(&fired.rule) };
        Injection { is_step, ..Injection::new(source, &fired.rule, label, fault, fired.it) }
    }

    fn of_storm(planned: &PlannedFault) -> Injection {
        let (source, label) = (Source::Storm(planned.name.clone()), planned.label().to_string());
        let reach = if planned.repairable { Reach::Repairable } else { Reach::Detectable };
        Injection { reach, ..Injection::new(source, &planned.name, label, &planned.fault, It::default()) }
    }

    fn of_branch(number: usize, fault: &Fault, it: It) -> Injection {
        let name = Source::Branch(number).to_string();
        Injection::new(Source::Branch(number), &name, name.clone(), fault, it)
    }

    /// A `restart` disrupts only if its node runs, which is known when it is applied.
    fn always_disrupts(&self) -> bool {
        self.fault.properties().role == Role::Disruption
    }
}

impl Injector {
    /// Starts to inject faults into `cluster`, whose nodes report to `listener`.
    pub(crate) fn new(cluster: Cluster, clients: Clients, listener: &Listener, branches: Branches) -> Injector {
        let (deferred, pending) = mpsc::unbounded_channel();
        let (hub, history) = (listener.hub.clone(), listener.history.clone());
        hub.state().rules.pending.control = if cluster.real().is_some() { Control::Order } else { Control::Hold };
        let (shared, seek) = (Arc::default(), Seek::Able);
        let injector = Injector { cluster, clients, hub, branches, history, current: None, seek, shared, deferred };
        injector.install_hooks(listener);
        madsim::task::spawn(injector.clone().run_deferred(pending));
        madsim::task::spawn(injector.clone().supervise());
        injector
    }

    /// From now on, checks copies of the disks before some of their fsyncs. `percent` is the scenario's `image_percent`.
    pub(crate) fn sample_disks(&self, percent: u64) {
        self.shared().sampler = Some(images::Sampler::new(percent, self.hub.draws().seed()));
        self.cluster.ids().into_iter().for_each(|node| self.watch(node));
    }

    async fn inject(&self, injection: &Injection) -> Injected {
        let injector = match self.begin(injection) {
            Ok(injector) => injector,
            Err(skipped) => return skipped,
        };
        let rows = self.open_rows();
        let hit = injector.apply(injection).await;
        if hit {
            self.intruded(rows, crate::scenario::overlap::column_of(&injection.fault));
        }
        injector.end(injection, hit);
        if hit { Injected::Hit } else { Injected::NoTarget }
    }

    /// Records the injection and returns an injector that works on it, or the reason why it is skipped.
    fn begin(&self, injection: &Injection) -> Result<Injector, Injected> {
        if self.shared().calm {
            return Err(Injected::NoTarget);
        }
        let (index, nth) = self.history.begin(injection, self.hub.trace().events());
        let injector = self.working_on(Some(index)).seeking(injection.seek());
        let source = &injection.source;
        if self.branches.mutes(source, nth) || injection.always_disrupts() && self.branches.has_muted(source) {
            injector.mute(injection);
            return Err(Injected::Muted);
        }
        self.open_account(injection, index);
        Ok(injector)
    }

    fn end(&self, injection: &Injection, hit: bool) {
        let Injection { name, fault, .. } = injection;
        // A clean stop is over by now, and has recorded its own time.
        if hit && !matches!(fault, Fault::Stop(_) | Fault::RollingRestart(_)) {
            self.follow_end(injection);
            self.await_consequences(injection);
            self.report_timing(injection);
            self.history.pairs(|pairs| pairs.add_fault(now(), &injection.label, fault));
        }
        let missed = if hit { "" } else { ": no target" };
        self.hub.note_as(
            "fault",
            &format!("fault {name}: {fault}{missed}"),
            &format!("fault {name}: {}{missed}", fault.plain()),
        );
        if fault.properties().meets.is_only_delayed() {
            self.hub.state().oracles.sinks.discount_fault();
        }
        let (events, is_needless) = (self.hub.trace().events(), self.is_needless());
        self.record(|record| {
            record.hit = hit && !record.muted && !is_needless;
            if record.events_after == record.events_before {
                record.events_after = events;
            }
        });
    }

    /// Uses up the draws of a muted fault, so that later faults keep their victims and tear the same writes.
    fn mute(&self, injection: &Injection) {
        let Injection { name, label, fault, it, .. } = injection;
        self.record(|record| record.muted = true);
        let victims: Vec<NodeId> = match fault {
            Fault::TransferLeader { region, to, .. } => {
                if let Ok(handover) = self.handover(injection, region, to.as_ref()) {
                    self.hit_leader(name, handover.leader);
                }
                Vec::new()
            }
            _ => fault.targets().into_iter().flat_map(|target| self.nodes(name, target, *it)).collect(),
        };
        if matches!(fault, Fault::Corrupt(_)) {
            victims.iter().for_each(|node| _ = self.draw(name, wear::FILE_DRAW, &[node]));
        }
        for node in victims.into_iter().filter(|node| self.cluster.is_up(*node)) {
            if fault.properties().cuts_power() {
                self.name_power_loss(node);
            }
            if fault.properties().awaits == Some(End::Restart) {
                self.shared().spared.insert(node);
            }
        }
        self.shared().muted.insert(label.clone());
        self.hub.note_as("muted", &format!("muted {name}: {fault}"), &format!("muted {name}: {}", fault.plain()));
    }

    /// Whether a muted fault was aimed at the node. A step that waits for the node to go down would wait in vain.
    pub(crate) fn has_spared(&self, node: NodeId) -> bool {
        self.history.has_spared(node)
    }

    /// Whether a node is down or paused, or a link has a fault.
    pub(super) fn has_outage(&self) -> bool {
        let is_away = |node: NodeId| !self.cluster.is_up(node) || self.cluster.is_paused(node);
        self.cluster.members().into_iter().any(is_away) || !self.shared().obstacles.is_empty()
    }

    fn working_on(&self, current: Option<usize>) -> Injector {
        Injector { current, ..self.clone() }
    }

    /// Reads or changes the record of the current injection, if there is one.
    fn record<T>(&self, change: impl FnOnce(&mut InjectedFault) -> T) -> Option<T> {
        self.current.map(|index| self.history.with(index, change))
    }

    /// Lifts all faults and starts every node. No fault is injected after this.
    pub(crate) fn calm(&self) {
        self.calm_except(&[]);
    }

    /// Injects no further fault, and lifts those of messages, brokers and CPUs. Nodes, links and disks stay as they are.
    pub(in crate::run) fn freeze(&self) {
        self.cut_short(|meets| matches!(meets, Meets::Message | Meets::Row | Meets::BrokerRequest | Meets::SinkBatch));
        {
            let mut shared = self.shared();
            shared.calm = true;
            shared.cuts.clear();
            shared.aims.clear();
        }
        self.end_drains();
        self.cluster.tap().clear();
        self.cluster.cpus().calm();
        self.cluster.kafka().into_iter().for_each(|kafka| kafka.calm());
        self.hub.set_executor(None);

        let obstacles = std::mem::take(&mut self.shared().broker_obstacles);
        obstacles.into_iter().for_each(|number| self.lift(number));
        self.cluster.exposure().close(now(), |it| matches!(it.meets, Meets::Row | Meets::BrokerRequest));
    }

    /// As [`Injector::calm`], but the nodes in `down` are not started.
    fn calm_except(&self, down: &[NodeId]) {
        self.cut_short(|_| true);
        self.history.pairs(|pairs| pairs.calm(now()));
        let placed: Vec<u64> = self.shared().obstacles.keys().copied().collect();
        placed.into_iter().for_each(|number| self.lift(number));
        self.cluster.net().calm();
        self.freeze();
        self.cluster.exposure().close(now(), |_| true);
        self.restore_small_files();
        for node in self.cluster.ids() {
            self.cluster.disk(node).calm();
            self.watch_reads(node);
            self.uncrowd(node, |_| true);
            self.cluster.clock(node).correct();
            self.cluster.resume(node, Still::Paused);
            self.cluster.resume(node, Still::Slow);
            if !down.contains(&node) && !self.cluster.replace_disk(node) {
                self.cluster.boot(node);
            }
        }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The name of the account of a step's fault. One line may have several steps.
pub(super) fn step_label(line: u32, fault: &Fault) -> String {
    format!("the step of line {line} ({fault})")
}
