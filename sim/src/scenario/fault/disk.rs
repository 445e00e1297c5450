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
        /// It fails; after a failed sync the page is lost.
        Eio = "eio",
        /// It fails for lack of space.
        Full = "full",
        /// It takes `delay` longer.
        Slow = "slow",
        /// It does not end before the fault does.
        Stall = "stall",
        /// One byte that is read changes for good.
        Rot = "rot",
        /// A sector of what is read cannot be read until it is written again, or until the fault ends.
        BadSector = "bad_sector",
        /// What is written lands elsewhere in the file.
        Misdirect = "misdirect",
        /// A sync reports success, but makes nothing durable.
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
}

#[rustfmt::skip]
pub(super) fn verb() -> Key {
    table("disk", "Makes disk operations fail, stall or damage data.", vec![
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
