//! The facts of one fill at the end of a run, and the phrases that state them.

use std::ops::Range;

use engine::catalog::{TableDef, columns};
use engine::types::{Key, decode_key};

use super::snapshot::{has_earlier_rows, region};
use super::{impact, named};
use crate::facts::Model;
use crate::facts::fills::course::Sequel;
use crate::facts::fills::resumes::{Impact, Interruption};
use crate::facts::fills::{Fill, FillId, Subject};
use crate::oracle::evidence::value_text;
use crate::plan::Plan;
use crate::scenario::Rule;
use crate::scenario::fault::Fault;
use crate::scenario::progress::Progress;
use crate::scenario::trigger::Trigger;
use crate::text::counted;

pub(super) struct Record<'a> {
    pub model: &'a Model,
    pub plan: &'a Plan,
    pub id: FillId,
    pub fill: &'a Fill,
}

/// A rule that fired in this fill.
pub(super) struct Fired<'a> {
    pub at: &'a Interruption,
    pub rule: &'a Rule,
    pub progress: Progress,
    pub impact: Impact,
}

impl Fired<'_> {
    pub(crate) fn successor(&self, resume: Sequel) -> &'static str {
        if resume.attempt.node == self.at.attempt.node { "resumed by the same node" } else { "resumed by another node" }
    }
}

impl<'a> Record<'a> {
    pub(crate) fn table(&self) -> Option<&'a TableDef> {
        self.model.table(self.id.source.table())
    }

    /// All fills of this view or index.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (FillId, &Fill)> {
        self.model.fills.siblings(self.id)
    }

    /// The scans of the source region by this view.
    pub(crate) fn scans(&self) -> u64 {
        self.sources().filter(|(other, _)| other.source == self.id.source).count() as u64
    }

    /// In the order of the scenario.
    pub(crate) fn fired(&self) -> Vec<Fired<'a>> {
        let fired = |rule: &'a Rule| {
            let Trigger::Fill(place) = &rule.on else { return None };
            let at = self.fill.interruption(&rule.name)?;
            Some(Fired { at, rule, progress: place.progress, impact: at.cause.impact })
        };
        self.plan.rules.iter().filter_map(fired).collect()
    }

    /// Whether the fault makes a leader of the fill give way, although its `impact` on the source is uncertain.
    pub(crate) fn fails_over(&self, fired: &Fired<'_>) -> bool {
        let source = named(self.model, self.id.source);
        let stalls = |fault: &Fault| impact::stalls_source(fault, &source, &self.model.fills.options);
        fired.impact == Impact::Uncertain && (fired.at.cause.hits_view || fired.rule.timed_faults().iter().any(stalls))
    }

    /// Whether the rule fired in this fill and in no other.
    pub(crate) fn is_only_place_of(&self, rule: &str) -> bool {
        self.model.fills.iter().all(|(id, fill)| fill.interruption(rule).is_some() == (id == self.id))
    }

    /// Whether the rule waited until all sources of this view or index had begun.
    pub(crate) fn follows_all_starts(&self, rule: &str) -> bool {
        self.sources().any(|(_, fill)| fill.interruption(rule).is_some_and(|one| one.cause.writes.is_some()))
    }

    /// The positions of the round that `progress` is in.
    pub(crate) fn round(&self, progress: Progress) -> Range<u64> {
        let course = &self.fill.course;
        let round = progress.round().map_or(course.rounds.len(), |round| round as usize);
        course.start_of(round.saturating_sub(1))..course.start_of(round)
    }

    /// Whether the first batch that spans more than a page of the first round has rows from before its last page.
    pub(crate) fn has_oversized_batch(&self) -> bool {
        let Fill { course, batch_rows, .. } = self.fill;
        let long =
            course.batches.iter().find(|batch| batch.to <= course.start_of(1) && batch.to - batch.from > *batch_rows);
        let is_index = matches!(self.id.subject, Subject::Index(_));
        long.is_some_and(|batch| is_index || has_earlier_rows(self.model, self.id, batch, usize::MAX))
    }

    pub(crate) fn skipped_and_repeated(&self) -> (u64, u64) {
        let (skipped, twice) = self.fill.course.skipped_and_repeated();
        (skipped + self.fill.omitted, twice)
    }

    /// The most batches that one interruption, or none, made an attempt send to one destination in vain.
    pub(crate) fn lost(&self) -> u64 {
        let destinations = self.fill.course.destinations.iter();
        let links = destinations.filter_map(|region| self.model.fills.link(self.id.source, *region));
        links
            .flat_map(|link| link.lost.values().copied())
            .chain(self.refusals())
            .fold(self.fill.refused_in_a_row.1, u64::max)
    }

    /// The lengths of the runs of refused batches. A failed request or another attempt ends a run.
    fn refusals(&self) -> Vec<u64> {
        let mut lengths = Vec::new();
        for region in &self.fill.course.destinations {
            let resent = Vec::from_iter(self.fill.resent.iter().filter(|one| one.batch.destination == *region));
            let runs = resent.chunk_by(|a, b| a.was_refused && b.was_refused && a.batch.attempt == b.batch.attempt);
            lengths.extend(runs.map(|run| run.len() as u64));
        }
        lengths
    }

    /// `orders/0`, `orders/0 (scan 2)`
    pub(crate) fn source(&self) -> String {
        let region = region(self.model, self.id.source);
        match self.id.subject {
            Subject::View(leg) if self.scans() > 1 => format!("{region} (scan {})", leg.leg + 1),
            _ => region,
        }
    }

    /// `in round 1`
    pub(crate) fn when(&self, progress: Progress) -> String {
        match (progress, self.id.subject) {
            (Progress::Percent { round, .. } | Progress::Rows { round, .. } | Progress::Drawn { round, .. }, _) => {
                format!("in round {round}")
            }
            (_, Subject::Index(_)) => "at the end".to_string(),
            (Progress::EndOfRound(round), _) => format!("at the end of round {round}"),
            (Progress::GoingLive, _) => "while going live".to_string(),
        }
    }

    /// `208 rows stored, up to key (1187)`
    pub(crate) fn stored(&self, round: &Range<u64>, position: u64) -> String {
        let rows = counted(position - round.start, "row");
        match self.key_before(position) {
            _ if position == round.end => format!("all {rows} stored"),
            _ if position == round.start => "no row stored".to_string(),
            Some(key) => format!("{rows} stored, up to key {key}"),
            None => format!("{rows} stored"),
        }
    }

    /// `at least 50% of its rows stored`
    pub(crate) fn share(&self, fired: &Fired<'_>) -> String {
        let round = self.round(fired.progress);
        let stored = fired.at.position - round.start;
        let all = round.end - round.start;
        match fired.progress {
            Progress::EndOfRound(_) | Progress::GoingLive if stored == all => "all rows stored".to_string(),
            Progress::Percent { percent, .. } if stored > 0 && stored * 100 >= all * percent => {
                format!("at least {percent}% of its rows stored")
            }
            Progress::Rows { rows, .. } if stored >= rows => format!("at least {} stored", counted(rows, "row")),
            _ => self.stored(&round, fired.at.position),
        }
    }

    pub(crate) fn key_before(&self, position: u64) -> Option<String> {
        key_text(self.table()?, self.fill.course.row_after(position.checked_sub(1)?)?.2)
    }

    /// `row 209 of round 1`: the row after `position`.
    pub(crate) fn row(&self, position: u64) -> String {
        match self.fill.course.row_after(position) {
            Some((round, row, _)) => format!("row {row} of round {round}"),
            None => "the end".to_string(),
        }
    }

    /// `at most 32`
    pub(crate) fn sent_again(&self) -> String {
        let window = self.fill.window.saturating_mul(self.scans());
        match self.lost() {
            lost if self.fill.is_combined => format!("at most {} of these batches", window.max(lost)),
            lost if lost <= window => format!("at most {}", window.saturating_mul(self.fill.batch_rows)),
            lost => lost.saturating_mul(self.fill.batch_rows).to_string(),
        }
    }

    pub(crate) fn totals(&self, sent_again: &str) -> String {
        let (skipped, twice) = self.skipped_and_repeated();
        format!("  rows skipped {skipped}, applied twice {twice}, sent again {sent_again} per interruption")
    }
}

/// `('EWR', 1545)`: the visible columns of a row key. None if it has none.
fn key_text(table: &TableDef, key: &Key) -> Option<String> {
    let key_columns: Vec<_> = table.schema.key().into_iter().map(|at| &table.schema.columns()[at]).collect();
    let types: Vec<_> = key_columns.iter().map(|column| column.column_type).collect();
    let values = decode_key(key, &types).ok()?;
    let shown = values.into_iter().zip(key_columns).filter(|(_, column)| !columns::is_hidden(&column.name));
    let cells: Vec<String> = shown.map(|(value, column)| value_text(&value, column.column_type)).collect();
    (!cells.is_empty()).then(|| format!("({})", cells.join(", ")))
}
