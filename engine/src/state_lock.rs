//! The lock of state that a node stores.
//!
//! A real server survives the panic of a task. If that task was changing a region, the catalog or the log, the change
//! is half done, and a flush must not store it. So these locks stay poisoned. All others are `parking_lot`'s.

use std::sync::{Mutex, MutexGuard};

/// A mutex that cannot be locked again after a panic of its holder.
#[derive(Debug)]
pub(crate) struct StateLock<T>(Mutex<T>);

impl<T> StateLock<T> {
    pub(crate) fn new(state: T) -> StateLock<T> {
        StateLock(Mutex::new(state))
    }

    /// Panics if an earlier holder has panicked.
    #[track_caller]
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().expect("a panic has left this state half changed")
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn a_half_changed_state_cannot_be_read() {
        let lock = StateLock::new((0, 0));
        let change = || {
            let mut state = lock.lock();
            state.0 = 1;
            assert_eq!(state.0, state.1, "a broken invariant");
        };
        assert!(catch_unwind(AssertUnwindSafe(change)).is_err());
        assert!(catch_unwind(AssertUnwindSafe(|| *lock.lock())).is_err());
    }
}
