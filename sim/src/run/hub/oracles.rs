//! The one list of oracles, and what the run asks of all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::MetaState;
use engine::meta::view::{View, ViewState};
use engine::options::Options;
use engine::protocol::region::LegStatus;
use engine::types::{RegionId, Sequence, TableId};

use super::{State, now};
use crate::facts::{Input, Model};
use crate::oracle::availability::Availability;
use crate::oracle::checks::Checks;
use crate::oracle::damage::Damage;
use crate::oracle::ids::Ids;
use crate::oracle::leaks::Leaks;
use crate::oracle::ledger::Ledger;
use crate::oracle::order::Order;
use crate::oracle::placement::Placement;
use crate::oracle::promises::Promises;
use crate::oracle::readiness::Readiness;
use crate::oracle::sinks::Sinks;
use crate::oracle::stalls::Stalls;
use crate::oracle::statements::Statements;
use crate::oracle::{
    Contents, Context, FillOracle, LivenessOracle, Oracle, RaftOracle, ReplicaOracle, Rereads, Violation,
};
use crate::plan::Plan;

/// For this long after the faults, a view must reach the newest rows of its feeders. Afterwards it must reach the rows
/// that were there at the first check.
const UP_TO_DATE: Duration = Duration::from_secs(5);

/// The oracles that are no public fields of [`State`].
#[derive(Default)]
pub(in crate::run) struct Checkers {
    pub raft: RaftOracle,
    pub(super) statements: Statements,
    pub(super) replicas: ReplicaOracle,
    pub(super) placement: Placement,
    pub damage: Damage,
    pub(super) promises: Promises,
    liveness: LivenessOracle,
    pub leaks: Leaks,
    pub(super) order: Order,
    pub availability: Availability,
    pub(super) readiness: Readiness,
    ids: Ids,
    pub(super) rereads: Rereads,
    pub stalls: Stalls,
    pub ledger: Ledger,
    pub sinks: Sinks,
    #[cfg(test)]
    pub(super) witness: super::inputs::tests::Witness,
    /// What the ending did and skipped.
    pub ending_features: BTreeSet<String>,
    /// The time of the first check that views are up to date, and the sequences that their feeders had then.
    due: Option<(Duration, BTreeMap<RegionId, Sequence>)>,
}

impl Checkers {
    pub(super) fn new(plan: &Plan) -> Checkers {
        // A built-in workload checks its own results. The reference checks those of a script.
        let built_in = plan.workloads.iter().filter(|workload| workload.kind.script().is_none());
        let workloads = built_in.map(|workload| workload.name.clone()).collect();
        let statements = Statements::new(workloads, plan.cluster.options.view_reads);
        let sinks = Sinks::new(Duration::from_millis(plan.cluster.options.sink_interval_ms));
        let mut readiness = Readiness::default();
        let (environment, disks) = (plan.cluster.environment, &plan.cluster.disks);
        readiness.may_hide_nodes =
            !environment.is_usual() || disks.bytes_per_second.is_some() || disks.read_page.is_some();
        Checkers { statements, sinks, readiness, ..Checkers::default() }
    }

    /// Makes [`State::behind`] wait for the rows that were written since its last call.
    pub(in crate::run) fn forget_goals(&mut self) {
        self.due = None;
    }
}

macro_rules! register {
    ($($(#[$only:meta])? $($field:ident).+),*) => {
        impl State {
            /// The first checker of each name.
            fn oracles(&self) -> impl Iterator<Item = &dyn Oracle> {
                let mut names = BTreeSet::new();
                [$($(#[$only])? (&self.$($field).+ as &dyn Oracle)),*].into_iter().filter(move |oracle| names.insert(oracle.name()))
            }

            /// All checkers that apply to this run.
            fn oracles_mut(&mut self) -> (&Model, &MetaState, impl Iterator<Item = &mut dyn Oracle>) {
                let all = [$($(#[$only])? (&mut self.$($field).+ as &mut dyn Oracle)),*].into_iter();
                (&self.model, &self.meta, all.filter(|oracle| !self.model.lacks_history || !oracle.needs_history()))
            }
        }
    };
}

// Fields of `State`, in the order in which they receive an event. An oracle may read those before it.
register! {
    images, checkers.raft, checkers.replicas, sources, indexes, fills, views, clients, scans, checkers.liveness,
    checkers.placement, checkers.damage, checkers.promises, checkers.statements, checkers.leaks, checkers.availability,
    checkers.order, checkers.ledger, checkers.sinks, checkers.ids, checkers.rereads, checkers.readiness,
    #[cfg(test)] checkers.witness
}

impl State {
    /// Gives an input to every oracle, and returns their violations. The model has received it.
    pub(super) fn check(&mut self, at: Duration, input: Input<'_>) -> Vec<Violation> {
        let checked = match input {
            Input::Halt(_) => Ok(()),
            Input::FillPage(..) | Input::Metadata(..) if !self.knows_history() => Ok(()),
            Input::FillPage(node, page) => self.checkers.rereads.check(&self.model, &self.fills, node, page),
            Input::Metadata(node, metadata) => self.images.check_metadata(node, metadata),
            _ => return self.ask_oracles(at, input),
        };
        Vec::from_iter(checked.err())
    }

    /// A node starts with these options. They give the bounds of its fills.
    pub(in crate::run) fn allow_fill_options(&mut self, options: &Options) {
        self.fills.allow_window(options.fill_window);
        self.checkers.readiness.allow(options);
        self.checkers.rereads.allow(options);
    }

    fn ask_oracles(&mut self, at: Duration, input: Input<'_>) -> Vec<Violation> {
        let (model, meta, oracles) = self.oracles_mut();
        let mut earlier: Vec<&dyn Oracle> = Vec::with_capacity(oracles.size_hint().1.unwrap_or_default());
        let mut violations = Vec::new();
        for oracle in oracles {
            let context = Context { at, node: input.node(), model, earlier: &earlier };
            match input {
                Input::Event(_, event) => violations.extend(oracle.observe(&context, event).err()),
                Input::Later(_, event) => violations.extend(oracle.observe_later(&context, meta, event).err()),
                Input::Notice(notice) => violations.extend(oracle.observe_notice(&context, notice).err()),
                Input::Crash { node, power } => oracle.on_crash(node, power),
                Input::FillPage(..) | Input::Metadata(..) | Input::Halt(_) => {}
            }
            earlier.push(oracle);
        }

        for (region, at_position) in self.fills.take_resumed() {
            self.story.resumed(region, at_position);
        }
        violations
    }

    /// The sum of the hub's own checks and those of the oracles.
    pub(super) fn all_checks(&self) -> Checks {
        let checkers = &self.checkers;
        let mut all = self.checks.clone();
        for checks in [
            &self.images.checks,
            &self.sources.checks,
            &self.indexes.checks,
            &self.fills.checks,
            &self.views.checks,
            &self.clients.checks,
            &self.scans.checks,
            &checkers.raft.checks,
            &checkers.statements.tally.checks,
            &checkers.replicas.checks,
            &checkers.placement.checks,
            &checkers.ids.checks,
            &checkers.damage.checks,
            &checkers.promises.checks,
            &checkers.liveness.checks,
            &checkers.leaks.checks,
            &checkers.availability.checks,
            &checkers.rereads.checks,
            &checkers.stalls.checks,
            &checkers.order.checks,
            &checkers.ledger.final_checks(),
            &checkers.sinks.final_checks(&self.meta, &self.model),
        ] {
            all.add(checks);
        }
        all
    }

    /// The number of checks that each oracle made.
    pub fn evaluations(&self) -> BTreeMap<String, u64> {
        self.oracles().map(|oracle| (oracle.name().to_string(), oracle.evaluations())).collect()
    }

    /// Oracles that had something to check in this run, checked nothing, and are not exempt.
    ///
    /// With `lasting`, a view or an index that was dropped does not count: it may have come and gone between two probes.
    /// Neither do rows that were deleted.
    pub fn idle_oracles(&self, lasting: bool) -> Vec<String> {
        let has_index = self.meta.tables().any(|table| !table.schema.indexes().is_empty());
        let indexes = has_index || (self.indexes.is_due() && !lasting);
        let views = self.views.is_due() && (!lasting || self.meta.views().next().is_some());
        let contents = Contents { rows: self.rows() > 0, views, indexes };
        let idle = self.oracles().filter(|oracle| oracle.evaluations() == 0 && oracle.is_required(contents));
        let mut idle: Vec<String> = idle.map(|oracle| oracle.name().to_string()).collect();
        let are_rows_gone =
            lasting && contents.rows && self.meta.tables().all(|table| self.model.rows(table).is_empty());
        // A source that rightly stores no row still shows something.
        let needs_no_scan = are_rows_gone || !contents.rows && !self.source_regions().is_empty();
        idle.retain(|oracle| !(self.is_exempt(oracle) || needs_no_scan && oracle == self.scans.name()));
        // A sink's topic needs no source, so the oracle of sources may be idle.
        // With `lasting`, a failed view may have prevented the sink's creation.
        let may_have_sink = lasting || self.model.tables().any(|table| table.schema.sink().is_some());
        idle.retain(|oracle| !(may_have_sink && self.source_regions().is_empty() && oracle == self.sources.name()));
        idle.sort_unstable();
        idle
    }

    /// The run checks whether the replicas have converged.
    pub fn asks_for_convergence(&mut self) {
        self.checkers.liveness.convergence_checked();
    }

    /// Whether all faults are over.
    pub fn is_calm(&self) -> bool {
        self.checkers.liveness.evaluations() > 0
    }

    /// Why a running view is behind its feeders, if one is. Rows may keep expiring, so the goal is fixed after a while.
    pub fn behind(&mut self) -> Option<String> {
        self.laggard(&BTreeSet::new()).map(|(_, why)| why)
    }

    /// As [`State::behind`], without the `excused` tables. Also returns the tables whose progress the wait needs.
    pub(in crate::run) fn laggard(&mut self, excused: &BTreeSet<TableId>) -> Option<(Vec<TableId>, String)> {
        let sources =
            Vec::from_iter(self.meta.tables().filter(|table| table.schema.source().is_some()).map(|table| table.id));
        // What is due of a view is known only when its sources have all their messages.
        if !sources.iter().any(|source| excused.contains(source))
            && let Some(lag) = self.source_lag()
        {
            return Some((sources, lag));
        }
        let (since, mut due) = self.checkers.due.take().unwrap_or_else(|| (now(), BTreeMap::new()));
        let is_patient = now() < since + UP_TO_DATE;
        let mut views = self.views();
        if let Some(frozen) = reads_a_failed_view(&views) {
            return Some((Vec::new(), frozen));
        }
        let has_pause = views.iter().any(|(_, view)| view.is_paused);
        // Feeders have lower ids. A view's goal is known only when its feeders have reached theirs.
        views.sort_unstable_by_key(|(table, _)| table.id);
        // A fill waits for a feeder whose own fill is paused.
        let mut held: Vec<TableId> = Vec::new();
        for (table, view) in views.iter().filter(|(_, view)| view.state != ViewState::Ready) {
            if view.is_paused || held.iter().any(|feeder| table.reads(*feeder)) {
                held.push(table.id);
            }
        }
        views.retain(|(_, view)| !view.is_paused && !matches!(view.state, ViewState::Failed(_)));
        views.retain(|(table, _)| !excused.contains(&table.id) && !held.contains(&table.id));
        let mut behind = None;
        for (table, view) in views {
            for feeder in self.fills.feeders(&self.model, &table) {
                due.entry(feeder).or_insert_with(|| self.fills.sequence(feeder));
            }
            let needed = if is_patient { &BTreeMap::new() } else { &due };
            let lag = self.fills.lag(&self.model, &table, needed).filter(|_| self.knows_history());
            // A paused feeder may hold the correction back.
            let must_fail =
                !has_pause && self.views.is_in_error(&table) && table.view.as_ref().is_some_and(|def| !def.heals);
            let why = match view.state {
                ViewState::Ready if must_fail => lag.or(Some("it has an error, and has not failed".to_string())),
                ViewState::Ready => lag,
                _ => Some(lag.unwrap_or_else(|| "the catalog says so".to_string())),
            };
            let state = view.state.name();
            behind = why.map(|why| {
                (vec![table.id], format!("view {} is {state} and not up to its feeders: {why}", table.name))
            });
            if behind.is_some() {
                break;
            }
        }
        self.checkers.due = Some((since, due));
        let behind = behind.or_else(|| self.relations().sink_lag(&self.checkers.sinks, excused));
        if behind.is_some() || !excused.is_empty() {
            return behind;
        }
        self.relations().open_switch(has_pause).map(|why| (Vec::new(), why))
    }

    /// At calm: compares each ready view that has caught up with its query.
    pub fn judge_whole_views(&mut self) -> Result<(), Violation> {
        for (table, view) in self.views() {
            if view.state == ViewState::Ready && self.fills.has_caught_up(&self.model, &table) {
                self.views.judge_whole(&self.model, &table)?;
                if self.knows_history() {
                    self.views.check_plainly(&self.model, &table, &mut self.checkers.statements.tally)?;
                }
            }
        }
        Ok(())
    }

    /// At calm: `region` has the legs that the catalog says, as its log and its leader know them.
    pub fn judge_residue(&mut self, region: RegionId, leader: &[LegStatus]) -> Result<(), Violation> {
        let views = self.meta.views().filter(|(_, view)| !matches!(view.state, ViewState::Failed(_)));
        self.fills.judge_residue(&self.model, views.map(|(table, _)| table), region, leader)?;
        // A procedure that waits for a lost node may not have reached the region.
        if self.meta.procedures().next().is_some() {
            return Ok(());
        }
        self.meta.views().try_for_each(|(table, view)| FillOracle::check_controls(table, view, leader))
    }
}

/// Names a view that has not failed with its feeder. It would answer with frozen rows.
fn reads_a_failed_view(views: &[(TableDef, View)]) -> Option<String> {
    let (failed, sound): (Vec<_>, Vec<_>) =
        views.iter().partition(|(_, view)| matches!(view.state, ViewState::Failed(_)));
    sound.iter().find_map(|(table, _)| {
        let mut legs = table.view.iter().flat_map(|view| &view.legs);
        let leg = legs.find(|leg| failed.iter().any(|(feeder, _)| feeder.id == leg.feeder))?;
        Some(format!("view {} has not failed, although it reads the failed view {}", table.name, leg.name))
    })
}
