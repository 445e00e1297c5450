//! Faults without an end, latent damage and crowded disks, each with the work that users do next.
//!
//! Nothing here asks whether the cluster can go on. The ending `outlast` decides what each region is owed.

use super::admin::NODE_WITHIN_MS;
use super::script::{FORGOTTEN, VIEW_FAILED};
use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::build;
use crate::scenario::fault::lasting;
use crate::scenario::fault::model::Fault;
use crate::scenario::fault::wear::StoredFile::{self, Catalog, Small};
use crate::scenario::fault::wear::{Corrupt, Crowd};
use crate::scenario::model::Action;
use crate::scenario::target::Target;

pub(super) const OUTAGE: &str = "outage";
pub(super) const CORRUPT: &str = "corrupt";
pub(super) const CROWD: &str = "crowd";

/// The options of a run with crowded disks. The log frees only whole segments.
pub(super) const CROWDED_OPTIONS: &[(&str, u64)] =
    &[("log_segment_bytes", 16_384), ("log_segments", 2), ("raft_keep_entries", 1), ("memtable_rows", 10)];

/// The actions that place replicas or need every region.
const WORK: &[&str] = &["refill", "refill", "create view", "create table", "reshape", "truncate", "replace", "read"];

impl Walk {
    /// Gives one or two nodes a fault that stays.
    pub(super) fn outage(&mut self) -> bool {
        if self.nodes < 3 || self.is_racing || self.is_terse || !self.outages.is_empty() {
            return false;
        }
        self.inject_outage();
        if self.dice.percent(if self.nodes >= 5 { 60 } else { 20 }) {
            self.sleep(self.dice.spread(1, 5_000));
            self.inject_outage();
        }
        for _ in 0..self.dice.range(1, 3) {
            if self.dice.percent(50) {
                self.sleep(self.dice.spread(1, 20_000));
            }
            self.take_named(self.dice.pick(WORK));
        }
        true
    }

    fn inject_outage(&mut self) {
        let options = self.settings.first.clone().try_into().expect("each range fits the type of its option");
        let draw = |count: usize| self.dice.range(0, count as u64 - 1) as usize;
        let Some((name, fault)) = lasting::draw_outage(self.nodes, &options, &draw) else { return };
        self.outages.extend(fault.targets()[0].node());
        self.note("outage", name);
        self.inject(fault);
        self.shorten_node_dead();
    }

    /// No repair is demanded with the default of `node_dead_ms`, because the wait would cost too much.
    pub(super) fn shorten_node_dead(&mut self) {
        if self.settings.most("node_dead_ms") > 60_000 && self.dice.percent(90) {
            self.settings.fix(&[("node_dead_ms", self.dice.pick(&[20_000, 30_000, 60_000]))]);
        }
    }

    /// Sometimes removes a node that has an outage. This comes last, because the other actions name nodes by number.
    pub(super) fn remove_a_sick_node(&mut self) {
        let is_certain = !self.faults.destroy_data() && !self.settings.forget_results();
        if let Some(node) = self.dice.any(self.outages.clone()).filter(|_| is_certain && self.dice.percent(25)) {
            self.push(Statement::new(format!("ADMIN REMOVE NODE {node}")).or(&["out_of_range"]));
        }
    }

    /// Damages a stored file. Often every table then shrinks, and a restart reads what is left.
    pub(super) fn corrupt(&mut self) -> bool {
        if !self.faults.may_damage() || self.is_racing || self.is_terse {
            return false;
        }
        self.faults.has_damaged = true;
        let relations = self.catalog.relations.clone();
        relations.iter().for_each(|relation| self.flush_of(relation));
        self.join_all();

        // Tables have many more files than a node or meta has.
        let weight = |file: &StoredFile| if matches!(file, Catalog | Small) { 1 } else { 3 };
        let files = Vec::from_iter(StoredFile::ALL.iter().map(|file| (*file, weight(file))));
        let (node, file) = (self.node() as u32, self.dice.weighted(&files));
        if file == StoredFile::Index {
            self.store_an_index();
        }
        self.inject(Fault::Corrupt(Corrupt { node: Target::Node(node), file, at_percent: None }));
        self.note("corrupted", &file.to_string());
        // The node stops at its next start.
        if file == Small {
            self.outages.push(node);
        }

        let shrinks = self.dice.percent(70);
        if shrinks {
            let count = self.dice.pick(&[1, 1, 2]);
            for relation in &relations {
                let sql = self.set_replicas_to(relation, count);
                self.define(Statement::new(sql).or_if(relation.is_fragile, VIEW_FAILED));
            }
            self.push(Statement::new("WAIT FOR CLUSTER".to_string()).within(4 * NODE_WITHIN_MS));
        }
        if shrinks || self.dice.percent(50) {
            self.inject(Fault::Restart(Target::EveryNode));
        }
        true
    }

    /// Makes the run end on crowded disks. No other statement expects them, so they come last.
    pub(super) fn plan_crowding(&mut self) -> bool {
        self.is_crowded = true;
        true
    }

    /// Stores more than a reserve, and crowds the disks. Then replicas need a new place, or writes fill the rest.
    pub(super) fn crowd(&mut self) {
        let (table, view) = (self.name("b"), self.name("v"));
        let options = format!("WITH (replicas = {})", self.replicas());
        self.push(Statement::new(format!("CREATE TABLE {table} (k BIGINT, s STRING) {options}")));
        if self.dice.percent(50) {
            self.push(Statement::new(format!("CREATE MATERIALIZED VIEW {view} {options} AS SELECT k, s FROM {table}")));
            self.push(Statement::new(format!("WAIT FOR MATERIALIZED VIEW {view} TIMEOUT '8m'")));
        }
        // About 19 kB that do not compress.
        let rows =
            "SELECT value % 10, string_agg(CAST(random() AS STRING), '') FROM generate_series(1, 1000) GROUP BY 1";
        let insert = Statement::new(format!("INSERT INTO {table} {rows}")).or(FORGOTTEN);
        self.repeat(12, insert.clone());
        if self.dice.percent(40) {
            self.crowd_a_fill(&table, &options);
        }
        let room = self.dice.pick(&[0, 20_000, 60_000, 150_000]);
        self.inject(Fault::Crowd(Crowd { node: Target::EveryNode, room, lasts: None }));
        self.note("environment", "crowded disks");

        match self.dice.range(0, if self.nodes > 3 { 4 } else { 0 }) {
            0 => {
                self.repeat(12, insert.or(&["storage_full"]));
                self.push(Statement::new(format!("TRUNCATE TABLE {table}")));
                self.sleep(120_000);
                self.push(Statement::new(format!("INSERT INTO {table} VALUES (1, 'a')")).or(FORGOTTEN));
            }
            1 => self.push(Statement::new(format!("ALTER TABLE {table} SET (replicas = {})", self.nodes))),
            2 if !self.faults.destroy_data() => {
                self.push(Statement::new(format!("ADMIN REMOVE NODE {}", self.node())).or(&["out_of_range"]));
            }
            _ => self.inject_outage(),
        }
        self.sleep(self.settings.most("node_dead_ms").min(60_000) + 10_000);
    }

    /// A rule crowds a disk for a while, in a fill that no other statement runs beside.
    fn crowd_a_fill(&mut self, table: &str, options: &str) {
        let (view, ms) = (self.name("v"), self.dice.spread(200, 8_000));
        let node = self.dice.pick(&[Target::It, Target::EveryNode, build::leader(&view)]);
        let fault = Fault::Crowd(Crowd { node, room: 0, lasts: build::millis(ms) });
        self.scenario.add_rule(build::rule_in_fill(&view, self.dice.pick(&["first batch", "50%"]), false, fault));
        self.note("rule", "crowd");

        self.push(Statement::new(format!("CREATE MATERIALIZED VIEW {view} {options} AS SELECT k, s FROM {table}")));
        self.push(Statement::new(format!("WAIT FOR MATERIALIZED VIEW {view} TIMEOUT '8m'")));
        self.sleep(ms + 1_000);
        self.push(Statement::new(format!("DROP MATERIALIZED VIEW {view}")));
    }

    fn repeat(&mut self, times: u32, statement: Statement) {
        let steps = build::steps(vec![Action::Sql(statement), Action::Sleep(build::named("200ms"))]);
        self.steps.push(Action::Repeat { times, steps });
    }
}
