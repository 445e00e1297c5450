//! Finds the dead versions of a tree. A *survey* reads only keys, and marks each version that no read needs.
//!
//! A *sweep* then rewrites one file without its marked versions. It needs no other input, so it stays in its time
//! window, and needs room only for the rest of that file.
//!
//! # Invariants
//!
//! * A marked version can be dropped at any later time, whichever other files have been swept or merged by then.
//! * So a tombstone is not marked while another file has an older version of its row. That version *holds* it.
//! * Nor is it marked while a damaged file, which the survey leaves out, may have one.
//! * Marks are only in memory. A reopened replica surveys again if its files give a reason.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;

use super::overlap::{components, neighbours};
use super::size::Size;
use super::widths::{Weighing, Widths, widest};
use crate::error::Result;
use crate::storage::FileId;
use crate::storage::merge::Merge;
use crate::storage::range::{Hidden, Moved};
use crate::storage::rules::Rules;
use crate::storage::scan::{Left, Retention};
use crate::storage::sst::{FileMeta, Sst};
use crate::types::{Key, MergeMode, Op, Sequence};

/// The most buckets of a file's [`Times`].
const BUCKETS: usize = 256;

/// What a survey found. The default is that of a tree that was never surveyed.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The marks are right for reads at this sequence and later ones.
    pub horizon: Sequence,
    /// What range tombstones hid at the horizon.
    pub(super) hidden: Hidden,
    /// The newest version in the surveyed files.
    pub(super) newest: Sequence,
    /// The size of those files.
    pub(super) size: Size,
    /// The bytes that sweeps have freed. The count restarts at the first survey after a flush.
    pub(super) freed_bytes: u64,
    /// An entry for each of those files. It outlives the file, whose dead versions a merge may have kept.
    pub(super) files: BTreeMap<FileId, Marks>,
}

/// What a survey found in one file.
#[derive(Debug, Default)]
pub(super) struct Marks {
    /// For each version, in the file's order: whether it stays. `None`: all do.
    pub kept: Option<BooleanBuffer>,
    /// The marked versions.
    pub dead: Size,
    /// The tombstones in other files that its marked versions hold.
    pub held: Size,
    /// With [`MergeMode::LastNonNull`]: the versions that a merge would fold into newer ones.
    pub foldable: Size,
    /// For each version: whether it is foldable. `None`: none is.
    pub folded: Option<BooleanBuffer>,
    /// An upper bound of the bytes that `dead` and `foldable` miss. Until the file is weighed, both assume versions of
    /// average size.
    pub unweighed_bytes: u64,
    /// The times of the versions that stay, if some rows of the tree have expired.
    pub times: Option<Times>,
}

/// A histogram of times. Its buckets widen as needed, and empty ones cost nothing.
#[derive(Debug)]
pub(super) struct Times {
    /// A bucket has the times that are equal without this many low bits.
    shift: u32,
    counts: BTreeMap<i64, u64>,
    first_sequence: Sequence,
}

impl Survey {
    /// Surveys the intact files of one tree. `widths` has those whose versions differ in width.
    pub(crate) async fn take(
        ssts: &[Arc<Sst>],
        damaged: &[&FileMeta],
        widths: &BTreeMap<FileId, Widths>,
        rules: &Arc<Rules>,
        horizon: Sequence,
        batch_rows: usize,
    ) -> Result<Survey> {
        let files = Vec::from_iter(ssts.iter().map(|sst| sst.meta()));
        let mut marker = Marker::new(&files, damaged, rules, horizon);
        for group in marker.groups() {
            let versions = Merge::keys(rules, group.iter().map(|at| ssts[*at].clone()), batch_rows);
            versions.walk(&mut |input, key, sequence, op| marker.see(group[input], key, sequence, op)).await?;
        }
        Ok(marker.finish(widths))
    }

    /// Carries `freed_bytes` over from the `previous` survey, unless a flush has added newer versions since.
    pub(crate) fn after(self, previous: &Survey) -> Survey {
        Survey { freed_bytes: if self.newest <= previous.newest { previous.freed_bytes } else { 0 }, ..self }
    }

    /// Reads the widths of a file's versions, and gives its marked versions their own bytes.
    pub(crate) async fn weigh(&mut self, sst: &Sst) -> Result<Widths> {
        let marks = self.files.get_mut(&sst.meta().id);
        let (kept, folded) = marks.as_ref().map(|marks| (marks.kept.clone(), marks.folded.clone())).unwrap_or_default();
        let mut weighing = Weighing::new(kept, folded);
        sst.weigh(&mut |bytes| weighing.see(bytes)).await?;

        if let Some(marks) = marks {
            marks.dead.bytes = weighing.dead_bytes as u64;
            marks.foldable.bytes = weighing.foldable_bytes as u64;
            marks.unweighed_bytes = 0;
        }
        Ok(weighing.widths())
    }

    /// For each version of `file`: whether it stays. `None`: all do.
    pub(crate) fn kept(&self, file: FileId) -> Option<BooleanBuffer> {
        self.files.get(&file)?.kept.clone()
    }

    /// Notes that the marked versions of `file` are gone. The tombstones that they held are still there.
    pub(crate) fn swept(&mut self, file: FileId) {
        if let Some(marks) = self.files.get_mut(&file) {
            self.freed_bytes = self.freed_bytes.saturating_add(marks.dead.bytes);
            *marks = Marks { held: marks.held, foldable: marks.foldable, ..Marks::default() };
        }
    }

    /// The versions in the surveyed files.
    pub(crate) fn versions(&self) -> u64 {
        self.size.versions
    }

    /// What a full merge would free, of the versions that were surveyed and not swept since.
    pub(crate) fn garbage(&self) -> Size {
        self.files.values().map(|marks| marks.dead + marks.held + marks.foldable).sum()
    }
}

/// Marks versions. It must see those of each group in the order of a merge: by key, and then newest first.
pub(super) struct Marker<'a> {
    files: &'a [&'a FileMeta],
    /// The key ranges of the damaged files. The survey cannot read them, so they may hold any row in those ranges.
    damaged: Retention,
    rules: &'a Rules,
    horizon: Sequence,
    hidden: Hidden,
    moved: Option<Moved>,
    tallies: Vec<Tally>,
    row: Row,
}

/// The marks of a file so far.
struct Tally {
    kept: BooleanBufferBuilder,
    /// Whether each version is foldable, up to the last one that is. [`Marker::finish`] pads the rest.
    folded: BooleanBufferBuilder,
    /// The number of tombstones that it holds, by their file.
    held: BTreeMap<usize, u64>,
    times: Option<Times>,
}

/// The row whose versions at or before the horizon are being marked.
#[derive(Default)]
struct Row {
    key: Option<Key>,
    /// Whether a newer version hides all further ones.
    is_closed: bool,
    /// The file and position of the tombstone that closed it, while that is marked.
    tombstone: Option<(usize, usize)>,
}

impl<'a> Marker<'a> {
    pub(crate) fn new(
        files: &'a [&'a FileMeta],
        damaged: &[&FileMeta],
        rules: &'a Rules,
        horizon: Sequence,
    ) -> Marker<'a> {
        let hidden = rules.ranges.upto(horizon);
        let damaged = Retention { horizon, hidden, left: damaged.iter().map(|file| Left::of(file)).collect() };
        let bits = || BooleanBufferBuilder::new(0);
        let tally = |_| Tally { kept: bits(), folded: bits(), held: BTreeMap::new(), times: None };
        let tallies = files.iter().map(tally).collect();
        Marker {
            files,
            damaged,
            rules,
            horizon,
            hidden,
            moved: hidden.moved(&rules.schema),
            tallies,
            row: Row::default(),
        }
    }

    /// The files to read, by their positions. No two groups share a row. The other files have no dead version.
    pub(crate) fn groups(&self) -> Vec<Vec<usize>> {
        let has_time = self.rules.schema.time_index().is_some();
        let is_clean =
            |file: &FileMeta| dead_at_most(file, self.rules) == 0 && !self.hidden.may_hide_of(file, has_time);
        let mut groups = components(&neighbours(self.files));
        groups.retain(|group| !matches!(group[..], [lone] if is_clean(self.files[lone])));
        groups
    }

    /// Marks the next version of the file at position `file`.
    pub(crate) fn see(&mut self, file: usize, key: &Key, sequence: Sequence, op: Op) {
        let time = self.rules.schema.time_index().and_then(|_| key.time());
        if self.hidden.hides(sequence, time) || self.moved.as_ref().is_some_and(|moved| moved.has(key, sequence)) {
            return self.tallies[file].kept.append(false);
        }
        let is_kept =
            sequence > self.horizon || self.rules.appends(sequence) || self.is_needed(file, key, sequence, op);

        let tally = &mut self.tallies[file];
        tally.kept.append(is_kept);
        // A marked tombstone may yet be held.
        let may_stay = is_kept || op == Op::Delete;
        if let Some(time) = time
            && may_stay
            && self.rules.ranges.watermark().is_some()
        {
            tally.times.get_or_insert_with(Times::new).add(time, sequence);
        }
    }

    /// Whether a read at the horizon needs this version, as far as the newer ones tell.
    fn is_needed(&mut self, file: usize, key: &Key, sequence: Sequence, op: Op) -> bool {
        let is_newest = self.row.key.as_ref() != Some(key);
        if is_newest {
            self.row = Row { key: Some(key.clone()), ..Row::default() };
        }

        if self.row.is_closed {
            // Without the tombstone, this version would be visible until its own file is swept.
            if let Some((other, position)) = self.row.tombstone.take_if(|(other, _)| *other != file) {
                self.tallies[other].kept.set_bit(position, true);
                *self.tallies[file].held.entry(other).or_default() += 1;
            }
            return false;
        }

        match op {
            Op::Put => {
                self.row.is_closed = self.rules.mode() != MergeMode::LastNonNull;
                // A damaged file may hold a version between this one and the newer one. No merge can fold them then.
                if !is_newest && !self.damaged.has_older(key, Sequence(u64::MAX)) {
                    let tally = &mut self.tallies[file];
                    tally.folded.resize(tally.kept.len());
                    tally.folded.append(true);
                }
                true
            }
            Op::Delete if self.damaged.has_older(key, sequence) => {
                self.row.is_closed = true;
                true
            }
            Op::Delete => {
                self.row.is_closed = true;
                self.row.tombstone = Some((file, self.tallies[file].kept.len()));
                false
            }
        }
    }

    pub(crate) fn finish(self, widths: &BTreeMap<FileId, Widths>) -> Survey {
        let marks = |(file, mut tally): (&&FileMeta, Tally)| {
            let kept = tally.kept.finish();
            assert!(kept.is_empty() || kept.len() as u64 == file.rows, "a survey has read only a part of {}", file.id);
            let dead = Size::part_of(file, (kept.len() - kept.count_set_bits()) as u64);
            if !tally.folded.is_empty() {
                tally.folded.resize(kept.len());
            }
            let folded = tally.folded.finish();
            let foldable = Size::part_of(file, folded.count_set_bits() as u64);

            let marked = dead + foldable;
            let bytes_max = |widths: &Widths| widest(widths.classes.clone(), marked.versions).bytes;
            let marks = Marks {
                kept: (dead.versions > 0).then_some(kept),
                dead,
                held: tally.held.iter().map(|(other, count)| Size::part_of(self.files[*other], *count)).sum(),
                foldable,
                folded: (foldable.versions > 0).then_some(folded),
                unweighed_bytes: widths.get(&file.id).map_or(0, bytes_max).saturating_sub(marked.bytes),
                times: tally.times,
            };
            (file.id, marks)
        };
        Survey {
            horizon: self.horizon,
            hidden: self.hidden,
            newest: self.files.iter().map(|file| file.last_sequence).max().unwrap_or_default(),
            size: self.files.iter().map(|file| Size::of(file)).sum(),
            freed_bytes: 0,
            files: self.files.iter().zip(self.tallies).map(marks).collect(),
        }
    }
}

/// An upper bound of the tombstones in `file`, and of the versions that it replaces itself.
pub(super) fn dead_at_most(file: &FileMeta, rules: &Rules) -> u64 {
    // A file that was written in append mode has not counted the versions from before that mode.
    let is_uncounted = rules.mode() == MergeMode::Append && file.first_sequence <= rules.appends_after;
    if is_uncounted { file.rows } else { file.dead }
}

impl Times {
    fn new() -> Times {
        Times { shift: 0, counts: BTreeMap::new(), first_sequence: Sequence(u64::MAX) }
    }

    fn add(&mut self, time: i64, sequence: Sequence) {
        self.first_sequence = self.first_sequence.min(sequence);
        *self.counts.entry(time >> self.shift).or_default() += 1;
        while self.counts.len() > BUCKETS {
            self.shift += 1;
            for (bucket, count) in std::mem::take(&mut self.counts) {
                *self.counts.entry(bucket >> 1).or_default() += count;
            }
        }
    }

    /// An upper bound of the versions that `hidden` hides.
    pub(crate) fn hidden_by(&self, hidden: &Hidden) -> u64 {
        let may_be_hidden =
            |(bucket, _): &(&i64, &u64)| hidden.hides(self.first_sequence, Some(**bucket << self.shift));
        self.counts.iter().take_while(may_be_hidden).map(|(_, count)| count).sum()
    }
}
