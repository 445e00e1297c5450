//! The one rule of all merges: merge parts of similar size. A *part* is a sorted run, a file or a time window.
//!
//! Parts are *similar* if their sum is at least `growth` times the largest. Two bounds follow:
//!
//! * **Work.** A merge multiplies the size of each row's part by `growth`. So a row is rewritten a logarithmic number
//!   of times.
//! * **Reads.** Where no merge is due, each further run is a fixed fraction of all smaller ones together. So the number
//!   of runs is logarithmic too.
//!
//! RocksDB's universal compaction also merges runs by their sizes. Its runs must be neighbours in age. Ours need not
//! be, because each version has its sequence.

use std::cmp::Reverse;
use std::ops::Range;

use super::size::Size;
use crate::storage::sst::FileMeta;

/// The `growth` for runs. It is lower than that for files, so runs merge sooner, because each run slows every read.
const RUN_GROWTH: usize = 3;

/// The growth of a merge of files or windows, of which a read by key opens only one.
const FILE_GROWTH: usize = 7;

/// More than this many times the allowed number of parts are a *crowd*. A `growth` of 2 makes a crowd due. Otherwise
/// parts of widely varying sizes would pile up.
const CROWDED: usize = 3;

/// When parts are merged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    /// The number of similar parts that may stay unmerged.
    most: usize,
    growth: usize,
    /// The parts that one merge takes at most.
    inputs: usize,
}

/// What the rule knows of a part.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub weight: u64,
    /// The length of its files.
    pub bytes: u64,
}

/// The weights of some parts.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    total: u128,
    largest: u128,
}

/// Weighs the parts of one tree.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    version_bytes: u64,
}

impl Rule {
    pub(crate) fn of_runs(most: usize, inputs: usize) -> Rule {
        Rule::new(most, RUN_GROWTH, inputs)
    }

    /// `enough` similar files are merged.
    pub(crate) fn of_files(enough: usize, inputs: usize) -> Rule {
        Rule::new(enough.saturating_sub(1), FILE_GROWTH, inputs)
    }

    /// Caps `growth` at `most`, so that `most + 1` parts of equal size are always merged.
    fn new(most: usize, growth: usize, inputs: usize) -> Rule {
        Rule { most: most.max(1), growth: growth.min(most.max(1)), inputs: inputs.max(2) }
    }

    /// Makes the limit hold for parts of any size.
    pub(crate) fn of_any_size(self) -> Rule {
        Rule { growth: 1, ..self }
    }

    /// The parts to merge. `parts` must ascend by weight. The merge also takes the parts that are smaller than the
    /// similar ones, because they cost little.
    pub(crate) fn among_sorted(self, parts: &[Part]) -> Option<Range<usize>> {
        self.starting_at(0, parts, u64::MAX)
    }

    /// The first neighbours to merge. Together they have at most `bytes_max`.
    pub(crate) fn among_adjacent(self, parts: &[Part], bytes_max: u64) -> Option<Range<usize>> {
        (0..parts.len().saturating_sub(self.most)).find_map(|first| self.starting_at(first, parts, bytes_max))
    }

    /// Finds the most parts from `first` on that are due. Returns them all if they are similar and fit in one merge.
    fn starting_at(self, first: usize, parts: &[Part], bytes_max: u64) -> Option<Range<usize>> {
        let (mut bytes, mut sum) = (0_u64, Sum::default());
        let mut due = None;
        for (count, part) in (1..).zip(&parts[first..]) {
            bytes = bytes.saturating_add(part.bytes);
            if bytes > bytes_max {
                break;
            }
            sum.add(part);
            let are_similar = count > self.most && sum.grows_by(self.growth);
            let are_crowded = count > self.most.saturating_mul(CROWDED) && sum.grows_by(2);
            if are_similar || are_crowded {
                due = Some((first..first + count, are_similar));
            }
        }
        let (due, are_similar) = due?;
        Some(if are_similar && due.len() <= self.inputs { due } else { self.most_similar(due, parts) })
    }

    /// The neighbours among `due` whose merge has the highest growth. Flushes that pile up behind a long merge make a
    /// crowd. If they are more similar than the large parts beside them, they are merged without those.
    fn most_similar(self, due: Range<usize>, parts: &[Part]) -> Range<usize> {
        let fewest = self.inputs.min(self.most + 1);
        let starting_at = |first: usize| {
            let mut sum = Sum::default();
            let merges = parts[first..due.end].iter().zip(1..=self.inputs).map(move |(part, count)| {
                sum.add(part);
                (sum.growth_permille(), count, Reverse(first))
            });
            merges.skip(fewest - 1)
        };
        let best = due.clone().flat_map(starting_at).max();
        let (_, count, Reverse(first)) = best.expect("more than `most` parts are due");
        first..first + count
    }
}

impl Sum {
    fn add(&mut self, part: &Part) {
        self.total += u128::from(part.weight);
        self.largest = self.largest.max(u128::from(part.weight));
    }

    fn grows_by(self, growth: usize) -> bool {
        self.total >= self.largest * growth as u128
    }

    fn growth_permille(self) -> u128 {
        self.total * 1_000 / self.largest.max(1)
    }
}

impl Scale {
    pub(crate) fn of(files: &[&FileMeta]) -> Scale {
        let all: Size = files.iter().map(|file| Size::of(file)).sum();
        Scale { version_bytes: (all.bytes / all.versions.max(1)).max(1) }
    }

    /// The part that `files` form. Its weight is its bytes, plus its number of versions times the tree's average
    /// version size. Bytes alone would miss the growth of rows that compress well. Versions alone would miss the cost
    /// of wide rows.
    pub(crate) fn part(self, files: &[&FileMeta]) -> Part {
        let size: Size = files.iter().map(|file| Size::of(file)).sum();
        Part {
            weight: size.bytes.saturating_add(size.versions.saturating_mul(self.version_bytes)),
            bytes: files.iter().map(|file| file.bytes).fold(0, u64::saturating_add),
        }
    }
}
