//! Every reason for which damage or a loss lets a run pass without a check. Pure.
//!
//! An excuse gets [facts](super::truth), and returns the reason that the account counts. Its first doc line is its
//! rule. It needs two tests: a case that it covers, and the nearest one that it does not.
//!
//! A replica is *intact* if no fault has erased or damaged its files or its log. The record of damage follows a file
//! through its renames.
//!
//! Not here: what a region is [owed](super::owed) beside a sick node, and the limits of the reference.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::Path;

use engine::error::Invalid;
use engine::types::{TableId, Value};

use super::ledger::Tick;
use super::truth::{Disk, LostWrites, Stored};
use crate::disk::Class;
use crate::facts::Model;
use crate::outcome::account::Skip;

/// A row may be missing if a later recovery lost a write of its key, or if a disk has lied and lost power.
///
/// Each lost write covers one row. That is any row of the name, if its table has no key or is gone.
pub(crate) fn missing_row(
    losses: &mut [LostWrites],
    disks: &[Disk],
    (name, id): (&str, Option<TableId>),
    key: &[Value],
    written: Tick,
) -> Option<Result<(), Skip>> {
    for loss in losses.iter_mut().filter(|loss| written <= loss.at && loss.table.as_ref().is_none_or(|it| it == name)) {
        let lost =
            if id.is_some() && loss.keyed == id { loss.writes.remove_entry(key) } else { loss.writes.pop_first() };
        if let Some((key, writes)) = lost {
            loss.writes.extend((writes > 1).then_some((key, writes - 1)));
            return Some(loss.unproven.map_or(Ok(()), Err));
        }
    }
    disks.iter().find_map(damage_report).map(Err)
}

/// A query proves nothing if it reads a table whose rows the simulator's remedy gave up.
pub(crate) fn query(losses: &[LostWrites], tables: &[String]) -> Option<Skip> {
    let mut given_up = losses.iter().filter(|loss| loss.is_by_remedy && loss.rows > 0).flat_map(|loss| &loss.table);
    given_up.any(|table| tables.contains(table)).then_some(Skip::GivenUp)
}

/// The engine may erase a last copy that is damaged, or whose node a statement has given up.
pub(crate) fn erasure(copy: &Stored) -> Option<Skip> {
    let is_damaged = !copy.is_a_copy() || copy.has_lying_disk;
    is_damaged.then_some(Skip::Damaged).or(copy.is_given_up.then_some(Skip::GivenUp))
}

/// The trash may erase a copy that only a recovery or a fault made the last one, after `trash_keep_ms` or on a full disk.
pub(crate) fn emptying(copy: &Stored) -> Option<Skip> {
    let skip = copy.has_expired.then_some(Skip::GivenUp).or(copy.has_full_disk.then_some(Skip::NoRoom));
    if copy.set_aside.is_some() && copy.is_superseded { skip } else { None }
}

/// A recovery may pass over an intact replica that is out of its reach. The replica's files must stay.
pub(crate) fn passing_over(copy: &Stored) -> Option<Skip> {
    copy.is_out_of_reach.then_some(Skip::Damaged)
}

/// A scan may fail at a corrupted file of an only replica. It may fail at a file with a read error until the repair.
pub(crate) fn scan(disk: &Disk, file: &str, has_peers: bool, awaits_repair: bool) -> Option<Skip> {
    let is_same = |path: &String| path == file || [Class::of(path), Class::of(file)] == [Class::Log; 2];
    let is_excused =
        !has_peers && disk.corrupted.contains(file) || awaits_repair && disk.unreadable.iter().any(is_same);
    is_excused.then_some(Skip::Damaged)
}

/// A replica may refuse a scan because its view has failed, or while it lacks the end of its fill.
pub(crate) fn refusal(code: Invalid, is_filled: bool) -> Option<Skip> {
    (code == Invalid::ViewFailed || !is_filled).then_some(Skip::Refused)
}

/// Under the profile `unbounded`, a node with a damaged disk may stop, and its replicas may stay unreadable.
pub(crate) fn lasting_damage(disk: &Disk, is_unbounded: bool) -> Option<Skip> {
    (is_unbounded && disk.was_damaged).then_some(Skip::BeyondRepair)
}

/// When a node promises a vote or an entry, a corrupted log or a disk that has lied need not hold it.
pub(crate) fn promise(disk: &Disk) -> Option<Skip> {
    (disk.has_lied || disk.corrupted.iter().any(|path| Class::of(path) == Class::Log)).then_some(Skip::Damaged)
}

/// A node may report any damage after its disk has lied and lost power.
pub(crate) fn damage_report(disk: &Disk) -> Option<Skip> {
    (disk.has_lied && disk.has_lost_power).then_some(Skip::BeyondRepair)
}

/// A node need not open its store while it has a corrupted file other than an SST, or a wiped replica.
pub(crate) fn closed_store(disk: &Disk, has_wiped_replica: bool) -> Option<Skip> {
    (has_wiped_replica || disk.corrupted.iter().any(|path| Class::of(path) != Class::Sst)).then_some(Skip::Damaged)
}

/// The scrub may leave a corrupted SST if no peer is intact.
pub(crate) fn latent_file(file: &str, peers: &[Stored]) -> Option<Skip> {
    (Class::of(file) == Class::Sst && !peers.iter().any(Stored::is_a_copy)).then_some(Skip::BeyondRepair)
}

/// The endings, the remedies and the demand on the scrub are left out once a disk has lied.
pub(crate) fn progress(disks: &[Disk]) -> Option<Skip> {
    disks.iter().any(|disk| disk.has_lied).then_some(Skip::BeyondRepair)
}

/// Only the ending `settle` runs beside corrupted files, unless they are on one node that the others can replace.
///
/// Each disk comes with whether they can.
pub(crate) fn restart(disks: &[(Disk, bool)]) -> Option<Skip> {
    let may_read = |path: &String| !path.starts_with("damaged/");
    let damaged = Vec::from_iter(disks.iter().filter(|(disk, _)| disk.corrupted.iter().any(may_read)));
    (!matches!(damaged[..], [] | [(_, true)])).then_some(Skip::BeyondRepair)
}

/// An image of a disk need not hold the content of a corrupted file.
pub(crate) fn image_file(corrupted: &BTreeSet<String>, file: &str) -> Option<Skip> {
    corrupted.contains(file).then_some(Skip::Damaged)
}

/// In an image, a log or a manifest may report any damage if one of its files is corrupted.
///
/// `folder` is that of the log or of the replica.
pub(crate) fn image_folder(corrupted: &BTreeSet<String>, folder: &str) -> Option<Skip> {
    let is_part =
        |path: &String| Path::new(path).starts_with(folder) && !Path::new(path).starts_with(format!("{folder}/sst"));
    corrupted.iter().any(is_part).then_some(Skip::Damaged)
}

/// In an image, a log need not open while its node sets it aside as damaged, and promises nothing.
pub(crate) fn discarded_log(is_discarding: bool) -> Option<Skip> {
    is_discarding.then_some(Skip::Damaged)
}

/// A node may keep a file whose removal may have failed, and the files of a manifest that a fault has hit.
pub(crate) fn leftover(disk: &Disk, file: &str) -> Option<Skip> {
    let folder = file.rsplit_once('/').map_or("", |(folder, _)| folder);
    let is_excused = match Class::of(file) {
        // What a failed checkpoint leaves is removed by the next one.
        Class::Manifest => disk.hit.iter().any(|hit| hit.starts_with(folder)),
        _ => disk.unremovable.contains(file),
    };
    is_excused.then_some(Skip::DiskError)
}

/// A replica may lack the entries and votes that a fault has erased. It may then be dropped as a voter, as may one that a recovery gave up.
pub(crate) fn lost_replica(is_erased: bool, is_given_up: bool) -> Option<Skip> {
    is_erased.then_some(Skip::Damaged).or(is_given_up.then_some(Skip::Invalidated))
}

/// A view must fail once its regions or feeders have lost entries. Its rows, positions and progress are no longer checked.
pub(crate) fn doomed_view(model: &Model, view: TableId) -> Option<Skip> {
    model.is_doomed(view).then_some(Skip::Invalidated)
}

/// The job of an index may stay ready after a recovery has set a region of its table back.
pub(crate) fn rewound_index(rewound: &BTreeSet<TableId>, table: TableId) -> Option<Skip> {
    rewound.contains(&table).then_some(Skip::Invalidated)
}

/// A parent or its sibling may lack rows of the split after a recovery has set a region of their table back.
pub(crate) fn rewound_split(rewound: &BTreeSet<TableId>, table: TableId) -> Option<Skip> {
    rewound.contains(&table).then_some(Skip::Invalidated)
}

/// A meta that has lost entries may contradict the regions, until it applies the entry that reconciles them.
pub(crate) fn rewound_catalog(is_reconciling: bool) -> Option<Skip> {
    is_reconciling.then_some(Skip::Reconciling)
}

/// Under the profile `unbounded`, the claims, rules and faults are not checked once a disk is damaged or has lost data.
pub(crate) fn demands(disks: &[Disk], has_lost_data: bool, is_unbounded: bool) -> Option<Skip> {
    let has_damage = has_lost_data || disks.iter().any(|disk| disk.was_damaged);
    (is_unbounded && has_damage).then_some(Skip::BeyondRepair)
}
