//! The faults that a scenario can name. What each does to the cluster is written where it is carried out.

pub(crate) mod properties;

use engine::protocol::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::kafka::BrokerFault;
use super::period::{Offset, Period, as_text};
use super::position::one_of;
use super::target::{Region, Regions, Target};
use properties::{End, Loss, Outage, Role};

/// One fault (or its end), ready to be carried out but for the choice of whom it hits.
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
        /// Who.
        target: Target,
        /// So many of a hundred parts of the time.
        percent: u64,
        /// For how long; none: until the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Kills processes again and again, each time soon after they were started.
    CrashLoop {
        /// Whose.
        target: Target,
        /// So often.
        times: u64,
        /// So long after each start.
        every: Period,
    },
    /// Machines lose power and all that is on their disks. With `restart_after` they get new disks then, and their nodes join the
    /// cluster again; otherwise they are gone for good: started again, they stop by themselves.
    Wipe(Death),
    /// Machines lose power and the files of one replica: of the region that the target speaks of, else of a table's that is drawn.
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
        /// Healed after this and when it has held something, whichever is later; none: by `heal` or by the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Makes links slow, narrow or lossy.
    Link(SlowLink),
    /// Holds what is sent between nodes, and lets all of it through at once in the end.
    Clog {
        /// Whose links.
        target: Target,
        /// To whom; none: to everybody, clients too.
        to: Option<Target>,
        /// What is held, as the target sees it.
        direction: Direction,
        /// For how long, and until it has held something; none: until `heal` or the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Resets connections: both ends are told, and what was under way is lost.
    Reset {
        /// Whose.
        target: Target,
        /// To whom; none: to everybody, clients too.
        to: Option<Target>,
    },
    /// Lets nodes forget their connections: the other ends are not told, and what they send is not answered.
    HalfOpen {
        /// Who forgets.
        target: Target,
        /// Connections to whom; none: to everybody, clients too.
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
        /// From the n-th on.
        nth: u64,
        /// So many.
        times: u64,
        /// They are not lost: they arrive so much later, when their sender has given the connection up and uses another one.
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
        /// Whose.
        node: Target,
        /// By so much.
        offset: Offset,
        /// And further by so many millionths of the time that passes.
        drift_ppm: i64,
        /// It stands still for so long, and goes on from there.
        freeze: Option<Period>,
        /// It is set right after this; none: by the calm at the end.
        #[serde(rename = "for")]
        lasts: Option<Period>,
    },
    /// Options that nodes get at their next start.
    Option(BTreeMap<String, toml::Value>),
    /// What a rule has a client say, until it is answered: a flush, say, or a truncation. It must succeed.
    Sql(String),
    /// A fault of the Kafka cluster.
    Broker(BrokerFault),
}

/// Nodes that die.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Death {
    /// Who.
    pub target: Target,
    /// When they come back; none: by `restart` or by the calm at the end, and without their disks never.
    pub restart_after: Option<Period>,
}

/// Nodes that stand still.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stay {
    /// Who.
    pub target: Target,
    /// For how long; none: until `resume` or the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// Nodes that are cut off.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cutoff {
    /// Who.
    pub target: Target,
    /// What is held, as the target sees it.
    pub direction: Direction,
    /// For how long, and until it has held something; none: until `heal` or the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// A link that is worse than it usually is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SlowLink {
    /// Whose.
    pub node: Target,
    /// To whom; none: to everybody, clients too.
    pub to: Option<Target>,
    /// Which way, as the node sees it.
    pub direction: Direction,
    /// Everything takes so much longer.
    pub latency: Option<Period>,
    /// All connections of the link share it; none: what they usually have.
    pub bytes_per_second: Option<u64>,
    /// So many of a hundred packets are lost at first, and late therefore.
    pub loss_percent: u64,
    /// For how long, and until it has slowed something; none: until `heal` or the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// A fault of messages from any sender.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MessageFault {
    /// What happens to them.
    pub effect: MessageEffect,
    /// The kinds of request. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<FrameKind>,
    /// The chance that it hits a message.
    pub percent: u64,
    /// It hits at most this many messages of each kind.
    pub times: u64,
    /// A late or repeated request arrives after this time, or at the calm.
    pub delay: Option<Period>,
    /// It hits nothing after this time. `None` lasts until the calm.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

impl MessageFault {
    /// Whether it may hit messages of this kind.
    pub fn covers(&self, kind: Kind) -> bool {
        // These carry no id, so the engine cannot tell an old one from a new one.
        let undoes_later_ones = self.effect.needs_delay() && matches!(kind, Kind::Close | Kind::Pin | Kind::Unpin);
        let is_meant = if self.kinds.is_empty() { !undoes_later_ones } else { self.kinds.contains(&FrameKind(kind)) };
        is_meant && self.effect.applies_to(kind)
    }
}

/// A fault of a disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskFault {
    /// Whose disk.
    pub node: Target,
    /// Which files.
    pub files: FileClass,
    /// Which operations.
    pub op: DiskOp,
    /// From the n-th on.
    pub nth: u64,
    /// So many; none: all until it ends.
    pub times: Option<u64>,
    /// What happens to them.
    pub effect: DiskEffect,
    /// How long a slow operation takes.
    pub delay: Option<Period>,
    /// Ends after this, or when it has met its first operation, whichever is later; none: by the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

/// A word out of a closed set, read and printed by name.
macro_rules! words {
    ($($(#[$doc:meta])* $type:ident ($what:literal) { $($(#[$word_doc:meta])* $name:ident = $text:literal),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type { $($(#[$word_doc])* $name),* }

        impl $type {
            /// The words.
            pub const WORDS: &'static [&'static str] = &[$($text),*];
            /// The values, in the order of the words.
            pub const ALL: &'static [$type] = &[$($type::$name),*];
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self { $($type::$name => $text),* })
            }
        }

        impl FromStr for $type {
            type Err = String;

            fn from_str(text: &str) -> Result<$type, String> {
                match text {
                    $($text => Ok($type::$name),)*
                    _ => Err(one_of($what, text, $type::WORDS)),
                }
            }
        }

        as_text!($type);
    )*};
}

pub(super) use words;

words! {
    /// Which way nothing passes.
    Direction("a direction") {
        /// Neither way.
        Both = "both",
        /// What should arrive is held.
        In = "in",
        /// What is sent is held.
        Out = "out",
    }
    /// Which of the two frames of a call.
    Side("a side of a call") {
        /// What is asked.
        Request = "request",
        /// What is answered.
        Answer = "answer",
    }
    /// What a fault does to a message.
    MessageEffect("an effect on messages") {
        /// The connection breaks before the request.
        Lose = "lose",
        /// The request is handled, and the connection breaks before its answer.
        LoseAnswer = "lose_answer",
        /// The connection breaks, and the request arrives later.
        Late = "late",
        /// The request succeeds, and arrives again later.
        Repeat = "repeat",
    }
    /// Files by what they are for.
    FileClass("a class of files") {
        /// Every file.
        Any = "any",
        /// Segments of the log.
        Log = "log",
        /// Manifests and their checkpoints.
        Manifest = "manifest",
        /// SSTs.
        Sst = "sst",
    }
    /// Operations of a disk.
    DiskOp("an operation of a disk") {
        /// Every one.
        Any = "any",
        /// Reading.
        Read = "read",
        /// Writing.
        Write = "write",
        /// Syncing a file or a directory.
        Fsync = "fsync",
        /// Renaming.
        Rename = "rename",
        /// Truncating.
        Truncate = "truncate",
        /// Removing.
        Remove = "remove",
    }
    /// What a fault does to an operation of a disk.
    DiskEffect("an effect on a disk") {
        /// It fails; after a failed sync the page is lost.
        Eio = "eio",
        /// It fails for lack of space.
        Full = "full",
        /// It takes `delay` longer.
        Slow = "slow",
        /// It does not end before the fault does.
        Stall = "stall",
        /// A byte of what is read is another one from now on.
        Rot = "rot",
        /// A sector of what is read cannot be read until it is written again, or until the fault ends.
        BadSector = "bad_sector",
        /// What is written lands elsewhere in the file.
        Misdirect = "misdirect",
        /// A sync says that it is done, and is not.
        Lie = "lie",
        /// The power goes just before it.
        PowerLossBefore = "power_loss_before",
        /// The power goes just after it, before anyone hears of it.
        PowerLossAfter = "power_loss_after",
        /// The process dies just before it.
        CrashBefore = "crash_before",
        /// The process dies just after it, before anyone hears of it.
        CrashAfter = "crash_after",
    }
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
        /// The node dies just before or after an operation of its disk: see [`DiskEffect::is_deadly`].
        DyingDisk = "dying_disk",
        /// See [`DiskEffect::BadSector`].
        BadSector = "bad_sector",
        /// See [`DiskEffect::Rot`].
        Rot = "rot",
        /// See [`DiskEffect::Misdirect`].
        MisdirectedWrite = "misdirected_write",
        /// See [`DiskEffect::Lie`]. Nothing, unless the profile is `lying`.
        LyingDisk = "lying_disk",
        /// See [`Fault::Clock`].
        Clock = "clock",
        /// A clock that stands still for a while.
        FrozenClock = "frozen_clock",
    }
    /// How far the random faults of storms may go.
    #[derive(Default)]
    Profile("a profile") {
        /// As far as replicas can repair it: a whole copy of everything is left, and a majority that has its disks.
        #[default]
        Default = "default",
        /// Damage may hit anything but what was written to a log last. Only what is found to be wrong counts: not what is
        /// missing, refused or late.
        Unbounded = "unbounded",
        /// As the default, and disks may say that they have synced what they have not. Acknowledged rows can be lost then.
        Lying = "lying",
    }
}

impl MessageEffect {
    /// Whether a correct engine survives it. No sender resends a `sql` request, because that has no request id.
    pub fn applies_to(self, kind: Kind) -> bool {
        (self, kind) != (MessageEffect::Repeat, Kind::Sql)
    }

    /// Whether the request is held for a time.
    pub fn needs_delay(self) -> bool {
        matches!(self, MessageEffect::Late | MessageEffect::Repeat)
    }

    /// What it does, for reports.
    pub fn result(self) -> &'static str {
        match self {
            MessageEffect::Lose => "request lost",
            MessageEffect::LoseAnswer => "answer lost",
            MessageEffect::Late => "request held",
            MessageEffect::Repeat => "request copied",
        }
    }
}

/// The kind of a frame, by the name that the engine gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameKind(pub Kind);

impl fmt::Display for FrameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

impl FromStr for FrameKind {
    type Err = String;

    fn from_str(text: &str) -> Result<FrameKind, String> {
        let names: Vec<&str> = Kind::ALL.iter().map(|(_, name)| *name).collect();
        let found = Kind::ALL.iter().find(|(_, name)| *name == text);
        found.map(|(kind, _)| FrameKind(*kind)).ok_or_else(|| one_of("a kind of request", text, &names))
    }
}

as_text!(FrameKind);

impl Fault {
    /// The word that scenarios use for it.
    pub fn verb(&self) -> &'static str {
        self.properties().verb
    }

    /// The targets that it names.
    pub fn targets(&self) -> Vec<&Target> {
        self.properties().targets
    }

    /// Whether it only ends other faults. A `restart` may also kill.
    pub fn is_an_end(&self) -> bool {
        matches!(self.properties().role, Role::Ends(end) if end != End::Restart)
    }

    /// Whether it only kills nodes. It can then take effect within an event.
    pub fn is_a_death(&self) -> bool {
        let properties = self.properties();
        matches!(properties.outage, Outage::Down(_)) && properties.destroys != Loss::Durable
    }

    /// Whether it means something only inside a rule.
    pub fn needs_event(&self) -> bool {
        let region_is_it = matches!(self.properties().outage, Outage::Handover(Regions::One(Region::It), _));
        region_is_it || self.targets().into_iter().any(Target::needs_event)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lasts = |f: &mut fmt::Formatter<'_>, lasts: &Option<Period>| match lasts {
            Some(period) => write!(f, " for {period}"),
            None => Ok(()),
        };
        let with = |to: &Option<Target>| to.as_ref().map_or(String::new(), |to| format!(" with {to}"));
        match self {
            Fault::PowerLoss(death) | Fault::Crash(death) => {
                write!(f, "{} of {}", self.verb().replace('_', " "), death.target)?;
                death.restart_after.map_or(Ok(()), |after| write!(f, ", back after {after}"))
            }
            Fault::Restart(target) => write!(f, "restart of {target}"),
            Fault::Pause(stay) => {
                write!(f, "pause of {}", stay.target)?;
                lasts(f, &stay.lasts)
            }
            Fault::Resume(target) => write!(f, "{target} goes on"),
            Fault::Slow { target, percent, lasts: period } => {
                write!(f, "{target} stands still {percent} % of the time")?;
                lasts(f, period)
            }
            Fault::CrashLoop { target, times, every } => write!(f, "{times} crashes of {target}, one every {every}"),
            Fault::Wipe(Death { target, restart_after }) => {
                write!(f, "loss of {target} with its disk")?;
                restart_after.map_or(Ok(()), |after| write!(f, ", back with another one after {after}"))
            }
            Fault::WipeReplica(death) | Fault::WipeLog(death) => {
                let what = if matches!(self, Fault::WipeLog(_)) { "its log" } else { "a replica" };
                write!(f, "loss of {} with {what}", death.target)?;
                death.restart_after.map_or(Ok(()), |after| write!(f, ", back after {after}"))
            }
            Fault::LoseLogEnd(death) => {
                write!(f, "power loss of {} with the end of its log", death.target)?;
                death.restart_after.map_or(Ok(()), |after| write!(f, ", back after {after}"))
            }
            Fault::Messages(fault) => {
                let kinds: Vec<String> = fault.kinds.iter().map(FrameKind::to_string).collect();
                let kinds = if kinds.is_empty() { "every kind".to_string() } else { kinds.join(", ") };
                write!(f, "messages ({kinds}): {}", fault.effect)?;
                fault.delay.map_or(Ok(()), |delay| write!(f, " by {delay}"))?;
                write!(f, ", {} %, up to {} of a kind", fault.percent, fault.times)?;
                lasts(f, &fault.lasts)
            }
            Fault::TransferLeader { region, to, back_after } => {
                write!(f, "leader of {region} hands over")?;
                to.as_ref().map_or(Ok(()), |to| write!(f, " to {to}"))?;
                back_after.map_or(Ok(()), |after| write!(f, ", back after {after}"))
            }
            Fault::Isolate(cutoff) => {
                write!(f, "{} cut off ({})", cutoff.target, cutoff.direction)?;
                lasts(f, &cutoff.lasts)
            }
            Fault::Starve(stay) => {
                write!(f, "{} cut off until it needs a snapshot", stay.target)?;
                lasts(f, &stay.lasts)
            }
            Fault::Partition { from, to, direction, lasts: period } => {
                let names = |targets: &[Target]| targets.iter().map(Target::to_string).collect::<Vec<_>>().join(", ");
                write!(f, "{} cut off from {} ({direction})", names(from), names(to))?;
                lasts(f, period)
            }
            Fault::Link(link) => {
                write!(f, "slow link of {}{} ({})", link.node, with(&link.to), link.direction)?;
                link.latency.map_or(Ok(()), |latency| write!(f, ", {latency} more"))?;
                link.bytes_per_second.map_or(Ok(()), |rate| write!(f, ", {rate} bytes a second"))?;
                if link.loss_percent > 0 {
                    write!(f, ", {} % lost", link.loss_percent)?;
                }
                lasts(f, &link.lasts)
            }
            Fault::Clog { target, to, direction, lasts: period } => {
                write!(f, "clogged link of {target}{} ({direction})", with(to))?;
                lasts(f, period)
            }
            Fault::Reset { target, to } => write!(f, "connections of {target}{} reset", with(to)),
            Fault::HalfOpen { target, to } => write!(f, "connections of {target}{} forgotten", with(to)),
            Fault::Heal => f.write_str("partitions healed"),
            Fault::Cut { kind, side, nth, times, late, .. } => {
                let what = late.map_or("lost".to_string(), |late| format!("late by {late}"));
                write!(f, "{side} of {kind} {what}, from #{nth}, {times} times")
            }
            Fault::Disk(fault) => {
                write!(f, "disk of {}: {} of {} files: {}", fault.node, fault.op, fault.files, fault.effect)?;
                lasts(f, &fault.lasts)
            }
            Fault::Clock { node, offset, drift_ppm, freeze, lasts: period } => {
                write!(f, "clock of {node} off by {offset}, drift {drift_ppm} ppm")?;
                freeze.map_or(Ok(()), |freeze| write!(f, ", frozen for {freeze}"))?;
                lasts(f, period)
            }
            Fault::Broker(fault) => fault.fmt(f),
            Fault::Sql(sql) => f.write_str(sql),
            Fault::Option(options) => {
                f.write_str("options")?;
                options.iter().try_for_each(|(name, value)| write!(f, " {name} = {value}"))
            }
        }
    }
}
