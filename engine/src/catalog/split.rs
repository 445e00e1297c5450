//! Which tables may split, and what the catalog keeps of a split.

use serde::{Deserialize, Serialize};

use super::{PartitionRule, TableDef, check_unique_indexes};
use crate::error::{Error, Invalid, Result};
use crate::types::{MergeMode, ProcedureId, Timestamp};

/// The last split of a table. Meta keeps it until the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitJob {
    /// The procedure that runs it, or ran it.
    pub id: ProcedureId,
    /// The table's regions after the split.
    pub regions: u32,
    /// When it was recorded, by the clock of meta's leader.
    pub started_at: Timestamp,
    /// Why it was aborted, if it was.
    pub failure: Option<String>,
    /// Whether the copy is paused.
    pub is_paused: bool,
    /// The most rows per second that the copy reads from each region.
    pub rate_limit: Option<u64>,
}

impl PartitionRule {
    /// The rule that hashes the same columns into `regions` regions.
    pub(crate) fn hashed_into(&self, regions: u32) -> PartitionRule {
        PartitionRule::Hash { columns: self.columns().to_vec(), regions }
    }
}

impl TableDef {
    /// Fails unless the table may split into `regions` regions.
    pub fn check_split(&self, regions: u32) -> Result<()> {
        self.check_not_sink()?;
        let (name, now) = (&self.name, self.partition.regions());
        let unready = self.schema.indexes().iter().find(|index| index.is_unique && !self.is_index_ready(index.id));
        let why = if self.view.is_some() {
            format!("it is a materialized view; write REFILL MATERIALIZED VIEW {name} WITH (regions = {regions})")
        } else if self.schema.source().is_some() {
            "it is a source, and one region stores its rows with their offsets".to_string()
        } else if matches!(self.partition, PartitionRule::Expressions { .. }) {
            "its regions are ranges, and only a hashed table splits; copy it into a new table".to_string()
        } else if self.schema.options().merge_mode == MergeMode::Append {
            "it has merge_mode = append, and a copy would give its rows new identities".to_string()
        } else if self.schema.options().merge_mode == MergeMode::LastNonNull {
            "it has merge_mode = last_non_null, and a copied NULL would not replace a value".to_string()
        } else if u64::from(regions) != 2 * now {
            let then = if u64::from(regions) > now { "write" } else { "regions never merge, so write" };
            format!("it has {now}, and a split doubles them; {then} SET (regions = {})", 2 * now)
        } else if let Some(index) = unready {
            format!("its unique index {0} is not ready; WAIT FOR INDEX {0} ON {name}", index.name)
        } else if let Err(Error::Invalid { message, .. }) =
            check_unique_indexes(name, &self.schema, &self.partition.hashed_into(regions))
        {
            format!("after that, {message}")
        } else {
            return Ok(());
        };
        Err(Error::invalid(Invalid::Unsupported, format!("{name} cannot split into {regions} regions: {why}")))
    }
}
