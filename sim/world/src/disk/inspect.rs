//! What a check can ask of a disk without affecting the run: what is durable, and which files faults have hit.

use std::collections::BTreeSet;

use super::fault::Met;
use super::{FileClass, Op, Rule, SimDisk};

/// What a fault did to a file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// A write, a sync or a name change failed. Nothing that was durable has changed.
    Failed,
    /// A read failed.
    Unreadable,
    /// Its content was corrupted, cut off or erased.
    Changed,
}

impl Harm {
    /// The harm of an operation that met these rules and ended with this error number.
    pub(super) fn of(op: Op, met: &Met, error: Option<i32>) -> Option<Harm> {
        let is_refused = matches!(error, Some(libc::EIO | libc::ENOSPC));
        match op {
            Op::Read if met.rot => Some(Harm::Changed),
            Op::Write if met.misdirect => Some(Harm::Changed),
            Op::Read | Op::Look => is_refused.then_some(Harm::Unreadable),
            _ => is_refused.then_some(Harm::Failed),
        }
    }
}

impl<C: FileClass> SimDisk<C> {
    /// The sorted names in `folder` that would survive any power loss.
    pub fn durable_list(&self, folder: &str) -> Vec<String> {
        self.0.state().store.durable_list(folder)
    }

    /// The synced bytes of the file at `path` from `offset` on. Empty if its name is not durable.
    pub fn durable_read(&self, path: &str, offset: u64) -> Vec<u8> {
        self.0.state().store.durable_read(path, offset)
    }

    /// The armed rules. `times` is the number of operations that each may still hit.
    pub fn armed(&self) -> Vec<Rule<C>> {
        self.0.state().rules.active()
    }

    /// The bytes that a process sees as the disk's size: its capacity, and what [other programs](SimDisk::crowd) use.
    pub fn total_bytes(&self) -> u64 {
        let state = self.0.state();
        state.options.capacity + state.foreign_bytes
    }

    /// The bytes that can still be written.
    pub fn free_bytes(&self) -> u64 {
        let state = self.0.state();
        state.options.capacity.saturating_sub(state.store.used())
    }

    /// The paths that faults have hit, also of files that are gone. [`SimDisk::wipe`] replaces them with the root, `""`.
    pub fn harms(&self) -> BTreeSet<(String, Harm)> {
        let state = self.0.state();
        // A corrupted file may have been renamed.
        let rotten = state.store.rotten().into_iter().map(|path| (path, Harm::Changed));
        state.harms.iter().cloned().chain(rotten).collect()
    }
}
