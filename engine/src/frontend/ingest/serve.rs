//! Answers the requests of a [`Loader`](super::Loader) on a node.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{Field, Schema as ArrowSchema};

use super::ParquetFile;
use super::rows::Source;
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::Session;
use crate::frontend::ddl::view::refuse_view;
use crate::frontend::deadline::Deadline;
use crate::frontend::ingest::file_checksum::IngestedFile;
use crate::frontend::ingest::parquet_file::parquet_reader;
use crate::frontend::route::mismatch;
use crate::frontend::write::another_table;
use crate::frontend::write::insert::{check_decoded_size, check_file_name, read_rows};
use crate::options::Options;
use crate::protocol::load::{FileProgress, LoadAnswer, LoadRequest, Piece, WholeFile};
use crate::protocol::{RegionRequest, Response};
use crate::task::try_join_all;
use crate::types::{TableId, decode_batch};

/// The most bytes of a piece. A larger log entry would delay the other writes of its region.
const PIECE_BYTES: u64 = 4 << 20;

impl Session {
    /// Does one step of ingesting a file, within `within`.
    pub async fn load(&self, request: LoadRequest, within: Duration) -> Result<LoadAnswer> {
        let (deadline, options) = (Deadline::after(within), self.frontend().options());
        match request {
            LoadRequest::Describe { table } => {
                let table = self.frontend().routes().table_now(&table, deadline).await?;
                refuse_view(&table, "INSERT INTO")?;
                Ok(LoadAnswer::Describe {
                    table: Box::new(Arc::unwrap_or_clone(table)),
                    piece_bytes: PIECE_BYTES.min(options.rpc_frame_bytes / 4),
                    remembered_files: options.ingested_files,
                })
            }
            LoadRequest::Progress { table, name, alias } => {
                let regions = self.again_if_changed(deadline, || self.progress(&table, &name, &alias, deadline));
                regions.await.map(LoadAnswer::Progress)
            }
            LoadRequest::Write { table, piece, columns, rows } => {
                let fields: Vec<Field> =
                    columns.iter().map(|(name, of)| Field::new(name, of.to_arrow(), true)).collect();
                let rows =
                    decode_batch(&rows, &Arc::new(ArrowSchema::new(fields))).map_err(|err| wrong(&piece, err))?;
                self.write_piece(table, piece, &rows, deadline).await
            }
            LoadRequest::Files { table, region } => {
                self.again_if_changed(deadline, || self.files(&table, region, deadline)).await.map(LoadAnswer::Files)
            }
            LoadRequest::FileLimit => Ok(LoadAnswer::FileLimit(options.rpc_frame_bytes)),
            LoadRequest::WriteFile(file) => {
                let table = self.frontend().routes().table_now(&file.table.0, deadline).await?;
                let rows = decode(&file, &table, options).await?;
                self.write_piece(file.table, file.piece, &rows, deadline).await
            }
        }
    }

    async fn write_piece(
        &self,
        (table, id): (String, TableId),
        piece: Piece,
        rows: &RecordBatch,
        deadline: Deadline,
    ) -> Result<LoadAnswer> {
        check_file_name(&piece.name)?;
        check_file_name(&piece.alias)?;
        let count = rows.num_rows() as u64;
        if piece.rows.end > piece.total || piece.rows.end.checked_sub(piece.rows.start) != Some(count) {
            return Err(wrong(&piece, format!("{count} rows cannot be rows {:?} of {}", piece.rows, piece.total)));
        }

        let file = IngestedFile::piece(piece, id);
        self.again_if_changed(deadline, || self.insert_batch(&table, rows, Some(&file), deadline)).await?;
        Ok(LoadAnswer::Write)
    }

    /// What each region of the table has of a file.
    async fn progress(
        &self,
        (table, id): &(String, TableId),
        name: &str,
        alias: &str,
        deadline: Deadline,
    ) -> Result<Vec<Option<FileProgress>>> {
        let mut table = self.frontend().routes().table(table, deadline).await?;
        loop {
            if table.id != *id {
                return Err(another_table(&table.name));
            }
            let all =
                try_join_all(table.regions.iter().map(|region| self.ingested(region, name, alias, deadline))).await?;
            if all.iter().all(Option::is_none) {
                return Ok(all);
            }
            // After a split, a parent may have pieces that its sibling lacks.
            table = self.frontend().routes().table_now(&table.name, deadline).await?;
            if table.regions.len() == all.len() {
                return Ok(all);
            }
        }
    }

    /// The name and the checksum of each file that the table's region `at` remembers.
    async fn files(
        &self,
        (table, id): &(String, TableId),
        at: usize,
        deadline: Deadline,
    ) -> Result<Vec<(String, u32)>> {
        let table = self.frontend().routes().table(table, deadline).await?;
        let Some(region) = table.regions.get(at).filter(|_| table.id == *id) else {
            return Err(another_table(&table.name));
        };
        let request = RegionRequest::Intake { upto: None }.to(region.id);
        match self.frontend().routes().region(region, &request, deadline).await.result? {
            Response::Intake(intake) => {
                Ok(intake.files.into_iter().map(|file| (file.name, file.progress.checksum)).collect())
            }
            other => Err(mismatch(&other)),
        }
    }

    async fn ingested(
        &self,
        region: &RegionDef,
        name: &str,
        alias: &str,
        deadline: Deadline,
    ) -> Result<Option<FileProgress>> {
        let request = RegionRequest::Ingested { name: name.to_string(), alias: alias.to_string() }.to(region.id);
        match self.frontend().routes().region(region, &request, deadline).await.result? {
            Response::Ingested(progress) => Ok(progress),
            other => Err(mismatch(&other)),
        }
    }
}

/// All rows of a file, in the types of `table`. Fails as `out_of_range` as soon as they are too large for one piece.
async fn decode(whole: &WholeFile, table: &TableDef, options: &Options) -> Result<RecordBatch> {
    let file =
        ParquetFile { folders: whole.folders.clone(), ..ParquetFile::new(&whole.piece.name, whole.content.clone()) };
    let source = Source::open(&file, table, whole.skips_unknown_columns)?;
    let room = (options.rpc_frame_bytes / 2).saturating_mul(table.regions.len() as u64);

    let mut batches = Vec::new();
    let (mut bytes, mut omitted) = (0, 0);
    for batch in source.read(0)? {
        let rows = batch?.rows;
        let before = bytes;
        bytes += rows.columns().iter().filter_map(|cells| cells.to_data().get_slice_memory_size().ok()).sum::<usize>()
            as u64;
        if bytes > room {
            let message = format!("file {:?} has more than {room} bytes of rows: send it in pieces", file.name);
            return Err(Error::invalid(Invalid::OutOfRange, message));
        }
        omitted += (rows.num_rows() * source.mapping.added_bytes) as u64;
        if omitted > options.query_memory_bytes {
            let message =
                format!("the columns that file {:?} lacks take too much memory: send it in pieces", file.name);
            return Err(Error::invalid(Invalid::OutOfRange, message));
        }
        // This limit applies to the rows in the file's own types, which can be narrower.
        if (before..bytes).contains(&options.query_memory_bytes) {
            check_decoded_size(&file.name, &file.content, options.query_memory_bytes)?;
            read_rows(&file.name, parquet_reader(file.content.clone()), options.query_memory_bytes)?;
        }
        batches.push(rows);
        tokio::task::yield_now().await;
    }

    let schema = batches.first().ok_or_else(|| wrong(&whole.piece, "it has no rows"))?.schema();
    concat_batches(&schema, &batches).map_err(|err| wrong(&whole.piece, err))
}

fn wrong(piece: &Piece, what: impl Display) -> Error {
    Error::invalid(Invalid::Request, format!("a piece of {:?}: {what}", piece.name))
}
