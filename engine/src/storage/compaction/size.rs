//! Amounts of stored data, in versions and in bytes.
//!
//! Versions are counted exactly. Bytes are estimated: a version's share of a compressed column follows the length of
//! its cell. So the bound on garbage leaves out each file's footer of about 1 KiB, and that a file of fewer than 1,000
//! versions is not compressed.

use std::iter::Sum;
use std::ops::Add;

use crate::storage::sst::FileMeta;

/// Some versions, and their bytes without the footers of their files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub versions: u64,
    pub bytes: u64,
}

impl Size {
    pub(super) fn of(file: &FileMeta) -> Size {
        Size { versions: file.rows, bytes: file.bytes.saturating_sub(u64::from(file.footer_bytes)) }
    }

    /// So many versions of `file`, each of its average size.
    pub(super) fn part_of(file: &FileMeta, versions: u64) -> Size {
        Size::of(file).part(versions)
    }

    /// The size of `versions` of these versions, if each has their average size.
    pub(super) fn part(self, versions: u64) -> Size {
        let bytes = u128::from(self.bytes) * u128::from(versions) / u128::from(self.versions.max(1));
        Size { versions, bytes: u64::try_from(bytes).unwrap_or(u64::MAX) }
    }

    /// Whether this is something, and at least `percent` of `whole` in versions or in bytes.
    pub(super) fn reaches(self, percent: u64, whole: Size) -> bool {
        let reaches =
            |part: u64, whole: u64| part > 0 && u128::from(part) * 100 >= u128::from(whole) * u128::from(percent);
        reaches(self.versions, whole.versions) || reaches(self.bytes, whole.bytes)
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { versions: self.versions.saturating_add(other.versions), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), Size::add)
    }
}
