//! Faults of disks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::words;
use crate::scenario::keys::*;
use crate::scenario::period::{Period, as_text};
use crate::scenario::position::{Source, one_of};
use crate::scenario::raw::{Key, Node};
use crate::scenario::target::Target;

/// A fault of a disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskFault {
    /// The nodes.
    pub node: Target,
    /// Which files.
    pub files: FileClass,
    /// Which operations.
    pub op: DiskOp,
    /// The first match that is affected, from 1.
    pub nth: u64,
    /// The number of affected operations. None: all, until the fault ends.
    pub times: Option<u64>,
    /// What happens to them.
    pub effect: DiskEffect,
    /// How long a slow operation takes.
    pub delay: Option<Period>,
    /// Ends after this, or when it has met its first operation, whichever is later; none: by the calm at the end.
    #[serde(rename = "for")]
    pub lasts: Option<Period>,
}

words! {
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
        /// The operation fails. After a failed fsync, the page is lost. In a storm: `failing_disk`.
        Eio = "eio",
        /// The operation fails for lack of space. In a storm: `full_disk`.
        Full = "full",
        /// The operation takes `delay` longer. In a storm: `slow_disk`.
        Slow = "slow",
        /// The operation hangs until the fault ends. In a storm: `stalled_disk`.
        Stall = "stall",
        /// One byte that is read changes for good. In a storm: `rot`.
        Rot = "rot",
        /// A sector that is read stays unreadable until it is written again, or the fault ends. In a storm:
        /// `bad_sector`.
        BadSector = "bad_sector",
        /// A write lands at the wrong offset of its file. With `files = "sst"`, it also hits the files of an incoming
        /// snapshot. In a storm: `misdirected_write`.
        Misdirect = "misdirect",
        /// An fsync reports success, but makes nothing durable. In a storm: `lying_disk`.
        Lie = "lie",
        /// The node loses power just before the operation. In a storm: `dying_disk`.
        PowerLossBefore = "power_loss_before",
        /// The node loses power just after the operation, before the engine sees the result. In a storm: `dying_disk`.
        PowerLossAfter = "power_loss_after",
        /// The process dies just before the operation. In a storm: `dying_disk`.
        CrashBefore = "crash_before",
        /// The process dies just after the operation, before the engine sees the result. In a storm: `dying_disk`.
        CrashAfter = "crash_after",
    }
}

#[rustfmt::skip]
pub(super) fn verb() -> Key {
    table("disk", "Makes disk operations fail, stall or damage data. A write finishes even if its caller is \
        cancelled.", vec![
        target("node", "The nodes whose disks are affected.").required(""),
        word("files", is::<FileClass>, FileClass::WORDS, "The class of files that is affected.").or("any"),
        word("op", is::<DiskOp>, DiskOp::WORDS, "The operation that is affected.").or("any"),
        count("nth", 1, MANY, "The first matching operation that is affected.").or(1),
        count("times", 1, MANY, "The number of operations that are affected. Default: all, until the fault ends."),
        word("effect", is::<DiskEffect>, DiskEffect::WORDS, "What happens to an affected operation.").required(""),
        time("delay", "The extra time that each operation takes with the effect `slow`."),
        time("for", "The fault ends after this time and its first affected operation, or at an earlier calm. Default: \
            at the calm."),
    ]).checked(check)
}

fn check(disk: &Node, source: &mut Source) {
    let Some(effect) = disk.get::<DiskEffect>("effect") else { return };
    match (effect == DiskEffect::Slow, disk.has("delay")) {
        (true, false) => source.wrong(disk.span(), "expected `delay`: the extra time that each operation takes"),
        (false, true) => source.wrong(disk.at("delay"), format!("`delay` applies to \"slow\", not to \"{effect}\"")),
        _ => {}
    }
    if let Some((only, op)) = effect.only_with().zip(disk.get::<DiskOp>("op")).filter(|(only, op)| only != op) {
        source.wrong(disk.at("op"), format!("\"{effect}\" applies to \"{only}\", not to \"{op}\""));
    }
    for key in ["times", "for"].into_iter().filter(|key| effect.is_deadly() && disk.has(key)) {
        source.wrong(disk.at(key), format!("`{key}` cannot be used with \"{effect}\", which happens once"));
    }
}
