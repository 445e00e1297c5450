//! A node reports damage only where a fault caused it. This is a check of the oracle `disk_images`.
//!
//! The engine repairs a damaged replica from its peers, so a bug that destroys a file would otherwise end in a clean
//! run.
//!
//! | report | the fault that explains it |
//! |---|---|
//! | a damaged SST | a failed read or a change of that file, or a change of its replica's manifest or folder |
//! | a damaged manifest or catalog | a change of such a file of the same replica |
//! | a damaged log | a failed read or a change of the log |
//! | a log that is discarded | a change of the log, or failed reads of it and a minute in which it has not opened |
//! | a replica that does not fit its log | a change of its manifest or of the log |
//! | a repair from a peer | a failed read or a change of the replica's files or of the log |
//! | a replica that stopped and is reopened | any fault of the replica's files, of the log or of the node's own files |
//! | a node that stopped | its removal, or any fault of its disk; for damage, a failed read or a change |
//!
//! Harm follows a file through its renames. A failed write or sync explains no damage. A disk that lied about a sync
//! and then lost power explains everything on its node.
//!
//! A failed read changes nothing, so it explains no other lasting damage. It counts only in a process in which a read failed,
//! and a copy of the disk at the time of the report must be sound.
//!
//! Does not check: a run that starts from stored data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::Error;
use engine::error::Invalid;
use engine::event::Event;
use engine::meta::{Command, MetaState};
use engine::types::{NodeId, ReplicaId};

use super::checks::Checks;
use super::images::{DiskImageOracle, NAME, Suspect};
use super::placement::Placement;
use super::truth::{Disk, replica_of};
use super::{Context, Notice, Oracle, Violation, excuse, fail, violation};
use crate::disk::{Class, Harm, SimDisk};
use crate::facts::Model;

/// Evidence lists this many of the files that faults have hit.
const LISTED: usize = 5;

/// A read error may pass. So a node must have tried for this long before it discards its log.
const UNREADABLE_MIN: Duration = Duration::from_secs(60);

/// What a node reports.
#[derive(Clone, Copy, Debug)]
enum Report<'a> {
    Damaged(&'a str),
    /// The node has discarded its log because of this file.
    Rejoined(&'a str),
    Repaired(ReplicaId),
    Reopening(ReplicaId, &'a str),
    Stopped(&'a Error),
}

/// Compares reports of damage with the faults that hit each disk.
#[derive(Default)]
pub(crate) struct Damage {
    disks: BTreeMap<NodeId, SimDisk>,
    has_faults: bool,
    pub(crate) checks: Checks,
    /// The reads that had failed on each disk when its process started.
    old_read_errors: BTreeMap<NodeId, u64>,
    /// When each node last started or opened its log.
    log_tried_since: BTreeMap<NodeId, Duration>,
    /// The latest copy for each reported file.
    suspects: BTreeMap<(NodeId, String), Suspect>,
}

impl Damage {
    /// Checks that a fault of the node's disk explains its report.
    fn check_report(&mut self, context: &Context<'_>, node: NodeId, report: Report<'_>) -> Result<(), Violation> {
        let Some(disk) = self.disks.get(&node) else { return Ok(()) };
        let effects = disk.effects();
        let harms = disk.harms();
        let is_explained = |by: Harm| harms.iter().any(|(path, harm)| *harm == by && report.follows(path, by));
        if is_explained(Harm::Changed) || is_explained(Harm::Failed) {
            return Ok(());
        }
        if self.checks.excuses(NAME, excuse::damage_report(&Disk::of(disk))) {
            return Ok(());
        }
        let is_recent = self.old_read_errors.get(&node) < Some(&effects.reads_failed);
        let is_damage = matches!(report, Report::Damaged(_) | Report::Repaired(_) | Report::Rejoined(_));
        let has_lasted = self.log_tried_since.get(&node).is_some_and(|since| context.at >= *since + UNREADABLE_MIN);
        let is_hasty = matches!(report, Report::Rejoined(_)) && !has_lasted;
        if !is_explained(Harm::Unreadable) || is_damage && !is_recent || is_hasty {
            return self.checks.broken(NAME, report.unexplained(node, &harms));
        }

        if let (Report::Damaged(file), Some(images)) = (report, context.earlier::<DiskImageOracle>()) {
            let suspect = Suspect { node, file: file.to_string(), disk: disk.copy(), promises: images.promises(node) };
            self.suspects.insert((node, file.to_string()), suspect);
        }
        Ok(())
    }

    /// Checks a file that the node has replaced from its memory. A read error may have made it look damaged.
    fn check_rewritten(&mut self, node: NodeId, file: &str) -> Result<(), Violation> {
        let Some(disk) = self.disks.get(&node) else { return Ok(()) };
        let (report, harms) = (Report::Damaged(file), disk.harms());
        let explains = |(path, harm): &(String, Harm)| *harm != Harm::Failed && report.follows(path, Harm::Changed);
        if harms.iter().any(explains) || self.checks.excuses(NAME, excuse::damage_report(&Disk::of(disk))) {
            return Ok(());
        }
        self.checks.broken(NAME, report.unexplained(node, &harms))
    }

    /// The copies that are still to be checked.
    pub(crate) fn take_suspects(&mut self) -> Vec<Suspect> {
        std::mem::take(&mut self.suspects).into_values().collect()
    }
}

impl Oracle for Damage {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Stored data may have been damaged before the run.
    fn needs_history(&self) -> bool {
        true
    }

    fn on_event(&mut self, context: &Context<'_>, event: &Event) -> Result<(), Violation> {
        let node = context.node;
        if matches!(event, Event::NodeStarted { .. } | Event::LogOpened { .. }) {
            self.log_tried_since.insert(node, context.at);
        }
        let report = match event {
            Event::FileRewritten { file } => return self.check_rewritten(node, file),
            Event::FileDamaged { file, .. } | Event::ReplicaLost { file, .. } => Report::Damaged(file),
            Event::NodeRejoined { file, .. } => Report::Rejoined(file),
            Event::LogOpened { rotten: 1.., .. } => Report::Damaged("log"),
            Event::ReplicaMended { replica, .. } => Report::Repaired(*replica),
            Event::ReplicaReopening { replica, reason, .. } => Report::Reopening(*replica, reason),
            _ => return Ok(()),
        };
        self.check_report(context, node, report)
    }

    fn on_notice(&mut self, context: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        let is_unharmed = || !self.has_faults && self.disks.values().all(|disk| disk.harms().is_empty());
        match notice {
            Notice::MetaApplied(Command::StartRepair { from, .. }, ..) if is_unharmed() => {
                let evidence = vec![format!("meta replaces a replica on {from}, and no fault has been injected")];
                return fail(NAME, "a replica is rebuilt, and no fault explains it", evidence);
            }
            Notice::Started(node, disk) => {
                self.disks.insert(node, disk.clone());
                self.old_read_errors.insert(node, disk.effects().reads_failed);
            }
            // A scenario may give a node options that it refuses.
            Notice::Stopped(_, Error::Invalid { code: Invalid::Option, .. }) => {}
            Notice::Stopped(node, _) if context.earlier::<Placement>().is_some_and(|of| of.is_removed(node)) => {}
            Notice::Stopped(node, err) => return self.check_report(context, node, Report::Stopped(err)),
            Notice::Fault => self.has_faults = true,
            _ => {}
        }
        Ok(())
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        self.checks.clone()
    }
}

impl Report<'_> {
    /// Whether this harm to the file or folder at `path` explains the report.
    fn follows(self, path: &str, harm: Harm) -> bool {
        let is_log = Class::of(path) == Class::Log;
        let is_of = |replica: ReplicaId| replica_of(path) == Some(replica);
        match self {
            Report::Damaged(_) | Report::Repaired(_) if harm == Harm::Failed => false,
            Report::Rejoined(file) => is_log && (harm == Harm::Changed || harm == Harm::Unreadable && file == path),
            // Only an SST and a log entry count as damaged when they cannot be read. Other reads are retried.
            Report::Damaged(file) if harm == Harm::Unreadable => match Class::of(file) {
                Class::Sst => file == path,
                Class::Log => is_log,
                Class::Manifest | Class::Other => false,
            },
            Report::Damaged(file) if file == path => true,
            Report::Damaged(file) if is_log => Class::of(file) == Class::Log || is_replica_folder(file),
            Report::Damaged(file) => replica_of(file).is_some_and(is_of) && Class::of(path) != Class::Sst,
            Report::Repaired(replica) => is_log || is_of(replica),
            Report::Reopening(replica, _) => is_of(replica) || replica_of(path).is_none() && !path.is_empty(),
            Report::Stopped(err) => harm != Harm::Failed || !matches!(err, Error::Damaged { .. }),
        }
    }

    fn unexplained(self, node: NodeId, harms: &BTreeSet<(String, Harm)>) -> Violation {
        let (signature, what) = match self {
            Report::Damaged(file) | Report::Rejoined(file) => {
                ("a file is damaged, and no fault did it", format!("{file} is damaged or missing"))
            }
            Report::Repaired(replica) => (
                "a replica is repaired, and no fault explains it",
                format!("replica {replica} was repaired from a peer"),
            ),
            Report::Reopening(replica, reason) => {
                ("a replica stops, and no fault explains it", format!("replica {replica} stopped: {reason}"))
            }
            Report::Stopped(reason) => ("a node stops, and no fault explains it", format!("it stopped: {reason}")),
        };
        let mut evidence = vec![format!("{node} reports: {what}")];
        evidence.push(match harms.len() {
            0 => "no fault has hit its disk".to_string(),
            count => format!("no fault on its disk explains that; there were {count}, among them:"),
        });
        evidence.extend(harms.iter().take(LISTED).map(|(path, harm)| match harm {
            Harm::Failed => format!("  a write or sync of {path} failed"),
            Harm::Unreadable => format!("  a read of {path} failed"),
            Harm::Changed if path.is_empty() => "  the disk was replaced".to_string(),
            Harm::Changed => format!("  {path} was changed or erased"),
        }));
        violation(NAME, signature, evidence)
    }
}

fn is_replica_folder(path: &str) -> bool {
    replica_of(path).is_some() && path.matches('/').count() == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_explains_only_its_own_damage() {
        let (sst, other_sst) = ("replicas/4/sst/7.parquet", "replicas/4/sst/8.parquet");
        let (manifest, segment) = ("replicas/4/manifest/3.delta", "log/00000000000000000002.seg");
        let damage = Error::Damaged { file: "log".to_string(), message: "a wrong checksum".to_string() };
        for (report, path, harm, is_explained) in [
            (Report::Damaged(sst), sst, Harm::Unreadable, true),
            (Report::Damaged(manifest), manifest, Harm::Unreadable, false),
            (Report::Damaged("replicas/4"), segment, Harm::Unreadable, false),
            (Report::Rejoined(segment), segment, Harm::Unreadable, true),
            (Report::Rejoined("log"), segment, Harm::Unreadable, false),
            (Report::Rejoined(segment), segment, Harm::Failed, false),
            (Report::Rejoined(segment), segment, Harm::Changed, true),
            (Report::Damaged(sst), sst, Harm::Failed, false),
            (Report::Damaged(sst), other_sst, Harm::Changed, false),
            (Report::Damaged(sst), manifest, Harm::Failed, false),
            (Report::Damaged(sst), manifest, Harm::Unreadable, false),
            (Report::Damaged(sst), segment, Harm::Changed, false),
            (Report::Damaged(manifest), "replicas/4", Harm::Changed, true),
            (Report::Damaged(manifest), "replicas/41", Harm::Changed, false),
            (Report::Damaged("replicas/4"), "log", Harm::Changed, true),
            (Report::Damaged(segment), "", Harm::Changed, false),
            (Report::Repaired(ReplicaId(5)), sst, Harm::Changed, false),
            (Report::Reopening(ReplicaId(5), ""), segment, Harm::Failed, true),
            (Report::Reopening(ReplicaId(5), ""), sst, Harm::Failed, false),
            (Report::Stopped(&damage), segment, Harm::Failed, false),
            (Report::Stopped(&damage), "", Harm::Changed, true),
        ] {
            assert_eq!(report.follows(path, harm), is_explained, "{report:?} after {harm:?} of {path:?}");
        }
    }
}
