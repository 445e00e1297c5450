//! Picks a batch size for a scenario that sets none, so that each `progress` rule has a batch of its own.
//!
//! The size comes from an estimate of the rows, and becomes part of the plan. It only separates the rules' places from
//! each other and from the end. The run then holds the fill until each rule has taken effect.

mod estimate;
mod former;

use std::fmt;

use self::estimate::Estimate;
pub(crate) use self::former::Former;
use super::model::{Rule, Scenario};
use super::progress::{Progress, share_of};
use super::storage_size;
use super::trigger::Trigger;
use crate::outcome::Outcome;
use crate::text::counted;

/// The number of batches that should follow a rule's place. They race the rule's fault, and they leave a margin if the
/// estimate of the rows is too high.
const BATCHES_AFTER_A_RULE: u64 = 12;
/// The batches between the places of two rules.
const BATCHES_BETWEEN_RULES: u64 = 4;
/// Close rules do not split a region into more batches than this. They share a place instead, with a warning.
const BATCHES_MAX: u64 = 4_096;
/// An aggregate with many groups combines larger pages, so its whole fill can be one batch.
const BATCH_ROWS_MAX: u64 = 1_024;
/// A later round is assumed to have this many times fewer rows than its table.
const DERIVED: u64 = 8;
/// If a region may have far fewer rows than estimated, the batch size is at most the estimate divided by this.
const BATCHES_IN_DOUBT: u64 = 512;
/// More batches of a table that no rule watches get a warning.
const UNWATCHED_BATCHES_MAX: u64 = 200;

/// Sets the options that the rules need. `is_set` tells whether the file has an option.
pub(super) fn pick(scenario: &mut Scenario, is_set: &dyn Fn(&str) -> bool) -> Option<Picked> {
    let rules = || scenario.rules.iter().map(|drawn| &drawn.rule);
    let must_fire = !scenario.expect.may_idle && scenario.expect.outcome == Outcome::Pass;
    let has_size = is_set("fill_chunk_rows") || is_set("fill_chunk_bytes");
    if has_size || !must_fire || !rules().any(|rule| matches!(rule.on, Trigger::Fill(_))) {
        return None;
    }

    let estimate = Estimate::of(scenario);
    let is_later = |rule: &Rule| matches!(&rule.on, Trigger::Fill(place) if place.progress.round() > Some(1));
    let fill_live_rows = (!is_set("fill_live_rows") && rules().any(is_later)).then_some(1);
    let rows = rules().filter_map(|rule| estimate.batch_for(rule)).min();
    let batches = rows.map(|fill_chunk_rows| Batches { fill_chunk_rows, fill_live_rows });
    scenario.former_batches = former::other_than(&estimate, batches, fill_live_rows);

    let batches = batches?;
    let options = &mut scenario.cluster.options;
    options.fill_chunk_rows = batches.fill_chunk_rows;
    options.fill_live_rows = fill_live_rows.unwrap_or(options.fill_live_rows);
    Some(Picked::Batches(batches))
}

/// The picked options of the fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Batches {
    fill_chunk_rows: u64,
    fill_live_rows: Option<u64>,
}

/// A fill, one of its sources, and a round.
type Track<'a> = (&'a str, &'a str, Option<u64>);

impl Estimate<'_> {
    /// The batch size that the rule needs. None if its place is not inside a round, or if the fill's batches are small
    /// enough already.
    fn batch_for(&self, rule: &Rule) -> Option<u64> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let (sources, most) = self.fills.get(&place.fill)?;

        // An empty table gets its rows from clients or from a topic, and nothing tells how many.
        let Some((_, size)) = Estimate::watched(rule, sources) else {
            return inside(place.progress, 0).filter(|_| self.scenario.cluster.store.is_none()).map(|_| 1);
        };
        let rows = size.rows_of_a_region();
        let wanted = inside(place.progress, rows)?;

        // A place beyond the estimate shows that the estimate is too low.
        let left = if wanted < rows { rows - wanted } else { wanted };
        let between = self.distance_to_next_rule(rule).map_or(u64::MAX, |distance| distance / BATCHES_BETWEEN_RULES);
        let fewer = if place.progress.round() > Some(1) { DERIVED } else { 1 };
        let suited = (left / BATCHES_AFTER_A_RULE).min(between.max(rows / BATCHES_MAX)) / fewer;
        let suited = if size.may_be_fewer { suited.min(rows / BATCHES_IN_DOUBT) } else { suited };

        let batch = 1 << suited.clamp(1, BATCH_ROWS_MAX).ilog2();
        (batch < *most || place.progress.round() > Some(1)).then_some(batch)
    }

    /// The rows from the rule's place to the next one in the same round of the same source.
    fn distance_to_next_rule(&self, rule: &Rule) -> Option<u64> {
        let (track, own) = self.place_of(rule)?;
        let places = self.scenario.rules.iter().filter_map(|other| self.place_of(&other.rule));
        places.filter(|(other, place)| *other == track && *place > own).map(|(_, place)| place - own).min()
    }

    /// The rule's track, and the rows before its place.
    fn place_of<'r>(&'r self, rule: &'r Rule) -> Option<(Track<'r>, u64)> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let (source, size) = Estimate::watched(rule, &self.fills.get(&place.fill)?.0)?;
        Some(((&place.fill, source, place.progress.round()), inside(place.progress, size.rows_of_a_region())?))
    }
}

/// The rows that `progress` asks for in a round of `rows`. None: it is at the start or the end of its round.
fn inside(progress: Progress, rows: u64) -> Option<u64> {
    match progress {
        Progress::Percent { percent: percent @ 1..100, .. } => Some(share_of(rows, percent)),
        Progress::Rows { rows, .. } => Some(rows),
        _ => None,
    }
}

/// A warning for rules that may share a batch, and for each large table that is read in tiny batches because a rule
/// watches a small one.
pub(super) fn warnings(scenario: &Scenario) -> Vec<String> {
    if !scenario.picked.iter().any(|picked| matches!(picked, Picked::Batches(_))) {
        return Vec::new();
    }
    let (estimate, rows) = (Estimate::of(scenario), scenario.cluster.options.fill_chunk_rows);
    let mut warnings = Vec::new();
    for rule in scenario.rules.iter().map(|drawn| &drawn.rule) {
        let Trigger::Fill(place) = &rule.on else { continue };
        let Some((sources, _)) = estimate.fills.get(&place.fill) else { continue };
        let Some((small, watched)) = Estimate::watched(rule, sources) else { continue };
        if let Some(distance) = estimate.distance_to_next_rule(rule).filter(|distance| *distance < rows) {
            warnings.push(format!(
                "with the picked fill_chunk_rows = {rows}, the rule on line {} may share its batch with the next one, \
                 which is {} later; set a smaller fill_chunk_rows to separate them",
                rule.line,
                counted(distance, "row")
            ));
        }
        for (large, size) in sources.iter().filter(|(_, size)| size.rows > DERIVED.saturating_mul(watched.rows)) {
            if size.rows / rows > UNWATCHED_BATCHES_MAX {
                warnings.push(format!(
                    "with the picked fill_chunk_rows = {rows}, {} reads {large} in about {} batches, which is slow; the \
                     rule on line {} watches {small}, and `region = \"{large}/0\"` would watch the larger table",
                    place.fill,
                    size.rows / rows,
                    rule.line
                ));
            }
        }
    }
    warnings
}

/// An estimate of the rows that the steps put into tables.
pub(crate) fn table_rows(scenario: &Scenario) -> u64 {
    let tables = Estimate::of(scenario).relations.into_values().filter(|size| !size.is_view);
    tables.map(|size| size.rows).fold(0, u64::saturating_add)
}

/// Options that the simulator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Picked {
    /// By [`pick`].
    Batches(Batches),
    /// By [`storage_size::pick`].
    Storage { factor: u64 },
}

impl fmt::Display for Picked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Picked::Batches(Batches { fill_chunk_rows, fill_live_rows }) => {
                write!(f, "the simulator picked fill_chunk_rows = {fill_chunk_rows}")?;
                if let Some(rows) = fill_live_rows {
                    write!(f, " and fill_live_rows = {rows}")?;
                }
                f.write_str(", so that each `progress` rule can interrupt its fill")
            }
            Picked::Storage { factor } => {
                write!(
                    f,
                    "for so many rows, the simulator picked {factor} times the default {}",
                    storage_size::OPTIONS.join(", ")
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batch of a view with these `options`, with a rule at each of the `places` in a table of `rows`.
    fn batch(rows: u64, options: &str, places: &[u64]) -> u64 {
        let rule = |place: &u64| format!("{{ fill = 'v', progress = '{place}%', do.transfer_leader = 'it' }}");
        let text = format!(
            "# Goal.
            sql = '''
            CREATE TABLE t (k INT PRIMARY KEY);
            INSERT INTO t SELECT value FROM generate_series(1, {rows});
            CREATE MATERIALIZED VIEW v {options} AS SELECT count(*) AS n FROM t;'''
            on = [{}]",
            Vec::from_iter(places.iter().map(rule)).join(", ")
        );
        let scenario = Scenario::parse(&text, "x.toml", "x", ".".as_ref()).unwrap();
        scenario.cluster.options.fill_chunk_rows.min(Estimate::of(&scenario).fills["v"].1)
    }

    #[test]
    fn each_rule_has_a_batch_of_its_own_and_none_has_the_last() {
        for rows in [20, 160, 3_000, 40_000, 131_072, 200_000] {
            for options in ["", "WITH (fill_rate_limit = 100)"] {
                for places in [&[50][..], &[20, 40], &[10, 15, 90], &[99]] {
                    let batch = batch(rows, options, places);
                    let mut batches = Vec::from_iter(places.iter().map(|place| share_of(rows, *place).div_ceil(batch)));
                    batches.push(rows.div_ceil(batch));
                    assert!(batches.is_sorted_by(|a, b| a < b), "{rows} rows {options} at {places:?}: {batches:?}");
                }
            }
        }
    }
}
