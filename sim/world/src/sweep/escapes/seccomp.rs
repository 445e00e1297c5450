//! Reports a thread's system calls with seccomp's user notifications. It needs Linux 5.5.
//!
//! The crate `seccompiler` cannot ask for notifications, and `libseccomp` needs a C library.
#![expect(unsafe_code, reason = "seccomp has no safe interface")]

use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

use libc::*;

use super::Scope;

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
        named![SYS_openat, SYS_statx, SYS_newfstatat, SYS_readlinkat, SYS_faccessat, SYS_mkdirat, SYS_unlinkat],
    ),
    #[cfg(target_arch = "x86_64")]
    ("a real file", Some(0), named![SYS_open, SYS_stat, SYS_readlink, SYS_access, SYS_mkdir, SYS_unlink, SYS_rename]),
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

/// Gives `report` a description of each call of this thread in `scope`. The thread waits meanwhile.
pub(super) fn watch(scope: Scope, report: fn(String)) -> io::Result<()> {
    // Linux 5.0 to 5.4 has listeners, but cannot continue a call. A filter cannot be removed, so another thread tries it.
    let trial = std::thread::Builder::new().spawn(|| {
        listen(Scope::All, drop)?;
        // SAFETY: the call has no argument.
        if unsafe { syscall(SYS_getpid) } < 0 {
            return Err(io::Error::other("the kernel cannot continue a reported call, which needs Linux 5.5"));
        }
        Ok(())
    })?;
    trial.join().map_err(|_| io::Error::other("the trial of the filter panicked"))??;
    listen(scope, report)
}

fn listen(scope: Scope, report: fn(String)) -> io::Result<()> {
    // The second thread comes first, or it would inherit the filter.
    let (send, listener) = std::sync::mpsc::channel();
    std::thread::Builder::new().spawn(move || listener.recv().map(|listener| serve(&listener, scope, report)))?;

    nix::sys::prctl::set_no_new_privs()?;
    let mut filter = if scope == Scope::All { filter_of_all() } else { filter_of_writes() };
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: `program` and `filter` outlive the call, which copies them.
    let listener =
        unsafe { syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &raw const program) };
    if listener < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has returned a new descriptor.
    send.send(unsafe { OwnedFd::from_raw_fd(listener as RawFd) }).map_err(io::Error::other)
}

fn op(code: u32, k: u32, jf: u8) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf, k }
}

fn load(offset: usize) -> sock_filter {
    op(BPF_LD | BPF_W | BPF_ABS, offset as u32, 0)
}

fn argument(number: usize) -> sock_filter {
    load(offset_of!(seccomp_data, args) + 8 * number)
}

fn skip_unless(value: c_long, skipped: u8) -> sock_filter {
    op(BPF_JMP | BPF_JEQ | BPF_K, value as u32, skipped)
}

fn filter_of_writes() -> Vec<sock_filter> {
    let allow = op(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0);
    let notify = op(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF, 0);
    let skip_unless_writable = op(BPF_JMP | BPF_JSET | BPF_K, (O_WRONLY | O_RDWR) as u32, 1);
    let open = |call, flags| [skip_unless(call, 4), argument(flags), skip_unless_writable, notify, allow];

    let mut filter = vec![load(offset_of!(seccomp_data, nr))];
    filter.extend(open(SYS_openat, 2));
    #[cfg(target_arch = "x86_64")]
    filter.extend(open(SYS_open, 1));
    filter.extend([skip_unless(SYS_bind, 1), notify, skip_unless(SYS_connect, 1), notify, allow]);
    filter
}

fn filter_of_all() -> Vec<sock_filter> {
    let allow = op(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0);

    let mut filter = vec![load(offset_of!(seccomp_data, nr))];
    filter.extend(HARMLESS.iter().flat_map(|call| [skip_unless(*call, 1), allow]));
    // A futex is a lock, unless it waits with a timeout.
    let wake = c_long::from(FUTEX_WAKE | FUTEX_PRIVATE_FLAG);
    filter.extend([
        skip_unless(SYS_futex, 6),
        argument(1),
        skip_unless(wake, 1),
        allow,
        argument(3),
        skip_unless(0, 1),
        allow,
    ]);
    filter.push(op(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF, 0));
    filter
}

/// Returns when the watched thread has ended, or the kernel refuses. Its calls then fail with ENOSYS, and do not hang.
fn serve(listener: &OwnedFd, scope: Scope, report: fn(String)) {
    while has_call(listener) {
        let data = seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
        let mut call = seccomp_notif { id: 0, pid: 0, flags: 0, data };
        // SAFETY: the request writes one `seccomp_notif`.
        if unsafe { ioctl(listener.as_raw_fd(), SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } < 0 {
            if was_interrupted() {
                continue;
            }
            return;
        }
        // A child process inherits the filter, such as the Cargo that insta starts.
        let is_child = scope == Scope::Writes && !Path::new(&format!("/proc/self/task/{}", call.pid)).exists();
        if !is_child && let Some(described) = describe(&call.data) {
            report(described);
        }
        let mut answer =
            seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 };
        // SAFETY: the request reads one `seccomp_notif_resp`.
        while unsafe { ioctl(listener.as_raw_fd(), SECCOMP_IOCTL_NOTIF_SEND, &raw mut answer) } < 0 {
            match io::Error::last_os_error().raw_os_error() {
                Some(EINTR) => {}
                Some(ENOENT) => break,
                _ => return,
            }
        }
    }
}

/// Waits for a call. Returns false when the watched thread has ended.
fn has_call(listener: &OwnedFd) -> bool {
    let mut waited = pollfd { fd: listener.as_raw_fd(), events: POLLIN, revents: 0 };
    // SAFETY: the call writes one `pollfd`.
    while unsafe { poll(&raw mut waited, 1, -1) } < 0 && was_interrupted() {}
    waited.revents & POLLHUP == 0
}

/// Whether a signal has interrupted this thread's last call (EINTR), or that of the watched thread (ENOENT).
fn was_interrupted() -> bool {
    matches!(io::Error::last_os_error().raw_os_error(), Some(EINTR | ENOENT))
}

/// `openat "/etc/hosts" (a real file)`. None if the path is harmless.
fn describe(call: &seccomp_data) -> Option<String> {
    let known = FAMILIES.iter().find_map(|(what, path, calls)| {
        let (_, name) = calls.iter().find(|(number, _)| *number == c_long::from(call.nr))?;
        Some((name.trim_start_matches("SYS_"), path.and_then(|at| text_at(call.args[at])), what))
    });
    match known {
        Some((_, Some(path), _)) if is_harmless(&path) => None,
        Some((name, Some(path), what)) => Some(format!("{name} {path:?} ({what})")),
        Some((name, None, what)) => Some(format!("{name} ({what})")),
        None => Some(format!("{} (the number of a system call)", call.nr)),
    }
}

/// An empty path stands for an open descriptor.
fn is_harmless(path: &str) -> bool {
    path.is_empty() || OF_ALLOCATORS.iter().chain(OF_CORE_COUNTS).any(|start| path.starts_with(start))
}

/// The C string at an address of this process. The address may be invalid.
fn text_at(address: u64) -> Option<String> {
    let mut bytes = [0; PATH_MAX as usize];
    let read = File::open("/proc/self/mem").ok()?.read_at(&mut bytes, address).ok()?;
    Some(String::from_utf8_lossy(bytes[..read].split(|byte| *byte == 0).next()?).into_owned())
}

pub(super) fn draw_from_kernel() {
    let mut byte = 0_u8;
    // SAFETY: the call writes one byte.
    unsafe { syscall(SYS_getrandom, &raw mut byte, 1_usize, 0) };
}
