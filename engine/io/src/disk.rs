//! The seam to files. Everything that the engine stores goes through [`Disk`]; a harness may put its own behind it.
//!
//! The contract is POSIX's, not more: what was written is durable after [`File::sync`]; a file's *name* (created,
//! renamed, removed) is durable after [`Disk::sync_dir`] of its folder. Before that a power failure may keep any part of
//! it. After a failed `sync` nothing is known of the pages it was to write: the file must not be trusted again.
//!
//! Paths are relative to the store, with `/` between folders, without `.` and `..`.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use nix::errno::Errno;

pub use self::os::create_folder_durably;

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

/// A folder of files that survive the process, and power failures where synced.
#[async_trait]
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Opens the file at `path`. `NotFound`, `AlreadyExists` as `how` asks.
    async fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>>;

    /// Names (no paths) of the files and folders in the folder `path`, sorted. `NotFound` without the folder.
    async fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// Makes the folder `path` and those above it. Existing ones are fine.
    async fn create_dir(&self, path: &str) -> io::Result<()>;

    /// Makes the names in the folder `path` durable.
    async fn sync_dir(&self, path: &str) -> io::Result<()>;

    /// Gives the file at `from` the name `to`, atomically, in place of what had it.
    async fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes the file at `path`.
    async fn remove_file(&self, path: &str) -> io::Result<()>;

    /// Removes the empty folder `path`.
    async fn remove_dir(&self, path: &str) -> io::Result<()>;
}

/// An open file. Calls may overlap; each takes effect as a whole at some moment between call and answer.
#[expect(clippy::len_without_is_empty, reason = "each is a question to the disk, and nobody asks the other one")]
#[async_trait]
pub trait File: fmt::Debug + Send + Sync + 'static {
    /// Up to `len` bytes from `offset`; fewer only where the file ends.
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes>;

    /// Writes all of `bytes` at `offset`; the file grows as needed (a gap reads as zeros).
    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()>;

    /// Length in bytes.
    async fn len(&self) -> io::Result<u64>;

    /// Cuts or extends (with zeros) to `len` bytes.
    async fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes content and length durable (fdatasync).
    async fn sync(&self) -> io::Result<()>;

    /// Writes, and then syncs: who waits for the one waits for the other. Overwritten where both are one way to the disk.
    async fn write_synced(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.write_at(offset, bytes).await?;
        self.sync().await
    }
}

/// Writes a whole file so that after a crash it is there entirely or not at all: temporary name, content, sync,
/// rename, sync of the folder. An error leaves it unknown whether the file is there: look before anything else.
pub async fn write_atomically(disk: &dyn Disk, path: &str, bytes: Bytes) -> io::Result<()> {
    let temporary = write_temporary(disk, path, bytes).await?;
    disk.rename(&temporary, path).await?;
    disk.sync_dir(parent(path)).await
}

/// The first half of [`write_atomically`]: syncs `bytes` to a temporary file beside `path`, and returns its name.
pub(crate) async fn write_temporary(disk: &dyn Disk, path: &str, bytes: Bytes) -> io::Result<String> {
    let temporary = format!("{path}.tmp");
    remove_if_there(disk, &temporary).await?;
    let file = disk.open(&temporary, Open::Create).await?;
    file.write_at(0, bytes).await?;
    file.sync().await?;
    Ok(temporary)
}

/// Removes the folder `path` with all that is in it. Whether there was one.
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

/// [`File::read_at`] for who compares what he gets: where a sector is bad there is nothing to get.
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

/// Files of the operating system, below one folder.
#[derive(Debug)]
pub struct OsDisk {
    root: PathBuf,
}

impl OsDisk {
    /// Files below `root`, which must exist.
    pub fn new(root: impl Into<PathBuf>) -> OsDisk {
        OsDisk { root: root.into() }
    }
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the one place that is meant to touch files")]
mod os {
    use std::fs;
    use std::io;
    use std::os::unix::fs::FileExt;
    use std::path::Path;
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::{Bytes, BytesMut};

    use super::{Disk, File, Open, OsDisk};

    /// Creates the folder of a store, and the missing folders above it, so that their names survive a power failure. Blocks.
    pub fn create_folder_durably(path: &Path) -> io::Result<()> {
        create_folder(path, |folder| fs::File::open(folder)?.sync_all())
    }

    /// Creates `path`, and calls `sync` for each folder that holds a new name.
    pub(super) fn create_folder(path: &Path, mut sync: impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
        let path = std::path::absolute(path)?;
        let missing = path.ancestors().take_while(|folder| !folder.exists()).count();
        fs::create_dir_all(&path)?;
        // A folder that exists may be that of an attempt which died before its sync.
        for parent in path.ancestors().skip(1).take(missing.max(1)) {
            match sync(parent) {
                // An operator made the folder, below one that this user may not read.
                Err(err) if missing == 0 && err.kind() == io::ErrorKind::PermissionDenied => {}
                synced => synced?,
            }
        }
        Ok(())
    }

    #[derive(Debug)]
    struct OsFile(Arc<fs::File>);

    /// File operations block: they run on tokio's threads for that.
    async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        #[allow(deprecated, reason = "the simulated tokio marks it so; it never runs there")]
        tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
    }

    impl OsDisk {
        async fn at<T: Send + 'static>(
            &self,
            path: &str,
            work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
        ) -> io::Result<T> {
            let path = self.root.join(path);
            blocking(move || work(&path)).await
        }
    }

    #[async_trait]
    impl Disk for OsDisk {
        async fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
            let file = self
                .at(path, move |path| {
                    let mut options = fs::OpenOptions::new();
                    options.read(true).write(how != Open::Read).create_new(how == Open::Create).open(path)
                })
                .await?;
            Ok(Arc::new(OsFile(Arc::new(file))))
        }

        async fn list(&self, path: &str) -> io::Result<Vec<String>> {
            self.at(path, |path| {
                let mut names = Vec::new();
                for entry in fs::read_dir(path)? {
                    let name = entry?.file_name();
                    names.push(name.into_string().map_err(|name| {
                        io::Error::new(io::ErrorKind::InvalidData, format!("file name {name:?} is not UTF-8"))
                    })?);
                }
                names.sort_unstable();
                Ok(names)
            })
            .await
        }

        async fn create_dir(&self, path: &str) -> io::Result<()> {
            self.at(path, |path| fs::create_dir_all(path)).await
        }

        async fn sync_dir(&self, path: &str) -> io::Result<()> {
            self.at(path, |path| fs::File::open(path)?.sync_all()).await
        }

        async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            let to = self.root.join(to);
            self.at(from, move |from| fs::rename(from, to)).await
        }

        async fn remove_file(&self, path: &str) -> io::Result<()> {
            self.at(path, |path| fs::remove_file(path)).await
        }

        async fn remove_dir(&self, path: &str) -> io::Result<()> {
            self.at(path, |path| fs::remove_dir(path)).await
        }
    }

    #[async_trait]
    impl File for OsFile {
        async fn read_at(&self, offset: u64, len: usize) -> io::Result<Bytes> {
            let file = self.0.clone();
            blocking(move || {
                let mut buffer = BytesMut::zeroed(len);
                let mut filled = 0;
                while filled < len {
                    match file.read_at(&mut buffer[filled..], offset + filled as u64) {
                        Ok(0) => break,
                        Ok(read) => filled += read,
                        Err(err) if err.kind() == io::ErrorKind::Interrupted => {}
                        Err(err) => return Err(err),
                    }
                }
                buffer.truncate(filled);
                Ok(buffer.freeze())
            })
            .await
        }

        async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
            let file = self.0.clone();
            blocking(move || file.write_all_at(&bytes, offset)).await
        }

        async fn len(&self) -> io::Result<u64> {
            let file = self.0.clone();
            blocking(move || Ok(file.metadata()?.len())).await
        }

        async fn set_len(&self, len: u64) -> io::Result<()> {
            let file = self.0.clone();
            blocking(move || file.set_len(len)).await
        }

        async fn sync(&self) -> io::Result<()> {
            let file = self.0.clone();
            blocking(move || file.sync_data()).await
        }

        async fn write_synced(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
            let file = self.0.clone();
            blocking(move || {
                file.write_all_at(&bytes, offset)?;
                file.sync_data()
            })
            .await
        }
    }
}

#[cfg(test)]
pub(crate) mod memory;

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

    #[test]
    fn the_parent_of_each_new_folder_is_synced() {
        let root = tempfile::tempdir().unwrap();
        let (root, data) = (root.path(), root.path().join("a/data"));
        let synced = || {
            let mut synced = Vec::new();
            let sync = |folder: &std::path::Path| {
                assert!(data.is_dir(), "the sync comes after the creation");
                synced.push(folder.to_path_buf());
                Ok(())
            };
            os::create_folder(&data, sync).unwrap();
            synced
        };
        assert_eq!(synced(), [root.join("a"), root.to_path_buf()]);
        assert_eq!(synced(), [root.join("a")]);
        let denied = |_: &std::path::Path| Err(io::ErrorKind::PermissionDenied.into());
        os::create_folder(&data, denied).unwrap();
        os::create_folder(&root.join("b"), denied).unwrap_err();
        create_folder_durably(&root.join("c/data")).unwrap();
    }
}
