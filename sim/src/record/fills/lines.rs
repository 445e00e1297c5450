//! The lines of one fill in a snapshot.
//!
//! A snapshot is one file for all seeds. So the plan decides whether a fact is exact, a bound, or left out. The facts
//! come from the run. A bound is printed only if the recorded value lies within it; otherwise the value is printed.

use std::collections::BTreeSet;

use super::impact::disrupts;
use super::outline::{Fixed, Outline, Rounds};
use super::record::{Fired, Record};
use super::snapshot::{Ending, region, rounds};
use super::{reads_stage, touch};
use crate::facts::fills::Subject;
use crate::facts::fills::course::Sequel;
use crate::facts::fills::resumes::Impact;
use crate::scenario::Rule;
use crate::scenario::fault::Fault;
use crate::scenario::progress::{FillDetail, Progress, share_of};
use crate::text::counted;

pub(super) struct Writer<'a> {
    record: &'a Record<'a>,
    fixed: Fixed<'a>,
    ending: Ending,
    words: Words,
    /// The rules that only write or move tables which this view or index does not depend on.
    unrelated: Vec<&'a str>,
}

/// The wordings of format 2, oldest first. A reviewed file may have any of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Words {
    /// Those of commit ddec2ae. They place a rule's write where it was sent, although the fill goes on until it is applied.
    Earlier,
    /// Those of commit 7b4d0f3d. They call only a takeover of the source a resume, and quote faults as they are recorded.
    Previous,
    Current,
    /// The current wording, but with bounds instead of exact figures for the batches of a hidden stage. A page of such
    /// a stage may end early, depending on the stage's files.
    Bounded,
}

/// The other faults that may come before a rule's fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Others {
    None,
    /// The source's leader died at earlier places, too early for its batches in flight to reach this one.
    Distant,
    /// Nodes may die at any moment. A dead leader leaves at most one window of batches.
    Deaths,
    /// A deposed leader may still be sending.
    Any,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(record: &'a Record<'a>, outline: &Outline<'a>, ending: Ending, words: Words) -> Writer<'a> {
        let tables = record.model.with_feeders(Vec::from_iter(record.table()));
        let feeders = BTreeSet::from_iter(tables.iter().map(|table| table.name.as_str()));
        // The ids of rows without a key come from their session, and decide their regions.
        let has_drawn_keys = tables.iter().any(|table| table.schema.row_id().is_some() && table.regions.len() > 1);

        let has_begun = |rule: &str| record.is_only_place_of(rule) || record.follows_all_starts(rule);
        let mut fixed = outline.fixed(&record.fill.name, &feeders, &has_begun);
        fixed.rounds = match record.plan.expect.fills {
            Some(FillDetail::Exact) => Rounds::All,
            Some(FillDetail::Bounds) => Rounds::None,
            None if has_drawn_keys => Rounds::None,
            // A stage is read only after its own fill, and writes race with that.
            None if fixed.rounds < Rounds::All && reads_stage(record.model, record.id) => Rounds::None,
            None => fixed.rounds,
        };
        let related = touch::related_tables(record.model, record.id);
        let mut unrelated = outline
            .rules_beside(&related.into_iter().flat_map(|table| [table.name.as_str(), table.public_name()]).collect());
        unrelated.retain(|rule| record.fill.interruption(rule).is_some());
        Writer { record, fixed, ending, words, unrelated }
    }

    /// `title` is `view revenue`. Returns a sentence for each rule that came too late.
    pub(crate) fn write(&self, title: &str, lines: &mut Vec<String>) -> Vec<(String, String)> {
        let mut too_late = Vec::new();
        let record = self.record;
        let mut all = record.fired();
        all.retain(|fired| !self.unrelated.contains(&fired.rule.name.as_str()));
        let (skipped, twice) = record.skipped_and_repeated();
        // The schedule decides whether such a source had begun.
        if self.may_be_cut_short() && all.is_empty() && skipped + twice == 0 {
            return too_late;
        }

        let facts: Vec<String> = self.rows().into_iter().chain(self.batches()).collect();
        let colon = if facts.is_empty() { "" } else { ": " };
        lines.push(format!("{title} <- {}{colon}{}", record.source(), facts.join(", ")));

        all.sort_by_key(|fired| (fired.progress.round().unwrap_or(u64::MAX), self.wanted(fired)));
        for fired in &all {
            lines.push(format!("  {}{}", self.place(fired), self.cause(fired.rule)));
            let sequel = self.sequel(fired).unwrap_or_else(|why| {
                too_late.push((fired.rule.name.clone(), why));
                Some("not resumed".to_string())
            });
            lines.extend(sequel.map(|sequel| format!("    {sequel}")));
        }

        let again = if self.fixed.is_resized { self.batches_sent_again() } else { record.sent_again() };
        lines.push(record.totals(&again));
        too_late.extend(all.iter().filter_map(|fired| Some((fired.rule.name.clone(), self.late_write(fired)?))));
        too_late
    }

    pub(crate) fn unrelated_rules(&self) -> &[&'a str] {
        &self.unrelated
    }

    /// The rules after which the lines say that the fill resumed.
    pub(crate) fn claimed_resumes(&self) -> Vec<Fired<'a>> {
        let is_omitted = |fired: &Fired<'_>| fired.impact == Impact::Uncertain && self.may_be_cut_short();
        let mut fired = self.record.fired();
        fired.retain(|fired| !is_omitted(fired) && self.without_rows(fired).is_none());
        fired.retain(|fired| match fired.impact {
            Impact::Uncertain => self.record.fails_over(fired),
            Impact::Ends | Impact::Moves => self.record.fill.sequel(fired.at).is_some(),
        });
        fired
    }

    fn cause(&self, rule: &Rule) -> String {
        self.record.cause(rule, if self.words < Words::Current { Fault::to_string } else { Fault::plain })
    }

    /// Says so if a write was meant for the middle of a round, and came after its last row because all remaining
    /// batches were in flight. At an earlier place the schedule decides, and the snapshot has a bound.
    fn late_write(&self, fired: &Fired<'_>) -> Option<String> {
        let end = self.record.round(fired.progress).end;
        let left = end.saturating_sub(fired.at.position);
        let is_in_last_window =
            (1..=self.record.fill.window.saturating_mul(self.record.fill.batch_rows)).contains(&left);
        let is_late = fired.rule.after.is_none() && is_in_last_window && fired.at.written? >= end;
        is_late.then(|| {
            format!(
                "rule \"{}\" did not write during the fill of {}: its first write was applied after the round's last row. \
                 Put the write before any statement that waits, or choose an earlier `progress`",
                fired.rule.name, self.record.fill.name
            )
        })
    }

    /// Whether the fill may have ended before its last row.
    fn may_be_cut_short(&self) -> bool {
        let has_statement = self.record.plan.rules.iter().any(|rule| matches!(rule.fault, Fault::Sql(_)));
        let is_gone = matches!(self.ending, Ending::Dropped | Ending::Failed | Ending::Unfinished);
        is_gone && (has_statement || !self.fixed.is_awaited)
    }

    fn rows(&self) -> Option<String> {
        let course = &self.record.fill.course;
        match self.fixed.rounds {
            Rounds::All => Some(rounds(course)),
            Rounds::First => Some(format!("{} at the start", counted(course.start_of(1), "row"))),
            Rounds::None => None,
        }
    }

    fn batches(&self) -> Option<String> {
        let fill = self.record.fill;
        let size = match self.fixed.rounds {
            _ if self.fixed.is_resized => return None,
            _ if fill.is_combined => "several pages of ",
            Rounds::All if self.ending.is_right() && self.record.has_oversized_batch() => "MORE than ",
            Rounds::All | Rounds::First if self.has_full_pages() && fill.course.start_of(1) >= fill.batch_rows => "",
            _ => "at most ",
        };
        Some(format!("batches of {size}{}", fill.batch_rows))
    }

    /// Whether the batches of the first round end at multiples of the batch size, and do so in every run.
    fn has_full_pages(&self) -> bool {
        let fill = self.record.fill;
        // An index reads the newest rows, not those of the round's start.
        let meets_writes = matches!(self.record.id.subject, Subject::Index(_)) && self.fixed.rounds != Rounds::All;
        let end = fill.course.start_of(1);
        let are_full =
            fill.course.batches.iter().all(|batch| batch.to >= end || batch.to.is_multiple_of(fill.batch_rows));
        let is_bounded = self.words == Words::Bounded && reads_stage(self.record.model, self.record.id);
        are_full && !meets_writes && !self.fixed.is_resized && !is_bounded
    }

    /// The position that the rule asks for, if the rows before it are the same in every run.
    fn wanted(&self, fired: &Fired<'_>) -> Option<u64> {
        let needed = if fired.progress.round() == Some(1) { Rounds::First } else { Rounds::All };
        let round = self.record.round(fired.progress);
        (self.fixed.rounds >= needed).then(|| match fired.progress {
            Progress::Percent { percent, .. } => round.start + share_of(round.end - round.start, percent),
            Progress::Rows { rows, .. } => round.start + rows,
            Progress::EndOfRound(_) | Progress::GoingLive => round.end,
        })
    }

    /// Whether the same batch reaches the rule's progress in every run.
    fn has_fixed_batch(&self, fired: &Fired<'_>) -> bool {
        // Time and free memory decide how many pages are combined.
        let is_undisturbed = || self.others(fired) == Others::None && self.record.model.fills.iter().count() == 1;
        self.wanted(fired).is_some() && self.has_full_pages() && (!self.record.fill.is_combined || is_undisturbed())
    }

    /// The position that is stored in every run when the rule fires.
    fn least(&self, fired: &Fired<'_>) -> Option<u64> {
        let position = fired.at.position;
        if self.has_fixed_batch(fired) { Some(position) } else { Some(self.wanted(fired)?.min(position)) }
    }

    /// The rows that may be in flight beyond a stored batch.
    fn in_flight(&self) -> u64 {
        (self.record.fill.window - 1).saturating_mul(self.record.fill.batch_rows)
    }

    fn others(&self, fired: &Fired<'_>) -> Others {
        let record = self.record;
        let anytime = |fault: &Fault| match disrupts(fault) {
            false => Others::None,
            true if fault.is_a_death() || matches!(fault, Fault::Restart(_)) => Others::Deaths,
            true => Others::Any,
        };
        let here = record.fired();
        let of_rule = |rule: &Rule| {
            let other = here.iter().find(|other| other.rule.name == rule.name && record.is_only_place_of(&rule.name));
            let Some(other) = other else { return anytime(&rule.fault) };
            let is_comparable = self.has_full_pages() && self.wanted(other).and(self.wanted(fired)).is_some();
            let is_in_later_round =
                other.progress.round().unwrap_or(u64::MAX) > fired.progress.round().unwrap_or(u64::MAX);
            match fired.at.position.checked_sub(other.at.position) {
                _ if rule.name == fired.rule.name || is_in_later_round => Others::None,
                _ if !is_comparable || record.fill.is_combined => anytime(&rule.fault),
                None => Others::None,
                Some(distance) if other.kills_at_once() && distance > self.in_flight() => Others::Distant,
                Some(_) => anytime(&rule.fault),
            }
        };
        let storm = if record.plan.faults.is_empty() { Others::None } else { Others::Any };
        let steps = self.fixed.faults.iter().map(|fault| anytime(fault));
        record.plan.rules.iter().map(of_rule).chain(steps).fold(storm, Others::max)
    }

    /// Whether the rule fires before any further batch is stored, in every run.
    fn is_punctual(&self, fired: &Fired<'_>) -> bool {
        let record = self.record;
        let others = self.others(fired);
        let is_at_start = matches!(fired.progress, Progress::Percent { percent: 0, .. });
        let has_none_in_flight = is_at_start || record.fill.window == 1;
        let is_in_step = is_at_start || record.is_in_step() && others <= Others::Distant;
        let waits_for_other_sources = record.follows_all_starts(&fired.rule.name) && record.sources().count() > 1;
        let is_applied_later = self.words > Words::Earlier && fired.at.cause.writes.is_some();
        if is_applied_later || waits_for_other_sources || record.fill.course.destinations.len() > 1 && !is_in_step {
            return false;
        }
        match fired.impact {
            // A death that finds its node down is tried again later.
            Impact::Uncertain => !fired.rule.fault.is_a_death() || others == Others::None,
            Impact::Ends | Impact::Moves => others <= Others::Distant || others == Others::Deaths && has_none_in_flight,
        }
    }

    /// `in round 1, with 208 rows stored, up to key (1187)`
    fn place(&self, fired: &Fired<'_>) -> String {
        let record = self.record;
        let round = record.round(fired.progress);
        let is_punctual = self.is_punctual(fired);
        let stored = fired.at.stored.min(round.end);
        let amount = match (self.least(fired), fired.progress) {
            (_, Progress::Percent { percent: 0, .. }) if is_punctual => record.stored(&round, stored),
            (_, Progress::Percent { percent: 0, round }) => return format!("after the start of round {round}"),
            (Some(_), _) if is_punctual && self.has_fixed_batch(fired) => record.stored(&round, stored),
            (Some(least), _) if least == round.end => record.stored(&round, least),
            (Some(least), _) => {
                let key = record.key_before(least).map(|key| format!(", up to key {key} or further"));
                format!("at least {} stored{}", counted(least - round.start, "row"), key.unwrap_or_default())
            }
            (None, _) => record.share(fired),
        };
        format!("{}, with {amount}", record.when(fired.progress))
    }

    /// `resumed by another node at row 209 of round 1`. The error says that the fault came too late.
    fn sequel(&self, fired: &Fired<'_>) -> Result<Option<String>, String> {
        let record = self.record;
        let course = &record.fill.course;
        let resume = record.fill.sequel(fired.at);
        if let Some(resume) = resume.filter(|resume| !resume.is_seamless) {
            let who = self.who(fired, resume);
            return Ok(Some(format!("{who} at {}, NOT at the stored position", record.row(resume.at))));
        }

        if fired.impact == Impact::Uncertain && self.may_be_cut_short() {
            return Ok(None);
        }
        if let Some(sequel) = self.without_rows(fired) {
            return Ok(Some(sequel));
        }
        if fired.impact == Impact::Uncertain {
            return Ok(Some(format!("{} at {}", self.verb_if_uncertain(fired), self.stored_position(fired))));
        }
        Ok(Some(match resume {
            Some(resume) => {
                let place = self.bounded(fired, resume).unwrap_or_else(|| self.stored_position(fired));
                format!("{} at {place}", self.who(fired, resume))
            }
            None if fired.at.position >= course.len() => "no rows were left to send".to_string(),
            None => {
                return Err(format!(
                    "rule \"{}\" did not interrupt the fill of {} from {}: no other leader took over while rows were \
                     left. Make sure that a majority runs and that its replicas can lead",
                    fired.rule.name,
                    record.fill.name,
                    region(record.model, record.id.source)
                ));
            }
        }))
    }

    /// What follows a fault at the end of a round.
    fn without_rows(&self, fired: &Fired<'_>) -> Option<String> {
        let least = self.least(fired);
        let ends_round = least == Some(self.record.round(fired.progress).end)
            || matches!(
                fired.progress,
                Progress::EndOfRound(_) | Progress::GoingLive | Progress::Percent { percent: 100, .. }
            );
        // The schedule decides whether another round follows.
        if ends_round && self.fixed.rounds != Rounds::All {
            Some("went on from the stored position".to_string())
        } else {
            (least == Some(self.record.fill.course.len())).then(|| "no rows were left to send".to_string())
        }
    }

    /// What the fill does after a fault that the source's leader may survive.
    fn verb_if_uncertain(&self, fired: &Fired<'_>) -> &'static str {
        match self.words {
            Words::Current | Words::Bounded if self.record.fails_over(fired) => "resumed",
            Words::Current | Words::Bounded if fired.at.cause.disrupts || fired.at.cause.may_move_a_leader => {
                "went on or resumed"
            }
            _ => "went on",
        }
    }

    fn stored_position(&self, fired: &Fired<'_>) -> String {
        let or_later = self.least(fired).map(|least| format!(": {} or later", self.record.row(least)));
        format!("the stored position{}", or_later.unwrap_or_default())
    }

    /// The row of a resume, if it has an upper bound. A leader that dies at once leaves only its batches in flight.
    fn bounded(&self, fired: &Fired<'_>, resume: Sequel) -> Option<String> {
        let record = self.record;
        let position = fired.at.position;
        let round = record.round(fired.progress);
        let in_flight = if position == round.start { 0 } else { self.in_flight().min(round.end - position) };
        let others = self.others(fired);
        let is_bounded = match record.fill.course.destinations.len() > 1 || record.fill.is_combined {
            true => in_flight == 0 && others <= Others::Distant && record.scans() == 1,
            false => others <= Others::Deaths,
        };
        (is_bounded && fired.kills_at_once() && self.has_fixed_batch(fired))
            .then(|| record.row_within(resume, position, in_flight))
    }

    fn who(&self, fired: &Fired<'_>, resume: Sequel) -> &'static str {
        let record = self.record;
        // A later fault may kill the successor before it stores a row.
        let faults = record.plan.rules.iter().filter(|rule| disrupts(&rule.fault)).count();
        let is_alone = faults == 1 && self.others(fired) == Others::None;
        // Two replicas elect a leader only when both are back, and then either may win.
        let has_two = record.table().is_some_and(|table| table.regions.iter().any(|region| region.replicas.len() == 2));
        match fired.impact {
            Impact::Uncertain => self.verb_if_uncertain(fired),
            _ if !is_alone => "resumed",
            Impact::Moves if self.fixed.is_awaited && !has_two => fired.successor(resume),
            Impact::Moves | Impact::Ends => "resumed by the next leader",
        }
    }

    /// The bound in batches, under the largest window that the plan sets.
    fn batches_sent_again(&self) -> String {
        let record = self.record;
        let faults = record.plan.rules.iter().map(|rule| &rule.fault).chain(self.fixed.faults.iter().copied());
        let windows = faults.filter_map(|fault| match fault {
            Fault::Option(options) => u64::try_from(options.get("fill_window")?.as_integer()?).ok(),
            _ => None,
        });
        let most = windows.fold(record.fill.window, u64::max).saturating_mul(record.scans()).max(record.lost());
        format!("at most {most} {}", if most == 1 { "batch" } else { "batches" })
    }
}
