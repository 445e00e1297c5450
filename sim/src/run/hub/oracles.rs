//! The one list of oracles, and what the run asks of all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::meta::view::{View, ViewState};
use engine::options::Options;
use engine::protocol::region::LegStatus;
use engine::types::{RegionId, TableId};

use super::{State, now};
use crate::facts::Input;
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
    ClientOracle, Contents, Context, DiskImageOracle, FillOracle, IndexOracle, LivenessOracle, Oracle, RaftOracle,
    ReplicaOracle, Rereads, ScanOracle, SourceOracle, ViewOracle, Violation, copy_of,
};
use crate::plan::Plan;

/// For this long after the faults, a view must reach the newest rows of its feeders. Afterwards it must reach the rows
/// that were there at the first check.
const UP_TO_DATE: Duration = Duration::from_secs(5);

/// All oracles of a run.
pub(crate) struct Oracles {
    /// Checks what disks hold.
    pub images: DiskImageOracle,
    pub(in crate::run) raft: RaftOracle,
    pub(super) replicas: ReplicaOracle,
    pub(in crate::run) sources: SourceOracle,
    pub(in crate::run) indexes: IndexOracle,
    pub(in crate::run) fills: FillOracle,
    pub(in crate::run) views: ViewOracle,
    pub(in crate::run) clients: ClientOracle,
    pub(in crate::run) scans: ScanOracle,
    liveness: LivenessOracle,
    pub(super) placement: Placement,
    pub(in crate::run) damage: Damage,
    promises: Promises,
    pub(in crate::run) statements: Statements,
    pub(in crate::run) leaks: Leaks,
    pub(in crate::run) availability: Availability,
    pub(super) order: Order,
    pub(in crate::run) ledger: Ledger,
    pub(in crate::run) sinks: Sinks,
    ids: Ids,
    pub(super) rereads: Rereads,
    pub(super) readiness: Readiness,
    #[cfg(test)]
    pub(super) witness: super::inputs::tests::Witness,
    /// It reads the other oracles after they have received an input, so it is not registered with them.
    pub(in crate::run) stalls: Stalls,
}

macro_rules! register {
    ($($(#[$only:meta])? $field:ident),*) => {
        impl Oracles {
            fn iter(&self) -> impl Iterator<Item = &dyn Oracle> {
                [$($(#[$only])? (&self.$field as &dyn Oracle)),*].into_iter()
            }

            fn iter_mut(&mut self) -> impl Iterator<Item = &mut dyn Oracle> {
                [$($(#[$only])? (&mut self.$field as &mut dyn Oracle)),*].into_iter()
            }
        }
    };
}

// The order in which they receive an input. An oracle may read those before it.
register! {
    images, raft, replicas, sources, indexes, fills, views, clients, scans, liveness, placement, damage, promises,
    statements, leaks, availability, order, ledger, sinks, ids, rereads, readiness, #[cfg(test)] witness
}

impl Oracles {
    pub(super) fn new(plan: &Plan) -> Oracles {
        let options = &plan.cluster.options;
        let may_fail = plan.expect.happened.iter().any(|claim| claim.is_about(&["ViewFailed", "LegFailed"]));

        // A built-in workload checks its own results. The reference checks those of a script.
        let built_in = plan.workloads.iter().filter(|workload| workload.kind.script().is_none());
        let workloads = built_in.map(|workload| workload.name.clone()).collect();

        let mut readiness = Readiness::default();
        let (environment, disks) = (plan.cluster.environment, &plan.cluster.disks);
        readiness.has_slow_machines =
            !environment.is_usual() || disks.bytes_per_second.is_some() || disks.read_page.is_some();

        Oracles {
            images: DiskImageOracle::default(),
            raft: RaftOracle::default(),
            replicas: ReplicaOracle::default(),
            sources: SourceOracle::new(options.clone()),
            indexes: IndexOracle::default(),
            fills: FillOracle::new(options.fill_window),
            views: ViewOracle::new(may_fail),
            clients: ClientOracle::default(),
            scans: ScanOracle::default(),
            liveness: LivenessOracle::default(),
            placement: Placement::default(),
            damage: Damage::default(),
            promises: Promises::default(),
            statements: Statements::new(workloads, options.view_reads),
            leaks: Leaks::default(),
            availability: Availability::default(),
            order: Order::default(),
            ledger: Ledger::default(),
            sinks: Sinks::new(Duration::from_millis(options.sink_interval_ms)),
            ids: Ids::default(),
            rereads: Rereads::default(),
            readiness,
            #[cfg(test)]
            witness: Default::default(),
            stalls: Stalls::default(),
        }
    }

    /// The first oracle of each name.
    fn named(&self) -> impl Iterator<Item = &dyn Oracle> {
        let mut names = BTreeSet::new();
        self.iter().filter(move |oracle| names.insert(oracle.name()))
    }
}

impl State {
    /// Gives an input to every oracle, and returns their violations. The model has received it.
    pub(super) fn check(&mut self, at: Duration, input: Input<'_>) -> Vec<Violation> {
        let checked = match input {
            Input::Halt(_) => Ok(()),
            Input::FillPage(..) | Input::Metadata(..) if !self.knows_history() => Ok(()),
            Input::FillPage(node, page) => self.check_page(at, node, page),
            Input::Metadata(node, metadata) => self.oracles.images.check_metadata(node, metadata),
            _ => return self.ask_oracles(at, input),
        };
        Vec::from_iter(checked.err())
    }

    /// A node starts with these options. They give the bounds of its fills.
    pub(in crate::run) fn allow_fill_options(&mut self, options: &Options) {
        self.oracles.fills.allow_window(options.fill_window);
        self.oracles.readiness.allow(options);
        self.oracles.rereads.allow(options);
    }

    fn ask_oracles(&mut self, at: Duration, input: Input<'_>) -> Vec<Violation> {
        let (model, meta) = (&self.model, &self.meta);
        let oracles = self.oracles.iter_mut().filter(|oracle| !model.lacks_history || !oracle.needs_history());
        let mut earlier: Vec<&dyn Oracle> = Vec::with_capacity(oracles.size_hint().1.unwrap_or_default());
        let mut violations = Vec::new();
        for oracle in oracles {
            let context = Context { at, node: input.node(), model, meta, earlier: &earlier };
            match input {
                Input::Event(_, event) => violations.extend(oracle.on_event(&context, event).err()),
                Input::Notice(notice) => violations.extend(oracle.on_notice(&context, notice).err()),
                Input::Crash { node, power } => oracle.on_crash(node, power),
                Input::FillPage(..) | Input::Metadata(..) | Input::Halt(_) => {}
            }
            earlier.push(oracle);
        }

        for (region, at_position) in self.oracles.fills.take_resumed() {
            self.story.resumed(region, at_position);
        }
        violations
    }

    /// The sum of the hub's own checks and those of the oracles.
    pub(super) fn all_checks(&self) -> Checks {
        let mut all = self.checks.clone();
        all.add(&self.oracles.stalls.checks);
        for oracle in self.oracles.iter() {
            all.add(&oracle.checks(&self.meta, &self.model));
        }
        all
    }

    /// The number of checks that each oracle made.
    pub(crate) fn evaluations(&self) -> BTreeMap<String, u64> {
        self.oracles.named().map(|oracle| (oracle.name().to_string(), oracle.evaluations())).collect()
    }

    /// Oracles that had something to check in this run, checked nothing, and are not exempt.
    ///
    /// With `lasting`, a view or an index that was dropped does not count: it may have come and gone between two probes.
    /// Neither do rows that were deleted.
    pub(crate) fn idle_oracles(&self, lasting: bool) -> Vec<String> {
        let has_index = self.meta.tables().any(|table| !table.schema.indexes().is_empty());
        let indexes = has_index || (self.oracles.indexes.is_due() && !lasting);
        let views = self.oracles.views.is_due() && (!lasting || self.meta.views().next().is_some());
        let contents = Contents { rows: self.rows() > 0, views, indexes };
        let idle = self.oracles.named().filter(|oracle| oracle.evaluations() == 0 && oracle.is_required(contents));
        let mut idle: Vec<String> = idle.map(|oracle| oracle.name().to_string()).collect();
        let are_rows_gone =
            lasting && contents.rows && self.meta.tables().all(|table| self.model.rows(table).is_empty());
        // A source that rightly stores no row still shows something.
        let needs_no_scan = are_rows_gone || !contents.rows && !self.source_regions().is_empty();
        idle.retain(|oracle| !(self.is_exempt(oracle) || needs_no_scan && oracle == self.oracles.scans.name()));
        // A sink's topic needs no source, so the oracle of sources may be idle.
        // With `lasting`, a failed view may have prevented the sink's creation.
        let may_have_sink = lasting || self.model.tables().any(|table| table.schema.sink().is_some());
        idle.retain(|oracle| {
            !(may_have_sink && self.source_regions().is_empty() && oracle == self.oracles.sources.name())
        });
        idle.sort_unstable();
        idle
    }

    /// The run checks whether the replicas have converged.
    pub(crate) fn asks_for_convergence(&mut self) {
        self.oracles.liveness.convergence_checked();
    }

    /// Whether all faults are over.
    pub(crate) fn is_calm(&self) -> bool {
        self.oracles.liveness.evaluations() > 0
    }

    /// Why a running view is behind its feeders, if one is. Rows may keep expiring, so the goal is fixed after a while.
    pub(crate) fn behind(&mut self) -> Option<String> {
        self.laggard(&BTreeSet::new()).map(|(_, why)| why)
    }

    /// Makes [`State::behind`] wait for the rows that were written since its last call.
    pub(in crate::run) fn forget_goals(&mut self) {
        self.progress.due = None;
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
        let (since, mut due) = self.progress.due.take().unwrap_or_else(|| (now(), BTreeMap::new()));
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
            for feeder in self.oracles.fills.feeders(&self.model, &table) {
                due.entry(feeder).or_insert_with(|| self.oracles.fills.sequence(feeder));
            }
            let needed = if is_patient { &BTreeMap::new() } else { &due };
            let lag = self.oracles.fills.lag(&self.model, &table, needed).filter(|_| self.knows_history());
            // A paused feeder may hold the correction back.
            let must_fail = !has_pause
                && self.oracles.views.is_in_error(&table)
                && table.view.as_ref().is_some_and(|def| !def.heals);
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
        self.progress.due = Some((since, due));
        let behind = behind.or_else(|| self.relations().sink_lag(&self.oracles.sinks, excused));
        if behind.is_some() || !excused.is_empty() {
            return behind;
        }
        self.relations().open_switch(has_pause).map(|why| (Vec::new(), why))
    }

    /// At calm: compares each ready view that has caught up with its query.
    pub(crate) fn judge_whole_views(&mut self) -> Result<(), Violation> {
        for (table, view) in self.views() {
            if view.state == ViewState::Ready && self.oracles.fills.has_caught_up(&self.model, &table) {
                self.oracles.views.judge_whole(&self.model, &table)?;
                if self.knows_history() {
                    self.oracles.views.check_plainly(&self.model, &table, &mut self.oracles.statements.tally)?;
                }
            }
        }
        Ok(())
    }

    /// At calm: `region` has the legs that the catalog says, as its log and its leader know them.
    pub(crate) fn judge_residue(&mut self, region: RegionId, leader: &[LegStatus]) -> Result<(), Violation> {
        let views = self.meta.views().filter(|(_, view)| !matches!(view.state, ViewState::Failed(_)));
        let copy = copy_of(&self.meta, region.table());
        self.oracles.fills.judge_residue(&self.model, views.map(|(table, _)| table), copy, region, leader)?;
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
