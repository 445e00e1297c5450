//! Chooses the files to merge next (time-window compaction). This is a pure function of the files' metadata.
//!
//! A file belongs to the *window* of its latest time. The newest window is *active*. A window's files form *runs* with
//! disjoint key ranges, so a lookup reads at most one file of each run. Windows are checked newest first:
//!
//! * If a window has too many runs, the smallest are merged. Each further run joins them if it is no larger than their
//!   sum. Otherwise all runs would grow to the same size, and each flush would rewrite one.
//! * Small adjacent files of a run are combined.
//! * If no window needs either, a file that overlaps no other is rewritten once enough of its versions are dead.
//!
//! The choice affects only cost. [`Retention`](super::scan::Retention) decides row by row what may be dropped.

use std::collections::BTreeMap;

use super::FileId;
use super::sst::FileMeta;
use crate::types::{Sequence, TimeUnit};

/// The thresholds of compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Strategy {
    /// Length of a window in units of the TIME INDEX.
    pub window: i64,
    /// Whether to split files that span several windows.
    pub is_strict: bool,
    /// Runs that the active window may have.
    pub active_runs: usize,
    /// Runs that any other window may have.
    pub inactive_runs: usize,
    /// Adjacent files of a run are combined when this many fit in one output.
    pub small_files: usize,
    /// Files that one compaction merges at most.
    pub max_inputs: usize,
    /// Target size of an output file.
    pub output_bytes: u64,
    /// A file that overlaps no other is rewritten when this percentage of its versions is dead.
    pub dead_percent: u64,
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
/// windows are never merged, and a read in key order opens a file of each.
const BUCKETS: [i64; 4] = [86_400, 604_800, 31_536_000, 315_360_000];

/// Rewriting fewer bytes than this is cheap, and not worth avoiding.
pub(crate) const COSTLY_BYTES: u64 = 1 << 20;

/// The next compaction, if one is due. Reads at `oldest` and later must remain possible.
pub fn pick<'a>(files: impl IntoIterator<Item = &'a FileMeta>, strategy: &Strategy, oldest: Sequence) -> Option<Pick> {
    let files: Vec<&FileMeta> = files.into_iter().collect();
    let length = strategy.window;
    if strategy.is_strict {
        let spans = |file: &&&FileMeta| file.first_time.div_euclid(length) < file.last_time.div_euclid(length);
        if let Some(file) = files.iter().find(spans) {
            let window = file.first_time.div_euclid(length).saturating_mul(length);
            return Some(Pick { window, inputs: vec![file.id], is_split: true });
        }
    }

    let mut windows: BTreeMap<i64, Vec<&FileMeta>> = BTreeMap::new();
    for file in &files {
        windows.entry(file.last_time.div_euclid(length)).or_default().push(file);
    }
    let active = windows.keys().next_back().copied();
    let merged = windows.into_iter().rev().find_map(|(window, files)| {
        let runs = match Some(window) == active {
            true => strategy.active_runs,
            false => strategy.inactive_runs,
        };
        let inputs = too_many_runs(&files, runs, strategy).or_else(|| small_files(&files, strategy))?;
        Some(Pick { window: window.saturating_mul(length), inputs, is_split: false })
    });

    merged.or_else(|| {
        let file = mostly_dead(&files, strategy, oldest)?;
        let window = file.last_time.div_euclid(length).saturating_mul(length);
        Some(Pick { window, inputs: vec![file.id], is_split: false })
    })
}

/// A file whose dead versions can all be dropped: no read needs them, and its tombstones hide no row of another file.
fn mostly_dead<'a>(files: &[&'a FileMeta], strategy: &Strategy, oldest: Sequence) -> Option<&'a FileMeta> {
    let is_dead = |file: &FileMeta| {
        let percent = u128::from(file.dead) * 100 >= u128::from(file.rows) * u128::from(strategy.dead_percent);
        file.dead > 0 && percent && file.last_sequence <= oldest
    };
    // The time is part of the row key, so files with disjoint times share no row.
    let is_of_then = |one: &FileMeta, other: &FileMeta| {
        one.index.is_some() || one.first_time <= other.last_time && other.first_time <= one.last_time
    };
    let overlaps = |one: &FileMeta, other: &FileMeta| {
        one.id != other.id
            && one.first_key <= other.last_key
            && other.first_key <= one.last_key
            && is_of_then(one, other)
    };
    files.iter().copied().find(|file| is_dead(file) && !files.iter().any(|other| overlaps(file, other)))
}

/// The default window length, in units of the TIME INDEX: the smallest bucket above the median time span of the flushed
/// files, or else `i64::MAX`. The median ignores files that a few late rows have widened.
pub fn inferred_window<'a>(files: impl IntoIterator<Item = &'a FileMeta>, unit: TimeUnit) -> i64 {
    let flushed = files.into_iter().filter(|file| file.level == 0);
    let mut spans: Vec<i64> = flushed.map(|file| file.last_time.saturating_sub(file.first_time)).collect();
    spans.sort_unstable();
    let span = spans.get(spans.len() / 2).copied().unwrap_or(0);
    let buckets = BUCKETS.iter().map(|seconds| seconds.saturating_mul(unit.per_second()));
    buckets.into_iter().find(|bucket| *bucket > span).unwrap_or(i64::MAX)
}

/// If there are more than `most` runs, picks overlapping files from the smallest ones.
fn too_many_runs(files: &[&FileMeta], most: usize, strategy: &Strategy) -> Option<Vec<FileId>> {
    let mut runs = runs(files);
    if runs.len() <= most.max(1) {
        return None;
    }
    let bytes = |run: &Vec<&FileMeta>| run.iter().map(|file| file.bytes).sum::<u64>();
    runs.sort_by_key(|run| (bytes(run), run[0].id));
    let mut merged = runs.len() - most.max(1) + 1;
    let mut total: u64 = runs[..merged].iter().map(bytes).sum();
    while let Some(next) = runs.get(merged).map(bytes).filter(|next| total >= COSTLY_BYTES && *next <= total) {
        (merged, total) = (merged + 1, total + next);
    }
    let mut chosen: Vec<&FileMeta> = runs.into_iter().take(merged).flatten().collect();
    sort(&mut chosen);
    // Rewriting a file that overlaps no other removes no run, so it would be picked forever.
    let mut inputs = overlapping(&chosen)?;
    inputs.truncate(strategy.max_inputs.max(2));
    Some(inputs.iter().map(|file| file.id).collect())
}

/// The first chain of overlapping files. Each prefix of two or more files is a chain too.
fn overlapping<'a>(sorted: &[&'a FileMeta]) -> Option<Vec<&'a FileMeta>> {
    let mut together: Vec<&FileMeta> = Vec::new();
    for file in sorted {
        if together.iter().all(|before| before.last_key < file.first_key) {
            if together.len() > 1 {
                break;
            }
            together.clear();
        }
        together.push(file);
    }
    Some(together).filter(|together| together.len() > 1)
}

/// At least `small_files` adjacent files of one run that fit in one output.
fn small_files(files: &[&FileMeta], strategy: &Strategy) -> Option<Vec<FileId>> {
    let enough = strategy.small_files.max(2);
    for run in runs(files) {
        let (mut from, mut bytes, mut longest) = (0, 0_u64, 0..0);
        for (at, file) in run.iter().enumerate() {
            bytes = bytes.saturating_add(file.bytes);
            while bytes > strategy.output_bytes || at + 1 - from > strategy.max_inputs.max(2) {
                bytes -= run[from].bytes;
                from += 1;
            }
            if at + 1 - from > longest.len() {
                longest = from..at + 1;
            }
        }
        if longest.len() >= enough {
            return Some(run[longest].iter().map(|file| file.id).collect());
        }
    }
    None
}

/// The fewest sets of files with disjoint key ranges, each in key order.
pub fn runs<'a>(files: &[&'a FileMeta]) -> Vec<Vec<&'a FileMeta>> {
    let mut files = files.to_vec();
    sort(&mut files);
    let mut runs: Vec<Vec<&FileMeta>> = Vec::new();
    for file in files {
        let behind = |run: &&mut Vec<&FileMeta>| run.last().is_some_and(|last| last.last_key < file.first_key);
        match runs.iter_mut().find(behind) {
            Some(run) => run.push(file),
            None => runs.push(vec![file]),
        }
    }
    runs
}

fn sort(files: &mut [&FileMeta]) {
    files.sort_by(|a, b| (&a.first_key, &a.last_key, a.id).cmp(&(&b.first_key, &b.last_key, b.id)));
}

#[cfg(test)]
mod tests;
