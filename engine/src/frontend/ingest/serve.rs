//! Answers the requests of a [`Loader`](super::Loader) on a node.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{Field, Schema as ArrowSchema};
use futures::future::try_join_all;

use crate::catalog::RegionDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::Session;
use crate::frontend::deadline::Deadline;
use crate::frontend::file_checksum::IngestedFile;
use crate::frontend::insert::check_file_name;
use crate::frontend::route::mismatch;
use crate::frontend::view::refuse_view;
use crate::frontend::write::another_table;
use crate::protocol::load::{FileProgress, LoadAnswer, LoadRequest};
use crate::protocol::{Request, Response};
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
            LoadRequest::Write { table: (table, id), piece, columns, rows } => {
                check_file_name(&piece.name)?;
                check_file_name(&piece.alias)?;
                let wrong =
                    |what: String| Error::invalid(Invalid::Request, format!("a piece of {:?}: {what}", piece.name));
                let fields: Vec<Field> =
                    columns.iter().map(|(name, of)| Field::new(name, of.to_arrow(), true)).collect();
                let rows =
                    decode_batch(&rows, &Arc::new(ArrowSchema::new(fields))).map_err(|err| wrong(err.to_string()))?;
                if piece.rows.end > piece.total
                    || piece.rows.end.checked_sub(piece.rows.start) != Some(rows.num_rows() as u64)
                {
                    return Err(wrong(format!(
                        "{} rows cannot be rows {:?} of {}",
                        rows.num_rows(),
                        piece.rows,
                        piece.total
                    )));
                }
                let file = IngestedFile::piece(piece, id);
                self.again_if_changed(deadline, || self.insert_batch(&table, &rows, Some(&file), deadline)).await?;
                Ok(LoadAnswer::Write)
            }
        }
    }

    /// What each region of the table has of a file.
    async fn progress(
        &self,
        (table, id): &(String, TableId),
        name: &str,
        alias: &str,
        deadline: Deadline,
    ) -> Result<Vec<Option<FileProgress>>> {
        let table = self.frontend().routes().table(table, deadline).await?;
        if table.id != *id {
            return Err(another_table(&table.name));
        }
        try_join_all(table.regions.iter().map(|region| self.ingested(region, name, alias, deadline))).await
    }

    async fn ingested(
        &self,
        region: &RegionDef,
        name: &str,
        alias: &str,
        deadline: Deadline,
    ) -> Result<Option<FileProgress>> {
        let request = Request::Ingested { region: region.id, name: name.to_string(), alias: alias.to_string() };
        match self.frontend().routes().region(region, &request, deadline).await.result? {
            Response::Ingested(progress) => Ok(progress),
            other => Err(mismatch(&other)),
        }
    }
}
