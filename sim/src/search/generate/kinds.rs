//! Draws one fault of a class. A [`StormKind`] gives the fault, and this module aims it at the work of the run.

use super::faults::{Class, Drawn, Place};
use super::topics::{self, Topic};
use super::walk::Walk;
use crate::scenario::build::{self, millis, named};
use crate::scenario::fault::requests::FrameKind;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::fault::{
    Cutoff, Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, MessageEffect, Side, SlowLink,
};
use crate::scenario::period::Period;
use crate::scenario::target::Target;

/// The class of a kind, and its weight in that class. None: only storms, rules of their own and pairs have it.
fn class_of(kind: StormKind) -> Option<(Class, u64)> {
    use StormKind::*;
    Some(match kind {
        PowerLoss => (Class::Death, 9),
        Crash => (Class::Death, 5),
        CrashLoop => (Class::Death, 1),
        LoseLogEnd => (Class::Death, 2),
        Isolate => (Class::Network, 8),
        Partition => (Class::Network, 4),
        Clog | Reset => (Class::Network, 3),
        Starve | HalfOpen => (Class::Network, 1),
        TransferLeader => (Class::Leadership, 2),
        TransferAndBack => (Class::Leadership, 1),
        Cut | LateRequests | Messages => (Class::Messages, 1),
        FailingDisk => (Class::DiskError, 11),
        FullDisk => (Class::DiskError, 1),
        DyingDisk => (Class::DiskError, 4),
        SlowDisk => (Class::Delay, 6),
        StalledDisk | Pause => (Class::Delay, 4),
        SlowLink => (Class::Delay, 3),
        SlowNode => (Class::Delay, 2),
        LossyLink => (Class::Delay, 1),
        Clock => (Class::Clock, 5),
        FrozenClock => (Class::Clock, 1),
        Rot => (Class::Damage, 2),
        Wipe | WipeReplica | WipeLog | BadSector | MisdirectedWrite => (Class::Damage, 1),
        LyingDisk | Hold | Corrupt | Crowd | SlowCpu | Stop | RollingRestart => return None,
        Broker | Producers | IsolateFromBrokers => return None,
    })
}

impl Walk {
    /// One fault of the class. Faults of messages and disks prefer what `topic` uses.
    pub(super) fn fault(&mut self, class: Class, topic: &'static Topic, Place { node, region }: Place) -> Drawn {
        let is_second_loss = class == Class::Damage && (self.faults.has_damaged || self.faults.storm_damages);
        let class = if is_second_loss { Class::Death } else { class };
        self.faults.has_damaged |= class == Class::Damage;
        let kind = self.kind_of(class);

        let ms = self.outage_ms();
        let mut fault = kind.draw(node, self.nodes as u32, self.dice.range(0, u32::MAX.into()), millis(ms));
        match &mut fault {
            Fault::PowerLoss(death) | Fault::Crash(death) if self.dice.percent(15) => death.target = Target::EveryNode,
            Fault::CrashLoop { every, .. } => *every = Period::ms(self.dice.spread(2, 500)),
            Fault::Isolate(Cutoff { direction, .. }) | Fault::Clog { direction, .. } if self.dice.percent(50) => {
                *direction = Direction::Both
            }
            Fault::Partition { from, to, direction, .. } => {
                // The sides need not cover all nodes: a node in neither reaches both.
                for side in [from, to] {
                    *side = self.dice.shuffled(std::mem::take(side));
                    side.truncate(self.dice.range(1, 2 * side.len() as u64 - 1) as usize);
                }
                *direction = self.dice.pick(&[*direction, Direction::Both]);
            }
            Fault::Link(SlowLink { bytes_per_second: Some(rate), .. }) if self.dice.percent(33) => *rate = 20_000,
            Fault::TransferLeader { region: aimed, to, back_after } => {
                (*aimed, *to) = (region, Some(Target::RandomNode));
                *back_after = back_after.map(|_| Period::ms(self.dice.spread(1, 500)));
            }
            Fault::Clock { offset, .. } if kind == StormKind::Clock && self.dice.percent(40) => {
                offset.ms = self.dice.pick(&[48, -1]) * 3_600_000
            }
            Fault::Cut { .. } | Fault::Messages(_) => fault = self.aim_at_messages(kind, topic),
            Fault::Disk(disk) if class == Class::DiskError => self.aim_at_files(disk, topic),
            Fault::Disk(disk) if class == Class::Damage => {
                (disk.nth, disk.lasts) = (self.dice.range(1, 3), None);
                // Damage at the end of a log looks like a torn write.
                if disk.effect == DiskEffect::Misdirect {
                    disk.files = self.dice.pick(&[FileClass::Sst, FileClass::Manifest]);
                }
            }
            Fault::Disk(disk) if disk.effect == DiskEffect::Stall => {
                disk.files = self.dice.pick(&[FileClass::Any, FileClass::Log, FileClass::Sst, FileClass::Manifest]);
                disk.op = self.dice.pick(&[DiskOp::Any, DiskOp::Fsync, DiskOp::Read]);
            }
            _ => {}
        }
        self.note("fault", fault.verb());

        let (ms, recovery) = match class {
            Class::Death => (ms, &topics::RESTART),
            Class::Damage => (ms, &topics::REPAIR),
            Class::Network | Class::Delay if fault.timer().is_some() => (ms, &topics::ELECTION),
            Class::Network | Class::Delay | Class::Clock => (0, &topics::WRITE),
            Class::Leadership => (0, &topics::TRANSFER),
            Class::Messages => (0, topic),
            Class::DiskError if kind == StormKind::DyingDisk => (0, &topics::RESTART),
            Class::DiskError => (0, &topics::REPAIR),
        };
        Drawn { fault, ms, recovery }
    }

    fn kind_of(&self, class: Class) -> StormKind {
        let may_lose_log_end = self.nodes > 2 && !self.is_single && !self.faults.destroy_data();
        let is_possible = |kind: StormKind| match kind {
            StormKind::LoseLogEnd => may_lose_log_end,
            StormKind::Partition | StormKind::Starve => self.nodes > 1,
            _ => true,
        };
        let weight = |kind: StormKind| class_of(kind).filter(|(of, _)| *of == class && is_possible(kind));
        self.dice.weighted(&Vec::from_iter(StormKind::ALL.iter().filter_map(|kind| Some((*kind, weight(*kind)?.1)))))
    }

    /// A message arrives among the next few statements, around its retry, or long after.
    pub(super) fn lateness(&self) -> u64 {
        let timeout = self.settings.most("rpc_timeout_ms");
        match self.dice.range(0, 3) {
            0 | 1 => self.dice.range(5, 200),
            2 => self.dice.range(timeout / 2, 2 * timeout),
            _ => self.dice.range(2 * timeout, 2 * timeout + 20_000),
        }
    }

    /// A kind of request that `topic` sends, or sometimes any kind.
    pub(super) fn message_kind(&self, topic: &Topic) -> FrameKind {
        if self.dice.percent(90) {
            return named(self.dice.pick(topic.messages));
        }
        self.dice.pick(&Vec::from_iter(FrameKind::all()))
    }

    fn aim_at_messages(&mut self, of: StormKind, topic: &Topic) -> Fault {
        let (kind, times, late) = (self.message_kind(topic), self.dice.pick(&[1, 1, 2, 4]), self.lateness());
        let (side, nth) = (self.dice.pick(Side::ALL), self.dice.spread(1, 4));
        let cut = |late| Fault::Cut { kind, side, nth, times, late, from: None, to: None };
        let (effect, fault) = match of {
            StormKind::Cut => ("lost", cut(None)),
            // A request of the kind `sql` has no id, so a copy of it would run again.
            StormKind::Messages if kind.kinds().any(|kind| MessageEffect::Repeat.applies_to(kind)) => {
                ("repeated", build::messages(MessageEffect::Repeat, &[&kind.to_string()], 100, times, Some(late)))
            }
            _ => ("late", cut(millis(late))),
        };
        self.note("message", &format!("{kind} {effect}"));
        fault
    }

    fn aim_at_files(&self, disk: &mut DiskFault, topic: &Topic) {
        use DiskOp::{Any, Fsync, Read, Remove, Rename, Truncate, Write};
        let ops = [(Fsync, 8), (Write, 2), (Rename, 3), (Read, 2), (Any, 3), (Remove, 1), (Truncate, 1)];
        if disk.effect != DiskEffect::Full {
            disk.op = if topic.files.is_empty() { Read } else { self.dice.weighted(&ops) };
        }
        if self.dice.percent(85) {
            disk.files = named(self.dice.pick(topic.classes));
        }
        if self.dice.percent(25) {
            disk.node = Target::EveryNode;
        }
        disk.nth = self.dice.range(1, 4);

        if !disk.effect.is_deadly() {
            (disk.times, disk.lasts) = match self.dice.percent(75) {
                true => (Some(self.dice.pick(&[1, 1, 1, 2, 3])), None),
                false => (None, millis(self.dice.spread(50, 3_000))),
            };
        }
    }
}
