//! The plan of one seed: every random choice of faults and workload, made before the run, as plain data.
//!
//! A plan is printed as TOML, edited, and run again by `sim replay plan.toml`. Each choice is drawn by name, so that a
//! fault taken out of a storm leaves all others what they were. What only the run can decide (who leads, when an event
//! comes) is not here; the run puts it down as it is decided.

mod branch;
pub(crate) mod deadline;
mod demands;
mod leeway;
mod model;
mod origin;
pub(crate) mod relax;
mod stored;
mod storm;
mod varied;

pub(crate) use self::branch::{At, Mute};
pub(crate) use self::leeway::Leeway;
pub use self::model::Plan;
use self::model::check_share;
pub(crate) use self::model::{Branch, PlannedFault, PlannedWorkload};
pub use self::origin::Origin;
