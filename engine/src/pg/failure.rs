//! Errors as PostgreSQL clients get them: a SQLSTATE and a message.

use pgwire::messages::response::{ErrorResponse, NoticeResponse};

use crate::error::{Error, Invalid, IoKind, Reason};

/// `statement_completion_unknown`
pub(super) const OUTCOME_UNKNOWN: &str = "40003";

pub(super) type Outcome<T> = Result<T, Failure>;

/// An error on its way to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub state: &'static str,
    /// Starts with the engine's code in brackets.
    pub message: String,
    /// The connection is closed after it.
    pub is_fatal: bool,
}

impl Failure {
    /// An error whose SQLSTATE is more specific than that of its code.
    pub(crate) fn new(state: &'static str, code: Invalid, message: impl Into<String>) -> Failure {
        Failure::from(Error::invalid(code, message)).with_state(state)
    }

    pub(crate) fn invalid(code: Invalid, message: impl Into<String>) -> Failure {
        Error::invalid(code, message).into()
    }

    /// The client broke the protocol.
    pub(crate) fn protocol(message: impl Into<String>) -> Failure {
        Failure::new("08P01", Invalid::Request, message)
    }

    /// The client exceeded a limit of the port.
    pub(crate) fn limit(message: impl Into<String>) -> Failure {
        Failure::new("54000", Invalid::QueryTooLarge, message)
    }

    /// A prepared statement no longer has the columns that the client was told. Drivers then prepare it again.
    pub(crate) fn stale_statement() -> Failure {
        let message = "cached plan must not change result type; prepare the statement again";
        Failure::invalid(Invalid::Unsupported, message)
    }

    pub(crate) fn with_state(self, state: &'static str) -> Failure {
        Failure { state, ..self }
    }

    pub(crate) fn fatal(self) -> Failure {
        Failure { is_fatal: true, ..self }
    }

    pub(crate) fn response(&self) -> ErrorResponse {
        let mut fields = fields(if self.is_fatal { "FATAL" } else { "ERROR" }, self.state, &self.message);
        if *self == Failure::stale_statement() {
            // Drivers recognize this error by the routine of PostgreSQL that raises it.
            fields.push((b'R', "RevalidateCachedQuery".to_string()));
        }
        ErrorResponse::new(fields)
    }
}

impl From<Error> for Failure {
    fn from(err: Error) -> Failure {
        Failure { state: state(&err), message: err.to_string(), is_fatal: false }
    }
}

pub(super) fn notice(message: &str) -> NoticeResponse {
    NoticeResponse::new(fields("NOTICE", "00000", message))
}

/// `text` for a field that ends at its first NUL.
pub(super) fn without_nul(text: &str) -> String {
    text.replace('\0', "\\0")
}

fn fields(severity: &str, state: &str, message: &str) -> Vec<(u8, String)> {
    vec![(b'S', severity.into()), (b'V', severity.into()), (b'C', state.into()), (b'M', without_nul(message))]
}

fn state(err: &Error) -> &'static str {
    match err {
        Error::Invalid { code, .. } => invalid_state(*code, err.reason()),
        Error::Io { kind: IoKind::StorageFull, .. } => "53100",
        Error::Unknown { .. } | Error::Partial { .. } | Error::SessionExpired { .. } | Error::Io { .. } => {
            OUTCOME_UNKNOWN
        }
        Error::NotLeader { .. }
        | Error::RegionNotFound { .. }
        | Error::SchemaChanged { .. }
        | Error::Conflict { .. } => "40001",
        Error::Busy { .. } => "53000",
        Error::TooOld { .. } => "72000",
        Error::Deadline { .. } => "57014",
        Error::Damaged { .. } => "XX001",
        Error::Stopped => "57P01",
    }
}

fn invalid_state(code: Invalid, reason: Option<&Reason>) -> &'static str {
    match code {
        Invalid::Syntax => "42601",
        Invalid::Unsupported | Invalid::KeyChange => "0A000",
        Invalid::UnknownTable => "42P01",
        Invalid::UnknownColumn => "42703",
        Invalid::UnknownFunction => "42883",
        Invalid::UnknownOption | Invalid::UnknownIndex | Invalid::UnknownUser => "42704",
        Invalid::DuplicateTable | Invalid::DuplicateIndex => "42P07",
        Invalid::DuplicateColumn => "42701",
        Invalid::DuplicateFile | Invalid::DuplicateUser => "42710",
        Invalid::HasDependants => "2BP01",
        Invalid::ViewNotReady | Invalid::ViewFailed | Invalid::SourceStopped | Invalid::SplitFailed => "55000",
        Invalid::WrongType if reason == Some(&Reason::InvalidValue) => "22P02",
        Invalid::WrongType => "42804",
        Invalid::OutOfRange => "22003",
        Invalid::NotNull | Invalid::MissingKey => "23502",
        Invalid::UniqueViolation => "23505",
        Invalid::PartitionGap | Invalid::PartitionOverlap | Invalid::PartitionRule => "42P17",
        Invalid::Option => "22023",
        Invalid::Schema => "42P16",
        Invalid::Plan | Invalid::Request => "42000",
        Invalid::Evaluation if reason == Some(&Reason::DivisionByZero) => "22012",
        Invalid::Evaluation => "22000",
        Invalid::QueryTooLarge => "53200",
        Invalid::Mismatch => "XX000",
        Invalid::PermissionDenied => "42501",
    }
}
