//! The released API: the frozen twins of the working types, their conversions, and the functions that take them.
//!
//! Each released path is a `pub use` of an item here. Nothing else imports this module, and `clippy.toml` refuses its
//! types elsewhere. A conversion to a twin drops what the twin cannot hold. So each reader of a file converts back, and
//! refuses the file if anything was lost.
#![allow(clippy::disallowed_types, reason = "this module defines them")]

pub(crate) mod explore;
pub(crate) mod fault;
pub(crate) mod fuzz;
pub(crate) mod hunt;
pub(crate) mod message;
mod oracle;
pub(crate) mod plan;
pub(crate) mod reduce;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod scenario;
pub(crate) mod sweep;
pub mod written;

/// The working types that have a twin of the same name.
mod working {
    pub(super) use crate::hunt::model::News;
    pub(super) use crate::plan::model::{Branch, Plan, PlannedFault, PlannedWorkload};
    pub(super) use crate::reduce::model::Kept;
    pub(super) use crate::run::model::Setup;
    pub(super) use crate::scenario::fault::model::Fault;
    pub(super) use crate::scenario::fault::network::{FrameKind, MessageFault};
    pub(super) use crate::scenario::fault::storm::StormKind;
    pub(super) use crate::scenario::model::{
        Action, Cluster, DrawnRule, Rule, Scenario, Step, Storm, Workload, WorkloadKind,
    };
    pub(super) use crate::scenario::trigger::{Sending, Trigger};
    pub(super) use crate::sweep::model::{Case, Job, Sweep, Work};
}

/// As `==`, but a NaN in a step equals itself.
fn is_same<T: PartialEq + std::fmt::Debug>(one: &T, other: &T) -> bool {
    one == other || format!("{one:?}") == format!("{other:?}")
}
