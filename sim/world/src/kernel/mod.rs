//! Intercepts the system calls of a thread, and of the threads that it starts. It needs Linux 5.5.
//!
//! `seccomp` stops a call and hands it to a second thread. `call` reads its arguments, and `request` decodes the calls on files.

mod call;
pub(crate) mod request;
pub(crate) mod seccomp;

pub(crate) use self::call::{Answer, Call};
