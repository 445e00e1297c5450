//! Assigns the hidden key of a table that has neither a PRIMARY KEY nor a TIME INDEX.
//!
//! An id needs no coordination, because it is made of things that are unique already:
//!
//! | Rows of | Bit 125 | Bits 123 to 0 |
//! |---|---|---|
//! | a statement | 0 | the session (44 bits), the statement's number (44), the row's number (36) |
//! | a file | 1 | a hash of the file's name and checksum (80 bits), the row's number in the file (44) |
//!
//! The id decides the row's region, and a region remembers which files it has. A row of a file therefore gets the same
//! id each time that the file is ingested.

use std::sync::Arc;

use arrow::array::{ArrayRef, Decimal128Array};
use ring::digest::{SHA256, digest};

use crate::error::{Error, Invalid, Result};
use crate::types::{ROW_ID_TYPE, SessionId};

/// The ids of the `rows` rows of a statement.
pub(in crate::frontend) fn of_statement((session, statement): (SessionId, u64), rows: usize) -> Result<ArrayRef> {
    within(36, rows as u64)?;
    Ok(consecutive(within(44, session.0)? << 80 | within(44, statement)? << 36, rows))
}

/// The ids of `rows` rows of a file, from row `first` on.
pub(in crate::frontend) fn of_file(name: &str, checksum: u32, first: u64, rows: usize) -> Result<ArrayRef> {
    let hash = digest(&SHA256, &[&checksum.to_le_bytes()[..], name.as_bytes()].concat());
    let hash = hash.as_ref()[..10].iter().fold(0_i128, |hash, byte| hash << 8 | i128::from(*byte));
    within(44, first.saturating_add(rows as u64))?;
    Ok(consecutive(1 << 125 | hash << 44 | i128::from(first), rows))
}

/// `rows` ids from `first` on.
pub(in crate::frontend) fn consecutive(first: i128, rows: usize) -> ArrayRef {
    let ids = Decimal128Array::from_iter_values((0..rows).map(|row| first + row as i128));
    Arc::new(ids.with_data_type(ROW_ID_TYPE.to_arrow()))
}

fn within(bits: u32, number: u64) -> Result<i128> {
    if number >> bits == 0 {
        return Ok(number.into());
    }
    let message = format!("no row id is left: the session, statement or row number {number} exceeds {bits} bits");
    Err(Error::invalid(Invalid::OutOfRange, message))
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;
    use arrow::datatypes::Decimal128Type;

    use super::*;

    fn ids(cells: Result<ArrayRef>) -> Vec<i128> {
        let cells = cells.unwrap();
        cells.as_primitive::<Decimal128Type>().validate_decimal_precision(38).unwrap();
        cells.as_primitive::<Decimal128Type>().values().to_vec()
    }

    #[test]
    fn ids_ascend_with_sessions_statements_and_rows_and_never_meet_those_of_files() {
        let most = (1 << 44) - 1;
        let names = [(1, 1), (1, 2), (1, most), (2, 1), (most, most)];
        let mut all: Vec<i128> = names
            .into_iter()
            .flat_map(|(session, number)| ids(of_statement((SessionId(session), number), 2)))
            .collect();
        all.extend(ids(of_file("a", 1, most - 2, 2)));
        assert!(all.is_sorted_by(|a, b| a < b), "{all:?}");
        assert_eq!(of_statement((SessionId(most + 1), 1), 1).unwrap_err().code(), "out_of_range");
    }

    /// Stored rows depend on these ids: an ingest that a later release resumes must send each row to the same region.
    #[test]
    fn a_row_of_a_file_always_has_the_same_id() {
        assert_eq!(ids(of_file("a", 1, 0, 3))[2], 0x2f9f2eff042fb3ba7874400000000002);
        assert_eq!(ids(of_file("a", 1, 2, 1)), ids(of_file("a", 1, 0, 3))[2..]);
        assert_ne!(ids(of_file("a", 1, 0, 1)), ids(of_file("b", 1, 0, 1)));
        assert_ne!(ids(of_file("a", 1, 0, 1)), ids(of_file("a", 2, 0, 1)));
    }
}
