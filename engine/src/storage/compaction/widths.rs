//! How the bytes of a file are spread over its versions. A few wide versions may have nearly all of them.

use std::collections::BTreeMap;

use arrow::buffer::BooleanBuffer;

use super::size::Size;
use crate::storage::sst::{FileMeta, Sst};

/// The versions of a file, in classes of similar width.
#[derive(Clone, Debug)]
pub(crate) struct Widths {
    pub(super) classes: Vec<Size>,
    /// False: the file has not been read, and the classes are the worst case.
    pub(super) is_measured: bool,
}

/// Adds up the widths of a file's versions. It must see them in the file's order.
#[derive(Default)]
pub(super) struct Weighing {
    /// For each version: whether it stays (`kept`), and whether a merge would fold it into a newer one (`folded`). See
    /// [`Marks`](super::survey::Marks).
    kept: Option<BooleanBuffer>,
    folded: Option<BooleanBuffer>,
    seen: usize,
    /// Versions and bytes, by the logarithm of the width.
    classes: BTreeMap<u32, (u64, f64)>,
    pub dead_bytes: f64,
    pub foldable_bytes: f64,
}

impl Widths {
    /// The worst case that the file's footer allows. `None`: all versions have the same width.
    pub(crate) fn of(sst: &Sst) -> Option<Widths> {
        let uneven_bytes = sst.uneven_bytes();
        (uneven_bytes > 0).then(|| Widths::at_worst(sst.meta(), uneven_bytes))
    }

    /// Assumes that a single version holds all `uneven_bytes`, the bytes of the columns whose cells differ in length.
    fn at_worst(file: &FileMeta, uneven_bytes: u64) -> Widths {
        let all = Size::of(file);
        let even_bytes = all.bytes.saturating_sub(uneven_bytes);
        let others = Size { versions: all.versions - 1, bytes: even_bytes - even_bytes / all.versions };
        Widths { classes: vec![Size { versions: 1, bytes: all.bytes - others.bytes }, others], is_measured: false }
    }
}

/// The size of the widest `versions` among `classes`.
pub(super) fn widest(mut classes: Vec<Size>, versions: u64) -> Size {
    let times = |bytes: u64, versions: u64| u128::from(bytes) * u128::from(versions);
    classes.retain(|class| class.versions > 0);
    classes.sort_by(|a, b| times(b.bytes, a.versions).cmp(&times(a.bytes, b.versions)));

    let mut taken = Size::default();
    for class in classes {
        taken = taken + class.part(class.versions.min(versions - taken.versions));
    }
    taken
}

impl Weighing {
    pub(crate) fn new(kept: Option<BooleanBuffer>, folded: Option<BooleanBuffer>) -> Weighing {
        Weighing { kept, folded, ..Weighing::default() }
    }

    pub(crate) fn see(&mut self, bytes: f64) {
        let class = self.classes.entry((bytes as u64).saturating_add(1).ilog2()).or_default();
        *class = (class.0 + 1, class.1 + bytes);

        if self.kept.as_ref().is_some_and(|kept| !kept.value(self.seen)) {
            self.dead_bytes += bytes;
        }
        if self.folded.as_ref().is_some_and(|folded| folded.value(self.seen)) {
            self.foldable_bytes += bytes;
        }
        self.seen += 1;
    }

    pub(crate) fn widths(&self) -> Widths {
        let classes = self.classes.values().map(|(versions, bytes)| Size { versions: *versions, bytes: *bytes as u64 });
        Widths { classes: classes.collect(), is_measured: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_wide_versions_weigh_more_than_their_share() {
        // Every tenth version is wide, and the first 20 are dead.
        let mut weighing = Weighing::new(Some((0..100).map(|at| at >= 20).collect()), None);
        (0..100).for_each(|at| weighing.see(if at % 10 == 0 { 1_000.0 } else { 10.0 }));
        assert_eq!(weighing.dead_bytes as u64, 2_180);

        let bytes = |versions| widest(weighing.widths().classes, versions).bytes;
        assert_eq!([0, 3, 10, 15, 500].map(bytes), [0, 3_000, 10_000, 10_050, 10_900]);
    }
}
