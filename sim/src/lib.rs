//! The deterministic simulator. It runs a whole cluster in one thread on a simulated network, disk and clock. The seed
//! decides everything that happens.
//!
//! The path of one seed:
//!
//! 1. `Scenario::of_file` in `scenario/file.rs` decodes the TOML file, or reports the line and column of each mistake.
//! 2. `Plan::resolve` in `plan/model.rs` draws the seed's faults and workload. The plan is plain data.
//! 3. `run_cases` in `sweep/batch.rs` gives the plan to a worker process ([`sweep::process`]). Each seed has its own process.
//! 4. [`sweep::worker::main`] calls `run::simulate_plan` on a fresh thread. The run starts a [`run::cluster`] of unchanged
//!    nodes on a simulated [`disk`], [`net`] and [`clock`], with clients and faults. Its `facts` say what
//!    happened, its [`oracle`]s check that, and its `record`s keep what the report needs.
//! 5. The worker returns a `FullReport` (`outcome/full.rs`). [`sweep::judge`] compares it with the reviewed snapshots.
//! 6. A failing seed runs again with all events recorded, and is kept in a run directory ([`report::directory`]).
//! 7. [`report`] writes the failure screen, the timeline, JSON, JUnit and GitHub's annotations.
//!
//! [`test::Simulation`] runs a scenario from a `#[test]`.
#![warn(missing_docs)]

/// For the harness and its tests. A tenth of a simulation's time went into the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub mod archive;
mod bits;
pub mod cli;
mod compat;
pub mod disk;
pub mod explore;
mod facts;
pub mod fuzz;
pub mod hunt;
pub mod net;
pub mod oracle;
pub mod outcome;
pub mod plan;
mod record;
pub mod reduce;
pub mod report;
pub mod run;
pub mod scenario;
mod statement;
pub mod sweep;
pub mod test;
pub mod text;

pub use seedbed_world::{clock, determinism, draw, hash, trace};

// Former paths.
#[doc(hidden)]
pub use {run::cluster, sweep as runner, sweep::worker};
