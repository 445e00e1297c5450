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
        /// A write between its frontend and its region. An UPDATE or DELETE has read its rows by then.
        Write = "write",
        /// Entries that are appended to a log, and not yet durable.
        Commit = "commit",
        /// A query between two of its requests.
        Scan = "scan",
        /// A leader's read of an SST.
        Read = "read",
        /// A flush of a memtable.
        Flush = "flush",
        /// A compaction.
        Compaction = "compaction",
        /// The opening of a replica after a start of its node.
        Recovery = "recovery",
        /// A page of a view's fill, between its read and its batch.
        ViewPage = "view page",
        /// A chunk of an index backfill, between its read and its entry.
        IndexChunk = "index chunk",
        /// A batch between a feeder and a view.
        Batch = "batch",
        /// The statement FLUSH, while it asks for the positions of views.
        ViewFlush = "view flush",
        /// The requests that attach a view to its feeders, and make it ready.
        Attach = "attach",
        /// The procedure that creates a table or a view.
        Create = "create",
        /// The procedure that drops a table or a view.
        Drop = "drop",
        /// The procedure that alters a table.
        Alter = "alter",
        /// The procedure that truncates a table.
        Truncate = "truncate",
        /// The procedure that moves a replica.
        Move = "move",
        /// An election.
        Election = "election",
        /// The replication to a follower, which falls behind.
        Replication = "replication",
        /// A raft snapshot between two of its messages.
        Snapshot = "snapshot",
        /// A raft snapshot while its receiver stores it.
        Install = "install",
        /// The repair of a damaged replica from a peer.
        Repair = "repair",
        /// A broker's answer to a source's fetch.
        Fetch = "fetch",
        /// Rows between a source's reader and its regions.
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
        word("activity", is::<Activity>, Activity::WORDS, "The activity. The page on faults describes each one.")
            .required(""),
        word("command", is_command, &commands(), "Holds only while such a command is proposed and not yet applied."),
        target("node", "Only the disks of these nodes and the requests to them count. Default: all."),
        count("nth", 1, MANY, "The disk operation or message of the activity that is held.").or(1),
        time("for", "It is held for this time, or until an earlier calm.").or("500ms"),
        time("within", "How long the step waits for the activity. After that the fault has no effect.").or("5s"),
    ])
}
