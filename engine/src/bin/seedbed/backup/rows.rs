//! The Parquet file that holds the rows of one region. It is written and read one row group at a time.
#![expect(clippy::disallowed_types, reason = "a backup is not in a store")]

use std::fmt::Display;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use engine::error::{Error, IoKind, Result};
use engine::types::row_bytes;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use super::manifest::RowsFile;
use crate::files;

/// A row group ends when its cells take this much memory.
const GROUP_BYTES: usize = 16 << 20;

/// The rows of one write of a restore.
const BATCH_ROWS: usize = 8_192;

pub struct Writer {
    parquet: ArrowWriter<File>,
    path: PathBuf,
    name: String,
    rows: u64,
    group_bytes: usize,
}

impl Writer {
    pub fn create(folder: &Path, name: String, schema: SchemaRef) -> Result<Writer> {
        let path = folder.join(&name);
        let properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default())).build();
        let parquet = ArrowWriter::try_new(files::create(&path)?, schema, Some(properties)).map_err(failed(&path))?;
        Ok(Writer { parquet, path, name, rows: 0, group_bytes: 0 })
    }

    pub fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        self.parquet.write(batch).map_err(failed(&self.path))?;
        self.rows += batch.num_rows() as u64;
        self.group_bytes += row_bytes(batch).iter().sum::<usize>();
        if self.group_bytes >= GROUP_BYTES {
            self.group_bytes = 0;
            self.parquet.flush().map_err(failed(&self.path))?;
        }
        Ok(())
    }

    /// Makes the content durable.
    pub fn finish(self) -> Result<RowsFile> {
        let file = self.parquet.into_inner().map_err(failed(&self.path))?;
        file.sync_all().map_err(files::at(&self.path))?;
        let (bytes, crc32) = checksum(&self.path)?;
        Ok(RowsFile { name: self.name, rows: self.rows, bytes, crc32, topic: None, ingested: Vec::new() })
    }
}

/// Fails unless the file has the bytes that were written.
pub fn verify(folder: &Path, file: &RowsFile) -> Result<()> {
    let path = folder.join(&file.name);
    let message = match checksum(&path)? {
        (bytes, _) if bytes != file.bytes => format!("it has {bytes} bytes, and the manifest says {}", file.bytes),
        (_, crc32) if crc32 != file.crc32 => "its checksum differs from that in the manifest".into(),
        _ => return Ok(()),
    };
    Err(Error::Damaged { file: path.display().to_string(), message })
}

/// Gives the file's rows to `take`, in order.
pub async fn read(folder: &Path, file: &RowsFile, mut take: impl AsyncFnMut(RecordBatch) -> Result<()>) -> Result<()> {
    let path = folder.join(&file.name);
    let metadata = ArrowReaderMetadata::load(&files::open(&path)?, Default::default()).map_err(failed(&path))?;
    for group in 0..metadata.metadata().num_row_groups() {
        let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(files::open(&path)?, metadata.clone());
        for batch in reader.with_row_groups(vec![group]).with_batch_size(BATCH_ROWS).build().map_err(failed(&path))? {
            take(batch.map_err(failed(&path))?).await?;
        }
    }
    Ok(())
}

/// The length of a file and its CRC-32.
fn checksum(path: &Path) -> Result<(u64, u32)> {
    let (mut file, mut buffer) = (files::open(path)?, vec![0; 1 << 20]);
    let (mut bytes, mut hasher) = (0, crc32fast::Hasher::new());
    loop {
        match file.read(&mut buffer).map_err(files::at(path))? {
            0 => return Ok((bytes, hasher.finalize())),
            read => {
                hasher.update(&buffer[..read]);
                bytes += read as u64;
            }
        }
    }
}

fn failed<E: Display>(path: &Path) -> impl Fn(E) -> Error {
    move |err| Error::Io { kind: IoKind::Other, message: format!("{}: {err}", path.display()) }
}
