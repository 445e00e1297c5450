//! Files. A node stores everything through [`Disk`], so a simulator can replace the disk.
//!
//! The contract is that of POSIX:
//!
//! - Written bytes are durable after [`File::sync`].
//! - A created, renamed or removed *name* is durable after [`Disk::sync_dir`] of its folder.
//! - A power failure may keep any part of a change that is not durable yet.
//! - After a failed `sync`, the state of the unsynced pages is unknown. The caller must not trust the file again.
//!
//! Paths are relative to the store. They use `/` as the separator and contain no `.` or `..`.

mod os;

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use nix::errno::Errno;

pub use self::os::{OsDisk, create_folder_durably};

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Open {
    /// It must exist; for reading.
    Read,
    /// It must exist; for reading and writing.
    Write,
    /// It must not exist; for reading and writing.
    Create,
}

/// A tree of files. All files survive a process crash. Synced data also survives a power failure.
#[async_trait]
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Opens the file at `path`. Fails with `NotFound` or `AlreadyExists` if the requirement of `how` is not met.
    async fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>>;

    /// The sorted names (not paths) of the entries in the folder `path`. Fails with `NotFound` if the folder is missing.
    async fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// Creates the folder `path` and its missing parents. An existing folder is not an error.
    async fn create_dir(&self, path: &str) -> io::Result<()>;

    /// Makes the names in the folder `path` durable.
    async fn sync_dir(&self, path: &str) -> io::Result<()>;

    /// Renames the file `from` to `to` atomically, replacing any file at `to`.
    async fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes the file at `path`.
    async fn remove_file(&self, path: &str) -> io::Result<()>;

    /// Removes the empty folder `path`.
    async fn remove_dir(&self, path: &str) -> io::Result<()>;

    /// The size of the disk and its free part, if they are known. The call must not wait for the device.
    fn space(&self) -> Option<Space> {
        None
    }
}

/// The size of a disk and its free part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The size of the disk.
    pub total_bytes: u64,
    /// The bytes that can still be written.
    pub free_bytes: u64,
}

impl Space {
    /// A disk of `total_bytes`, of which `free_bytes` are free.
    pub fn new(total_bytes: u64, free_bytes: u64) -> Space {
        Space { total_bytes, free_bytes }
    }
}

/// An open file. Calls may overlap; each takes effect as a whole at some moment between its start and its return.
#[expect(clippy::len_without_is_empty, reason = "no caller needs is_empty")]
#[async_trait]
pub trait File: fmt::Debug + Send + Sync + 'static {
    /// Up to `len` bytes from `offset`; fewer only where the file ends.
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes>;

    /// Reads each range as [`File::read_at`] does. An implementation overrides this if it can do so in one trip to the disk.
    async fn read_ranges(&self, ranges: Vec<Range<u64>>) -> io::Result<Vec<Bytes>> {
        let mut read = Vec::with_capacity(ranges.len());
        for range in ranges {
            read.push(self.read_at(range.start, (range.end - range.start) as usize).await?);
        }
        Ok(read)
    }

    /// Writes all of `bytes` at `offset`; the file grows as needed (a gap reads as zeros).
    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()>;

    /// Length in bytes.
    async fn len(&self) -> io::Result<u64>;

    /// Cuts or extends (with zeros) to `len` bytes.
    async fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes content and length durable (fdatasync).
    async fn sync(&self) -> io::Result<()>;

    /// Writes and then syncs. An implementation overrides this if it can do both in one trip to the disk.
    async fn write_synced(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.write_at(offset, bytes).await?;
        self.sync().await
    }

    /// Asks the operating system to drop the file's clean pages from its cache, so that the next read reaches the device.
    async fn evict(&self) {}
}

/// Writes a whole file so that a crash leaves all of it or none of it: syncs a temporary file, renames it and syncs the folder.
/// After an error the file may or may not exist, so the caller must check before it continues.
pub async fn write_atomically(disk: &dyn Disk, path: &str, bytes: Bytes) -> io::Result<()> {
    let temporary = write_temporary(disk, path, bytes).await?;
    disk.rename(&temporary, path).await?;
    disk.sync_dir(parent(path)).await
}

/// The first half of [`write_atomically`]: syncs `bytes` to a temporary file beside `path`, and returns its name.
pub async fn write_temporary(disk: &dyn Disk, path: &str, bytes: Bytes) -> io::Result<String> {
    let temporary = format!("{path}.tmp");
    remove_if_there(disk, &temporary).await?;
    let file = disk.open(&temporary, Open::Create).await?;
    file.write_at(0, bytes).await?;
    file.sync().await?;
    Ok(temporary)
}

/// Removes the folder `path` and its contents. Returns whether the folder existed.
pub async fn remove_tree(disk: &dyn Disk, path: &str) -> io::Result<bool> {
    let mut folders = vec![path.to_string()];
    let mut found = false;
    let mut emptied = Vec::new();
    while let Some(folder) = folders.pop() {
        let names = match disk.list(&folder).await {
            Ok(names) => names,
            // Not a folder: a file, or nothing.
            Err(_) => {
                remove_if_there(disk, &folder).await?;
                continue;
            }
        };
        found = true;
        folders.extend(names.iter().map(|name| format!("{folder}/{name}")));
        emptied.push(folder);
    }
    for folder in emptied.iter().rev() {
        match disk.remove_dir(folder).await {
            Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(err),
            _ => {}
        }
    }
    Ok(found)
}

/// The error numbers that report damage: an unreadable sector, a wrong checksum of the file system, and its corrupt metadata.
const DAMAGE: &[Errno] = &[
    Errno::EIO,
    Errno::EBADMSG,
    #[cfg(target_os = "linux")]
    Errno::EUCLEAN,
];

/// Whether the disk or the file system cannot read what it holds. That is damage, like a changed byte: a retry does not help.
pub fn is_bad_sector(err: &io::Error) -> bool {
    err.raw_os_error().is_some_and(|number| DAMAGE.contains(&Errno::from_raw(number)))
}

/// [`File::read_at`] for a caller that verifies the bytes: a bad sector yields no bytes instead of an error.
pub async fn read_sound(file: &dyn File, offset: u64, len: usize) -> io::Result<Bytes> {
    match file.read_at(offset, len).await {
        Err(err) if is_bad_sector(&err) => Ok(Bytes::new()),
        read => read,
    }
}

/// The whole content of the file at `path`.
pub async fn read_whole(disk: &dyn Disk, path: &str) -> io::Result<Bytes> {
    let file = disk.open(path, Open::Read).await?;
    let len = file.len().await?;
    file.read_at(0, usize::try_from(len).map_err(io::Error::other)?).await
}

/// Removes the file at `path` unless it is gone already.
pub async fn remove_if_there(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove_file(path).await {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// The folder that holds `path`; the store itself is "".
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_that_finds_corruption_reports_damage() {
        let is_damage = |errno: Errno| is_bad_sector(&errno.into());
        assert!(is_damage(Errno::EIO) && is_damage(Errno::EBADMSG));
        #[cfg(target_os = "linux")]
        assert!(is_damage(Errno::EUCLEAN));
        assert!(
            !is_damage(Errno::ENOSPC) && !is_damage(Errno::EMFILE) && !is_bad_sector(&io::Error::other("no number"))
        );
    }
}
