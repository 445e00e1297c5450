//! Reads the hidden rows of a view for its operators.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch};
use async_trait::async_trait;
use futures::stream::{StreamExt, try_unfold};
use tokio::task::yield_now;

use crate::catalog::columns;
use crate::error::Result;
use crate::options::Scale;
use crate::storage::merge::Merge;
use crate::storage::scan::Scan;
use crate::storage::version::Version;
use crate::types::{Condition, Key, Predicate, Sequence, Value};
use crate::view::{Groups, Page, Ranges, Scanned};

pub(super) struct Stored {
    pub version: Arc<Version>,
    pub is_filling: bool,
    pub scale: Scale,
}

/// A lookup of this many keys is a bulk lookup.
const BULK_KEYS: u64 = 4_096;

#[async_trait]
impl Groups for Stored {
    async fn states(&self, keys: &[Key]) -> Result<Vec<Option<Vec<u8>>>> {
        let (columns, only) = (vec![columns::STATE.to_string()], Some(keys.into()));
        let scan = Scan { columns, upto: Sequence(u64::MAX), only, ..Scan::default() };
        let batch_rows = keys.len().clamp(1, 8_192);
        let mut merge = match self.is_filling && keys.len() as u64 >= self.scale.rows(BULK_KEYS) {
            true => {
                // A large batch takes long to apply, and lookups in memtables never yield. Let other tasks run.
                yield_now().await;
                self.version.scan_uncached(&scan, batch_rows)?
            }
            false => self.version.scan(&scan, batch_rows)?,
        };
        let mut states = Vec::with_capacity(keys.len());
        while let Some(rows) = merge.next().await? {
            for (key, state) in rows.keys.iter().zip(state_cells(&rows.batch, 0)) {
                let missing = keys[states.len()..].iter().take_while(|wanted| *wanted != key).count();
                states.resize(states.len() + missing, None);
                states.push(state);
            }
        }
        states.resize(keys.len(), None);
        Ok(states)
    }

    async fn values(
        &self,
        group: &[Value],
        part: u8,
        behind: Option<&[u8]>,
        most: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let schema = self.version.schema();
        let key = schema.key().into_iter().map(|at| schema.columns()[at].name.clone());
        let equals = |(column, cell): (String, &Value)| Predicate {
            column,
            condition: if cell.is_null() { Condition::IsNull } else { Condition::Eq(cell.clone()) },
        };
        let mut predicates: Vec<Predicate> = key.filter(|name| name != columns::PART).zip(group).map(equals).collect();
        let part = Condition::Eq(Value::UInt(part.into()));
        predicates.push(Predicate { column: columns::PART.into(), condition: part });
        if let Some(behind) = behind {
            let condition = Condition::Gt(Value::Binary(behind.to_vec()));
            predicates.push(Predicate { column: columns::VALUE.into(), condition });
        }

        let columns = vec![columns::VALUE.to_string(), columns::STATE.to_string()];
        let scan = Scan { columns, predicates, upto: Sequence(u64::MAX), ..Scan::default() };
        let mut merge: Merge = self.version.scan(&scan, most.max(1))?;
        let mut values = Vec::new();
        while values.len() < most
            && let Some(rows) = merge.next().await?
        {
            let cells = state_cells(&rows.batch, 0).into_iter().zip(state_cells(&rows.batch, 1));
            values.extend(cells.filter_map(|(value, state)| Some((value?, state?))));
        }
        values.truncate(most);
        Ok(values)
    }
}

impl Ranges for Stored {
    fn scan(&self, ranges: Vec<Range<Key>>, page_rows: usize) -> Result<Scanned> {
        let id = if self.version.schema().column(columns::ID).is_some() { columns::ID } else { columns::VALUE };
        let scan =
            Scan { columns: vec![id.into(), columns::STATE.into()], upto: Sequence(u64::MAX), ..Scan::default() };
        let pages = try_unfold(self.version.scan_ranges(&scan, ranges, page_rows)?, move |mut merge| async move {
            let Some(rows) = merge.next().await? else { return Ok(None) };
            if rows.len() == page_rows {
                yield_now().await;
            }
            let [ids, states] = [0, 1].map(|at| rows.batch.column(at).as_binary().clone());
            Ok(Some((Page { keys: rows.keys, ids, states }, merge)))
        });
        Ok(Scanned::new(pages.fuse().boxed()))
    }
}

fn state_cells(batch: &RecordBatch, column: usize) -> Vec<Option<Vec<u8>>> {
    let cells = batch.column(column).as_binary::<i32>();
    (0..cells.len()).map(|row| (!cells.is_null(row)).then(|| cells.value(row).to_vec())).collect()
}
