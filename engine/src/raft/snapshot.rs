//! The transfer of a snapshot from a leader (`send`) to another replica (`receive`).
//!
//! A snapshot is sent in [`Piece`]s: its head, each file in order, then an end. The receiver syncs and verifies all
//! files before the install. It keeps only the transfer that began last, and aborts one whose rest does not fit its
//! disk (`room`).

mod receive;
mod send;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::receive::Receiver;
use super::machine::SnapshotFile;
use super::types::Membership;
use crate::types::{LogId, ReplicaId, Vote};

/// Names a transfer of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Transfer {
    /// The sender.
    from: ReplicaId,
    /// The vote that makes the sender the leader.
    pub vote: Vote,
    /// The last entry of the snapshot.
    pub last: LogId,
}

/// A message of a transfer.
#[derive(Serialize, Deserialize)]
pub(crate) enum Piece {
    /// A piece of the [`Head`], whose total size is `len`.
    Begin {
        transfer: Transfer,
        len: u64,
        offset: u64,
        bytes: Bytes,
    },
    Chunk {
        transfer: Transfer,
        file: u32,
        offset: u64,
        bytes: Bytes,
    },
    End {
        transfer: Transfer,
    },
}

/// A snapshot's metadata, which is sent before its files.
#[derive(Serialize, Deserialize)]
struct Head {
    membership: Membership,
    header: Bytes,
    files: Vec<SnapshotFile>,
}

/// The answer to a [`Piece`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Progress {
    Next,
    Installed(Vote),
}

fn total_bytes(files: &[SnapshotFile]) -> u64 {
    files.iter().fold(0, |sum, file| sum.saturating_add(file.len))
}
