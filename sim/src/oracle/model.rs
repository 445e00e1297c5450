//! The [`Model`] of a run, and the rows that each region must hold.

pub use crate::facts::Model;
pub(crate) use crate::facts::rows::scanned_rows;
pub use crate::facts::rows::{
    Backfilled, Cells, Change, Frontier, RegionModel, Row, agree, is_before, key_types, row, row_at,
};
