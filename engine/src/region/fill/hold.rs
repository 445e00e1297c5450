//! Holds: `ADMIN CHECK` keeps a view still for a moment.
//!
//! A hold is a lease in the memory of a feeder's leader. It ends by itself, so a check that dies leaves nothing behind. It
//! is independent of `PAUSE JOB`. No result depends on it: the check verifies that the view did not move.

use std::time::Duration;

use tokio::time::Instant;

use crate::region::Region;
use crate::types::TableId;

impl Region {
    /// Holds the view's live legs for at least `lease`, and has their progress logged at once.
    pub(crate) fn hold(&self, view: TableId, lease: Duration) {
        self.set_awaited(self.visible());

        let now = Instant::now();
        let mut holds = self.holds.lock().expect("no panic holds the lock");
        holds.retain(|_, until| *until > now);
        let until = holds.entry(view).or_insert(now);
        *until = (now + lease).max(*until);
    }

    /// The time that is left of the view's hold, if it has one.
    pub(crate) fn held_for(&self, view: TableId) -> Option<Duration> {
        let until = *self.holds.lock().expect("no panic holds the lock").get(&view)?;
        Some(until.saturating_duration_since(Instant::now())).filter(|left| !left.is_zero())
    }
}
