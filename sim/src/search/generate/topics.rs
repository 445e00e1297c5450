//! What each kind of work makes the engine do. A fault that is aimed at the work draws its trigger from here.
//!
//! The lists only steer. Some faults draw from all events, messages and files, so a new one is reached without an entry here.

/// One kind of work.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Topic {
    pub events: &'static [&'static str],
    pub messages: &'static [&'static str],
    /// The kinds of file that it makes durable.
    pub files: &'static [&'static str],
    /// The classes of file that it reads or writes.
    pub classes: &'static [&'static str],
    /// One node sends its requests to several regions.
    pub fans_out: bool,
}

/// The requests by which meta changes regions. They are few, so all of them can be repeated.
pub(super) const COMMANDS: &[&str] = &[
    "view",
    "greet",
    "alter",
    "truncate",
    "create_replica",
    "init_group",
    "drop_replica",
    "add_learner",
    "change_members",
    "remove_learner",
];

const STORED: &[&str] = &["sst", "sst folder", "manifest delta", "manifest folder", "manifest checkpoint", "current"];
const LOGGED: Topic =
    Topic { events: &["Applied"], messages: &["append"], files: &["log segment"], classes: &["log"], fans_out: true };

pub(super) const WRITE: Topic = Topic {
    events: &["Appended", "Durable", "Committed", "Applied", "WriteProposed", "WriteAnswered"],
    messages: &["write", "write", "write", "append"],
    files: &["log segment", "log segment", "log folder"],
    fans_out: false,
    ..LOGGED
};
pub(super) const DELIVERY: Topic = Topic {
    events: &["DeliveryStored", "DeliveryStored", "SourceResumed", "Appended", "Committed"],
    messages: &["feed", "feed", "feed", "offsets", "append"],
    ..LOGGED
};
pub(super) const SINK: Topic = Topic {
    events: &["SinkResumed", "SinkSending", "SinkSending", "SinkAcknowledged", "SinkRetried"],
    messages: &["meta", "legs", "view", "absorb", "append"],
    classes: &["log", "sst"],
    ..LOGGED
};
pub(super) const READ: Topic = Topic {
    events: &["PageRead"],
    messages: &["scan", "scan", "moment", "append"],
    files: &[],
    classes: &["sst"],
    fans_out: false,
};
pub(super) const STALE_READ: Topic = Topic { events: &["FollowerRead"], messages: &["scan", "read_index"], ..READ };
pub(super) const FLUSH: Topic = Topic {
    events: &["FlushStarted", "FlushFinished", "ManifestEdited", "ManifestCheckpointed", "VersionSwapped", "Purged"],
    messages: &["flush"],
    files: STORED,
    classes: &["sst", "manifest", "manifest"],
    fans_out: false,
};
pub(super) const COMPACTION: Topic =
    Topic { events: &["CompactionStarted", "CompactionFinished", "ManifestEdited"], messages: &["compact"], ..FLUSH };
pub(super) const CREATE: Topic = Topic {
    events: &["ProcedureStep", "ReplicaCreated", "VoteSaved", "BecameLeader"],
    messages: &["meta", "create_replica", "init_group", "vote"],
    files: &["replica folder", "replicas folder", "current", "catalog"],
    classes: &["any", "manifest"],
    fans_out: true,
};
pub(super) const DROP: Topic = Topic {
    events: &["ProcedureStep", "ReplicaDropping", "ReplicaDropped"],
    messages: &["meta", "drop_replica"],
    files: &["dropped list", "replica folder", "catalog"],
    classes: &["any"],
    fans_out: true,
};
pub(super) const ALTER: Topic =
    Topic { events: &["ProcedureStep", "VersionSwapped", "WriteOutdated"], messages: &["meta", "alter"], ..LOGGED };
pub(super) const TRUNCATE: Topic = Topic { messages: &["meta", "truncate", "truncate"], ..ALTER };
pub(super) const PIN: Topic = Topic { messages: &["pin", "unpin"], ..LOGGED };
pub(super) const VIEW_FILL: Topic = Topic {
    events: &[
        "RoundStarted",
        "BatchSent",
        "BatchAbsorbed",
        "BatchAcknowledged",
        "BacklogSettled",
        "LegLive",
        "ViewReady",
        "ProcedureStep",
    ],
    messages: &["absorb", "absorb", "absorb", "absorb", "absorb", "greet", "view", "legs"],
    classes: &["log", "sst"],
    ..LOGGED
};
pub(super) const LIVE_VIEW: Topic = Topic {
    events: &["BatchSent", "BatchAbsorbed", "BatchAcknowledged", "ViewWritten", "BatchDeferred", "ViewErrors"],
    messages: &["absorb"],
    ..LOGGED
};
pub(super) const FLUSH_VIEWS: Topic = Topic { messages: &["legs", "legs", "absorb"], ..LIVE_VIEW };
pub(super) const INDEX_FILL: Topic =
    Topic { events: &["IndexBackfilled", "IndexComplete"], messages: &["alter", "indexes", "append"], ..VIEW_FILL };
pub(super) const UNIQUE_FILL: Topic = Topic {
    events: &["IndexComplete", "UniqueChecked", "DuplicateFound", "DuplicateRefused", "ProcedureStep"],
    ..INDEX_FILL
};
pub(super) const SPLIT: Topic = Topic {
    events: &["SplitStep", "SplitStep", "ProcedureStep", "ReplicaCreated", "BatchAbsorbed", "LegLive", "WriteOutdated"],
    messages: &[
        "create_replica",
        "init_group",
        "region.split",
        "region.split",
        "region.rehearse_split",
        "absorb",
        "greet",
        "alter",
        "region.await_leg",
    ],
    ..VIEW_FILL
};
pub(super) const JOB: Topic =
    Topic { events: &["ProcedureStep", "FillResumed"], messages: &["meta", "view"], ..LOGGED };
pub(super) const CHECK: Topic = Topic { messages: &["check_index", "positions", "legs", "view", "scan"], ..READ };
pub(super) const INSPECT: Topic =
    Topic { messages: &["status", "files", "pins", "metrics", "checksum", "legs", "positions", "indexes"], ..READ };
pub(super) const CLOSE: Topic = Topic { events: &["ReplicaClosed"], messages: &["close", "open"], ..FLUSH };
pub(super) const TRANSFER: Topic = Topic {
    events: &["TransferStarted", "VoteSaved", "BecameLeader", "FillResumed"],
    messages: &["transfer", "raft_transfer", "vote"],
    ..LOGGED
};
pub(super) const MOVE: Topic = Topic {
    events: &["ProcedureStep", "MembershipEffective", "SnapshotSending", "SnapshotInstalled", "ReplicaDropping"],
    messages: &["create_replica", "add_learner", "snapshot", "change_members", "remove_learner", "drop_replica"],
    files: &["incoming file", "incoming folder", "replica folder", "dropped list", "sst"],
    classes: &["any", "sst", "manifest"],
    fans_out: true,
};

/// The recovery from a lost leader.
pub(super) const ELECTION: Topic = Topic {
    events: &[
        "VoteSaved",
        "BecameLeader",
        "FillResumed",
        "Truncated",
        "WriteRepeated",
        "SnapshotSending",
        "SnapshotInstalled",
    ],
    messages: &["pre_vote", "vote", "vote", "greet", "snapshot"],
    files: &["incoming file", "incoming folder"],
    fans_out: false,
    ..LOGGED
};
/// The recovery from a crash.
pub(super) const RESTART: Topic = Topic {
    events: &["NodeStarted", "LogOpened", "ReplicaOpened", "SnapshotInstalled"],
    messages: &["append", "snapshot", "ping"],
    files: &["incoming file", "incoming folder"],
    classes: &["any", "log", "manifest"],
    fans_out: false,
};
/// The recovery from a disk error or from damage.
pub(super) const REPAIR: Topic = Topic {
    events: &[
        "ReplicaReopening",
        "FlushFailed",
        "CompactionFailed",
        "FileDamaged",
        "ReplicaMended",
        "ReplicaLost",
        "NodeRejoined",
    ],
    messages: &["lend", "lent_piece", "snapshot"],
    ..MOVE
};
