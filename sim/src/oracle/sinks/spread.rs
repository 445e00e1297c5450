//! Kafka's default partitioner. It shares no code with the engine's producer.

/// A scenario's topic starts with at most 1000 partitions, and each `add_partition` adds one.
const PARTITIONS_MAX: u32 = 2_000;

/// The partition counts that explain where one fill has sent its keys.
///
/// The count itself is not checked, because a sink may take it from an earlier fill or from a stale broker.
pub(super) struct Spread {
    counts: Vec<u32>,
}

impl Spread {
    pub(crate) fn new() -> Spread {
        Spread { counts: (1..=PARTITIONS_MAX).collect() }
    }

    /// Records a key. Returns false if no count explains both its partition and those of the earlier keys.
    pub(crate) fn admit(&mut self, key: &[u8], partition: u32) -> bool {
        let hash = murmur2(key) & 0x7fff_ffff;
        self.counts.retain(|count| hash % count == partition);
        !self.counts.is_empty()
    }
}

fn murmur2(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;

    let mut hash = SEED ^ key.len() as u32;
    for chunk in key.chunks(4) {
        let mut padded = [0; 4];
        padded[..chunk.len()].copy_from_slice(chunk);
        let mut word = u32::from_le_bytes(padded);
        if chunk.len() == 4 {
            word = word.wrapping_mul(FACTOR);
            word ^= word >> 24;
            hash = hash.wrapping_mul(FACTOR) ^ word.wrapping_mul(FACTOR);
        } else {
            hash = (hash ^ word).wrapping_mul(FACTOR);
        }
    }

    hash ^= hash >> 13;
    hash = hash.wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_that_of_kafka() {
        let hashes = ["21", "abc", "foobar", "a-little-bit-long-string"].map(|key| murmur2(key.as_bytes()) as i32);
        assert_eq!(hashes, [-973_932_308, 479_470_107, -790_332_482, -985_981_536]);
    }

    #[test]
    fn one_count_must_explain_all_keys() {
        let mut spread = Spread::new();
        assert!(spread.admit(b"abc", 7));
        assert!(spread.admit(b"21", 0));
        assert!(!spread.admit(b"foobar", 1));
    }
}
