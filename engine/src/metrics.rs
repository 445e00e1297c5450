//! The metrics of a node. Each node has one registry, which its events feed.
//!
//! Counters start at zero with the process and only grow. A region's counters are removed with its replica, so memory
//! does not grow with time. Histograms have cumulative buckets, as Prometheus expects. Gauges are not kept here: the
//! node adds their current values when it is asked for samples.
//!
//! The names follow Prometheus: `seedbed_` first, the unit last, `_total` for counters.
//!
//! Cost: there is no background work. A counted event occurs at most once for each request, and holds a lock for a few
//! map updates. Events that occur for each log entry are costly to build and are not counted ([`Events::detail`]).

mod zeros;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

#[cfg(doc)]
use crate::event::Events;
use crate::event::{Event, Listen};
use crate::types::{NodeId, RegionId};

/// Upper bounds of the buckets of a histogram, in seconds.
const BUCKETS: [f64; 7] = [0.001, 0.01, 0.1, 0.5, 1.0, 5.0, 30.0];

/// The value of a metric at one moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The name of the metric.
    pub name: String,
    /// The kind of the metric.
    pub kind: Kind,
    /// The region that the value is about. None for a value of the whole node.
    pub region: Option<RegionId>,
    /// For a histogram: the upper bound of the bucket.
    pub le: Option<String>,
    /// The value.
    pub value: f64,
}

/// Kinds of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// Only grows.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts observations in buckets.
    Histogram,
}

/// The registry of one node.
#[derive(Debug, Default)]
pub struct Metrics {
    inner: Mutex<Inner>,
}

type Series = (Option<RegionId>, &'static str);

#[derive(Debug, Default)]
struct Inner {
    counters: BTreeMap<Series, u64>,
    histograms: BTreeMap<Series, Histogram>,
}

#[derive(Debug, Default)]
struct Histogram {
    /// The number of observations in each bucket, and above the last one.
    counts: [u64; BUCKETS.len() + 1],
    sum: f64,
}

impl Listen for Metrics {
    fn on_event(&self, _: NodeId, event: &Event) {
        let region = event.region();
        let add = |counts: &[(&'static str, u64)]| {
            let mut inner = self.inner();
            for (name, amount) in counts {
                *inner.counters.entry((region, name)).or_default() += amount;
            }
        };
        let count = |name| add(&[(name, 1)]);
        let observe_us = |name, us: u64| {
            self.inner().histograms.entry((region, name)).or_default().observe(us as f64 / 1_000_000.0);
        };
        let observe = |name, ms: u64| observe_us(name, ms * 1_000);
        match event {
            Event::FileRewritten { .. } => count("seedbed_damaged_files_total"),
            Event::LeaseLost { .. } => count("seedbed_lease_losses_total"),
            Event::FlushFinished { rows, took_ms, .. } => {
                add(&[("seedbed_flushes_total", 1), ("seedbed_flush_rows_total", *rows)]);
                observe("seedbed_flush_seconds", *took_ms);
            }
            Event::FlushFailed { .. } => count("seedbed_flush_failures_total"),
            Event::CompactionFinished { inputs, outputs, rows, dropped, took_ms, .. } => {
                add(&[
                    ("seedbed_compactions_total", 1),
                    ("seedbed_compaction_input_files_total", *inputs),
                    ("seedbed_compaction_output_files_total", *outputs),
                    ("seedbed_compaction_rows_total", *rows),
                    ("seedbed_compaction_dropped_rows_total", *dropped),
                ]);
                observe("seedbed_compaction_seconds", *took_ms);
            }
            Event::CompactionFailed { .. } => count("seedbed_compaction_failures_total"),
            Event::BufferFlush { .. } => count("seedbed_buffer_flushes_total"),
            Event::WriteStalled { .. } => count("seedbed_write_stalls_total"),
            Event::WriteResumed { waited_ms, .. } => observe("seedbed_write_stall_seconds", *waited_ms),
            Event::WriteRejected { .. } => count("seedbed_write_rejections_total"),
            Event::VersionSwapped { why, .. } => match why.as_str() {
                "alter" => count("seedbed_alterations_total"),
                "truncate" => count("seedbed_truncations_total"),
                "expiry" => count("seedbed_expiries_total"),
                _ => {}
            },
            Event::WriteProposed { rows, bytes, .. } => {
                let written = [("seedbed_write_rows_total", *rows), ("seedbed_write_bytes_total", *bytes)];
                add(&[("seedbed_writes_total", 1), written[0], written[1]]);
            }
            Event::DeliveryStored { rows, skipped, .. } => {
                add(&[("seedbed_source_rows_total", *rows), ("seedbed_source_skipped_total", *skipped)]);
            }
            Event::SourceRetried { .. } => count("seedbed_source_retries_total"),
            Event::SourceStopped { .. } => count("seedbed_source_stops_total"),
            Event::WriteConflict { .. } => count("seedbed_write_conflicts_total"),
            Event::WriteRepeated { .. } => count("seedbed_write_repeats_total"),
            Event::PageRead { rows, took_us, .. } => {
                add(&[("seedbed_read_pages_total", 1), ("seedbed_read_rows_total", *rows)]);
                observe_us("seedbed_read_seconds", *took_us);
            }
            Event::FollowerRead { .. } => count("seedbed_follower_reads_total"),
            Event::FollowerReadRefused { .. } => count("seedbed_follower_read_refusals_total"),
            Event::BecameLeader { .. } => count("seedbed_raft_elections_won_total"),
            Event::TransferStarted { .. } => count("seedbed_raft_transfers_total"),
            Event::LogStalled { .. } => count("seedbed_raft_log_stalls_total"),
            Event::LogReverted { .. } => count("seedbed_raft_log_reversions_total"),
            Event::LogOpened { torn_bytes: torn @ 1.., .. } => add(&[("seedbed_log_torn_bytes_total", *torn)]),
            Event::SnapshotSending { .. } => count("seedbed_snapshots_sent_total"),
            Event::SnapshotInstalled { .. } => count("seedbed_snapshots_installed_total"),
            Event::ReplicaReopening { .. } => count("seedbed_replica_reopenings_total"),
            Event::FileDamaged { .. } | Event::ReplicaLost { .. } | Event::NodeRejoined { .. } => {
                count("seedbed_damaged_files_total")
            }
            Event::ReplicaMended { .. } => count("seedbed_replicas_mended_total"),
            Event::RoundStarted { .. } => count("seedbed_fill_rounds_total"),
            Event::FillResumed { .. } => count("seedbed_fill_takeovers_total"),
            Event::BatchAcknowledged { rows, .. } => {
                add(&[("seedbed_fill_batches_total", 1), ("seedbed_fill_rows_total", *rows)]);
            }
            Event::WritesSlowed { delay_ms: 1.., .. } => count("seedbed_write_slowdowns_total"),
            Event::IndexBackfilled { rows, .. } => add(&[("seedbed_index_backfilled_rows_total", *rows)]),
            Event::ProcedureStep { .. } => count("seedbed_procedure_steps_total"),
            // Counts again whenever the number of replicas on the node changes.
            Event::NodeDead { .. } => count("seedbed_dead_nodes_told_total"),
            // Counted for the node, because any node may ask any region.
            Event::RouteRefreshed { .. } => {
                *self.inner().counters.entry((None, "seedbed_route_refreshes_total")).or_default() += 1;
            }
            Event::PeerConnected { .. } => count("seedbed_peer_connections_total"),
            Event::PeerLost { unanswered, .. } => {
                add(&[("seedbed_peer_losses_total", 1), ("seedbed_peer_unanswered_requests_total", *unanswered)]);
            }
            Event::ReplicaDropped { region, .. } => self.inner().forget(*region),
            _ => {}
        }
    }
}

impl Metrics {
    /// The current values, by name and region.
    pub fn samples(&self) -> Vec<Sample> {
        let inner = self.inner();
        let counter = |((region, name), value): (&Series, &u64)| Sample {
            name: (*name).to_string(),
            kind: Kind::Counter,
            region: *region,
            le: None,
            value: *value as f64,
        };
        let mut samples: Vec<Sample> = inner.counters.iter().map(counter).collect();
        for ((region, name), histogram) in &inner.histograms {
            samples.extend(histogram.samples(name, *region));
        }
        samples
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn forget(&mut self, region: RegionId) {
        // A drop that is completed after a restart reports its unknown region as meta.
        if region != RegionId::META {
            self.counters.retain(|(of, _), _| *of != Some(region));
            self.histograms.retain(|(of, _), _| *of != Some(region));
        }
    }
}

impl Histogram {
    fn observe(&mut self, value: f64) {
        self.counts[BUCKETS.partition_point(|bound| *bound < value)] += 1;
        self.sum += value;
    }

    fn samples(&self, name: &str, region: Option<RegionId>) -> Vec<Sample> {
        let sample = |suffix: &str, le: Option<String>, value: f64| Sample {
            name: format!("{name}_{suffix}"),
            kind: Kind::Histogram,
            region,
            le,
            value,
        };
        let bounds = BUCKETS.iter().map(f64::to_string).chain(["+Inf".to_string()]);
        let mut total = 0;
        let mut samples = Vec::new();
        for (bound, count) in bounds.zip(self.counts) {
            total += count;
            samples.push(sample("bucket", Some(bound), total as f64));
        }
        samples.push(sample("sum", None, self.sum));
        samples.push(sample("count", None, total as f64));
        samples
    }
}

impl Sample {
    /// A sample of a gauge.
    pub fn gauge(name: &str, region: Option<RegionId>, value: u64) -> Sample {
        Sample { name: name.to_string(), kind: Kind::Gauge, region, le: None, value: value as f64 }
    }
}

impl Kind {
    /// The name that Prometheus uses.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        }
    }
}

/// The samples of `node` in the text format of Prometheus, with a zero for each counter that has no sample yet.
pub fn prometheus(node: NodeId, samples: &[Sample]) -> String {
    let family = |sample: &Sample| match sample.kind {
        // A histogram is one family of three kinds of lines.
        Kind::Histogram => sample.name.rsplit_once('_').map_or(sample.name.clone(), |(name, _)| name.to_string()),
        _ => sample.name.clone(),
    };
    let zeros = zeros::missing(samples);
    let mut families: BTreeMap<String, Vec<&Sample>> = BTreeMap::new();
    for sample in samples.iter().chain(&zeros) {
        families.entry(family(sample)).or_default().push(sample);
    }
    let mut text = String::new();
    for (name, samples) in families {
        let _ = writeln!(text, "# TYPE {name} {}", samples[0].kind.name());
        for sample in samples {
            let _ = write!(text, "{}{{node=\"{}\"", sample.name, node.0);
            if let Some(region) = sample.region {
                let _ = write!(text, ",region=\"{region}\"");
            }
            if let Some(le) = &sample.le {
                let _ = write!(text, ",le=\"{le}\"");
            }
            let _ = writeln!(text, "}} {}", sample.value);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::event::Events;
    use crate::types::{LogId, ReplicaId, Sequence};

    #[test]
    fn events_are_counted_by_region_and_printed_for_prometheus() {
        let metrics = Metrics::default();
        let (region, replica) = (RegionId(1 << 32), ReplicaId(1));
        let flushed = |rows| Event::FlushFinished {
            region,
            replica,
            upto: LogId::default(),
            sequence: Sequence(9),
            rows,
            took_ms: 3,
        };
        let resumed = |waited_ms| Event::WriteResumed { region, replica, bytes: 1, waited_ms };
        let lost = Event::PeerLost { peer: NodeId(2), unanswered: 3 };
        let asked_elsewhere = Event::RouteRefreshed { region };
        let read = Event::PageRead { region, replica, rows: 7, took_us: 2_000 };
        for event in [flushed(4), flushed(5), resumed(10), resumed(11), resumed(60_000), lost, asked_elsewhere, read] {
            metrics.on_event(NodeId(1), &event);
        }
        let mut samples = metrics.samples();
        samples.push(Sample::gauge("seedbed_raft_leader", Some(region), 1));
        let expected = "\
# TYPE seedbed_flush_rows_total counter
seedbed_flush_rows_total{node=\"1\",region=\"t1/0\"} 9
# TYPE seedbed_flush_seconds histogram
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.001\"} 0
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.01\"} 2
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.1\"} 2
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.5\"} 2
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"1\"} 2
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"5\"} 2
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"30\"} 2
seedbed_flush_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"+Inf\"} 2
seedbed_flush_seconds_sum{node=\"1\",region=\"t1/0\"} 0.006
seedbed_flush_seconds_count{node=\"1\",region=\"t1/0\"} 2
# TYPE seedbed_flushes_total counter
seedbed_flushes_total{node=\"1\",region=\"t1/0\"} 2
# TYPE seedbed_peer_losses_total counter
seedbed_peer_losses_total{node=\"1\"} 1
# TYPE seedbed_peer_unanswered_requests_total counter
seedbed_peer_unanswered_requests_total{node=\"1\"} 3
# TYPE seedbed_raft_leader gauge
seedbed_raft_leader{node=\"1\",region=\"t1/0\"} 1
# TYPE seedbed_read_pages_total counter
seedbed_read_pages_total{node=\"1\",region=\"t1/0\"} 1
# TYPE seedbed_read_rows_total counter
seedbed_read_rows_total{node=\"1\",region=\"t1/0\"} 7
# TYPE seedbed_read_seconds histogram
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.001\"} 0
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.01\"} 1
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.1\"} 1
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.5\"} 1
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"1\"} 1
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"5\"} 1
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"30\"} 1
seedbed_read_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"+Inf\"} 1
seedbed_read_seconds_sum{node=\"1\",region=\"t1/0\"} 0.002
seedbed_read_seconds_count{node=\"1\",region=\"t1/0\"} 1
# TYPE seedbed_route_refreshes_total counter
seedbed_route_refreshes_total{node=\"1\"} 1
# TYPE seedbed_write_stall_seconds histogram
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.001\"} 0
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.01\"} 1
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.1\"} 2
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"0.5\"} 2
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"1\"} 2
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"5\"} 2
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"30\"} 2
seedbed_write_stall_seconds_bucket{node=\"1\",region=\"t1/0\",le=\"+Inf\"} 3
seedbed_write_stall_seconds_sum{node=\"1\",region=\"t1/0\"} 60.021
seedbed_write_stall_seconds_count{node=\"1\",region=\"t1/0\"} 3
";
        assert_eq!(prometheus(NodeId(1), &samples), expected);

        // What is of a region goes with its replica.
        metrics.on_event(NodeId(1), &Event::ReplicaDropped { region, replica });
        let left: Vec<String> = metrics.samples().into_iter().map(|sample| sample.name).collect();
        let of_node = ["peer_losses_total", "peer_unanswered_requests_total", "route_refreshes_total"];
        assert_eq!(left, of_node.map(|name| format!("seedbed_{name}")));
    }

    #[test]
    fn details_are_not_even_built_for_who_counts() {
        let metrics = Arc::new(Metrics::default());
        let events = Events::of(NodeId(1)).counted_by(metrics.clone());
        let committed = || Event::Committed { replica: ReplicaId(3), upto: LogId::default() };
        events.detail(|| unreachable!("nobody hears {:?}", committed()));
        let elected = || Event::BecameLeader { region: RegionId::META, replica: ReplicaId(3), term: 7 };
        events.emit(elected);
        assert_eq!(metrics.samples().len(), 1);

        // Another listener hears both.
        let other = Arc::new(Heard::default());
        let events = Events::heard_by(NodeId(1), other.clone()).counted_by(metrics);
        events.detail(committed);
        events.emit(elected);
        assert_eq!(*other.0.lock(), ["Committed", "BecameLeader"]);
    }

    #[derive(Default)]
    struct Heard(Mutex<Vec<&'static str>>);

    impl Listen for Heard {
        fn on_event(&self, _: NodeId, event: &Event) {
            self.0.lock().push(event.name());
        }
    }
}
