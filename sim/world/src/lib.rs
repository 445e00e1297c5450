#![doc = include_str!("../README.md")]
#![warn(missing_docs)]

// These need no runtime.
pub mod draw;
pub mod hash;
pub mod image;
#[cfg(unix)]
mod panics;
pub mod trace;

// These start processes, and need no runtime either.
#[cfg(unix)]
pub mod crash;
#[cfg(target_os = "linux")]
mod kernel;
#[cfg(unix)]
mod runner;
#[cfg(unix)]
pub mod sweep;

// These run on madsim.
#[cfg(madsim)]
pub mod clock;
#[cfg(madsim)]
pub mod cluster;
#[cfg(madsim)]
pub mod determinism;
#[cfg(madsim)]
pub mod disk;
#[cfg(madsim)]
mod machine;
#[cfg(madsim)]
pub mod net;
#[cfg(madsim)]
mod world;

#[cfg(unix)]
#[doc(hidden)]
pub use runner::Host;
#[cfg(unix)]
pub use runner::{Case, Check, Failed, Passed, check};
#[cfg(madsim)]
pub use {
    machine::{Io, Machine},
    seedbed_io as io,
    world::{Run, RunOptions, World, run},
};
