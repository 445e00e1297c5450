//! Slow CPUs. Computing takes no virtual time, unless an environment or the fault `slow_cpu` gives each row a price.
//!
//! A node's events tell how many rows it has read, written, flushed or compacted. The node has one core for that work,
//! and the task that did it is held until the core has finished. Other tasks continue, as on a server's other threads.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::event::Event;
use engine::types::{NodeId, RegionId, ReplicaId, Sequence};
use madsim::time::timeout;
use seedbed_world::io::compute::occupy;
use tokio::sync::watch;

use super::exposure::{Exposure, Spot};
use super::hub::now;
use crate::facts::Input;
use crate::scenario::fault::properties::Meets;

/// The CPUs of all nodes.
pub(super) struct Cpus {
    /// The time for a row in the environment.
    usual: Duration,
    cores: Mutex<BTreeMap<NodeId, Core>>,
    /// Releases the held tasks when the faults are lifted.
    lifted: watch::Sender<()>,
    exposure: Exposure,
}

#[derive(Default)]
struct Core {
    /// The time for a row under each fault, and that fault's end. The slowest one applies.
    faults: Vec<(Duration, Duration)>,
    /// When the work so far is done.
    free_at: Duration,
    sequences: BTreeMap<ReplicaId, Sequence>,
}

impl Core {
    /// Queues `rows` at the time `now`, and returns when they are done. No work for a fault outlasts it.
    fn queue(&mut self, now: Duration, rows: u32, usual: Duration) -> Duration {
        let start = self.free_at.max(now);
        let after = |per_row: Duration| start.saturating_add(per_row.saturating_mul(rows));
        self.free_at = self.faults.iter().map(|(per_row, end)| after(*per_row).min(*end)).fold(after(usual), Ord::max);
        self.free_at
    }
}

impl Cpus {
    pub(crate) fn new(usual: Duration, exposure: Exposure) -> Cpus {
        Cpus { usual, exposure, cores: Mutex::default(), lifted: watch::Sender::new(()) }
    }

    pub(crate) fn slow_down(&self, node: NodeId, per_row: Duration, lasts: Option<Duration>) {
        /// Longer than any run.
        const YEAR: Duration = Duration::from_secs(365 * 86_400);
        self.cores().entry(node).or_default().faults.push((per_row, now() + lasts.unwrap_or(YEAR)));
    }

    /// Whether the node needs more than `time` for the work that it has queued.
    pub(crate) fn is_busy(&self, node: NodeId, time: Duration) -> bool {
        self.cores().get(&node).is_some_and(|core| core.free_at > now() + time)
    }

    /// Lifts all faults. The environment stays.
    pub(crate) fn calm(&self) {
        for core in self.cores().values_mut().filter(|core| !core.faults.is_empty()) {
            (core.faults, core.free_at) = (Vec::new(), Duration::ZERO);
            self.lifted.send_replace(());
        }
    }

    pub(super) fn receive(&self, input: Input<'_>) {
        let node = input.node();
        let advance = |replica, to: Sequence| {
            let before = self.cores().entry(node).or_default().sequences.insert(replica, to);
            to.0.saturating_sub(before.unwrap_or_default().0)
        };
        let Input::Event(_, event) = input else { return };
        match *event {
            Event::NodeStarted { .. } => self.cores().entry(node).or_default().free_at = Duration::ZERO,
            Event::ReplicaOpened { replica, flushed_sequence, .. } => _ = advance(replica, flushed_sequence),
            Event::Applied { region, replica, sequence, .. } if region != RegionId::META => {
                self.compute(node, advance(replica, sequence));
            }
            Event::FillPageRead { rows, .. }
            | Event::FlushStarted { rows, .. }
            | Event::CompactionFinished { rows, .. } => self.compute(node, rows),
            _ => {}
        }
    }

    /// Holds the running task for the time of `rows`.
    fn compute(&self, node: NodeId, rows: u64) {
        let done = self.cores().entry(node).or_default().queue(now(), rows.try_into().unwrap_or(u32::MAX), self.usual);
        if rows > 0 && done > now() {
            self.exposure.report(Meets::Row, || Spot::Node(node));
            let mut lifted = self.lifted.subscribe();
            occupy(Box::pin(async move {
                if done > now() {
                    let _ = timeout(done - now(), lifted.changed()).await;
                }
            }));
        }
    }

    fn cores(&self) -> MutexGuard<'_, BTreeMap<NodeId, Core>> {
        self.cores.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_fault_does_not_end_a_longer_one() {
        let ms = Duration::from_millis;
        let mut core = Core { faults: vec![(ms(5), ms(30_000)), (ms(1), ms(1_000))], ..Core::default() };
        assert_eq!([0, 2_000, 40_000].map(|at| core.queue(ms(at), 10, ms(0))), [50, 2_050, 40_000].map(ms));
    }
}
