//! When a statement gives up.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::options::{Options, Pauses};
use crate::sql::Budget;

/// The moment at which nobody waits for a statement any more. Goes by timers, not by the wall clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    at: Instant,
    /// The time that [`Deadline::renewed`] grants.
    renewal: Option<Duration>,
}

impl Deadline {
    /// `within` from now; what is beyond the range of timers is far away.
    pub fn after(within: Duration) -> Deadline {
        const FAR: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
        Deadline { at: Instant::now() + within.min(FAR), renewal: None }
    }

    /// The same deadline, for a result that a client may read slowly.
    pub fn renewable(self) -> Deadline {
        Deadline { renewal: Some(self.left()), ..self }
    }

    /// The deadline of a page that is requested now.
    pub fn renewed(self) -> Deadline {
        self.renewal.map_or(self, Deadline::after)
    }

    /// The time that is left.
    pub fn left(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// Whether no time is left.
    pub fn is_over(self) -> bool {
        self.left().is_zero()
    }

    /// How long a statement that needs a node waits while that is silent: half of the time that is left, so that a restart fits
    /// into a long deadline. A short deadline is used up, so that an election fits into it.
    pub fn patience(self, options: &Options) -> Duration {
        let election = Duration::from_millis(options.election_max_ms.saturating_add(options.rpc_timeout_ms));
        (self.left() / 2).max(election.saturating_mul(3)).min(self.left())
    }

    /// What planning may take until then.
    pub fn budget(self) -> Budget {
        Budget::until(move || self.is_over())
    }

    /// Waits for the next pause if it ends before the deadline. False, at once: it does not.
    pub async fn pause(self, pauses: &mut Pauses) -> bool {
        let pause = pauses.next_pause();
        let fits = pause < self.left();
        if fits {
            sleep(pause).await;
        }
        fits
    }

    /// Waits for the next pause, but not beyond the deadline.
    pub async fn pause_at_most(self, pauses: &mut Pauses) {
        sleep(pauses.next_pause().min(self.left())).await;
    }
}
