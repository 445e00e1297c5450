//! All statements. A new kind of statement is a variant here.

use super::Statement;
use crate::error::{Error, Invalid, Result};
use crate::types::ViewReads;

/// The successor of [`Statement`], whose variants are frozen.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum FullStatement {
    /// A statement that released programs know.
    Base(Statement),
    /// `SET view_reads = ..`
    #[non_exhaustive]
    SetViewReads {
        /// None: the node's option applies.
        mode: Option<ViewReads>,
    },
}

impl FullStatement {
    /// Whether it changes a setting of its session.
    pub fn is_setting(&self) -> bool {
        matches!(self, FullStatement::Base(Statement::Set(_)) | FullStatement::SetViewReads { .. })
    }

    /// The released statement, if it is one.
    pub fn base(&self) -> Option<&Statement> {
        if let FullStatement::Base(statement) = self { Some(statement) } else { None }
    }

    /// The statement for a caller that knows only the released ones.
    pub(super) fn into_base(self) -> Result<Statement> {
        match self {
            FullStatement::Base(statement) => Ok(statement),
            FullStatement::SetViewReads { .. } => {
                Err(Error::invalid(Invalid::UnknownOption, "SET view_reads is not supported here"))
            }
        }
    }
}
