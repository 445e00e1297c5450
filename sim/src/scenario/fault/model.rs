//! `Fault`, with every verb and its properties and wording.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use super::network::MessageFault;
use super::producers::ProducerFault;
use super::properties::{End, Kill, Loss, Meets, Outage, Properties, Role, dies, erases, hits, stops};
use super::requests::FrameKind;
use super::wear::{Corrupt, Crowd, SlowCpu};
use super::{Cutoff, Death, Direction, DiskFault, Hold, Side, SlowLink, Stay};
use crate::scenario::kafka::BrokerFault;
use crate::scenario::period::{Offset, Period};
use crate::scenario::target::{Region, Regions, Target};

/// One fault, or its end. Its targets are resolved when it is injected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The machine loses power: what was not synced may be gone, peers hear nothing.
    PowerLoss(Death),
    /// The process dies, the machine stays: the page cache stays, peers see closed connections.
    Crash(Death),
    /// Starts nodes that are down; kills those that run first (a crash).
    Restart(Target),
    /// Stops nodes where they are, without killing them.
    Pause(Stay),
    /// Lets paused nodes go on.
    Resume(Target),
    /// Makes nodes slow: they stand still for a part of the time, in short pieces.
    Slow {
        /// The nodes.
        target: Target,
        /// The share of the time that they are paused.
        percent: u64,
        /// For how long; none: until the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Kills processes again and again, each time soon after they were started.
    CrashLoop {
        /// The nodes.
        target: Target,
        /// The number of crashes.
        times: u64,
        /// The time from each start to the next crash.
        every: Period,
    },
    /// Machines lose power and their disks. With `restart_after` they get new disks and rejoin the cluster.
    /// Otherwise they are gone for good, and stop if they are started.
    Wipe(Death),
    /// Machines lose power and the files of one replica: of the target's region, or else of a random one.
    WipeReplica(Death),
    /// Machines lose power and their log.
    WipeLog(Death),
    /// Machines lose power and acknowledged entries at the end of their log, as far as a correct engine survives that.
    LoseLogEnd(Death),
    /// Asks a leader to hand over.
    TransferLeader {
        /// Of this region; of several, one that is drawn.
        region: Regions,
        /// To the replica on this node; none: a follower, drawn.
        to: Option<Target>,
        /// Leadership is asked to come back so long after.
        back_after: Option<Period>,
    },
    /// Cuts nodes off from all others.
    Isolate(Cutoff),
    /// Cuts nodes off until they need a snapshot: until the log of a leader begins behind what they have.
    Starve(Stay),
    /// Cuts two groups of nodes off from each other.
    Partition {
        /// One side.
        from: Vec<Target>,
        /// The other side.
        to: Vec<Target>,
        /// `out`: only what `from` sends is held; `in`: only what it should get.
        direction: Direction,
        /// It ends after this time, but not before it has held a message. None: at `heal` or at the calm.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Makes links slow, narrow or lossy.
    Link(SlowLink),
    /// Holds what is sent between nodes, and lets all of it through at once in the end.
    Clog {
        /// One end of the links.
        target: Target,
        /// The other end. None: all nodes and clients.
        to: Option<Target>,
        /// What is held, as the target sees it.
        direction: Direction,
        /// For how long, and until it has held something; none: until `heal` or the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Resets connections: both ends see the reset, and the bytes in flight are lost.
    Reset {
        /// The nodes.
        target: Target,
        /// The other end. None: all nodes and clients.
        to: Option<Target>,
    },
    /// Lets nodes forget their connections: the other ends are not told, and what they send is not answered.
    HalfOpen {
        /// The nodes that forget.
        target: Target,
        /// The other end. None: all nodes and clients.
        to: Option<Target>,
    },
    /// Ends all partitions and clogs, and makes all links what they usually are.
    Heal,
    /// Loses frames of a kind: the connection dies instead.
    Cut {
        /// Which requests.
        kind: FrameKind,
        /// The request, or its answer.
        side: Side,
        /// The first match that is affected, from 1.
        nth: u64,
        /// The number of affected messages.
        times: u64,
        /// They are not lost, but arrive this much later, after the sender has moved to another connection.
        late: Option<Period>,
        /// Only requests that come from here.
        from: Option<Target>,
        /// Only requests that go here.
        to: Option<Target>,
    },
    /// Loses, delays or repeats messages of any kinds.
    Messages(MessageFault),
    /// Makes a disk fail or wait.
    Disk(DiskFault),
    /// Sets a node's wall clock wrong.
    Clock {
        /// The nodes.
        node: Target,
        /// The jump.
        offset: Offset,
        /// The drift, in parts per million.
        drift_ppm: i64,
        /// It stands still for so long, and goes on from there.
        freeze: Option<Period>,
        /// It is set right after this; none: by the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Options that nodes get at their next start.
    Option(BTreeMap<String, toml::Value>),
    /// A rule's statement. It is resent until it is answered, and must succeed.
    Sql(String),
    /// A fault of the Kafka cluster.
    Broker(BrokerFault),
    /// Holds an activity of the engine open.
    Hold(Hold),
    /// A machine that has been outside the cluster joins it.
    AddNode(Target),
    /// Sends `ADMIN REMOVE NODE` for these nodes.
    RemoveNode(Target),
    /// Flips one bit of a stored file. Nothing notices before it reads that byte.
    Corrupt(Corrupt),
    /// Other programs fill a disk.
    Crowd(Crowd),
    /// Each row that a node handles takes time.
    SlowCpu(SlowCpu),
    /// Disturbs the writes of sinks to the brokers.
    Producers(ProducerFault),
    /// Cuts nodes off from all brokers, and from nothing else.
    IsolateFromBrokers(Stay),
    /// The process gets SIGTERM: the node drains, and exits.
    Stop(Death),
    /// Stops and starts the nodes one by one, and waits for the cluster after each.
    RollingRestart(Death),
}

impl Fault {
    pub(crate) fn properties(&self) -> Properties<'_> {
        use End::{Calm, Heal, Restart, Resume};
        use Outage::{Handover, Interrupted, Uncertain, Unreachable};
        match self {
            Fault::PowerLoss(death) => dies("power_loss", "power loss of", death, Kill::Power, Loss::Unsynced),
            Fault::Crash(death) => dies("crash", "crash of", death, Kill::Process, Loss::Nothing),
            Fault::Wipe(death) => Properties { meets: Meets::Process, ..erases("wipe", "loss of the disk of", death) },
            Fault::WipeReplica(death) => {
                Properties { outage: Interrupted, ..erases("wipe_replica", "loss of the replica's files on", death) }
            }
            Fault::WipeLog(death) => {
                Properties { outage: Interrupted, ..erases("wipe_log", "loss of the log of", death) }
            }
            Fault::LoseLogEnd(death) => erases("lose_log_end", "loss of the end of the log of", death),
            Fault::Restart(target) => Properties {
                role: Role::Ends(Restart),
                kills: Some(Kill::Process),
                ..hits("restart", Meets::Process, [target])
            }
            .causing("restart of", Interrupted),
            Fault::Stop(death) => stops("stop", "clean stop of", death).until(death.restart_after, Restart),
            Fault::RollingRestart(death) => stops("rolling_restart", "rolling restart of", death),
            Fault::CrashLoop { target, .. } => {
                Properties { kills: Some(Kill::Process), ..hits("crash_loop", Meets::Process, [target]) }
            }
            Fault::Pause(stay) => hits("pause", Meets::Task, [&stay.target])
                .causing("pause of", Unreachable(stay.lasts))
                .until(stay.lasts, Resume),
            Fault::Resume(target) => {
                Properties { role: Role::Ends(Resume), ..hits("resume", Meets::Nothing, [target]) }
            }
            Fault::Slow { target, lasts, .. } => hits("slow", Meets::Task, [target]).slowing(*lasts),
            Fault::TransferLeader { region, to, back_after } => {
                Properties { outage: Handover(region, *back_after), ..hits("transfer_leader", Meets::Leader, to) }
            }

            Fault::Isolate(cutoff) => {
                let outage = if cutoff.direction == Direction::Both { Unreachable(cutoff.lasts) } else { Uncertain };
                hits("isolate", Meets::Traffic, [&cutoff.target])
                    .causing("isolation of", outage)
                    .until(cutoff.lasts, Heal)
            }
            Fault::Starve(stay) => hits("starve", Meets::Traffic, [&stay.target]).until(stay.lasts, Heal),
            Fault::Partition { from, to, lasts, .. } => {
                hits("partition", Meets::Traffic, from.iter().chain(to)).until(*lasts, Heal)
            }
            Fault::Link(link) => {
                hits("link", Meets::Traffic, [&link.node].into_iter().chain(&link.to)).until(link.lasts, Heal)
            }
            Fault::Clog { target, to, lasts, .. } => {
                hits("clog", Meets::Traffic, [target].into_iter().chain(to)).until(*lasts, Heal)
            }
            Fault::Reset { target, to } => hits("reset", Meets::Connection, [target].into_iter().chain(to)),
            Fault::HalfOpen { target, to } => hits("half_open", Meets::Connection, [target].into_iter().chain(to)),
            Fault::Heal => Properties { role: Role::Ends(Heal), ..hits("heal", Meets::Nothing, []) },
            Fault::Cut { from, to, .. } => hits("cut", Meets::Message, from.iter().chain(to)),
            Fault::Messages(_) => hits("messages", Meets::Message, []),

            Fault::Disk(disk) => disk.properties(),
            Fault::Corrupt(it) => {
                Properties { destroys: Loss::Durable, ..hits("corrupt", Meets::FileRead, [&it.node]) }
                    .causing("flipped bit on", Uncertain)
                    .keeping_fills_exact()
            }
            Fault::Crowd(it) => Properties { refuses_statements: true, ..hits("crowd", Meets::DiskWrite, [&it.node]) }
                .causing("crowded disk of", Uncertain)
                .keeping_fills_exact(),
            Fault::SlowCpu(it) => hits("slow_cpu", Meets::Row, [&it.node])
                .causing("slow CPU of", Uncertain)
                .slowing(it.lasts)
                .keeping_fills_exact(),
            Fault::Hold(hold) => hits("hold", Meets::Activity, &hold.node),
            Fault::Clock { node, .. } => hits("clock", Meets::ClockRead, [node]),
            // An effect on single brokers is an outage. The other effects happen once.
            Fault::Broker(fault) if fault.effect.keys().contains(&"number") => {
                hits("broker", Meets::BrokerRequest, []).until(fault.lasts, Calm)
            }
            Fault::Broker(_) => hits("broker", Meets::BrokerRequest, []),
            Fault::Producers(_) => hits("producers", Meets::SinkBatch, []).keeping_fills_exact(),
            Fault::IsolateFromBrokers(stay) => hits("isolate_from_brokers", Meets::BrokerRequest, [&stay.target])
                .causing("loss of the brokers on", Uncertain)
                .until(stay.lasts, Heal),

            Fault::AddNode(target) => Properties { role: Role::Statement, ..hits("add_node", Meets::Answer, [target]) },
            Fault::RemoveNode(target) => {
                Properties { role: Role::Statement, ..hits("remove_node", Meets::Answer, [target]) }
                    .causing("removal of", Uncertain)
            }
            Fault::Option(_) => Properties { role: Role::Setting, ..hits("option", Meets::Start, []) },
            Fault::Sql(_) => Properties { role: Role::Statement, ..hits("sql", Meets::Answer, []) },
        }
    }

    /// The time after which it ends, if it has a key for that.
    pub(crate) fn timer(&mut self) -> Option<&mut Option<Period>> {
        use Fault::*;
        match self {
            PowerLoss(death) | Crash(death) | Wipe(death) | WipeReplica(death) | WipeLog(death) | LoseLogEnd(death) => {
                Some(&mut death.restart_after)
            }
            Stop(death) | RollingRestart(death) => Some(&mut death.restart_after),
            Pause(stay) | Starve(stay) | IsolateFromBrokers(stay) => Some(&mut stay.lasts),
            Slow { lasts, .. } | Partition { lasts, .. } | Clog { lasts, .. } | Clock { lasts, .. } => Some(lasts),
            Isolate(it) => Some(&mut it.lasts),
            Link(it) => Some(&mut it.lasts),
            Messages(it) => Some(&mut it.lasts),
            Disk(it) => Some(&mut it.lasts),
            Crowd(it) => Some(&mut it.lasts),
            SlowCpu(it) => Some(&mut it.lasts),
            Broker(it) => Some(&mut it.lasts),
            Producers(it) => Some(&mut it.lasts),
            Restart(_) | Resume(_) | Heal | CrashLoop { .. } | TransferLeader { .. } | Reset { .. } => None,
            HalfOpen { .. } | Cut { .. } | Hold(_) | Corrupt(_) => None,
            AddNode(_) | RemoveNode(_) | Fault::Option(_) | Sql(_) => None,
        }
    }

    /// Reads the fault of a step in a plan of any release. A `producers` step used to hold only the fault's keys.
    pub fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Fault, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let fault = match value.get("effect") {
            Some(_) => serde_json::from_value(value).map(Fault::Producers),
            None => serde_json::from_value(value),
        };
        fault.map_err(serde::de::Error::custom)
    }

    /// The word that scenarios use for it.
    pub fn verb(&self) -> &'static str {
        self.properties().verb
    }

    /// The targets that it names.
    pub fn targets(&self) -> Vec<&Target> {
        self.properties().targets
    }

    /// Whether it only ends other faults. A `restart` may also kill.
    pub(crate) fn is_an_end(&self) -> bool {
        matches!(self.properties().role, Role::Ends(end) if end != End::Restart)
    }

    /// Whether it only kills nodes. It can then take effect within an event.
    pub(crate) fn is_a_death(&self) -> bool {
        let properties = self.properties();
        matches!(properties.outage, Outage::Down(_)) && properties.destroys != Loss::Durable
    }

    /// Whether it means something only inside a rule.
    pub(crate) fn needs_event(&self) -> bool {
        let region_is_it = matches!(self.properties().outage, Outage::Handover(Regions::One(Region::It), _));
        region_is_it || self.targets().into_iter().any(Target::needs_event)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with = |to| clause(" with ", to, "");
        let back = |after| clause(", back after ", after, "");
        let (what, lasts) = match self {
            Fault::PowerLoss(death) => (format!("power loss of {}{}", death.target, back(&death.restart_after)), None),
            Fault::Crash(death) => (format!("crash of {}{}", death.target, back(&death.restart_after)), None),
            Fault::Stop(death) => (format!("clean stop of {}{}", death.target, back(&death.restart_after)), None),
            Fault::RollingRestart(of) => {
                (format!("rolling restart of {}{}", of.target, clause(", each down for ", &of.restart_after, "")), None)
            }
            Fault::Restart(target) => (format!("restart of {target}"), None),
            Fault::AddNode(target) => (format!("addition of {target}"), None),
            Fault::RemoveNode(target) => (format!("removal of {target}"), None),
            Fault::Pause(stay) => (format!("pause of {}", stay.target), stay.lasts),
            Fault::Resume(target) => (format!("{target} goes on"), None),
            Fault::Slow { target, percent, lasts } => {
                (format!("{target} stands still {percent} % of the time"), *lasts)
            }
            Fault::CrashLoop { target, times, every } => {
                (format!("{times} crashes of {target}, one every {every}"), None)
            }
            Fault::Wipe(death) => {
                let back = clause(", back with another one after ", &death.restart_after, "");
                (format!("loss of {} with its disk{back}", death.target), None)
            }
            Fault::WipeReplica(of) => {
                (format!("loss of {} with a replica{}", of.target, back(&of.restart_after)), None)
            }
            Fault::WipeLog(of) => (format!("loss of {} with its log{}", of.target, back(&of.restart_after)), None),
            Fault::LoseLogEnd(of) => {
                (format!("power loss of {} with the end of its log{}", of.target, back(&of.restart_after)), None)
            }
            Fault::TransferLeader { region, to, back_after } => {
                (format!("leader of {region} hands over{}{}", clause(" to ", to, ""), back(back_after)), None)
            }

            Fault::Isolate(cutoff) => (format!("{} cut off ({})", cutoff.target, cutoff.direction), cutoff.lasts),
            Fault::Starve(stay) => (format!("{} cut off until it needs a snapshot", stay.target), stay.lasts),
            Fault::Partition { from, to, direction, lasts } => {
                (format!("{} cut off from {} ({direction})", listed(from), listed(to)), *lasts)
            }
            Fault::Link(SlowLink { node, to, direction, latency, bytes_per_second, loss_percent, lasts }) => {
                let speed = clause(", ", latency, " more") + &clause(", ", bytes_per_second, " bytes a second");
                let loss = clause(", ", &(*loss_percent > 0).then_some(loss_percent), " % lost");
                (format!("slow link of {node}{} ({direction}){speed}{loss}", with(to)), *lasts)
            }
            Fault::Clog { target, to, direction, lasts } => {
                (format!("clogged link of {target}{} ({direction})", with(to)), *lasts)
            }
            Fault::Reset { target, to } => (format!("connections of {target}{} reset", with(to)), None),
            Fault::HalfOpen { target, to } => (format!("connections of {target}{} forgotten", with(to)), None),
            Fault::Heal => ("partitions healed".to_string(), None),
            Fault::Cut { kind, side, nth, times, late, .. } => {
                let what = late.map_or("lost".to_string(), |late| format!("late by {late}"));
                (format!("{side} of {kind} {what}, from #{nth}, {times} times"), None)
            }
            Fault::Messages(MessageFault { effect, kinds, percent, times, delay, lasts }) => {
                let kinds = if kinds.is_empty() { "every kind".to_string() } else { listed(kinds) };
                let delay = clause(" by ", delay, "");
                (format!("messages ({kinds}): {effect}{delay}, {percent} %, up to {times} of a kind"), *lasts)
            }

            Fault::Disk(of) => {
                (format!("disk of {}: {} of {} files: {}", of.node, of.op, of.files, of.effect), of.lasts)
            }
            Fault::Clock { node, offset, drift_ppm, freeze, lasts } => {
                let frozen = clause(", frozen for ", freeze, "");
                (format!("clock of {node} off by {offset}, drift {drift_ppm} ppm{frozen}"), *lasts)
            }
            Fault::Corrupt(Corrupt { node, file, .. }) => {
                (format!("disk of {node}: a bit flips in one {file} file"), None)
            }
            Fault::Crowd(Crowd { node, room, reserve_percent, lasts }) => {
                let share = reserve_percent.map(|percent| format!("{percent} % of ")).unwrap_or_default();
                (format!("disk of {node}: {room} bytes are left above {share}its reserve"), *lasts)
            }
            Fault::SlowCpu(SlowCpu { node, per_row, lasts }) => (format!("CPU of {node}: {per_row} a row"), *lasts),

            Fault::Broker(fault) => (fault.to_string(), None),
            Fault::Producers(fault) => (fault.to_string(), None),
            Fault::IsolateFromBrokers(stay) => (format!("links of {} to the brokers cut", stay.target), stay.lasts),
            Fault::Hold(Hold { activity, command, node, nth, lasts, .. }) => {
                let command = clause(" of ", &command.map(|kind| kind.name()), "");
                (format!("{activity}{command}{} held at #{nth}", clause(" on ", node, "")), Some(*lasts))
            }
            Fault::Sql(sql) => (sql.clone(), None),
            Fault::Option(options) => {
                (options.iter().fold("options".to_string(), |all, (name, to)| format!("{all} {name} = {to}")), None)
            }
        };
        write!(f, "{what}{}", clause(" for ", &lasts, ""))
    }
}

/// Empty without a value.
fn clause(before: &str, value: &Option<impl fmt::Display>, after: &str) -> String {
    value.as_ref().map_or(String::new(), |value| format!("{before}{value}{after}"))
}

fn listed(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
