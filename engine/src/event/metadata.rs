//! What a listener sees of a region's replicated metadata. `region::metadata` computes the checksums.

use crate::types::{LogId, RegionId, ReplicaId};

/// The metadata of a replica that has just applied an entry, or has loaded its state at that entry.
#[non_exhaustive]
pub struct Metadata<'a> {
    /// The region.
    pub region: RegionId,
    /// The replica.
    pub replica: ReplicaId,
    /// The entry.
    pub applied: LogId,
    /// The digest after the entry, as in [`Event::Applied`](super::Event::Applied).
    pub digest: u64,
    pub(crate) checksums: &'a dyn Fn() -> Checksums,
}

/// A checksum for each field. They do not depend on the encoding in a manifest, so they show a field that it omits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checksums {
    pub(crate) fields: &'static [&'static str],
    /// In the order of `fields`.
    pub(crate) values: Box<[u32]>,
}

impl Metadata<'_> {
    /// Takes time in proportion to the size of the metadata.
    pub fn checksums(&self) -> Checksums {
        (self.checksums)()
    }
}

impl Checksums {
    /// The names of the fields that differ.
    pub fn differences(&self, other: &Checksums) -> Vec<&'static str> {
        (0..self.fields.len()).filter(|at| self.values[*at] != other.values[*at]).map(|at| self.fields[at]).collect()
    }
}
