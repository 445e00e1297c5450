//! A system call that waits for its answer. The listener shares the memory and the descriptors of the calling thread.
#![expect(unsafe_code, reason = "these calls take another thread's raw arguments")]

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use libc::{c_int, c_long};

/// An address may be invalid. Through this file, that is an error and not a signal.
const MEMORY: &str = "/proc/self/mem";

pub(crate) struct Call(pub(super) libc::seccomp_notif);

pub(crate) enum Answer {
    /// The kernel runs the call as usual.
    Continue,
    /// The kernel skips the call, and returns this result.
    Return(io::Result<u64>),
}

impl Call {
    pub fn number(&self) -> c_long {
        c_long::from(self.0.data.nr)
    }

    pub fn thread(&self) -> libc::pid_t {
        self.0.pid.cast_signed()
    }

    pub fn argument(&self, position: usize) -> u64 {
        self.0.data.args[position]
    }

    /// An argument that is a descriptor or a set of flags.
    pub fn int(&self, position: usize) -> c_int {
        self.argument(position) as c_int
    }

    /// A child process inherits the filter, such as the Cargo that insta starts. It shares no memory with the listener.
    pub fn is_from_child(&self) -> bool {
        // SAFETY: signal 0 only checks that this process has the thread.
        unsafe { libc::syscall(libc::SYS_tgkill, std::process::id(), self.thread(), 0) < 0 }
    }

    /// The C string that an argument points to.
    pub fn path(&self, position: usize) -> Option<PathBuf> {
        let mut bytes = [0; libc::PATH_MAX as usize];
        let read = File::open(MEMORY).ok()?.read_at(&mut bytes, self.argument(position)).ok()?;
        Some(OsStr::from_bytes(bytes[..read].split(|byte| *byte == 0).next()?).into())
    }

    /// The bytes that an argument points to.
    pub fn bytes<const N: usize>(&self, position: usize) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        File::open(MEMORY).ok()?.read_exact_at(&mut bytes, self.argument(position)).ok()?;
        Some(bytes)
    }

    /// Fills the buffer that an argument points to.
    pub fn fill(&self, position: usize, bytes: &[u8]) -> io::Result<()> {
        File::options().write(true).open(MEMORY)?.write_all_at(bytes, self.argument(position))
    }

    /// The current path of one of the caller's descriptors.
    pub fn path_of(&self, fd: RawFd) -> Option<PathBuf> {
        let link = if fd == libc::AT_FDCWD { "cwd".to_string() } else { format!("fd/{fd}") };
        fs::read_link(format!("/proc/{}/{link}", self.thread())).ok()
    }

    /// It also finds a file that has no name any more.
    pub fn metadata_of(&self, fd: RawFd) -> io::Result<fs::Metadata> {
        fs::metadata(format!("/proc/{}/fd/{fd}", self.thread()))
    }

    /// Whether a descriptor was opened with `flag`.
    pub fn has_flag(&self, fd: RawFd, flag: c_int) -> bool {
        // SAFETY: the call takes no pointer.
        let flags = unsafe { libc::fcntl(fd, libc::F_GETFL) };
        flags >= 0 && flags & flag != 0
    }

    pub fn position_of(&self, fd: RawFd) -> io::Result<u64> {
        // SAFETY: the call takes no pointer.
        u64::try_from(unsafe { libc::lseek(fd, 0, libc::SEEK_CUR) }).map_err(|_| io::Error::last_os_error())
    }

    /// Runs the call on the listener's thread, which can then see its effect. The answer must be a [`Answer::Return`].
    pub fn perform(&self) -> io::Result<u64> {
        assert!(!self.is_from_child(), "the arguments belong to another process");
        let [a, b, c, d, e, f] = self.0.data.args.map(|argument| argument as usize);
        // SAFETY: a thread of this process has made the same call, and waits for its result.
        u64::try_from(unsafe { libc::syscall(self.number(), a, b, c, d, e, f) }).map_err(|_| io::Error::last_os_error())
    }
}

pub(crate) fn page_bytes() -> u64 {
    // SAFETY: the call takes no pointer.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as u64 }
}
