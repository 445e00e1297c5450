//! Raft group 0: the catalog, the routes, the ids, and the procedures that create, change and drop tables.
//!
//! # The path of a `CREATE TABLE`
//!
//! 1. [`Service::handle`] proposes [`Command::StartCreate`].
//! 2. [`MetaState::apply`] reserves the name, allocates ids, [`place`]s the replicas and stores a [`Procedure`].
//! 3. On the leader, [`Runner::run`] sends the requests from [`Procedure::next`]. It logs their results as a
//!    [`Command::Advance`], and repeats until the procedure ends.
//! 4. The entry that publishes the table *decides* the statement, and [`Service`] replies.
//!
//! The runner also keeps one view of the nodes' `health` and of the replicas' `fitness`. From these, the `planner`
//! replaces dead and failed replicas, changes replica counts, drains nodes and rebalances replicas.
//! `balance` spreads the leaders.
//!
//! # Invariants
//!
//! * Ids are never reused.
//! * A table is visible only from the end of its creation to the start of its drop.
//! * A name gets a new table or view only when the regions of the old one cannot answer.
//! * A statement runs at most once, however often it is sent.
//! * All progress is logged and every request is idempotent, so a new leader resumes every procedure.
//!
//! Not here: replication (`raft`), creating and dropping replicas (`server`), and validating definitions (`sql`).

mod balance;
mod command;
mod fitness;
mod health;
mod machine;
mod place;
mod planner;
mod procedure;
mod runner;
mod service;
pub mod split;
mod state;
#[cfg(test)]
mod tests;
pub mod view;
mod watch;

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

pub use command::{Command, Decision, Entry, Limits, Outcome, Progress, Reached, Reshape, StatementId, Step};
pub(crate) use health::NodeRecord;
pub use machine::Machine;
pub use place::{Load, emptiest, place};
pub use procedure::{Action, Move, Procedure, ProcedureState, Subject, Target};
pub use runner::Runner;
pub(crate) use service::Service;
pub use state::{Answer, MetaState};
pub(crate) use state::{Phase, Renewal, SwitchStep, first_doubtful};
pub use watch::Obstacles;

use crate::error::Result;
use crate::protocol::{Request, Response};
use crate::types::NodeId;

/// The raft group that the catalog is kept in, seen from one of its replicas.
#[async_trait]
pub trait Group: Send + Sync + 'static {
    /// Appends `command`, and returns the result of [`Machine::apply`] on this replica. After `NotLeader` or `Stopped`
    /// it was not appended. After `Unknown` it may still be applied.
    async fn propose(&self, command: Bytes) -> Result<Bytes>;

    /// Waits until this replica has applied all entries committed before the call. Fails on a follower.
    async fn read_index(&self) -> Result<()>;

    /// The term that this replica leads in, as far as it knows.
    fn leading(&self) -> Option<u64>;
}

/// Sends requests to any node, including this one.
#[async_trait]
pub trait Nodes: Send + Sync + 'static {
    /// Sends `request` to `to`, with the timeout `within`.
    async fn call(&self, to: NodeId, request: Request, within: Duration) -> Result<Response>;

    /// What this node's beats have found of all nodes. By default nothing is known.
    fn sickness(&self) -> crate::rpc::Sickness {
        crate::rpc::Sickness::default()
    }
}
