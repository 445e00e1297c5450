//! Transaction commands on a server without transactions.
//!
//! Every statement commits by itself, so a block refuses writes: nothing could undo them. A client may allow them with
//! the setting `allow_writes_in_begin`. Its ROLLBACK then fails if the block has written.
//!
//! After an error, a block refuses all statements until it ends, as in PostgreSQL: scripts rely on that to skip the
//! statements that depend on the failed one.
//!
//! A ROLLBACK outside a block fails too, if a statement has written since the last BEGIN, COMMIT or ROLLBACK. ROLLBACK
//! TO fails if a statement has written since the savepoint. The COMMIT of a failed block acts as ROLLBACK. READ
//! UNCOMMITTED acts as READ COMMITTED, and a BEGIN with a higher level leaves a failed block.

use std::collections::VecDeque;

use pgwire::messages::response::TransactionStatus;

use super::failure::{Failure, OUTCOME_UNKNOWN, Outcome};
use crate::error::Invalid;

const NO_TRANSACTIONS: &str = "Seedbed has no transactions: each statement commits by itself";

/// A block remembers this many savepoints. A rollback to an older one is an error if the block has written.
const SAVEPOINTS: usize = 1_000;

/// A transaction command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Control {
    Begin(Modes),
    SetTransaction(Modes),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackToSavepoint(String),
}

/// What a command asks of a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Modes {
    /// None unless the command says READ ONLY or READ WRITE.
    pub is_read_only: Option<bool>,
    pub isolation: Option<Isolation>,
}

/// An isolation level of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub(crate) const ALL: [Isolation; 4] =
        [Isolation::ReadUncommitted, Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// Refuses a level that needs one snapshot for several statements.
    pub(crate) fn check(self) -> Outcome<()> {
        if matches!(self, Isolation::ReadUncommitted | Isolation::ReadCommitted) {
            return Ok(());
        }
        let level = self.name().to_ascii_uppercase();
        let message = format!("the isolation level {level} is not supported. {NO_TRANSACTIONS}. Use READ COMMITTED");
        Err(Failure::invalid(Invalid::Unsupported, message))
    }
}

/// What has happened since the last BEGIN, COMMIT or ROLLBACK.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub is_open: bool,
    pub is_read_only: Option<bool>,
    /// A statement has changed data, or may have.
    has_written: bool,
    /// Such a statement ran since the last ReadyForQuery. PostgreSQL would run that request as one transaction.
    has_request_written: bool,
    has_failed: bool,
    /// The savepoints since the last write, oldest first.
    savepoints: VecDeque<String>,
}

impl Block {
    pub(crate) fn status(&self) -> TransactionStatus {
        match self.is_open {
            true if self.has_failed => TransactionStatus::Error,
            true => TransactionStatus::Transaction,
            false => TransactionStatus::Idle,
        }
    }

    /// A statement has changed data, or may have.
    pub(crate) fn note_write(&mut self) {
        self.has_written = true;
        self.has_request_written = true;
        self.savepoints.clear();
    }

    /// Whether the client may expect a rollback of something that is committed.
    pub(crate) fn has_open_writes(&self) -> bool {
        self.is_open && self.has_written
    }

    /// The client has the answers to all its statements.
    pub(crate) fn end_request(&mut self) {
        self.has_request_written = false;
    }

    /// Records a failure, and returns it as the client gets it. Outside a block, a driver would take it to undo the
    /// whole request.
    pub(crate) fn fail(&mut self, failure: Failure) -> Failure {
        self.has_failed = self.is_open;
        if self.is_open || !self.has_request_written || failure.state == OUTCOME_UNKNOWN {
            return failure;
        }
        let message = format!("{}. The earlier writes of this request stay", failure.message);
        Failure { state: OUTCOME_UNKNOWN, message, ..failure }
    }

    /// Refuses the write `action` inside a block.
    pub(crate) fn check_write(&self, action: &str) -> Outcome<()> {
        if !self.is_open {
            return Ok(());
        }
        let message = format!(
            "{action} inside BEGIN is refused, because ROLLBACK could not undo it. {NO_TRANSACTIONS}. Turn on autocommit. \
             A tool without autocommit can SET allow_writes_in_begin = on"
        );
        Err(Failure::invalid(Invalid::Unsupported, message))
    }

    /// Fails if the block has failed.
    pub(crate) fn check(&self) -> Outcome<()> {
        let message = "current transaction is aborted, commands ignored until end of transaction block";
        if self.has_failed { Err(Failure::new("25P02", Invalid::Request, message)) } else { Ok(()) }
    }

    /// Returns the command tag, and a notice for the client.
    pub(crate) fn apply(&mut self, control: Control) -> Outcome<(&'static str, Option<&'static str>)> {
        let tag = match control {
            Control::Begin(modes) => {
                // A refused BEGIN opens its block too. Otherwise a script that goes on would commit each of its writes.
                if !self.is_open {
                    *self = Block { is_open: true, has_written: self.has_request_written, ..Block::default() };
                }
                self.set_modes(modes).map(|()| "BEGIN")?
            }
            Control::SetTransaction(modes) => self.set_modes(modes).map(|()| "SET")?,
            Control::Commit if !self.has_failed => {
                *self = Block::default();
                "COMMIT"
            }
            Control::Savepoint(name) => {
                if self.savepoints.len() == SAVEPOINTS {
                    self.savepoints.pop_front();
                }
                self.savepoints.push_back(name);
                "SAVEPOINT"
            }
            Control::Release(name) => {
                self.savepoints.truncate(self.savepoint(&name).unwrap_or(0));
                "RELEASE"
            }
            Control::Commit | Control::Rollback => {
                return match std::mem::take(self).has_written {
                    true if control == Control::Commit => Err(cannot_undo("the block has failed, and its end")),
                    true => Err(cannot_undo("ROLLBACK")),
                    false => Ok(("ROLLBACK", None)),
                };
            }
            Control::RollbackToSavepoint(name) => {
                let found = self.savepoint(&name);
                if found.is_none() && self.has_written {
                    return Err(cannot_undo("ROLLBACK"));
                }
                self.savepoints.truncate(found.map_or(0, |at| at + 1));
                self.has_failed = false;
                return Ok(("ROLLBACK", None));
            }
        };
        Ok((tag, Some(NO_TRANSACTIONS)))
    }

    fn set_modes(&mut self, modes: Modes) -> Outcome<()> {
        modes.isolation.map_or(Ok(()), Isolation::check)?;
        if self.is_open {
            self.is_read_only = modes.is_read_only.or(self.is_read_only);
        }
        Ok(())
    }

    fn savepoint(&self, name: &str) -> Option<usize> {
        self.savepoints.iter().rposition(|known| known == name)
    }
}

fn cannot_undo(subject: &str) -> Failure {
    let message = format!("{subject} cannot undo the writes before it, which stay. {NO_TRANSACTIONS}");
    Failure::invalid(Invalid::Unsupported, message)
}
