//! Checks that a node's log shrinks after the writes end. It counts the segments on the disk.
//!
//! # Invariants
//!
//! * At rest and with all replicas running, a log has at most [`SEGMENTS_AT_REST`] segments, whatever the options.
//!
//! The account has one check for each simulated node that has started a third segment. A run with an ending waits for a
//! long log to shrink. A run without one waits only if no node has appended an entry for [`SHRINK_TIME`]. The run fails
//! if the log is still long after twice that time without an entry, plus the time to converge.
//!
//! A long log is skipped if the cluster keeps appending entries, or if any replica is damaged or does not run. It is
//! also skipped on a node without replicas, on a nearly full disk, in a harsh environment, and after damage that may be
//! beyond repair.
//!
//! Does not check: the size of a segment, which one large batch may exceed.

use std::time::Duration;

use engine::types::NodeId;

use super::NAME;
use crate::oracle::{Violation, fail};

const SEGMENTS_AT_REST: usize = 2;

/// The manual promises that a log shrinks within about this time after the last write.
pub(crate) const SHRINK_TIME: Duration = Duration::from_secs(90);

/// The numbers of a log's segments.
pub(crate) struct Segments(Vec<u64>);

impl Segments {
    /// The segments among the `paths` of a disk.
    pub(crate) fn among(paths: impl Iterator<Item = String>) -> Segments {
        let number = |path: String| path.strip_prefix("log/")?.strip_suffix(".seg")?.parse::<u64>().ok();
        Segments(paths.filter_map(number).collect())
    }

    /// Whether the log has ever had to delete a segment to meet its bound. Segments are numbered from 1.
    pub(crate) fn has_had_to_shrink(&self) -> bool {
        self.0.iter().any(|number| *number > SEGMENTS_AT_REST as u64)
    }

    pub(crate) fn are_too_many(&self) -> bool {
        self.0.len() > SEGMENTS_AT_REST
    }
}

/// Checks a log whose cluster has appended no entry for the time `rested`.
pub(crate) fn check(node: NodeId, segments: &Segments, rested: Duration) -> Result<(), Violation> {
    if !segments.are_too_many() {
        return Ok(());
    }
    let found = format!("the log of {node} has {} segments, and may have {SEGMENTS_AT_REST}", segments.0.len());
    let rest = format!("no node has appended an entry for {} s, and all replicas run", rested.as_secs());
    fail(NAME, "a log does not shrink after the writes end", [found, rest])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_at_rest_may_have_two_segments_beside_an_old_damaged_log() {
        let judge = |numbers: &[u64]| {
            let paths = numbers.iter().map(|number| format!("log/{number:020}.seg"));
            let segments = Segments::among(paths.chain([format!("damaged/log/{:020}.seg", 9)]));
            (segments.has_had_to_shrink(), check(NodeId(1), &segments, SHRINK_TIME).is_ok())
        };
        assert_eq!(judge(&[1, 2]), (false, true));
        assert_eq!(judge(&[2, 3]), (true, true));
        assert_eq!(judge(&[1, 2, 3]), (true, false));
    }
}
