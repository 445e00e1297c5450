//! A real folder, and the simulated one that follows it.
//!
//! Both always have the same names. The simulated content lags until the next comparison. An error of a method means that the
//! simulated folder cannot follow. An error for the store is part of the [`Answer`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::content::RealFile;
use super::{unmodelled, unreadable};
use crate::crash::device::Class;
use crate::crash::{File, Folder};
use crate::kernel::request::Write;
use crate::kernel::{Answer, Call};

/// The unit in which the kernel writes its cache back.
const PAGE_BYTES: u64 = 4096;

pub(super) struct Mirror {
    root: PathBuf,
    folder: Folder,
    /// They stay open, because closing a file would release the store's POSIX locks on it.
    files: BTreeMap<String, RealFile>,
    /// The removed and replaced files that a power loss may bring back, by inode. The store may still sync them.
    nameless: BTreeMap<u64, (RealFile, File)>,
    /// The unit of a comparison: a page, or a sector if that is larger.
    block_bytes: u64,
}

impl Mirror {
    /// Copies `folder` into the empty folder `root`.
    pub fn copy(folder: &Folder, root: &Path) -> io::Result<Mirror> {
        let (folders, found, sector_bytes) = {
            let store = &folder.device().image.0;
            (store.folders(), store.files(), store.sector_bytes)
        };
        for path in folders {
            fs::create_dir(root.join(path))?;
        }
        let mut files = BTreeMap::new();
        for file in found {
            let real = RealFile::copy(&folder.open(&file.path)?, &root.join(&file.path))?;
            files.insert(file.path, real);
        }
        let block_bytes = sector_bytes.max(PAGE_BYTES);
        Ok(Mirror { root: root.into(), folder: folder.clone(), files, nameless: BTreeMap::new(), block_bytes })
    }

    /// Writes the content that differs to the simulated files, unsynced.
    pub fn compare(&self) -> io::Result<()> {
        self.files.keys().try_for_each(|path| self.compare_file(path))
    }

    /// Fails if a name has changed without a call that the listener has seen.
    pub fn check_names(&self) -> io::Result<()> {
        let folders = self.folder.device().image.0.folders();
        for path in std::iter::once(String::new()).chain(folders) {
            let mut real = BTreeSet::new();
            let folder = self.root.join(&path);
            for entry in fs::read_dir(&folder).map_err(|err| unreadable(&folder, &err))? {
                real.insert(entry?.file_name().to_string_lossy().into_owned());
            }
            if let Some(name) = real.symmetric_difference(&BTreeSet::from_iter(self.folder.list(&path)?)).next() {
                let cause = "a socket, or a change by a child process or by a thread that is older than `check`";
                return Err(unmodelled(format_args!("{cause} ({:?})", Path::new(&path).join(name))));
            }
        }
        Ok(())
    }

    /// Performs a call that may create, remove or resize `path`.
    pub fn change(&mut self, call: &Call, path: &str) -> io::Result<Answer> {
        self.compare_file(path)?;
        let result = call.perform();
        if result.is_ok() {
            self.follow_name(path)?;
            self.compare_file(path)?;
        }
        Ok(Answer::Return(result))
    }

    pub fn rename(&mut self, call: &Call, from: &str, to: &str) -> io::Result<Answer> {
        self.compare_file(from)?;
        self.compare_file(to)?;
        let result = call.perform();
        if result.is_ok() && from != to {
            self.keep_nameless(to)?;
            self.folder.rename(from, to)?;
            let moved = Vec::from_iter(self.files.extract_if(.., |path, _| Path::new(path).starts_with(from)));
            self.files.extend(moved.into_iter().map(|(path, file)| (format!("{to}{}", &path[from.len()..]), file)));
        }
        Ok(Answer::Return(result))
    }

    pub fn has_dropped_sectors(&self) -> bool {
        self.folder.device().image.0.has_unwritten()
    }

    /// Performs a write that does more than a comparison shows. It syncs, or it may repeat bytes that a failed sync has dropped.
    pub fn write(&mut self, call: &Call, path: &str, write: &Write) -> io::Result<Answer> {
        let inode = call.metadata_of(write.fd)?.ino();
        let Some((real, file)) = self.file(path, inode) else { return Ok(Answer::Continue) };
        let len = match call.perform() {
            Ok(len @ 1..) => len,
            nothing => return Ok(Answer::Return(nothing)),
        };
        let end = match write.offset {
            _ if write.appends(call) => real.len()?,
            Some(offset) => offset + len,
            None => call.position_of(write.fd)?,
        };

        let range = self.whole_blocks(end.saturating_sub(len)..end);
        file.write_all_at(&real.read(&range)?, range.start)?;
        if write.is_synced(call)
            && let failed @ Answer::Return(Err(_)) = self.sync(path, inode, Some(range))?
        {
            return Ok(failed);
        }
        Ok(Answer::Return(Ok(len)))
    }

    /// Syncs a simulated folder, a file, or a range of a file.
    pub fn sync(&mut self, path: &str, inode: u64, range: Option<Range<u64>>) -> io::Result<Answer> {
        self.compare()?;
        if let Some((real, file)) = self.nameless.get(&inode) {
            real.compare(file, self.block_bytes)?;
        }

        let result = match (self.file(path, inode), range) {
            (Some((_, file)), Some(range)) => file.sync_range(self.whole_blocks(range)),
            (Some((_, file)), None) => file.sync_data(),
            (None, _) if self.folder.exists(path) => self.folder.sync_dir(path),
            // No power loss brings this file back.
            (None, _) => Ok(()),
        };
        self.release_nameless();
        Ok(Answer::Return(result.map(|()| 0)))
    }

    pub fn sync_all(&mut self, class: Class) -> io::Result<Answer> {
        self.compare()?;
        let result = self.folder.device().sync_all(class);
        self.release_nameless();
        Ok(Answer::Return(result.map(|()| 0)))
    }

    /// Both sides of a file that the store has open.
    fn file(&self, path: &str, inode: u64) -> Option<(&RealFile, File)> {
        let named = self.files.get(path).zip(self.folder.open(path).ok());
        named.or_else(|| self.nameless.get(&inode).map(|(real, file)| (real, file.clone())))
    }

    /// Call it before the simulated file at `path` loses its name.
    fn keep_nameless(&mut self, path: &str) -> io::Result<()> {
        if let Some(real) = self.files.remove(path) {
            self.nameless.insert(real.inode()?, (real, self.folder.open(path)?));
        }
        Ok(())
    }

    fn release_nameless(&mut self) {
        if !self.folder.device().image.0.has_unsynced_names() {
            self.nameless.clear();
        }
    }

    fn compare_file(&self, path: &str) -> io::Result<()> {
        self.files.get(path).map_or(Ok(()), |real| real.compare(&self.folder.open(path)?, self.block_bytes))
    }

    /// Creates or removes `path` in the simulated folder, if only one of the folders has it.
    fn follow_name(&mut self, path: &str) -> io::Result<()> {
        let real_path = self.root.join(path);
        let real = match fs::symlink_metadata(&real_path) {
            Err(err) if err.kind() == io::ErrorKind::NotFound => None,
            found => Some(found?),
        };
        match real {
            _ if real.is_some() == self.folder.exists(path) => Ok(()),
            None if path.is_empty() => Err(unmodelled("removing the given folder, rather than one inside it,")),
            None if self.files.contains_key(path) => {
                self.keep_nameless(path)?;
                self.folder.remove_file(path)
            }
            None => self.folder.remove_dir(path),
            Some(real) if real.is_dir() => self.folder.create_dir_all(path),
            Some(real) if real.is_file() => {
                self.files.insert(path.to_string(), RealFile::open(&real_path)?);
                self.folder.create_new(path).map(drop)
            }
            Some(real) if real.is_symlink() => Err(unmodelled("a symbolic link")),
            Some(_) => Err(unmodelled("a pipe or a device file")),
        }
    }

    fn whole_blocks(&self, range: Range<u64>) -> Range<u64> {
        range.start - range.start % self.block_bytes..range.end.next_multiple_of(self.block_bytes)
    }
}

pub(super) fn utf8(path: &Path) -> io::Result<&str> {
    path.to_str().ok_or_else(|| unmodelled(format_args!("a name that is not UTF-8 ({path:?})")))
}
