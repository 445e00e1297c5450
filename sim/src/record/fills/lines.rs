//! The lines of one fill in a snapshot.
//!
//! A snapshot is one file for all seeds. So the plan decides whether a fact is exact, a bound, or left out, and the lines
//! say why it is not exact. The facts come from the run, so a wrong fill gives other lines.
//!
//! | the line says | after |
//! |---|---|
//! | `resumed` | A death or a transfer of the feeder's or the view's leader, or its pause or isolation for longer than `election_max_ms` |
//! | `resumed by another node` | The only fault, if it must move the leader: a transfer, or an outage of at least three times `election_max_ms` |
//! | `went on or resumed` | Any other fault, or a statement that may move a leader, unless the plan [decides](super::decided) it |
//! | `went on` | Another statement, a setting, or any rule at the end of a round |

use std::collections::BTreeSet;

use super::decided::{has_known_victim, only_revives_a_node};
use super::impact::disrupts;
use super::outline::{Fixed, Name, Outline, Rounds};
use super::record::{Fired, Record};
use super::script::Script;
use super::snapshot::{Ending, indexed_table, region, rounds};
use super::{place_in, reads_stage, touch, words};
use crate::facts::fills::course::Sequel;
use crate::facts::fills::resumes::Impact;
use crate::facts::fills::{Object, Subject};
use crate::scenario::Rule;
use crate::scenario::fault::Fault;
use crate::scenario::progress::{FillDetail, Progress, share_of};
use crate::text::counted;

const WRITES_RACE: &str = "writes race the fill";

pub(super) struct Writer<'a> {
    record: &'a Record<'a>,
    fixed: Fixed<'a>,
    ending: Ending,
    /// Why the rows of a round may differ between seeds.
    why_rows_vary: &'static str,
    /// The rules that only write or move tables which this view or index does not depend on.
    unrelated: Vec<&'a str>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(record: &'a Record<'a>, outline: &Outline<'a>, ending: Ending) -> Writer<'a> {
        let tables = record.model.with_feeders(Vec::from_iter(record.table()));
        let feeders = BTreeSet::from_iter(tables.iter().map(|table| table.name.as_str()));
        // The ids of rows without a key come from their session, and decide their regions.
        let has_drawn_keys = tables.iter().any(|table| table.schema.row_id().is_some() && table.regions.len() > 1);

        let has_begun = |rule: &str| record.is_only_place_of(rule) || record.follows_all_starts(rule);
        let table = indexed_table(record.model, record.id).map(str::to_string);
        let mut fixed = outline.fixed(Name { name: record.fill.name.clone(), table }, &feeders, &has_begun);
        let (rounds, why_rows_vary) = match record.plan.expect.fills {
            Some(FillDetail::Exact) => (Rounds::All, ""),
            Some(FillDetail::Bounds) => (Rounds::None, "the scenario asks for bounds"),
            None if has_drawn_keys => (Rounds::None, "the seed decides the regions of rows without a key"),
            None if fixed.reads_a_filling_view => (Rounds::None, "its view still fills"),
            // A stage is read only after its own fill, and writes race with that.
            None if fixed.rounds < Rounds::All && reads_stage(record.model, record.id) => (Rounds::None, WRITES_RACE),
            None => (fixed.rounds, WRITES_RACE),
        };
        fixed.rounds = rounds;
        let related = touch::related_tables(record.model, record.id);
        let mut unrelated = outline
            .rules_beside(&related.into_iter().flat_map(|table| [table.name.as_str(), table.public_name()]).collect());
        unrelated.retain(|rule| record.fill.interruption(rule).is_some());
        Writer { record, fixed, ending, why_rows_vary, unrelated }
    }

    /// `title` is `view revenue`. Returns a sentence for each rule that came too late.
    pub(crate) fn write(&self, title: &str, script: &Script, lines: &mut Vec<String>) -> Vec<(String, String)> {
        let mut too_late = Vec::new();
        let record = self.record;
        let mut all = record.fired();
        all.retain(|fired| !self.unrelated.contains(&fired.rule.name.as_str()));
        let (skipped, twice) = record.skipped_and_repeated();
        // The schedule decides whether such a source had begun.
        let is_copy = matches!(record.fill.object, Object::Split(_));
        let is_sibling = !is_copy && self.fixed.may_meet_a_split && record.model.birth(record.id.source).is_some();
        if (self.may_be_cut_short() || is_sibling) && all.is_empty() && skipped + twice == 0 {
            return too_late;
        }

        let facts: Vec<String> = self.rows().into_iter().chain(self.batches()).collect();
        let colon = if facts.is_empty() { "" } else { ": " };
        lines.push(format!("{title} <- {}{colon}{}", record.source(), facts.join(", ")));

        let number = |fired: &Fired<'_>| script.number(fired.rule, record.id);
        all.sort_by_key(number);
        for fired in &all {
            let head = format!("  {}. {}", number(fired), self.place(fired));
            lines.extend(words::of_rule(&head, fired.rule, Some(&region(record.model, record.id.source)), 7));
            let sequel = self.sequel(fired).unwrap_or_else(|why| {
                too_late.push((fired.rule.name.clone(), why));
                Some("not resumed".to_string())
            });
            lines.extend(sequel.map(|sequel| format!("     {sequel}")));
        }
        if script.is_drawn(record.id) {
            lines.push("  the seed decides the order of these faults".to_string());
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
        let mut fired = self.record.fired();
        fired.retain(|fired| !self.may_not_go_on(fired) && self.without_rows(fired).is_none());
        fired.retain(|fired| match fired.impact {
            Impact::Uncertain => self.record.fails_over(fired),
            Impact::Ends | Impact::Moves => self.record.fill.sequel(fired.at).is_some(),
        });
        fired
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

    /// Whether the fill may have ended before it stored a row after this rule.
    fn may_not_go_on(&self, fired: &Fired<'_>) -> bool {
        let may_remove_it = fired.rule.is_script() && fired.rule.is_a_client();
        (fired.impact == Impact::Uncertain || may_remove_it) && self.may_be_cut_short()
    }

    /// Whether the fill may have ended before its last row.
    fn may_be_cut_short(&self) -> bool {
        let has_statement = self.record.plan.rules.iter().any(Rule::is_a_client);
        let is_gone = matches!(self.ending, Ending::Dropped | Ending::Failed | Ending::Unfinished);
        match (self.ending, self.record.id.subject) {
            // A region fails only after its last row, and that ends the fills of the others.
            (Ending::Failed, Subject::Index(_)) => self.record.sources().count() > 1,
            _ => is_gone && (has_statement || !self.fixed.is_awaited),
        }
    }

    fn rows(&self) -> Option<String> {
        let course = &self.record.fill.course;
        match self.fixed.rounds {
            Rounds::All => Some(rounds(course)),
            Rounds::First => Some(format!("{} at the start", counted(course.start_of(1), "row"))),
            Rounds::None if self.fixed.reads_a_filling_view => {
                Some("any rows, because its view still fills".to_string())
            }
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
        are_full && !meets_writes && !self.fixed.is_resized
    }

    /// The position that the rule asks for, if the rows before it are the same in every run.
    fn wanted(&self, fired: &Fired<'_>) -> Option<u64> {
        let needed = if fired.progress.round() == Some(1) { Rounds::First } else { Rounds::All };
        let round = self.record.round(fired.progress);
        (self.fixed.rounds >= needed).then(|| match place_in(self.record.fill, fired.progress) {
            Progress::Percent { percent, .. } => round.start + share_of(round.end - round.start, percent),
            Progress::Rows { rows, .. } => round.start + rows,
            Progress::EndOfRound(_) | Progress::GoingLive | Progress::Drawn { .. } => round.end,
        })
    }

    /// Why another batch may reach the rule's place at another seed.
    fn why_batch_varies(&self, fired: &Fired<'_>) -> Option<&'static str> {
        // Time and free memory decide how many pages are combined.
        let is_undisturbed = || self.is_only_fault(fired.rule) && self.record.model.fills.iter().count() == 1;
        match () {
            () if self.wanted(fired).is_none() => Some(self.why_rows_vary),
            () if self.fixed.is_resized => Some("the scenario changes the size of batches"),
            () if self.record.fill.is_combined && !is_undisturbed() => {
                Some("faults change how many pages a batch combines")
            }
            () if self.stops_before_any_write(fired) => None,
            () if !self.has_full_pages() && self.fixed.rounds < Rounds::All => Some(self.why_rows_vary),
            () if !self.has_full_pages() => Some("the files of the feeder end some batches early"),
            () => None,
        }
    }

    /// Whether a script holds an index's fill after full batches, and no rule can have written before that.
    fn stops_before_any_write(&self, fired: &Fired<'_>) -> bool {
        let Record { model, id, fill, .. } = *self.record;
        let mut all = model.fills.iter().flat_map(|(_, fill)| &fill.interruptions);
        let mut earlier = fill.course.batches.iter().filter(|batch| batch.to <= fired.at.position);
        matches!(id.subject, Subject::Index(_))
            && fired.rule.is_script()
            && fired.rule.is_exact()
            && all.all(|other| other.time >= fired.at.time)
            && earlier.all(|batch| batch.to.is_multiple_of(fill.batch_rows))
    }

    /// Why batches beyond the rule's place may be stored before its fault.
    fn why_batches_race(&self, fired: &Fired<'_>) -> Option<&'static str> {
        match fired.rule {
            Rule { after: Some(_), .. } => Some("the fill goes on until the fault"),
            Rule { race: true, .. } => Some("the batches in flight race the fault"),
            _ if !self.record.plan.faults.is_empty() => Some("a storm also hits the fill"),
            _ => None,
        }
    }

    fn is_only_fault(&self, rule: &Rule) -> bool {
        let plan = self.record.plan;
        let others = plan.rules.iter().filter(|other| other.name != rule.name).flat_map(Rule::faults);
        let has_one = rule.timed_faults().iter().filter(|fault| disrupts(fault)).count() <= 1;
        let fires_once = self.record.is_only_place_of(&rule.name);
        has_one
            && fires_once
            && plan.faults.is_empty()
            && !others.chain(self.fixed.faults.iter().copied()).any(disrupts)
    }

    /// The position that is stored in every run when the rule fires.
    fn least(&self, fired: &Fired<'_>) -> Option<u64> {
        let position = fired.at.position;
        match fired.progress {
            Progress::Drawn { .. } => None,
            _ if self.why_batch_varies(fired).is_none() => Some(position),
            _ => Some(self.wanted(fired)?.min(position)),
        }
    }

    /// `in round 1, with 208 rows stored, up to key (1187)`
    fn place(&self, fired: &Fired<'_>) -> String {
        let record = self.record;
        let (round, when) = (record.round(fired.progress), record.when(fired.progress));
        let is_held = self.why_batches_race(fired).is_none();
        let stored = fired.at.stored.min(round.end);
        let amount = match (self.least(fired), fired.progress) {
            (_, Progress::Drawn { from: 0, to: 100, .. }) => return format!("{when}, after any batch but the last"),
            (_, Progress::Drawn { from, to, .. }) => {
                return format!("{when}, after any batch from {from}% to {to}% of its rows");
            }
            (_, Progress::Percent { percent: 0, .. }) if is_held => record.stored(&round, stored),
            (_, Progress::Percent { percent: 0, round }) => return format!("after the start of round {round}"),
            (Some(_), _) if is_held && self.why_batch_varies(fired).is_none() => record.stored(&round, stored),
            (Some(least), _) if least == round.end => record.stored(&round, least),
            (Some(least), _) => {
                let key = record.key_before(least).map(|key| format!(", up to key {key} or further"));
                format!("at least {} stored{}", counted(least - round.start, "row"), key.unwrap_or_default())
            }
            (None, _) => record.share(fired),
        };
        format!("{when}, with {amount}")
    }

    /// `resumed by another node at row 209 of round 1`. The error says that the fault came too late.
    fn sequel(&self, fired: &Fired<'_>) -> Result<Option<String>, String> {
        let record = self.record;
        let resume = record.fill.sequel(fired.at);
        if let Some(resume) = resume.filter(|resume| !resume.is_seamless) {
            let who = self.who(fired, resume);
            return Ok(Some(format!("{who} at {}, NOT at the stored position", record.row(resume.at))));
        }

        if self.may_not_go_on(fired) {
            return Ok(None);
        }
        if let Some(sequel) = self.without_rows(fired) {
            return Ok(Some(sequel));
        }
        Ok(Some(match resume {
            Some(resume) => format!("{} at {}", self.who(fired, resume), self.row(fired, resume.at)),
            None if fired.impact == Impact::Uncertain => {
                format!("{} at {}", self.verb_if_uncertain(fired), self.row(fired, fired.at.position))
            }
            None if fired.at.position >= record.fill.course.len() => "no rows were left to send".to_string(),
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

    /// The row after the position `at`, where the fill went on. If seeds differ in it, the words say why.
    fn row(&self, fired: &Fired<'_>, at: u64) -> String {
        const NEXT: &str = "the row after the last stored one";
        let (record, race) = (self.record, self.why_batches_race(fired));
        let is_at_start = matches!(fired.progress, Progress::Percent { percent: 0, round: 1 });
        let why = race.or_else(|| self.why_batch_varies(fired).filter(|_| !is_at_start));
        match (why, self.least(fired)) {
            _ if race.is_none() && at != fired.at.position => record.row(at),
            _ if matches!(fired.progress, Progress::Drawn { .. }) => NEXT.to_string(),
            (None, _) => record.row(at),
            (Some(why), Some(least)) => format!("{} or later, because {why}", record.row(least)),
            (Some(why), None) => format!("{NEXT}, which varies because {why}"),
        }
    }

    /// What the fill does after a fault that the source's leader may survive.
    fn verb_if_uncertain(&self, fired: &Fired<'_>) -> &'static str {
        let (record, cause) = (self.record, &fired.at.cause);
        let has_resumed = || record.model.fills.resumes(record.id).iter().any(|resume| resume.follows(&cause.rule));
        match () {
            () if record.fails_over(fired) => "resumed",
            () if cause.may_move_a_leader => "went on or resumed",
            () if !cause.disrupts || only_revives_a_node(record, fired) => "went on",
            () if !self.is_only_fault(fired.rule) || !has_known_victim(record, fired) => "went on or resumed",
            () if has_resumed() => "resumed",
            () => "went on",
        }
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

    fn who(&self, fired: &Fired<'_>, resume: Sequel) -> &'static str {
        let record = self.record;
        // A later fault may kill the successor before it stores a row.
        let is_alone = self.is_only_fault(fired.rule);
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
        let faults = record.plan.rules.iter().flat_map(Rule::faults).chain(self.fixed.faults.iter().copied());
        let windows = faults.filter_map(|fault| match fault {
            Fault::Option(options) => u64::try_from(options.get("fill_window")?.as_integer()?).ok(),
            _ => None,
        });
        let most = windows.fold(record.fill.window, u64::max).saturating_mul(record.scans()).max(record.lost());
        format!("at most {most} {}", if most == 1 { "batch" } else { "batches" })
    }
}
