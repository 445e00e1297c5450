//! Demands a cause for each view that fails. The causes come from the model and the options, not from the engine's reason.
//!
//! A view may fail if its own query fails and it does not heal, if it lags beyond a limit, if a row may not fit in a frame, or if a recovery
//! may have lost its rows. It may also fail with a feeder or a stage that has such a cause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::view::ViewState;
use engine::meta::{self, MetaState};
use engine::options::Options;
use engine::region::command::Command;
use engine::types::{Alteration, FeederLeg, LegId, RegionId, TableId};

use super::{
    Absorbed, FillOracle, Frontier, Model, NAME, Skip, ViewOracle, Violation, fail, newest, query_of, sources,
};
use crate::oracle::excuse;

/// A row takes at most this many times its bytes in the log, when a region retains or sends it.
const GROWTH: u64 = 64;

#[derive(Default)]
pub(super) struct Causes {
    /// The views that have a cause of their own.
    pub own: BTreeSet<TableId>,
    /// The sinks that have stopped because their feeder has changed.
    outdated: BTreeSet<TableId>,
    /// The views whose failure is checked.
    explained: BTreeSet<TableId>,
    /// The tables and views that may have lost rows.
    recovered: BTreeSet<TableId>,
    /// The bytes of all commands of each region.
    pub logged: BTreeMap<RegionId, u64>,
    /// The options of each start of a node.
    options: Vec<Options>,
}

impl Causes {
    pub(crate) fn has_recovered(&self) -> bool {
        !self.recovered.is_empty()
    }

    /// A sink may stop when its feeder is gone, or when `command` changes the type of a column there.
    pub(crate) fn note_outdated(&mut self, command: &meta::Command, meta: &MetaState) {
        let is_widened = |feeder| {
            let meta::Command::StartAlter { of, alterations, .. } = command else { return false };
            of.0 == feeder && alterations.iter().any(|one| matches!(one, Alteration::SetType { .. }))
        };
        for (table, view) in meta.views().filter(|(table, _)| table.schema.sink().is_some()) {
            let mut feeders = table.view.iter().flat_map(|def| &def.legs).map(|leg| leg.feeder);
            if matches!(view.state, ViewState::Failed(_))
                && feeders.any(|feeder| meta.table_by_id(feeder).is_none() || is_widened(feeder))
            {
                self.own.insert(table.id);
                self.outdated.insert(table.id);
            }
        }
    }
}

impl ViewOracle {
    /// Whether the sink has stopped because its feeder has changed.
    pub(crate) fn is_outdated(&self, sink: TableId) -> bool {
        self.causes.outdated.contains(&sink)
    }

    /// A node starts with these options.
    pub(crate) fn allow_options(&mut self, options: &Options) {
        if !self.causes.options.contains(options) {
            self.causes.options.push(options.clone());
        }
    }

    /// A region of the table was recovered from one replica.
    pub(crate) fn note_recovery(&mut self, table: TableId) {
        self.causes.recovered.insert(table);
    }

    /// A leader of `feeder` gives up a leg. Notes the views whose lag or rows allow that now.
    pub(super) fn note_failed_leg(
        &mut self,
        at: Duration,
        model: &Model,
        fills: &FillOracle,
        feeder: RegionId,
        name: &str,
    ) {
        let bytes = GROWTH * self.causes.logged.get(&feeder).copied().unwrap_or_default();
        let exceeds = |value: u64, limit: u64| limit > 0 && value > limit;
        let may_be_over = self.causes.options.iter().any(|options| {
            exceeds(at.as_millis() as u64, options.fill_stale_ms)
                || exceeds(bytes, options.fill_stale_bytes)
                || exceeds(bytes, options.rpc_frame_bytes)
        });
        for view in model.tables().filter(|view| view.name == name && view.view.is_some()) {
            // Its query may no longer fit the feeder's rows.
            if self.is_outdated(view.id) || excuse::doomed_view(model, view.id).is_some() {
                continue;
            }
            let lags = |source: &FeederLeg| {
                source.feeder == feeder
                    && fills.done(LegId { view: view.id, leg: source.leg }, feeder) < Some(fills.sequence(feeder))
            };
            if may_be_over && sources(model, view).iter().any(lags)
                || self.meets_an_error(model, fills, view, feeder)
                || self.may_exceed_a_frame(model, view)
            {
                self.causes.own.insert(view.id);
            }
        }
    }

    /// Whether the view's query fails on any state of `feeder` that a leg may be reading.
    fn meets_an_error(&mut self, model: &Model, fills: &FillOracle, view: &TableDef, feeder: RegionId) -> bool {
        let all = sources(model, view);
        let done = all
            .iter()
            .filter(|source| source.feeder == feeder)
            .map(|source| fills.done(LegId { view: view.id, leg: source.leg }, feeder));
        let Some(since) = done.min() else { return false };
        view.regions.iter().any(|region| {
            let frontier = |source: FeederLeg, end| match source.feeder == feeder {
                true => Frontier { since: Some(end), within: None },
                false => fills.frontier(model, region.id, source),
            };
            let ends = fills.ends_from(feeder, since.unwrap_or_default());
            let states = ends.map(|end| all.iter().map(|source| (*source, frontier(*source, end))).collect());
            self.has_fatal_error(model, view, region.id, states)
        })
    }

    fn may_exceed_a_frame(&mut self, model: &Model, view: &TableDef) -> bool {
        let frame = self.causes.options.iter().map(|options| options.rpc_frame_bytes).min().unwrap_or(u64::MAX);
        let rows = self.result(model, view, &|source| newest(model, source));
        rows.is_ok_and(|rows| rows.get_array_memory_size() as u64 > frame / 4)
    }

    /// Whether a row or a group of the region cannot be computed at one of these `states` of its sources. If the oracle's own
    /// query fails, the check is skipped, and the view is not blamed. A view that heals outlives each such error.
    fn has_fatal_error(
        &mut self,
        model: &Model,
        view: &TableDef,
        region: RegionId,
        mut states: impl Iterator<Item = Vec<(FeederLeg, Frontier)>>,
    ) -> bool {
        if view.view.as_ref().is_some_and(|def| def.heals) {
            return false;
        }
        let found = Absorbed::new(view, region).ok().and_then(|mut absorbed| {
            while absorbed.errors() == 0
                && let Some(frontiers) = states.next()
            {
                absorbed.advance(model, view, frontiers.into_iter()).ok()?;
                absorbed.take_touched(model, view, &mut self.queries)?;
            }
            Some(absorbed.errors() > 0)
        });
        self.checks.excuses(NAME, found.is_none().then_some(Skip::Uncomputable)) || found == Some(true)
    }

    /// A region fails at its last entry. Notes whether its query fails on the rows up to that entry.
    pub(super) fn note_failed_region(&mut self, model: &Model, fills: &FillOracle, view: &TableDef, region: RegionId) {
        let batch = match model.log.last(region).and_then(|entry| entry.command()) {
            Some(Command::Absorb(batch)) => Some(batch),
            _ => None,
        };
        let frontiers = sources(model, view).into_iter().map(|source| match &batch {
            Some(batch) if batch.source == source => {
                (source, Frontier { since: batch.to.done, within: batch.to.within.clone() })
            }
            _ => (source, fills.frontier(model, region, source)),
        });
        if self.has_fatal_error(model, view, region, std::iter::once(frontiers.collect())) {
            self.causes.own.insert(view.id);
        }
    }

    /// Checks the views that the last entry of meta has failed.
    pub(crate) fn check_causes(&mut self, meta: &MetaState) -> Result<(), Violation> {
        let mut open: Vec<(&TableDef, &String)> = Vec::new();
        for (table, view) in meta.views().filter(|(table, _)| !self.causes.explained.contains(&table.id)) {
            if let ViewState::Failed(reason) = &view.state {
                open.push((table, reason));
            }
        }
        while let Some(at) = open.iter().position(|(view, _)| self.has_cause(meta, view)) {
            self.causes.explained.insert(open.remove(at).0.id);
            self.checks.held(NAME);
        }

        self.causes.explained.extend(open.iter().map(|(view, _)| view.id));
        let Some((view, reason)) = open.first() else { return Ok(()) };
        let evidence = [
            format!("view {} ({}): {reason}", view.name, view.id),
            "its query can be computed, it lags within its limits, and none of its feeders or stages has failed"
                .to_string(),
            format!("query: {}", query_of(view)),
        ];
        fail(NAME, "a view has failed without a cause", evidence)
    }

    fn has_cause(&self, meta: &MetaState, view: &TableDef) -> bool {
        let Causes { own, explained, recovered, .. } = &self.causes;
        let feeders =
            |view: &TableDef| Vec::from_iter(view.view.iter().flat_map(|def| &def.legs).map(|leg| leg.feeder));
        let is_broken = |table: &TableId| explained.contains(table) || recovered.contains(table);
        if own.contains(&view.id) || recovered.contains(&view.id) || feeders(view).iter().any(is_broken) {
            return true;
        }

        // A hidden stage fails with its reader. While its view is being created, it may have none yet.
        let is_failed_sibling =
            |other: &TableDef| other.public_name() == view.public_name() && explained.contains(&other.id);
        view.is_hidden()
            && match meta.tables().find(|reader| feeders(reader).contains(&view.id)) {
                Some(reader) => explained.contains(&reader.id),
                None => meta.tables().any(is_failed_sibling),
            }
    }
}
