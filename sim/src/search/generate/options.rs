//! The options of the nodes. Limits on rows, bytes and counts go down to their legal minimum.
//!
//! Timeouts stay above the time that a message and an fsync take: shorter ones are legal, but no statement would end.
//! Timers also keep the ratios that engine/docs/options.md states.

use engine::options::Options;
use toml::{Table, Value};

use super::dice::Dice;
use super::focus::Focus;
use crate::scenario::default_options;

/// Options that are drawn together, because a run reaches one's limit only with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Group {
    Timing,
    Log,
    Flush,
    Files,
    Memory,
    Fill,
    Requests,
    Sessions,
    Meta,
    Staleness,
}

/// Each group with the percentage of runs that draw its options.
const GROUPS: &[(Group, u64)] = &[
    (Group::Timing, 35),
    (Group::Log, 50),
    (Group::Flush, 45),
    (Group::Files, 70),
    (Group::Memory, 15),
    (Group::Fill, 90),
    (Group::Requests, 45),
    (Group::Sessions, 12),
    (Group::Meta, 35),
    (Group::Staleness, 4),
];

/// An option, its group, its least value, the greatest one that a short run still reaches, and its greatest value.
const RANGES: &[(&str, Group, u64, u64, u64)] = &[
    ("heartbeat_ms", Group::Timing, 100, 1_000, 2_000),
    ("election_min_ms", Group::Timing, 300, 3_000, 6_000),
    ("election_max_ms", Group::Timing, 600, 6_000, 12_000),
    ("rpc_timeout_ms", Group::Timing, 300, 2_000, 5_000),
    ("statement_timeout_ms", Group::Timing, 1_000, 10_000, 60_000),
    ("retry_min_ms", Group::Timing, 1, 50, 200),
    ("retry_max_ms", Group::Timing, 50, 1_000, 3_000),
    ("mend_pause_max_ms", Group::Timing, 100, 5_000, 3_600_000),
    ("raft_batch_entries", Group::Log, 1, 4, 1_000),
    ("raft_keep_entries", Group::Log, 0, 4, 20_000),
    ("log_segment_bytes", Group::Log, 4_096, 16_384, 1 << 26),
    ("log_segments", Group::Log, 1, 3, 32),
    ("log_cache_bytes", Group::Log, 0, 4_096, 1 << 26),
    ("snapshot_chunk_bytes", Group::Log, 64, 8_192, 1 << 20),
    ("memtable_rows", Group::Flush, 1, 24, 5_000),
    ("memtable_bytes", Group::Flush, 1_024, 8_192, 1 << 26),
    ("flush_interval_ms", Group::Flush, 50, 5_000, 3_600_000),
    ("block_cache_bytes", Group::Files, 0, 8_192, 1 << 27),
    ("version_keep_ms", Group::Files, 0, 50, 60_000),
    ("compaction_active_runs", Group::Files, 1, 3, 64),
    ("compaction_inactive_runs", Group::Files, 1, 3, 64),
    ("compaction_small_files", Group::Files, 2, 4, 64),
    ("compaction_max_inputs", Group::Files, 2, 4, 64),
    ("compaction_output_bytes", Group::Files, 1, 4_096, 1 << 29),
    ("compaction_jobs", Group::Files, 1, 2, 4),
    ("manifest_checkpoint_edits", Group::Files, 1, 4, 100),
    ("sst_row_group_rows", Group::Files, 1, 8, 100_000),
    ("scan_batch_rows", Group::Files, 1, 8, 8_192),
    ("open_jobs", Group::Files, 1, 2, 16),
    ("expire_interval_ms", Group::Files, 300, 2_000, 60_000),
    ("expire_step_ms", Group::Files, 1_000, 1 << 28, 1 << 42),
    ("write_buffer_bytes", Group::Memory, 1_024, 16_384, 1 << 30),
    ("write_buffer_stall_bytes", Group::Memory, 1_024, 32_768, 1 << 30),
    ("write_buffer_reject_bytes", Group::Memory, 1_024, 65_536, 1 << 31),
    ("region_buffer_stall_bytes", Group::Memory, 1_024, 16_384, 1 << 28),
    ("region_buffer_reject_bytes", Group::Memory, 1_024, 32_768, 1 << 29),
    // The harness's own final queries must fit.
    ("query_memory_bytes", Group::Memory, 1 << 24, 1 << 25, 1 << 28),
    ("queries_memory_bytes", Group::Memory, 1 << 28, 1 << 29, 1 << 30),
    ("fill_chunk_rows", Group::Fill, 1, 4, 131_072),
    ("fill_chunk_bytes", Group::Fill, 1, 4_096, 1 << 21),
    // Only a page with that many groups starts a batch of several pages, which leaves fewer batches to interrupt.
    ("fill_combine_entries", Group::Fill, 0, 24, 8_192),
    ("fill_buffer_bytes", Group::Fill, 0, 65_536, 1 << 24),
    ("fill_window", Group::Fill, 1, 4, 8),
    ("fill_live_rows", Group::Fill, 0, 6, 8_192),
    ("fill_advance_ms", Group::Fill, 10, 500, 5_000),
    ("fill_silent_pages", Group::Fill, 0, 3, 64),
    ("fill_slow_min_ms", Group::Fill, 0, 20, 100),
    ("fill_slow_max_ms", Group::Fill, 0, 100, 1_000),
    ("index_keys", Group::Requests, 0, 16, 65_536),
    ("source_fetch_bytes", Group::Requests, 1, 400, 1 << 20),
    ("source_batch_bytes", Group::Requests, 1 << 16, 1 << 17, 1 << 26),
    ("source_poll_ms", Group::Timing, 100, 1_000, 3_000),
    ("write_batch_bytes", Group::Requests, 1, 300, 1 << 25),
    ("write_batch_rows", Group::Requests, 1, 8, 8_192),
    ("write_window", Group::Requests, 1, 3, 256),
    // The heartbeats of a node's raft groups take some places.
    ("rpc_window", Group::Requests, 4, 16, 256),
    ("rpc_frame_bytes", Group::Requests, 1 << 16, 1 << 17, 1 << 26),
    ("pg_connections", Group::Requests, 1, 4, 200),
    ("pg_message_bytes", Group::Requests, 1 << 16, 1 << 17, 1 << 24),
    ("pg_login_timeout_ms", Group::Requests, 300, 2_000, 10_000),
    ("pg_idle_timeout_ms", Group::Requests, 300, 5_000, 3_600_000),
    ("user_cache_ms", Group::Requests, 0, 1_000, 60_000),
    ("session_window", Group::Sessions, 1, 4, 10_000),
    ("session_requests", Group::Sessions, 1, 8, 1_024),
    ("ingested_files", Group::Sessions, 1, 3, 10_000),
    ("meta_results", Group::Sessions, 1, 4, 10_000),
    // A generated table has at most four regions.
    ("table_regions", Group::Meta, 4, 5, 1_024),
    ("meta_flush_entries", Group::Meta, 1, 16, 1_000),
    ("node_dead_ms", Group::Meta, 2_000, 10_000, 600_000),
    ("node_repairs", Group::Meta, 1, 2, 8),
    ("move_patience_ms", Group::Meta, 5_000, 20_000, 3_600_000),
    ("balance_interval_ms", Group::Meta, 300, 10_000, 600_000),
    ("fill_stale_bytes", Group::Staleness, 256, 16_384, 1 << 20),
    ("fill_stale_ms", Group::Staleness, 500, 5_000, 600_000),
];

/// Each of these is drawn by the feature that needs it, such as a sink or a drain.
const OF_FEATURES: &[&str] = &[
    "drain_timeout_ms",
    "memtable_bulk_rows",
    "scrub_bytes_per_s",
    "scrub_period_ms",
    "sink_batch_bytes",
    "sink_interval_ms",
    // No generated table is near this limit.
    "table_columns",
    "trash_keep_ms",
    "view_reads",
    "view_switch_ms",
];

/// Options that put work off. Their usual values leave more to a recovery than small ones do, so more runs keep them.
const DEFERRALS: &[&str] = &["fill_advance_ms", "fill_silent_pages"];

/// Options that a restart does not change: they are fixed at bootstrap, or the log may hold larger entries.
const FIXED_AT_BOOTSTRAP: &[&str] = &["meta_results", "table_regions", "rpc_frame_bytes"];

/// Options that cut work into pieces. No legal error depends on them, so each start of a node may have others.
const SIZES: &[&str] = &[
    "fill_chunk_rows",
    "fill_chunk_bytes",
    "fill_combine_entries",
    "fill_silent_pages",
    "fill_live_rows",
    "scan_batch_rows",
    "sst_row_group_rows",
    "snapshot_chunk_bytes",
    "manifest_checkpoint_edits",
    "log_segment_bytes",
];

/// The options at the start of a run, and after a restart with other options.
#[derive(Debug)]
pub(super) struct Settings {
    pub first: Table,
    pub second: Table,
    pub are_server_defaults: bool,
}

impl Settings {
    /// `has_expiry`: rows expire while the run works on them.
    pub(super) fn draw(dice: &Dice, focus: &Focus, has_expiry: bool) -> Settings {
        let (certain, are_server_defaults) = (focus.groups, dice.percent(25));
        // Tiny batches never reach the code for large ones.
        let has_large_batches = dice.percent(if focus.is_view_logic() { 55 } else { 5 });
        let mut first = if are_server_defaults {
            as_table(Options::default())
        } else {
            drawn(dice, &usual(), certain, |_, group| !has_large_batches || group != Group::Fill)
        };
        if has_expiry && !are_server_defaults {
            first.insert("expire_interval_ms".to_string(), Value::Integer(dice.range(300, 900) as i64));
            first.insert("expire_step_ms".to_string(), Value::Integer(1 << 42));
        }
        let keeps_timing = dice.percent(80);
        let can_change = |name: &str, group: Group| {
            !FIXED_AT_BOOTSTRAP.contains(&name)
                && group != Group::Staleness
                && (group != Group::Timing || !keeps_timing)
        };
        let second = if dice.percent(45) { drawn(dice, &first, certain, can_change) } else { first.clone() };
        Settings { first, second, are_server_defaults }
    }

    /// The server's limits on rows and bytes, with some smaller ones that still leave large pieces.
    pub(super) fn for_large_tables(dice: &Dice) -> Settings {
        let mut first = usual();
        let is_size = |name: &str| name.ends_with("_rows") || name.ends_with("_bytes");
        first.extend(as_table(Options::default()).into_iter().filter(|(name, _)| is_size(name)));
        let mut settings = Settings { second: first.clone(), first, are_server_defaults: false };
        // A replica that moves then gets a snapshot.
        settings.fix(&[("raft_keep_entries", 0), ("log_segment_bytes", 4 << 20)]);
        for name in ["fill_chunk_rows", "scan_batch_rows", "sst_row_group_rows", "memtable_rows", "write_batch_rows"] {
            if dice.percent(20) {
                settings.fix(&[(name, dice.pick(&[1_000, 5_000, 40_000]))]);
            }
        }
        if dice.percent(30) {
            settings.fix(&[("write_batch_bytes", dice.pick(&[50_000, 300_000]))]);
        }
        settings
    }

    /// The simulator's timers, because each heartbeat of up to seven nodes costs CPU time. Meta acts within the run.
    pub(super) fn for_pairs(dice: &Dice) -> Settings {
        let has_small_limits = dice.percent(30);
        let is_drawn = |_: &str, group| has_small_limits && matches!(group, Group::Log | Group::Files | Group::Fill);
        let first = drawn(dice, &usual(), &[], is_drawn);
        let mut settings = Settings { second: first.clone(), first, are_server_defaults: false };
        settings.fix(&[
            ("node_dead_ms", dice.pick(&[20_000, 20_000, 20_000, 40_000])),
            ("node_repairs", dice.pick(&[1, 1, 4])),
            ("balance_interval_ms", dice.pick(&[20_000, 20_000, 20_000, 300_000])),
            ("raft_keep_entries", dice.pick(&[0, 0, 0, 1, 1, 100])),
            // A real file has many chunks, and only its footer is read when it arrives.
            ("snapshot_chunk_bytes", dice.pick(&[128, 128, 256, 1 << 16])),
            ("block_cache_bytes", dice.pick(&[0, 0, 0, 1 << 27])),
        ]);
        settings
    }

    /// Gives options at least these values for the whole run.
    pub(super) fn raise(&mut self, least: &[(&str, u64)]) {
        for options in [&mut self.first, &mut self.second] {
            for (name, least) in least {
                options.insert(name.to_string(), Value::Integer(number(options, name).max(*least) as i64));
            }
            put_in_order(options);
        }
    }

    /// Gives options at most these values for the whole run. No other option may depend on them.
    pub(super) fn lower(&mut self, most: &[(&str, u64)]) {
        for options in [&mut self.first, &mut self.second] {
            for (name, most) in most {
                options.insert(name.to_string(), Value::Integer(number(options, name).min(*most) as i64));
            }
        }
    }

    /// Sets options for the whole run.
    pub(super) fn fix(&mut self, options: &[(&str, u64)]) {
        for (name, value) in options {
            self.first.insert(name.to_string(), Value::Integer(*value as i64));
            self.second.insert(name.to_string(), Value::Integer(*value as i64));
        }
    }

    /// Makes regions forget sessions. With a window of one, they could forget them in only one order.
    pub(super) fn keep_few_sessions(&mut self, dice: &Dice) {
        if !self.are_server_defaults {
            self.fix(&[("session_window", dice.range(2, 3))]);
        }
    }

    /// The first options, with other values for [`SIZES`].
    pub(super) fn with_other_sizes(&self, dice: &Dice) -> Table {
        drawn(dice, &self.first, &[Group::Fill, Group::Files, Group::Log], |name, _| SIZES.contains(&name))
    }

    /// The least value that the option has during the run.
    pub(super) fn least(&self, name: &str) -> u64 {
        number(&self.first, name).min(number(&self.second, name))
    }

    /// The greatest value that the option has during the run.
    pub(super) fn most(&self, name: &str) -> u64 {
        number(&self.first, name).max(number(&self.second, name))
    }

    /// Whether nodes with the first and the second options would disagree on when a leader is late.
    pub(super) fn change_timing(&self) -> bool {
        RANGES.iter().any(|(name, group, ..)| *group == Group::Timing && self.least(name) != self.most(name))
    }

    /// Whether a region may forget a session while its client still resends a write.
    pub(super) fn forget_writes(&self) -> bool {
        self.least("session_window") < 1_000 || self.least("session_requests") < 1_000
    }

    /// Whether meta may forget a statement's result while its client still resends it.
    pub(super) fn forget_results(&self) -> bool {
        self.least("meta_results") < 1_000
    }

    /// Whether a view that lags may fail.
    pub(super) fn fail_views(&self) -> bool {
        self.most("fill_stale_bytes") > 0 || self.least("fill_stale_ms") < 3_600_000
    }
}

/// `options` with the values of `settings`.
pub(super) fn with_settings(options: &Options, settings: &Table) -> Options {
    let mut table = Table::try_from(options).expect("options are a table");
    table.extend(settings.clone());
    table.try_into().expect("each range fits the type of its option")
}

/// The options of a simulated node where a scenario sets none.
pub(super) fn usual() -> Table {
    let options = default_options();
    as_table(Options { write_buffer_stall_bytes: options.write_buffer_stall(), ..options })
}

/// The second option is at least so many times the first, in halves. Election timeouts need room to differ.
const ORDER: &[(&str, &str, u64)] = &[
    ("heartbeat_ms", "election_min_ms", 4),
    ("election_min_ms", "election_max_ms", 3),
    ("write_buffer_bytes", "write_buffer_stall_bytes", 2),
    ("write_buffer_stall_bytes", "write_buffer_reject_bytes", 2),
    ("region_buffer_stall_bytes", "region_buffer_reject_bytes", 2),
    ("fill_slow_min_ms", "fill_slow_max_ms", 2),
    ("retry_min_ms", "retry_max_ms", 2),
    ("retry_max_ms", "mend_pause_max_ms", 2),
];

/// Raises each option that [`ORDER`] bounds by another one.
pub(super) fn put_in_order(options: &mut Table) {
    for (lower, upper, halves) in ORDER {
        let least = (number(options, lower) * halves).div_ceil(2);
        if number(options, upper) < least {
            options.insert((*upper).to_string(), Value::Integer(least as i64));
        }
    }
}

/// Lowers `election_max_ms` to the engine's [limit](Options::longest_election_ms).
fn narrow_elections(options: &mut Table) {
    let longest = Options::longest_election_ms(number(options, "election_min_ms"));
    if number(options, "election_max_ms") > longest {
        options.insert("election_max_ms".to_string(), Value::Integer(longest as i64));
    }
}

/// The options of `to` that differ from `from`.
pub(super) fn changes(from: &Table, to: &Table) -> Table {
    to.clone().into_iter().filter(|(name, value)| from.get(name) != Some(value)).collect()
}

fn drawn(dice: &Dice, base: &Table, certain: &[Group], can_change: impl Fn(&str, Group) -> bool) -> Table {
    let groups: Vec<Group> = GROUPS.iter().filter(|(_, percent)| dice.percent(*percent)).map(|(one, _)| *one).collect();
    let mut options = base.clone();
    for (name, group, least, reached, most) in RANGES {
        let percent = if certain.contains(group) { 90 } else { 75 * u64::from(groups.contains(group)) };
        let percent = if DEFERRALS.contains(name) { percent.min(55) } else { percent };
        if can_change(name, *group) && dice.percent(percent) {
            let value = match dice.range(0, 9) {
                0 => dice.spread(*least, *most),
                1..=3 => dice.spread(*least, *reached),
                _ => dice.range(*least, *reached),
            };
            options.insert((*name).to_string(), Value::Integer(value as i64));
        }
    }
    put_in_order(&mut options);
    narrow_elections(&mut options);
    options
}

/// The options that the settings draw.
fn as_table(options: Options) -> Table {
    let mut table = Table::try_from(options).expect("options are a table");
    table.retain(|name, _| !OF_FEATURES.contains(&name));
    table
}

fn number(options: &Table, name: &str) -> u64 {
    options.get(name).and_then(Value::as_integer).expect("the generator names only options that exist") as u64
}
