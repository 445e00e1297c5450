//! A *pause* keeps a leader from applying entries for about one round trip, so that a cut finds several regions at rest
//! at the same time. Replication and fsyncs continue meanwhile.
//!
//! No result depends on a pause, because the cut verifies that the region did not move.

use std::collections::BTreeMap;
use std::time::Duration;

use seedbed_io::runtime::{Instant, timeout};
use tokio::sync::watch;

use crate::protocol::cut::CutId;

/// The pauses of one replica.
#[derive(Default)]
pub(in crate::region) struct Pauses(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The end of each cut's lease.
    cuts: BTreeMap<CutId, Instant>,
    is_applying: bool,
}

/// An entry is being applied until this is dropped.
pub(in crate::region) struct Applying<'a>(&'a Pauses);

impl Pauses {
    /// Starts a pause, and waits for the entry that is being applied.
    pub(in crate::region) async fn begin(&self, cut: CutId, lease: Duration) {
        let now = Instant::now();
        self.0.send_modify(|state| {
            state.cuts.retain(|_, until| *until > now);
            state.cuts.insert(cut, now + lease);
        });
        let _ = timeout(lease, self.wait_until(|state| !state.is_applying)).await;
    }

    pub(in crate::region) fn end(&self, cut: CutId) {
        self.0.send_if_modified(|state| state.cuts.remove(&cut).is_some());
    }

    /// Waits until an entry may be applied. A pause that begins meanwhile does not extend the limit of the wait, so
    /// overlapping cuts cannot starve the writers.
    pub(in crate::region) async fn admit(&self) -> Applying<'_> {
        let until = self.0.borrow().cuts.values().max().copied();
        if let Some(until) = until {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() || timeout(left, self.wait_until(|state| state.cuts.is_empty())).await.is_err() {
                self.0.send_modify(|state| state.cuts.clear());
            }
        }
        self.set_applying(true);
        Applying(self)
    }

    async fn wait_until(&self, condition: fn(&State) -> bool) {
        // `self` owns the sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    fn set_applying(&self, is_applying: bool) {
        self.0.send_if_modified(|state| {
            state.is_applying = is_applying;
            !state.cuts.is_empty()
        });
    }
}

impl Drop for Applying<'_> {
    fn drop(&mut self) {
        self.0.set_applying(false);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use seedbed_io::runtime::sleep;

    use super::*;

    #[tokio::test]
    async fn overlapping_pauses_delay_an_entry_for_one_lease() {
        let (pauses, lease) = (Pauses::default(), Duration::from_millis(20));
        let cut = |number| CutId { number, ..CutId::default() };
        pauses.begin(cut(0), lease).await;
        assert!(pauses.admit().now_or_never().is_none());

        let overlapping = async {
            for number in 1..=1_000 {
                pauses.begin(cut(number), lease).await;
                pauses.end(cut(number - 1));
                sleep(lease / 4).await;
            }
        };
        tokio::select! {
            biased;
            _ = pauses.admit() => {}
            () = overlapping => panic!("the entry starves"),
        }
    }
}
