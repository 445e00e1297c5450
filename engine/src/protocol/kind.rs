//! The names by which logs and faults refer to requests.
//!
//! Each request has a [`Kind`]. Some also have a [`Subkind`], which tells them apart from the others of their kind.
//! Scenarios store these names, and generators draw from both lists in their order.

use serde::{Deserialize, Serialize};

use super::cut::{Goal, Probe};
use super::{RaftVerb, Request};

/// The kind of a frame. It is in the header, so that a fault can target a frame without decoding its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum Kind {
    Append = 1,
    Vote = 2,
    PreVote = 3,
    Snapshot = 4,
    RaftTransfer = 5,
    Write = 6,
    Scan = 7,
    CreateReplica = 8,
    InitGroup = 9,
    DropReplica = 10,
    Flush = 11,
    Transfer = 12,
    Status = 13,
    Meta = 14,
    Sql = 15,
    Compact = 16,
    Truncate = 17,
    Alter = 18,
    Files = 19,
    Pin = 20,
    Unpin = 21,
    Pins = 22,
    // 23 was a request for the clock alone.
    ReadIndex = 24,
    AddLearner = 25,
    ChangeMembers = 26,
    RemoveLearner = 27,
    Ping = 28,
    Ingest = 29,
    Metrics = 30,
    View = 31,
    Greet = 32,
    Absorb = 33,
    Legs = 34,
    Positions = 35,
    Indexes = 36,
    CheckIndex = 37,
    Lend = 38,
    LentPiece = 39,
    Moment = 40,
    Checksum = 41,
    Close = 42,
    Open = 43,
    Feed = 50,
    Offsets = 51,
}

impl Kind {
    /// All kinds with the names that scenarios use.
    pub const ALL: &'static [(Kind, &'static str)] = &[
        (Kind::Append, "append"),
        (Kind::Vote, "vote"),
        (Kind::PreVote, "pre_vote"),
        (Kind::Snapshot, "snapshot"),
        (Kind::RaftTransfer, "raft_transfer"),
        (Kind::Write, "write"),
        (Kind::Scan, "scan"),
        (Kind::CreateReplica, "create_replica"),
        (Kind::InitGroup, "init_group"),
        (Kind::DropReplica, "drop_replica"),
        (Kind::Flush, "flush"),
        (Kind::Transfer, "transfer"),
        (Kind::Status, "status"),
        (Kind::Meta, "meta"),
        (Kind::Sql, "sql"),
        (Kind::Compact, "compact"),
        (Kind::Truncate, "truncate"),
        (Kind::Alter, "alter"),
        (Kind::Files, "files"),
        (Kind::Pin, "pin"),
        (Kind::Unpin, "unpin"),
        (Kind::Pins, "pins"),
        (Kind::ReadIndex, "read_index"),
        (Kind::AddLearner, "add_learner"),
        (Kind::ChangeMembers, "change_members"),
        (Kind::RemoveLearner, "remove_learner"),
        (Kind::Ping, "ping"),
        (Kind::Ingest, "ingest"),
        (Kind::Metrics, "metrics"),
        (Kind::View, "view"),
        (Kind::Greet, "greet"),
        (Kind::Absorb, "absorb"),
        (Kind::Legs, "legs"),
        (Kind::Positions, "positions"),
        (Kind::Indexes, "indexes"),
        (Kind::CheckIndex, "check_index"),
        (Kind::Lend, "lend"),
        (Kind::LentPiece, "lent_piece"),
        (Kind::Moment, "moment"),
        (Kind::Checksum, "checksum"),
        (Kind::Close, "close"),
        (Kind::Open, "open"),
        (Kind::Feed, "feed"),
        (Kind::Offsets, "offsets"),
    ];

    /// The kind that is written as `byte`.
    pub fn from_byte(byte: u8) -> Option<Kind> {
        Kind::ALL.iter().map(|(kind, _)| *kind).find(|kind| *kind as u8 == byte)
    }

    /// The name that scenarios use.
    pub fn name(self) -> &'static str {
        Kind::ALL.iter().find(|(kind, _)| *kind == self).expect("ALL has all").1
    }
}

/// Declares the subkinds from one list, so that none can lack a name.
macro_rules! subkinds {
    ($($subkind:ident = $name:literal: [$($request:ident),*],)*) => {
        /// A finer name for some requests of a [`Kind`]. Only a frame's body tells it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Subkind {
            $($subkind,)*
        }

        impl Subkind {
            /// Every subkind.
            pub const ALL: &[Subkind] = &[$(Subkind::$subkind,)*];

            /// Its name in scenarios, messages and logs. No [`Kind`] has that name.
            pub fn name(self) -> &'static str {
                match self {
                    $(Subkind::$subkind => $name,)*
                }
            }
        }

        impl Request {
            /// None: its kind is its only name.
            pub fn subkind(&self) -> Option<Subkind> {
                match self {
                    $($(Request::$request { .. } => Some(Subkind::$subkind),)*)*
                    _ => None,
                }
            }
        }
    };
}

subkinds! {
    Verify = "verify": [Examine],
    // No request has this name, but stored plans can.
    LastEntry = "last_entry": [],
    Recover = "recover": [Force],
    Inventory = "inventory": [Inventory],
    PurgeFirstEntry = "purge_first_entry": [PurgeFirstEntry],
    Gate = "gate": [Gate],
    LocalTables = "local_tables": [LocalTables],
    StatusOf = "status_of": [StatusOf],
    Retract = "retract": [Retract],
    ClusterHealth = "cluster_health": [ClusterHealth],
    LogEntry = "log_entry": [LogEntry],
    // No request has this name, but stored plans can.
    Cut = "cut": [],
    Probe = "probe": [Probe],
    Release = "release": [Release],
    Sink = "sink": [Sink, ConfirmSink, SinkFitness, Lineage],
    Roster = "roster": [Roster, ConfirmFenced, StoreRoster, Depart],
    SetAside = "set_aside": [SetAside],
    Trash = "trash": [Trash, DescribeTrash, ScanTrash, LendTrash],
    Copied = "copied": [Copied],
    HandOver = "hand_over": [HandOver],
    Lag = "lag": [Lag, Readiness, Assignment],
    Lock = "lock": [Lock, Unlock],
}

impl Request {
    /// Its kind in the frame's header, which selects the lane.
    pub fn kind(&self) -> Kind {
        match self {
            Request::Raft { verb: RaftVerb::Append, .. } | Request::Beat { .. } => Kind::Append,
            Request::Raft { verb: RaftVerb::Vote, .. } => Kind::Vote,
            Request::Raft { verb: RaftVerb::PreVote, .. } => Kind::PreVote,
            Request::Raft { verb: RaftVerb::Snapshot, .. } => Kind::Snapshot,
            Request::Raft { verb: RaftVerb::Transfer, .. } => Kind::RaftTransfer,
            Request::Write { .. } | Request::Lock { .. } | Request::Unlock { .. } => Kind::Write,
            Request::Scan { .. } => Kind::Scan,
            Request::CreateReplica { .. } => Kind::CreateReplica,
            Request::InitGroup { .. } => Kind::InitGroup,
            Request::DropReplica { .. } => Kind::DropReplica,
            Request::Flush { .. } => Kind::Flush,
            Request::Transfer { .. } => Kind::Transfer,
            Request::Status { .. } | Request::Ticket { .. } => Kind::Status,
            Request::Meta(_) => Kind::Meta,
            Request::Sql { .. } => Kind::Sql,
            Request::Compact { .. } => Kind::Compact,
            Request::Truncate { .. } => Kind::Truncate,
            Request::Alter { .. } => Kind::Alter,
            Request::Files => Kind::Files,
            Request::Pin { .. } => Kind::Pin,
            Request::Unpin { .. } => Kind::Unpin,
            Request::Pins { .. } => Kind::Pins,
            Request::ReadIndex { .. } => Kind::ReadIndex,
            Request::AddLearner { .. } => Kind::AddLearner,
            Request::ChangeMembers { .. } => Kind::ChangeMembers,
            Request::RemoveLearner { .. } => Kind::RemoveLearner,
            Request::Ping => Kind::Ping,
            Request::Load(_) => Kind::Ingest,
            Request::Metrics => Kind::Metrics,
            Request::View { .. } => Kind::View,
            Request::Fence { .. } => Kind::Greet,
            Request::Absorb { .. } => Kind::Absorb,
            Request::Legs { .. } | Request::CatchUp { .. } | Request::Hold { .. } => Kind::Legs,
            Request::Positions { .. } | Request::Health { .. } => Kind::Positions,
            Request::Indexes { .. } => Kind::Indexes,
            Request::CheckIndex { .. } => Kind::CheckIndex,
            Request::Lend { .. } => Kind::Lend,
            Request::LentPiece { .. } => Kind::LentPiece,
            Request::Moment { .. } | Request::Ingested { .. } | Request::Intake { .. } => Kind::Moment,
            Request::Checksum { .. } => Kind::Checksum,
            Request::Close { .. } => Kind::Close,
            Request::Open { .. } => Kind::Open,
            Request::Feed { .. } => Kind::Feed,
            Request::Progress { .. } => Kind::Offsets,
            Request::Examine(_) => Kind::Checksum,
            Request::LocalTables
            | Request::StatusOf(_)
            | Request::Inventory
            | Request::Roster { .. }
            | Request::StoreRoster(_)
            | Request::Depart(_)
            | Request::Copied(_)
            | Request::Lag
            | Request::Readiness
            | Request::ConfirmFenced { .. } => Kind::Status,
            Request::PurgeFirstEntry(_) => Kind::Flush,
            Request::Force { .. } => Kind::InitGroup,
            Request::Gate { .. } | Request::Sink { control: Some(_), .. } => Kind::View,
            Request::Sink { control: None, .. } | Request::ConfirmSink { .. } | Request::SinkFitness { .. } => {
                Kind::Positions
            }
            Request::Retract { .. } => Kind::Absorb,
            Request::ClusterHealth | Request::Assignment(_) | Request::Lineage { .. } => Kind::Meta,
            Request::Probe(Probe { goal: Goal::Look | Goal::Glance | Goal::Newest, .. }) => Kind::Positions,
            Request::Probe(_) | Request::Release { .. } => Kind::Legs,
            Request::LogEntry { .. } => Kind::LentPiece,
            Request::HandOver { .. } => Kind::Transfer,
            Request::SetAside { .. } => Kind::DropReplica,
            Request::Trash => Kind::Files,
            Request::DescribeTrash(_) | Request::ScanTrash { .. } => Kind::Scan,
            Request::LendTrash { .. } => Kind::Lend,
            Request::Ticketed { request, .. } => request.kind(),
        }
    }

    /// Its name in messages and logs.
    pub fn name(&self) -> &'static str {
        match self {
            Request::Beat { .. } => "beat",
            request => request.subkind().map_or(request.kind().name(), Subkind::name),
        }
    }
}
