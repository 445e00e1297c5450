//! The columns of the table of overlaps: any fault, with any of its keys, and often without an end.

use super::stage::Cast;
use super::walk::Walk;
use crate::scenario::Action;
use crate::scenario::build::millis;
use crate::scenario::fault::properties::{Loss, Meets, Part};
use crate::scenario::fault::storm::StormKind;
use crate::scenario::fault::wear::StoredFile;
use crate::scenario::fault::{DiskEffect, DiskFault, DiskOp, Fault, FileClass, MessageEffect};
use crate::scenario::target::{Region, Target};

/// A run draws a family first, so that one with many kinds does not crowd out the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    Process,
    Network,
    Messages,
    Disk,
    Space,
    Damage,
    Loss,
    Timing,
    Kafka,
}

/// All other kinds of run are rich in deaths and partitions.
const FAMILIES: &[(Family, u64)] = &[
    (Family::Process, 2),
    (Family::Network, 2),
    (Family::Messages, 4),
    (Family::Disk, 8),
    (Family::Space, 6),
    (Family::Damage, 8),
    (Family::Loss, 1),
    (Family::Timing, 1),
    (Family::Kafka, 1),
];

impl Family {
    fn of(kind: StormKind) -> Family {
        let sample = kind.sample();
        let properties = sample.properties();
        match properties.meets {
            _ if properties.destroys == Loss::Durable && properties.kills.is_some() => Family::Loss,
            _ if properties.destroys == Loss::Durable => Family::Damage,
            _ if properties.refuses_statements => Family::Space,
            meets if meets.part() == Part::Kafka => Family::Kafka,
            Meets::Process | Meets::Task => Family::Process,
            Meets::Traffic | Meets::Connection => Family::Network,
            Meets::Message => Family::Messages,
            Meets::DiskCall => Family::Disk,
            _ => Family::Timing,
        }
    }
}

impl Walk {
    /// A kind of fault: one with this verb, or any. A disk that lies may lose any row, so no oracle could judge it.
    pub(super) fn draw_fault_kind(&self, verb: Option<&str>) -> StormKind {
        let family = self.dice.weighted(FAMILIES);
        let weight = |kind: StormKind| match kind {
            StormKind::LyingDisk => 0,
            _ if verb.map_or(Family::of(kind) != family, |verb| verb != kind.sample().verb()) => 0,
            // These have the most keys.
            StormKind::Messages | StormKind::Corrupt => 6,
            StormKind::FailingDisk | StormKind::SlowDisk | StormKind::StalledDisk => 4,
            StormKind::PowerLoss | StormKind::MisdirectedWrite | StormKind::Crowd => 4,
            _ => 1,
        };
        self.dice.weighted(&Vec::from_iter(StormKind::ALL.iter().map(|kind| (*kind, weight(*kind)))))
    }

    /// Gives a fault of Kafka a source or a sink to meet.
    pub(super) fn prepare_fault(&mut self, kind: StormKind) {
        if kind == StormKind::Producers || kind.needs_kafka() && self.dice.percent(50) {
            self.prepare_sink();
        } else if kind.needs_kafka() && self.scenario.cluster.kafka.is_none() {
            self.add_source();
        }
    }

    pub(super) fn draw_target(&self, kind: StormKind, cast: &Cast) -> Target {
        let region = Region::Of(cast.subject.clone(), 0);
        let all_weight = match Family::of(kind) {
            Family::Loss => 0,
            Family::Damage => 12,
            Family::Space => 3,
            _ => 1,
        };
        self.dice.weighted(&[
            (cast.target(), 18),
            (Target::Leader(region.clone()), 4),
            (Target::RandomReplica(region), 4),
            (Target::Leader(Region::Meta), 1),
            (Target::RandomNode, 2),
            (Target::EveryNode, all_weight),
        ])
    }

    /// A fault as a storm draws it, and then beyond the limits of a storm.
    pub(super) fn draw_fault(&mut self, kind: StormKind, target: Target) -> Fault {
        let may_stay = (target != Target::EveryNode || kind.refuses_statements()) && !kind.needs_kafka();
        let mut fault = kind.draw(target, self.nodes as u32, self.dice.range(0, u32::MAX.into()), None);

        match &mut fault {
            Fault::Disk(disk) if !disk.effect.is_deadly() => self.vary_disk_fault(disk),
            Fault::Messages(messages) if self.dice.percent(75) => {
                messages.percent = 100;
                // A retry hides a lost message at once. A late copy meets all that has happened since.
                if !messages.effect.needs_delay() && self.dice.percent(60) {
                    (messages.effect, messages.delay) = (MessageEffect::Repeat, millis(1));
                }
                messages.delay = messages.delay.and(millis(self.dice.pick(&[2_500, 15_000, 60_000, 60_000])));
            }
            Fault::Clock { offset, .. } if self.dice.percent(30) => offset.ms *= 360,
            Fault::Crowd(crowd) => {
                crowd.room = self.dice.pick(&[0, 0, 0, 0, 20_000, 60_000]);
                // A node acts differently below a half and below a quarter of its reserve.
                crowd.reserve_percent = self.dice.pick(&[None, None, Some(48), Some(48), Some(48), Some(20)]);
                self.note("environment", "crowded disks");
            }
            Fault::Corrupt(corrupt) => {
                // Tables have many more files than a node or meta has.
                let has_index = self.catalog.jobs.iter().any(|job| job.index.is_some());
                let weight = |file: &StoredFile| match file {
                    StoredFile::Sst => 10,
                    StoredFile::Index => 4 * u64::from(has_index),
                    _ => 1,
                };
                corrupt.file =
                    self.dice.weighted(&Vec::from_iter(StoredFile::ALL.iter().map(|file| (*file, weight(file)))));
                self.note("corrupted", &corrupt.file.to_string());
            }
            _ => {}
        }
        if let Some(timer) = fault.timer().filter(|_| may_stay && self.dice.percent(80)) {
            *timer = None;
        }
        fault
    }

    /// The steps that inject the fault. One flipped bit seldom meets the operation, so most disks get several.
    pub(super) fn spread_damage(&self, fault: Fault) -> Vec<Action> {
        let has_many_files = matches!(&fault, Fault::Corrupt(corrupt) if corrupt.file == StoredFile::Sst);
        vec![Action::Fault(fault); if has_many_files { self.dice.pick(&[1, 2, 4, 8]) } else { 1 }]
    }

    fn vary_disk_fault(&self, disk: &mut DiskFault) {
        // A short run makes few calls, and a bad disk spoils several in a row.
        if disk.times.is_some() && self.dice.percent(85) {
            (disk.nth, disk.times) = (1, Some(self.dice.pick(&[1, 1, 2, 8])));
        }
        match disk.effect {
            // Damage at the end of a log looks like a torn write.
            DiskEffect::Misdirect => {
                disk.files = self.dice.pick(&[FileClass::Sst, FileClass::Sst, FileClass::Sst, FileClass::Manifest])
            }
            effect if effect.only_with().is_some() => {}
            DiskEffect::Full => disk.files = self.dice.pick(FileClass::ALL),
            DiskEffect::Slow if self.dice.percent(50) => disk.op = DiskOp::Fsync,
            _ if self.dice.percent(60) => (disk.files, disk.op) = (FileClass::Sst, DiskOp::Read),
            _ if self.dice.percent(50) => {
                (disk.files, disk.op) = (self.dice.pick(FileClass::ALL), self.dice.pick(DiskOp::ALL))
            }
            _ => {}
        }
        if disk.effect == DiskEffect::Slow && self.dice.percent(80) {
            // Beyond an election timeout, and up to the time after which a node is dead.
            let dead_ms = self.settings.most("node_dead_ms").min(60_000);
            disk.delay =
                millis(self.dice.pick(&[self.settings.most("election_min_ms"), 3 * dead_ms / 4, 9 * dead_ms / 10]));
        }
    }
}
