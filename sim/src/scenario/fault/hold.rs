//! The fault `hold`, and the activities that it can keep open.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use engine::command_kind::CommandKind;
use serde::{Deserialize, Serialize};

use super::words;
use crate::scenario::keys::*;
use crate::scenario::period::{Period, as_text};
use crate::scenario::position::one_of;
use crate::scenario::raw::Key;
use crate::scenario::target::Target;

/// Stops an activity at one of its disk operations or messages. The injection ends when the activity has stopped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    /// What is held.
    pub activity: Activity,
    /// The activity counts only while a command of this kind is proposed and not yet applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<CommandKind>,
    /// The nodes that own the disks, or receive the requests. None: all.
    pub node: Option<Target>,
    /// The operation or message that is held, from 1. Each replica and each link counts its own.
    pub nth: u64,
    /// It is held for this time, or until an earlier calm.
    #[serde(rename = "for")]
    pub lasts: Period,
    /// How long the injection waits for the activity.
    pub within: Period,
}

words! {
    /// Work of the engine that has several steps.
    Activity("an activity") {
        /// Delays a request of a write, or its answer. An UPDATE or DELETE has read its rows by then.
        Write = "write",
        /// Stalls an fsync of the log. The appended entries are not durable yet.
        Commit = "commit",
        /// Delays a request of a query, or its answer.
        Scan = "scan",
        /// Stalls a leader's read of an SST.
        Read = "read",
        /// Stalls the creation, fsync or rename of a file by a replica that flushes its memtable.
        Flush = "flush",
        /// Stalls the creation, fsync or rename of a file by a replica that compacts.
        Compaction = "compaction",
        /// Stalls a disk operation of a replica that is opened after a restart.
        Recovery = "recovery",
        /// Stalls a read of an SST by a leader that feeds a view's fill.
        ViewPage = "view page",
        /// Stalls a read of an SST by a leader that fills an index.
        IndexChunk = "index chunk",
        /// Delays a batch on its way from a feeder to a view, or its answer.
        Batch = "batch",
        /// Delays a request of the statement FLUSH, or its answer.
        ViewFlush = "view flush",
        /// Loses a request that attaches a view to its feeders or makes it ready, or its answer. Retries are lost too.
        Attach = "attach",
        /// Loses a request of the procedure that creates a table or a view, or its answer. Retries are lost too.
        Create = "create",
        /// Loses a request of the procedure that drops a table or a view, or its answer. Retries are lost too.
        Drop = "drop",
        /// Loses a request of the procedure that alters a table, or its answer. Retries are lost too.
        Alter = "alter",
        /// Loses a request of the procedure that truncates a table, or its answer. Retries are lost too.
        Truncate = "truncate",
        /// Loses a request of the procedure that moves a replica, or its answer. Retries are lost too.
        Move = "move",
        /// Delays a vote.
        Election = "election",
        /// Loses the entries and snapshots for a follower, which falls behind.
        Replication = "replication",
        /// Delays a piece of a raft snapshot.
        Snapshot = "snapshot",
        /// Stalls the creation, fsync or rename of a file by a replica that receives a raft snapshot.
        Install = "install",
        /// Delays a piece of the files that a damaged replica fetches from a peer.
        Repair = "repair",
        /// Delays a broker's answer to a source's fetch.
        Fetch = "fetch",
        /// Delays rows on their way from a source's reader to its regions, or the answer.
        Delivery = "delivery",
    }
}

fn commands() -> Vec<&'static str> {
    static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| CommandKind::all().map(CommandKind::name).collect());
    NAMES.iter().map(String::as_str).collect()
}

fn is_command(text: &str) -> Result<(), String> {
    is::<CommandKind>(text).map_err(|_| one_of("a kind of command", text, &commands()))
}

#[rustfmt::skip]
pub(super) fn verb() -> Key {
    table("hold", "Waits for an activity of the engine and holds it open. The next steps run meanwhile.", vec![
        word("activity", is::<Activity>, Activity::WORDS, "The activity. `sim help reference activities` describes \
            each one.")
            .required(""),
        word("command", is_command, &commands(), "Holds only while such a command is proposed and not yet applied."),
        target("node", "Only the disks of these nodes and the requests to them count. Default: all."),
        count("nth", 1, MANY, "The disk operation or message of the activity that is held. Each replica and each link \
            counts its own.").or(1),
        time("for", "It is held for this time, or until an earlier calm.").or("500ms"),
        time("within", "How long the step waits for the activity. After that the fault has no effect.").or("5s"),
    ])
}
