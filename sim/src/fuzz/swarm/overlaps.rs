//! Overlaps by rule: start an activity, hold it open, and let actions and faults meet it on the same table.
//!
//! No code here knows a particular pair. [`crate::scenario::overlap`] has the table, and the run reports its cells.

use super::actions::keeps_catalog;
use super::activities::{Started, recipe};
use super::catalog::Relation;
use super::walk::Walk;
use crate::scenario::fault::Activity;
use crate::scenario::overlap::Operation;
use crate::scenario::target::Target;
use crate::scenario::{Action, build};

/// The name of the action.
pub(super) const OVERLAP: &str = "overlap";

/// The row of the table that a run concentrates on, or one cell.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub activity: Activity,
    pub intrusion: Option<Intrusion>,
}

/// A column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intrusion {
    Step(Operation),
    Fault(&'static str),
}

/// What an activity or an intrusion works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Object {
    Any,
    Table,
    Source,
}

impl Goal {
    pub(super) fn needs_source(self) -> bool {
        self.needs(Object::Source)
    }

    pub(super) fn needs_table(self) -> bool {
        self.needs(Object::Table)
    }

    fn needs(self, object: Object) -> bool {
        object_of(self.activity) == object || self.intrusion.is_some_and(|one| one.object() == object)
    }
}

impl Intrusion {
    pub(super) fn named(column: &'static str) -> Intrusion {
        column.parse().map_or(Intrusion::Fault(column), Intrusion::Step)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Intrusion::Step(operation) => operation.name(),
            Intrusion::Fault(verb) => verb,
        }
    }

    /// Whether its answer is certain only if the catalog is.
    pub(super) fn needs_catalog(self) -> bool {
        matches!(self, Intrusion::Step(_)) && keeps_catalog(self.name()) != Some(true)
    }

    fn object(self) -> Object {
        use Operation::*;
        match self {
            Intrusion::Step(Insert | Update | Delete | Truncate | Ingest | Alter | DropTable) => Object::Table,
            Intrusion::Step(Produce | ControlSource | DropSource) | Intrusion::Fault("broker") => Object::Source,
            _ => Object::Any,
        }
    }

    /// Whether the walk knows all later answers if this meets the activity. Otherwise the run must be loose.
    fn is_predictable(self, activity: Activity) -> bool {
        let is_action = matches!(self, Intrusion::Fault(_)) || keeps_catalog(self.name()).is_some();
        match activity {
            Activity::Create | Activity::Drop => !self.needs_catalog(),
            // A damaged replica needs all its peers.
            Activity::Repair => {
                is_action && !["wipe", "lose_log_end", "close"].iter().any(|it| self.name().starts_with(it))
            }
            _ => is_action,
        }
    }
}

impl Walk {
    pub(super) fn overlap(&mut self) -> bool {
        // Meta must remember the result of a held procedure while others end.
        if !self.faults.are_injected() || self.settings.forget_results() {
            return false;
        }
        let Some(table) = self.relation(|table| table.is_writable() || self.is_source(table)) else { return false };
        let Some(activity) = self.draw_activity(&table) else { return false };
        let intrusions = self.draw_intrusions(activity, &table);

        self.join_all();
        let subject = self.subject.replace(table.name.clone());
        let is_taken = self.hold_and_intrude(activity, &intrusions, &table.name).is_some();
        self.subject = subject;
        is_taken
    }

    fn draw_activity(&self, table: &Relation) -> Option<Activity> {
        let is_possible = |activity: &Activity| fits(object_of(*activity), table) && self.allows(*activity, table);
        let wanted = self.goal.map(|goal| goal.activity);
        if wanted.is_some() && !self.features.contains("action:overlap") {
            return wanted.filter(is_possible);
        }
        let possible = Activity::ALL.iter().copied().filter(is_possible);
        let any = self.dice.weighted(&Vec::from_iter(possible.map(|one| (one, recipe(one).weight))));
        Some(wanted.filter(|one| is_possible(one) && self.dice.percent(75)).unwrap_or(any))
    }

    /// A few intrusions. `None` stands for any fault of the run. It comes last, because it may end the activity.
    fn draw_intrusions(&self, activity: Activity, table: &Relation) -> Vec<Option<Intrusion>> {
        let is_possible = |one: &Intrusion| one.is_predictable(activity) && fits(one.object(), table);
        // Most activities work from a copy of the rows or of the definition, which these make stale.
        let weight = |one: &Intrusion| match one.name() {
            "alter" | "truncate" | "drop index" | "produce" => 3,
            "insert" | "update" | "delete" | "compact" | "create index" | "control source" => 2,
            "transfer" | "move" => u64::from(self.nodes > 1),
            _ => 1,
        };
        let actions = Operation::of_steps().map(Intrusion::Step).filter(is_possible);
        let actions = Vec::from_iter(actions.map(|one| (one, weight(&one))));

        let wanted = self.goal.and_then(|goal| goal.intrusion).filter(|_| !self.is_loose);
        let mut drawn = Vec::from_iter((0..self.dice.range(1, 3)).map(|_| self.dice.weighted(&actions)));
        // Nothing else can meet an activity whose object is gone.
        drawn.sort_by_key(|one| one.name().starts_with("drop"));
        // Real activities seldom run without writes.
        let write = actions.iter().map(|(one, _)| *one).find(|one| ["insert", "produce"].contains(&one.name()));
        let write = write.filter(|_| self.dice.percent(40));
        let mut intrusions = Vec::from_iter(wanted.into_iter().chain(write).chain(drawn).map(Some));
        if self.dice.percent(30) {
            intrusions.push(None);
        }
        intrusions
    }

    /// Returns `None` if the activity could not start, or if the run's goal could not meet it.
    fn hold_and_intrude(&mut self, activity: Activity, intrusions: &[Option<Intrusion>], name: &str) -> Option<()> {
        self.is_terse = true;
        self.create_fills_for(activity, intrusions, name);
        self.prepare_goal();
        let actions = Vec::from_iter(intrusions.iter().flatten().copied());
        let started = self.catalog.get(name).cloned().and_then(|table| self.start(activity, &table, &actions));
        let is_met = started.map(|started| self.meet(activity, started, intrusions, name));
        self.is_terse = false;
        is_met?.then_some(())
    }

    /// Creates the sink that the goal's intrusion needs.
    fn prepare_goal(&mut self) {
        use Operation::{ControlSink, DropSink};
        let intrusion = self.goal.and_then(|goal| goal.intrusion);
        if let Some(Intrusion::Step(ControlSink | DropSink) | Intrusion::Fault("producers" | "isolate_from_brokers")) =
            intrusion
        {
            self.is_loose = true;
            self.prepare_sink();
        }
    }

    /// Gives the table a view and an index, if the overlap needs them.
    fn create_fills_for(&mut self, activity: Activity, intrusions: &[Option<Intrusion>], table: &str) {
        use Activity::*;
        let has = |names: &[&str]| intrusions.iter().flatten().any(|one| names.contains(&one.name()));
        let needs_view = matches!(activity, Drop | ViewFlush)
            || has(&["drop view", "refill", "flush views"])
            || (has(&["job", "check"]) && activity != IndexChunk && self.catalog.jobs.is_empty());
        // FLUSH needs a view beside the one that is dropped.
        if activity == Drop && has(&["flush views"]) {
            self.create_view();
        }
        if needs_view && self.catalog.readers(table).is_empty() && !matches!(activity, ViewPage | Attach | Create) {
            self.create_view();
        }
        if let Some(job) = self.catalog.jobs.last().filter(|_| activity == ViewFlush).cloned() {
            self.wait_for(&job);
        }
        if has(&["drop index"]) && self.catalog.indexes(table).is_empty() && activity != IndexChunk {
            self.create_index();
        }

        // Otherwise a later round would find the table at its limit of fills.
        if activity == IndexChunk && self.catalog.indexes(table).len() > 1 {
            self.drop_index();
        }
        if matches!(activity, ViewPage | Attach | Create) && self.catalog.readers(table).len() > 1 {
            self.drop_view();
        }
    }

    /// Holds the activity, intrudes, and lets it finish. Returns false if the goal's intrusion was not possible.
    fn meet(&mut self, activity: Activity, started: Started, intrusions: &[Option<Intrusion>], table: &str) -> bool {
        let Started { mut statements, outlives_statements, is_racing, laggard, earlier_points } = started;
        let ms = if activity == Activity::Replication { 1_200 } else { self.dice.pick(&[250, 400, 800]) };
        let within_ms = if laggard.is_some() || activity == Activity::Repair { 6_000 } else { 1_000 };
        let points = recipe(activity).points;
        let nth = if self.dice.percent(50) { self.dice.range(1, points) } else { self.dice.spread(1, points) };
        self.inject(build::hold(activity, laggard.clone(), earlier_points + nth, ms, within_ms));
        self.note("held", &activity.to_string());
        if outlives_statements {
            self.steps.extend(statements.drain(..).map(Action::Join));
        }

        self.is_racing = is_racing;
        let wanted = self.goal.and_then(|goal| goal.intrusion);
        let mut is_met = wanted.is_none();
        for intrusion in intrusions {
            let first = self.steps.len();
            let is_wanted = self.intrude(activity, *intrusion, table) && *intrusion == wanted;
            // An action may draw a statement of another column.
            is_met |= is_wanted
                && match wanted {
                    Some(Intrusion::Step(operation)) => {
                        self.steps.iter().skip(first).any(|step| Operation::of_step(step) == Some(operation))
                    }
                    _ => true,
                };
        }
        self.is_racing = false;

        // The follower then learns the intrusion from a snapshot, and not from the log.
        let lags = activity == Activity::Replication && self.dice.percent(75);
        if let Some(table) = self.catalog.get(table).filter(|_| lags).cloned() {
            self.purge_logs(&table);
        }
        self.sleep(ms);
        self.steps.extend(statements.into_iter().map(Action::Join));
        self.use_result(table, laggard);
        is_met
    }

    fn intrude(&mut self, activity: Activity, intrusion: Option<Intrusion>, table: &str) -> bool {
        let Some(intrusion) = intrusion else {
            let is_of_broker = !self.is_racing && self.dice.percent(60) && self.disturb_brokers();
            return is_of_broker || self.inject_verb(None, recipe(activity).topic, table);
        };
        let is_predictable = intrusion.is_predictable(activity);
        self.is_loose |= !is_predictable;
        match intrusion {
            Intrusion::Step(Operation::Insert) => {
                self.take_named(self.dice.pick(&["insert", "near duplicates", "range of rows", "range of rows"]))
            }
            Intrusion::Step(Operation::Delete) => {
                self.take_named(self.dice.pick(&["delete", "tombstones", "delete and insert"]))
            }
            Intrusion::Step(operation) if is_predictable => self.take_named(operation.name()),
            Intrusion::Step(operation) => self.operate(operation, &self.draw_cast(operation, self.nodes, None)),
            Intrusion::Fault("broker") => self.disturb_brokers(),
            Intrusion::Fault(verb) if is_predictable && self.inject_verb(Some(verb), recipe(activity).topic, table) => {
                true
            }
            Intrusion::Fault(verb) => self.inject_column(verb, table),
        }
    }

    /// Injects a fault with this verb at the table's leader. False: the cluster is too small for it.
    fn inject_column(&mut self, verb: &str, table: &str) -> bool {
        let kind = self.draw_fault_kind(Some(verb));
        if u64::from(kind.least_nodes()) > self.nodes {
            return false;
        }
        self.is_loose = true;
        let fault = self.draw_fault(kind, build::leader(table));
        self.inject(fault);
        true
    }

    /// Builds on what the activity has left. A node that was behind leads, because only a leader shows what it has lost.
    pub(super) fn use_result(&mut self, table: &str, laggard: Option<Target>) {
        if let Some(node) = laggard {
            let Some(first) = self.relation(|_| true) else { return };
            self.promote(&first, &node);
            for other in self.catalog.relations.clone().iter().filter(|other| other.name != first.name) {
                self.lead_all(other, &node);
            }
        }
        // Later steps may overwrite or drop what is wrong now.
        if self.is_terse && self.dice.percent(50) {
            self.check_fill();
        }
        if let Some(table) = self.catalog.get(table).filter(|_| self.dice.percent(30)).cloned() {
            self.feed(&table);
            self.flush_of(&table);
        }
    }
}

fn object_of(activity: Activity) -> Object {
    match activity {
        Activity::Fetch | Activity::Delivery => Object::Source,
        Activity::Write | Activity::Alter | Activity::Truncate => Object::Table,
        _ => Object::Any,
    }
}

fn fits(object: Object, table: &Relation) -> bool {
    object == Object::Any || (object == Object::Table) == table.is_writable()
}
