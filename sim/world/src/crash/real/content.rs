//! Copies content between a real file and a simulated one. Both directions skip holes, because stores preallocate large files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::{fs, io};

use nix::errno::Errno;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::unistd::{Whence, lseek};

use super::unreadable;
use crate::crash::File;
use crate::image::SECTOR_BYTES_MAX;

/// The bytes of one read. Each size of a block divides it.
const WINDOW_BYTES: u64 = SECTOR_BYTES_MAX;

pub(super) struct RealFile(fs::File);

impl RealFile {
    pub fn open(path: &Path) -> io::Result<RealFile> {
        let file = fs::File::open(path).map_err(|err| unreadable(path, &err))?;
        // Reading ahead would make preallocated space count as data. It is only advice, and some file systems refuse it.
        _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
        Ok(RealFile(file))
    }

    /// Creates a file with the content of `simulated`.
    pub fn copy(simulated: &File, path: &Path) -> io::Result<RealFile> {
        let file = fs::File::create_new(path)?;
        let mut len = 0;
        for Range { start, end } in simulated.extents() {
            file.write_all_at(&simulated.read_up_to((end - start) as usize, start)?, start)?;
            len = end;
        }
        if len < simulated.size()? {
            file.set_len(simulated.size()?)?;
        }
        RealFile::open(path)
    }

    pub fn inode(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.ino())
    }

    pub fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// The bytes of `range`, or fewer if the file ends first.
    pub fn read(&self, range: &Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; range.end.min(self.len()?).saturating_sub(range.start) as usize];
        self.0.read_exact_at(&mut bytes, range.start)?;
        Ok(bytes)
    }

    /// Writes each block that differs to `simulated`, and gives it this file's length.
    pub fn compare(&self, simulated: &File, block_bytes: u64) -> io::Result<()> {
        let len = self.len()?;
        if len < simulated.size()? {
            simulated.set_len(len)?;
        }

        // The simulated extents count too, because the store may have punched a hole.
        let mut windows = BTreeSet::new();
        for extent in self.extents(len)?.into_iter().chain(simulated.extents()) {
            windows.extend(extent.start / WINDOW_BYTES..extent.end.div_ceil(WINDOW_BYTES));
        }

        for start in windows.into_iter().map(|window| window * WINDOW_BYTES) {
            let new = self.read(&(start..len.min(start + WINDOW_BYTES)))?;
            let mut old = vec![0; new.len()];
            simulated.read_at(&mut old, start)?;
            if old == new {
                continue;
            }
            let blocks = old.chunks(block_bytes as usize).zip(new.chunks(block_bytes as usize));
            for (number, (old, new)) in (0..).zip(blocks) {
                if old != new {
                    simulated.write_all_at(new, start + number * block_bytes)?;
                }
            }
        }

        if simulated.size()? < len {
            simulated.set_len(len)?;
        }
        Ok(())
    }

    /// The ranges that are not holes, in the first `len` bytes.
    fn extents(&self, len: u64) -> io::Result<Vec<Range<u64>>> {
        let seek = |from: u64, whence: Whence| match lseek(&self.0, from as libc::off_t, whence) {
            Err(Errno::ENXIO) => Ok(len),
            found => found.map(|offset| len.min(offset as u64)),
        };
        let mut extents = Vec::new();
        let mut start = seek(0, Whence::SeekData)?;
        while start < len {
            let end = seek(start, Whence::SeekHole)?;
            extents.push(start..end);
            start = seek(end, Whence::SeekData)?;
        }
        Ok(extents)
    }
}
