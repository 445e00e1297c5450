//! The words in which people read a fault. Fill snapshots have them. Fingerprints and stories have its `Display` instead.

use super::{DiskEffect, DiskFault, DiskOp, Fault, FileClass};

impl Fault {
    /// The fault in plain words. For most faults these are the recorded ones.
    pub(crate) fn plain(&self) -> String {
        match self {
            Fault::Disk(disk) => disk.plain() + &disk.lasts.map(|lasts| format!(" for {lasts}")).unwrap_or_default(),
            Fault::Cut { kind, side, nth, times, late, .. } => {
                let fate = late.map_or("lost".to_string(), |late| format!("late by {late}"));
                match (nth, times) {
                    (1, 1) => format!("the next {kind} {side} is {fate}"),
                    (1, _) => format!("the next {times} {kind} {side}s are {fate}"),
                    (_, 1) => format!("{kind} {side} number {nth} is {fate}"),
                    _ => format!("{times} {kind} {side}s from number {nth} on are {fate}"),
                }
            }
            _ => self.to_string(),
        }
    }
}

impl DiskFault {
    fn plain(&self) -> String {
        let DiskFault { node, op, .. } = self;
        let files = if self.files == FileClass::Sst { "SST".to_string() } else { self.files.to_string() };
        let work = match (op, self.files) {
            (DiskOp::Any, FileClass::Any) => None,
            (DiskOp::Any, _) => Some(format!("operations on {files} files")),
            (_, FileClass::Any) => Some(format!("{op}s")),
            _ => Some(format!("{op}s of {files} files")),
        };

        let death = |death: &str, when: &str| {
            format!("{death} of {node} {when} one of its {}", work.as_deref().unwrap_or("disk operations"))
        };
        let trouble = |trouble: &str| match &work {
            Some(work) => format!("the disk of {node} {trouble} in {work}"),
            None => format!("the disk of {node} {trouble}"),
        };
        match self.effect {
            DiskEffect::Eio => trouble("returns I/O errors"),
            DiskEffect::Full => trouble("is full"),
            DiskEffect::Slow => trouble("is slow"),
            DiskEffect::Stall => trouble("hangs"),
            DiskEffect::Rot => trouble("damages a byte"),
            DiskEffect::BadSector => trouble("has a bad sector"),
            DiskEffect::Misdirect => trouble("misplaces data"),
            DiskEffect::Lie => trouble("feigns success"),
            DiskEffect::PowerLossBefore => death("power loss", "before"),
            DiskEffect::PowerLossAfter => death("power loss", "after"),
            DiskEffect::CrashBefore => death("crash", "before"),
            DiskEffect::CrashAfter => death("crash", "after"),
        }
    }
}
