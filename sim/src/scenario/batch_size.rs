//! Picks a batch size for a scenario that sets none, so that each `progress` rule has a batch of its own. Pure.
//!
//! The size comes from the rows that a [census](crate::run::census) has counted, and becomes part of the plan. It only
//! separates the rules' places from each other and from the end. The run then holds the fill until each rule has taken
//! effect.
//!
//! | Case | Picked |
//! |---|---|
//! | The view's filter drops the rows at a rule's place | Smaller batches; `fill_silent_pages = 0` if one row is too many |
//! | A rule is in a later round | Also `fill_live_rows = 1`; the size suits the rows that steps and rules change |
//! | An `event` rule creates the view | Nothing |
//! | Only workloads fill the table | Batches of one row |
//! | The steps may write over 2,000,000 rows | Batches of 1,024 rows, without a census |
//! | The scenario has `may_idle`, or must fail | Nothing |
//!
//! A rule with a drawn place sets `fill_silent_pages = 0`, unless the file sets that option. `sim check` warns if two
//! rules share a batch, or if the size gives another, larger region very many batches.

use std::fmt;
use std::ops::Range;

use super::progress::{Progress, share_of};
use super::trigger::Trigger;
use super::{Rule, Scenario, storage_size};
use crate::outcome::Outcome;
use crate::text::counted;

/// The number of batches that should follow a rule's place. They race the rule's fault.
const BATCHES_AFTER_A_RULE: u64 = 12;
/// The batches between the places of two rules.
const BATCHES_BETWEEN_RULES: u64 = 4;
/// Close rules do not split a region into more batches than this. They share a place instead, with a warning.
const BATCHES_MAX: u64 = 4_096;
/// An aggregate with many groups combines larger pages, so its whole fill can be one batch.
const BATCH_ROWS_MAX: u64 = 1_024;
/// After so many dropped rows a batch is due at any picked size, with the default `fill_silent_pages`.
pub(crate) const SILENT_ROWS_MAX: u64 = 32 * BATCH_ROWS_MAX;
/// If no rule's statement fills a later round, clients do. It is taken to have this many times fewer rows than the first.
const LATER_ROUND: u64 = 8;
/// A later round splits the first into more batches than this only if its rules would have no batch otherwise.
const FIRST_ROUND_BATCHES: u64 = 192;
/// A source that no rule watches gets a warning if it has more batches than this, and many times the rows of a watched one.
const UNWATCHED_BATCHES_MAX: u64 = 200;
const UNWATCHED_TIMES: u64 = 8;

/// One source region of a view or an index that a rule watches, as its fill begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub fill: String,
    /// `orders/0`
    pub region: String,
    pub rows: u64,
    /// The rows that steps and rules change afterwards.
    pub changed_rows: u64,
    /// A limit that holds whatever `fill_chunk_rows` is. None: the view sets its own size.
    pub batch_rows_max: Option<u64>,
    pub watches: Vec<Watch>,
}

/// A rule that fires in a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watch {
    /// Its index in the scenario.
    pub rule: usize,
    /// The positions around its place whose rows the view drops. A page of such rows usually sends no batch.
    pub silent: Range<u64>,
}

/// A rule's place inside a round of one source.
struct Place<'a> {
    source: &'a Source,
    rule: &'a Rule,
    round: u64,
    /// The rows of the round, and those before the place.
    rows: u64,
    before: u64,
    silent: Range<u64>,
    /// The rows up to the next place in the round.
    distance: Option<u64>,
}

/// Options that the simulator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Picked {
    Batches(Batches),
    /// The rows could not be counted.
    LargestBatches,
    /// By [`storage_size::pick`].
    Storage {
        factor: u64,
    },
}

/// The picked options of the fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Batches {
    fill_chunk_rows: u64,
    fill_live_rows: Option<u64>,
    fill_silent_pages: Option<u64>,
}

impl Scenario {
    /// Whether a rule must fire inside a round. Only then is a size picked.
    pub(crate) fn depends_on_batches(&self) -> bool {
        let is_inside = |rule: &Rule| matches!(&rule.on, Trigger::Fill(at) if rows_before(at.progress, 0).is_some());
        !self.expect.may_idle
            && self.expect.outcome == Outcome::Pass
            && self.rules.iter().any(|drawn| is_inside(&drawn.rule))
    }

    /// Whether it depends on a size that its file does not set.
    pub(crate) fn needs_batches(&self) -> bool {
        let has_size = ["fill_chunk_rows", "fill_chunk_bytes"].iter().any(|name| self.stated_options.contains(*name));
        !has_size && self.depends_on_batches()
    }

    /// A drawn place can be at any page, also at one whose rows the view drops. So each page must send a batch.
    pub(crate) fn send_every_page_if_drawn(&mut self) {
        let is_drawn =
            |rule: &Rule| matches!(&rule.on, Trigger::Fill(at) if matches!(at.progress, Progress::Drawn { .. }));
        if self.rules.iter().any(|one| is_drawn(&one.rule)) && !self.stated_options.contains("fill_silent_pages") {
            self.cluster.options.fill_silent_pages = 0;
        }
    }

    /// Sets the options of a single cell from its `sources`.
    pub(crate) fn pick_batches(&mut self) {
        let places = self.places();
        let silent_pages = self.cluster.options.fill_silent_pages;
        let Some(fill_chunk_rows) = places.iter().filter_map(|place| place.batch_rows(silent_pages)).min() else {
            return;
        };

        let is_open = |name: &str| !self.stated_options.contains(name);
        let has_later_round = self.rules.iter().any(|drawn| is_in_later_round(&drawn.rule));
        // Even batches of one row leave a rule at the last batch, if the view drops all rows after its place.
        let is_hidden = |place: &Place<'_>| !place.is_last(fill_chunk_rows, 0) && place.is_last(1, silent_pages);
        let needs_every_page = fill_chunk_rows == 1 && is_late_everywhere(&places, is_hidden);
        let batches = Batches {
            fill_chunk_rows,
            fill_live_rows: (is_open("fill_live_rows") && has_later_round).then_some(1),
            fill_silent_pages: (is_open("fill_silent_pages") && needs_every_page).then_some(0),
        };

        let options = &mut self.cluster.options;
        options.fill_chunk_rows = fill_chunk_rows;
        options.fill_live_rows = batches.fill_live_rows.unwrap_or(options.fill_live_rows);
        options.fill_silent_pages = batches.fill_silent_pages.unwrap_or(options.fill_silent_pages);
        self.picked.insert(Picked::Batches(batches));
    }

    /// Sets the size for a single cell whose rows could not be counted.
    pub(crate) fn pick_largest_batches(&mut self) {
        self.cluster.options.fill_chunk_rows = BATCH_ROWS_MAX;
        self.picked.insert(Picked::LargestBatches);
    }

    /// Whether `rule` fires at the last batch of the first round, in some source whose rows were counted.
    pub(super) fn fires_at_the_last_batch(&self, rule: &Rule) -> bool {
        let (size, silent_pages) = (self.cluster.options.fill_chunk_rows, self.cluster.options.fill_silent_pages);
        let is_own = |place: &&Place<'_>| place.rule.name == rule.name && place.round == 1;
        self.places().iter().filter(is_own).any(|place| place.is_last(size, silent_pages))
    }

    /// The places of the rules in the sources that use `fill_chunk_rows`.
    fn places(&self) -> Vec<Place<'_>> {
        let mut places = Vec::new();
        for source in self.sources.iter().filter(|source| source.batch_rows_max.is_some()) {
            let first = places.len();
            for Watch { rule: index, silent } in &source.watches {
                let rule = &self.rules[*index].rule;
                let Trigger::Fill(at) = &rule.on else { continue };
                let Some(round) = at.progress.round() else { continue };

                // A rule with `each` does not fire in an empty region. If all are empty, clients or a topic fill them.
                let has_rows = |other: &Source| other.rows > 0 && other.watches.iter().any(|one| one.rule == *index);
                if source.rows == 0 && self.sources.iter().any(has_rows) {
                    continue;
                }
                let rows = match source.changed_rows {
                    _ if round == 1 => source.rows,
                    0 => source.rows / LATER_ROUND,
                    changed => changed,
                };
                let Some(before) = rows_before(at.progress, rows) else { continue };
                places.push(Place { source, rule, round, rows, before, silent: silent.clone(), distance: None });
            }

            let others = Vec::from_iter(places[first..].iter().map(|place| (place.round, place.before)));
            for place in &mut places[first..] {
                let later = others.iter().filter(|(round, before)| *round == place.round && *before > place.before);
                place.distance = later.map(|(_, before)| before - place.before).min();
            }
        }
        places
    }
}

impl Place<'_> {
    /// The batch size that the rule needs. None if the fill's batches are small enough already.
    fn batch_rows(&self, silent_pages: u64) -> Option<u64> {
        // A place beyond the counted rows shows that clients add more.
        let left = if self.before < self.rows { self.rows - self.before } else { self.before };
        let between = self.distance.map_or(u64::MAX, |distance| distance / BATCHES_BETWEEN_RULES);
        let mut suited = (left / BATCHES_AFTER_A_RULE).min(between.max(self.rows / BATCHES_MAX));
        // The first round has the same size. So a short later round gets one batch after the place, and not a dozen.
        if self.round > 1 {
            suited = suited.max(left.min(self.distance.unwrap_or(left)).min(self.source.rows / FIRST_ROUND_BATCHES));
        }
        let mut size = 1 << if self.rows == 0 { 0 } else { suited.clamp(1, BATCH_ROWS_MAX).ilog2() };

        // Silent pages may take up half of the way to the next place or the end.
        let latest = self.before + self.distance.unwrap_or(left) / 2;
        while size > 1 && self.fires_at(size, silent_pages) > latest.max(self.fires_at(size, 0)) {
            size /= 2;
        }
        (self.round > 1 || self.source.batch_rows_max.is_some_and(|most| size < most)).then_some(size)
    }

    /// The end of the first batch that reaches the place. A batch follows at most `silent_pages` pages without one.
    fn fires_at(&self, size: u64, silent_pages: u64) -> u64 {
        let size = size.min(self.source.batch_rows_max.unwrap_or(size)).max(1);
        let page = self.before.div_ceil(size);
        let last_sent = self.silent.start.div_ceil(size);
        let next_with_rows = self.silent.end / size + 1;
        let sent = match (last_sent + 1..next_with_rows).contains(&page) {
            true => {
                let period = silent_pages.saturating_add(1);
                (page - last_sent).div_ceil(period).saturating_mul(period).saturating_add(last_sent).min(next_with_rows)
            }
            false => page,
        };
        sent.saturating_mul(size).min(self.rows)
    }

    /// Whether the rule fires at the last batch, although its place is before the last row.
    fn is_last(&self, size: u64, silent_pages: u64) -> bool {
        self.before < self.rows && self.fires_at(size, silent_pages) == self.rows
    }
}

/// Whether some rule is late in each of its places.
fn is_late_everywhere(places: &[Place<'_>], is_late: impl Fn(&Place<'_>) -> bool) -> bool {
    places.iter().any(|one| places.iter().filter(|other| other.rule.name == one.rule.name).all(&is_late))
}

fn is_in_later_round(rule: &Rule) -> bool {
    matches!(&rule.on, Trigger::Fill(place) if place.progress.round() > Some(1))
}

/// The rows that `progress` asks for in a round of `rows`. None: it is at the start or the end of its round.
pub(crate) fn rows_before(progress: Progress, rows: u64) -> Option<u64> {
    match progress {
        Progress::Percent { percent: percent @ 1..100, .. } => Some(share_of(rows, percent)),
        Progress::Rows { rows, .. } => Some(rows),
        Progress::Drawn { from, to, .. } => Some(share_of(rows, from.midpoint(to).clamp(1, 99))),
        _ => None,
    }
}

/// A warning for rules that share a batch, and for each large source that is read in tiny batches because a rule watches a
/// small one.
pub(super) fn warnings(scenario: &Scenario) -> Vec<String> {
    let options = &scenario.cluster.options;
    let (size, silent_pages) = (options.fill_chunk_rows, options.fill_silent_pages);
    let is_picked = scenario.picked.iter().any(|picked| matches!(picked, Picked::Batches(_)));

    let mut warnings = Vec::new();
    for place in scenario.places().iter().filter(|_| is_picked) {
        let line = place.rule.line;
        let fires_at = place.fires_at(size, silent_pages);
        if let Some(distance) = place.distance.filter(|distance| place.before + distance <= fires_at) {
            let remedy = if size == 1 { "fill_silent_pages = 0" } else { "a smaller fill_chunk_rows" };
            warnings.push(format!(
                "with the picked fill_chunk_rows = {size}, the rule on line {line} shares its batch with the next one, \
                 which is {} later; set {remedy} to separate them",
                counted(distance, "row")
            ));
        }

        let is_large = |other: &&Source| {
            other.fill == place.source.fill
                && other.rows > UNWATCHED_TIMES.saturating_mul(place.source.rows)
                && other.rows / size > UNWATCHED_BATCHES_MAX
        };
        for Source { fill, region, rows, watches, .. } in scenario.sources.iter().filter(is_large) {
            let remedy = match watches.is_empty() {
                true => format!(", and `region = \"{region}\"` would watch the larger one"),
                false => String::new(),
            };
            warnings.push(format!(
                "with the picked fill_chunk_rows = {size}, {fill} reads {region} in about {} batches, which is slow; the \
                 rule on line {line} watches {}, which has {}{remedy}",
                rows / size,
                place.source.region,
                counted(place.source.rows, "row")
            ));
        }
    }
    warnings
}

impl fmt::Display for Picked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Picked::Batches(Batches { fill_chunk_rows, fill_live_rows, fill_silent_pages }) => {
                write!(f, "the simulator picked fill_chunk_rows = {fill_chunk_rows}")?;
                if let Some(rows) = fill_live_rows {
                    write!(f, " and fill_live_rows = {rows}")?;
                }
                if let Some(pages) = fill_silent_pages {
                    write!(f, " and fill_silent_pages = {pages}")?;
                }
                f.write_str(", so that each `progress` rule can interrupt its fill")
            }
            Picked::LargestBatches => {
                write!(f, "the simulator could not count the rows, and picked fill_chunk_rows = {BATCH_ROWS_MAX}")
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

    /// A view of `rows`, with a rule at each of the `places`. It drops the rows at the positions `silent`.
    fn scenario(rows: u64, most: u64, places: &[u64], silent: Range<u64>) -> Scenario {
        let rule = |place: &u64| format!("{{ fill = 'v', progress = '{place}%', do.transfer_leader = 'it' }}");
        let text = format!(
            "# Goal.
            sql = 'CREATE TABLE t (k INT PRIMARY KEY); CREATE MATERIALIZED VIEW v AS SELECT k FROM t'
            on = [{}]",
            Vec::from_iter(places.iter().map(rule)).join(", ")
        );
        let watches = (0..places.len()).map(|rule| Watch { rule, silent: silent.clone() }).collect();
        let (fill, region) = ("v".to_string(), "t/0".to_string());
        let source = Source { fill, region, rows, changed_rows: 0, batch_rows_max: Some(most), watches };
        Scenario { sources: vec![source], ..Scenario::parse(&text, "x.toml", "x", ".".as_ref()).unwrap() }
    }

    #[test]
    fn each_rule_has_a_batch_of_its_own_and_none_has_the_last() {
        for rows in [20, 160, 3_000, 40_000, 131_072, 200_000] {
            for most in [131_072, 100] {
                for places in [&[50][..], &[20, 40], &[10, 15, 90], &[99]] {
                    let mut scenario = scenario(rows, most, places, 0..0);
                    scenario.pick_batches();
                    let batch = scenario.cluster.options.fill_chunk_rows.min(most);
                    let mut batches = Vec::from_iter(places.iter().map(|place| share_of(rows, *place).div_ceil(batch)));
                    batches.push(rows.div_ceil(batch));
                    assert!(batches.is_sorted_by(|a, b| a < b), "{rows} rows by {most} at {places:?}: {batches:?}");
                }
            }
        }
    }

    #[test]
    fn silent_pages_do_not_move_a_rule_to_the_last_batch() {
        let options = |rows, place| {
            let mut scenario = scenario(rows, 131_072, &[place], rows / 10..rows);
            scenario.pick_batches();
            (scenario.cluster.options.fill_chunk_rows, scenario.cluster.options.fill_silent_pages)
        };
        assert_eq!(options(300, 90), (1, 16));
        assert_eq!(options(100, 96), (1, 0));
    }
}
