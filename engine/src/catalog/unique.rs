//! Which tables may have a unique index, and what the catalog keeps of one whose fill has failed.

use serde::{Deserialize, Serialize};

use super::{PartitionRule, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::types::{Alteration, IndexId, ProcedureId, Schema, TableId, Timestamp};

/// A unique index whose fill has found a duplicate. Meta keeps this until the name is used again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedIndex {
    /// Its table.
    pub table: TableId,
    /// The id that it had.
    pub id: IndexId,
    /// The name that it had.
    pub name: String,
    /// The job of its fill.
    pub job: ProcedureId,
    /// When that job was recorded.
    pub started_at: Timestamp,
    /// It names the duplicate.
    pub error: Error,
    /// The procedure that removes the index from the regions. None: it has ended.
    pub undoing: Option<ProcedureId>,
}

impl TableDef {
    /// The schema after `alterations`, if this table may have it.
    pub fn altered(&self, alterations: &[Alteration]) -> Result<Schema> {
        let schema = self.schema.altered(alterations)?;
        if self.view.is_some() && schema.indexes().iter().any(|index| index.is_unique) {
            let message = format!(
                "a unique index on materialized view {} is not supported, because a view cannot refuse a row; remove the \
                 word UNIQUE",
                self.name
            );
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        check_unique_indexes(&self.name, &schema, &self.partition.renamed(&self.schema, &schema))?;
        Ok(schema)
    }
}

/// Refuses a unique index that the regions of the table `name` could not enforce, each on its own.
pub(crate) fn check_unique_indexes(name: &str, schema: &Schema, partition: &PartitionRule) -> Result<()> {
    for index in schema.indexes().iter().filter(|index| index.is_unique) {
        let is_missing = |column: &&String| schema.indexed_columns(index).all(|indexed| indexed.name != **column);
        let missing = Vec::from_iter(partition.columns().iter().filter(is_missing).cloned());
        let regions = partition.regions();
        let why = if schema.source().is_some() {
            format!("source {name} cannot refuse a row of its topic; remove the word UNIQUE")
        } else if regions == 1 || missing.is_empty() {
            continue;
        } else if schema.row_id().is_some() {
            format!(
                "table {name} has no key, and its rows may be in any of {regions} regions; create it with one region"
            )
        } else {
            format!(
                "it must contain the columns that choose one of the {regions} regions of table {name}; add {} to it, or \
                 create the table with one region",
                missing.join(", ")
            )
        };
        return Err(Error::invalid(
            Invalid::Unsupported,
            format!("unique index {} is not supported: {why}", index.name),
        ));
    }
    Ok(())
}
