//! Options of the nodes, over as much of their legal range as lets a run end.

use engine::options::Options;

use super::Dice;
use crate::scenario::default_options;

/// Each option with the least and the most that is drawn. A comment explains a raised minimum.
const RANGES: &[(&str, u64, u64)] = &[
    // A message takes up to 5 ms, an fsync up to 3, and an election needs several of each.
    ("heartbeat_ms", 50, 2_000),
    ("election_min_ms", 300, 6_000),
    ("election_max_ms", 600, 12_000),
    ("raft_batch_entries", 1, 1_000),
    ("open_jobs", 1, 16),
    ("fill_window", 1, 8),
    ("raft_keep_entries", 0, 1_000),
    ("log_segment_bytes", 4_096, 1 << 20),
    ("log_segments", 1, 16),
    ("log_cache_bytes", 0, 1 << 20),
    ("block_cache_bytes", 0, 1 << 20),
    ("memtable_rows", 1, 5_000),
    ("memtable_bytes", 1_024, 1 << 20),
    // A buffer must hold one statement, or that statement is refused for ever.
    ("write_buffer_bytes", 1 << 16, 1 << 22),
    ("write_buffer_stall_bytes", 1 << 17, 1 << 23),
    ("write_buffer_reject_bytes", 1 << 18, 1 << 24),
    ("region_buffer_stall_bytes", 1 << 16, 1 << 22),
    ("region_buffer_reject_bytes", 1 << 17, 1 << 23),
    // More frequent flushes would dominate the run.
    ("flush_interval_ms", 200, 600_000),
    ("version_keep_ms", 0, 60_000),
    ("compaction_active_runs", 1, 64),
    ("compaction_inactive_runs", 1, 64),
    ("compaction_small_files", 2, 64),
    ("compaction_max_inputs", 2, 64),
    ("compaction_output_bytes", 1, 1 << 20),
    ("compaction_jobs", 1, 4),
    ("expire_interval_ms", 100, 60_000),
    // With steps below an hour, expiry outlasts the run.
    ("expire_step_ms", 3_600_000, 1 << 40),
    ("fill_chunk_rows", 1, 8_192),
    ("fill_chunk_bytes", 1, 1 << 20),
    ("fill_buffer_bytes", 1 << 16, 1 << 27),
    ("fill_combine_entries", 1, 8_192),
    ("fill_live_rows", 0, 8_192),
    ("fill_advance_ms", 20, 5_000),
    ("fill_silent_pages", 0, 64),
    ("fill_slow_min_ms", 0, 100),
    ("fill_slow_max_ms", 0, 1_000),
    ("index_keys", 0, 65_536),
    ("manifest_checkpoint_edits", 1, 100),
    ("sst_row_group_rows", 1, 10_000),
    ("scan_batch_rows", 1, 8_192),
    // Chunks are sent one at a time. With smaller ones, rebuilding a disk takes minutes.
    ("snapshot_chunk_bytes", 1_024, 1 << 20),
    // A slow disk answers within half a second.
    ("rpc_timeout_ms", 600, 5_000),
    // The heartbeats of some thirty groups alone fill a few places.
    ("rpc_window", 8, 256),
    ("rpc_frame_bytes", 1 << 16, 1 << 26),
    // A transfer writes two rows at once.
    ("write_batch_bytes", 256, 1 << 25),
    ("write_batch_rows", 1, 8_192),
    ("write_window", 1, 256),
    ("meta_flush_entries", 1, 1_000),
    // A node that only crashed is back after five seconds: some are taken for dead before.
    ("node_dead_ms", 3_000, 600_000),
    ("node_repairs", 1, 8),
    // The new replica must have the time to receive its region.
    ("move_patience_ms", 60_000, 3_600_000),
    ("balance_interval_ms", 500, 600_000),
    ("retry_min_ms", 1, 200),
    ("retry_max_ms", 20, 5_000),
    ("mend_pause_max_ms", 100, 3_600_000),
];

/// Options that are never drawn: a run this small does not reach their limits, or would have to fail there.
#[cfg(test)]
pub(super) const FIXED: &[&str] = &[
    "fill_stale_bytes",
    "fill_stale_ms",
    "statement_timeout_ms",
    "query_memory_bytes",
    "queries_memory_bytes",
    "session_window",
    "session_requests",
    "ingested_files",
    "meta_results",
    "table_regions",
    // A long scenario has no source and no PostgreSQL client.
    "source_fetch_bytes",
    "source_batch_bytes",
    "source_poll_ms",
    "pg_connections",
    "pg_message_bytes",
    "pg_login_timeout_ms",
    "pg_idle_timeout_ms",
    "user_cache_ms",
];

/// The second option is at least so many times the first, in halves. Election timeouts need room to differ.
const ORDER: &[(&str, &str, i64)] = &[
    ("heartbeat_ms", "election_min_ms", 4),
    ("election_min_ms", "election_max_ms", 3),
    ("write_buffer_bytes", "write_buffer_stall_bytes", 2),
    ("write_buffer_stall_bytes", "write_buffer_reject_bytes", 2),
    ("region_buffer_stall_bytes", "region_buffer_reject_bytes", 2),
    ("fill_slow_min_ms", "fill_slow_max_ms", 2),
    ("retry_min_ms", "retry_max_ms", 2),
    ("retry_max_ms", "mend_pause_max_ms", 2),
];

pub(super) fn draw(dice: &Dice) -> Options {
    let mut drawn = toml::Table::try_from(default_options()).unwrap_or_default();
    for (name, least, most) in RANGES.iter().filter(|(name, ..)| dice.has("option", name)) {
        let value = dice.spread(format_args!("option/{name}"), *least, *most);
        drawn.insert((*name).to_string(), toml::Value::Integer(value as i64));
    }
    put_in_order(&mut drawn);
    narrow_elections(&mut drawn);
    drawn.try_into().expect("each range fits the type of its option")
}

/// Raises each option that [`ORDER`] bounds by another one.
pub(in crate::fuzz) fn put_in_order(options: &mut toml::Table) {
    for (lower, upper, halves) in ORDER {
        let least = (number(options, lower) * halves + 1) / 2;
        if number(options, upper) < least {
            options.insert((*upper).to_string(), toml::Value::Integer(least));
        }
    }
}

/// Lowers `election_max_ms` to the engine's [limit](Options::longest_election_ms).
pub(in crate::fuzz) fn narrow_elections(options: &mut toml::Table) {
    let longest = Options::longest_election_ms(number(options, "election_min_ms") as u64) as i64;
    if number(options, "election_max_ms") > longest {
        options.insert("election_max_ms".to_string(), toml::Value::Integer(longest));
    }
}

fn number(options: &toml::Table, name: &str) -> i64 {
    options.get(name).and_then(toml::Value::as_integer).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_of_a_node_is_drawn_or_said_to_be_fixed() {
        let mut known: Vec<&str> = RANGES.iter().map(|(name, ..)| *name).chain(FIXED.iter().copied()).collect();
        known.extend(crate::fuzz::swarm::options::OF_FEATURES);
        known.sort_unstable();
        let table = toml::Table::try_from(default_options()).unwrap();
        let mut all: Vec<&str> = table.keys().map(String::as_str).collect();
        all.sort_unstable();
        assert_eq!(known, all);
    }
}
