//! The elections and the stored positions of a recorded run, which `sim diff` compares, and its held pages.
//!
//! Times are microseconds of virtual time. Regions are named by id.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Chronicle {
    /// By region, and then oldest first.
    pub reigns: Vec<Reign>,
    pub positions: Vec<Positions>,
    /// Oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Held>,
}

/// A page of a fill has waited for a rule.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Held {
    pub node: u64,
    pub from_us: u64,
    pub until_us: u64,
    /// A sentence that names the fill, the row and the rule.
    pub what: String,
}

/// The time for which one node led a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reign {
    pub region: String,
    pub node: u64,
    pub term: u64,
    pub from_us: u64,
    /// When its node died, or the next one was elected.
    pub until_us: Option<u64>,
}

/// What one region of a view has stored of one feeder region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Positions {
    pub region: String,
    pub feeder: String,
    /// Which scan of the view's query reads the feeder.
    pub leg: u32,
    /// When each batch of a round was stored, and its end.
    pub stored: Vec<(u64, String)>,
    /// When a batch was turned away, and why. Batches that only overtook each other are left out.
    pub rejected: Vec<(u64, String)>,
    /// The position at the end of the run.
    pub last: String,
}
