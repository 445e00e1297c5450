//! Names the system calls by which a run leaves the simulation: real files, sockets, sleeps and random numbers.
//!
//! Such a call need not change the events, so a comparison of two runs can miss it. The kernel reports each one to a
//! second thread (`seccomp`), and then carries it out as usual. This is a diagnosis, not a sandbox.

#[cfg(target_os = "linux")]
mod calls;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

#[cfg(target_os = "linux")]
use crate::kernel::{Answer, Call, seccomp};

/// The distinct calls so far, in order.
static FOUND: Mutex<Vec<String>> = Mutex::new(Vec::new());
static IS_ALLOWED: AtomicBool = AtomicBool::new(false);

/// A call that a self-test makes. It changes no event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Escape {
    /// Opens a file.
    File,
    /// Creates a socket.
    Socket,
    /// Blocks the thread for a moment.
    Sleep,
    /// Asks the kernel for random bytes, bypassing the C library.
    Random,
}

impl Escape {
    /// Makes the call.
    pub fn call(self) {
        match self {
            Escape::File => drop(std::fs::File::open("/dev/null")),
            Escape::Socket => drop(std::os::unix::net::UnixDatagram::unbound()),
            Escape::Sleep => std::thread::sleep(Duration::from_millis(1)),
            Escape::Random => {
                #[cfg(target_os = "linux")]
                calls::draw_from_kernel();
            }
        }
    }
}

/// Records the calls of this thread from now on.
pub fn watch() -> io::Result<()> {
    // mimalloc asks the kernel for a seed when a thread has first used up a part of a page. That must happen before.
    drop(std::hint::black_box(Vec::from_iter((0..16_384).map(|_| Box::new([0_u8; 64])))));
    #[cfg(target_os = "linux")]
    return seccomp::listen(calls::filter(), |call| {
        record(call);
        Answer::Continue
    });
    #[cfg(not(target_os = "linux"))]
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the description of a call, if it is a new escape.
#[cfg(target_os = "linux")]
pub(crate) fn record(call: &Call) -> Option<String> {
    let call = calls::describe(call)?;
    let mut found = FOUND.lock().unwrap_or_else(PoisonError::into_inner);
    if IS_ALLOWED.load(Ordering::SeqCst) || found.contains(&call) {
        return None;
    }
    found.push(call.clone());
    Some(call)
}

/// Runs I/O of the harness itself, such as reading a scenario's data.
pub fn allowed<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_ALLOWED.swap(true, Ordering::SeqCst);
    let done = work();
    IS_ALLOWED.store(before, Ordering::SeqCst);
    done
}

/// The distinct calls so far, in order.
pub fn found() -> Vec<String> {
    FOUND.lock().unwrap_or_else(PoisonError::into_inner).clone()
}
