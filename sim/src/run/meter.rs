//! Counts the work of the nodes, phase by phase.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use engine::event::Event;
use engine::protocol::{Request, Response};
use engine::types::NodeId;

use super::cluster::Cluster;
use super::hub::{Hub, now};
use crate::facts::Input;
use crate::net::Frame;
use crate::outcome::costs::{Cost, Phase};

/// The gauges of the engine's memory budgets.
const BUDGETS: [&str; 3] = ["seedbed_write_buffer_bytes", "seedbed_fill_buffer_bytes", "seedbed_query_memory_bytes"];
/// The least time between two samples of them.
const SAMPLE: Duration = Duration::from_millis(2);

pub(super) struct Meter {
    nodes: Vec<NodeId>,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    ended: Vec<Phase>,
    open: Option<Open>,
}

struct Open {
    phase: Phase,
    /// The [`totals`] at its start.
    before: [(Cost, u64); 4],
    latencies: Vec<Duration>,
}

impl Meter {
    pub(crate) fn new(cluster: &Cluster) -> Meter {
        Meter { nodes: cluster.ids(), counts: Mutex::default() }
    }

    pub(crate) fn begin_phase(&self, name: &str, cluster: &Cluster) {
        self.end_phase(cluster);
        let phase = Phase { name: name.to_string(), costs: Cost::ALL.map(|(cost, _)| (cost, 0)).into() };
        self.counts().open = Some(Open { phase, before: totals(cluster), latencies: Vec::new() });
    }

    pub(crate) fn end_phase(&self, cluster: &Cluster) {
        let Some(Open { mut phase, before, mut latencies }) = self.counts().open.take() else { return };
        for ((cost, after), (_, before)) in totals(cluster).into_iter().zip(before) {
            phase.costs.insert(cost, after - before);
        }
        phase.costs.extend(stored(cluster));
        latencies.sort_unstable();
        phase
            .costs
            .extend(latencies.get(latencies.len() / 2).map(|median| (Cost::WriteLatencyMs, median.as_millis() as u64)));
        self.counts().ended.push(phase);
    }

    pub(crate) fn phases(&self) -> Vec<Phase> {
        self.counts().ended.clone()
    }

    pub(crate) fn receive(&self, input: Input<'_>) {
        match input {
            Input::Event(_, Event::Applied { .. }) => self.change(Cost::LogEntries, |count| count + 1),
            Input::Event(_, Event::BecameLeader { .. }) => self.change(Cost::Elections, |count| count + 1),
            Input::Event(_, Event::PageRead { rows, .. } | Event::FillPageRead { rows, .. }) => {
                self.change(Cost::RowsRead, |count| count + rows)
            }
            _ => {}
        }
    }

    /// Only frames between nodes count.
    pub(crate) fn on_frame(&self, frame: &Frame) {
        if !frame.sent && self.nodes.contains(&frame.from) && self.nodes.contains(&frame.to) {
            self.change(Cost::Requests, |count| count + u64::from(!frame.answer));
            self.change(Cost::BytesSent, |count| count + frame.len as u64);
        }
    }

    /// A broker has stored a sink's batch.
    pub(crate) fn on_messages(&self, all: u64, repeated: u64) {
        self.change(Cost::Messages, |count| count + all);
        self.change(Cost::RepeatedMessages, |count| count + repeated);
    }

    pub(crate) fn on_write(&self, latency: Duration) {
        if let Some(open) = &mut self.counts().open {
            open.latencies.push(latency);
        }
    }

    fn change(&self, cost: Cost, change: impl FnOnce(u64) -> u64) {
        if let Some(open) = &mut self.counts().open {
            let count = open.phase.costs.entry(cost).or_default();
            *count = change(*count);
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Samples the memory of a node while events occur.
pub(super) async fn watch_memory(cluster: Cluster, hub: Hub, node: NodeId) {
    let Some(meter) = hub.meter() else { return };
    let mut pulse = hub.pulse();
    while pulse.changed().await.is_ok() {
        madsim::time::sleep(SAMPLE).await;
        let is_measured = meter.counts().open.is_some();
        if is_measured && let Ok(Response::Metrics(samples)) = cluster.ask(node, Request::Metrics, 100 * SAMPLE).await {
            let used: f64 = samples
                .iter()
                .filter(|sample| BUDGETS.contains(&sample.name.as_str()))
                .map(|sample| sample.value)
                .sum();
            meter.change(Cost::MemoryBytes, |peak| peak.max(used as u64));
        }
    }
}

/// What the disks and the clock have counted since the run began.
fn totals(cluster: &Cluster) -> [(Cost, u64); 4] {
    let disks = || cluster.ids().into_iter().map(|node| cluster.disk(node));
    [
        (Cost::Fsyncs, disks().map(|disk| disk.effects().syncs + disk.effects().dir_syncs).sum()),
        (Cost::BytesWritten, disks().map(|disk| disk.effects().bytes_written).sum()),
        (Cost::BytesRead, disks().map(|disk| disk.bytes_read()).sum()),
        (Cost::TimeMs, now().as_millis() as u64),
    ]
}

/// What the disks hold now. The log is left out, because its size depends on when a segment ended.
fn stored(cluster: &Cluster) -> [(Cost, u64); 2] {
    let (mut ssts, mut others) = (0, 0);
    for file in cluster.ids().into_iter().flat_map(|node| cluster.disk(node).files()) {
        match Vec::from_iter(file.path.split('/'))[..] {
            ["log", ..] => {}
            ["replicas", _, "sst", _] => ssts += file.len,
            _ => others += file.len,
        }
    }
    [(Cost::SstBytes, ssts), (Cost::OtherStoredBytes, others)]
}
