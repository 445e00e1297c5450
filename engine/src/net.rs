//! Byte streams between nodes, from the crate `seedbed-io` in `engine/io`.

pub use seedbed_io::net::*;
