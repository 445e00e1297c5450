//! The counters that have counted nothing yet. Prometheus' `increase()` misses the first event of a counter that was
//! not scraped at zero before.

use std::collections::BTreeSet;

use super::{Kind, Sample};

/// The counters of a node, of a replica, and of a source's replica. Each list follows a gauge that its owner always
/// has.
const COUNTERS: [(&str, &[&str]); 3] = [
    (
        "seedbed_incarnation",
        &[
            "seedbed_damaged_files_total",
            "seedbed_dead_nodes_told_total",
            "seedbed_lease_losses_total",
            "seedbed_log_torn_bytes_total",
            "seedbed_peer_connections_total",
            "seedbed_peer_losses_total",
            "seedbed_peer_unanswered_requests_total",
            "seedbed_procedure_steps_total",
            "seedbed_route_refreshes_total",
        ],
    ),
    (
        "seedbed_raft_term",
        &[
            "seedbed_alterations_total",
            "seedbed_buffer_flushes_total",
            "seedbed_compaction_dropped_rows_total",
            "seedbed_compaction_failures_total",
            "seedbed_compaction_input_files_total",
            "seedbed_compaction_output_files_total",
            "seedbed_compaction_rows_total",
            "seedbed_compactions_total",
            "seedbed_damaged_files_total",
            "seedbed_expiries_total",
            "seedbed_fill_batches_total",
            "seedbed_fill_rounds_total",
            "seedbed_fill_rows_total",
            "seedbed_fill_takeovers_total",
            "seedbed_flush_failures_total",
            "seedbed_flush_rows_total",
            "seedbed_flushes_total",
            "seedbed_follower_read_refusals_total",
            "seedbed_follower_reads_total",
            "seedbed_index_backfilled_rows_total",
            "seedbed_raft_elections_won_total",
            "seedbed_raft_log_reversions_total",
            "seedbed_raft_log_stalls_total",
            "seedbed_raft_transfers_total",
            "seedbed_read_pages_total",
            "seedbed_read_rows_total",
            "seedbed_replica_reopenings_total",
            "seedbed_replicas_mended_total",
            "seedbed_snapshots_installed_total",
            "seedbed_snapshots_sent_total",
            "seedbed_truncations_total",
            "seedbed_write_bytes_total",
            "seedbed_write_conflicts_total",
            "seedbed_write_rejections_total",
            "seedbed_write_repeats_total",
            "seedbed_write_rows_total",
            "seedbed_write_slowdowns_total",
            "seedbed_write_stalls_total",
            "seedbed_writes_total",
        ],
    ),
    (
        "seedbed_source_paused",
        &[
            "seedbed_source_retries_total",
            "seedbed_source_rows_total",
            "seedbed_source_skipped_total",
            "seedbed_source_stops_total",
        ],
    ),
];

/// A zero for each counter that `samples` lack.
pub(super) fn missing(samples: &[Sample]) -> Vec<Sample> {
    let present: BTreeSet<_> = samples.iter().map(|sample| (sample.name.as_str(), sample.region)).collect();
    let mut zeros = Vec::new();
    for (gauge, counters) in COUNTERS {
        for owner in samples.iter().filter(|sample| sample.name == gauge) {
            let absent = counters.iter().filter(|name| !present.contains(&(**name, owner.region)));
            zeros.extend(absent.map(|name| Sample { kind: Kind::Counter, ..Sample::gauge(name, owner.region, 0) }));
        }
    }
    zeros
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::prometheus;
    use crate::types::NodeId;

    #[test]
    fn every_counter_is_scraped_before_its_first_event() {
        let text = prometheus(NodeId(1), &COUNTERS.map(|(gauge, _)| Sample::gauge(gauge, None, 1)));
        let literals = include_str!("../metrics.rs").split('"');
        let counters: Vec<_> =
            literals.filter(|name| name.starts_with("seedbed_") && name.ends_with("_total")).collect();
        assert!(!counters.is_empty());
        for name in counters {
            assert!(text.contains(&format!("{name}{{node=\"1\"}} 0\n")), "{name} is not in COUNTERS");
        }
    }
}
