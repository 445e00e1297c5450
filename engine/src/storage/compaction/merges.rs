//! Keeps the files that a read opens few (size-tiered compaction within time windows).
//!
//! A file belongs to the *window* of its latest time. A window's files form *runs* with disjoint key ranges, so a
//! lookup reads at most one file of each run. [One rule](super::similar) merges three kinds of parts:
//!
//! 1. The runs of a window.
//! 2. The adjacent small files of a run.
//! 3. Adjacent small windows, which then share a file.
//!
//! A large flush is merged with its neighbours only when very many have piled up. So a fill or a load that writes in
//! key order is not written again.
//!
//! The latest window is *active*, and so is any that is being written. Any other window has a fixed limit of runs.
//!
//! | Parts | Are merged when there are | And their sum is |
//! |---|---|---|
//! | The runs of an active window | More than `compaction_active_runs` | 3 times the largest |
//! | The runs of another window | More than `compaction_inactive_runs` | Any size |
//! | Adjacent files, except large flushes | `compaction_small_files` | 7 times the largest |
//! | Any adjacent files | 8 times `compaction_small_files` | 7 times the largest |
//! | Adjacent windows, up to 8 MiB | `compaction_small_files` | 7 times the largest |
//!
//! A flush is large from 1 MiB or 65,536 rows, or from two row groups if that is less. A table without a TIME INDEX has
//! one window. Windows share no file if the table sets `compaction_window`, or after a strict compaction.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::similar::{Part, Rule, Scale};
use super::{Pick, STRICT_LEVEL, Strategy, is_large};
use crate::storage::FileId;
use crate::storage::sst::FileMeta;

/// Windows share a file up to this size. A read of one of them, or its expiry, then costs little more than before.
const SHARED_BYTES: u64 = 8 << 20;

/// Large flushes are merged when they are this many times as numerous as small files may be.
const LARGE_FLUSH_FACTOR: usize = 8;

/// Files are *remnants* if their footers make up at least `1 / REMNANT_PART` of their bytes.
const REMNANT_PART: u64 = 8;

/// What a merge may do beyond its [`Strategy`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Leeway {
    /// Small windows may share a file.
    pub shares_windows: bool,
    /// Small files are merged even if their sizes differ.
    pub is_manual: bool,
}

/// The next merge or split, if one is due. Any prefix of two or more of its inputs is a useful merge too.
pub(super) fn pick(files: &[&FileMeta], strategy: &Strategy, leeway: Leeway) -> Option<Pick> {
    // A strict compaction first splits the files that span several windows.
    let length = strategy.window;
    if strategy.is_strict
        && let Some(file) = files.iter().find(|file| spans_windows(file, strategy))
    {
        let window = file.first_time.div_euclid(length).saturating_mul(length);
        return Some(Pick { window, inputs: vec![file.id], is_split: true });
    }

    let mut windows = windows(files, strategy);
    let latest = *windows.keys().next_back()?;
    let (scale, (_, newest)) = (Scale::of(files), sequences(files));
    let of_files = Rule::of_files(strategy.small_files, strategy.max_inputs);
    let of_files = if leeway.is_manual { of_files.of_any_size() } else { of_files };
    let of_large_flushes = Rule::of_files(strategy.small_files.saturating_mul(LARGE_FLUSH_FACTOR), strategy.max_inputs);

    // Merge within a window, the latest first.
    let within = windows.iter().rev().find_map(|(window, files)| {
        // A window is being written until it has been quiet for half of its life, counted in versions. So late rows
        // make it merge into one run at ever longer intervals.
        let (first, last) = sequences(files);
        let of_runs = match *window == latest || (newest - last).saturating_mul(2) < last.saturating_sub(first) {
            true => Rule::of_runs(strategy.active_runs, strategy.max_inputs),
            false => Rule::of_runs(strategy.inactive_runs, strategy.max_inputs).of_any_size(),
        };
        let is_small = |file: &FileMeta| leeway.is_manual || !is_large_flush(file, strategy);
        let is_part_of_output =
            |file: &FileMeta| file.bytes <= strategy.output_bytes / strategy.small_files.max(2) as u64;
        similar_runs(files, of_runs, scale)
            .or_else(|| adjacent_files(files, of_files, &is_small, scale, strategy.output_bytes))
            .or_else(|| adjacent_files(files, of_large_flushes, &is_part_of_output, scale, u64::MAX - 1))
    });

    // Then let the earlier windows share files.
    let inputs = match within {
        Some(inputs) => inputs,
        None if leeway.shares_windows && !strategy.is_strict => {
            windows.remove(&latest);
            small_windows(&Vec::from_iter(windows.into_values()), of_files, scale, strategy.output_bytes)?
        }
        None => return None,
    };
    Some(merge_of(inputs, strategy))
}

/// The next step that brings the overlapping `files` into one run, or into one for each window.
pub(super) fn join(files: &[&FileMeta], strategy: &Strategy) -> Option<Pick> {
    // A split makes a file for each window. That pays only where a window holds much.
    let crosses_windows = files.iter().any(|file| strategy.window_of(file) != strategy.window_of(files[0]));
    let is_dense =
        files.iter().any(|file| is_large(strategy.scale, file.bytes, file.rows) && !spans_windows(file, strategy));
    if crosses_windows && is_dense {
        let strict = Strategy { is_strict: true, active_runs: 1, inactive_runs: 1, ..strategy.clone() };
        return pick(files, &strict, Leeway::default());
    }
    let inputs = similar_runs(files, Rule::of_runs(1, strategy.max_inputs), Scale::of(files))?;
    Some(merge_of(inputs, strategy))
}

/// Merges all files of a window if they are remnants and fit in one output. Their sizes need not be similar.
pub(super) fn remnants(files: &[&FileMeta], strategy: &Strategy) -> Option<Pick> {
    let are_remnants = |files: &Vec<&FileMeta>| {
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let footers: u64 = files.iter().map(|file| u64::from(file.footer_bytes)).sum();
        files.len() > 1 && bytes <= strategy.output_bytes && footers * REMNANT_PART >= bytes
    };
    Some(merge_of(windows(files, strategy).into_values().find(are_remnants)?, strategy))
}

/// The files of each window, by its number.
fn windows<'a>(files: &[&'a FileMeta], strategy: &Strategy) -> BTreeMap<i64, Vec<&'a FileMeta>> {
    let mut windows: BTreeMap<i64, Vec<&FileMeta>> = BTreeMap::new();
    for file in files {
        windows.entry(strategy.window_of(file)).or_default().push(file);
    }
    windows
}

/// The merge of as many of `inputs` as one compaction takes.
fn merge_of(mut inputs: Vec<&FileMeta>, strategy: &Strategy) -> Pick {
    assert!(inputs.len() > 1, "a merge of one file would be picked forever");
    inputs.truncate(strategy.max_inputs.max(2));
    let window = inputs.iter().map(|file| strategy.window_of(file)).max().unwrap_or(0);
    let inputs: Vec<FileId> = inputs.iter().map(|file| file.id).collect();
    Pick { window: window.saturating_mul(strategy.window), inputs, is_split: false }
}

fn spans_windows(file: &FileMeta, strategy: &Strategy) -> bool {
    file.first_time.div_euclid(strategy.window) < strategy.window_of(file)
}

/// The sequences of the oldest and the newest version in `files`.
fn sequences(files: &[&FileMeta]) -> (u64, u64) {
    let first = files.iter().map(|file| file.first_sequence.0).min();
    let last = files.iter().map(|file| file.last_sequence.0).max();
    (first.unwrap_or(0), last.unwrap_or(0))
}

/// The overlapping files of the runs that `rule` wants merged. The rule applies to each of the [`chains`] separately,
/// because a lookup reads only one chain.
fn similar_runs<'a>(files: &[&'a FileMeta], rule: Rule, scale: Scale) -> Option<Vec<&'a FileMeta>> {
    chains(files.to_vec()).into_iter().filter(|chain| chain.len() > 1).find_map(|chain| {
        let mut by_weight = runs(&chain);
        by_weight.sort_by_cached_key(|run| (scale.part(run).weight, run[0].id));
        let parts = Vec::from_iter(by_weight.iter().map(|run| scale.part(run)));
        let chosen = by_weight[rule.among_sorted(&parts)?].concat();

        // The chosen runs may form several chains. Take the one in which most runs overlap, because a merge lowers the
        // number of runs only there.
        chains(chosen).into_iter().min_by_key(|chain| Reverse(runs(chain).len()))
    })
}

fn is_large_flush(file: &FileMeta, strategy: &Strategy) -> bool {
    file.level == 0 && is_large(strategy.scale, file.bytes, file.rows)
}

/// Adjacent files of one run that are due, and have at most `bytes_max`. A file that `may_take` refuses counts as too
/// large.
fn adjacent_files<'a>(
    files: &[&'a FileMeta],
    rule: Rule,
    may_take: &dyn Fn(&FileMeta) -> bool,
    scale: Scale,
    bytes_max: u64,
) -> Option<Vec<&'a FileMeta>> {
    let part = |file: &[&FileMeta]| match may_take(file[0]) {
        true => scale.part(file),
        false => Part { bytes: u64::MAX, ..scale.part(file) },
    };
    runs(files).into_iter().find_map(|run| {
        let parts = Vec::from_iter(run.chunks(1).map(part));
        Some(run[rule.among_adjacent(&parts, bytes_max)?].to_vec())
    })
}

/// The files of adjacent `windows` that are due, and fit in one shared file.
fn small_windows<'a>(
    windows: &[Vec<&'a FileMeta>],
    rule: Rule,
    scale: Scale,
    output_bytes: u64,
) -> Option<Vec<&'a FileMeta>> {
    // A window that a strict compaction has written must not share a file, so it counts as too large.
    let part = |files: &Vec<&FileMeta>| match files.iter().any(|file| file.level == STRICT_LEVEL) {
        true => Part { bytes: u64::MAX, ..scale.part(files) },
        false => scale.part(files),
    };
    let parts = Vec::from_iter(windows.iter().map(part));
    Some(windows[rule.among_adjacent(&parts, output_bytes.min(SHARED_BYTES))?].concat())
}

/// Cuts `files` into chains that overlaps of keys connect. Each is in key order, so each prefix is a chain too.
fn chains(mut files: Vec<&FileMeta>) -> Vec<Vec<&FileMeta>> {
    sort(&mut files);
    let mut chains: Vec<Vec<&FileMeta>> = Vec::new();
    let mut reached = None;
    for file in files {
        match chains.last_mut() {
            Some(chain) if reached >= Some(&file.first_key) => chain.push(file),
            _ => chains.push(vec![file]),
        }
        reached = reached.max(Some(&file.last_key));
    }
    chains
}

/// The fewest sets of files with disjoint key ranges, each in key order.
pub fn runs<'a>(files: &[&'a FileMeta]) -> Vec<Vec<&'a FileMeta>> {
    let mut files = files.to_vec();
    sort(&mut files);
    let mut runs: Vec<Vec<&FileMeta>> = Vec::new();
    for file in files {
        // A file continues the run that ends closest before it. So the outputs of one merge stay in one run.
        let ends = runs.iter().enumerate().map(|(at, run)| (&run[run.len() - 1].last_key, at));
        match ends.filter(|(end, _)| **end < file.first_key).max() {
            Some((_, at)) => runs[at].push(file),
            None => runs.push(vec![file]),
        }
    }
    runs
}

fn sort(files: &mut [&FileMeta]) {
    files.sort_by(|a, b| (&a.first_key, &a.last_key, a.id).cmp(&(&b.first_key, &b.last_key, b.id)));
}
