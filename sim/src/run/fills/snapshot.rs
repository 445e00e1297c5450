//! Puts the fill snapshot together at the end of a run, and finds the rules that missed their fill.

use engine::catalog::TableDef;
use engine::sql::{Function, view_plan};
use engine::types::{RegionId, Source, TableId};

use super::course::Course;
use super::lines::Writer;
use super::outline::{Outline, of_statement};
use super::record::Record;
use super::{Fill, FillId, Journal, Subject, former, has_snapshot};
use crate::oracle::model::Model;
use crate::oracle::rows_routed_to;
use crate::outcome::account::{Account, Demand, Kind, Need, Skip};
use crate::outcome::injected::{self, InjectedFault};
use crate::outcome::observed::Resumed;
use crate::plan::model::Plan;
use crate::run::hub::{Ending, State};
use crate::run::marks::Mark;
use crate::scenario::model::{Rule, WorkloadKind};
use crate::scenario::progress::Progress;
use crate::scenario::trigger::Trigger;
use crate::text::{counted, printable_line};

/// What the journal says at the end of a run.
#[derive(Default)]
pub(in crate::run) struct Snapshot {
    /// The lines to review.
    pub lines: Vec<String>,
    /// The same in format 1.
    pub former: Vec<String>,
    /// The same as commit ddec2ae wrote it.
    pub earlier: Vec<String>,
    /// The rows that were skipped or applied twice.
    pub misapplied_rows: u64,
    pub resumes: Vec<Resumed>,
    /// One for each resume.
    pub marks: Vec<Mark>,
    /// Faults that were to interrupt a fill, and did not. They make the run vacuous.
    pub too_late: Vec<(String, String)>,
}

/// Closes the journal, and gives its resumes to the claims. Only a run that `is_whole` can have lines.
pub(in crate::run) fn snapshot(state: &mut State, plan: &Plan, faults: &[InjectedFault], is_whole: bool) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let Some(mut journal) = state.journal.take() else { return snapshot };
    if is_whole && has_snapshot(plan) {
        snapshot
            .too_late
            .extend(plan.rules.iter().filter_map(|rule| Some((rule.name.clone(), journal.met_only_the_end(rule)?))));
        snapshot.too_late.extend(
            plan.rules.iter().filter_map(|rule| Some((rule.name.clone(), journal.forget_uninjected(rule, faults)?))),
        );
        for rule in &plan.rules {
            snapshot
                .too_late
                .extend(journal.forget_untouched(&state.model, rule, faults).map(|why| (rule.name.clone(), why)));
        }
        snapshot.write(state, plan, &mut journal);
    }

    for (id, fill) in &journal.fills {
        let record = Record { model: &state.model, plan, journal: &journal, id: *id, fill };
        for (resumed, node) in record.resumes() {
            if let Some(node) = node {
                let table = |id| Some(state.model.table(TableId(id))?.name.clone());
                state.tally.fill_resumed(node, id.source, &table);
                snapshot.marks.push(if resumed.round == 1 { Mark::ResumedFirstRound } else { Mark::ResumedLaterRound });
            }
            snapshot.resumes.push(resumed);
        }
    }
    let written = journal.fills.values().filter(|fill| fill.was_written).count();
    state.tally.fills_ended(&snapshot.resumes, written as u64);
    state.journal = Some(journal);
    snapshot
}

impl Snapshot {
    fn write(&mut self, state: &mut State, plan: &Plan, journal: &mut Journal) {
        let outline = Outline::of(plan, of_statement);
        let guessed = Outline::of(plan, former::guessed);
        let was_exact = former::is_exact(plan, &outline);
        let mut ids: Vec<FillId> = journal.fills.keys().copied().collect();
        ids.sort_by_key(|id| (journal.name(*id).to_string(), journal.object(*id), *id));

        let objects: Vec<&[FillId]> = ids.chunk_by(|a, b| journal.object(*a) == journal.object(*b)).collect();
        for of_object in objects {
            // The last stage is the view itself.
            let subject = of_object[of_object.len() - 1].subject;
            let is_sink = |view| state.model.table(view).is_some_and(|table| table.schema.sink().is_some());
            let (kind, ending) = match subject {
                Subject::View(leg) if is_sink(leg.view) => ("sink", state.ending_of_view(leg.view)),
                Subject::View(leg) => ("view", state.ending_of_view(leg.view)),
                Subject::Index(index) => ("index", state.ending_of_index(of_object[0].source.table(), index)),
            };
            let name = journal.name(of_object[0]);
            let title = format!("{kind} {}", printable_line(name));
            // The schedule decides which fills of a `ddl` workload begin. A run from stores has no model of their rows.
            let has_churn = plan.workloads.iter().any(|workload| matches!(workload.kind, WorkloadKind::Ddl { .. }));
            let is_listed = !has_churn || outline.creates(name) || ending == Ending::Wrong;
            let has_rows = state.knows_history();

            for id in of_object {
                if !journal.find_combined_pages(&state.model, *id) && ending == Ending::Wrong {
                    journal.find_hidden_gaps(&state.model, *id);
                }
                let record =
                    Record { model: &state.model, plan, journal: &*journal, id: *id, fill: &journal.fills[id] };
                former::write(&record, &title, was_exact, &mut self.former);
                if is_listed && has_rows {
                    let writer = Writer::new(&record, &outline, ending);
                    self.too_late.extend(writer.write(&title, &mut self.lines));
                    demand_resumes(&record, &writer.claimed_resumes(), &mut state.account);
                    for rule in writer.unrelated_rules() {
                        let remark = format!("it concerns no table that {title} reads, so the fill snapshot omits it");
                        state.account.entry(&Demand::new(Kind::Rule, rule)).remark = Some(remark);
                    }
                    Writer::new(&record, &guessed, ending).with_punctual_writes().write(&title, &mut self.earlier);
                    let (skipped, twice) = record.skipped_and_repeated();
                    self.misapplied_rows += skipped + twice;
                }
            }

            let end = match subject {
                Subject::View(leg) if kind == "sink" && ending == Ending::Right => {
                    match state.is_topic_current(leg.view) {
                        true => "ready, and its topic ends with the feeder's row for each key",
                        false => "ready, and its topic lacks some of the feeder's changes",
                    }
                }
                _ => ending.text(kind != "index"),
            };
            self.former.extend([format!("{title}: {end}"), String::new()]);
            if is_listed {
                let end = if has_rows { end } else { "not followed, because the run starts from stores" };
                for lines in [&mut self.lines, &mut self.earlier] {
                    lines.extend([format!("{title}: {end}"), String::new()]);
                }
            }
        }

        for lines in [&mut self.lines, &mut self.former, &mut self.earlier] {
            if lines.pop().is_none() {
                lines.push(format!("no view or index {}was filled", if ids.is_empty() { "" } else { "of a step " }));
            }
        }
    }
}

/// The snapshot says that the fill resumed after these `rules`. Its text is one for all seeds, so a sweep must have a seed
/// at which that is true.
fn demand_resumes(record: &Record<'_>, rules: &[&str], account: &mut Account) {
    let resumes = record.resumes();
    for rule in rules {
        let place = format!("{} <- {} after {rule:?}", printable_line(&record.fill.name), record.source());
        let demand = Demand::new(Kind::Snapshot, "resume").at(place);
        account.list(demand.clone(), record.plan.need_of_effects().min(Need::SomeRun));
        if resumes.iter().any(|(resumed, _)| resumed.rule.as_deref() == Some(rule) && !resumed.was_undisturbed) {
            account.report(&demand, Ok(()));
        } else {
            let why = "the fill did not resume, because all its remaining rows were in flight. Use more rows, an earlier \
                       `progress`, or a smaller `fill_chunk_rows` or `fill_window`";
            account.void(&demand, Skip::DidNotHappen, why.to_string());
        }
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
            (Ending::InError, _) => "ready, and unreadable until its data is corrected",
            (Ending::Unfinished, _) => "not ready",
            (Ending::Failed, _) => "failed",
            (Ending::Dropped, _) => "dropped",
            (Ending::Overtaken, _) => "replaced before it was ready",
            (Ending::Replaced, _) => "served until the switch to its successor",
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

    /// Removes the interruptions whose fault was not injected, and says why a rule that fired is missing from a fill.
    fn forget_uninjected(&mut self, rule: &Rule, faults: &[InjectedFault]) -> Option<String> {
        let source = injected::Source::Rule(rule.name.clone());
        let hits: Vec<_> = faults.iter().filter(|fault| fault.source == source && (fault.hit || fault.muted)).collect();
        let fired = self.fills.values().filter(|fill| fill.interruption(&rule.name).is_some()).count();
        let regions: Vec<RegionId> = self.fills.keys().map(|id| id.source).collect();
        if hits.len() < fired && !rule.fault.is_an_end() {
            for region in regions.into_iter().filter(|id| hits.iter().all(|hit| hit.region != Some(id.to_string()))) {
                self.missed(region, &rule.name);
            }
        }

        let is_missing = |fill: &&Fill| fill.missed.contains(&rule.name) && fill.interruption(&rule.name).is_none();
        let fill = self.fills.values().find(is_missing)?;
        Some(format!(
            "rule \"{}\" reached its place in the fill of {}, but its fault hit nothing",
            rule.name, fill.name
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
