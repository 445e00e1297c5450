//! The text of a fill snapshot.
//!
//! Each line states what the journal recorded. A bound is printed only if the recorded value lies within it; otherwise the value
//! is printed, and the snapshot differs.

use engine::catalog::{TableDef, columns};
use engine::sql::{Function, view_plan};
use engine::types::{Key, RegionId, Source, decode_key};

use super::course::{Course, Resume};
use super::detail::{self, Impact};
use super::{Fill, FillId, Interruption, Journal, Subject};
use crate::oracle::evidence::value_text;
use crate::oracle::model::Model;
use crate::oracle::rows_routed_to;
use crate::plan::Plan;
use crate::run::hub::{Ending, State};
use crate::scenario::fault::Fault;
use crate::scenario::progress::{FillDetail, Progress};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Rule, Trigger};
use crate::text::{counted, printable_line};

/// What the journal says at the end of a run.
#[derive(Default)]
pub(in crate::run) struct Snapshot {
    /// The lines to review.
    pub lines: Vec<String>,
    /// Faults that were to interrupt a fill, and came too late. They make the run vacuous.
    pub too_late: Vec<String>,
}

/// The fill snapshot of a run that has come to its end. It is empty if the plan has none.
pub(in crate::run) fn snapshot(state: &mut State, plan: &Plan) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let (Some(detail), Some(mut journal)) = (detail::of(plan), state.journal.take()) else { return snapshot };
    let mut ids: Vec<FillId> = journal.fills.keys().copied().collect();
    ids.sort_by_key(|id| (journal.name(*id).to_string(), object(*id), *id));
    for of_object in ids.chunk_by(|a, b| object(*a) == object(*b)) {
        let (kind, ending) = match of_object[0].subject {
            Subject::View(leg) => ("view", state.ending_of_view(leg.view)),
            Subject::Index(index) => ("index", state.ending_of_index(of_object[0].source.table(), index)),
        };
        let name = printable_line(journal.name(of_object[0]));
        if !snapshot.lines.is_empty() {
            snapshot.lines.push(String::new());
        }
        for id in of_object {
            if !journal.find_combined_pages(&state.model, *id) && ending == Ending::Wrong {
                journal.find_hidden_gaps(&state.model, *id);
            }
            let writer = Writer { model: &state.model, plan, detail, journal: &journal, id: *id };
            snapshot.lines.push(format!("{kind} {name} <- {}", writer.source()));
            for interruption in writer.interruptions() {
                writer.interruption(interruption, &mut snapshot);
            }
            snapshot.lines.push(format!("  {}", writer.totals()));
        }
        snapshot.lines.push(format!("{kind} {name}: {}", ending.text(kind == "view")));
    }
    if snapshot.lines.is_empty() {
        snapshot.lines.push("no view or index was filled".to_string());
    }
    snapshot.too_late.extend(plan.rules.iter().filter_map(|rule| journal.met_only_the_end(rule)));
    state.journal = Some(journal);
    snapshot
}

/// The same for all fills of one view or index.
fn object(id: FillId) -> (u32, Option<u32>) {
    match id.subject {
        Subject::View(leg) => (leg.view.0, None),
        Subject::Index(index) => (id.source.table().0, Some(index.0)),
    }
}

impl Ending {
    fn text(self, is_view: bool) -> &'static str {
        match (self, is_view) {
            (Ending::Right, true) => "ready, and equal to its query",
            (Ending::Wrong, true) => "ready, and DIFFERENT from its query",
            (Ending::Right, false) => "ready, with one entry for each row",
            (Ending::Wrong, false) => "ready, and DIFFERENT from its table",
            (Ending::Unchecked, _) => "ready, and not compared because it is paused or its source still changes",
            (Ending::Unfinished, _) => "not ready",
            (Ending::Failed, _) => "failed",
            (Ending::Dropped, _) => "dropped",
        }
    }
}

impl Journal {
    /// Why a rule that was to fire in the middle of a fill did not: the batch that reached its progress was always the last one.
    fn met_only_the_end(&self, rule: &Rule) -> Option<String> {
        let Trigger::Fill(place) = &rule.on else { return None };
        let fired = self.fills.values().flat_map(|fill| {
            fill.interruptions.iter().filter(|one| one.rule == rule.name).map(move |one| (fill, one.position))
        });
        let is_late = |(fill, position): &(&Fill, u64)| match place.progress {
            _ if *position < fill.course.len() => false,
            Progress::Percent { percent, .. } => percent < 100,
            Progress::Rows { rows, round } => fill.course.start_of(round as usize - 1) + rows < *position,
            Progress::EndOfRound(_) | Progress::GoingLive => false,
        };
        let fired: Vec<_> = fired.collect();
        let (fill, rows) = fired.first().filter(|_| fired.iter().all(is_late))?;
        Some(format!(
            "rule \"{}\" did not interrupt the fill of {}: the batch that reached {} was the last one ({}, batches of \
             {}). Use more rows, or set a smaller `fill_chunk_rows` in the options of [cluster]",
            rule.name,
            fill.name,
            place.progress,
            counted(*rows, "row"),
            fill.batch_rows
        ))
    }

    /// Finds rows that a batch of the first round claims by its positions, but cannot hold.
    ///
    /// A batch holds one page. Its positions may span earlier pages too, if these had no row for its destination.
    fn find_hidden_gaps(&mut self, model: &Model, id: FillId) {
        let (Subject::View(leg), Some(Fill { course, batch_rows, .. })) = (id.subject, self.fills.get_mut(&id)) else {
            return;
        };
        let (Some(view), Some(round)) = (model.table(leg.view), course.rounds.first()) else { return };
        let source = Source { leg: leg.leg, feeder: id.source };
        for batch in course.batches.iter_mut().filter(|batch| batch.to <= round.rows.len() as u64) {
            let page = batch.to.saturating_sub(*batch_rows);
            let earlier = round.rows.get(batch.from as usize..page as usize).unwrap_or_default();
            if !earlier.is_empty() && rows_routed_to(model, view, batch.destination, source, round.upto, earlier) > 0 {
                batch.from = page;
            }
        }
    }

    /// Records and returns whether a batch of the first round combined pages: the view allows that, and the batch has rows from
    /// before its last page.
    fn find_combined_pages(&mut self, model: &Model, id: FillId) -> bool {
        /// Number of rows before the last page that are examined.
        const SAMPLE: usize = 64;
        let (Subject::View(leg), Some(fill)) = (id.subject, self.fills.get_mut(&id)) else { return false };
        let (Some(view), Some(round)) = (model.table(leg.view), fill.course.rounds.first()) else { return false };
        let (source, page) = (Source { leg: leg.leg, feeder: id.source }, fill.batch_rows);
        let batches = fill.course.batches.iter().filter(|batch| batch.to <= round.rows.len() as u64);
        let mut long = batches.filter(|batch| batch.to.saturating_sub(batch.from) > page).peekable();
        let is_combined = long.peek().is_some()
            && may_combine(view, page, self.options.fill_combine_entries)
            && long.any(|batch| {
                let earlier = &round.rows[batch.from as usize..(batch.to - page) as usize];
                let sample = &earlier[earlier.len().saturating_sub(SAMPLE)..];
                rows_routed_to(model, view, batch.destination, source, round.upto, sample) > 0
            });
        fill.is_combined = is_combined;
        is_combined
    }
}

/// Whether a page of `rows` rows can have `entries` groups and values, so that the fill of `view` may add further pages to it.
fn may_combine(view: &TableDef, rows: u64, entries: u64) -> bool {
    let def = view.view.as_ref().filter(|def| def.chunk_rows.is_none());
    let Some(aggregate) = def.and_then(|def| view_plan(def).ok()?.aggregate) else { return false };
    let keeps_values = |of: Function| of.is_distinct() || matches!(of, Function::Min | Function::Max);
    let lists = aggregate.calls.iter().filter(|call| keeps_values(call.function)).count() as u64;
    rows.saturating_mul(1 + lists) >= entries
}

/// Writes the lines of one fill.
struct Writer<'a> {
    model: &'a Model,
    plan: &'a Plan,
    detail: FillDetail,
    journal: &'a Journal,
    id: FillId,
}

impl Writer<'_> {
    fn fill(&self) -> &Fill {
        &self.journal.fills[&self.id]
    }

    fn table(&self) -> Option<&TableDef> {
        self.model.table(self.id.source.table())
    }

    /// The source region as a scenario names it.
    fn region(&self) -> Region {
        Region::Of(self.table().map(|table| table.name.clone()).unwrap_or_default(), self.id.source.number())
    }

    /// The scans of the source region by this view.
    fn scans(&self) -> u64 {
        let is_twin = |other: &&FillId| object(**other) == object(self.id) && other.source == self.id.source;
        self.journal.fills.keys().filter(is_twin).count() as u64
    }

    /// Batches that may be in flight to one destination.
    fn window(&self) -> u64 {
        match self.id.subject {
            Subject::View(_) => self.journal.options.fill_window,
            Subject::Index(_) => 1,
        }
    }

    /// `orders/0: 412 rows, batches of 16`
    fn source(&self) -> String {
        let scan = match self.id.subject {
            Subject::View(leg) if self.scans() > 1 => format!(" (scan {})", leg.leg + 1),
            _ => String::new(),
        };
        let rows = match self.detail {
            FillDetail::Exact => rounds(&self.fill().course),
            FillDetail::Bounds => "written during the fill".to_string(),
        };
        let pages = if self.fill().is_combined { "several pages of " } else { "" };
        format!("{}{scan}: {rows}, batches of {pages}{}", region(self.model, self.id.source), self.fill().batch_rows)
    }

    /// Each with its rule, in the order of the fill, and then of the scenario.
    fn interruptions(&self) -> Vec<(&Interruption, &Rule, Progress)> {
        let of_rule = |rule: &'_ Rule| self.fill().interruptions.iter().find(|one| one.rule == rule.name);
        let mut all: Vec<_> = (self.plan.rules.iter())
            .filter_map(|rule| match &rule.on {
                Trigger::Fill(place) => Some((of_rule(rule)?, rule, place.progress)),
                _ => None,
            })
            .collect();
        if self.detail == FillDetail::Exact {
            all.sort_by_key(|(interruption, ..)| interruption.position);
        }
        all
    }

    fn interruption(&self, (at, rule, progress): (&Interruption, &Rule, Progress), snapshot: &mut Snapshot) {
        let course = &self.fill().course;
        let impact = detail::impact(&rule.fault, &self.region(), &self.journal.options);
        let delay = rule.after.map(|after| format!(", {after} later")).unwrap_or_default();
        snapshot.lines.push(format!("  {}{delay}: {}", self.place(at.position, progress), self.fault(&rule.fault)));
        let first = match impact {
            Impact::Uncertain => at.batches,
            _ => {
                let next = course.batches.iter().position(|batch| batch.attempt.epoch > at.attempt.epoch);
                next.unwrap_or(course.batches.len())
            }
        };
        let is_phase = matches!(progress, Progress::EndOfRound(_) | Progress::GoingLive);
        let went_on = match course.resume(at.position, first) {
            // Whether another round follows is the schedule's choice.
            Some(Resume { is_seamless: true, .. }) | None if is_phase && self.detail == FillDetail::Bounds => {
                "went on from the stored position".to_string()
            }
            Some(resume) => self.resume(at, rule, impact, resume),
            None if at.position >= course.len() => "no rows were left to send".to_string(),
            None if impact == Impact::Uncertain => "the remaining rows had nothing to store".to_string(),
            None => {
                let (rule, name, source) = (&rule.name, &self.fill().name, region(self.model, self.id.source));
                snapshot.too_late.push(format!(
                    "rule \"{rule}\" did not interrupt the fill of {name} from {source}: the next leader had no rows left \
                     to send. Use more rows, an earlier `progress`, a smaller `fill_window` or a `fill_rate_limit` for the view"
                ));
                "not resumed".to_string()
            }
        };
        snapshot.lines.push(format!("    {went_on}"));
    }

    /// `in round 1, with 208 rows stored, up to key (1187)`
    fn place(&self, position: u64, progress: Progress) -> String {
        let course = &self.fill().course;
        let round = progress.round().map_or(course.rounds.len(), |round| round as usize);
        let (start, end) = (course.start_of(round.saturating_sub(1)), course.start_of(round));
        let (stored, rows) = (position - start, end - start);
        let when = match (progress, self.id.subject) {
            (Progress::EndOfRound(_) | Progress::GoingLive, Subject::Index(_)) => "at the end".to_string(),
            (Progress::EndOfRound(_), _) => format!("at the end of round {round}"),
            (Progress::GoingLive, _) => "while going live".to_string(),
            _ => format!("in round {round}"),
        };
        let amount = match (progress, self.detail) {
            _ if stored == 0 && rows > 0 => "no row".to_string(),
            (Progress::EndOfRound(_) | Progress::GoingLive, FillDetail::Bounds) if stored == rows => "all rows".into(),
            (Progress::Percent { percent, .. }, FillDetail::Bounds) if stored * 100 >= rows * percent => {
                format!("at least {percent}% of its rows")
            }
            (Progress::Rows { rows, .. }, FillDetail::Bounds) if stored >= rows => {
                format!("at least {}", counted(rows, "row"))
            }
            _ if stored == rows => format!("all {}", counted(rows, "row")),
            _ => {
                let key = course.row_after(position - 1).and_then(|(.., key)| key_text(self.table()?, key));
                let key = key.map(|key| format!(", up to key {key}")).unwrap_or_default();
                return format!("{when}, with {} stored{key}", counted(stored, "row"));
            }
        };
        format!("{when}, with {amount} stored")
    }

    /// `power loss of the source's leader`
    fn fault(&self, fault: &Fault) -> String {
        let source = self.region();
        let whom = |target: &Target| match target {
            target if detail::is_leader_of(target, &source) => "the source's leader".to_string(),
            Target::Follower(region) | Target::RandomFollower(region) if detail::is_source(region, &source) => {
                "a follower of the source".to_string()
            }
            Target::Leader(Region::Meta) => "meta's leader".to_string(),
            Target::Leader(region) => format!("the leader of {region}"),
            Target::EveryNode => "all nodes".to_string(),
            other => other.to_string(),
        };
        let properties = fault.properties();
        if let (Some(noun), [target]) = (properties.noun, properties.targets.as_slice()) {
            return format!("{noun} {}", whom(target));
        }
        match fault {
            Fault::TransferLeader { region: Regions::One(region), .. } if detail::is_source(region, &source) => {
                "leader transfer of the source".to_string()
            }
            Fault::TransferLeader { region, .. } => format!("leader transfer of {region}"),
            Fault::Sql(sql) => printable_line(&sql.split_whitespace().collect::<Vec<_>>().join(" ")),
            other => other.to_string(),
        }
    }

    /// `resumed by another node at row 209 of round 1`
    fn resume(&self, at: &Interruption, rule: &Rule, impact: Impact, resume: Resume) -> String {
        let course = &self.fill().course;
        // Another fault may kill the successor, and give the region back.
        let fires_once = rule.each.is_none() || self.table().is_some_and(|table| table.regions.len() == 1);
        let who = match impact {
            Impact::Uncertain => "went on",
            Impact::Moves if fires_once && detail::has_one_fault(self.plan) => match resume.attempt.node {
                node if node == at.attempt.node => "resumed by the same node",
                _ => "resumed by another node",
            },
            Impact::Moves | Impact::Ends => "resumed by the next leader",
        };
        let row = |position: u64| match course.row_after(position) {
            Some((round, row, _)) => format!("row {row} of round {round}"),
            None => "the end".to_string(),
        };
        if !resume.is_seamless {
            return format!("{who} at {}, NOT at the stored position", row(resume.at));
        }
        if self.detail == FillDetail::Bounds {
            return format!("{who} at the stored position");
        }
        // A leader that dies at once sends nothing more. Only its batches in flight can still be stored.
        let dies_at_once = impact != Impact::Uncertain && rule.fault.is_a_death() && rule.after.is_none();
        let is_between_rounds = (0..=course.rounds.len()).any(|round| course.start_of(round) == at.position);
        let in_flight = if is_between_rounds { 0 } else { (self.window() - 1) * self.fill().batch_rows };
        let latest = at.position + in_flight;
        match dies_at_once && (in_flight == 0 || course.destinations.len() == 1 && !self.fill().is_combined) {
            false => format!("{who} at the stored position: {} or later", row(at.position)),
            true if in_flight == 0 || resume.at > latest => format!("{who} at {}", row(resume.at)),
            true => format!("{who} at the stored position: {}, or at most {in_flight} rows later", row(at.position)),
        }
    }

    /// `rows skipped 0, applied twice 0, sent again at most 32 per interruption`
    fn totals(&self) -> String {
        let Fill { course, batch_rows, omitted, .. } = self.fill();
        let (skipped, twice) = course.skipped_and_repeated();
        let links = course.destinations.iter().filter_map(|region| self.journal.links.get(&(self.id.source, *region)));
        let lost = links.map(|link| link.lost).max().unwrap_or(0).max(self.fill().refused.1);
        let window = self.window() * self.scans();
        let again = match lost <= window {
            _ if self.fill().is_combined => format!("at most {} of these batches", window.max(lost)),
            true => format!("at most {}", window * batch_rows),
            false => (lost * batch_rows).to_string(),
        };
        format!("rows skipped {}, applied twice {twice}, sent again {again} per interruption", skipped + omitted)
    }
}

/// `orders/0`
pub(super) fn region(model: &Model, id: RegionId) -> String {
    model.table(id.table()).map_or(id.to_string(), |table| format!("{}/{}", printable_line(&table.name), id.number()))
}

/// `412 rows`, or `412 rows, then 90 changed rows in round 2`
pub(super) fn rounds(course: &Course) -> String {
    let round = |(at, round): (usize, &super::course::Round)| match at {
        0 => counted(round.rows.len() as u64, "row"),
        _ => format!("{} in round {}", counted(round.rows.len() as u64, "changed row"), at + 1),
    };
    let rounds: Vec<String> = course.rounds.iter().enumerate().map(round).collect();
    if rounds.is_empty() { "no round".to_string() } else { rounds.join(", then ") }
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
