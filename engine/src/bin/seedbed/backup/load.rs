//! Loads the saved regions of one table or source: their rows, and then their offsets or their ingested files.
//!
//! Offsets and files are valid only for the region that they were saved from. So a table that has any must get the
//! regions that it had.

use std::path::Path;
use std::time::Duration;

use arrow::array::RecordBatch;
use bytes::Bytes;
use engine::catalog::{RegionDef, TableDef};
use engine::error::{Error, Invalid, Result};
use engine::frontend::{Frontend, split};
use engine::protocol::RegionRequest;
use engine::protocol::intake::Intake;
use engine::protocol::load::Piece;
use engine::protocol::region::WriteRequest;
use engine::protocol::source::{Delivery, Feed};
use engine::sql::to_column;
use engine::types::{Column, encode_batch};

use super::intake::Ingested;
use super::manifest::RowsFile;
use super::rows;

/// The most files in one log entry.
const ENTRY_FILES: usize = 256;

/// The most bytes of a source's rows in one log entry.
const ENTRY_BYTES: u64 = 4 << 20;

/// A new table, or a new source that is paused.
pub struct Load<'a> {
    pub frontend: &'a Frontend,
    pub table: &'a TableDef,
    pub folder: &'a Path,
    /// The option `rpc_frame_bytes`.
    pub frame_bytes: u64,
    pub within: Duration,
}

impl Load<'_> {
    /// Returns the number of rows.
    pub async fn run(&self, files: &[RowsFile]) -> Result<u64> {
        let has_intake = files.iter().any(|file| file.topic.is_some() || !file.ingested.is_empty());
        if has_intake && files.len() != self.table.regions.len() {
            return Err(self.other_regions());
        }

        let mut loaded = 0;
        for (at, file) in files.iter().enumerate() {
            loaded += match &file.topic {
                Some(topic) => {
                    let rows = self.deliver(at, file).await?;
                    self.restore(at, topic.intake()).await?;
                    rows
                }
                None => self.insert(file).await?,
            };
        }

        // The rows of a table without a key change their regions, so no region is complete before all are.
        for (at, file) in files.iter().enumerate() {
            for ingested in file.ingested.chunks(ENTRY_FILES) {
                self.restore(at, Intake { files: ingested.iter().map(Ingested::known).collect(), ..Intake::default() })
                    .await?;
            }
        }
        Ok(loaded)
    }

    async fn insert(&self, file: &RowsFile) -> Result<u64> {
        let (session, mut loaded) = (self.frontend.session(), 0);
        let insert = async |batch: RecordBatch| {
            loaded += session.insert_within(&self.table.name, batch, self.within).await?;
            Ok(())
        };
        rows::read(self.folder, file, insert).await?;
        Ok(loaded)
    }

    /// Writes the rows of the source's region `at`.
    async fn deliver(&self, at: usize, file: &RowsFile) -> Result<u64> {
        let mut loaded = 0;
        let deliver = async |batch: RecordBatch| {
            let batch = self.whole_rows(&batch)?;
            if split(&batch, self.table)?.iter().any(|share| share.region != at) {
                return Err(self.other_regions());
            }
            for (count, rows) in entries(&batch, ENTRY_BYTES.min(self.frame_bytes / 4)) {
                // The region takes them as the pieces of a file, so it applies a resent one only once.
                let (name, alias) = (file.name.clone(), file.name.clone());
                let piece = Piece { name, alias, checksum: file.crc32, rows: loaded..loaded + count, total: file.rows };
                let write = WriteRequest {
                    schema_version: self.table.schema.version,
                    rows,
                    ops: Bytes::new(),
                    expected: Vec::new(),
                    request: None,
                    acknowledged: 0,
                    file: Some(piece.file_name()),
                };
                let delivery = Delivery { spans: Vec::new(), write };
                self.feed(&self.table.regions[at], Feed::Read { delivery, epochs: Default::default() }).await?;
                loaded += count;
            }
            Ok(())
        };
        rows::read(self.folder, file, deliver).await?;
        Ok(loaded)
    }

    /// `batch` with the columns of the table, in its order.
    fn whole_rows(&self, batch: &RecordBatch) -> Result<RecordBatch> {
        let TableDef { name, schema, .. } = self.table;
        let unfit = |what: String| Error::invalid(Invalid::Mismatch, format!("the saved rows of {name}: {what}"));
        let cells = |column: &Column| match batch.column_by_name(&column.name) {
            Some(cells) => to_column(cells, column, name),
            None => Err(unfit(format!("there is no column {:?}", column.name))),
        };
        let columns = schema.columns().iter().map(cells).collect::<Result<_>>()?;
        RecordBatch::try_new(schema.to_arrow(), columns).map_err(|err| unfit(err.to_string()))
    }

    async fn restore(&self, at: usize, intake: Intake) -> Result<()> {
        self.feed(&self.table.regions[at], Feed::Restore(Box::new(intake))).await
    }

    async fn feed(&self, region: &RegionDef, feed: Feed) -> Result<()> {
        self.frontend.ask_leader(region, &RegionRequest::Feed { feed }.to(region.id), self.within).await.map(drop)
    }

    fn other_regions(&self) -> Error {
        let message = format!(
            "the manifest gives {} other regions than it had, so its offsets or ingested files do not fit; restore the \
             statement as it was saved",
            self.table.name
        );
        Error::invalid(Invalid::Mismatch, message)
    }
}

/// The rows of `batch` in order, encoded in parts of at most `bytes_max` or of one row. Each has its number of rows.
fn entries(batch: &RecordBatch, bytes_max: u64) -> Vec<(u64, Bytes)> {
    let (rows, encoded) = (batch.num_rows(), encode_batch(batch));
    if rows <= 1 || encoded.len() as u64 <= bytes_max {
        return vec![(rows as u64, encoded)];
    }
    drop(encoded);
    let halves = [batch.slice(0, rows / 2), batch.slice(rows / 2, rows - rows / 2)];
    halves.iter().flat_map(|half| entries(half, bytes_max)).collect()
}
