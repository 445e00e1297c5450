//! Frees space by one rule: a tree is cleaned when its *garbage* may have reached `dead_percent`.
//!
//! Garbage is what a full merge would free: tombstones, replaced versions, hidden rows and dropped columns. It is
//! measured in versions and in bytes, and either measure can make a task due.
//!
//! 1. The files' metadata give an upper bound of the garbage that has appeared since the last [survey](super::survey).
//! 2. When that bound and the known garbage reach the percentage, the tree is surveyed again.
//! 3. Each file that is at least two thirds of the percentage garbage is swept.
//!
//! Step 3 leaves less than step 2 needs. So a tree at rest is below the percentage, and each survey is paid for by new
//! versions. A tombstone weighs on the file whose version holds it, because only the sweep of that file releases it.
//! Versions after a pin are no garbage, so they start nothing.
//!
//! These steps mostly assume that a version has the average size, although a few wide versions may hold most bytes. So
//! from time to time the bound assumes that the widest versions are the garbage. If that bound reaches the percentage,
//! the files are [weighed](super::widths): the size of each version is measured. The tree is then surveyed if the bound
//! still reaches the percentage. This work is not amortized over new writes, so the caller limits how often it runs.

use std::collections::BTreeMap;

use super::merges::{self, Leeway};
use super::overlap::{components, neighbours};
use super::size::Size;
use super::survey::{Marks, Survey, dead_at_most};
use super::widths::{Widths, widest};
use super::{Pick, Strategy};
use crate::storage::FileId;
use crate::storage::rules::Rules;
use crate::storage::sst::FileMeta;
use crate::types::{MergeMode, Sequence};

/// What compaction knows of a tree.
pub(crate) struct Tree<'a> {
    /// The intact files.
    pub files: Vec<&'a FileMeta>,
    /// The files that cannot be read. No task takes them, except their removal.
    pub damaged: Vec<&'a FileMeta>,
    /// The widths in each file whose versions may differ in width.
    pub widths: &'a BTreeMap<FileId, Widths>,
    /// The bytes of dropped columns in each file that has some.
    pub dropped: BTreeMap<FileId, u64>,
    /// The rules as of the last flush.
    pub rules: &'a Rules,
    /// Reads at this sequence and later ones must remain possible. It is not before the survey's horizon.
    pub oldest: Sequence,
    pub survey: &'a Survey,
    /// The bytes that a task may write before the disk is full.
    pub room: u64,
    /// For a manual compaction: the newest flushed sequence when it began. Later flushes are not merged.
    pub asked_at: Option<Sequence>,
    /// Whether small windows may share a file.
    pub shares_windows: bool,
    /// Whether the tasks that are not urgent may run now. They search for garbage among wide versions, and merge the
    /// small files that sweeps leave.
    pub may_weigh: bool,
}

/// One step of compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Removes files that hold only garbage, without reading them.
    Remove(Vec<FileId>),
    /// Rewrites a file without its garbage.
    Sweep(FileId),
    /// Merges or splits files.
    Merge(Pick),
    /// Finds the garbage.
    Survey,
    /// Finds the widths of a file's versions, and so the bytes of its garbage.
    Weigh(FileId),
}

/// Which versions a bound takes for the garbage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Assume {
    Average,
    Widest,
}

impl Tree<'_> {
    /// The next task, or `None` if the tree is at rest. A task that may lack room comes after all others.
    pub(crate) fn next(&self, strategy: &Strategy) -> Option<Task> {
        assert!(self.oldest >= self.survey.horizon, "the marks would drop versions that a read needs");
        let all = self.files.iter().chain(&self.damaged);
        let gone = Vec::from_iter(all.filter(|file| self.is_all_garbage(file)).map(|file| file.id));
        if !gone.is_empty() {
            return Some(Task::Remove(gone));
        }

        let leeway = Leeway { shares_windows: self.shares_windows, is_manual: self.asked_at.is_some() };
        let merge = merges::pick(&self.mergeable(), strategy, leeway).map(|pick| self.fitted(pick));
        let rewrites = [self.sweep(strategy), self.fold(strategy), merge];
        let (fitting, large): (Vec<_>, Vec<_>) =
            rewrites.into_iter().flatten().partition(|(_, bytes)| *bytes <= self.room);
        let first = |tasks: Vec<(Task, u64)>| tasks.into_iter().next().map(|(task, _)| task);
        first(fitting).or_else(|| self.search(strategy)).or_else(|| self.gather(strategy)).or_else(|| first(large))
    }

    /// The files that a merge may take. A manual compaction that took later flushes would never end.
    fn mergeable(&self) -> Vec<&FileMeta> {
        // The versions that can be folded are all at or before `oldest`.
        let upto = self.asked_at.map_or(Sequence(u64::MAX), |asked_at| asked_at.max(self.oldest));
        self.files.iter().copied().filter(|file| file.first_sequence <= upto).collect()
    }

    fn is_all_garbage(&self, file: &FileMeta) -> bool {
        self.rules.ranges.upto(self.oldest).hides_file(file, self.has_time())
            || self.marks(file).is_some_and(|marks| marks.dead.versions == file.rows)
    }

    /// The due sweep that writes the least, with its bytes. Its space then makes room for the larger ones.
    fn sweep(&self, strategy: &Strategy) -> Option<(Task, u64)> {
        let due = |file: &&FileMeta| {
            let (dead, held) = self.marks(file).map(|marks| (marks.dead, marks.held)).unwrap_or_default();
            let freed = dead + self.dropped_of(file);
            let is_due = (freed + held).reaches(strategy.dead_percent * 2 / 3, Size::of(file));
            // Dead versions have a share of the dropped columns too, so do not subtract the sum.
            let bytes = file.bytes.saturating_sub(dead.bytes.max(self.dropped_of(file).bytes));
            is_due.then_some((bytes, file.id))
        };
        self.files.iter().filter_map(due).min().map(|(bytes, file)| (Task::Sweep(file), bytes))
    }

    /// With [`MergeMode::LastNonNull`], a row's versions must meet in one file before they become one. So if enough are
    /// foldable, their files are merged until none overlaps another.
    fn fold(&self, strategy: &Strategy) -> Option<(Task, u64)> {
        let foldable: Size = self.survey.files.values().map(|marks| marks.foldable).sum();
        if !foldable.reaches(strategy.dead_percent / 4, self.survey.size) {
            return None;
        }

        // Later flushes are left out, or this would never end. The outputs of this work have no marks.
        let mut files = self.mergeable();
        files.retain(|file| file.last_sequence <= self.survey.newest);
        let may_fold = |file: &&FileMeta| self.marks(file).is_none_or(|marks| marks.foldable.versions > 0);
        let merge = components(&neighbours(&files)).into_iter().find_map(|group| {
            let group = Vec::from_iter(group.into_iter().map(|at| files[at]));
            (group.len() > 1 && group.iter().any(may_fold)).then(|| merges::join(&group, strategy))?
        });
        merge.map(|pick| self.fitted(pick)).or_else(|| {
            let file = files.iter().find(|file| self.marks(file).is_some() && may_fold(file))?;
            Some((Task::Sweep(file.id), file.bytes))
        })
    }

    /// Merges the small files that sweeps leave, one for each large file. It does so only if the sweeps have freed at
    /// least as many bytes as remain, which bounds the write amplification.
    fn gather(&self, strategy: &Strategy) -> Option<Task> {
        let files = Vec::from_iter(self.files.iter().copied().filter(|file| file.last_sequence <= self.survey.newest));
        if !self.may_weigh || self.survey.freed_bytes < files.iter().map(|file| file.bytes).sum() {
            return None;
        }
        let (task, bytes) = self.fitted(merges::remnants(&files, strategy)?);
        (bytes <= self.room).then_some(task)
    }

    /// Shortens a merge to the inputs that have room, but not below two. Also returns their bytes.
    fn fitted(&self, mut pick: Pick) -> (Task, u64) {
        let bytes_of = |id: &FileId| self.files.iter().find(|file| file.id == *id).map_or(0, |file| file.bytes);
        let mut bytes: u64 = pick.inputs.iter().map(bytes_of).sum();
        while bytes > self.room && pick.inputs.len() > 2 {
            bytes -= pick.inputs.pop().as_ref().map_or(0, bytes_of);
        }
        (Task::Merge(pick), bytes)
    }

    /// The task that finds garbage, if enough may be there.
    fn search(&self, strategy: &Strategy) -> Option<Task> {
        let stored: Size = self.files.iter().map(|file| Size::of(file)).sum();
        let dropped: Size = self.files.iter().map(|file| self.dropped_of(file)).sum();
        let known = self.survey.garbage() + dropped;
        let may_be_enough = |more: Size| stored.versions > 0 && (known + more).reaches(strategy.dead_percent, stored);

        let neighbours = neighbours(&self.files);
        let (replaced, hidden) =
            (self.newly_replaced(&neighbours, Assume::Average), self.newly_hidden(Assume::Average));
        let remaining = self.files.iter().filter(|file| self.marks(file).is_some()).count();
        let has_changed = replaced + hidden != Size::default() || remaining < self.survey.files.len();
        // Truncated and expired rows count twice, so they trigger a survey sooner. They are mostly in the oldest files,
        // whose sweeps write little and free much.
        if has_changed && may_be_enough(replaced + hidden + hidden) {
            return Some(Task::Survey);
        }
        if !self.may_weigh {
            return None;
        }

        // Compute the bound again, assuming that the widest versions are the garbage.
        let unweighed =
            Size { versions: 0, bytes: self.survey.files.values().map(|marks| marks.unweighed_bytes).sum() };
        let suspected = self.newly_replaced(&neighbours, Assume::Widest) + self.newly_hidden(Assume::Widest);
        if !may_be_enough(suspected + unweighed) {
            return None;
        }
        let doubtful = self.files.iter().zip(&neighbours).filter(|(file, others)| self.needs_weighing(file, others));
        let largest = doubtful.map(|(file, _)| (file.bytes, file.id)).max();
        largest.map(|(_, file)| Task::Weigh(file)).or(has_changed.then_some(Task::Survey))
    }

    /// Whether weighing `file` could improve the estimate of its garbage.
    fn needs_weighing(&self, file: &FileMeta, neighbours: &[usize]) -> bool {
        let may_have_garbage = !neighbours.is_empty()
            || dead_at_most(file, self.rules) > 0
            || self.rules.ranges.upto(self.oldest).may_hide_of(file, self.has_time());
        let is_unknown = self.widths.get(&file.id).is_some_and(|widths| !widths.is_measured);
        (is_unknown && may_have_garbage) || self.marks(file).is_some_and(|marks| marks.unweighed_bytes > 0)
    }

    /// An upper bound of the garbage that the versions after the survey's horizon have made. Each of them replaces at
    /// most one older version, and may itself be a tombstone.
    fn newly_replaced(&self, neighbours: &[Vec<usize>], assume: Assume) -> Size {
        let appends = self.rules.mode() == MergeMode::Append;
        let upto = if appends { self.oldest.min(self.rules.appends_after) } else { self.oldest };

        let mut garbage = Size::default();
        for (file, neighbours) in self.files.iter().zip(neighbours) {
            // An index has up to two entries for each sequence.
            let since = self.survey.horizon.0.max(file.first_sequence.0.saturating_sub(1));
            let sequences = file.last_sequence.min(upto).0.saturating_sub(since);
            let new = sequences.saturating_mul(if file.index.is_some() { 2 } else { 1 }).min(file.rows);
            if new == 0 {
                continue;
            }
            let own = dead_at_most(file, self.rules).min(new.saturating_mul(2));
            garbage = garbage + widest(self.classes(file, assume), own);

            let mut older = Vec::from_iter(neighbours.iter().map(|other| self.files[*other]));
            older.retain(|other| other.first_sequence <= file.last_sequence);
            let replacing = new.min(older.iter().map(|other| other.rows).sum());

            // On average, a put replaces a version of its own width. A tombstone's width says nothing about the version
            // that it deletes, so assume the widest.
            let of_widest = if assume == Assume::Widest { replacing } else { replacing.min(file.dead) };
            let within_reach = older.iter().flat_map(|other| self.classes(other, assume)).collect();
            garbage = garbage + Size::part_of(file, replacing - of_widest) + widest(within_reach, of_widest);
        }
        garbage
    }

    /// An upper bound of the versions that range tombstones have hidden since the survey.
    fn newly_hidden(&self, assume: Assume) -> Size {
        let hidden = self.rules.ranges.upto(self.oldest);
        if hidden == self.survey.hidden {
            return Size::default();
        }
        let of_file = |file: &&FileMeta| match self.marks(file).and_then(|marks| marks.times.as_ref()) {
            Some(times) if hidden.shed == self.survey.hidden.shed => {
                widest(self.classes(file, assume), times.hidden_by(&hidden))
            }
            _ => Size::of(file),
        };
        self.files.iter().filter(|file| hidden.may_hide_of(file, self.has_time())).map(of_file).sum()
    }

    /// The versions of `file`, in classes of similar width.
    fn classes(&self, file: &FileMeta, assume: Assume) -> Vec<Size> {
        match self.widths.get(&file.id) {
            Some(widths) if assume == Assume::Widest => widths.classes.clone(),
            _ => vec![Size::of(file)],
        }
    }

    fn marks(&self, file: &FileMeta) -> Option<&Marks> {
        self.survey.files.get(&file.id)
    }

    fn dropped_of(&self, file: &FileMeta) -> Size {
        Size { versions: 0, bytes: self.dropped.get(&file.id).copied().unwrap_or(0) }
    }

    fn has_time(&self) -> bool {
        self.rules.schema.time_index().is_some()
    }
}
