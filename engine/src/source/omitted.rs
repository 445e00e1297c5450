//! Completes a change event that omits large unchanged values, from the row that the source has stored.
//!
//! The reader completes the row before it enters a chunk, so regions, indexes and views see only whole rows. The stored
//! row is the last one of its key in the chunk, or else the one that the table has now. A region that is ahead of the
//! reader may return a later row. That is harmless: the chunk then replays every message up to that row.
//!
//! It is an error if the source lacks the row, as after a change of its key. A real NULL beside the placeholder is
//! stored. So `merge_mode = last_non_null` is not needed, and would ignore an upstream `SET x = NULL`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;

use super::chunk::Chunk;
use super::decode::{Decoded, Decoder, Omitted};
use super::reader::Reader;
use crate::catalog::TableDef;
use crate::error::Result;
use crate::frontend::split;
use crate::kafka::Message;
use crate::protocol::source::Progress;
use crate::task::try_join_all;
use crate::types::{MergeMode, Value};

/// One lookup covers the keys of this many messages. Each row may have a megabyte.
const LOOKUP_MESSAGES: usize = 128;

/// The stored rows of some keys. It is valid until the chunk is delivered.
#[derive(Default)]
pub(super) struct Lookup {
    /// By the cells of the key. None: the table has no such row.
    rows: BTreeMap<Vec<Value>, Option<Vec<Value>>>,
    /// By region, from after the rows were read. Empty until a row or a value is missing.
    progress: Vec<Progress>,
}

/// What becomes of an event that omits values.
pub(super) enum Completed {
    Row(Decoded),
    /// Its region has it already, and has deleted the row or the value since.
    Applied,
    /// The cause why it cannot be applied.
    Refused(String),
}

impl Lookup {
    /// Completes the first of `messages`, which `omitted` comes from.
    pub(crate) async fn complete(
        &mut self,
        reader: &Reader<'_>,
        decoder: &Decoder<'_>,
        chunk: &Chunk,
        partition: u32,
        messages: &[Message],
        omitted: Omitted,
    ) -> Result<Completed> {
        let key = omitted.row.key(&reader.table.schema);
        let merges = reader.table.schema.options().merge_mode == MergeMode::LastNonNull;
        if !merges && let Some(pending) = chunk.last_row(&key) {
            return Ok(decoder.complete(omitted, pending.as_deref()).map_or_else(Completed::Refused, Completed::Row));
        }
        if !self.rows.contains_key(&key) {
            let next = messages.iter().take(LOOKUP_MESSAGES).filter_map(|one| decoder.omitted(partition, one));
            *self = Lookup::of(reader, next.map(|one| one.row.key(&reader.table.schema)).collect()).await?;
        }
        let stored = chunk.merged_row(&key, self.rows[&key].clone());
        let cause = match decoder.complete(omitted.clone(), stored.as_deref()) {
            Ok(row) => return Ok(Completed::Row(row)),
            Err(cause) => cause,
        };

        if self.progress.is_empty() {
            self.progress = try_join_all(reader.table.regions.iter().map(|region| reader.progress(region))).await?;
        }
        let is_applied =
            self.progress[region_of(&omitted.row, &reader.table)?].next(partition) > Some(messages[0].offset);
        Ok(if is_applied { Completed::Applied } else { Completed::Refused(cause) })
    }

    async fn of(reader: &Reader<'_>, keys: BTreeSet<Vec<Value>>) -> Result<Lookup> {
        let within = Duration::from_millis(reader.options.statement_timeout_ms);
        let found = reader.sources.frontend.rows_by_key(Arc::new(reader.table.clone()), &keys, within).await?;
        let key = reader.table.schema.key();
        let mut rows = BTreeMap::from_iter(keys.into_iter().map(|key| (key, None)));
        rows.extend(found.into_iter().map(|row| (key.iter().map(|at| row[*at].clone()).collect(), Some(row))));
        Ok(Lookup { rows, progress: Vec::new() })
    }
}

fn region_of(row: &Decoded, table: &TableDef) -> Result<usize> {
    let cells = row.cells.iter().zip(table.schema.columns());
    let columns = cells.map(|(cell, column)| Value::to_array(std::slice::from_ref(cell), column.column_type));
    let batch = RecordBatch::try_new(table.schema.to_arrow(), columns.collect()).expect("a decoded row fits its table");
    Ok(split(&batch, table)?[0].region)
}
