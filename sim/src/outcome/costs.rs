//! The work that a cluster did in one phase of a run.
//!
//! | cost | counts |
//! |---|---|
//! | fsyncs, bytes written, bytes read | The calls to all disks |
//! | requests, bytes sent | The messages between nodes. The bytes include replies. |
//! | log entries | The commands that replicas applied, once for each replica |
//! | elections | New leaders, also of new regions |
//! | rows read | The rows that regions gave to fills and to statements |
//! | peak bytes of memory | The most that one node had in its write buffer, fill buffer and queries, sampled every 2 ms |
//! | ms of a median write | INSERT, UPDATE and DELETE, as their clients see them |
//! | bytes stored | What the disks hold at the end of the phase: in SSTs, and in other files outside the log |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Counts are sums over all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cost {
    Fsyncs,
    BytesWritten,
    BytesRead,
    Requests,
    BytesSent,
    LogEntries,
    Elections,
    RowsRead,
    MemoryBytes,
    TimeMs,
    WriteLatencyMs,
    Messages,
    RepeatedMessages,
    SstBytes,
    OtherStoredBytes,
}

impl Cost {
    /// Each with its name in a snapshot.
    pub(crate) const ALL: [(Cost, &str); 11] = [
        (Cost::Fsyncs, "fsyncs"),
        (Cost::BytesWritten, "bytes written"),
        (Cost::BytesRead, "bytes read"),
        (Cost::Requests, "requests"),
        (Cost::BytesSent, "bytes sent"),
        (Cost::LogEntries, "log entries"),
        (Cost::Elections, "elections"),
        (Cost::RowsRead, "rows read"),
        (Cost::MemoryBytes, "peak bytes of memory"),
        (Cost::TimeMs, "ms of virtual time"),
        (Cost::WriteLatencyMs, "ms of a median write"),
    ];

    /// Only a phase in which a sink has written to its topic has these.
    pub(crate) const OF_SINKS: [(Cost, &str); 2] =
        [(Cost::Messages, "messages in topics"), (Cost::RepeatedMessages, "messages that repeat a value")];

    /// What the disks hold at the end of a phase. Snapshots of earlier releases lack these.
    pub(crate) const STORED: [(Cost, &str); 2] = [
        (Cost::SstBytes, "bytes stored in SSTs"),
        (Cost::OtherStoredBytes, "bytes stored in other files, without the log"),
    ];
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Phase {
    pub name: String,
    pub costs: BTreeMap<Cost, u64>,
}
