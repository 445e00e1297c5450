//! Decides what compaction does next. The decision is a pure function, `Tree::next`.
//!
//! Compaction has two goals:
//!
//! * **Few files for a read.** `merges` keeps the sorted runs and the files few. It merges only those of `similar`
//!   size, so that a row is seldom rewritten.
//! * **Little garbage.** `space` frees a tree's dead versions before they are half of it, in whichever windows they
//!   are. A `survey` of the keys finds them, and `widths` weighs them.
//!
//! The choice affects only cost. The survey and [`Retention`](super::scan::Retention) decide what may be dropped.

mod merges;
mod overlap;
mod similar;
mod size;
mod space;
mod survey;
mod widths;

pub use self::merges::runs;
pub(crate) use self::space::{Task, Tree};
pub(crate) use self::survey::Survey;
pub(crate) use self::widths::Widths;
use super::FileId;
use super::sst::FileMeta;
use crate::options::Scale;
use crate::types::TimeUnit;

/// The thresholds of compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Strategy {
    /// Length of a window in units of the TIME INDEX.
    pub window: i64,
    /// Whether to split files that span several windows.
    pub is_strict: bool,
    /// Runs of similar size that a window may have while it is being written. With 1, it has one run in all.
    pub active_runs: usize,
    /// Runs that any other window may have.
    pub inactive_runs: usize,
    /// Adjacent files of a run are combined when this many of similar size fit in one output.
    pub small_files: usize,
    /// Files that one compaction merges at most.
    pub max_inputs: usize,
    /// Target size of an output file.
    pub output_bytes: u64,
    /// Garbage is freed when it reaches this percentage of its tree.
    pub dead_percent: u64,
    /// Of the thresholds that are no option.
    pub scale: Scale,
}

/// Files to merge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pick {
    /// Start of their window, in units of the TIME INDEX.
    pub window: i64,
    /// At least two files, or one that is split or loses its dead versions.
    pub inputs: Vec<FileId>,
    /// Whether the rows of each window go into files of their own.
    pub is_split: bool,
}

/// The window lengths that can be inferred, in seconds: a day, a week, a year, ten years. Shorter ones would be costly:
/// only small windows are merged, and a read in key order opens a file of each.
const BUCKETS: [i64; 4] = [86_400, 604_800, 31_536_000, 315_360_000];

/// Rewriting fewer bytes and fewer rows than these is cheap, and not worth avoiding.
const COSTLY_BYTES: u64 = 1 << 20;
const COSTLY_ROWS: u64 = 65_536;

/// The [level](FileMeta::level) of the files that a strict compaction writes. A window with such a file is never merged
/// with other small windows.
pub(crate) const STRICT_LEVEL: u8 = 2;

/// Whether a memtable, a file or a tree of this size is *large*: a rewrite of it is worth avoiding.
pub(crate) fn is_large(scale: Scale, bytes: u64, rows: u64) -> bool {
    bytes >= scale.bytes(COSTLY_BYTES) || rows >= scale.rows(COSTLY_ROWS)
}

impl Strategy {
    /// The number of the window that `file` belongs to: that of its latest time.
    fn window_of(&self, file: &FileMeta) -> i64 {
        file.last_time.div_euclid(self.window)
    }
}

/// The default window length, in units of the TIME INDEX: the smallest bucket above the median time span of the flushed
/// files, or else `i64::MAX`. The median ignores files that a few late rows have widened.
pub(crate) fn inferred_window<'a>(files: impl IntoIterator<Item = &'a FileMeta>, unit: TimeUnit) -> i64 {
    let flushed = files.into_iter().filter(|file| file.level == 0);
    let mut spans: Vec<i64> = flushed.map(|file| file.last_time.saturating_sub(file.first_time)).collect();
    spans.sort_unstable();
    let span = spans.get(spans.len() / 2).copied().unwrap_or(0);
    let buckets = BUCKETS.iter().map(|seconds| seconds.saturating_mul(unit.per_second()));
    buckets.into_iter().find(|bucket| *bucket > span).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
