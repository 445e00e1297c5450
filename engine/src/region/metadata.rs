//! Checksums of a region's replicated metadata, by field. A listener compares replicas and manifests with them.

use serde::Serialize;

use super::side::{Sections, Side};
use crate::error::Result;
use crate::types::{LogId, RegionId, ReplicaId};

/// The metadata of a replica that has just applied an entry.
#[derive(Debug)]
#[non_exhaustive]
pub struct Metadata<'a> {
    /// The region.
    pub region: RegionId,
    /// The replica.
    pub replica: ReplicaId,
    /// The entry.
    pub applied: LogId,
    /// The fields that are public.
    pub side: &'a Side,
    pub(super) sections: &'a Sections,
}

/// A checksum for each field. They do not depend on the encoding in a manifest, so they show a field that it omits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checksums([u32; FIELDS.len()]);

/// A new field does not compile until it is named here.
macro_rules! fields {
    (Side { $($old:ident),* $(,)? } Sections { $($new:ident),* $(,)? }) => {
        const FIELDS: &[&str] = &[$(stringify!($old),)* $(stringify!($new),)*];

        fn checksums(Side { $($old),* }: &Side, Sections { $($new),* }: &Sections) -> Checksums {
            let mut buffer = Vec::with_capacity(1_024);
            Checksums([$(checksum($old, &mut buffer),)* $(checksum($new, &mut buffer),)*])
        }
    };
}

fields! {
    Side {
        applied, membership, sequence, digest, sessions, ingested, procedure, ranges, appends_after, pins, legs, ended,
        filled, indexes, source,
    }
    Sections { tracks, view, gate }
}

impl Metadata<'_> {
    /// Takes time in proportion to the size of the metadata.
    pub fn checksums(&self) -> Checksums {
        checksums(self.side, self.sections)
    }
}

impl Checksums {
    /// The checksums of the metadata that a manifest stores as `bytes`.
    pub fn of_stored(bytes: &[u8]) -> Result<Checksums> {
        Side::decode_with_sections(bytes).map(|(side, sections)| checksums(&side, &sections))
    }

    /// The names of the fields that differ.
    pub fn differences(&self, other: &Checksums) -> Vec<&'static str> {
        (0..FIELDS.len()).filter(|at| self.0[*at] != other.0[*at]).map(|at| FIELDS[at]).collect()
    }
}

fn checksum(field: &impl Serialize, buffer: &mut Vec<u8>) -> u32 {
    buffer.clear();
    postcard::to_io(field, &mut *buffer).expect("the replicated metadata has an encoding");
    crc32fast::hash(buffer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_that_a_manifest_lacks_is_named() {
        let side = Side { digest: 7, ..Side::default() };
        let mut sections = Sections::default();
        sections.view.is_ready_asked = true;
        let stored = |bytes: &[u8]| Checksums::of_stored(bytes).unwrap().differences(&checksums(&side, &sections));
        assert!(stored(&side.encode_with(&sections)).is_empty());
        assert_eq!(stored(&side.encode()), ["view"]);
    }
}
