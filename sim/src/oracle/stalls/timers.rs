//! The options of the nodes that bound a wait. Where nodes differ, each has the value that demands the least.

use std::time::Duration;

use engine::options::Options;

/// With less memory, a batch or a write may have to wait for any other.
const AMPLE_BYTES: u64 = 16 << 20;

/// With fewer slots, the requests to one sick region can fill a connection.
const AMPLE_WINDOW: u64 = 64;

/// Few rows of a scenario are larger.
const LARGE_ROW_BYTES: u64 = 4 << 10;

/// The time that a connection may need to recover from a short fault.
const RECONNECT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Timers {
    /// One request that times out, and the longest backoff after it.
    pub retry: Duration,
    pub election: Duration,
    /// The longest backoff between two retries, and between two repairs of a replica.
    pub backoff: Duration,
    pub repair_backoff: Duration,
    /// The time after which meta replaces the replicas of a silent node. `Duration::MAX`: it may never do so.
    pub dead: Duration,
    /// The time for which a view may be closed in one attempt at a switch.
    pub switch: Duration,
    /// The fewest bytes in a chunk of a snapshot, and the fewest entries in an append.
    pub chunk_bytes: Option<u64>,
    pub append_entries: Option<u64>,
    /// The time until Raft gives up a silent connection: the next heartbeat, and its timeout `election_min_ms`.
    pub silence: Duration,
    /// A leader outlasts a shorter loss of its majority.
    pub patience: Option<Duration>,
    pub statement: Duration,
    /// The interval at which a feeder logs the progress of its ready views.
    pub advance: Duration,
    /// The longest delay of a write that outruns a view.
    pub slowdown: Duration,
    pub poll: Duration,
    /// The interval at which sources and sinks ask the brokers about their topics.
    pub survey: Duration,
    pub sink_interval: Duration,
    /// The fewest rows in a page of a scan, and in a write to one region.
    pub page_rows: Option<u64>,
    pub write_rows: Option<u64>,
    /// Whether unrelated work competes for the memory of fills or the slots of a connection.
    pub is_cramped: bool,
    /// Whether writes may have to wait for a flush.
    pub has_small_buffers: bool,
}

impl Timers {
    /// A node starts with these options.
    pub(crate) fn allow(&mut self, options: &Options) {
        /// Longer than any run. Sums of such times do not overflow.
        const YEAR_MS: u64 = 365 * 86_400_000;
        let time = |ms: u64| Duration::from_millis(ms.min(YEAR_MS));
        let raise = |timer: &mut Duration, to: Duration| *timer = to.max(*timer);
        raise(&mut self.retry, time(options.rpc_timeout_ms) + time(options.retry_max_ms));
        raise(&mut self.election, time(options.election_max_ms));
        raise(&mut self.backoff, time(options.retry_max_ms));
        raise(&mut self.repair_backoff, time(options.mend_pause_max_ms));
        raise(&mut self.dead, if options.node_dead_ms == 0 { Duration::MAX } else { time(options.node_dead_ms) });
        raise(&mut self.switch, time(options.view_switch_ms));
        raise(&mut self.silence, time(options.heartbeat_ms) + time(options.election_min_ms));
        raise(&mut self.statement, time(options.statement_timeout_ms));
        raise(&mut self.advance, time(options.fill_advance_ms));
        raise(&mut self.slowdown, time(options.fill_slow_max_ms));
        raise(&mut self.poll, time(options.source_poll_ms));
        raise(&mut self.survey, 10 * time(options.source_poll_ms));
        raise(&mut self.sink_interval, time(options.sink_interval_ms));

        let patience = time(options.election_max_ms).saturating_sub(time(options.heartbeat_ms) + RECONNECT);
        self.patience = self.patience.into_iter().chain([patience]).min();
        self.chunk_bytes = self.chunk_bytes.into_iter().chain([options.snapshot_piece()]).min();
        self.append_entries = self.append_entries.into_iter().chain([options.raft_batch_entries]).min();
        self.page_rows = self.page_rows.into_iter().chain([options.scan_batch_rows]).min();
        self.write_rows = self.write_rows.into_iter().chain([options.atomic_bytes() / LARGE_ROW_BYTES]).min();
        self.is_cramped |= options.fill_buffer() < AMPLE_BYTES || options.rpc_window < AMPLE_WINDOW;
        self.has_small_buffers |= options.write_buffer_stall().min(options.region_buffer_stall_bytes) < AMPLE_BYTES;
    }

    /// The longest time for which work may stand still without a reason.
    pub(crate) fn bound(&self) -> Duration {
        2 * self.retry
    }

    /// Meta's longest backoff for a step that waits for a node.
    pub(crate) fn overdue(&self) -> Duration {
        3 * (self.election + self.retry)
    }

    /// A ready view that is further behind than this keeps its readers waiting.
    pub(crate) fn usual_lag(&self) -> Duration {
        self.advance + Duration::from_secs(1)
    }
}
