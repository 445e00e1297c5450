//! Which system calls of Linux leave the simulation, and their descriptions.

use libc::*;

use crate::kernel::Call;
use crate::kernel::seccomp::{ALLOW, NOTIFY, NUMBER, argument, skip_unless};

/// The calls of the allocator, of signals and of a thread's end. A descriptor is reported when it is opened.
#[rustfmt::skip]
const HARMLESS: &[c_long] = &[
    SYS_brk, SYS_mmap, SYS_mremap, SYS_munmap, SYS_mprotect, SYS_madvise, SYS_prctl, SYS_getcpu, SYS_sched_yield,
    SYS_rt_sigaction, SYS_rt_sigprocmask, SYS_rt_sigreturn, SYS_sigaltstack, SYS_gettid, SYS_tgkill,
    SYS_exit, SYS_exit_group, SYS_clock_gettime,
    SYS_read, SYS_write, SYS_pread64, SYS_pwrite64, SYS_lseek, SYS_fstat, SYS_fsync, SYS_getdents64, SYS_close,
];

/// The folders of the kernel's settings that allocators read.
const OF_ALLOCATORS: &[&str] = &["/proc/sys/vm/", "/sys/kernel/mm/", "/sys/devices/system/node/"];
/// `std` reads these when a library counts the cores. In a simulation the count is 1, whatever they hold.
const OF_CORE_COUNTS: &[&str] = &["/proc/self/cgroup", "/proc/self/mountinfo", "/sys/fs/cgroup"];

macro_rules! named {
    ($($call:ident),*) => { &[$(($call, stringify!($call))),*] };
}

/// What the calls reach, and which argument is a path. Other calls are reported by number.
type Family = (&'static str, Option<usize>, &'static [(c_long, &'static str)]);
const FAMILIES: &[Family] = &[
    (
        "a real file",
        Some(1),
        named![
            SYS_openat,
            SYS_openat2,
            SYS_statx,
            SYS_newfstatat,
            SYS_readlinkat,
            SYS_faccessat,
            SYS_mkdirat,
            SYS_unlinkat
        ],
    ),
    #[cfg(target_arch = "x86_64")]
    (
        "a real file",
        Some(0),
        named![SYS_open, SYS_creat, SYS_stat, SYS_readlink, SYS_access, SYS_mkdir, SYS_unlink, SYS_rename],
    ),
    ("a real file", None, named![SYS_getcwd]),
    (
        "a real socket",
        None,
        named![SYS_socket, SYS_socketpair, SYS_bind, SYS_listen, SYS_connect, SYS_sendto, SYS_recvfrom],
    ),
    ("a real sleep", None, named![SYS_nanosleep, SYS_clock_nanosleep, SYS_futex, SYS_ppoll]),
    ("real random numbers", None, named![SYS_getrandom]),
    ("the real process", None, named![SYS_getpid, SYS_clone, SYS_clone3, SYS_uname, SYS_sched_getaffinity]),
];

/// Stops all calls but the harmless ones.
pub(super) fn filter() -> Vec<sock_filter> {
    let mut filter = vec![NUMBER];
    filter.extend(HARMLESS.iter().flat_map(|call| [skip_unless(*call, 1), ALLOW]));
    // A futex is a lock, unless it waits with a timeout.
    let wake = c_long::from(FUTEX_WAKE | FUTEX_PRIVATE_FLAG);
    filter.extend([
        skip_unless(SYS_futex, 6),
        argument(1),
        skip_unless(wake, 1),
        ALLOW,
        argument(3),
        skip_unless(0, 1),
        ALLOW,
    ]);
    filter.push(NOTIFY);
    filter
}

/// `openat "/etc/hosts" (a real file)`. None if the path is harmless.
pub(super) fn describe(call: &Call) -> Option<String> {
    let known = FAMILIES.iter().find_map(|(what, path, calls)| {
        let (_, name) = calls.iter().find(|(number, _)| *number == call.number())?;
        Some((
            name.trim_start_matches("SYS_"),
            path.and_then(|at| Some(call.path(at)?.to_string_lossy().into_owned())),
            what,
        ))
    });
    match known {
        Some((_, Some(path), _)) if is_harmless(&path) => None,
        Some((name, Some(path), what)) => Some(format!("{name} {path:?} ({what})")),
        Some((name, None, what)) => Some(format!("{name} ({what})")),
        None => Some(format!("{} (the number of a system call)", call.number())),
    }
}

/// An empty path stands for an open descriptor.
fn is_harmless(path: &str) -> bool {
    path.is_empty() || OF_ALLOCATORS.iter().chain(OF_CORE_COUNTS).any(|start| path.starts_with(start))
}

#[expect(unsafe_code, reason = "the C library must not see the call")]
pub(super) fn draw_from_kernel() {
    let mut byte = 0_u8;
    // SAFETY: the call writes one byte.
    unsafe { syscall(SYS_getrandom, &raw mut byte, 1_usize, 0) };
}
