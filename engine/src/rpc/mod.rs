//! Requests and answers between nodes, as checksummed frames over [`Net`](crate::net::Net).
//!
//! A caller uses [`Peers`], or a [`Router`](router::Router) that also reaches its own node. A node runs [`serve`]. One
//! connection for each peer and [`Lane`] carries many calls at once. Answers arrive in any order and are matched by id.
//!
//! The result of a call tells the caller what it may do next:
//!
//! - An answer is the result of the peer's [`Handler`].
//! - `Busy` or `Deadline`: the request was not sent, so it was not applied.
//! - `permission_denied`: one end of a client's connection refused the other's certificate. The request was not
//!   applied.
//! - `Unknown`: the request was sent and no answer arrived in time. It may have been applied. It may also be applied
//!   later, because an abandoned connection can still deliver it.
//!
//! This module never sends a request twice. The caller decides whether to retry ([`Request::is_idempotent`]).
//!
//! Not here: finding the leader, retries, encryption ([`Guard`](crate::net::Guard)), and keepalives.
//! A peer that lost power is noticed at the first
//! request that it does not answer. A server closes that peer's old connections when it next writes to them, or after
//! an hour of silence.

mod admit;
pub(crate) mod advantage;
mod client;
mod departure;
mod dial;
mod frame;
mod pace;
pub mod router;
mod server;
pub(crate) mod vitals;

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::protocol::{Kind, NodeKind, RaftVerb, RegionKind, Request, Response};
use crate::types::NodeId;

pub use client::Peers;
pub(crate) use departure::{client_left, watch_client};
pub use frame::{HEADER_BYTES, Peek, peek, peek_request, peek_response};
pub(crate) use pace::Pace;
pub use server::serve;
pub(crate) use server::serve_guarded;
pub use vitals::Sickness;

/// Handles the requests that a node receives.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Handles `request` from the node `from` (0 for a client). The peer stops waiting after `within`. The handler runs
    /// to completion even if the connection is lost, so that no request is left half done.
    ///
    /// A client that has proved to be `user` has only that user's rights.
    async fn handle(&self, from: NodeId, user: Option<&str>, request: Request, within: Duration) -> Result<Response>;

    /// A guard for a request of this kind. The connection drops it when the answer is written or cannot be sent any
    /// more.
    fn track(&self, _kind: Kind) -> Option<Box<dyn Send>> {
        None
    }
}

/// A class of traffic with its own connection. Lanes never wait for each other, so neither a snapshot nor a large write
/// delays a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(u8)]
pub enum Lane {
    /// The small and urgent messages of raft.
    Raft = 1,
    /// Writes, requests to meta, and administration.
    Request = 2,
    /// Snapshots and scans.
    Bulk = 3,
    /// Large appends of raft. They must not delay heartbeats, or make the heartbeats' connection look dead.
    Entries = 4,
}

/// Appends larger than this use their own lane.
const LARGE: usize = 256 << 10;

impl Lane {
    /// Every lane.
    pub const ALL: [Lane; 4] = [Lane::Raft, Lane::Request, Lane::Bulk, Lane::Entries];

    /// The lane for a request of this kind and size, and for its answer.
    pub fn of(kind: Kind, bytes: usize) -> Lane {
        use NodeKind::{DescribeTrash, Files, LentPiece, Load, ScanTrash, Sql, Trash};
        use RegionKind::{Absorb, Compact, Feed, Lend, LendTrash, LogEntry, Retract, Scan};
        match kind {
            Kind::Raft(RaftVerb::Append) | Kind::Node(NodeKind::Beat) if bytes > LARGE => Lane::Entries,
            Kind::Raft(RaftVerb::Snapshot) => Lane::Bulk,
            Kind::Raft(_) | Kind::Node(NodeKind::Beat) => Lane::Raft,
            Kind::Region(Scan | Absorb | Retract | Feed | Compact | Lend | LendTrash | LogEntry) => Lane::Bulk,
            Kind::Node(Sql | Load | Files | LentPiece | Trash | DescribeTrash | ScanTrash) => Lane::Bulk,
            Kind::Region(_) | Kind::Node(_) => Lane::Request,
        }
    }
}
