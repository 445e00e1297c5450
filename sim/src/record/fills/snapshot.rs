//! Puts the fill snapshot together at the end of a run, and finds the rules that missed their fill.

use std::collections::BTreeMap;

use engine::catalog::TableDef;
use engine::sql::{Function, stage_plan};
use engine::types::{FeederLeg, RegionId};

use super::lines::Writer;
use super::outline::Outline;
use super::receipt::cause_of;
use super::record::{Fired, Record};
use super::script::Script;
use super::{Journal, unplaced};
use crate::facts::Model;
use crate::facts::fills::course::{Batch, Course, Round};
use crate::facts::fills::resumes::Resume;
use crate::facts::fills::{Fill, FillId, Object, Subject};
use crate::oracle::evidence::duplicate_lines;
use crate::oracle::rows_routed_to;
use crate::outcome::account::{Account, Demand, Kind, Need, Skip};
use crate::outcome::injected::{self, InjectedFault};
use crate::outcome::resumed::Resumed;
use crate::plan::Plan;
use crate::record::marks::Mark;
use crate::scenario::happened::Tally;
use crate::scenario::progress::Progress;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Rule, WorkloadKind};
use crate::text::{counted, printable_line};

/// What a run reports of its fills.
#[derive(Default)]
pub(crate) struct Snapshot {
    /// The lines to review.
    pub lines: Vec<String>,
    /// The rows that were skipped or applied twice.
    pub misapplied_rows: u64,
    pub resumes: Vec<Resumed>,
    /// One for each resume.
    pub marks: Vec<Mark>,
    /// Faults that were to interrupt a fill, and did not. They make the run vacuous.
    pub too_late: Vec<(String, String)>,
}

/// How a view or an index stands at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It is ready, and equals its query or its table.
    Right,
    /// It is a ready sink whose own rows are right. Its topic has all of the feeder's changes, or lacks some.
    Shipped {
        is_whole: bool,
    },
    /// It is ready, and differs.
    Wrong,
    /// It is ready, and could not be compared.
    Unchecked,
    /// It is ready, and waits for its data to be corrected.
    InError,
    Unfinished,
    Failed,
    Dropped,
    /// A successor has taken its name.
    Replaced,
    /// A successor has taken its name before it was ready.
    Overtaken,
}

pub(crate) fn has_snapshot(plan: &Plan) -> bool {
    plan.expect.fills.is_some() || plan.rules.iter().any(|rule| matches!(rule.on, Trigger::Fill(_)))
}

impl Snapshot {
    /// Finds the rules that missed their fill, and removes their interruptions.
    pub(crate) fn find_late_rules(
        &mut self,
        model: &mut Model,
        journal: &mut Journal,
        plan: &Plan,
        faults: &[InjectedFault],
    ) {
        let mut note = |rule: &Rule, why: Option<String>| self.too_late.extend(why.map(|why| (rule.name.clone(), why)));
        plan.rules.iter().for_each(|rule| note(rule, met_only_the_end(model, rule)));
        plan.rules.iter().for_each(|rule| note(rule, journal.forget_uninjected(model, rule, faults)));
        plan.rules.iter().for_each(|rule| note(rule, journal.forget_untouched(model, rule, faults)));
    }

    /// Lists the resumes, and counts them for the marks and the claims.
    pub(crate) fn count_resumes(&mut self, model: &Model, plan: &Plan, faults: &[InjectedFault], tally: &mut Tally) {
        for (id, fill) in model.fills.iter() {
            for resume in model.fills.resumes(id) {
                if !resume.was_undisturbed {
                    tally.fill_resumed(resume.node, id.source, &|table| model.name(table));
                    self.marks.push(if resume.round == 1 { Mark::ResumedFirstRound } else { Mark::ResumedLaterRound });
                }
                let cause = if resume.rule.is_none() { cause_of(fill, &resume, faults) } else { None };
                let is_after_upgrade = model.is_upgraded && resume.rule.is_none() && cause.is_none();
                self.resumes.push(Resumed {
                    cause,
                    is_after_upgrade,
                    ..resumed(&leg_name(model, id), fill, plan, resume)
                });
            }
        }
        let written = model.fills.iter().filter(|(_, fill)| fill.was_written).count();
        tally.fills_ended(&self.resumes, written as u64);
    }

    /// Writes the lines. `account` gets the demands that they make.
    pub(crate) fn write(
        &mut self,
        model: &mut Model,
        journal: &Journal,
        plan: &Plan,
        endings: &BTreeMap<Object, Ending>,
        account: &mut Account,
    ) {
        for id in model.fills.ids() {
            if !find_combined_pages(model, id) && endings[&model.fills.get(id).object] == Ending::Wrong {
                find_hidden_gaps(model, id);
            }
        }

        let model = &*model;
        let (outline, script) = (Outline::of(plan), Script::of(plan, model));
        let mut fills = Vec::from_iter(model.fills.iter());
        fills.sort_by_key(|(id, fill)| (&fill.name, fill.object, *id));

        for of_object in fills.chunk_by(|(_, a), (_, b)| a.object == b.object) {
            // The last stage is the view itself.
            let (last, Fill { name, object, .. }) = of_object[of_object.len() - 1];
            let (ending, title) = (endings[object], title(model, last));
            // The schedule decides which fills of a `ddl` workload begin. A run from stores has no model of their rows.
            let has_churn = plan.workloads.iter().any(|workload| matches!(workload.kind, WorkloadKind::Ddl { .. }));
            let is_listed = !has_churn || outline.creates(name) || ending == Ending::Wrong;
            let has_rows = !model.lacks_history;

            for &(id, fill) in of_object {
                let record = Record { model, plan, id, fill };
                if is_listed && has_rows {
                    let writer = Writer::new(&record, &outline, ending);
                    self.too_late.extend(writer.write(&title, &script, &mut self.lines));
                    demand_resumes(&record, &writer.claimed_resumes(), account);
                    demand_writes(&record, journal, account);
                    for rule in writer.unrelated_rules() {
                        let remark = format!("it concerns no table that {title} reads, so the fill snapshot omits it");
                        account.entry(&Demand::new(Kind::Rule, rule)).remark = Some(remark);
                    }
                    let (skipped, twice) = record.skipped_and_repeated();
                    self.misapplied_rows += skipped + twice;
                }
            }

            let end = ending.text(*object);
            if is_listed {
                let end = if has_rows { end } else { "not followed, because the run starts from stores" };
                self.lines.push(format!("{title}: {end}"));
                if ending == Ending::Failed && has_rows {
                    self.lines.extend(duplicate(model, journal, *object).iter().map(|line| format!("  {line}")));
                }
                self.lines.push(String::new());
            }
        }

        if self.lines.pop().is_none() {
            self.lines.push(format!("no view or index {}was filled", if fills.is_empty() { "" } else { "of a step " }));
        }
        self.lines.extend(unplaced::lines(plan, model.lacks_history));
    }
}

/// The rows on which the fill of a unique index has failed. The seed decides which of several regions reports first, so
/// this takes the first region that had a duplicate.
fn duplicate(model: &Model, journal: &Journal, object: Object) -> Vec<String> {
    let Object::Index(table, index) = object else { return Vec::new() };
    let Some(table) = model.table(table) else { return Vec::new() };
    if journal.written.values().flatten().any(|name| *name == table.name) {
        return vec!["the seed decides the duplicate, because a workload writes the table".to_string()];
    }
    let found = table.regions.iter().find_map(|def| model.region(def.id)?.backfill(index)?.duplicate.as_ref());
    found.map(duplicate_lines).unwrap_or_default()
}

fn resumed(name: &str, fill: &Fill, plan: &Plan, resume: Resume) -> Resumed {
    let Resume { rule, round, row, rows_resent, took, was_undisturbed, shared, .. } = resume;
    let batches = plan.rules.iter().find(|own| Some(&own.name) == rule.as_ref()).and_then(|own| {
        let Trigger::Fill(place) = &own.on else { return None };
        place.progress.batches(fill.course.rows_of(round)?, fill.batch_rows)
    });
    Resumed {
        fill: name.to_string(),
        rule,
        place: None,
        cause: None,
        is_after_upgrade: false,
        round,
        row,
        drawn_batches: batches.map(|batches| batches.end() - batches.start() + 1),
        rows_resent,
        took_ms: took.as_millis() as u64,
        was_undisturbed,
        shared: shared.into_iter().map(|one| resumed(name, fill, plan, one)).collect(),
    }
}

/// `revenue <- orders/0`. Further fills of that name from that region follow as `revenue <- orders/0 (fill 2)`.
pub(super) fn leg_name(model: &Model, id: FillId) -> String {
    let (name, source) = (&model.fills.get(id).name, region(model, id.source));
    let earlier = model.fills.iter().take_while(|(other, _)| *other != id);
    match earlier.filter(|(other, fill)| fill.name == *name && region(model, other.source) == source).count() {
        0 => format!("{} <- {source}", printable_line(name)),
        earlier => format!("{} <- {source} (fill {})", printable_line(name), earlier + 1),
    }
}

/// `view revenue`. An index has its table too, if another table's index has its name: `index by_day on orders`.
fn title(model: &Model, id: FillId) -> String {
    let name = &model.fills.get(id).name;
    let kind = match id.subject {
        Subject::View(leg) if leg.view == id.source.table() => "split",
        Subject::View(leg) if model.table(leg.view).is_some_and(|table| table.schema.sink().is_some()) => "sink",
        Subject::View(_) => "view",
        Subject::Index(_) => "index",
    };
    let is_namesake = |table: &&str| {
        let mut others = model.fills.iter().filter(|(_, fill)| fill.name == *name);
        others.any(|(other, _)| indexed_table(model, other).is_some_and(|other| other != *table))
    };
    let table = indexed_table(model, id).filter(is_namesake).map(|table| format!(" on {table}")).unwrap_or_default();
    printable_line(&format!("{kind} {name}{table}"))
}

/// The table or view that the fill builds an index of. None: it fills a view.
pub(super) fn indexed_table(model: &Model, id: FillId) -> Option<&str> {
    model.table(id.source.table()).filter(|_| matches!(id.subject, Subject::Index(_))).map(TableDef::public_name)
}

/// The snapshot says that the fill resumed after these rules.
fn demand_resumes(record: &Record<'_>, claimed: &[Fired<'_>], account: &mut Account) {
    let resumes = record.model.fills.resumes(record.id);
    for fired in claimed {
        let why = "the fill did not resume, because the fault left its leader in place, or no batch after it. Choose a \
                   longer fault, an earlier `progress` or a smaller `fill_chunk_rows`";
        let has_resumed = resumes.iter().any(|resume| resume.follows(&fired.rule.name));
        demand_of_sweep(record, fired, "resume", (!has_resumed).then_some(why), account);
    }
}

/// The snapshot lists the workloads that rules have started in the fill.
fn demand_writes(record: &Record<'_>, journal: &Journal, account: &mut Account) {
    for fired in record.fired() {
        let Some(has_written) = journal.has_written(record, &fired) else { continue };
        let why = "its workload did not write while the fill waited for it. Give the workload a shorter `sleep`";
        demand_of_sweep(record, &fired, "write", (!has_written).then_some(why), account);
    }
}

/// A snapshot is one text for all seeds, so a sweep must have a seed at which its claim about a rule is true. `why_not`
/// says why this seed is none.
fn demand_of_sweep(record: &Record<'_>, fired: &Fired<'_>, name: &str, why_not: Option<&str>, account: &mut Account) {
    let place = format!("{} <- {} after {:?}", printable_line(&record.fill.name), record.source(), fired.rule.name);
    let demand = Demand::new(Kind::Snapshot, name).at(place);
    account.list(demand.clone(), record.plan.need_of_effects().min(Need::SomeRun));
    match why_not {
        None => account.report(&demand, Ok(())),
        Some(why) => account.void(&demand, Skip::DidNotHappen, why.to_string()),
    }
}

impl Ending {
    /// Whether its own rows equal its query or its table.
    pub(super) fn is_right(self) -> bool {
        matches!(self, Ending::Right | Ending::Shipped { .. })
    }

    fn text(self, object: Object) -> &'static str {
        let is_split = matches!(object, Object::Split(_));
        match (self, matches!(object, Object::View(_))) {
            (Ending::Right, _) if is_split => "complete, and each new region has the rows that its parent shed",
            (Ending::Wrong, _) if is_split => "complete, and a new region has OTHER rows than its parent shed",
            (Ending::Unchecked, _) if is_split => "complete, and not compared because of a recovery",
            (Ending::Right, true) => "ready, and equal to its query",
            (Ending::Wrong, true) => "ready, and DIFFERENT from its query",
            (Ending::Right, false) => "ready, with one entry for each row",
            (Ending::Wrong, false) => "ready, and DIFFERENT from its table",
            (Ending::Shipped { is_whole: true }, _) => "ready, and its topic ends with the feeder's row for each key",
            (Ending::Shipped { is_whole: false }, _) => "ready, and its topic lacks some of the feeder's changes",
            (Ending::Unchecked, _) => "ready, and not compared because it is paused or its source still changes",
            (Ending::InError, _) => "ready, and unreadable until its data is corrected",
            (Ending::Unfinished, _) => "not ready",
            (Ending::Failed, true) => "failed",
            (Ending::Failed, false) => "failed, and undone",
            (Ending::Dropped, _) => "dropped",
            (Ending::Overtaken, _) => "replaced before it was ready",
            (Ending::Replaced, _) => "served until the switch to its successor",
        }
    }
}

/// Why a rule that was to fire in the middle of a fill did not: the batch that reached its progress was always the last one.
fn met_only_the_end(model: &Model, rule: &Rule) -> Option<String> {
    let Trigger::Fill(place) = &rule.on else { return None };
    let fired = model.fills.iter().flat_map(|(_, fill)| {
        fill.interruptions.iter().filter(|one| one.cause.rule == rule.name).map(move |one| (fill, one.position))
    });
    let is_late = |(fill, position): &(&Fill, u64)| match place.progress {
        _ if *position < fill.course.len() => false,
        Progress::Percent { percent, .. } => percent < 100,
        Progress::Rows { rows, round } => fill.course.start_of(round as usize - 1) + rows < *position,
        Progress::Drawn { .. } => true,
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

impl Journal {
    /// Removes the interruptions whose fault was not injected, and says why a rule that fired is missing from a fill.
    fn forget_uninjected(&mut self, model: &mut Model, rule: &Rule, faults: &[InjectedFault]) -> Option<String> {
        let source = injected::Source::Rule(rule.name.clone());
        let hits: Vec<_> = faults.iter().filter(|fault| fault.source == source && (fault.hit || fault.muted)).collect();
        let fired = model.fills.iter().filter(|(_, fill)| fill.interruption(&rule.name).is_some()).count();
        let regions: Vec<RegionId> = model.fills.iter().map(|(id, _)| id.source).collect();
        // Each fault of a script has its own account.
        if hits.len() < fired && rule.lone_fault().is_some_and(|fault| !fault.is_an_end()) {
            for region in regions.into_iter().filter(|id| hits.iter().all(|hit| hit.region != Some(id.to_string()))) {
                self.missed(model, region, &rule.name);
            }
        }

        let mut missed = self.missed.iter().filter(|(_, name)| *name == rule.name).map(|(id, _)| model.fills.get(*id));
        let fill = missed.find(|fill| fill.interruption(&rule.name).is_none())?;
        Some(format!(
            "rule \"{}\" reached its place in the fill of {}, but its fault hit nothing. Choose another target, or \
             give an earlier fault a `restart_after`",
            rule.name, fill.name
        ))
    }
}

/// Finds rows that a batch of the first round claims by its positions, but cannot hold.
///
/// A batch holds one page. Its positions may span earlier pages too, if these had no row for its destination.
fn find_hidden_gaps(model: &mut Model, id: FillId) {
    let Fill { course, batch_rows, .. } = model.fills.get(id);
    let has_gap = |batch: &Batch| has_earlier_rows(model, id, batch, usize::MAX);
    let starts = Vec::from_iter(
        course.batches.iter().map(|batch| if has_gap(batch) { batch.to - batch_rows } else { batch.from }),
    );
    model.fills.get_mut(id).course.batches.iter_mut().zip(starts).for_each(|(batch, start)| batch.from = start);
}

/// Records and returns whether a batch of the first round combined pages: the view allows that, and the batch has rows from
/// before its last page.
fn find_combined_pages(model: &mut Model, id: FillId) -> bool {
    /// Number of rows before the last page that are examined.
    const SAMPLE: usize = 64;
    let Subject::View(leg) = id.subject else { return false };
    let Fill { course, batch_rows, .. } = model.fills.get(id);
    let entries = model.fills.options.fill_combine_entries;
    let is_combined = course.batches.iter().any(|batch| batch.to - batch.from > *batch_rows)
        && model.table(leg.view).is_some_and(|view| may_combine(view, *batch_rows, entries))
        && course.batches.iter().any(|batch| has_earlier_rows(model, id, batch, SAMPLE));
    model.fills.get_mut(id).is_combined = is_combined;
    is_combined
}

/// Whether a view's batch of the first round spans rows for its destination before its last page. Only the last `sample`
/// of those rows are examined.
pub(super) fn has_earlier_rows(model: &Model, id: FillId, batch: &Batch, sample: usize) -> bool {
    let Fill { course, batch_rows, .. } = model.fills.get(id);
    let (Subject::View(leg), Some(round)) = (id.subject, course.rounds.first()) else { return false };
    let view = model.table(leg.view).filter(|table| table.view.is_some() && batch.to <= round.rows.len() as u64);
    let Some(view) = view else { return false };

    let earlier =
        round.rows.get(batch.from as usize..batch.to.saturating_sub(*batch_rows) as usize).unwrap_or_default();
    let earlier = &earlier[earlier.len().saturating_sub(sample)..];
    let source = FeederLeg { leg: leg.leg, feeder: id.source };
    !earlier.is_empty() && rows_routed_to(model, view, batch.destination, source, round.upto, earlier) > 0
}

/// Whether a page of `rows` rows can have `entries` groups and values, so that the fill of `view` may add further pages to it.
fn may_combine(view: &TableDef, rows: u64, entries: u64) -> bool {
    let def = view.view.as_ref().filter(|def| def.chunk_rows.is_none());
    let Some(aggregate) = def.and_then(|def| stage_plan(def).ok()?.plan.aggregate) else { return false };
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
    let round = |(at, round): (usize, &Round)| match at {
        0 => counted(round.rows.len() as u64, "row"),
        _ => format!("{} in round {}", counted(round.rows.len() as u64, "changed row"), at + 1),
    };
    let rounds: Vec<String> = course.rounds.iter().enumerate().map(round).collect();
    if rounds.is_empty() { "no round".to_string() } else { rounds.join(", then ") }
}
