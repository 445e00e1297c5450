//! Scales the engine's size thresholds down to its options.
//!
//! A threshold is a constant that selects a code path for large data, such as the rows of a large flush. A node with
//! small row groups, as in a simulation, would never reach it. So no threshold exceeds two row groups. With the
//! server's defaults, each one keeps its value.
//!
//! Not here: the thresholds that decide what an entry writes. They must be equal on all replicas, whatever their
//! options.

use super::Options;

/// The bytes that one row stands for.
const ROW_BYTES: u64 = 1 << 10;

/// The greatest value of any threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scale {
    rows: u64,
}

impl Scale {
    /// It keeps each threshold.
    pub const FULL: Scale = Scale { rows: u64::MAX };

    pub(crate) fn rows(self, threshold: u64) -> u64 {
        threshold.min(self.rows)
    }

    pub(crate) fn bytes(self, threshold: u64) -> u64 {
        threshold.min(self.rows.saturating_mul(ROW_BYTES))
    }
}

impl Options {
    pub(crate) fn scale(&self) -> Scale {
        Scale { rows: self.sst_row_group_rows.saturating_mul(2) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_row_groups_lower_a_threshold() {
        let scaled = |options: Options| (options.scale().rows(65_536), options.scale().bytes(32 << 20));
        assert_eq!(scaled(Options::default()), (65_536, 32 << 20));
        assert_eq!(scaled(Options { sst_row_group_rows: 4, ..Options::default() }), (8, 8 << 10));
    }
}
