//! Whether a table stayed as it was during a read, so that the answer can be compared with the model.

use engine::catalog::TableDef;
use engine::types::{Key, Sequence};

use crate::oracle::model::{Model, Row};

/// The state of a table at the start of a read.
#[derive(Default)]
pub(super) struct Rest {
    sequences: Option<Vec<Sequence>>,
    /// Kept only from the second read on. Expiry can advance the sequences for ever without changing a row.
    rows: Option<Vec<(Key, Row)>>,
}

impl Rest {
    pub(super) fn begin(&mut self, model: &Model, table: &TableDef) {
        self.rows = self.sequences.is_some().then(|| model.rows(table));
        self.sequences = Some(model.sequences(table));
    }

    pub(super) fn has_lasted(&self, model: &Model, table: &TableDef) -> bool {
        self.sequences == Some(model.sequences(table))
            || self.rows.as_ref().is_some_and(|rows| *rows == model.rows(table))
    }
}
