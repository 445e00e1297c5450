//! The disk image: files and folders that know what is durable. It has no time, no tasks and no runtime.
//!
//! The image holds two views. The *cached* view is what a running process sees. The *durable* view is what was synced. The
//! changes between them are pending, and a power loss keeps some of them.
//!
//! **Content.** The writes and length changes of a file are pending in order. A sync applies those that precede it. A power
//! loss keeps:
//! - for each sector, a prefix of the writes to it. Sectors are independent of each other, and have 512 bytes unless
//!   [`Image::set_sector_bytes`] says otherwise;
//! - a prefix of the length changes, because a file system journals them in order. Data beyond the surviving length is lost, and
//!   length without data reads as zeros. If a truncation is lost, so are the later writes to the truncated range.
//!
//! **Names.** Each create, rename and remove is atomic, also a rename between folders. A sync of a folder makes the changes of its
//! entries durable, with the earlier changes that they depend on. A power loss keeps any subset in which no change lacks an
//! earlier change of the same name. A sync of a file does not make its name durable, and a sync of a folder does not make file
//! content durable. If the name of a folder is lost, so is everything in it.

mod content;
#[cfg_attr(not(madsim), expect(dead_code, reason = "only the simulated disk damages files"))]
pub(crate) mod store;

use std::io;

use bytes::Bytes;

pub use self::store::{FileInfo, Keep, Loss};
use self::store::{OFFSET_MAX, Store, os_error};
use crate::draw::Draws;

/// The largest sector, in bytes.
pub const SECTOR_BYTES_MAX: u64 = 1 << 16;

/// A synchronous disk in memory. Clones are independent, and share file content until one of them writes.
///
/// Paths are relative, use `/` as the separator and contain no `.` or `..`. The root folder is `""`. Errors carry the error
/// numbers of the operating system.
#[derive(Clone, Debug, Default)]
pub struct Image(pub(crate) Store);

impl Image {
    /// An empty image.
    pub fn new() -> Image {
        Image::default()
    }

    /// Sets the unit that a power loss keeps or loses as a whole: a power of two up to [`SECTOR_BYTES_MAX`]. The default is 512.
    ///
    /// Large sectors make it likely that whole pages survive. Small ones model a device that tears a write anywhere.
    pub fn set_sector_bytes(&mut self, bytes: u64) -> io::Result<()> {
        self.0.sector_bytes = check_sector_bytes(bytes)?;
        Ok(())
    }

    /// Creates an empty file. Fails if the name exists.
    pub fn create(&mut self, path: &str) -> io::Result<()> {
        self.0.create(path).map(drop)
    }

    /// Reads `len` bytes at `offset`, or fewer if the file ends first.
    pub fn read(&self, path: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        Ok(self.0.read(self.0.file(path)?, offset, len))
    }

    /// Writes `bytes` at `offset`. The file grows as needed, and a gap reads as zeros.
    pub fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.0.file(path)?;
        check_len(offset.saturating_add(bytes.len() as u64))?;
        self.0.write(file, offset, Bytes::copy_from_slice(bytes));
        Ok(())
    }

    /// The length of a file in bytes.
    pub fn len(&self, path: &str) -> io::Result<u64> {
        Ok(self.0.len(self.0.file(path)?))
    }

    /// Truncates a file, or extends it with zeros.
    pub fn set_len(&mut self, path: &str, len: u64) -> io::Result<()> {
        let file = self.0.file(path)?;
        check_len(len)?;
        self.0.set_len(file, len);
        Ok(())
    }

    /// Makes the content and length of a file durable, but not its name.
    pub fn sync(&mut self, path: &str) -> io::Result<()> {
        let file = self.0.file(path)?;
        let (mark, _) = self.0.begin_sync(file);
        self.0.sync(file, mark);
        Ok(())
    }

    /// Has the effect of a failed sync on Linux: the pending writes stay readable, but no later sync makes them durable.
    /// Only a sector that is written again reaches the disk. A pending [`Image::set_len`] stays pending.
    pub fn fail_sync(&mut self, path: &str) -> io::Result<()> {
        let file = self.0.file(path)?;
        let (mark, _) = self.0.begin_sync(file);
        self.0.fail_sync(file, mark, |_| false);
        Ok(())
    }

    /// Creates a folder and its missing parents. An existing folder is not an error.
    pub fn create_dir(&mut self, path: &str) -> io::Result<()> {
        self.0.create_dir(path)
    }

    /// The sorted names of the entries in a folder.
    pub fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    /// Makes the names in a folder durable.
    pub fn sync_dir(&mut self, path: &str) -> io::Result<()> {
        let (folder, mark) = self.0.begin_sync_dir(path)?;
        self.0.sync_dir(folder, mark);
        Ok(())
    }

    /// Renames a file or folder atomically, replacing any file at `to`.
    pub fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    /// Removes a file.
    pub fn remove_file(&mut self, path: &str) -> io::Result<()> {
        self.0.remove_file(path)
    }

    /// Removes an empty folder.
    pub fn remove_dir(&mut self, path: &str) -> io::Result<()> {
        self.0.remove_dir(path)
    }

    /// All files, in the order of their paths.
    pub fn files(&self) -> Vec<FileInfo> {
        self.0.files()
    }

    /// Cuts the power: `keep` selects the pending changes that survive. Everything that is left is durable.
    ///
    /// `name` is the prefix of the draws, so losses with different names are independent. [`Draws::decisions`] lists what was kept.
    pub fn power_loss(&mut self, keep: Keep, draws: &Draws, name: &str) -> Loss {
        self.0.lose(keep, draws, name)
    }
}

/// Returns `bytes` if a sector can have that size.
pub fn check_sector_bytes(bytes: u64) -> io::Result<u64> {
    if bytes.is_power_of_two() && bytes <= SECTOR_BYTES_MAX {
        return Ok(bytes);
    }
    let message = format!("expected a sector size that is a power of two from 1 to {SECTOR_BYTES_MAX}, found {bytes}");
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

pub(crate) fn check_len(len: u64) -> io::Result<()> {
    if len > OFFSET_MAX { Err(os_error(libc::EFBIG)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::ErrorKind;

    use super::*;

    /// An image with the durable file `d/f`.
    fn with_file(content: &[u8]) -> io::Result<Image> {
        let mut image = Image::new();
        image.create_dir("d")?;
        image.create("d/f")?;
        image.write("d/f", 0, content)?;
        image.sync("d/f")?;
        image.sync_dir("d")?;
        image.sync_dir("")?;
        Ok(image)
    }

    #[test]
    fn clones_of_one_image_yield_every_crash_state() -> io::Result<()> {
        let mut image = with_file(&[0; 1024])?;
        image.write("d/f", 0, &[1; 1024])?;
        let draws = Draws::new(1);
        let mut states = BTreeSet::new();
        for attempt in 0..100 {
            let mut crashed = image.clone();
            crashed.power_loss(Keep::Drawn, &draws, &format!("loss/{attempt}"));
            let content = crashed.read("d/f", 0, usize::MAX)?;
            states.insert((content[0], content[512]));
        }
        assert_eq!(states, BTreeSet::from([(0, 0), (0, 1), (1, 0), (1, 1)]));
        assert_eq!(image.files(), [FileInfo { path: "d/f".into(), len: 1024, unsynced: 1024 }]);
        Ok(())
    }

    #[test]
    fn an_early_change_of_length_is_often_lost_behind_many_writes() -> io::Result<()> {
        let grow: [fn(&mut Image) -> io::Result<()>; 2] =
            [|image| image.set_len("d/f", 1024), |image| image.write("d/f", 512, &[2; 512])];
        for grow in grow {
            let mut image = with_file(&[0; 512])?;
            grow(&mut image)?;
            (0..200).try_for_each(|_| image.write("d/f", 0, &[1; 512]))?;
            let mut hits = 0;
            for seed in 0..200 {
                let mut crashed = image.clone();
                crashed.power_loss(Keep::Drawn, &Draws::new(seed), "loss");
                hits += u32::from(crashed.read("d/f", 0, usize::MAX)? == [1; 512]);
            }
            assert!(hits >= 20, "{hits} of 200 losses keep the later data and the old length");
            image.power_loss(Keep::Everything, &Draws::new(1), "loss");
            assert_eq!(image.len("d/f")?, 1024);
        }
        Ok(())
    }

    #[test]
    fn a_write_is_torn_at_the_sector_size_and_nowhere_else() -> io::Result<()> {
        for sector in [1, 8, 512, 4096] {
            let mut image = with_file(&vec![0; 4 * sector])?;
            image.set_sector_bytes(sector as u64)?;
            image.write("d/f", 0, &vec![1; 4 * sector])?;
            let mut tears = BTreeSet::new();
            for seed in 0..100 {
                let mut crashed = image.clone();
                crashed.power_loss(Keep::Drawn, &Draws::new(seed), "loss");
                let content = crashed.read("d/f", 0, usize::MAX)?;
                tears.extend((1..content.len()).filter(|at| content[*at] != content[at - 1]));
            }
            assert_eq!(tears, BTreeSet::from([sector, 2 * sector, 3 * sector]));
        }
        for bad in [0, 3, 2 * SECTOR_BYTES_MAX] {
            assert_eq!(Image::new().set_sector_bytes(bad).unwrap_err().kind(), ErrorKind::InvalidInput);
        }
        Ok(())
    }

    #[test]
    fn only_synced_content_and_names_are_durable() -> io::Result<()> {
        let mut image = with_file(b"old")?;
        image.write("d/f", 0, b"new")?;
        image.fail_sync("d/f")?;
        image.set_len("d/f", 4)?;
        image.sync("d/f")?;
        image.rename("d/f", "d/g")?;
        assert_eq!(image.read("d/g", 0, 9)?, b"new\0");
        assert_eq!(image.power_loss(Keep::Nothing, &Draws::new(1), "loss").entries, 1);
        assert_eq!((image.list("d")?, image.read("d/f", 0, 9)?), (vec!["f".to_string()], b"old\0".to_vec()));
        Ok(())
    }

    #[test]
    fn the_next_sync_makes_a_truncation_durable_that_a_failed_one_did_not() -> io::Result<()> {
        let mut image = with_file(b"good, torn")?;
        image.set_len("d/f", 4)?;
        image.fail_sync("d/f")?;
        let mut unsynced = image.clone();
        unsynced.power_loss(Keep::Nothing, &Draws::new(1), "loss");
        assert_eq!(unsynced.read("d/f", 0, 99)?, b"good, torn");
        image.sync("d/f")?;
        image.power_loss(Keep::Nothing, &Draws::new(1), "loss");
        assert_eq!(image.read("d/f", 0, 99)?, b"good");
        Ok(())
    }

    #[test]
    fn bad_paths_and_offsets_are_errors() -> io::Result<()> {
        let mut image = with_file(b"x")?;
        let kind = |result: io::Result<()>| result.unwrap_err().kind();
        assert_eq!(kind(image.create("d/f")), ErrorKind::AlreadyExists);
        assert_eq!(kind(image.create("../f")), ErrorKind::InvalidInput);
        assert_eq!(kind(image.sync("d")), ErrorKind::IsADirectory);
        assert_eq!(kind(image.remove_dir("d")), ErrorKind::DirectoryNotEmpty);
        assert_eq!(kind(image.write("d/f", u64::MAX, b"x")), ErrorKind::FileTooLarge);
        assert_eq!(kind(image.set_len("d/f", u64::MAX)), ErrorKind::FileTooLarge);
        assert_eq!((image.len("d/f")?, image.read("d/f", u64::MAX, usize::MAX)?), (1, Vec::new()));
        image.remove_file("d/f")?;
        assert_eq!(kind(image.write("d/f", 0, b"x")), ErrorKind::NotFound);
        Ok(())
    }
}
