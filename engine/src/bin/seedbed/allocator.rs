//! The server's allocator.

use std::ffi::{c_int, c_long};

/// Columns come and go by the thousand. The system's allocator took a tenth of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc's `mi_option_purge_delay`. Its Rust bindings have no name for this option.
const PURGE_DELAY: c_int = 15;

/// Freed memory returns to the system after this time. A fill frees hundreds of MiB within mimalloc's default of one
/// second, in sizes that it cannot reuse.
const PURGE_DELAY_MS: c_long = 100;

#[expect(unsafe_code, reason = "these are mimalloc's signatures, and it checks the number of an option")]
unsafe extern "C" {
    safe fn mi_option_set_default(option: c_int, value: c_long);
    #[cfg(test)]
    safe fn mi_option_get(option: c_int) -> c_long;
}

/// Sets the defaults. Call it before a second thread starts. `MIMALLOC_PURGE_DELAY` still overrides the delay.
pub fn configure() {
    mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The options beside it have other defaults, so this fails if a release of mimalloc renumbers them.
    #[test]
    fn the_option_is_the_delay_of_one_second() {
        assert_eq!(mi_option_get(PURGE_DELAY), 1_000, "unset MIMALLOC_PURGE_DELAY");
        configure();
        assert_eq!(mi_option_get(PURGE_DELAY), PURGE_DELAY_MS);
    }
}
