//! Checksums of a region's replicated metadata, by field. A listener compares replicas and manifests with them.

use serde::Serialize;

use super::side::ReplicatedState;
use crate::error::Result;
use crate::event::{Checksums, Events, Metadata};
use crate::types::{RegionId, ReplicaId};

/// A new field does not compile until it is named here.
macro_rules! fields {
    ($($field:ident),* $(,)?) => {
        fn checksums(ReplicatedState { $($field),* }: &ReplicatedState) -> Checksums {
            let mut buffer = Vec::with_capacity(1_024);
            Checksums {
                fields: &[$(stringify!($field),)*],
                values: Box::new([$(checksum($field, &mut buffer),)*]),
            }
        }
    };
}

fields! {
    applied, membership, sequence, digest, sessions, ingested, procedure, ranges, appends_after, pins, legs, ended,
    filled, indexes, source, tracks, view, gate, unpaired, shipping, ledger, custody, trail, checks, split,
}

/// Shows a replica's metadata to the listener, if the replica has an entry.
pub(super) fn show(events: &Events, region: RegionId, replica: ReplicaId, side: &ReplicatedState) {
    let Some(applied) = side.applied else { return };
    let digest = side.digest;
    events.show_metadata(&Metadata { region, replica, applied, digest, checksums: &|| checksums(side) });
}

/// The checksums of the metadata that a manifest stores as `bytes`.
pub fn stored_checksums(bytes: &[u8]) -> Result<Checksums> {
    ReplicatedState::decode(bytes).map(|side| checksums(&side))
}

fn checksum(field: &impl Serialize, buffer: &mut Vec<u8>) -> u32 {
    buffer.clear();
    postcard::to_extend(field, buffer).expect("the replicated metadata has an encoding");
    crc32fast::hash(buffer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_that_a_manifest_lacks_is_named() {
        let mut side = ReplicatedState { digest: 7, ..ReplicatedState::default() };
        let without = side.encode();
        side.view.is_ready_asked = true;
        let stored = |bytes: &[u8]| stored_checksums(bytes).unwrap().differences(&checksums(&side));
        assert!(stored(&side.encode()).is_empty());
        assert_eq!(stored(&without), ["view"]);
    }
}
