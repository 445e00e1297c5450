//! The fill snapshot, and the rules that missed their fill. It checks nothing: a wrong fill shows as a wrong snapshot.
//!
//! * `outline`, `impact`, `decided`: what the scenario fixes, and what the schedule decides.
//! * `misses`: whether any fault has met an unfinished fill.
//! * `touch`: whether a rule has touched its fill.
//! * `record`: the [facts](crate::facts::fills) of one fill, as phrases.
//! * `snapshot`, `script`, `lines`, `unplaced`, `words`: the text.
//! * `receipt`: what one seed did.

mod decided;
mod impact;
mod lines;
mod misses;
mod outline;
mod receipt;
mod record;
mod script;
mod snapshot;
mod touch;
mod unplaced;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::frontend::Output;
use engine::types::RegionId;

pub(crate) use self::misses::{AIM_AT_THE_FILL, Misses};
pub(crate) use self::outline::replaced_views;
pub(crate) use self::receipt::receipt;
pub(crate) use self::snapshot::{Ending, Snapshot, has_snapshot};
use crate::facts::Model;
use crate::facts::fills::resumes::{Cause, Impact};
use crate::facts::fills::{Fill, FillId, Subject};
use crate::plan::Plan;
use crate::scenario::Rule;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::Outage;
use crate::scenario::progress::Progress;
use crate::scenario::target::Region;
use crate::statement::{Facts, parse_on_storage};

/// What the rules of a plan have done in fills, beside their interruptions.
pub(crate) struct Journal {
    /// The rules that change rows, each with the first table that it writes.
    writers: BTreeMap<String, String>,
    /// For each rule, and each table that it has written: whether that changed a row.
    has_changed: BTreeMap<(String, String), bool>,
    /// The rules whose fault has found no target in a fill.
    missed: BTreeSet<(FillId, String)>,
    /// The tables that each workload writes.
    written: BTreeMap<String, Vec<String>>,
    /// When a client of each workload began its first operation.
    begun: BTreeMap<String, Duration>,
}

impl Journal {
    pub(crate) fn new(plan: &Plan) -> Journal {
        let writers =
            plan.rules.iter().filter_map(|rule| Some((rule.name.clone(), outline::first_written(plan, rule)?)));
        Journal {
            writers: writers.collect(),
            has_changed: BTreeMap::new(),
            missed: BTreeSet::new(),
            written: plan.workloads.iter().map(|one| (one.name.clone(), outline::written_by(&one.kind))).collect(),
            begun: BTreeMap::new(),
        }
    }

    pub(crate) fn has_writers(&self) -> bool {
        !self.writers.is_empty()
    }

    /// Whether the rule changes rows, itself or through a workload.
    pub(crate) fn is_writer(&self, rule: &str) -> bool {
        self.writers.contains_key(rule)
    }

    /// What the rule does if it fires in this fill. It is number `order` of its scenario.
    pub(crate) fn cause(&self, model: &Model, id: FillId, order: usize, rule: &Rule) -> Cause {
        let impact = impact(model, id, rule);
        let kills_first = rule.first_fault().is_some_and(Fault::is_a_death) && rule.after.is_none();
        Cause {
            rule: rule.name.clone(),
            order,
            impact,
            hits_view: hits_view(model, id, rule),
            delay: rule.after.map_or(Duration::ZERO, |after| after.duration()),
            disrupts: rule.faults().any(impact::disrupts),
            kills_at_once: kills_first && first_impact(model, id, rule) != Impact::Uncertain,
            kills: rule.faults().any(|fault| matches!(fault.properties().outage, Outage::Down(_))),
            removes_a_node: rule.faults().any(|fault| matches!(fault, Fault::RemoveNode(_))),
            may_move_a_leader: rule.statements().iter().any(|sql| impact::may_move_a_leader(sql)),
            writes: self.writers.get(&rule.name).cloned(),
        }
    }

    /// A statement of the rule has returned.
    pub(crate) fn answered(&mut self, rule: &str, sql: &str, output: &Output) {
        if let Some(table) = parse_on_storage(sql).and_then(|statement| Facts::of(&statement).writes) {
            *self.has_changed.entry((rule.to_string(), table)).or_default() |= !matches!(output, Output::Affected(0));
        }
    }

    /// A client of the workload begins an operation.
    pub(crate) fn note_operation(&mut self, at: Duration, workload: &str) {
        if !self.begun.contains_key(workload) {
            self.begun.insert(workload.to_string(), at);
        }
    }

    /// The rule's fault has found no target, so it has interrupted no fill from `source`.
    pub(crate) fn missed(&mut self, model: &mut Model, source: RegionId, rule: &str) {
        for id in model.fills.ids().into_iter().filter(|id| id.source == source) {
            let missed = model.fills.get_mut(id).interruptions.extract_if(.., |one| one.cause.rule == rule);
            self.missed.extend(missed.map(|one| (id, one.cause.rule)));
        }
    }
}

/// `progress` in this fill. A drawn place is given in rows, once its round has begun.
pub(crate) fn place_in(fill: &Fill, progress: Progress) -> Progress {
    let rows = progress.round().and_then(|round| fill.course.rows_of(round));
    rows.map_or(progress, |rows| progress.within(rows, fill.batch_rows))
}

/// What the rule's faults do to the leader of the fill's source.
pub(crate) fn impact(model: &Model, id: FillId, rule: &Rule) -> Impact {
    let (source, faults) = (named(model, id.source), rule.timed_faults());
    let mut impacts = faults.iter().map(|fault| impact::impact(fault, &source, &model.fills.options));
    match impacts.find(|impact| *impact != Impact::Uncertain) {
        None => Impact::Uncertain,
        // A further fault may bring the first leader back.
        Some(_) if faults.iter().filter(|fault| impact::disrupts(fault)).count() > 1 => Impact::Ends,
        Some(impact) => impact,
    }
}

/// The same for the rule's first step alone.
pub(crate) fn first_impact(model: &Model, id: FillId, rule: &Rule) -> Impact {
    let first = rule.first_fault().and_then(|_| rule.timed_faults().into_iter().next());
    first.map_or(Impact::Uncertain, |fault| impact::impact(&fault, &named(model, id.source), &model.fills.options))
}

/// Whether a fault of the rule ends the work of a leader of the view that is filled.
pub(crate) fn hits_view(model: &Model, id: FillId, rule: &Rule) -> bool {
    let faults = rule.timed_faults();
    let hits = |region: &RegionId| {
        faults.iter().any(|fault| impact::hits_view(fault, &named(model, *region), &model.fills.options))
    };
    matches!(id.subject, Subject::View(_)) && model.fills.get(id).course.destinations.iter().any(hits)
}

/// How far the fills of this name got, for a rule that never fired.
pub(crate) fn extent(model: &Model, name: &str) -> String {
    let of_name = model.fills.iter().filter(|(_, fill)| fill.name == name);
    let sources: Vec<String> = of_name
        .map(|(id, fill)| format!("{} had {}", snapshot::region(model, id.source), snapshot::rounds(&fill.course)))
        .collect();
    if sources.is_empty() { format!("no fill of {name} began") } else { sources.join("; ") }
}

/// Whether the source is a hidden stage of the view. It is read only after its own fill.
pub(crate) fn reads_stage(model: &Model, id: FillId) -> bool {
    model.table(id.source.table()).is_some_and(|table| table.is_hidden())
}

/// The region as a scenario names it.
fn named(model: &Model, region: RegionId) -> Region {
    Region::Of(model.name(region.table().0).unwrap_or_default(), region.number())
}
