//! Sends a snapshot over the link to a peer.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{NetworkError, RPCError};
use openraft::raft::SnapshotResponse;
use seedbed_io::runtime::sleep;

use super::{Head, Piece, Progress, Transfer, total_bytes};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::protocol::RaftVerb;
use crate::raft::group::Surroundings;
use crate::raft::machine::Snapshot;
use crate::raft::network::{Link, Network, encode};
use crate::raft::outgoing::{FailedFile, FileReader};
use crate::raft::room;
use crate::raft::types::{Types, raft_vote};
use crate::rpc::Pace;
use crate::types::Vote;

/// A transfer fails when this many attempts in a row make no progress.
const ATTEMPTS: u32 = 5;

impl Link {
    /// Sends all pieces of `snapshot`, and returns when the peer has installed it.
    pub(in crate::raft) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: &Snapshot,
        pace: &mut Pace,
        failed: &mut FailedFile,
    ) -> Result<SnapshotResponse<Types>, RPCError<Types>> {
        let Network { region, replica: from, around: Surroundings { disk, options, events, .. }, .. } = &self.from;
        let within = Duration::from_millis(options.rpc_timeout_ms);
        let last = snapshot.last.unwrap_or_default();
        let (region, to) = (*region, self.to);
        self.check_room(total_bytes(&snapshot.files), room::purpose(to, &snapshot.membership))?;
        if let Some(backoff) = self.from.failed_installs.start(to, options) {
            sleep(backoff).await;
        }
        failed.check(&**disk, &snapshot.files, options).await.map_err(|err| self.report_unreadable(err))?;
        events.emit(|| Event::SnapshotSending { region, to, last });

        // This id lets the receiver reject late pieces of an older transfer.
        let transfer = Transfer { from: *from, vote, last };
        let head = encode(&Head {
            membership: snapshot.membership.clone(),
            header: snapshot.header.clone(),
            files: snapshot.files.clone(),
        });
        // The head may need several pieces: that of meta holds the whole catalog.
        let mut offset = 0;
        while offset < head.len() {
            let end = head.len().min(offset.saturating_add(pace.size()));
            let (len, bytes) = (head.len() as u64, head.slice(offset..end));
            let begin = Piece::Begin { transfer, len, offset: offset as u64, bytes };
            let Progress::Next = self.call_paced(RaftVerb::Snapshot, &begin, pace).await? else {
                return Err(broken("the receiver ended the snapshot at its first message"));
            };
            offset = end;
        }

        // The receiver is alive, so keep the log that it will need after the snapshot.
        let feeding = self.from.feeding.begin(to);
        for (number, file) in snapshot.files.iter().enumerate() {
            let mut fail = |err: Error| {
                failed.record(file);
                self.report_unreadable(err)
            };
            let mut reader = FileReader::open(&**disk, file).await.map_err(&mut fail)?;
            while let Some((offset, bytes)) = reader.next_piece(options).await.map_err(&mut fail)? {
                self.send_bytes(transfer, number as u32, offset, bytes, pace).await?;
            }
        }

        // The install only opens the files and writes a manifest, so its time does not grow with their size.
        let end = Piece::End { transfer };
        let ended = tokio::select! {
            biased;
            ended = self.call::<_, Progress>(RaftVerb::Snapshot, &end, within * 10) => ended,
            never = self.keep_alive(transfer, within, pace.timeout(0) * 2) => match never {},
        };
        self.from.failed_installs.record(to, ended.is_ok());
        match ended? {
            Progress::Installed(vote) => {
                feeding.done();
                Ok(SnapshotResponse::new(raft_vote(vote)))
            }
            Progress::Next => Err(broken("the receiver did not install the snapshot after its last message")),
        }
    }

    /// Sends `bytes`, which start at `offset` of the snapshot's file number `file`. A piece that fails is retried,
    /// because a new transfer would start from the first file.
    async fn send_bytes(
        &self,
        transfer: Transfer,
        file: u32,
        mut offset: u64,
        mut bytes: Bytes,
        pace: &mut Pace,
    ) -> Result<(), RPCError<Types>> {
        let options = &self.from.around.options;
        let (mut attempt, mut pauses) = (1, options.pauses());
        while !bytes.is_empty() {
            let len = bytes.len().min(pace.size());
            let piece = Piece::Chunk { transfer, file, offset, bytes: bytes.slice(..len) };
            match self.call_paced(RaftVerb::Snapshot, &piece, pace).await {
                Ok(Progress::Next) => {
                    (offset, bytes) = (offset + len as u64, bytes.slice(len..));
                    (attempt, pauses) = (1, options.pauses());
                }
                Ok(Progress::Installed(_)) => {
                    return Err(broken("the receiver ended the snapshot before its last piece"));
                }
                Err(err) if attempt == ATTEMPTS => return Err(err),
                Err(_) => {
                    attempt += 1;
                    sleep(pauses.next_pause()).await;
                }
            }
        }
        Ok(())
    }

    /// The sender reports its own damage, or the receiver would refuse the file forever.
    fn report_unreadable(&self, err: Error) -> RPCError<Types> {
        if matches!(err, Error::Damaged { .. }) {
            self.from.machine.found_damaged(err.clone());
        }
        broken(&err)
    }

    /// Sends a piece of no transfer at each `interval`. A receiver that has lost power resets the connection only when
    /// it gets bytes, and that ends the wait for its install. A piece that has no answer `within` its time ends the
    /// wait too, because the RPC layer then closes the silent connection.
    async fn keep_alive(&self, transfer: Transfer, interval: Duration, within: Duration) -> Infallible {
        let transfer = Transfer { from: self.to, ..transfer };
        let piece = Piece::Chunk { transfer, file: 0, offset: 0, bytes: Bytes::new() };
        loop {
            sleep(interval).await;
            // The receiver refuses it.
            let _ = self.call::<_, Progress>(RaftVerb::Snapshot, &piece, within).await;
        }
    }
}

fn broken(what: &(impl std::fmt::Display + ?Sized)) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(what))
}
