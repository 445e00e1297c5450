//! The kinds of random fault, and their draws. Storms, explorations and generated scenarios all draw from them.

use std::fmt;
use std::str::FromStr;

use super::producers::{ProducerEffect, ProducerFault};
use super::properties::Part;
use super::wear::{Corrupt, Crowd, SlowCpu, StoredFile};
use super::{
    Activity, Cutoff, Death, Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, Hold, MessageEffect, Profile,
    Side, SlowLink, Stay, words,
};
use crate::draw::Draws;
use crate::scenario::kafka::{BrokerEffect, BrokerFault};
use crate::scenario::period::Period;
use crate::scenario::position::one_of;
use crate::scenario::target::Target;
use crate::scenario::{Cluster, build};
use crate::text::as_text;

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
        /// See [`Fault::LoseLogEnd`].
        LoseLogEnd = "lose_log_end",
        /// See [`Fault::Messages`].
        Messages = "messages",
        /// See [`Fault::Hold`].
        Hold = "hold",
        /// See [`Fault::Corrupt`].
        Corrupt = "corrupt",
        /// See [`Fault::Crowd`].
        Crowd = "crowd",
        /// See [`Fault::SlowCpu`].
        SlowCpu = "slow_cpu",
        /// See [`Fault::Broker`].
        Broker = "broker",
        /// See [`Fault::Producers`].
        Producers = "producers",
        /// See [`Fault::IsolateFromBrokers`].
        IsolateFromBrokers = "isolate_from_brokers",
        /// See [`Fault::Stop`].
        Stop = "stop",
        /// Of every node: see [`Fault::RollingRestart`].
        RollingRestart = "rolling_restart",
    }
}

impl StormKind {
    /// With fewer nodes it would have no effect, or one that cannot be repaired.
    pub(crate) fn least_nodes(self) -> u32 {
        self.limits().0
    }

    /// Whether it destroys durable data for good. A storm then goes only as far as its profile allows.
    pub(crate) fn is_damage(self) -> bool {
        self.limits().1
    }

    /// One of its faults. They all have the same verb.
    pub fn sample(self) -> Fault {
        let draw =
            FaultDraw { name: "", target: Target::Node(1), nodes: 3, profile: Profile::Lying, draws: &Draws::new(0) };
        draw.fault(self).expect("this profile has every kind")
    }

    /// A fault of this kind on `target`, drawn from `seed`. `lasts` replaces the length that a storm would draw.
    pub(crate) fn draw(self, target: Target, nodes: u32, seed: u64, lasts: Option<Period>) -> Fault {
        let draw = FaultDraw { name: "drawn", target, nodes, profile: Profile::Default, draws: &Draws::new(seed) };
        let mut fault = draw.fault(self).expect("only a disk that lies needs another profile");
        if let Some((timer, lasts)) =
            fault.timer().zip(lasts).filter(|(timer, _)| timer.is_some() || self == StormKind::Wipe)
        {
            *timer = Some(lasts);
        }
        fault
    }

    /// Checks that the cluster has the nodes and brokers for it.
    pub(crate) fn check(self, cluster: &Cluster) -> Result<(), String> {
        if cluster.nodes < self.least_nodes() {
            let least = if self.least_nodes() == 2 { "two" } else { "three" };
            let are = if cluster.nodes == 1 { "is one" } else { "are two" };
            return Err(format!("{self} needs {least} nodes, and there {are}"));
        }
        if cluster.kafka.is_none() && self.needs_kafka() {
            return Err(format!("{self} needs `kafka` in [cluster]"));
        }
        Ok(())
    }

    pub(crate) fn refuses_statements(self) -> bool {
        self.sample().properties().refuses_statements
    }

    pub(crate) fn needs_kafka(self) -> bool {
        self.sample().properties().meets.part() == Part::Kafka
    }

    fn limits(self) -> (u32, bool) {
        use StormKind::*;
        match self {
            Wipe | WipeReplica | WipeLog => (3, true),
            // It removes only entries that all peers have.
            LoseLogEnd => (3, false),
            Rot | MisdirectedWrite | Corrupt => (2, true),
            Partition | TransferLeader | TransferAndBack | Starve => (2, false),
            // A storm's bad sector becomes readable again, and its disks lie only under a profile of their own.
            BadSector | LyingDisk => (1, false),
            PowerLoss | Crash | CrashLoop | Stop | RollingRestart | Pause | SlowNode | Clock | FrozenClock => {
                (1, false)
            }
            Isolate | SlowLink | LossyLink | Clog | Reset | HalfOpen | Cut | LateRequests => (1, false),
            SlowDisk | FailingDisk | FullDisk | StalledDisk | DyingDisk | Crowd | SlowCpu => (1, false),
            Messages | Hold | Broker | Producers | IsolateFromBrokers => (1, false),
        }
    }
}

/// The inputs of one random fault. The name of each draw begins with `name`.
pub(crate) struct FaultDraw<'a> {
    pub name: &'a str,
    pub target: Target,
    pub nodes: u32,
    pub profile: Profile,
    pub draws: &'a Draws,
}

impl FaultDraw<'_> {
    /// None: the profile has no such fault.
    pub(crate) fn fault(self, kind: StormKind) -> Option<Fault> {
        let target = self.target.clone();
        let restart_after = |drawn: &Self| Some(drawn.between("restart_after", 100, 5_000));
        let lasts = Some(self.between("for", 500, 8_000));
        let direction = self.one_of("direction", &[Direction::Both, Direction::In, Direction::Out]);
        Some(match kind {
            StormKind::PowerLoss => Fault::PowerLoss(Death { target, restart_after: restart_after(&self) }),
            StormKind::Crash => Fault::Crash(Death { target, restart_after: restart_after(&self) }),
            StormKind::Stop => Fault::Stop(Death { target, restart_after: restart_after(&self) }),
            StormKind::RollingRestart => {
                let restart_after = Some(self.between("restart_after", 10, 1_000));
                Fault::RollingRestart(Death { target: Target::EveryNode, restart_after })
            }
            StormKind::CrashLoop => {
                Fault::CrashLoop { target, times: self.number("times", 2, 5), every: self.between("every", 100, 1_500) }
            }
            StormKind::Pause => Fault::Pause(Stay { target, lasts }),
            StormKind::SlowNode => Fault::Slow { target, percent: self.number("percent", 30, 90), lasts },
            StormKind::Wipe => {
                let is_back = self.number("comes back", 0, 1) == 1;
                Fault::Wipe(Death { target, restart_after: is_back.then(|| restart_after(&self)).flatten() })
            }
            StormKind::WipeReplica => Fault::WipeReplica(Death { target, restart_after: restart_after(&self) }),
            StormKind::WipeLog => Fault::WipeLog(Death { target, restart_after: restart_after(&self) }),
            StormKind::TransferLeader => Fault::TransferLeader { region: target.regions(), to: None, back_after: None },
            StormKind::TransferAndBack => {
                let back_after = Some(self.between("back_after", 50, 2_000));
                Fault::TransferLeader { region: target.regions(), to: None, back_after }
            }
            StormKind::Starve => Fault::Starve(Stay { target, lasts: Some(self.between("for", 5_000, 20_000)) }),
            StormKind::Isolate => Fault::Isolate(Cutoff { target, direction, lasts }),
            StormKind::Partition => {
                // One side is drawn, at least one node and not all.
                let side = self.draws.range(format_args!("{}/side", self.name), 1..(1 << self.nodes.min(16)) - 1);
                let on_side = |node: &u32| side >> ((node - 1) % 16) & 1 == 1;
                let (from, to): (Vec<u32>, Vec<u32>) = (1..=self.nodes).partition(on_side);
                let targets = |nodes: Vec<u32>| nodes.into_iter().map(Target::Node).collect();
                Fault::Partition { from: targets(from), to: targets(to), direction, lasts }
            }
            StormKind::SlowLink => Fault::Link(SlowLink {
                latency: Some(self.between("latency", 20, 800)),
                bytes_per_second: Some(self.number("rate", 20, 2_000) * 1_000),
                ..build::link(target, direction, lasts)
            }),
            StormKind::LossyLink => Fault::Link(SlowLink {
                loss_percent: self.number("loss", 5, 40),
                ..build::link(target, direction, lasts)
            }),
            StormKind::Clog => Fault::Clog { target, to: None, direction, lasts },
            StormKind::Reset => Fault::Reset { target, to: None },
            StormKind::HalfOpen => Fault::HalfOpen { target, to: None },
            StormKind::Cut => {
                let side = self.one_of("side", &[Side::Request, Side::Answer]);
                self.cut(side, None)
            }
            StormKind::LateRequests => self.cut(Side::Request, Some(self.between("late", 200, 6_000))),
            StormKind::SlowDisk => {
                // Where each operation takes its time, others come between two of them.
                let (op, most) = self.one_of("op", &[(DiskOp::Fsync, 500), (DiskOp::Any, 30)]);
                let delay = Some(self.between("delay", most / 25, most));
                self.disk(op, DiskEffect::Slow, delay, lasts)
            }
            StormKind::FailingDisk => {
                let op = self.one_of("op", &[DiskOp::Read, DiskOp::Write, DiskOp::Fsync]);
                self.disk(op, DiskEffect::Eio, None, lasts)
            }
            StormKind::FullDisk => self.disk(DiskOp::Write, DiskEffect::Full, None, lasts),
            StormKind::StalledDisk => self.disk(DiskOp::Any, DiskEffect::Stall, None, lasts),
            StormKind::DyingDisk => {
                use DiskEffect::{CrashAfter, CrashBefore, PowerLossAfter, PowerLossBefore};
                let effects = [PowerLossBefore, PowerLossAfter, CrashBefore, CrashAfter];
                let (effect, nth) = (self.one_of("effect", &effects), self.number("nth", 1, 40));
                Fault::Disk(DiskFault { nth, ..build::disk(target, FileClass::Any, DiskOp::Any, effect) })
            }
            StormKind::BadSector => self.damage(DiskOp::Read, FileClass::Sst, DiskEffect::BadSector, lasts),
            StormKind::Rot => self.damage(DiskOp::Read, FileClass::Sst, DiskEffect::Rot, None),
            StormKind::MisdirectedWrite => self.damage(DiskOp::Write, FileClass::Any, DiskEffect::Misdirect, None),
            StormKind::LyingDisk if self.profile != Profile::Lying => return None,
            StormKind::LyingDisk => self.disk(DiskOp::Fsync, DiskEffect::Lie, None, lasts),
            StormKind::Clock => {
                let offset = self.number("offset", 0, 20_000) as i64 - 10_000;
                let drift_ppm = self.number("drift", 0, 400) as i64 - 200;
                build::clock(target, offset, drift_ppm, None)
            }
            StormKind::FrozenClock => build::clock(target, 0, 0, lasts),
            StormKind::LoseLogEnd => Fault::LoseLogEnd(Death { target, restart_after: restart_after(&self) }),
            StormKind::Messages => {
                let effect = self.one_of("effect", MessageEffect::ALL);
                let delay = effect.needs_delay().then(|| self.number("delay", 5, 6_000));
                build::messages(effect, &[], self.number("percent", 20, 100), self.number("times", 1, 3), delay)
            }
            StormKind::Hold => Fault::Hold(Hold {
                activity: self
                    .one_of("activity", &[Activity::Commit, Activity::Flush, Activity::Write, Activity::Batch]),
                command: None,
                node: Some(target),
                nth: 1,
                lasts: self.between("for", 100, 2_000),
                within: Period::ms(8_000),
            }),
            StormKind::Corrupt => Fault::Corrupt(Corrupt {
                at_percent: None,
                node: target,
                file: self.one_of("file", &[StoredFile::Sst, StoredFile::Manifest]),
            }),
            StormKind::Crowd => Fault::Crowd(Crowd {
                node: target,
                room: self.one_of("room", &[0, 0, 2_000]),
                reserve_percent: None,
                lasts,
            }),
            StormKind::SlowCpu => {
                Fault::SlowCpu(SlowCpu { node: target, per_row: self.between("per_row", 5, 200), lasts })
            }
            StormKind::Broker => self.broker(lasts),
            StormKind::Producers => self.producers(lasts),
            StormKind::IsolateFromBrokers => Fault::IsolateFromBrokers(Stay { target, lasts }),
        })
    }

    /// It loses no message, so no source has to stop.
    fn broker(&self, lasts: Option<Period>) -> Fault {
        use BrokerEffect::{CutAnswers, Down, LoseAnswers, MoveLeaders, Silent};
        let effect = self.one_of("effect", &[MoveLeaders, LoseAnswers, CutAnswers, Down, Silent]);
        let lasts = if effect.keys().contains(&"for") { lasts } else { None };
        Fault::Broker(BrokerFault { effect, topic: None, number: None, times: None, lasts })
    }

    fn producers(&self, lasts: Option<Period>) -> Fault {
        let effect = self.one_of("effect", ProducerEffect::ALL);
        let (bytes, lasts) = match effect {
            ProducerEffect::LoseAck | ProducerEffect::Forget => (None, None),
            ProducerEffect::Delay => (None, lasts),
            ProducerEffect::Limit => (Some(self.number("bytes", 80, 1_000)), lasts),
        };
        Fault::Producers(ProducerFault { effect, bytes, lasts })
    }

    fn disk(&self, op: DiskOp, effect: DiskEffect, delay: Option<Period>, lasts: Option<Period>) -> Fault {
        Fault::Disk(DiskFault { delay, lasts, ..build::disk(self.target.clone(), FileClass::Any, op, effect) })
    }

    /// Of one operation. `repairable`: the files that are meant where what is damaged must be repairable; the disk does it to no other
    /// one (`run::inject::disks`).
    fn damage(&self, op: DiskOp, repairable: FileClass, effect: DiskEffect, lasts: Option<Period>) -> Fault {
        let files = if self.profile == Profile::Unbounded { FileClass::Any } else { repairable };
        let nth = self.number("nth", 1, 5);
        Fault::Disk(DiskFault { nth, times: Some(1), lasts, ..build::disk(self.target.clone(), files, op, effect) })
    }

    /// Of requests that are sent continuously, by any node.
    fn cut(&self, side: Side, late: Option<Period>) -> Fault {
        let kind = build::named(if self.nodes == 1 { "write" } else { self.one_of("kind", &["write", "append"]) });
        let (nth, times) = (self.number("nth", 1, 5), self.number("times", 1, 3));
        Fault::Cut { kind, side, nth, times, late, from: None, to: None }
    }

    fn between(&self, what: &str, least: u64, most: u64) -> Period {
        Period::ms(self.number(what, least, most))
    }

    fn number(&self, what: &str, least: u64, most: u64) -> u64 {
        self.draws.range(format_args!("{}/{what}", self.name), least..most + 1)
    }

    fn one_of<T: Copy>(&self, what: &str, choices: &[T]) -> T {
        *self.draws.pick(format_args!("{}/{what}", self.name), choices).expect("there are choices")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The kinds that `every_random_fault_has_its_effect` cannot have, each with the reason.
    const EXCUSED: &[(StormKind, &str)] = &[
        (StormKind::LyingDisk, "it loses acknowledged rows"),
        (StormKind::Crowd, "it makes a correct engine refuse the load"),
        (StormKind::Broker, "the scenario has no source"),
        (StormKind::IsolateFromBrokers, "the scenario has no source"),
        (StormKind::Producers, "the scenario has no sink"),
    ];

    #[test]
    fn the_scenario_of_random_faults_lists_or_excuses_each_kind() {
        let text = include_str!("../../../../scenarios/faults/every_random_fault_has_its_effect.toml");
        let scenario: toml::Table = text.parse().unwrap();
        let words = scenario["matrix"]["kind"].as_array().unwrap().iter().map(|word| word.as_str().unwrap());
        let listed = BTreeSet::from_iter(words);
        for kind in StormKind::ALL {
            let excuse = EXCUSED.iter().find(|(excused, _)| excused == kind);
            assert_ne!(listed.contains(kind.to_string().as_str()), excuse.is_some(), "{kind}: {excuse:?}");
        }
    }
}
