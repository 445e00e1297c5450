//! The trait of a replicated state machine, and its adapter to openraft.

use std::any::Any;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::refusal::Refusal;
use super::types::{
    Membership, Outcome, RaftLogId, RaftMembership, Types, config, log_id, membership, raft_log_id, raft_membership,
};
use crate::error::{Error, Result};
use crate::types::LogId;

/// A state machine that applies committed entries in order. Its flushed files are its snapshot.
///
/// An error stops the replica. A deterministic failure, such as a refused write, belongs in the outcome.
#[async_trait]
pub trait Machine: Send + Sync + 'static {
    /// The last entry whose effect is in files, and the membership as of it.
    fn flushed(&self) -> (Option<LogId>, Membership);

    /// Applies a committed entry. The outcome is the same on every replica.
    async fn apply(&self, id: LogId, change: Change) -> Result<Bytes>;

    /// The last flushed state. Its files are kept while the value lives. Flushes first if there is none.
    async fn snapshot(&self) -> Result<Snapshot>;

    /// Creates a fresh folder for an incoming snapshot. The next open removes what is left in it.
    async fn prepare_install(&self) -> Result<String>;

    /// Replaces the state by `snapshot`, whose files are complete, verified and synced in the prepared folder.
    async fn install(&self, snapshot: Snapshot) -> Result<()>;

    /// Reports that a file was found damaged while its snapshot was being sent.
    fn found_damaged(&self, err: Error);
}

/// What an entry asks for.
#[derive(Clone, Debug)]
pub enum Change {
    /// Nothing: a new leader's first entry.
    Blank,
    /// Another set of voters.
    Membership(Membership),
    /// A command for the machine.
    Command(Bytes),
}

/// A flushed state of the machine.
#[derive(Clone)]
pub struct Snapshot {
    /// The last entry that it contains.
    pub last: Option<LogId>,
    /// The membership as of it.
    pub membership: Membership,
    /// What the machine needs besides the files (its manifest).
    pub header: Bytes,
    /// The files.
    pub files: Vec<SnapshotFile>,
    /// Keeps the files from being deleted.
    pub pin: Arc<dyn Any + Send + Sync>,
}

/// A file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// The machine's name for the file.
    pub name: String,
    /// Where it is on this node's disk.
    pub path: String,
    /// Length in bytes.
    pub len: u64,
    /// CRC-32 of its content.
    pub checksum: u32,
}

/// openraft's view of a [`Machine`].
pub(crate) struct Driver {
    machine: Arc<dyn Machine>,
    applied: Option<LogId>,
    membership: Membership,
    refusal: Refusal,
    is_stopped: watch::Receiver<bool>,
}

impl Driver {
    /// Once `is_stopped` is set, no apply starts or continues. openraft's shutdown does not wait for the task that
    /// applies.
    pub(crate) fn new(machine: Arc<dyn Machine>, refusal: Refusal, is_stopped: watch::Receiver<bool>) -> Driver {
        let (applied, membership) = machine.flushed();
        Driver { machine, applied, membership, refusal, is_stopped }
    }
}

impl RaftStateMachine<Types> for Driver {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, RaftMembership)> {
        Ok((self.applied.map(raft_log_id), raft_membership(&self.membership)))
    }

    async fn apply<Entries>(&mut self, mut entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let id = log_id(&entry.log_id);
            let change = match entry.payload {
                EntryPayload::Blank => Change::Blank,
                EntryPayload::Normal(proposal) => Change::Command(proposal.0),
                EntryPayload::Membership(new) => {
                    self.membership = config(Some(id), &new);
                    Change::Membership(self.membership.clone())
                }
            };

            let outcome = tokio::select! {
                biased;
                true = async { self.is_stopped.wait_for(|is_stopped| *is_stopped).await.is_ok() } => Err(Error::Stopped),
                outcome = self.machine.apply(id, change) => outcome,
            };
            let outcome = outcome.map_err(|err| self.refusal.pass(err))?;
            self.applied = Some(id);
            if let Some(responder) = responder {
                responder.send(Outcome(outcome));
            }
        }
        // The log of a stopped replica may be gone, and the entries then end early.
        if *self.is_stopped.borrow() { Err(io::Error::other(Error::Stopped)) } else { Ok(()) }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(self.machine.clone())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, snapshot: Snapshot) -> io::Result<()> {
        // Skip a snapshot that is not ahead of the applied state.
        if snapshot.last <= self.applied {
            return Ok(());
        }
        let last = snapshot.last;
        self.machine.install(snapshot).await.map_err(io::Error::other)?;
        self.applied = last;
        self.membership = membership(&meta.last_membership);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Snapshot>>> {
        if self.machine.flushed().0.is_none() {
            return Ok(None);
        }
        Builder(self.machine.clone()).build_snapshot().await.map(Some)
    }
}

/// Converts the machine's snapshot for openraft.
pub(crate) struct Builder(Arc<dyn Machine>);

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Snapshot>> {
        let snapshot = self.0.snapshot().await.map_err(io::Error::other)?;
        let meta = openraft::SnapshotMeta {
            last_log_id: snapshot.last.map(raft_log_id),
            last_membership: raft_membership(&snapshot.membership),
        };
        Ok(openraft::Snapshot { meta, snapshot })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::super::tests::Nothing;
    use super::*;

    #[test]
    fn a_stopped_replica_does_not_report_missing_entries_as_applied() {
        let is_stopped = watch::Sender::new(false);
        let mut driver = Driver::new(Arc::new(Nothing::default()), Refusal::default(), is_stopped.subscribe());
        let mut succeeds = || driver.apply(futures::stream::empty()).now_or_never().unwrap().is_ok();
        assert!(succeeds());
        is_stopped.send_replace(true);
        assert!(!succeeds());
    }
}
