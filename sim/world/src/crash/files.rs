//! The files that a store gets. Their methods follow `std::fs`.

use std::fmt;
use std::io::{self, ErrorKind, SeekFrom};
use std::path::{Component, Path};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::device::{Class, Device};
use crate::image::store::Id;
use crate::image::{Image, check_len};

/// The root folder of a simulated disk. Clones are the same folder.
///
/// `""`, `"."` and `"/"` all name the root. A path cannot contain `..`.
#[derive(Clone)]
#[non_exhaustive]
pub struct Folder(Arc<Mutex<Device>>);

/// A file that is open for reading and writing. It stays usable after it is renamed or removed.
///
/// A clone is the same file, with its own position for `Read`, `Write` and `Seek`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct File {
    handle: Arc<Handle>,
    position: u64,
}

#[derive(Debug)]
struct Handle {
    folder: Folder,
    id: Id,
    /// The path at which it was opened.
    path: String,
}

impl Folder {
    pub(super) fn on(device: Device) -> Folder {
        Folder(Arc::new(Mutex::new(device)))
    }

    /// Opens a file that exists.
    pub fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let path = normalized(path.as_ref())?;
        let store = &mut self.device().image.0;
        let id = store.file(&path)?;
        store.opened(id);
        Ok(File { handle: Arc::new(Handle { folder: self.clone(), id, path }), position: 0 })
    }

    /// Creates a file that does not exist. Its name is not durable before [`Folder::sync_dir`].
    pub fn create_new(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.change("create", path.as_ref(), Image::create)?;
        self.open(path)
    }

    /// Opens a file, and creates it if it is missing.
    pub fn open_or_create(&self, path: impl AsRef<Path>) -> io::Result<File> {
        if self.exists(&path) { self.open(path) } else { self.create_new(path) }
    }

    /// Creates a file, or truncates the one that exists.
    pub fn create(&self, path: impl AsRef<Path>) -> io::Result<File> {
        let file = self.open_or_create(path)?;
        if file.size()? > 0 {
            file.set_len(0)?;
        }
        Ok(file)
    }

    /// The whole content of a file.
    pub fn read(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        file.read_up_to(usize::try_from(file.size()?).map_err(io::Error::other)?, 0)
    }

    /// Whether a file or folder has this path.
    pub fn exists(&self, path: impl AsRef<Path>) -> bool {
        self.open(&path).is_ok() || self.list(&path).is_ok()
    }

    /// The sorted names in a folder.
    pub fn list(&self, path: impl AsRef<Path>) -> io::Result<Vec<String>> {
        self.device().image.list(&normalized(path.as_ref())?)
    }

    /// Renames a file or folder atomically, replacing any file at `to`.
    pub fn rename(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        let from = normalized(from.as_ref())?;
        self.change(&format!("rename /{from} to"), to.as_ref(), |image, to| image.rename(&from, to))
    }

    /// Removes a file.
    pub fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change("remove", path.as_ref(), Image::remove_file)
    }

    /// Creates a folder and its missing parents.
    pub fn create_dir_all(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change("create the folder", path.as_ref(), Image::create_dir)
    }

    /// Removes an empty folder.
    pub fn remove_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.change("remove the folder", path.as_ref(), Image::remove_dir)
    }

    /// Makes the names in a folder durable.
    pub fn sync_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.device().sync_dir(&normalized(path.as_ref())?)
    }

    pub(super) fn device(&self) -> MutexGuard<'_, Device> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, verb: &str, path: &Path, act: impl FnOnce(&mut Image, &str) -> io::Result<()>) -> io::Result<()> {
        let path = normalized(path)?;
        let mut device = self.device();
        device.begin(Class::Change, format_args!("{verb} /{path}"))?;
        act(&mut device.image, &path)
    }
}

impl fmt::Debug for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Folder").finish_non_exhaustive()
    }
}

impl File {
    /// The length in bytes.
    pub fn size(&self) -> io::Result<u64> {
        Ok(self.handle.folder.device().image.0.len(self.handle.id))
    }

    /// Reads at `offset` until `out` is full or the file ends. Returns the number of bytes.
    pub fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        let bytes = self.read_up_to(out.len(), offset)?;
        out[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    /// Fills `out` from `offset`. Fails if the file ends first.
    pub fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        if self.read_at(out, offset)? < out.len() { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    /// Writes at `offset`. The file grows as needed, and a gap reads as zeros.
    pub fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let Handle { folder, id, path } = &*self.handle;
        folder.device().write(*id, path, offset, bytes)
    }

    /// Writes at the end of the file.
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, self.size()?)
    }

    /// Truncates the file, or extends it with zeros.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        check_len(len)?;
        let Handle { folder, id, path } = &*self.handle;
        let mut device = folder.device();
        device.begin(Class::Change, format_args!("set the length of {path} to {len}"))?;
        device.image.0.set_len(*id, len);
        Ok(())
    }

    /// Makes the content and the length durable, but not the name.
    pub fn sync_data(&self) -> io::Result<()> {
        let Handle { folder, id, path } = &*self.handle;
        folder.device().sync(*id, path)
    }

    /// The same as [`File::sync_data`], because the length is the only metadata here.
    pub fn sync_all(&self) -> io::Result<()> {
        self.sync_data()
    }

    #[cfg(target_os = "linux")]
    pub(super) fn sync_range(&self, range: std::ops::Range<u64>) -> io::Result<()> {
        let Handle { folder, id, path } = &*self.handle;
        folder.device().sync_range(*id, path, &range)
    }

    #[cfg(target_os = "linux")]
    pub(super) fn extents(&self) -> Vec<std::ops::Range<u64>> {
        self.handle.folder.device().image.0.extents(self.handle.id)
    }

    pub(super) fn read_up_to(&self, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let Handle { folder, id, path } = &*self.handle;
        let mut device = folder.device();
        device.begin(Class::Read, format_args!("read {len} bytes at {offset} of {path}"))?;
        Ok(device.image.0.read(*id, offset, len))
    }
}

impl io::Read for File {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = self.read_at(out, self.position)?;
        self.position += len as u64;
        Ok(len)
    }
}

impl io::Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all_at(bytes, self.position)?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.size()?.checked_add_signed(distance),
        };
        self.position = position.ok_or(ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.folder.device().image.0.closed(self.id);
    }
}

/// The path as an image takes it. The image refuses `..`.
fn normalized(path: &Path) -> io::Result<String> {
    let names = path.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
    let names: Option<Vec<&str>> = names.map(|name| name.as_os_str().to_str()).collect();
    let invalid = || io::Error::new(ErrorKind::InvalidInput, format!("expected a path in UTF-8, found {path:?}"));
    Ok(names.ok_or_else(invalid)?.join("/"))
}
