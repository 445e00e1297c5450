//! Tells the pure rule of [`compaction`](crate::storage::compaction) what it needs to know of a replica: its files, its
//! thresholds, its room, and the oldest sequence that scans and pins need.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use seedbed_io::runtime::Instant;

use crate::disk::room_of;
use crate::region::Region;
use crate::storage::FileId;
use crate::storage::compaction::{Strategy, Survey, Task, Tree, Widths, inferred_window, is_large};
use crate::storage::version::Version;
use crate::types::{IndexId, Purpose, Room, Sequence, TimeUnit};

/// A tree's garbage is freed when it reaches this percentage. So the tree is less than twice as large as after a full
/// merge.
const DEAD_PERCENT: u64 = 40;

/// The same on a disk that is short of space.
const SHORT_DEAD_PERCENT: u64 = 12;

/// The pause between a survey and the next weighing of the tree's files. It lasts at least [`WEIGH_PAUSE_FACTOR`] times
/// as long as the survey did. A weighing can trigger another survey, so this limits such surveys to 1 % of the time.
const WEIGH_PAUSE: Duration = Duration::from_secs(30);
const WEIGH_PAUSE_FACTOR: u32 = 100;

/// What a round of the worker aims at.
pub(super) struct Goal {
    pub strategy: Strategy,
    /// For a manual compaction: the newest flushed sequence when it began. It ignores later garbage and later flushes.
    pub asked_at: Option<Sequence>,
}

impl Goal {
    /// Also frees all garbage up to the sequence `upto`.
    pub(crate) fn freeing_all(self, upto: Sequence) -> Goal {
        Goal { strategy: Strategy { dead_percent: 0, ..self.strategy }, asked_at: Some(upto) }
    }
}

/// A task, and the state in which it was chosen.
pub(super) struct Chosen {
    pub task: Task,
    pub version: Arc<Version>,
    /// The task's index, or `None` for the table's rows.
    pub index: Option<IndexId>,
    /// The oldest sequence that must stay readable.
    pub oldest: Sequence,
}

impl Chosen {
    pub(crate) fn tree(&self) -> &Version {
        self.version.tree(self.index).expect("the task was chosen in this version")
    }
}

/// The findings of each tree.
#[derive(Default)]
pub(super) struct Surveys(BTreeMap<Option<IndexId>, Findings>);

/// What the worker has learned from reading the files of a tree.
pub(super) struct Findings {
    premise: Premise,
    /// The last survey.
    pub survey: Survey,
    /// An entry for each file whose versions may differ in width.
    pub widths: BTreeMap<FileId, Widths>,
    /// The files that a task could not read. The replica is reopened when one is readable again.
    pub damaged: BTreeSet<FileId>,
    /// The tree's files are not weighed before this time. See [`WEIGH_PAUSE`].
    weighs_from: Instant,
}

/// The state of a tree that its [`Findings`] depend on. They are discarded when it changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Premise {
    /// Marks name files by their ids, and positions in them.
    generation: u64,
    /// A backfill adds entries with old sequences, which the rule would not count as new.
    is_backfilling: bool,
}

impl Surveys {
    /// Leaves a file out of the later tasks.
    pub(crate) fn record_damage(&mut self, index: Option<IndexId>, file: FileId) {
        if let Some(findings) = self.0.get_mut(&index) {
            findings.damaged.insert(file);
        }
    }

    pub(crate) fn forget_damage(&mut self) {
        self.0.values_mut().for_each(|findings| findings.damaged.clear());
    }
}

impl Findings {
    fn new(premise: Premise) -> Findings {
        let (widths, damaged) = (BTreeMap::new(), BTreeSet::new());
        Findings { premise, survey: Survey::default(), widths, damaged, weighs_from: Instant::now() + WEIGH_PAUSE }
    }

    pub(crate) fn record_survey(&mut self, survey: Survey, took: Duration) {
        self.survey = survey.after(&self.survey);
        self.weighs_from = Instant::now() + WEIGH_PAUSE.max(took * WEIGH_PAUSE_FACTOR);
    }

    /// Discards the findings if `premise` has changed. Then updates `widths` to the current files of `tree`.
    fn update(&mut self, premise: Premise, tree: &Version) {
        if self.premise != premise {
            *self = Findings::new(premise);
        }
        self.widths.retain(|file, _| tree.ssts.contains_key(file));
        for (file, sst) in &tree.ssts {
            if let Entry::Vacant(entry) = self.widths.entry(*file)
                && let Some(widths) = Widths::of(sst)
            {
                entry.insert(widths);
            }
        }
    }
}

impl Region {
    /// The goal of an automatic round, or of a manual one (`is_asked`).
    pub(super) fn goal(&self, is_asked: bool, is_strict: bool) -> Goal {
        Goal {
            strategy: self.strategy(is_asked, is_strict),
            asked_at: is_asked.then(|| self.version().flushed.sequence),
        }
    }

    /// The table's settings, or else the node's. A manual compaction leaves one run in each window, and no garbage.
    pub(in crate::region) fn strategy(&self, is_asked: bool, is_strict: bool) -> Strategy {
        let options = &self.engine.options;
        let (version, window) = {
            let state = self.state.lock();
            (state.version.clone(), state.window)
        };
        let schema = version.schema();
        let table = schema.options();
        let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let unit = schema.time_unit().unwrap_or(TimeUnit::Second);
        let runs = |of_table: Option<u64>, of_node| if is_asked { 1 } else { count(of_table.unwrap_or(of_node)) };
        let window = table.compaction_window_ms.map(|ms| unit.of_ms(ms)).or(window);
        Strategy {
            window: window.unwrap_or_else(|| inferred_window(version.ssts.values().map(|sst| sst.meta()), unit)),
            is_strict: is_strict && schema.time_index().is_some(),
            active_runs: runs(table.compaction_active_runs, options.compaction_active_runs),
            inactive_runs: runs(table.compaction_inactive_runs, options.compaction_inactive_runs),
            small_files: count(options.compaction_small_files),
            max_inputs: count(options.compaction_max_inputs),
            output_bytes: options.compaction_output_bytes.min(self.file_bytes_max()),
            dead_percent: match is_asked {
                true => 0,
                false if self.is_short_of_space() => SHORT_DEAD_PERCENT,
                false => DEAD_PERCENT,
            },
            scale: options.scale(),
        }
    }

    /// The next task of a tree, and the tree's findings. `None` if the tree is at rest or gone.
    pub(super) fn choose<'a>(
        &self,
        index: Option<IndexId>,
        goal: &Goal,
        surveys: &'a mut Surveys,
    ) -> Option<(Chosen, &'a mut Findings)> {
        let (version, passed) = {
            let mut state = self.state.lock();
            (state.version.clone(), state.horizon.passed())
        };
        let flushed = &version.tree(index)?.flushed;
        // No scan needs the older versions of a view that is being filled, and each lookup would pass over them.
        let passed = if index.is_none() && self.is_bulk_filled(None) { Some(flushed.sequence) } else { passed };
        let bounds = [Some(passed.unwrap_or(Sequence(0))), flushed.pinned, goal.asked_at];
        let oldest = bounds.into_iter().flatten().fold(flushed.sequence, Sequence::min);
        self.choose_at(version, index, oldest, goal, Instant::now(), surveys)
    }

    /// Whether a task will be due once the running scans have ended, and the present pins are flushed.
    pub(super) fn will_have_work(&self, now: Instant, surveys: &mut Surveys) -> bool {
        let (version, pinned) = {
            let state = self.state.lock();
            (state.version.clone(), state.side.pinned())
        };
        surveys.0.retain(|index, _| version.tree(*index).is_some());
        let oldest = pinned.into_iter().fold(version.flushed.sequence, Sequence::min);
        let goal = self.goal(false, false);
        version.trees().any(|(index, _)| self.choose_at(version.clone(), index, oldest, &goal, now, surveys).is_some())
    }

    /// The earliest end of a pause between weighings at which a task will be due.
    pub(super) fn next_weighing(&self, now: Instant, surveys: &mut Surveys) -> Option<Instant> {
        let ends = BTreeSet::from_iter(surveys.0.values().map(|findings| findings.weighs_from));
        ends.into_iter().find(|end| *end > now && self.will_have_work(*end, surveys))
    }

    /// Whether the files keep versions for a pin that has gone or moved. Compaction knows only the flushed pins.
    pub(super) fn has_released_pin(&self) -> bool {
        let state = self.state.lock();
        let flushed = &state.version.flushed;
        flushed.pinned.is_some_and(|old| old < flushed.sequence && state.side.pinned() != Some(old))
    }

    /// Whether no running scan reads before `sequence`.
    pub(super) fn have_scans_passed(&self, sequence: Sequence) -> bool {
        self.state.lock().horizon.passed() >= Some(sequence)
    }

    /// Whether a released pin is worth a flush. That of a view moves all the time while its table is written.
    pub(super) fn is_flush_urgent(&self) -> bool {
        let is_pinned = self.state.lock().side.pinned().is_some();
        !is_pinned || self.have_scans_passed(self.visible()) || self.is_short_of_space()
    }

    fn choose_at<'a>(
        &self,
        version: Arc<Version>,
        index: Option<IndexId>,
        oldest: Sequence,
        goal: &Goal,
        now: Instant,
        surveys: &'a mut Surveys,
    ) -> Option<(Chosen, &'a mut Findings)> {
        // Bring the tree's findings up to date.
        let tree = version.tree(index)?;
        let has_backfilled_rows =
            || tree.memtables().filter_map(|one| one.sequences()).any(|(first, _)| first <= tree.flushed.sequence);
        let is_backfilling = index.is_some() && (self.is_tree_filling(index) || has_backfilled_rows());
        let premise = Premise { generation: tree.generation, is_backfilling };
        let findings = surveys.0.entry(index).or_insert_with(|| Findings::new(premise));
        findings.update(premise, tree);

        // Describe the tree for the pure rule.
        let rules = &tree.flushed.rules;
        let dropped = tree.ssts.iter().map(|(id, sst)| (*id, sst.dropped_bytes(&rules.schema)));
        let room = |room: Room| room.free_bytes.saturating_sub(room.needed(0, Purpose::Rewrite));
        let oldest = oldest.max(tree.oldest).max(findings.survey.horizon);
        let (damaged, files) =
            tree.ssts.values().map(|sst| sst.meta()).partition(|file| findings.damaged.contains(&file.id));
        let known = Tree {
            files,
            damaged,
            widths: &findings.widths,
            dropped: dropped.filter(|(_, bytes)| *bytes > 0).collect(),
            rules,
            oldest,
            survey: &findings.survey,
            room: room_of(self.engine.disk.as_ref()).map_or(u64::MAX, room),
            asked_at: goal.asked_at,
            // If the table sets its own window length, its windows never share a file.
            shares_windows: version.schema().options().compaction_window_ms.is_none(),
            may_weigh: goal.asked_at.is_none() && now >= findings.weighs_from && !self.is_bulk_filled(index),
        };

        // Choose the task. Automatic merges wait longer while a large fill writes the tree.
        let task = match goal.asked_at.is_none() && self.is_deferred(index) {
            // An index takes its table's writes while its backfill is paused. A view takes only its fill.
            true => known.next(&deferring(&goal.strategy)).filter(|task| index.is_some() || *task != Task::Survey)?,
            false => known.next(&goal.strategy)?,
        };
        Some((Chosen { task, version, index, oldest }, findings))
    }

    /// Whether a large fill reads little of this tree, because it folds no groups.
    fn is_deferred(&self, index: Option<IndexId>) -> bool {
        let has_groups = self.program.as_ref().is_some_and(|program| program.fold().is_some());
        (!has_groups || self.has_backlog()) && self.is_bulk_filled(index)
    }

    /// Whether a tree is large and still being filled. No query reads it then.
    fn is_bulk_filled(&self, index: Option<IndexId>) -> bool {
        let version = self.version();
        let files = version.tree(index).into_iter().flat_map(|tree| tree.ssts.values());
        let (bytes, rows) = files.fold((0, 0), |(bytes, rows), sst| (bytes + sst.meta().bytes, rows + sst.meta().rows));
        is_large(self.engine.options.scale(), bytes, rows) && self.is_tree_filling(index)
    }

    fn is_tree_filling(&self, index: Option<IndexId>) -> bool {
        match index {
            Some(index) => self.index_status().iter().any(|status| status.index == index && !status.is_complete),
            None => self.is_filling(),
        }
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        room_of(self.engine.disk.as_ref()).is_some_and(Room::is_short)
    }
}

/// Lets a tree collect as many runs as one compaction can merge, and any number of small files.
fn deferring(strategy: &Strategy) -> Strategy {
    let active_runs = strategy.active_runs.max(strategy.max_inputs - 1);
    Strategy { active_runs, small_files: usize::MAX, ..strategy.clone() }
}
