//! Finds and opens the Parquet files that `seedbed ingest` is given.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a user's files are not in a store")]

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use engine::error::{Error, Invalid, Result};
use engine::frontend::ingest::{Folder, ParquetFile};
use parquet::file::reader::{ChunkReader, Length};

/// A file with one of these extensions must be a Parquet file. Any other is one if it starts as one does.
const EXTENSIONS: [&str; 3] = ["parquet", "parq", "pq"];

/// A file to ingest.
pub struct Found {
    /// As the command line gives it, or its folder.
    pub path: PathBuf,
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
            found.push(Found { path: path.clone(), bytes: metadata.len(), depth: 0 });
            continue;
        }
        let before = found.len();
        walk(path, 0, &mut BTreeSet::new(), &mut found, skipped)?;
        if found.len() == before {
            return Err(Error::invalid(Invalid::Request, format!("the folder {} has no Parquet file", path.display())));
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
    if folder.join("_delta_log").is_dir() {
        let message = format!(
            "{} is a Delta Lake table, whose files may hold deleted rows; export it to plain Parquet files",
            folder.display()
        );
        return Err(Error::invalid(Invalid::Unsupported, message));
    }
    let entries = std::fs::read_dir(folder).map_err(failed)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = entries.collect::<std::io::Result<Vec<_>>>().map_err(failed)?;
    paths.sort();
    for path in paths {
        // Writers keep their markers, checksums and unfinished files under such names: `_SUCCESS`, `.part-0.crc`, `_temporary`.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || (name.starts_with('_') && !name.contains('=')) {
            continue;
        }
        let failed = |err: std::io::Error| Error::io(&err, path.display());
        let metadata = std::fs::metadata(&path).map_err(failed)?;
        if metadata.is_dir() {
            walk(&path, depth + 1, seen, found, skipped)?;
        } else if metadata.is_file() && is_parquet(&path).map_err(failed)? {
            found.push(Found { path, bytes: metadata.len(), depth });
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
    Ok(start == b"PAR1")
}

impl Found {
    /// Opens it.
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
        let name: PathBuf = self.path.components().filter(|part| *part != Component::CurDir).collect();
        let (name, alias) = (name.display().to_string(), self.path.display().to_string());
        Ok(ParquetFile { name, alias, folders: self.folders().map_err(failed)?, content })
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
