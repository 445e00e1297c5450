//! Turns a panic into its message, and back.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// The result of `call`, or the message of its panic.
pub(crate) fn caught<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|panic| {
        let owned = || panic.downcast_ref::<String>().map(String::as_str);
        panic.downcast_ref::<&str>().copied().or_else(owned).unwrap_or("(no message)").to_string()
    })
}

/// Fails the run. It skips the panic hook, so the report names no place in this crate.
pub(crate) fn raise(message: String) -> ! {
    resume_unwind(Box::new(message))
}
