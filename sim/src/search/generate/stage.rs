//! The cluster and the tables of a [loose](super::pairs) run.
//!
//! One fault means different things to a region with one replica, with three, and with one on each node. So a run has
//! tables of several shapes, and tests them all at once.

use super::actions::Deed;
use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::fault::Fault;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::overlap::Operation;
use crate::scenario::target::Target;

const NODES_MAX: u64 = 7;

/// About 19 kB that do not compress. Two of these take half the reserve of a crowded disk.
const BULK_ROWS: &str =
    "SELECT value % 10, string_agg(CAST(random() AS STRING), '') FROM generate_series(1, 1000) GROUP BY 1";

/// The options of a run with bulk. The log frees only whole segments.
const BULK_OPTIONS: &[(&str, u64)] = &[
    ("log_segment_bytes", 16_384),
    ("log_segments", 2),
    ("raft_keep_entries", 1),
    ("memtable_rows", 10),
    ("snapshot_chunk_bytes", 4_096),
];

/// What an operation works on. Faults prefer the same.
pub(super) struct Cast {
    /// The node that gets a replica, falls behind, is damaged or survives.
    pub node: u64,
    /// A table, a source or a view.
    pub subject: String,
    /// The nodes up to this number have founded the cluster.
    pub founders: u64,
    /// A table with more bytes than the reserve of a crowded disk.
    bulk: Option<String>,
}

impl Cast {
    pub(super) fn target(&self) -> Target {
        Target::Node(self.node as u32)
    }
}

/// How a table is spread over the nodes.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub regions: u64,
    pub replicas: u64,
}

impl Walk {
    /// Creates what the operation and the faults need, and some more.
    pub(super) fn set_stage(&mut self, operation: Operation, kinds: &[StormKind]) -> Cast {
        let founders = self.nodes;
        let needs_bulk = kinds.iter().any(|kind| kind.refuses_statements());
        let bulk = (needs_bulk || self.dice.percent(5)).then(|| self.create_bulk());
        // No peer makes up for a bad move of a sole replica.
        if matches!(operation, Operation::Move | Operation::Reshape) {
            self.create_spread_table(Shape { regions: 2, replicas: 1 });
        } else if self.dice.percent(35) {
            self.create_spread_table(self.draw_shape());
        }
        self.prepare_operation(operation);

        self.add_spares(operation);
        // A recovery has a choice only among several survivors.
        if operation == Operation::Recover && self.dice.percent(70) {
            self.create_spread_table(Shape { regions: 2, replicas: self.nodes });
        } else if self.dice.percent(30) {
            self.create_spread_table(self.draw_shape());
        }
        if self.nodes > founders && self.dice.percent(15 * (self.nodes - founders)) {
            self.send_sql("ADMIN REBALANCE".to_string()).send_sql("WAIT FOR CLUSTER".to_string());
        }

        for (action, percent) in [(Deed::CreateView, 15), (Deed::CreateIndex, 10), (Deed::Wait, 70)] {
            if self.dice.percent(percent) {
                self.take(action);
            }
        }
        if kinds.contains(&StormKind::Corrupt) && self.dice.percent(25) {
            self.store_an_index();
        }
        kinds.iter().for_each(|kind| self.prepare_fault(*kind));
        self.start_backdrop();
        self.join_all();

        // Rows in memory need no disk, and a log that has them needs no snapshot.
        if self.dice.percent(90) {
            for table in self.table_names() {
                self.send_sql(format!("ADMIN FLUSH TABLE {table}"));
            }
        }
        self.draw_cast(operation, founders, bulk)
    }

    /// A node that joins is free for a repair.
    fn add_spares(&mut self, operation: Operation) {
        let spares = match operation {
            Operation::Rebuild => self.dice.pick(&[1, 1, 2, 3, 3, 4]),
            Operation::Move => self.dice.pick(&[1, 1, 2]),
            _ => self.dice.weighted(&[(0, 3), (1, 12), (2, 3), (3, 1), (4, 1)]),
        };
        for _ in 0..spares.min(NODES_MAX - self.nodes) {
            self.nodes += 1;
            self.inject(Fault::AddNode(Target::Node(self.nodes as u32)));
        }
        self.scenario.cluster.nodes = self.nodes as u32;
        self.sleep(3_000);
    }

    pub(super) fn draw_shape(&self) -> Shape {
        let (regions, replicas) = self.dice.weighted(&[((3, 1), 4), ((1, 2), 1), ((2, 3), 2), ((1, self.nodes), 3)]);
        Shape { regions, replicas: replicas.min(self.nodes) }
    }

    pub(super) fn table_names(&self) -> Vec<String> {
        let known = self.catalog.relations.iter().map(|relation| &relation.name);
        known.chain(&self.spread_tables).cloned().collect()
    }

    pub(super) fn draw_cast(&self, operation: Operation, founders: u64, bulk: Option<String>) -> Cast {
        let node = match operation {
            Operation::Move if self.nodes > founders && self.dice.percent(75) => {
                self.dice.range(founders + 1, self.nodes)
            }
            Operation::Move | Operation::Reshape => self.node(),
            _ => self.dice.range(1, founders),
        };
        let relation = self.dice.any(self.table_names()).unwrap_or_default();
        Cast { node, subject: bulk.clone().filter(|_| self.dice.percent(75)).unwrap_or(relation), founders, bulk }
    }

    /// Writes to each table and source. Each write has a new session.
    pub(super) fn write_everywhere(&mut self, cast: &Cast) -> &mut Walk {
        let tables = Vec::from_iter(self.catalog.relations.iter().filter(|table| table.is_writable()));
        let mut writes = Vec::from_iter(tables.into_iter().map(|table| self.certain_write(table)));
        writes.extend(self.spread_tables.iter().map(|table| self.spread_write(table)));
        if let Some(bulk) = &cast.bulk {
            writes.extend(vec![format!("INSERT INTO {bulk} {BULK_ROWS}"); self.dice.pick(&[0, 1, 2, 2])]);
        }
        for sql in writes {
            let observer = self.fresh_number() as usize;
            let write = self.by_observer(observer, Statement::new(sql));
            self.push(write);
        }
        self.produce_some();
        self
    }

    /// Returns the table's name.
    fn create_bulk(&mut self) -> String {
        self.settings.fix(BULK_OPTIONS);
        let table = self.name("b");
        self.send_sql(format!("CREATE TABLE {table} (k BIGINT, s STRING) WITH (replicas = {})", self.replicas()));
        for _ in 0..self.dice.pick(&[4, 6, 8]) {
            self.send_sql(format!("INSERT INTO {table} {BULK_ROWS}"));
        }
        if self.dice.percent(25) {
            self.send_sql(format!("CREATE MATERIALIZED VIEW {table}v WITH (regions = 1) AS SELECT k, s FROM {table}"));
        }
        table
    }

    pub(super) fn create_spread_table(&mut self, Shape { regions, replicas }: Shape) {
        let table = self.name("d");
        let options = format!("regions = {regions}, replicas = {replicas}");
        self.send_sql(format!("CREATE TABLE {table} (k INT PRIMARY KEY, n INT) WITH ({options})"));
        self.push(Statement::new(self.spread_write(&table)));
        self.spread_tables.push(table);
    }

    pub(super) fn spread_write(&self, table: &str) -> String {
        format!("INSERT INTO {table} SELECT value, {} FROM generate_series(1, 9)", self.dice.range(0, 999))
    }
}
