//! The working form of a run's inputs.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::plan::model::Plan;
use crate::scenario::period::Period;

/// The inputs of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    /// The plan to run.
    pub plan: Plan,
    /// The folder of the plan's data files. Its path does not affect the run.
    pub directory: PathBuf,
    /// Stops after this millisecond of virtual time. The events are an exact prefix of those of the whole run.
    pub until: Option<Period>,
    /// The folder that receives the nodes' files at the end.
    pub disks: Option<PathBuf>,
}
