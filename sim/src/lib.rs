//! The deterministic simulator. It runs a whole cluster in one thread on a simulated network, disk and clock. The seed
//! decides everything that happens.
//!
//! [`test::Simulation`] runs a scenario from a `#[test]`, with all oracles and the test's own invariants:
//!
//! ```standalone_crate
//! use sim::test::{Event, Simulation};
//!
//! const SCENARIO: &str = r#"# A leader crashes halfway through a fill.
//! sql = """CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3), (4), (5), (6), (7), (8);
//! CREATE MATERIALIZED VIEW v AS SELECT sum(k) AS total FROM t"""
//! on = [{ fill = "v", progress = "50%", do.crash = "leader of it" }]"#;
//!
//! let mut resumes = 0;
//! let test = Simulation::text(SCENARIO).seeds([1]).invariant("the fill resumes", move |moment| {
//!     if let Some(Event::FillResumed { .. }) = moment.event() {
//!         resumes += 1;
//!     }
//!     assert!(!moment.is_end() || resumes > 0, "it never resumed");
//! });
//! test.run(|run| assert_eq!(run.rows().split_whitespace().last(), Some("36")));
//! ```
//!
//! `sim help rust` prints the page on such tests, with the manifest that another workspace needs. To test a store or a
//! service of your own, use the crate `seedbed_world`.
//!
//! # The path of one seed
//!
//! ```text
//!  scenario + seed --> plan --> actors: steps, workloads, faults, probes, endings
//!                                 |  SQL and faults       |  replies         ^
//!                                 v                       |  and scans       |  a rule fires
//!    cluster: the server's nodes, on a simulated          |                  |
//!    disk, network, clock and broker                      |                  |
//!                                 |  events               |                  |
//!                                 v                       v                  |
//!    +---------------------------------- hub --------------------------------+---+
//!    | fingerprint --> model --> records --> oracles --> claims and rules        |
//!    +-----------------------------|------------|--------------|-----------------+
//!                                  v            v              v
//!                    snapshots, timeline       account of checks --> outcome
//! ```
//!
//! 1. `Scenario::of_file` in `scenario/file.rs` decodes the TOML file, or reports the line and column of each mistake.
//! 2. `Plan::resolve` in `plan/model.rs` draws the seed's faults and workload. The plan is plain data.
//! 3. `run_cases` in `sweep/batch.rs` gives the plan to a worker process (`sweep::process`). Each seed has its own process.
//! 4. `sweep::worker::main` calls `run::simulate_plan` on a fresh thread. The run starts a `run::cluster` of unchanged
//!    nodes on a simulated `disk`, `net` and `clock`, with clients and faults. Its `facts` say what
//!    happened, its `oracle`s check that, and its `record`s keep what the report needs.
//! 5. The worker returns a `Report` (`outcome/report.rs`). `sweep::judge` compares it with the reviewed snapshots.
//! 6. A failing seed runs again with all events recorded, and is kept in a run directory (`report::directory`).
//! 7. `report` writes the failure screen, the timeline, JSON, JUnit and GitHub's annotations.
#![warn(missing_docs, unreachable_pub)]

/// For the harness and its tests. A tenth of a simulation's time went into the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

mod archive;
mod cli;
mod disk;
mod facts;
#[doc(hidden)]
pub mod internal;
mod net;
mod oracle;
mod outcome;
mod plan;
mod record;
mod reduce;
mod report;
mod run;
mod scenario;
mod search;
mod statement;
mod sweep;
pub mod test;
mod text;

use seedbed_world::{clock, determinism, draw, hash, trace};
