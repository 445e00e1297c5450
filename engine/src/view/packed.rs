//! A sorted list of values with counts, in one buffer. Deltas carry such lists, and MIN and MAX store pieces of them
//! unchanged.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entry::put_slice;

/// Postcard pairs of a value and its count. The values ascend, and no count is zero.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Packed(pub(super) Bytes);

/// A summary of a [`Packed`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Summary {
    /// Number of values.
    pub(super) values: usize,
    /// Number of values with a negative count.
    pub(super) retracted: usize,
    /// Length of the longest value.
    pub(super) longest: usize,
    /// Sum of the counts.
    pub(super) rows: i64,
}

/// Builds a [`Packed`].
#[derive(Default)]
pub(super) struct Packer(Vec<u8>);

impl Packer {
    /// Appends a value that is greater than all earlier ones.
    pub(super) fn push(&mut self, value: &[u8], count: i64) {
        put_slice(&mut self.0, value);
        self.0.extend_from_slice(postcard::to_slice(&count, &mut [0; 10]).expect("a varint has ten bytes"));
    }

    pub(super) fn finish(self) -> Packed {
        Packed(self.0.into())
    }
}

impl Packed {
    /// None: the bytes are not a valid list.
    pub(super) fn summary(&self) -> Option<Summary> {
        let (mut rest, mut summary, mut last) = (&self.0[..], Summary::default(), None);
        while !rest.is_empty() {
            let (value, count) = take(&mut rest)?;
            if count == 0 || last.replace(value).is_some_and(|last| last >= value) {
                return None;
            }
            summary.values += 1;
            summary.retracted += usize::from(count < 0);
            summary.longest = summary.longest.max(value.len());
            summary.rows = summary.rows.checked_add(count)?;
        }
        Some(summary)
    }

    /// The values and their counts.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], i64)> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || take(&mut rest))
    }

    /// Cuts the list into lists of at most `values` values and about `bytes` bytes. Returns each with its first value.
    pub(super) fn pieces(&self, values: usize, bytes: usize) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let start = rest;
            let (first, _) = take(&mut rest)?;
            for _ in 1..values {
                if start.len() - rest.len() >= bytes || take(&mut rest).is_none() {
                    break;
                }
            }
            Some((first, &start[..start.len() - rest.len()]))
        })
    }
}

fn take<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], i64)> {
    let (pair, after) = postcard::take_from_bytes(rest).ok()?;
    *rest = after;
    Some(pair)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::tests::packed;

    #[test]
    fn pieces_are_lists_with_all_values() {
        let list = packed(&[(b"a", 1), (b"bb", 300), (b"c", -2), (b"d", 1), (b"e", 1)]);
        assert_eq!(list.summary(), Some(Summary { values: 5, retracted: 1, longest: 2, rows: 301 }));
        for (values, bytes, firsts) in [(2, 99, "ace"), (99, 4, "ace"), (1, 99, "abbcde"), (5, 99, "a")] {
            let (found, pieces): (Vec<&[u8]>, Vec<&[u8]>) = list.pieces(values, bytes).unzip();
            assert_eq!((found.concat(), pieces.concat()), (firsts.into(), list.0.to_vec()));
        }
    }

    #[test]
    fn a_list_that_is_unsorted_or_cut_or_has_a_zero_is_invalid() {
        let cut = Packed(packed(&[(b"ab", 1)]).0.slice(..3));
        for list in [packed(&[(b"b", 1), (b"a", 1)]), packed(&[(b"a", 1), (b"a", 1)]), packed(&[(b"a", 0)]), cut] {
            assert_eq!(list.summary(), None, "{list:?}");
        }
    }
}
