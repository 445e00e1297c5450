//! The messages that ingest a file piece by piece ([`frontend::ingest`](crate::frontend::ingest)).

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::region::FileName;
use crate::catalog::TableDef;
use crate::types::{ColumnType, TableId};

/// A client's request. Each can be repeated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LoadRequest {
    /// Returns the table's definition and the node's limits.
    Describe {
        /// The table.
        table: String,
    },
    /// Returns how much of a file each region of the table has.
    Progress {
        /// The table's name and id.
        table: (String, TableId),
        /// The file's name.
        name: String,
        /// See [`Piece::alias`].
        alias: String,
    },
    /// Writes a piece. All regions must have the pieces before it.
    Write {
        /// The table's name and id.
        table: (String, TableId),
        /// Which rows of which file.
        piece: Piece,
        /// The columns of `rows`.
        columns: Vec<(String, ColumnType)>,
        /// Encoded by [`encode_batch`](crate::types::encode_batch).
        rows: Bytes,
    },
    /// Returns the size limit of `WriteFile`.
    FileLimit,
    /// Writes a file as one piece. Refused as `out_of_range`, with nothing written, if its rows are too many for that.
    WriteFile(WholeFile),
    /// Returns the files that one region of the table remembers.
    Files {
        /// The table's name and id.
        table: (String, TableId),
        /// The region's position in the table.
        region: usize,
    },
}

/// A Parquet file that the node decodes itself, because its rows can be larger than a frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WholeFile {
    pub(crate) table: (String, TableId),
    /// All its rows.
    pub(crate) piece: Piece,
    pub(crate) folders: Vec<Folder>,
    pub(crate) skips_unknown_columns: bool,
    pub(crate) content: Bytes,
}

/// A folder called `column=value`, as Hive, Spark, pandas and DuckDB write them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    pub(crate) column: String,
    pub(crate) value: String,
    pub(crate) is_inside: bool,
}

/// The answer to the [`LoadRequest`] of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LoadAnswer {
    /// The table and the limits.
    Describe {
        /// The table.
        table: Box<TableDef>,
        /// The most bytes that the cells of a piece may have.
        piece_bytes: u64,
        /// The option `ingested_files`.
        remembered_files: u64,
    },
    /// One entry for each region. None: the region does not know the file.
    Progress(Vec<Option<FileProgress>>),
    /// The piece is durable in all its regions. Also the answer to `WriteFile`.
    Write,
    /// In bytes.
    FileLimit(u64),
    /// The name and the checksum of each.
    Files(Vec<(String, u32)>),
}

/// Consecutive rows of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The name that identifies the file.
    pub name: String,
    /// Another name under which the file may have been ingested whole, such as `./a.parquet` for `a.parquet`.
    pub alias: String,
    /// The checksum of the whole file.
    pub checksum: u32,
    /// The numbers of the rows, from 0.
    pub rows: Range<u64>,
    /// The number of rows in the file.
    pub total: u64,
}

impl Piece {
    /// How a write names the piece. A [`FileName`] is stored in logs and has only a name, so that has all parts,
    /// separated by NUL.
    pub fn file_name(&self) -> FileName {
        let Piece { name, alias, checksum, rows: Range { start, end }, total } = self;
        FileName { name: format!("{name}\0{alias}\0{start}\0{end}\0{total}"), checksum: *checksum }
    }

    /// The piece that a write names. None: it names a whole file.
    pub fn of(file: &FileName) -> Option<Piece> {
        let [name, alias, start, end, total] = file.name.split('\0').collect::<Vec<_>>()[..] else { return None };
        let (rows, total) = (start.parse().ok()?..end.parse().ok()?, total.parse().ok()?);
        Some(Piece { name: name.to_string(), alias: alias.to_string(), checksum: file.checksum, rows, total })
    }
}

/// What a region has of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileProgress {
    /// The checksum of the whole file.
    pub checksum: u32,
    /// None: the region got its rows of the file in one write.
    pub pieces: Option<Pieces>,
}

/// The pieces that a region has applied. Those between the first and the last that it did not get had no rows for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pieces {
    /// The row at which the first piece starts.
    pub first: u64,
    /// The rows of the last piece.
    pub last: Range<u64>,
}
