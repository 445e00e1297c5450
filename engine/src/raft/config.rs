//! openraft's settings, from the node's options.

use openraft::{Config, ConfigError, SnapshotPolicy};

use crate::error::{Error, Result};
use crate::options::Options;
use crate::types::RegionId;

/// How many committed batches may queue while the state machine cannot apply them.
const WAITING_BATCHES: u64 = 1 << 20;

pub(crate) fn config(region: RegionId, options: &Options) -> Result<Config> {
    // openraft refuses candidates for its longest timeout after each append. That lease must end before an election is
    // due.
    let lease = options.election_min_ms.max(options.heartbeat_ms + 2);
    let config = Config {
        cluster_name: region.to_string(),
        heartbeat_interval: options.heartbeat_ms,
        election_timeout_min: lease - 1,
        election_timeout_max: lease,
        max_payload_entries: options.raft_batch_entries,
        // A flush is the snapshot, so the region decides when to take one.
        snapshot_policy: SnapshotPolicy::Never,
        // The group requests each purge. openraft's policy would cancel one that still waits for a follower.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        replication_lag_threshold: options.raft_keep_entries.max(options.raft_batch_entries),
        // The node's `beats` time heartbeats and elections.
        enable_heartbeat: false,
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A restarted leader would stand at once: without a pre-vote, and before it is known to be fit.
        enable_leader_restore: Some(false),
        // `reversion` says why this is safe.
        allow_log_reversion: Some(true),
        // While an entry cannot be applied, the replica still votes and stores entries until this queue is full.
        state_machine_channel_size: Some(WAITING_BATCHES),
        ..Config::default()
    };
    config.validate().map_err(refused)
}

pub(crate) fn refused(err: ConfigError) -> Error {
    Error::Busy { what: format!("raft refuses its options: {err}") }
}
