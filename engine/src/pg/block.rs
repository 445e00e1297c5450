//! Transaction commands on a server without transactions.
//!
//! Every statement commits by itself. The port still tracks BEGIN, because a driver sends ROLLBACK only if the server reports an open
//! block. Otherwise its `rollback()` would succeed without undoing anything.

use super::failure::{Failure, Outcome};
use crate::error::Invalid;

const NO_TRANSACTIONS: &str = "Seedbed has no transactions: each statement commits by itself";

/// A transaction command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    Savepoint,
    Release,
    RollbackToSavepoint,
}

/// What has happened since the last BEGIN, COMMIT or ROLLBACK.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub is_open: bool,
    pub is_read_only: Option<bool>,
    /// A statement has changed data, or may have.
    pub has_written: bool,
}

impl Block {
    /// Returns the command tag, and a notice for the client.
    pub fn apply(&mut self, control: Control) -> Outcome<(&'static str, Option<&'static str>)> {
        let has_written = self.has_written;
        let tag = match control {
            Control::Begin { .. } if self.is_open => "BEGIN",
            Control::Begin { is_read_only } => {
                *self = Block { is_open: true, is_read_only, has_written: false };
                "BEGIN"
            }
            Control::SetTransaction { is_read_only } => {
                self.is_read_only = is_read_only.filter(|_| self.is_open).or(self.is_read_only);
                "SET"
            }
            Control::Commit => {
                *self = Block::default();
                "COMMIT"
            }
            Control::Savepoint => "SAVEPOINT",
            Control::Release => "RELEASE",
            Control::Rollback | Control::RollbackToSavepoint => {
                if control == Control::Rollback {
                    *self = Block::default();
                }
                if has_written {
                    let message = format!("ROLLBACK cannot undo the writes before it, which stay. {NO_TRANSACTIONS}");
                    return Err(Failure::invalid(Invalid::Unsupported, message));
                }
                return Ok(("ROLLBACK", None));
            }
        };
        Ok((tag, Some(NO_TRANSACTIONS)))
    }
}
