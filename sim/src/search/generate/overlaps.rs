//! Overlaps by rule: start an activity, hold it open, and let actions and faults meet it on the same table.
//!
//! No code here knows a particular pair. [`crate::scenario::overlap`] has the table, and the run reports its cells.

use super::actions::{Deed, Feature};
use super::activities::{Started, recipe};
use super::catalog::Relation;
use super::walk::Walk;
use crate::scenario::fault::Activity;
use crate::scenario::overlap::Operation;
use crate::scenario::target::Target;
use crate::scenario::{Action, build};

/// The row of the table that a run concentrates on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub activity: Activity,
}

/// A column of the table that is a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Intrusion(Operation);

/// What an activity or an intrusion works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Object {
    Any,
    Table,
    Source,
}

impl Goal {
    pub(super) fn needs_source(self) -> bool {
        object_of(self.activity) == Object::Source
    }

    pub(super) fn needs_table(self) -> bool {
        object_of(self.activity) == Object::Table
    }
}

impl Intrusion {
    pub(super) fn name(self) -> &'static str {
        self.0.name()
    }

    /// Whether its answer is certain only if the catalog is.
    pub(super) fn needs_catalog(self) -> bool {
        !Deed::of(self.0).is_some_and(|deed| deed.row().keeps_catalog)
    }

    fn object(self) -> Object {
        use Operation::*;
        match self.0 {
            Insert | Update | Delete | Truncate | Ingest | Alter | DropTable => Object::Table,
            Produce | ControlSource | DropSource => Object::Source,
            _ => Object::Any,
        }
    }

    /// Whether the walk knows all later answers if this meets the activity.
    fn is_predictable(self, activity: Activity) -> bool {
        let is_action = Deed::of(self.0).is_some();
        match activity {
            Activity::Create | Activity::Drop => !self.needs_catalog(),
            // A damaged replica needs all its peers.
            Activity::Repair => is_action && Deed::of(self.0) != Some(Deed::Close),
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
        if wanted.is_some() && !self.has(Feature::Took(Deed::Overlap)) {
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
        let actions = Operation::of_steps().map(Intrusion).filter(is_possible);
        let actions = Vec::from_iter(actions.map(|one| (one, weight(&one))));

        let mut drawn = Vec::from_iter((0..self.dice.range(1, 3)).map(|_| self.dice.weighted(&actions)));
        // Nothing else can meet an activity whose object is gone.
        drawn.sort_by_key(|one| one.name().starts_with("drop"));
        // Real activities seldom run without writes.
        let write = actions.iter().map(|(one, _)| *one).find(|one| ["insert", "produce"].contains(&one.name()));
        let write = write.filter(|_| self.dice.percent(40));
        let mut intrusions = Vec::from_iter(write.into_iter().chain(drawn).map(Some));
        if self.dice.percent(30) {
            intrusions.push(None);
        }
        intrusions
    }

    /// Returns `None` if the activity could not start.
    fn hold_and_intrude(&mut self, activity: Activity, intrusions: &[Option<Intrusion>], name: &str) -> Option<()> {
        self.is_terse = true;
        self.create_fills_for(activity, intrusions, name);
        let actions = Vec::from_iter(intrusions.iter().flatten().copied());
        let started = self.catalog.get(name).cloned().and_then(|table| self.start(activity, &table, &actions));
        let met = started.map(|started| self.meet(activity, started, intrusions, name));
        self.is_terse = false;
        met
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

    /// Holds the activity, intrudes, and lets it finish.
    fn meet(&mut self, activity: Activity, started: Started, intrusions: &[Option<Intrusion>], table: &str) {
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
        for intrusion in intrusions {
            self.intrude(activity, *intrusion, table);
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
    }

    fn intrude(&mut self, activity: Activity, intrusion: Option<Intrusion>, table: &str) {
        let deed = match intrusion {
            None if !self.is_racing && self.dice.percent(60) && self.disturb_brokers() => return,
            None => return self.inject_any(recipe(activity).topic, table),
            Some(Intrusion(Operation::Insert)) => {
                self.dice.pick(&[Deed::Insert, Deed::NearDuplicates, Deed::RangeOfRows, Deed::RangeOfRows])
            }
            Some(Intrusion(Operation::Delete)) => {
                self.dice.pick(&[Deed::Delete, Deed::Tombstones, Deed::DeleteAndInsert])
            }
            Some(Intrusion(operation)) => Deed::of(operation).expect("a predictable intrusion is an action"),
        };
        self.take(deed);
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
