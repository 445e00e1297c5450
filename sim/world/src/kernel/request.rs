//! The system calls that name, resize, write or sync files, and what each one asks for.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use libc::*;

use super::call::{Call, page_bytes};
use super::seccomp::When;

/// Whether the table below has all such calls of this architecture.
pub(crate) const IS_COMPLETE: bool = cfg!(any(target_arch = "x86_64", target_arch = "aarch64"));

pub(crate) enum Request {
    Open {
        target: Target,
        flags: c_int,
    },
    /// Creates, removes or resizes a file or folder.
    Change(Target),
    Rename {
        from: Target,
        to: Target,
    },
    Write(Write),
    Sync(RawFd),
    /// `msync` of these addresses.
    SyncMemory {
        addresses: Range<u64>,
        flags: c_int,
    },
    /// `syncfs`, or `sync` if there is no descriptor.
    SyncAll(Option<RawFd>),
    /// `sync_file_range`, which flushes neither the metadata nor the disk's cache.
    WriteBack(RawFd),
    /// A feature that the disk image lacks. Without a target, it may reach any file.
    Unmodelled(&'static str, Vec<Target>),
}

pub(crate) struct Write {
    pub fd: RawFd,
    /// `None` stands for the descriptor's position.
    pub offset: Option<u64>,
    /// The flags of `pwritev2`.
    flags: c_int,
}

/// The file or folder of a call.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    Descriptor(RawFd),
    /// The argument at `position`, relative to a descriptor.
    Path {
        base: RawFd,
        position: usize,
    },
}

type Row = (c_long, When, fn(&Call) -> Option<Request>);

const CHANGING: u32 = (O_WRONLY | O_RDWR | O_CREAT | O_TRUNC) as u32;
/// The listener prints, so it must never stop another thread in the middle of a line.
const NO_STREAM: When = When::Above(0, STDERR_FILENO as u32);
/// `FS_SYNC_FL` and `FS_DIRSYNC_FL`.
const SYNC_ATTRIBUTES: u32 = 0x8 | 0x1_0000;

const CALLS: &[Row] = &[
    (SYS_openat, When::AnyBit(2, CHANGING), |call| open(at(call, 0), call.int(2))),
    (SYS_openat2, When::Always, |call| open(at(call, 0), u64::from_ne_bytes(call.bytes(2)?) as c_int)),
    (SYS_mkdirat, When::Always, |call| change(at(call, 0))),
    (SYS_mknodat, When::Always, |call| change(at(call, 0))),
    (SYS_unlinkat, When::Always, |call| change(at(call, 0))),
    (SYS_symlinkat, When::Always, |call| change(at(call, 1))),
    (SYS_truncate, When::Always, |_| change(path(0))),
    (SYS_ftruncate, When::Always, |call| change(Target::Descriptor(call.int(0)))),
    (SYS_fallocate, When::Always, |call| change(Target::Descriptor(call.int(0)))),
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    (SYS_renameat, When::Always, |call| rename(at(call, 0), at(call, 2), 0)),
    (SYS_renameat2, When::Always, |call| rename(at(call, 0), at(call, 2), call.argument(4) as c_uint)),
    (SYS_linkat, When::Always, |call| hard_link(at(call, 0), at(call, 2))),
    // A filter cannot see whether a descriptor has O_SYNC, so it stops all writes.
    (SYS_write, NO_STREAM, |call| write(call, None, 0)),
    (SYS_writev, NO_STREAM, |call| write(call, None, 0)),
    (SYS_pwrite64, NO_STREAM, |call| write(call, Some(call.argument(3)), 0)),
    (SYS_pwritev, NO_STREAM, |call| write(call, Some(call.argument(3)), 0)),
    (SYS_pwritev2, NO_STREAM, |call| write(call, Some(call.argument(3)).filter(|at| *at != u64::MAX), call.int(5))),
    (SYS_sendfile, NO_STREAM, |call| copy(call, 0, "sendfile with O_SYNC or O_DSYNC")),
    (SYS_splice, When::Always, |call| copy(call, 2, "splice with O_SYNC or O_DSYNC")),
    (SYS_copy_file_range, When::Always, |call| copy(call, 2, "copy_file_range with O_SYNC or O_DSYNC")),
    (SYS_fsync, When::Always, |call| Some(Request::Sync(call.int(0)))),
    (SYS_fdatasync, When::Always, |call| Some(Request::Sync(call.int(0)))),
    (SYS_msync, When::Always, sync_memory),
    (SYS_syncfs, When::Always, |call| Some(Request::SyncAll(Some(call.int(0))))),
    (SYS_sync, When::Always, |_| Some(Request::SyncAll(None))),
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    (SYS_sync_file_range, When::Always, |call| Some(Request::WriteBack(call.int(0)))),
    (SYS_ioctl, When::Equal(1, FS_IOC_SETFLAGS as u32), set_attributes),
    (SYS_io_uring_setup, When::Always, |_| Some(Request::Unmodelled("io_uring", Vec::new()))),
    (SYS_io_uring_enter, When::Always, |_| Some(Request::Unmodelled("io_uring", Vec::new()))),
    (SYS_io_submit, When::Always, |_| Some(Request::Unmodelled("Linux AIO (io_submit)", Vec::new()))),
];

#[cfg(target_arch = "x86_64")]
const OLDER_CALLS: &[Row] = &[
    (SYS_open, When::AnyBit(1, CHANGING), |call| open(path(0), call.int(1))),
    (SYS_creat, When::Always, |_| open(path(0), O_WRONLY | O_CREAT | O_TRUNC)),
    (SYS_mkdir, When::Always, |_| change(path(0))),
    (SYS_mknod, When::Always, |_| change(path(0))),
    (SYS_rmdir, When::Always, |_| change(path(0))),
    (SYS_unlink, When::Always, |_| change(path(0))),
    (SYS_symlink, When::Always, |_| change(path(1))),
    (SYS_rename, When::Always, |_| rename(path(0), path(1), 0)),
    (SYS_link, When::Always, |_| hard_link(path(0), path(1))),
];
#[cfg(not(target_arch = "x86_64"))]
const OLDER_CALLS: &[Row] = &[];

impl Request {
    /// The calls that a filter must stop.
    pub fn rules() -> impl Iterator<Item = (c_long, When)> {
        CALLS.iter().chain(OLDER_CALLS).map(|(number, when, _)| (*number, *when))
    }

    pub fn of(call: &Call) -> Option<Request> {
        let number = call.number();
        let (_, _, decode) = CALLS.iter().chain(OLDER_CALLS).find(|row| row.0 == number)?;
        decode(call)
    }
}

impl Write {
    /// O_SYNC includes the bit of O_DSYNC.
    pub fn is_synced(&self, call: &Call) -> bool {
        self.flags & (RWF_SYNC | RWF_DSYNC) != 0 || call.has_flag(self.fd, O_DSYNC)
    }

    /// Linux then ignores the offset.
    pub fn appends(&self, call: &Call) -> bool {
        self.flags & RWF_APPEND != 0 || (self.flags & RWF_NOAPPEND == 0 && call.has_flag(self.fd, O_APPEND))
    }
}

impl Target {
    /// The absolute path, with a canonical parent if that exists.
    pub fn resolve(self, call: &Call) -> Option<PathBuf> {
        let (base, given) = match self {
            Target::Descriptor(fd) => return call.path_of(fd),
            Target::Path { base, position } => (base, call.path(position)?),
        };
        let path = if given.is_absolute() { given } else { call.path_of(base)?.join(given) };
        let canonical = match path.parent().zip(path.file_name()) {
            Some((parent, name)) => parent.canonicalize().map(|parent| parent.join(name)),
            None => path.canonicalize(),
        };
        Some(canonical.unwrap_or(path))
    }
}

/// The path, inode and range of each file that is mapped at `addresses`, and shared.
pub(crate) fn mapped_files(addresses: &Range<u64>) -> io::Result<Vec<(PathBuf, u64, Range<u64>)>> {
    // A line is `start-end rw-s offset device inode   path`.
    let parse = |line: &[u8]| {
        let mut fields = line.splitn(6, |byte| *byte == b' ');
        let mut text = || str::from_utf8(fields.next()?).ok();
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let (start, end) = text()?.split_once('-')?;
        if !text()?.ends_with('s') {
            return None;
        }

        let start = hex(start)?;
        let offset = hex(text()?)?;
        let _device = text()?;
        let inode = text()?.parse().ok()?;
        let common = addresses.start.max(start)..addresses.end.min(hex(end)?);
        let path = PathBuf::from(OsStr::from_bytes(fields.next()?.trim_ascii_start()));
        (!common.is_empty()).then(|| (path, inode, offset + (common.start - start)..offset + (common.end - start)))
    };
    Ok(std::fs::read("/proc/self/maps")?.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

/// The descriptor at `position`, and the path that follows it.
fn at(call: &Call, position: usize) -> Target {
    Target::Path { base: call.int(position), position: position + 1 }
}

fn path(position: usize) -> Target {
    Target::Path { base: AT_FDCWD, position }
}

fn open(target: Target, flags: c_int) -> Option<Request> {
    Some(Request::Open { target, flags })
}

fn change(target: Target) -> Option<Request> {
    Some(Request::Change(target))
}

fn hard_link(from: Target, to: Target) -> Option<Request> {
    Some(Request::Unmodelled("a hard link", vec![from, to]))
}

fn rename(from: Target, to: Target, flags: c_uint) -> Option<Request> {
    Some(match flags {
        0 | RENAME_NOREPLACE => Request::Rename { from, to },
        _ => Request::Unmodelled("RENAME_EXCHANGE or RENAME_WHITEOUT", vec![from, to]),
    })
}

fn write(call: &Call, offset: Option<u64>, flags: c_int) -> Option<Request> {
    Some(Request::Write(Write { fd: call.int(0), offset, flags }))
}

/// A copy to the descriptor at `position`. It may wait for a pipe, so the listener cannot perform it.
fn copy(call: &Call, position: usize, name: &'static str) -> Option<Request> {
    let fd = call.int(position);
    call.has_flag(fd, O_DSYNC).then_some(Request::Unmodelled(name, vec![Target::Descriptor(fd)]))
}

/// The kernel refuses an address inside a page, and rounds the length up.
fn sync_memory(call: &Call) -> Option<Request> {
    let start = call.argument(0);
    let end = start.checked_add(call.argument(1))?.checked_next_multiple_of(page_bytes())?;
    start.is_multiple_of(page_bytes()).then(|| Request::SyncMemory { addresses: start..end, flags: call.int(2) })
}

fn set_attributes(call: &Call) -> Option<Request> {
    let syncs = u32::from_ne_bytes(call.bytes(2)?) & SYNC_ATTRIBUTES != 0;
    syncs.then(|| Request::Unmodelled("FS_SYNC_FL or FS_DIRSYNC_FL", vec![Target::Descriptor(call.int(0))]))
}
