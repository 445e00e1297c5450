//! A file that is ingested in pieces is written once, and whole if its client is told so, however often the ingest is
//! resumed.
//!
//! Does not check: a table that was truncated, or whose regions may have forgotten a file.

use std::collections::{BTreeMap, BTreeSet};

use engine::protocol::load::Piece;
use engine::protocol::region::FileName;
use engine::types::TableId;

use super::NAME;
use crate::oracle::{Violation, fail};

/// See the module.
#[derive(Default)]
pub struct Files {
    /// The rows that were written of each file. A file that came whole has none.
    rows: BTreeMap<TableId, BTreeMap<String, u64>>,
    unchecked: BTreeSet<TableId>,
}

impl Files {
    /// A region of `table` that remembers `limit` files has written `rows` rows of `file`.
    pub(super) fn written(&mut self, table: TableId, file: &FileName, rows: u64, limit: u64) -> Result<(), Violation> {
        let files = self.rows.entry(table).or_default();
        let piece = Piece::of(file);
        let name = piece.as_ref().map_or(&file.name, |piece| &piece.name);
        *files.entry(name.clone()).or_default() += if piece.is_some() { rows } else { 0 };
        if files.len() as u64 > limit {
            self.unchecked.insert(table);
        }
        let written = files[name];
        match piece.filter(|piece| written > piece.total && !self.unchecked.contains(&table)) {
            None => Ok(()),
            Some(Piece { name, total, .. }) => {
                let counts = format!("file {name} has {total} rows, and {written} were written");
                fail(NAME, "a write was applied again", [counts])
            }
        }
    }

    /// A region of `table` was truncated.
    pub(super) fn truncated(&mut self, table: TableId) {
        self.unchecked.insert(table);
    }

    /// A client was told that `table` has all `total` rows of the file `name`.
    pub fn check_complete(&self, table: TableId, name: &str, total: u64) -> Result<(), Violation> {
        let written = self.rows.get(&table).and_then(|files| files.get(name)).copied().unwrap_or(0);
        if written == total || self.unchecked.contains(&table) {
            return Ok(());
        }
        let evidence = vec![format!("the ingest of file {name} succeeded with {written} of its {total} rows")];
        fail(NAME, "an acknowledged statement did not write its rows", evidence)
    }
}
