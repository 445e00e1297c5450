//! A unique index, and writes that collide in it. It joins a walk after its last action, so it also meets that walk's
//! rules, outages and endings.
//!
//! The index has a table of its own, because no other statement of the walk accepts its refusals. The oracle `indexes`
//! decides which writes and fills must fail, so each statement here accepts both answers.

use super::catalog::{Column, Merge, Relation, Role};
use super::dice::Dice;
use super::faults::Place;
use super::scripts::beside_any_step;
use super::values::Term;
use super::walk::Walk;
use super::{topics, with};
use crate::scenario::answer::PARTIAL;
use crate::scenario::build::{self, named};
use crate::scenario::fault::Fault;
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Statement};

/// The percentage of walks that get one.
const PERCENT: u64 = 12;
/// Selects the stream of draws.
const STREAM: u64 = 0x55_4e51 << 32;

const REFUSED: &[&str] = &["unique_violation", PARTIAL];

/// A row of number `n` has the key `(n % 2, n)` in `(p, k)`. At first its `a` is `n` too.
struct Table {
    relation: Relation,
    rows: u64,
    /// The columns of the index.
    indexed: &'static str,
}

impl Walk {
    /// The draws have their own stream, so that a run without such an index does not depend on them.
    pub(super) fn add_unique_index(&mut self, seed: u64) {
        let dice = std::mem::replace(&mut self.dice, Dice::new(seed ^ STREAM));
        if self.outages.is_empty() && self.dice.percent(PERCENT) {
            self.join_all();
            let (index, is_inline) = (self.name("x"), self.dice.percent(15));
            let table = self.create_unique_table(is_inline.then_some(&index));
            if is_inline {
                self.collide(&table);
            }
            for _ in 0..self.dice.range(u64::from(!is_inline), 2) {
                self.fill_unique_index(&table, &index);
            }
        }
        self.dice = dice;
    }

    /// Creates the table with its first rows. With a `constraint`, the index needs no fill.
    fn create_unique_table(&mut self, constraint: Option<&String>) -> Table {
        let name = self.name("u");
        let (keys, partition, regions) = self.dice.pick(&[
            (", PRIMARY KEY (p, k)", "", 1),
            (", PRIMARY KEY (k)", "", 1),
            ("", "", 1),
            (", PRIMARY KEY (p, k)", " PARTITION ON COLUMNS (p) (p < 1, p >= 1)", 2),
            (", PRIMARY KEY (p), TIME INDEX (k)", "", 2),
        ]);
        let is_hashed = regions > 1 && partition.is_empty();
        let indexed = self.dice.pick(if regions > 1 { &["p, a", "a, p", "b, a, p"] } else { &["a", "a", "b, a"] });
        let merge = self.dice.pick(&[Merge::LastRow, Merge::LastRow, Merge::LastNonNull]);
        let column = |(id, name): (u64, &str)| {
            let term = Term::computed(name.to_string(), "INT", true);
            Column { id, term, role: Role::Field, is_nullable: true, default: None }
        };
        let relation = Relation {
            name: name.clone(),
            columns: (0..).zip(["n", "a"]).map(column).collect(),
            regions,
            replicas: self.replicas(),
            merge,
            is_keyless: keys.is_empty(),
            is_frozen: true,
            has_workload: true,
            ..Relation::default()
        };

        let mut options = vec![format!("replicas = {}", relation.replicas), format!("merge_mode = {}", merge.name())];
        options.extend(is_hashed.then(|| format!("regions = {regions}")));
        let unique = constraint.map_or(String::new(), |index| format!(", CONSTRAINT {index} UNIQUE ({indexed})"));
        let columns = format!("p INT, k {}, n INT, a INT, b STRING", if is_hashed { "TIMESTAMP(3)" } else { "INT" });
        let sql = format!("CREATE TABLE IF NOT EXISTS {name} ({columns}{keys}{unique}){partition}{}", with(&options));
        self.aim(&topics::CREATE, &name);
        self.faults.created(&relation);
        self.catalog.put(relation.clone());
        self.push(Statement::new(sql));

        let table = Table { relation, rows: self.dice.pick(&[4, 8, 12]), indexed };
        let rows = Vec::from_iter((1..=table.rows).map(|number| row(number, &number.to_string())));
        self.send_write(&name, Statement::new(format!("INSERT INTO {name} VALUES {}", rows.join(", "))).or(REFUSED));
        table
    }

    /// Creates the index, or creates it again, beside writes.
    fn fill_unique_index(&mut self, table: &Table, index: &str) {
        let (name, indexed) = (&table.relation.name, table.indexed);
        let is_first = !self.features.contains("index:unique");
        self.note("index", "unique");
        self.join_all();
        self.push(Statement::new(format!("DROP INDEX IF EXISTS {index} ON {name}")));
        match self.dice.percent(50) {
            true => self.send_write(name, self.colliding_write(table)),
            false => self.send_write(name, Statement::new(format!("UPDATE {name} SET a = n")).or(REFUSED)),
        }
        self.join_all();
        if is_first && !self.faults.only_intrude {
            self.aim_at_unique_fill(table, index);
        }

        self.aim(&topics::UNIQUE_FILL, name);
        if self.dice.percent(25) {
            let add = format!("ALTER TABLE {name} ADD CONSTRAINT {index} UNIQUE ({indexed})");
            self.push(Statement::new(add).or(&["unique_violation", "duplicate_index"]));
        } else {
            self.push(Statement::new(format!("CREATE UNIQUE INDEX IF NOT EXISTS {index} ON {name} ({indexed})")));
            if self.dice.percent(40) {
                let limit =
                    format!("ALTER JOB OF {index} SET rate_limit = {}", table.rows * self.dice.pick(&[1_u64, 3]));
                self.push(Statement::new(limit).or(&["out_of_range"]));
            }
            self.collide(table);
        }
        self.push(Statement::new(format!("WAIT FOR INDEX {index} ON {name}")).or(&["unique_violation"]));
        self.collide(table);
    }

    /// May add writes at a place in the backfill, and a fault in the check or in the undoing.
    fn aim_at_unique_fill(&mut self, table: &Table, index: &str) {
        self.aim_at_progress(index, &table.relation);
        if !self.settings.forget_writes() && self.dice.percent(50) {
            let writes = (0..self.dice.range(1, 3)).map(|_| Action::Sql(beside_any_step(self.colliding_write(table))));
            let steps = build::steps(writes.collect());
            let mut rule = build::rule_in_fill(index, self.dice.pick(&["first batch", "50%"]), false, Fault::Heal);
            rule.race = false;
            rule.edit_steps(|own| *own = steps);
            self.scenario.add_rule(rule);
        }
        if self.faults.are_injected() && self.dice.percent(50) {
            let event = self.dice.pick(&["UniqueChecked", "DuplicateFound", "ProcedureStep with step = failed"]);
            let region = Region::Of(table.relation.name.clone(), 0);
            let node = self.dice.pick(&[Target::It, Target::Leader(region.clone())]);
            let drawn = self.rule_fault(&topics::UNIQUE_FILL, Place { node, region: Regions::One(region) });
            self.scenario.add_rule(build::rule(named(event), 1, drawn.fault));
        }
    }

    fn collide(&mut self, table: &Table) {
        for _ in 0..self.dice.range(1, 3) {
            self.send_write(&table.relation.name, self.colliding_write(table));
            if self.dice.percent(15) {
                self.flush_of(&table.relation);
            }
        }
        self.after_action();
    }

    /// A write that may take, free, keep or swap values.
    fn colliding_write(&self, table: &Table) -> Statement {
        let name = &table.relation.name;
        let number = || self.dice.range(1, table.rows + 2);
        let (one, other) = (number(), number());
        let sql = match self.dice.range(0, 9) {
            0..=2 => {
                let value = || if self.dice.percent(20) { "NULL".to_string() } else { number().to_string() };
                let rows = Vec::from_iter((0..self.dice.range(1, 3)).map(|_| row(number(), &value())));
                format!("INSERT INTO {name} VALUES {}", rows.join(", "))
            }
            3 | 4 => format!("UPDATE {name} SET a = {other} WHERE n = {one}"),
            5 => format!("UPDATE {name} SET a = {} - a WHERE a IN ({one}, {other})", one + other),
            6 => format!("UPDATE {name} SET a = a + 2 WHERE n >= {one}"),
            7 => format!("UPDATE {name} SET n = n WHERE a >= {one}"),
            _ => format!("DELETE FROM {name} WHERE n = {one}"),
        };
        Statement::new(sql).or(REFUSED)
    }
}

/// The row of this number, with the value `a`.
fn row(number: u64, a: &str) -> String {
    format!("({}, {number}, {number}, {a}, 'b{}')", number % 2, number % 2)
}
