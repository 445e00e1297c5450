//! The faults of storms, drawn by seed: whom each hits, when, how hard and for how long.

use super::model::PlannedFault;
use crate::draw::Draws;
use crate::scenario::build;
use crate::scenario::fault::model::{Fault, StormKind};
use crate::scenario::fault::{
    Cutoff, Death, Direction, DiskEffect, DiskFault, DiskOp, FileClass, FrameKind, Profile, Side, SlowLink, Stay,
};
use crate::scenario::model::Storm;
use crate::scenario::period::Period;
use crate::scenario::target::{Region, Target};
use engine::protocol::Kind;

/// A storm is a row of slots of equal length per kind, one fault somewhere in each: so none of them moves another.
pub(super) fn faults(storm: &Storm, nodes: u32, profile: Profile, draws: &Draws) -> Vec<PlannedFault> {
    let mut everyone: Vec<Target> = (1..=nodes).map(Target::Node).collect();
    everyone.push(Target::Leader(Region::Meta));
    let targets = if storm.targets.is_empty() { &everyone } else { &storm.targets };
    let length = storm.until.ms - storm.from.ms;
    let mut faults = Vec::new();
    for kind in &storm.kinds {
        // What a wiped disk held is never whole again: once is enough.
        let every = if *kind == StormKind::Wipe { length } else { storm.every.ms };
        for slot in 0..length.div_ceil(every) {
            let name = format!("{}/{kind}/{}", storm.name, slot + 1);
            let width = every.min(length - slot * every);
            let at = storm.from.ms + slot * every + draws.range(format_args!("{name}/at"), 0..width);
            let Some(target) = draws.pick(format_args!("{name}/target"), targets).cloned() else { continue };
            let drawn = Drawn { name: &name, target, nodes, profile, draws };
            let Some(fault) = drawn.fault(*kind) else { continue };
            let writes_pending = fault.is_a_death() && draws.chance(format_args!("{name}/writes pending"), 0.5);
            let repairable = kind.is_damage() && profile != Profile::Unbounded;
            faults.push(PlannedFault { name, at: Period::ms(at), writes_pending, repairable, fault });
        }
    }
    faults
}

/// One fault of a storm, whose every draw has its name.
struct Drawn<'a> {
    name: &'a str,
    target: Target,
    nodes: u32,
    profile: Profile,
    draws: &'a Draws,
}

impl Drawn<'_> {
    /// None: the profile has no such fault.
    fn fault(self, kind: StormKind) -> Option<Fault> {
        let target = self.target.clone();
        let restart_after = |drawn: &Self| Some(drawn.between("restart_after", 100, 5_000));
        let lasts = Some(self.between("for", 500, 8_000));
        let direction = self.one_of("direction", &[Direction::Both, Direction::In, Direction::Out]);
        Some(match kind {
            StormKind::PowerLoss => Fault::PowerLoss(Death { target, restart_after: restart_after(&self) }),
            StormKind::Crash => Fault::Crash(Death { target, restart_after: restart_after(&self) }),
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
        })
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

    /// Of requests that come all the time, whoever sends them.
    fn cut(&self, side: Side, late: Option<Period>) -> Fault {
        let kinds = [Kind::Write, Kind::Append];
        let kind = FrameKind(if self.nodes == 1 { Kind::Write } else { self.one_of("kind", &kinds) });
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
