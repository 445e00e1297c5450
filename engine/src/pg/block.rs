//! Transaction commands on a server without transactions.
//!
//! Every statement commits by itself. The port still tracks BEGIN, because a driver sends ROLLBACK only if the server reports an open
//! block. Otherwise its `rollback()` would succeed without undoing anything. After an error, a block refuses all
//! statements until it ends, as in PostgreSQL: scripts rely on that to skip the statements that depend on the failed one.

use std::collections::VecDeque;

use pgwire::messages::response::TransactionStatus;

use super::failure::{Failure, Outcome};
use crate::error::Invalid;

const NO_TRANSACTIONS: &str = "Seedbed has no transactions: each statement commits by itself";

/// A block remembers this many savepoints. A rollback to an older one is an error if the block has written.
const SAVEPOINTS: usize = 1_000;

/// A transaction command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Control {
    /// `is_read_only` is none unless the command says READ ONLY or READ WRITE.
    Begin {
        is_read_only: Option<bool>,
    },
    SetTransaction {
        is_read_only: Option<bool>,
    },
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackToSavepoint(String),
}

/// What has happened since the last BEGIN, COMMIT or ROLLBACK.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub is_open: bool,
    pub is_read_only: Option<bool>,
    /// A statement has changed data, or may have.
    has_written: bool,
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
        self.savepoints.clear();
    }

    /// Whether the client may expect a rollback of something that is committed.
    pub(crate) fn has_open_writes(&self) -> bool {
        self.is_open && self.has_written
    }

    /// The client was sent an error.
    pub(crate) fn note_error(&mut self) {
        self.has_failed = self.is_open;
    }

    /// Fails if the block has failed.
    pub(crate) fn check(&self) -> Outcome<()> {
        let message = "current transaction is aborted, commands ignored until end of transaction block";
        if self.has_failed { Err(Failure::new("25P02", Invalid::Request, message)) } else { Ok(()) }
    }

    /// Returns the command tag, and a notice for the client.
    pub(crate) fn apply(&mut self, control: Control) -> Outcome<(&'static str, Option<&'static str>)> {
        let tag = match control {
            Control::Begin { .. } if self.is_open => "BEGIN",
            Control::Begin { is_read_only } => {
                *self = Block { is_open: true, is_read_only, ..Block::default() };
                "BEGIN"
            }
            Control::SetTransaction { is_read_only } => {
                self.is_read_only = is_read_only.filter(|_| self.is_open).or(self.is_read_only);
                "SET"
            }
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

    fn savepoint(&self, name: &str) -> Option<usize> {
        self.savepoints.iter().rposition(|known| known == name)
    }
}

fn cannot_undo(subject: &str) -> Failure {
    let message = format!("{subject} cannot undo the writes before it, which stay. {NO_TRANSACTIONS}");
    Failure::invalid(Invalid::Unsupported, message)
}
