//! Splits a table of the walk, beside its writes, reads and fills. The split follows the walk's last action, so it also
//! meets that walk's rules and endings. In a loose run it takes the place of an ALTER.
//!
//! A fault may abort a split, so no later step names a new region.

use std::collections::BTreeSet;

use engine::sql::{AdminVerb, Statement as Sql};

use super::actions::Act;
use super::catalog::{Merge, Relation};
use super::dice::Dice;
use super::faults::Place;
use super::topics;
use super::walk::Walk;
use crate::scenario::build::{self, named};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Statement};
use crate::statement::{kind_by_verb, parse};

/// Of the walks with a table that may split, the percentage that split it.
const PERCENT: u64 = 45;
/// Selects the stream of draws.
const STREAM: u64 = 0x53_504c << 32;

const FAILED: &str = "split_failed";

/// Actions that never wait for a split. TRUNCATE and ALTER do.
const BESIDE: &[Act] = &[
    Walk::insert_some,
    Walk::insert_range,
    Walk::near_duplicates,
    Walk::update,
    Walk::update,
    Walk::delete,
    Walk::delete_and_insert,
    Walk::read,
    Walk::by_key,
    Walk::flush_views,
    Walk::flush,
    Walk::compact,
    Walk::transfer,
    Walk::inspect,
];

const TRIGGERS: &[&str] = &[
    "SplitStep with step = adopt",
    "SplitStep with step = copy",
    "SplitStep with step = seal",
    "SplitStep with step = seal",
    "SplitStep with step = inherit",
    "SplitStep with step = shed",
    "SplitStep with step = open",
    "ProcedureStep with step = sealing",
    "ProcedureStep with step = committed",
];

impl Walk {
    /// The draws have their own stream, so that a run without a split does not depend on them.
    pub(super) fn add_split(&mut self, seed: u64) {
        let dice = std::mem::replace(&mut self.dice, Dice::new(seed ^ STREAM));
        if let Some(table) = self.table_to_split().filter(|_| self.outages.is_empty() && self.dice.percent(PERCENT)) {
            self.join_all();
            self.aim_at_split(&table);
            let splits =
                if table.regions <= 2 && self.may_have(4 * table.regions) && self.dice.percent(30) { 2 } else { 1 };
            for doublings in 1..=splits {
                self.split_beside_work(&table, table.regions << doublings);
            }
            self.act_on(&table, Walk::self_check);
        }
        self.dice = dice;
    }

    /// Starts a split that no step waits for.
    pub(super) fn split_loosely(&mut self) -> bool {
        self.table_to_split().inspect(|table| self.start_split(table, 2 * table.regions)).is_some()
    }

    /// A named pin prevents a split, and a late request may bring one back. So the table must never have had one.
    fn table_to_split(&self) -> Option<Relation> {
        self.relation(|table| {
            let may_split = table.is_hashed && table.merge == Merge::LastRow && self.may_have(2 * table.regions);
            may_split && self.pins_of(table).is_empty()
        })
    }

    fn may_have(&self, regions: u64) -> bool {
        regions <= self.settings.least("table_regions")
    }

    fn pins_of(&self, table: &Relation) -> BTreeSet<String> {
        let pin = |step: &Action| {
            let Action::Sql(step) = step else { return None };
            match kind_by_verb(&step.sql).is_none().then(|| parse(&step.sql))?? {
                Sql::Admin { table: own, verb: AdminVerb::Pin { name }, .. } if own == table.name => Some(name),
                _ => None,
            }
        };
        self.steps.iter().filter_map(pin).collect()
    }

    /// The start of a fill may pin its table.
    fn unpin(&mut self, table: &Relation) {
        for pin in self.pins_of(table) {
            self.push(Statement::new(format!("ADMIN UNPIN TABLE {} AS {pin}", table.name)));
        }
    }

    /// May add faults at places in the copy, and at steps of the protocol.
    fn aim_at_split(&mut self, table: &Relation) {
        if self.faults.only_intrude {
            return;
        }
        // Most statements of such rules would wait for the split that their rule holds.
        self.aim_at_progress(&table.name, &Relation { has_workload: true, ..table.clone() });
        for _ in 0..self.dice.range(0, 2) * u64::from(self.faults.are_injected()) {
            let region = Region::Of(table.name.clone(), self.dice.range(0, table.regions - 1) as u32);
            let node =
                self.dice.pick(&[Target::It, Target::It, Target::Leader(region.clone()), Target::Leader(Region::Meta)]);
            let drawn = self.rule_fault(&topics::SPLIT, Place { node, region: Regions::One(region) });
            self.scenario.add_rule(build::rule(named(self.dice.pick(TRIGGERS)), self.dice.range(1, 2), drawn.fault));
        }
    }

    fn start_split(&mut self, table: &Relation, regions: u64) {
        let rate = self.dice.percent(50).then(|| format!(", fill_rate_limit = {}", self.rate()));
        let sql = format!("ALTER TABLE {} SET (regions = {regions}{})", table.name, rate.unwrap_or_default());
        self.unpin(table);
        self.note("table", "split");
        self.aim(&topics::SPLIT, &table.name);
        self.faults.created(&Relation { regions: regions / 2, ..table.clone() });
        // After an aborted split, the next one asks for four times the regions.
        self.push(Statement::new(sql).or_if(regions > 2 * table.regions, &["unsupported"]));
    }

    fn split_beside_work(&mut self, table: &Relation, regions: u64) {
        let begin_fill = |walk: &mut Walk| _ = walk.act_on(table, Walk::create_view);
        let when = self.dice.range(0, 3);
        match when {
            0 | 1 => begin_fill(self),
            2 => _ = self.act_on(table, Walk::create_index),
            _ => {}
        }
        self.join_all();
        self.start_split(table, regions);
        if when == 3 {
            begin_fill(self);
        }

        let control = |walk: &mut Walk, verb: &str| {
            walk.push(Statement::new(format!("{verb} JOB OF {}", table.name)).or(&["unsupported", FAILED]));
        };
        match self.dice.range(0, 9) {
            0 | 1 => {
                control(self, "PAUSE");
                self.write_to(table);
                control(self, "RESUME");
            }
            2 => {
                self.work_beside(table);
                control(self, "CANCEL");
                self.start_split(table, regions);
            }
            _ => {}
        }
        self.work_beside(table);
        self.unpin(table);
        self.push(Statement::new(format!("WAIT FOR TABLE {}", table.name)).or(&[FAILED]));
        self.work_beside(table);
    }

    fn work_beside(&mut self, table: &Relation) {
        for _ in 0..self.dice.range(1, 4) {
            self.act_on(table, self.dice.pick(BESIDE));
            self.after_action();
        }
    }
}
