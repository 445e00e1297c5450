//! Checks that space follows the live rows. It compares what a tree's files hold with what a read of them returns.
//!
//! # Invariants
//!
//! * At rest, a tree holds at most twice the versions that it needs. Dropped columns are at most half of its bytes.
//! * After a manual compaction it holds no other version, and no dropped column.
//!
//! A tree needs its rows as of the oldest pin, and the files with later versions.
//!
//! The check runs before and after an ending. Any other run checks, at its end, each replica that has not flushed for
//! twice `version_keep_ms`. A finding must outlast `version_keep_ms` and the backoff of a failed compaction. A replica
//! is skipped if it is damaged, if it was written meanwhile, or if its disk has no room for its largest file.
//!
//! Does not check: the bytes of dead versions, which depend on compression, or a large view that is still being filled.

use engine::types::NodeId;

use super::NAME;
use crate::oracle::{Violation, fail};

/// How much garbage a tree may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    AtRest,
    Compacted,
}

/// What one tree of a replica holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holding {
    /// The table or the index.
    pub name: String,
    pub files: usize,
    pub versions: u64,
    pub needed_versions: u64,
    pub bytes: u64,
    /// The bytes of the columns that the table no longer has.
    pub dropped_bytes: u64,
}

pub(crate) fn check(node: NodeId, tree: &Holding, bound: Bound) -> Result<(), Violation> {
    let Holding { name, files, versions, needed_versions, bytes, dropped_bytes } = tree;
    let (what, versions_max, dropped_max) = match bound {
        Bound::AtRest => ("a tree at rest holds more than twice what it needs", 2 * needed_versions, bytes / 2),
        Bound::Compacted => ("a manual compaction leaves garbage", *needed_versions, 0),
    };
    let place = format!("the {files} files of {name} on {node}");
    if *versions > versions_max {
        return fail(NAME, what, [format!("{place} hold {versions} versions, and its reads need {needed_versions}")]);
    }
    if *dropped_bytes > dropped_max {
        return fail(NAME, what, [format!("{dropped_bytes} of the {bytes} bytes in {place} are dropped columns")]);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_may_hold_twice_its_needs_at_rest_and_nothing_more_when_compacted() {
        let passes = |versions, dropped_bytes| {
            let tree = Holding { versions, needed_versions: 10, bytes: 100, dropped_bytes, ..Holding::default() };
            [Bound::AtRest, Bound::Compacted].map(|bound| check(NodeId(1), &tree, bound).is_ok())
        };
        assert_eq!(passes(10, 0), [true, true]);
        assert_eq!([passes(11, 0), passes(20, 0), passes(10, 1), passes(10, 50)], [[true, false]; 4]);
        assert_eq!([passes(21, 0), passes(10, 51)], [[false, false]; 2]);
    }
}
