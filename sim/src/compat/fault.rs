//! The released faults and kinds of storm.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::message::{FrameKind, MessageFault};
use super::working;
use crate::scenario::fault::{Cutoff, Death, Direction, DiskFault, Hold, Side, SlowLink, Stay, words};
use crate::scenario::kafka::BrokerFault;
use crate::scenario::period::{Offset, Period};
use crate::scenario::target::{Regions, Target};
use crate::text::{as_text, one_of};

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
}

words! {
    /// Faults that a storm can consist of.
    StormKind("a kind of random fault") {
        /// See [`Fault::PowerLoss`].
        PowerLoss = "power_loss",
        /// See [`Fault::Crash`].
        Crash = "crash",
        /// See [`Fault::CrashLoop`].
        CrashLoop = "crash_loop",
        /// See [`Fault::Pause`].
        Pause = "pause",
        /// See [`Fault::Slow`].
        SlowNode = "slow_node",
        /// See [`Fault::Wipe`]. Once in a storm.
        Wipe = "wipe",
        /// See [`Fault::WipeReplica`].
        WipeReplica = "wipe_replica",
        /// See [`Fault::WipeLog`].
        WipeLog = "wipe_log",
        /// See [`Fault::TransferLeader`].
        TransferLeader = "transfer_leader",
        /// A leader hands over, and soon gets its region back: see [`Fault::TransferLeader`].
        TransferAndBack = "transfer_and_back",
        /// See [`Fault::Starve`].
        Starve = "starve",
        /// See [`Fault::Isolate`].
        Isolate = "isolate",
        /// See [`Fault::Partition`].
        Partition = "partition",
        /// Links with more latency and less bandwidth: see [`Fault::Link`].
        SlowLink = "slow_link",
        /// Links that lose packets: see [`Fault::Link`].
        LossyLink = "lossy_link",
        /// See [`Fault::Clog`].
        Clog = "clog",
        /// See [`Fault::Reset`].
        Reset = "reset",
        /// See [`Fault::HalfOpen`].
        HalfOpen = "half_open",
        /// Requests and answers that are lost: see [`Fault::Cut`].
        Cut = "cut",
        /// Requests that arrive late: see [`Fault::Cut`].
        LateRequests = "late_requests",
        /// Slow syncs.
        SlowDisk = "slow_disk",
        /// Writes that fail.
        FailingDisk = "failing_disk",
        /// A disk without space.
        FullDisk = "full_disk",
        /// A disk that does not answer for a while.
        StalledDisk = "stalled_disk",
        /// The node dies just before or after an operation of its disk: see `DiskEffect::is_deadly`.
        DyingDisk = "dying_disk",
        /// See `DiskEffect::BadSector`.
        BadSector = "bad_sector",
        /// See `DiskEffect::Rot`.
        Rot = "rot",
        /// See `DiskEffect::Misdirect`.
        MisdirectedWrite = "misdirected_write",
        /// See `DiskEffect::Lie`. Nothing, unless the profile is `lying`.
        LyingDisk = "lying_disk",
        /// See [`Fault::Clock`].
        Clock = "clock",
        /// A clock that stands still for a while.
        FrozenClock = "frozen_clock",
    }
}

impl Fault {
    /// The word that scenarios use for it.
    pub fn verb(&self) -> &'static str {
        working::Fault::from(self.clone()).verb()
    }

    /// The targets that it names.
    pub fn targets(&self) -> Vec<&Target> {
        use Fault::*;
        match self {
            PowerLoss(it) | Crash(it) | Wipe(it) | WipeReplica(it) | WipeLog(it) | LoseLogEnd(it) => vec![&it.target],
            Restart(target) | Resume(target) | AddNode(target) | RemoveNode(target) => vec![target],
            Slow { target, .. } | CrashLoop { target, .. } | Isolate(Cutoff { target, .. }) => vec![target],
            Pause(stay) | Starve(stay) => vec![&stay.target],
            Disk(DiskFault { node, .. }) | Clock { node, .. } => vec![node],
            Link(SlowLink { node: target, to, .. })
            | Clog { target, to, .. }
            | Reset { target, to }
            | HalfOpen { target, to } => [target].into_iter().chain(to).collect(),
            TransferLeader { to, .. } => to.iter().collect(),
            Partition { from, to, .. } => from.iter().chain(to).collect(),
            Cut { from, to, .. } => from.iter().chain(to).collect(),
            Hold(hold) => hold.node.iter().collect(),
            Heal | Messages(_) | Option(_) | Sql(_) | Broker(_) => Vec::new(),
        }
    }

    /// Whether it only ends other faults. A `restart` may also kill.
    pub fn is_an_end(&self) -> bool {
        working::Fault::from(self.clone()).is_an_end()
    }

    /// Whether it only kills nodes. It can then take effect within an event.
    pub fn is_a_death(&self) -> bool {
        working::Fault::from(self.clone()).is_a_death()
    }

    /// Whether it means something only inside a rule.
    pub fn needs_event(&self) -> bool {
        working::Fault::from(self.clone()).needs_event()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        working::Fault::from(self.clone()).fmt(f)
    }
}

impl StormKind {
    /// With fewer nodes it would have no effect, or one that cannot be repaired.
    pub fn least_nodes(self) -> u32 {
        working::StormKind::from(self).least_nodes()
    }

    /// Whether it destroys durable data for good. A storm then goes only as far as its profile allows.
    pub fn is_damage(self) -> bool {
        working::StormKind::from(self).is_damage()
    }
}

impl From<StormKind> for working::StormKind {
    fn from(old: StormKind) -> working::StormKind {
        old.to_string().parse().expect("no kind of storm is ever removed")
    }
}

/// Converts the variants that both types have, in both directions.
macro_rules! shared_variants {
    ($($name:ident $(($value:ident))? $({ $($field:ident),* })?,)*) => {
        impl From<Fault> for working::Fault {
            fn from(old: Fault) -> working::Fault {
                match old {
                    Fault::Messages(it) => Self::Messages(it.into()),
                    Fault::Cut { kind, side, nth, times, late, from, to } => {
                        Self::Cut { kind: kind.into(), side, nth, times, late, from, to }
                    }
                    $(Fault::$name $(($value))? $({ $($field),* })? => Self::$name $(($value))? $({ $($field),* })?,)*
                }
            }
        }

        impl working::Fault {
            /// None: the fault is newer than the released type.
            pub(super) fn released(self) -> Option<Fault> {
                Some(match self {
                    $(Self::$name $(($value))? $({ $($field),* })? => Fault::$name $(($value))? $({ $($field),* })?,)*
                    Self::Messages(it) => Fault::Messages(it.released()?),
                    Self::Cut { kind, side, nth, times, late, from, to } => {
                        Fault::Cut { kind: kind.released()?, side, nth, times, late, from, to }
                    }
                    _ => return None,
                })
            }
        }
    };
}

shared_variants! {
    PowerLoss(it),
    Crash(it),
    Restart(it),
    Pause(it),
    Resume(it),
    Slow { target, percent, lasts },
    CrashLoop { target, times, every },
    Wipe(it),
    WipeReplica(it),
    WipeLog(it),
    LoseLogEnd(it),
    TransferLeader { region, to, back_after },
    Isolate(it),
    Starve(it),
    Partition { from, to, direction, lasts },
    Link(it),
    Clog { target, to, direction, lasts },
    Reset { target, to },
    HalfOpen { target, to },
    Heal,
    Disk(it),
    Clock { node, offset, drift_ppm, freeze, lasts },
    Option(it),
    Sql(it),
    Broker(it),
    Hold(it),
    AddNode(it),
    RemoveNode(it),
}
