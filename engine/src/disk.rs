//! Files, from the crate `seedbed-io` in `engine/io`, and an in-memory disk for unit tests.

pub use seedbed_io::disk::*;

#[cfg(test)]
pub(crate) mod memory;
