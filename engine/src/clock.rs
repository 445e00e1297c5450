//! The wall clock, from the crate `seedbed-io` in `engine/io`.

pub use seedbed_io::clock::*;
