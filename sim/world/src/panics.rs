//! Turns a panic into its message, and back.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

thread_local!(static IS_CAUGHT: Cell<bool> = const { Cell::new(false) });

/// Whether this thread runs the test or a world. The run hears of a panic on any other thread only through the panic hook.
pub(crate) fn is_test_thread() -> bool {
    IS_CAUGHT.get()
}

/// The result of `call`, or the message of its panic.
pub(crate) fn caught<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    IS_CAUGHT.set(true);
    catch_unwind(AssertUnwindSafe(call)).map_err(|panic| {
        let owned = || panic.downcast_ref::<String>().map(String::as_str);
        panic.downcast_ref::<&str>().copied().or_else(owned).unwrap_or("(no message)").to_string()
    })
}

/// Fails the run. It skips the panic hook, so the report names no place in this crate.
pub(crate) fn raise(message: String) -> ! {
    resume_unwind(Box::new(message))
}
