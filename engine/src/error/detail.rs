//! What an [`Error::Invalid`] says beyond its code, as values. A caller decides from these, and never from the message.
//!
//! A detail is not encoded. So it is known only on the node that made the error, and no log, digest or message has it.

use super::Error;

/// The values behind [`Error::reason`]. It does not take part in comparisons, so an error equals its decoded copy.
#[derive(Clone, Debug, Default)]
pub struct Detail(Option<Box<Values>>);

#[derive(Clone, Debug, Default)]
struct Values {
    reason: Option<Reason>,
    row: Option<BadRow>,
}

/// A case that a caller treats differently from the others of its code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// `wrong_type`: the cast exists, but fails for this value.
    InvalidValue,
    /// `evaluation`: a divisor is zero.
    DivisionByZero,
    /// `unknown_column`: several columns have this name.
    AmbiguousColumn(String),
    /// `plan`: this expression has the name of another result column.
    RepeatedName(String),
    /// `out_of_range`: this node stops because it was removed from the cluster.
    NodeRemoved,
}

/// The row of a batch that an error is about.
#[derive(Clone, Debug)]
pub(crate) struct BadRow {
    /// Its position, from 0.
    pub index: usize,
    /// The error's message without the position.
    pub problem: String,
}

impl PartialEq for Detail {
    fn eq(&self, _: &Detail) -> bool {
        true
    }
}

impl Eq for Detail {}

impl Error {
    /// The case within the error's code. None also for an error that another node has sent.
    pub fn reason(&self) -> Option<&Reason> {
        self.values()?.reason.as_ref()
    }

    /// The row that [`Error::in_row`] has named.
    pub(crate) fn bad_row(&self) -> Option<&BadRow> {
        self.values()?.row.as_ref()
    }

    /// Gives an [`Error::Invalid`] its reason.
    pub(crate) fn with_reason(mut self, reason: Reason) -> Error {
        if let Error::Invalid { detail, .. } = &mut self {
            detail.0.get_or_insert_default().reason = Some(reason);
        }
        self
    }

    /// Says that an [`Error::Invalid`] is about the row at `index`, of `rows`. The message names it unless it is the
    /// only one.
    pub(crate) fn in_row(mut self, index: usize, rows: usize) -> Error {
        if let Error::Invalid { message, detail, .. } = &mut self {
            detail.0.get_or_insert_default().row = Some(BadRow { index, problem: message.clone() });
            if rows > 1 {
                *message = format!("row {}: {message}", index + 1);
            }
        }
        self
    }

    /// Replaces the message of an [`Error::Invalid`], and keeps its detail.
    pub(crate) fn with_message(mut self, text: String) -> Error {
        if let Error::Invalid { message, .. } = &mut self {
            *message = text;
        }
        self
    }

    fn values(&self) -> Option<&Values> {
        if let Error::Invalid { detail, .. } = self { detail.0.as_deref() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Invalid;

    #[test]
    fn a_detail_changes_no_byte_of_an_error() {
        let plain = Error::invalid(Invalid::WrongType, "row 3: bad");
        let detailed = Error::invalid(Invalid::WrongType, "bad").with_reason(Reason::InvalidValue).in_row(2, 5);
        assert_eq!(detailed.reason(), Some(&Reason::InvalidValue));
        assert_eq!(detailed.bad_row().map(|row| (row.index, row.problem.as_str())), Some((2, "bad")));

        let bytes = postcard::to_vec(&detailed).unwrap();
        assert_eq!(bytes, postcard::to_vec(&plain).unwrap());
        let decoded: Error = postcard::from_bytes(&bytes).unwrap();
        assert_eq!((&decoded, decoded.reason()), (&detailed, None));
    }
}
