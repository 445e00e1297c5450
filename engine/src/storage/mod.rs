//! The LSM tree of one replica: memtables, sorted files (SSTs) and the manifest that lists them.
//!
//! A write adds *versions* of rows to a [`memtable`]. A flush turns memtables into [`sst`] files and commits them to
//! the [`manifest`]. [`compaction`] chooses files to merge. A read takes the current set of inputs ([`version`]),
//! resolves its [`scan`] against the [`rules`], and [`merge`]s the inputs. Queries read [`columns`], or a few
//! rows in `ordered` pages. Fills read [`changes`].
//!
//! # Invariants
//!
//! * Versions are sorted by row key, then newest first. Neither a version nor an SST ever changes.
//! * A read at a sequence depends only on the versions and [`range`] tombstones up to that sequence. Flushes and
//!   compactions do not change its result while the sequence is readable.
//! * An SST is durable before the manifest names it, and its bytes are verified before they are decoded.
//!
//! There is no raft and no background work here: [`region`](crate::region) decides when to write, flush and compact.
//!
//! # A replica's folder
//!
//! ```text
//! manifest/CURRENT    names the checkpoint
//! manifest/00000000000000000007.checkpoint, 00000000000000000008.delta, ..
//! sst/0000000003.parquet
//! ```

pub mod changes;
pub mod columns;
pub mod compaction;
pub mod manifest;
pub(crate) mod memtable;
pub mod merge;
mod ordered;
pub mod range;
pub mod rows;
pub mod rules;
pub mod scan;
mod shape;
pub mod sst;
pub mod version;

#[cfg(test)]
mod tests;

use std::{fmt, io};

use serde::{Deserialize, Serialize};

use crate::disk::{self, Disk};
use crate::error::{Error, Result};

/// Identifies an SST within a replica. Ids ascend and are never reused, even after a failed flush: its manifest edit
/// may still turn out to be durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileId(pub u64);

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}", self.0)
    }
}

/// Creates the folder at `path`, and syncs all its ancestors.
async fn create_dir_durably(disk: &dyn Disk, path: &str) -> Result<()> {
    disk.create_dir(path).await.map_err(|err| Error::io(&err, format_args!("make folder {path}")))?;
    let mut folder = path;
    while !folder.is_empty() {
        folder = disk::parent(folder);
        disk.sync_dir(folder).await.map_err(|err| Error::io(&err, format_args!("sync folder {folder:?}")))?;
    }
    Ok(())
}

/// Lists a folder. A missing folder counts as empty.
async fn list_if_there(disk: &dyn Disk, path: &str) -> Result<Vec<String>> {
    match disk.list(path).await {
        Ok(names) => Ok(names),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(err) => Err(Error::io(&err, format_args!("list {path}"))),
    }
}

fn damaged(file: &str, message: impl fmt::Display) -> Error {
    Error::Damaged { file: file.to_string(), message: message.to_string() }
}
