//! Decides which copy of the store a thread works for. Only a sync that names no file of a store needs this. Pure.

use std::collections::{BTreeMap, BTreeSet};

use libc::pid_t;

pub(super) struct Owners {
    /// The mirror of the store that the test has called last.
    pub current: u64,
    test_thread: pid_t,
    /// `None` for a thread that is older than all stores, and has used no file.
    threads: BTreeMap<pid_t, Option<Owner>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub mirror: u64,
    /// Another store may have started the thread, or may share it.
    pub is_guess: bool,
}

impl Owners {
    pub fn new(test_thread: pid_t, alive: &BTreeSet<pid_t>) -> Owners {
        Owners { current: 0, test_thread, threads: alive.iter().map(|thread| (*thread, None)).collect() }
    }

    /// Gives the new threads to the current store. Call it before `current` changes, and before [`Owners::of`].
    pub fn adopt(&mut self, alive: &BTreeSet<pid_t>) {
        // The kernel does not record which thread has started another.
        let is_guess = self.threads.values().flatten().any(|owner| owner.mirror != self.current);
        self.threads.retain(|thread, _| alive.contains(thread));
        for thread in alive {
            self.threads.entry(*thread).or_insert(Some(Owner { mirror: self.current, is_guess }));
        }
    }

    pub fn is_test(&self, thread: pid_t) -> bool {
        thread == self.test_thread
    }

    /// The thread has used a file of `mirror`.
    pub fn touch(&mut self, thread: pid_t, mirror: u64) {
        if !self.is_test(thread) {
            self.threads.insert(thread, Some(Owner { mirror, is_guess: false }));
        }
    }

    pub fn of(&self, thread: pid_t) -> Owner {
        let known = self.threads.get(&thread).copied().flatten();
        known.unwrap_or(Owner { mirror: self.current, is_guess: !self.is_test(thread) })
    }
}
