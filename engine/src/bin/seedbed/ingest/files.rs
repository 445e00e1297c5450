//! Finds and opens the Parquet files that `seedbed ingest` is given.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a user's files are not in a store")]

use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use engine::error::{Error, Invalid, Result};
use engine::frontend::ingest::{Folder, ParquetFile};
use parquet::file::reader::{ChunkReader, Length};

use super::lakes::Lakes;

/// A file with one of these extensions must be a Parquet file. Any other is one if it starts as one does.
const EXTENSIONS: [&str; 3] = ["parquet", "parq", "pq"];

/// The first bytes of a Parquet file.
const MAGIC: &[u8] = b"PAR1";

/// The device and the inode of a file. All paths to it give the same.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(u64, u64);

impl FileId {
    /// None for a pipe or a folder, and on a file system without inodes.
    pub fn of(metadata: &Metadata) -> Option<FileId> {
        (metadata.is_file() && metadata.ino() != 0).then(|| FileId(metadata.dev(), metadata.ino()))
    }
}

/// A file to ingest.
pub struct Found {
    /// As the command line gives it, or its folder.
    pub path: PathBuf,
    /// Its absolute path without links. A pipe may have none, and keeps its `path`.
    pub canonical: PathBuf,
    pub id: Option<FileId>,
    /// Its length. 0 for a pipe.
    pub bytes: u64,
    /// How many folders lie between it and the folder that the command line names.
    depth: usize,
}

/// The files at `paths`. Those of a folder are in the order of their paths. `skipped` gets each other file in a folder.
pub fn find(paths: &[PathBuf], skipped: &mut dyn FnMut(&Path)) -> Result<Vec<Found>> {
    let mut found = Vec::new();
    for path in paths {
        let metadata = std::fs::metadata(path).map_err(|err| Error::io(&err, path.display()))?;
        if !metadata.is_dir() {
            found.push(Found::new(path.clone(), &metadata, 0));
            continue;
        }
        let before = found.len();
        walk(path, 0, &mut BTreeSet::new(), &mut found, skipped)?;
        if found.len() == before {
            return Err(Error::invalid(Invalid::Request, format!("the folder {} has no Parquet file", path.display())));
        }
    }

    let mut lakes = Lakes::default();
    for file in found.iter().filter(|file| file.canonical.is_file()) {
        lakes.check(&file.canonical)?;
        // The files of a table may be links to another disk.
        if let Some(Ok(folder)) =
            std::path::absolute(&file.path).ok().and_then(|path| Some(path.parent()?.canonicalize()))
        {
            lakes.check(&folder)?;
        }
    }
    Ok(found)
}

/// `seen` has the folders that were read. A link may lead back to one of them.
fn walk(
    folder: &Path,
    depth: usize,
    seen: &mut BTreeSet<PathBuf>,
    found: &mut Vec<Found>,
    skipped: &mut dyn FnMut(&Path),
) -> Result<()> {
    let failed = |err: std::io::Error| Error::io(&err, folder.display());
    if !seen.insert(folder.canonicalize().map_err(failed)?) {
        return Ok(());
    }
    let entries = std::fs::read_dir(folder).map_err(failed)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = entries.collect::<std::io::Result<Vec<_>>>().map_err(failed)?;
    paths.sort();
    for path in paths {
        // Writers keep their markers, checksums and unfinished files under such names: `_SUCCESS`, `.part-0.crc`,
        // `_temporary`.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || (name.starts_with('_') && !name.contains('=')) {
            continue;
        }
        let failed = |err: std::io::Error| Error::io(&err, path.display());
        let metadata = std::fs::metadata(&path).map_err(failed)?;
        if metadata.is_dir() {
            walk(&path, depth + 1, seen, found, skipped)?;
        } else if metadata.is_file() && is_parquet(&path).map_err(failed)? {
            found.push(Found::new(path, &metadata, depth));
        } else {
            skipped(&path);
        }
    }
    Ok(())
}

fn is_parquet(path: &Path) -> std::io::Result<bool> {
    if path.extension().is_some_and(|found| EXTENSIONS.iter().any(|known| found.eq_ignore_ascii_case(known))) {
        return Ok(true);
    }
    let mut start = Vec::new();
    File::open(path)?.take(4).read_to_end(&mut start)?;
    Ok(start == MAGIC)
}

impl Found {
    fn new(path: PathBuf, metadata: &Metadata, depth: usize) -> Found {
        let canonical = path.canonicalize().unwrap_or_else(|_| path.clone());
        Found { path, canonical, id: FileId::of(metadata), bytes: metadata.len(), depth }
    }

    /// Opens it, under the name that the command line gives it.
    pub fn open(&self) -> Result<ParquetFile<Content>> {
        let failed = |err: std::io::Error| Error::io(&err, self.path.display());
        let mut file = File::open(&self.path).map_err(failed)?;
        let content = if file.metadata().map_err(failed)?.is_file() {
            Content::File(Arc::new(file))
        } else {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).map_err(failed)?;
            Content::Pipe(bytes.into())
        };
        let name = self.path.display().to_string();
        // The reader reports a Parquet file that was cut off, or is encrypted (`PARE`).
        let start = content.get_bytes(0, MAGIC.len().min(content.len() as usize)).unwrap_or_default();
        if !MAGIC.starts_with(&start) && !start.starts_with(b"PARE") {
            let message = format!(
                "{name} is not a Parquet file; to load CSV, use COPY in psql: \\copy TABLE FROM 'FILE' (FORMAT csv, HEADER)"
            );
            return Err(Error::invalid(Invalid::Unsupported, message));
        }
        Ok(ParquetFile { folders: self.folders().map_err(failed)?, ..ParquetFile::new(&name, content) })
    }

    /// The partition folders in its absolute path.
    fn folders(&self) -> std::io::Result<Vec<Folder>> {
        let mut names = Vec::new();
        for part in std::path::absolute(&self.path)?.components() {
            match part {
                Component::Normal(name) => names.push(name.to_string_lossy().into_owned()),
                Component::ParentDir => drop(names.pop()),
                _ => {}
            }
        }
        names.pop();
        let outside = names.len().saturating_sub(self.depth);
        Ok(names.iter().enumerate().filter_map(|(at, name)| Folder::parse(name, at >= outside)).collect())
    }
}

/// The bytes of a file. Parquet is read from its end, so a pipe is read into memory first.
#[derive(Clone)]
pub enum Content {
    File(Arc<File>),
    Pipe(Bytes),
}

impl Length for Content {
    fn len(&self) -> u64 {
        match self {
            Content::File(file) => Length::len(&**file),
            Content::Pipe(bytes) => Length::len(bytes),
        }
    }
}

impl ChunkReader for Content {
    type T = Box<dyn Read>;

    fn get_read(&self, start: u64) -> parquet::errors::Result<Box<dyn Read>> {
        Ok(match self {
            Content::File(file) => Box::new(file.get_read(start)?),
            Content::Pipe(bytes) => Box::new(bytes.get_read(start)?),
        })
    }

    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        match self {
            Content::File(file) => file.get_bytes(start, length),
            Content::Pipe(bytes) => bytes.get_bytes(start, length),
        }
    }
}
