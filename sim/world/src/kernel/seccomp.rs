//! Filters and listeners of seccomp's user notifications. A thread can have only one listener, and cannot remove it.
//!
//! The crate `seccompiler` cannot ask for notifications, and `libseccomp` needs a C library.
#![expect(unsafe_code, reason = "seccomp has no safe interface")]

use std::io;
use std::mem::offset_of;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use libc::*;

use super::{Answer, Call};

pub(crate) const NUMBER: sock_filter = load(offset_of!(seccomp_data, nr));
pub(crate) const ALLOW: sock_filter = op(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0);
pub(crate) const NOTIFY: sock_filter = op(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF, 0);

/// `SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP`: the listener runs on the core of the stopped thread.
const SYNC_WAKE_UP: c_ulong = 1;

/// A condition on the argument at a position.
#[derive(Clone, Copy)]
pub(crate) enum When {
    Always,
    AnyBit(usize, u32),
    Above(usize, u32),
    Equal(usize, u32),
}

/// A filter that stops only these calls.
pub(crate) fn filter(rules: impl IntoIterator<Item = (c_long, When)>) -> Vec<sock_filter> {
    let mut filter = vec![NUMBER];
    for (number, when) in rules {
        let (position, test, value) = match when {
            When::Always => (0, BPF_JGE, 0),
            When::AnyBit(position, bits) => (position, BPF_JSET, bits),
            When::Above(position, value) => (position, BPF_JGT, value),
            When::Equal(position, value) => (position, BPF_JEQ, value),
        };
        filter.extend([
            skip_unless(number, 4),
            argument(position),
            op(BPF_JMP | test | BPF_K, value, 1),
            NOTIFY,
            ALLOW,
        ]);
    }
    filter.push(ALLOW);
    filter
}

/// Has a second thread answer each call that `stopped` selects. The calling thread waits meanwhile.
pub(crate) fn listen(
    stopped: Vec<sock_filter>,
    answer: impl FnMut(&Call) -> Answer + Send + 'static,
) -> io::Result<()> {
    // Linux 5.0 to 5.4 has listeners, but cannot continue a call. A filter cannot be removed, so another thread tries it.
    let trial = std::thread::Builder::new().spawn(|| {
        install(filter([(SYS_getpid, When::Always)]), |_| Answer::Continue)?;
        // SAFETY: the call has no argument.
        if unsafe { syscall(SYS_getpid) } < 0 {
            return Err(io::Error::other("the kernel cannot continue a reported call, which needs Linux 5.5"));
        }
        Ok(())
    })?;
    trial.join().map_err(|_| io::Error::other("the trial of the filter panicked"))??;
    install(stopped, answer)
}

fn install(mut filter: Vec<sock_filter>, answer: impl FnMut(&Call) -> Answer + Send + 'static) -> io::Result<()> {
    // The second thread comes first, or it would inherit the filter.
    let (send, listener) = std::sync::mpsc::channel();
    std::thread::Builder::new().spawn(move || listener.recv().map(|listener| serve(&listener, answer)))?;

    nix::sys::prctl::set_no_new_privs()?;
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    // SAFETY: `program` and `filter` outlive the call, which copies them.
    let set = |flags: c_ulong| unsafe { syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &raw const program) };

    // A signal must not restart a call that the listener has performed. The flag for that needs Linux 5.19.
    let mut listener = set(SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV);
    if listener < 0 {
        listener = set(SECCOMP_FILTER_FLAG_NEW_LISTENER);
    }
    if listener < 0 {
        let err = io::Error::last_os_error();
        if err.raw_os_error() != Some(EBUSY) {
            return Err(err);
        }
        let cause =
            "this process already has a listener, as under WSL2 with `networkingMode=mirrored` and in some containers";
        return Err(io::Error::new(err.kind(), format!("EBUSY: {cause}")));
    }
    // SAFETY: the call has returned a new descriptor.
    send.send(unsafe { OwnedFd::from_raw_fd(listener as RawFd) }).map_err(io::Error::other)
}

const fn op(code: u32, k: u32, jf: u8) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf, k }
}

const fn load(offset: usize) -> sock_filter {
    op(BPF_LD | BPF_W | BPF_ABS, offset as u32, 0)
}

pub(crate) fn argument(number: usize) -> sock_filter {
    load(offset_of!(seccomp_data, args) + 8 * number)
}

pub(crate) fn skip_unless(value: c_long, skipped: u8) -> sock_filter {
    op(BPF_JMP | BPF_JEQ | BPF_K, value as u32, skipped)
}

/// Returns when the watched thread has ended, or the kernel refuses. Its calls then fail with ENOSYS, and do not hang.
fn serve(listener: &OwnedFd, mut answer: impl FnMut(&Call) -> Answer) {
    // SAFETY: the request takes no pointer. It fails before Linux 6.6, which only costs time.
    unsafe { ioctl(listener.as_raw_fd(), SECCOMP_IOCTL_NOTIF_SET_FLAGS, SYNC_WAKE_UP) };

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

        let mut response = seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
        match answer(&Call(call)) {
            Answer::Continue => response.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
            Answer::Return(Ok(value)) => response.val = value.cast_signed(),
            Answer::Return(Err(err)) => response.error = -err.raw_os_error().unwrap_or(EIO),
        }
        // SAFETY: the request reads one `seccomp_notif_resp`.
        while unsafe { ioctl(listener.as_raw_fd(), SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) } < 0 {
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
