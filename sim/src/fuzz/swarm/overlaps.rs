//! Overlaps by rule: start an activity, hold it open, and let actions and faults meet it on the same table.
//!
//! No code here knows a particular pair. [`crate::scenario::overlap`] has the table, and the run reports its cells.

use super::activities::{Started, recipe};
use super::catalog::Relation;
use super::walk::Walk;
use crate::scenario::build;
use crate::scenario::fault::Activity;
use crate::scenario::model::Action;
use crate::scenario::overlap::{self, Intrusion, Object};
use crate::scenario::target::{Region, Target};

/// The name of the action.
pub(super) const OVERLAP: &str = "overlap";

/// The row of the table that a run concentrates on, or one cell.
#[derive(Clone, Copy, Debug)]
pub(super) struct Goal {
    pub activity: Activity,
    pub intrusion: Option<Intrusion>,
}

impl Goal {
    pub(super) fn needs_source(self) -> bool {
        self.activity.object() == Object::Source || self.intrusion.is_some_and(|one| one.object == Object::Source)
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
        let is_possible = |activity: &Activity| fits(activity.object(), table) && self.allows(*activity, table);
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
        let is_possible = |one: &Intrusion| activity.admits(one) && fits(one.object, table);
        // Most activities work from a copy of the rows or of the definition, which these make stale.
        let weight = |one: &Intrusion| match one.name {
            "alter" | "truncate" | "drop index" | "produce" => 3,
            "insert" | "update" | "delete" | "compact" | "create index" | "control source" => 2,
            "transfer" | "move" => u64::from(self.nodes > 1),
            _ => 1,
        };
        let actions =
            Vec::from_iter(overlap::ACTIONS.iter().copied().filter(is_possible).map(|one| (one, weight(&one))));

        let wanted = self.goal.and_then(|goal| goal.intrusion).filter(is_possible);
        let mut drawn = Vec::from_iter((0..self.dice.range(1, 3)).map(|_| self.dice.weighted(&actions)));
        // Nothing else can meet an activity whose object is gone.
        drawn.sort_by_key(|one| one.name.starts_with("drop"));
        // Real activities seldom run without writes.
        let write = actions.iter().map(|(one, _)| *one).find(|one| ["insert", "produce"].contains(&one.name));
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
        let actions = Vec::from_iter(intrusions.iter().flatten().copied());
        let started = self.catalog.get(name).cloned().and_then(|table| self.start(activity, &table, &actions));
        let is_met = started.map(|started| self.meet(activity, started, intrusions, name));
        self.is_terse = false;
        is_met?.then_some(())
    }

    /// Gives the table a view and an index, if the overlap needs them.
    fn create_fills_for(&mut self, activity: Activity, intrusions: &[Option<Intrusion>], table: &str) {
        use Activity::*;
        let has = |names: &[&str]| intrusions.iter().flatten().any(|one| names.contains(&one.name));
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
            is_met |= self.intrude(activity, *intrusion, table) && *intrusion == wanted;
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
        match intrusion.name {
            "insert" => {
                self.take_named(self.dice.pick(&["insert", "near duplicates", "range of rows", "range of rows"]))
            }
            "delete" => self.take_named(self.dice.pick(&["delete", "tombstones", "delete and insert"])),
            "broker" => self.disturb_brokers(),
            name if overlap::ACTIONS.contains(&intrusion) => self.take_named(name),
            verb => self.inject_verb(Some(verb), recipe(activity).topic, table) || self.inject_drawn(verb, table),
        }
    }

    /// Builds on what the activity has left. A node that was behind leads, because only a leader shows what it has lost.
    pub(super) fn use_result(&mut self, table: &str, laggard: Option<Target>) {
        if let Some(node) = laggard {
            self.sleep(2 * self.settings.most("heartbeat_ms") + self.dice.spread(0, 2_000));
            if self.dice.percent(50) {
                self.compact();
            }
            for relation in self.catalog.relations.clone() {
                for region in 0..relation.regions {
                    self.inject(build::transfer(Region::Of(relation.name.clone(), region as u32), Some(node.clone())));
                }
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

fn fits(object: Object, table: &Relation) -> bool {
    object == Object::Any || (object == Object::Table) == table.is_writable()
}
