//! The plan of one seed: every random choice of faults and workload, made before the run, as plain data.
//!
//! A plan is printed as TOML, edited, and run again by `sim replay plan.toml`. Each choice is drawn by name, so that a
//! fault taken out of a storm leaves all others what they were. What only the run can decide (who leads, when an event
//! comes) is not here; the run puts it down as it is decided.

mod branch;
mod demands;
mod model;
pub(crate) mod slack;
mod storm;
pub mod tolerance;
mod varied;

pub use self::branch::{At, Mute};
use self::model::check_share;
pub use self::model::{Branch, Plan, PlannedFault, PlannedWorkload};
