//! What a region remembers of the input that it has taken in. A backup saves it with the rows, and a restore puts it
//! back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::load::FileProgress;
use super::source::{Offsets, Track};

/// The start of the name of a backup's pin. While a region has such a pin, it can report its [`Intake`] at a recent
/// sequence.
pub const BACKUP_PIN: &str = "backup_";

/// The messages and the files that a region's rows came from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intake {
    /// How far a source is with its topic.
    pub offsets: Offsets,
    /// By partition.
    pub tracks: BTreeMap<u32, Track>,
    /// The oldest first.
    pub files: Vec<KnownFile>,
}

/// A file that a region has ingested, whole or in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownFile {
    /// The name that identifies it.
    pub name: String,
    /// What the region has of it.
    pub progress: FileProgress,
    /// The rows of its last write to the region.
    pub rows: u64,
}
