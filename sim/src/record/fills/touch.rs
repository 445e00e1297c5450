//! Decides whether a rule has touched the fill in which it fired. The snapshot lists it only then.

use std::ops::RangeInclusive;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::types::{NodeId, RegionId};

use super::Journal;
use super::record::{Fired, Record};
use crate::facts::Model;
use crate::facts::fills::{FillId, Subject};
use crate::outcome::injected::{InjectedFault, Source};
use crate::scenario::Rule;

impl Journal {
    /// Removes the rule from the fills that it has not touched. Says why, if there are any.
    pub(super) fn forget_untouched(&self, model: &mut Model, rule: &Rule, faults: &[InjectedFault]) -> Option<String> {
        let mut sentence = None;
        for id in model.fills.ids() {
            let Some(why) = self.why_untouched(model, id, rule, faults) else { continue };
            let fill = model.fills.get_mut(id);
            fill.interruptions.retain(|one| one.cause.rule != rule.name);
            sentence = Some(format!("rule \"{}\" did not touch the fill of {}: {why}", rule.name, fill.name));
        }
        sentence
    }

    /// Whether the workload that the rule starts has written during the fill. None: the rule claims no such write.
    pub(super) fn has_written(&self, record: &Record<'_>, fired: &Fired<'_>) -> Option<bool> {
        let Record { model, plan, id, fill } = *record;
        let workload = plan.workloads.iter().find(|workload| fired.rule.starts(&workload.name))?;
        let tables = self.tables_written_by(model, id, &workload.name);
        // A rule at the end aims past the rows.
        if tables.is_empty() || fired.at.position >= fill.course.len() {
            return None;
        }

        let Some(begun) = self.begun.get(&workload.name) else { return Some(false) };
        Some(has_write(model, &tables, *begun..=fill.ready.unwrap_or(Duration::MAX)))
    }

    /// Whether the workload has begun, and has written if it writes a table that the fill depends on.
    pub(crate) fn has_had_effect(&self, model: &Model, id: FillId, workload: &str) -> bool {
        let Some(begun) = self.begun.get(workload) else { return false };
        let tables = self.tables_written_by(model, id, workload);
        tables.is_empty() || has_write(model, &tables, *begun..=Duration::MAX)
    }

    /// The tables that the workload writes and the fill depends on.
    fn tables_written_by<'a>(&self, model: &'a Model, id: FillId, workload: &str) -> Vec<&'a TableDef> {
        let mut tables = related_tables(model, id);
        tables.retain(|table| self.written.get(workload).is_some_and(|written| written.contains(&table.name)));
        tables
    }

    fn why_untouched(&self, model: &Model, id: FillId, rule: &Rule, faults: &[InjectedFault]) -> Option<&'static str> {
        let fill = model.fills.get(id);
        let fired = fill.interruption(&rule.name)?;
        let tables = related_tables(model, id);

        let has_changed = |table: &&TableDef| self.has_changed.get(&(rule.name.clone(), table.name.clone()));
        if tables.iter().filter_map(has_changed).max() == Some(&false) {
            return Some("its statements changed no row that the fill reads. Aim them at rows of its tables");
        }

        // A rule at the end aims past the rows.
        if fired.is_too_late && fired.position < fill.course.len() {
            return Some("its fault had no effect during the fill. Aim it at work that the fill does");
        }

        let source = Source::Rule(rule.name.clone());
        let victims =
            faults.iter().filter(|fault| fault.source == source && fault.disrupts).flat_map(|fault| &fault.victims);
        let is_host = |node: &u64| {
            let mut hosted = tables.iter().map(|table| table.id).chain([RegionId::META.table()]);
            hosted.any(|table| model.replicas.has_hosted(table, NodeId(*node)))
        };
        (victims.map(is_host).max() == Some(false))
            .then_some("its fault hit no node with a replica that the fill needs. Choose another target")
    }
}

fn has_write(model: &Model, tables: &[&TableDef], during: RangeInclusive<Duration>) -> bool {
    let mut regions = tables.iter().flat_map(|table| &table.regions);
    regions.any(|region| model.log.writes(region.id).rev().any(|entry| during.contains(&entry.at)))
}

/// The stages of the view or the table of the index, and all that feed them.
pub(super) fn related_tables(model: &Model, id: FillId) -> Vec<&TableDef> {
    let filled = model.fills.siblings(id).filter_map(|(other, _)| match other.subject {
        Subject::View(leg) => model.table(leg.view),
        Subject::Index(_) => model.table(other.source.table()),
    });
    model.with_feeders(filled.collect())
}
