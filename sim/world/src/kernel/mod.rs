//! Intercepts the system calls of a thread, and of the threads that it starts. It needs Linux 5.5.
//!
//! `seccomp` stops a call and hands it to a second thread. `call` reads its arguments, and `request` decodes the calls on files.

mod call;
pub(crate) mod request;
pub(crate) mod seccomp;

use std::collections::BTreeSet;

pub(crate) use self::call::{Answer, Call};

/// The ids of the threads of this process.
pub(crate) fn threads() -> BTreeSet<libc::pid_t> {
    let entries = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}
