//! The work of a region's leader for views and indexes, during one term.
//!
//! Not here: the work on one leg ([`FillExecutor`]).

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt};
use seedbed_io::runtime::Instant;

use super::Context;
use super::executor::FillExecutor;
use crate::raft::Group;
use crate::region::Region;
use crate::types::LegId;

/// A replica that leads its region.
pub(super) struct Leader<'a> {
    pub context: Context<'a>,
    pub group: &'a Group,
    pub region: &'a Region,
    pub term: u64,
    /// When it started this work.
    pub started: Instant,
}

/// Fills all views and indexes that read `region`, as its leader in `term`. Returns when the replica no longer leads.
pub(crate) async fn run_as_leader(context: Context<'_>, group: &Group, region: &Region, term: u64) {
    region.reached().send_replace(BTreeMap::new());
    let leader = Leader { context, group, region, term, started: Instant::now() };
    tokio::select! {
        biased;
        () = group.deposed() => {}
        () = leader.run_legs() => {}
        () = leader.advance_all() => {}
        () = leader.backfill_all() => {}
        () = leader.settle_all() => {}
    }
}

impl Leader<'_> {
    /// Runs an executor for each leg, until the replica no longer leads.
    async fn run_legs(&self) {
        let mut changes = self.region.watch_legs();
        let mut running = FuturesUnordered::new();
        let mut known = BTreeSet::new();
        loop {
            let legs: Vec<LegId> = self.region.legs().into_iter().map(|(leg, _)| leg).collect();
            for leg in legs {
                if known.insert(leg) {
                    running.push(
                        async move {
                            FillExecutor::new(self, leg).run().await;
                            leg
                        }
                        .boxed(),
                    );
                }
            }
            tokio::select! {
                biased;
                Some(leg) = running.next() => {
                    known.remove(&leg);
                    self.region.reached().send_if_modified(|reached| reached.remove(&leg).is_some());
                    // If the leg still exists, a later leader has taken it over.
                    if self.region.leg(leg).is_some() {
                        return;
                    }
                }
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
    }
}
