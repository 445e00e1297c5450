//! The batch sizes that earlier releases picked. A scenario keeps such a size while its reviewed fill snapshot has it.
//!
//! Those releases let each rule race its fill. Their formulas must not change.

use super::estimate::{Estimate, Size};
use super::{Batches, DERIVED, Picked, inside};
use crate::scenario::model::{Rule, Scenario, WorkloadKind};
use crate::scenario::target::Region;
use crate::scenario::trigger::Trigger;

/// How many times `fill_window` batches had to follow the place of a rule that kills at once, and of any other rule.
const WINDOWS_AFTER_A_DEATH: u64 = 3;
const WINDOWS_AFTER_OTHERS: u64 = 10;
/// The oldest formula sized the batches for a fill's smallest table, unless the watched table then had more batches
/// than this.
const BATCHES_MAX: u64 = 1_000;
/// An aggregate combines pages of so many rows.
const COMBINED_PAGE_ROWS: u64 = 32_768;

/// The options that an earlier release ran with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Former {
    /// None: it picked nothing.
    picked: Option<Batches>,
    fill_chunk_rows: u64,
    fill_live_rows: u64,
}

/// The options that earlier releases picked, newest first, except those that equal today's pick, `now`. The estimate's
/// scenario must not have a picked option yet.
pub(super) fn other_than(estimate: &Estimate<'_>, now: Option<Batches>, live_rows: Option<u64>) -> Vec<Former> {
    let options = &estimate.scenario.cluster.options;
    let rules = || estimate.scenario.rules.iter().map(|drawn| &drawn.rule);
    let for_watched = rules().filter_map(|rule| estimate.for_watched_table(rule)).min();
    let for_smallest = rules().filter_map(|rule| estimate.for_smallest_table(rule)).min();

    let mut all = Vec::new();
    for rows in [for_watched, for_smallest] {
        let picked = rows.map(|fill_chunk_rows| Batches { fill_chunk_rows, fill_live_rows: live_rows });
        let fill_chunk_rows = rows.unwrap_or(options.fill_chunk_rows);
        let fill_live_rows = rows.and(live_rows).unwrap_or(options.fill_live_rows);
        all.extend((picked != now).then_some(Former { picked, fill_chunk_rows, fill_live_rows }));
    }
    all.dedup();
    all
}

impl Scenario {
    /// Whether earlier releases had another size for it, or for one of its cells.
    pub(crate) fn has_former_batches(&self) -> bool {
        self.seeds_of_cells().any(|seed| !self.of_seed(seed).0.former_batches.is_empty())
    }

    /// Gives the cell of `seed` the batch size, current or former, that matches most entries of `reviewed`. Each entry
    /// is the name of a fill, and its batch size in the reviewed snapshot.
    pub(crate) fn use_reviewed_batches(&mut self, seed: u64, reviewed: &[(&str, u64)]) {
        if let Some((_, cell)) = self.cells.get_mut(seed as usize) {
            cell.use_reviewed_batches(0, reviewed);
            self.picked = self.cells.iter().flat_map(|(_, cell)| cell.picked.clone()).collect();
            return;
        }

        let fills = Estimate::of(self).fills;
        let explained = |chunk_rows: u64| {
            let fits =
                |(fill, rows): &&(&str, u64)| fills.get(*fill).is_some_and(|(_, most)| chunk_rows.min(*most) == *rows);
            reviewed.iter().filter(fits).count()
        };
        for former in self.former_batches.clone() {
            let options = &mut self.cluster.options;
            if explained(former.fill_chunk_rows) > explained(options.fill_chunk_rows) {
                options.fill_chunk_rows = former.fill_chunk_rows;
                options.fill_live_rows = former.fill_live_rows;
                self.picked.retain(|other| !matches!(other, Picked::Batches(_)));
                self.picked.extend(former.picked.map(Picked::Batches));
            }
        }
    }
}

impl Estimate<'_> {
    /// The size that commit 7a75f323 picked. None if the rule could fire with the default size.
    fn for_watched_table(&self, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let (sources, most) = self.fills.get(&place.fill)?;
        self.for_table(rule, Estimate::watched(rule, sources).map(|(_, size)| size), *most)
    }

    /// The size of the releases before it.
    fn for_smallest_table(&self, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let (sources, most) = self.fills.get(&place.fill)?;
        let smallest = sources.iter().map(|(_, size)| size).filter(|size| size.rows > 0).min_by_key(|size| size.rows);
        let for_all = self.for_table(rule, smallest, *most)?;

        let watches_one = matches!(place.region, Some(Region::Of(..))) || rule.each.is_none();
        let is_slow = Estimate::watched(rule, sources).is_some_and(|(_, size)| size.rows / for_all > BATCHES_MAX);
        if watches_one && is_slow { self.for_watched_table(rule) } else { Some(for_all) }
    }

    /// The former batch size for a rule that watches a source of `size`. The fill allows at most `most` rows in a
    /// batch.
    fn for_table(&self, rule: &Rule, size: Option<&Size>, most: u64) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let options = &self.scenario.cluster.options;
        let batch = most.min(options.fill_chunk_rows).max(1);
        let writes = |kind: &WorkloadKind| {
            !matches!(kind, WorkloadKind::Check { .. } | WorkloadKind::Script { .. })
                || !kind.scripted_writes().is_empty()
        };

        let Some(size) = size else {
            let has_clients = self.scenario.workloads.iter().any(|one| writes(&one.kind));
            let gets_rows = has_clients || self.scenario.cluster.kafka.is_some();
            return (inside(place.progress, 0).is_some() && batch >= options.write_batch_rows && gets_rows)
                .then_some(1);
        };
        let rows = size.rows_of_a_region();
        let wanted = inside(place.progress, rows)?;
        let leaves_a_batch = wanted.div_ceil(batch).saturating_mul(batch) < rows;
        let has_several_pages = leaves_a_batch || size.bytes / size.regions.max(1) > options.fill_chunk_bytes;
        let may_combine = batch >= COMBINED_PAGE_ROWS && rows > batch;
        if wanted >= rows || has_several_pages && !may_combine {
            return None;
        }

        let windows = if rule.at_once { WINDOWS_AFTER_A_DEATH } else { WINDOWS_AFTER_OTHERS };
        let fewer = if size.is_view || place.progress.round() > Some(1) { DERIVED } else { 1 };
        let most = (rows - wanted) / fewer / windows / options.fill_window.max(1);
        Some(1 << most.clamp(1, COMBINED_PAGE_ROWS - 1).ilog2())
    }
}
