//! The definition of an index, and its stored form.

use serde::{Deserialize, Serialize};

use super::{ColumnId, IndexId};

/// An index of a table or a view: its rows once more, in the order of some of their columns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredIndex", into = "StoredIndex")]
pub struct IndexDef {
    /// Never reused within the table.
    pub id: IndexId,
    /// No other index of the table has it.
    pub name: String,
    /// The columns that it is ordered by; then comes the row key.
    pub columns: Vec<ColumnId>,
    /// Whether no two rows may be equal in `columns`. A NULL equals nothing.
    pub is_unique: bool,
    /// Whether its fill is to wait.
    pub is_paused: bool,
    /// Rows a second that the fill of each region may read; none: as fast as it goes.
    pub rate_limit: Option<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "IndexDef")]
struct StoredIndex {
    id: IndexId,
    name: String,
    columns: Vec<ColumnId>,
    #[serde(rename = "is_paused")]
    mode: IndexMode,
    rate_limit: Option<u64>,
}

/// Before format 22 this was the boolean `is_paused`. The first two variants have its bytes.
#[derive(Serialize, Deserialize)]
enum IndexMode {
    Plain,
    PlainPaused,
    Unique,
    UniquePaused,
}

impl From<StoredIndex> for IndexDef {
    fn from(StoredIndex { id, name, columns, mode, rate_limit }: StoredIndex) -> IndexDef {
        let is_unique = matches!(mode, IndexMode::Unique | IndexMode::UniquePaused);
        let is_paused = matches!(mode, IndexMode::PlainPaused | IndexMode::UniquePaused);
        IndexDef { id, name, columns, is_unique, is_paused, rate_limit }
    }
}

impl From<IndexDef> for StoredIndex {
    fn from(IndexDef { id, name, columns, is_unique, is_paused, rate_limit }: IndexDef) -> StoredIndex {
        let mode = match (is_unique, is_paused) {
            (false, false) => IndexMode::Plain,
            (false, true) => IndexMode::PlainPaused,
            (true, false) => IndexMode::Unique,
            (true, true) => IndexMode::UniquePaused,
        };
        StoredIndex { id, name, columns, mode, rate_limit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_of_an_earlier_format_keeps_its_bytes_and_is_not_unique() {
        for is_paused in [false, true] {
            let bytes = postcard::to_vec(&(IndexId(3), "i", vec![ColumnId(2)], is_paused, Some(7_u64))).unwrap();
            let index: IndexDef = postcard::from_bytes(&bytes).unwrap();
            assert_eq!((index.is_unique, index.is_paused, index.rate_limit), (false, is_paused, Some(7)));
            assert_eq!(postcard::to_vec(&index).unwrap(), bytes);
        }
    }
}
