//! The fault `hold`, and the record of the steps that meet a held activity.
//!
//! The engine has no hook for this. A hold recognizes an activity by its kind of message, or by the files of a replica
//! whose events show that it is at that work. So it may stop another operation on the same files instead.
//!
//! A delayed message also delays those after it on its connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::types::{NodeId, RegionId, ReplicaId};
use madsim::time::{sleep, timeout};
use tokio::sync::Notify;

use super::{Injection, Injector, replica_of};
use crate::disk::{Class, Effect, Op, Rule};
use crate::net::{Frame, FrameFate};
use crate::run::exposure::Payee;
use crate::run::hub::now;
use crate::scenario::build::named;
use crate::scenario::fault::requests::FrameKind;
use crate::scenario::fault::{Activity, Hold};
use crate::scenario::overlap::{Operation, Row};

/// How an activity is held.
enum Grip {
    /// One of these operations on this class of files stalls.
    Stall(Option<Class>, &'static [Op]),
    /// A request of these kinds, or its answer, is delayed with all that follows on its connection.
    Delay(&'static [&'static str]),
    /// A request of these kinds, or its answer, is lost, and so are its retries. Other requests overtake it.
    Lose(&'static [&'static str]),
    /// A broker delays an answer that has messages.
    Broker,
}

fn grip(activity: Activity) -> Grip {
    use Activity::*;
    match activity {
        Flush | Compaction | Install => Grip::Stall(None, &[Op::Create, Op::Sync, Op::SyncDir, Op::Rename]),
        Read | ViewPage | IndexChunk => Grip::Stall(Some(Class::Sst), &[Op::Read]),
        Commit => Grip::Stall(Some(Class::Log), &[Op::Sync]),
        Recovery => Grip::Stall(None, &Op::ALL),
        Write => Grip::Delay(&["write"]),
        Scan => Grip::Delay(&["scan", "moment"]),
        Batch => Grip::Delay(&["absorb"]),
        ViewFlush => Grip::Delay(&["legs"]),
        Election => Grip::Delay(&["vote"]),
        Snapshot => Grip::Delay(&["snapshot"]),
        Repair => Grip::Delay(&["lend", "lent_piece"]),
        Delivery => Grip::Delay(&["feed"]),
        Attach => Grip::Lose(&["view", "greet"]),
        Create => Grip::Lose(&["create_replica", "init_group"]),
        Drop => Grip::Lose(&["view", "drop_replica"]),
        Alter => Grip::Lose(&["alter"]),
        Truncate => Grip::Lose(&["truncate"]),
        Move => Grip::Lose(&["create_replica", "add_learner", "snapshot", "change_members", "drop_replica"]),
        Replication => Grip::Lose(&["append", "snapshot"]),
        Fetch => Grip::Broker,
    }
}

/// What counts its own operations or messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Files(NodeId, Option<ReplicaId>),
    Link { caller: NodeId, callee: NodeId },
    Brokers,
}

/// A hold that was injected.
pub(super) struct Holding {
    hold: Hold,
    payee: Payee,
    nodes: Vec<NodeId>,
    /// Nothing more is held from this time on. The first catch sets it to its own end.
    until: Duration,
    counts: BTreeMap<Place, u64>,
    /// The node of each catch, with its incarnation. None: a broker.
    catches: Vec<Option<(NodeId, u64)>>,
    caught: Arc<Notify>,
}

impl Injector {
    /// Returns when the activity is held, or when it has not come in time.
    pub(super) async fn hold(&self, injection: &Injection, hold: &Hold) -> bool {
        let nodes = match &hold.node {
            Some(target) => self.resolve(&injection.name, target, injection.it),
            None => self.cluster.ids(),
        };
        let caught = Arc::new(Notify::new());
        let number = self.shared().holds.len();
        self.shared().holds.push(Holding {
            hold: hold.clone(),
            payee: self.payee(&injection.label),
            nodes: nodes.clone(),
            until: now() + hold.within.duration(),
            counts: BTreeMap::new(),
            catches: Vec::new(),
            caught: caught.clone(),
        });

        let lasts = hold.lasts.duration();
        match grip(hold.activity) {
            Grip::Stall(class, ops) => {
                let effect = Effect::Stall(Some(lasts));
                let rule = Rule { class, ops: ops.to_vec(), nth: 1, times: u64::MAX - 1, effect };
                nodes.iter().for_each(|node| self.hold_files(number, hold, *node, rule.clone()));
            }
            Grip::Broker => {
                let Some(kafka) = self.cluster.kafka() else { return false };
                let injector = self.clone();
                kafka.delay_fetches(Arc::new(move || injector.is_caught(number, Place::Brokers).then_some(lasts)));
            }
            Grip::Delay(_) | Grip::Lose(_) => self.hub.state().story.answers_are_lost(),
        }

        let is_held = timeout(hold.within.duration(), caught.notified()).await.is_ok();
        let victims = Vec::from_iter(self.shared().holds[number].catches.iter().flatten().map(|(node, _)| *node));
        self.add_victims(&victims);
        is_held
    }

    fn hold_files(&self, number: usize, hold: &Hold, node: NodeId, rule: Rule) {
        let injector = self.clone();
        let activity = hold.activity;
        let guard = move |path: &str| {
            let replica = replica_of(path);
            injector.is_at_work(activity, node, replica) && injector.is_caught(number, Place::Files(node, replica))
        };
        let disk = self.cluster.disk(node).clone();
        let armed = disk.arm_guarded(rule, Arc::new(guard));
        let longest = hold.within.duration() + hold.lasts.duration();
        madsim::task::spawn(async move {
            sleep(longest).await;
            disk.disarm(armed);
        });
    }

    /// Whether an operation on the files of `replica` belongs to the activity. The log has no replica.
    fn is_at_work(&self, activity: Activity, node: NodeId, replica: Option<ReplicaId>) -> bool {
        let Some(replica) = replica else { return activity == Activity::Commit };
        let state = self.hub.state();
        let region = state.region_of(replica);
        let led = region.filter(|region| state.leader(*region) == Some(node));
        match activity {
            _ if region == Some(RegionId::META) => false,
            Activity::Read => led.is_some(),
            Activity::ViewPage => led.is_some_and(|region| state.oracles.fills.is_read(region)),
            Activity::IndexChunk => led.is_some_and(|region| state.relations().gets_an_index(region)),
            _ => self.history.activity(|work| work.includes(activity, node, replica)),
        }
    }

    /// The fate of a frame that a hold catches.
    pub(super) fn held_fate(&self, frame: &Frame, caller: NodeId, callee: NodeId) -> Option<FrameFate> {
        let holds = self.shared().holds.len();
        (0..holds).find_map(|number| {
            let (kinds, fate) = {
                let shared = self.shared();
                let Holding { hold, nodes, .. } = &shared.holds[number];
                match grip(hold.activity) {
                    _ if !nodes.contains(&callee) => return None,
                    Grip::Delay(kinds) => (kinds, FrameFate::Delay(hold.lasts.duration())),
                    Grip::Lose(kinds) => (kinds, FrameFate::Cut),
                    Grip::Stall(..) | Grip::Broker => return None,
                }
            };
            let is_meant = kinds.iter().any(|word| named::<FrameKind>(word).covers(frame.kind));
            (is_meant && self.is_caught(number, Place::Link { caller, callee })).then_some(fate)
        })
    }

    /// Counts an operation or a message of the activity. Returns whether it is held.
    fn is_caught(&self, number: usize, place: Place) -> bool {
        let process = match place {
            Place::Files(node, _) | Place::Link { callee: node, .. } => {
                Some((node, self.cluster.disk(node).incarnation()))
            }
            Place::Brokers => None,
        };
        let mut shared = self.shared();
        if shared.calm || now() >= shared.holds[number].until {
            return false;
        }
        let holding = &mut shared.holds[number];
        let is_in_flight = |kind| self.history.activity(|work| work.commands_in_flight().contains(&kind));
        if !holding.hold.command.is_none_or(is_in_flight) {
            return false;
        }
        let count = holding.counts.entry(place).or_default();
        *count += 1;
        if *count != holding.hold.nth {
            return *count > holding.hold.nth && matches!(grip(holding.hold.activity), Grip::Lose(_));
        }

        if holding.catches.is_empty() {
            holding.until = now() + holding.hold.lasts.duration();
            holding.caught.notify_one();
        }
        holding.catches.push(process);
        let payee = holding.payee.clone();
        drop(shared);
        self.pay(&payee, 1);
        true
    }

    /// The activities that are held now, and the commands in flight. The death of a process ends its activities.
    pub(in crate::run) fn open_rows(&self) -> Vec<Row> {
        let commands = self.history.activity(|work| work.commands_in_flight());
        let is_alive = |catch: &Option<(NodeId, u64)>| {
            catch.is_none_or(|(node, incarnation)| self.cluster.disk(node).incarnation() == incarnation)
        };
        let shared = self.shared();
        let open = shared.holds.iter().filter(|one| now() < one.until && one.catches.iter().any(is_alive));
        open.map(|holding| Row::Held(holding.hold.activity)).chain(commands.into_iter().map(Row::Command)).collect()
    }

    /// Records that a step has run its operation from `since` until now.
    pub(in crate::run) fn operated(&self, operation: Option<Operation>, since: Duration) {
        if let Some(operation) = operation {
            self.history.pairs(|pairs| pairs.add_operation(operation, since..=now()));
        }
    }

    /// Records the faults that have met work and an operation so far.
    pub(in crate::run) fn count_pairs(&self) {
        for (cell, label) in self.history.pairs(|pairs| pairs.cells()) {
            if self.verdict_on(&label).is_ok() {
                self.history.add_overlap(cell);
            }
        }
    }

    /// Records that an intrusion has met the rows.
    pub(in crate::run) fn intruded(&self, rows: Vec<Row>, name: &str) {
        for row in rows {
            if row.columns().any(|column| column == name) {
                self.history.add_overlap(row.cell(name));
            }
        }
    }
}
