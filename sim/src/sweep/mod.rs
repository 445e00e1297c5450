//! A sweep: many runs, each in a worker process. It chooses the seeds, starts the workers and checks their reports.
//!
//! | step | modules |
//! |---|---|
//! | Find the scenarios, and choose their seeds | [`project`], `reviewed`, [`seeds`] |
//! | Give each seed to a thread | [`batch`], [`pool`] |
//! | Run it in a process | [`process`] in the runner, [`worker`] in the child, [`log`] |
//! | Or run it in another way | `mode`, `real`, `upgrade`, `forks` |
//! | Check its report | [`judge`], `slow`, `costs`, `lines` |
//! | Keep a failure | [`case`], `inputs`, `failed` |
//! | Maintain the snapshot files | [`update`], `orphans` |

pub(crate) mod batch;
pub(crate) mod case;
pub(crate) mod costs;
pub(crate) mod failed;
pub(crate) mod forks;
pub(crate) mod inputs;
pub(crate) mod judge;
mod lines;
pub(crate) mod log;
pub(crate) mod mode;
mod model;
pub(crate) mod orphans;
pub(crate) mod process;
pub(crate) mod project;
mod reading;
pub(crate) mod real;
pub(crate) mod slow;
pub(crate) mod update;
pub(crate) mod upgrade;
pub(crate) mod worker;

pub(crate) use model::{Case, Sweep};
pub use model::{Job, Work};
pub use seedbed_world::sweep::pool;
pub(crate) use seedbed_world::sweep::seeds;
