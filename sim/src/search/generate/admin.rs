//! ADMIN statements, system tables, and restarts with other options.

use super::actions::{Deed, Feature};
use super::catalog::Relation;
use super::options::changes;
use super::script::{RACED, VIEW_FAILED};
use super::topics::{self, Topic};
use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::fault::Fault;
use crate::scenario::target::Target;

/// The deadline of a statement that needs one particular node.
pub(super) const NODE_WITHIN_MS: u64 = 15_000;

/// A request to one replica is not retried when its disk or its node fails.
pub(super) const REPLICA_FAILED: &[&str] = &["io", "storage_full", "damaged", "busy", "stopped"];

/// The walk does not know where the replicas are, so it may name a node that has none.
const ELSEWHERE: &[&str] = &["out_of_range"];

const SYSTEM_TABLES: &[&str] = &[
    "tables",
    "views",
    "indexes",
    "regions",
    "ssts",
    "pins",
    "fills",
    "fill_regions",
    "fill_positions",
    "jobs",
    "metrics",
    "users",
    "nodes",
];

impl Walk {
    /// A statement on the replicas of `relation`.
    pub(super) fn admin(&mut self, topic: &'static Topic, relation: &Relation, sql: String) -> Statement {
        self.aim(topic, &relation.name);
        let statement = Statement::new(sql).within(NODE_WITHIN_MS).or_if(relation.is_fragile, VIEW_FAILED);
        statement.or(REPLICA_FAILED).or_if(self.is_racing, RACED)
    }

    pub(super) fn flush(&mut self) -> bool {
        let Some(relation) = self.relation(|_| true) else { return false };
        self.flush_of(&relation);
        true
    }

    pub(super) fn flush_of(&mut self, relation: &Relation) {
        let statement = self.admin(&topics::FLUSH, relation, format!("ADMIN FLUSH TABLE {}", relation.name));
        self.send(statement);
    }

    /// Puts the parts of a history into different files, in runs that flush by hand.
    pub(super) fn maybe_flush(&mut self, table: &Relation) {
        if self.has_action(Deed::Flush) && self.adds(35) {
            self.flush_of(table);
        }
    }

    pub(super) fn compact(&mut self) -> bool {
        let Some(relation) = self.relation(|_| true) else { return false };
        if self.dice.percent(60) {
            self.flush_of(&relation);
        }
        let sql = format!("ADMIN COMPACT TABLE {}{}", relation.name, self.dice.pick(&["", "", " STRICT WINDOW"]));
        let statement = self.admin(&topics::COMPACTION, &relation, sql);
        self.send(statement);
        true
    }

    pub(super) fn pin(&mut self) -> bool {
        let Some(table) = self.relation(|table| !table.is_view()) else { return false };
        let (verb, pin) = (self.dice.pick(&["PIN", "PIN", "UNPIN"]), self.dice.pick(&["p", "p", "q"]));
        self.aim(&topics::PIN, &table.name);
        self.send(Statement::new(format!("ADMIN {verb} TABLE {} AS {pin}", table.name)));
        true
    }

    fn region(&self, relation: &Relation) -> u64 {
        self.dice.range(0, relation.regions - 1)
    }

    pub(super) fn transfer(&mut self) -> bool {
        let Some(relation) = self.relation(|relation| relation.replicas > 1) else { return false };
        let (name, region, node) = (&relation.name, self.region(&relation), self.node());
        let sql = format!("ADMIN TRANSFER LEADER OF TABLE {name} REGION {region} TO NODE {node}");
        // A replica that is leaving loses its vote before the catalog drops it.
        let statement = self.admin(&topics::TRANSFER, &relation, sql).or(ELSEWHERE).or(&["mismatch"]);
        self.send(statement);
        true
    }

    pub(super) fn move_replica(&mut self) -> bool {
        let Some(relation) = self.relation(|relation| relation.replicas < self.nodes) else { return false };
        self.move_replica_of(&relation);
        true
    }

    /// Tries a move from each node to the next one in a ring. The walk does not know where the replicas are, but some node has one
    /// and its successor has none. A node gives before it gets, so most of the other attempts are refused.
    pub(super) fn move_replica_of(&mut self, relation: &Relation) {
        let (name, region) = (&relation.name, self.region(relation));
        let ring: Vec<u64> = self.dice.shuffled((1..=self.nodes).collect());
        self.aim(&topics::MOVE, name);
        for (to, from) in ring.iter().zip(ring.iter().cycle().skip(1)) {
            let sql = format!("ADMIN MOVE REPLICA OF TABLE {name} REGION {region} FROM NODE {from} TO NODE {to}");
            // Meta aborts a move with `request` when the new replica makes no progress.
            let statement = Statement::new(sql).or(ELSEWHERE).or(&["request"]);
            self.send_procedure(statement.or_if(relation.is_fragile, VIEW_FAILED).or_if(self.is_racing, RACED));
        }
    }

    /// Closes the replicas of one node and opens them again. A region that keeps its majority is written meanwhile.
    pub(super) fn close_replica(&mut self) -> bool {
        // The node must come back to open them.
        let relation = self.relation(|relation| !relation.is_fragile).filter(|_| !self.faults.destroy_data());
        let Some(relation) = relation.filter(|_| self.outages.is_empty()) else { return false };
        let region = if self.dice.percent(50) { format!(" REGION {}", self.region(&relation)) } else { String::new() };
        let replicas = format!("REPLICA OF TABLE {}{region} ON NODE {}", relation.name, self.node());
        self.join_all();
        let sql = format!("ADMIN CLOSE {replicas}{}", self.dice.pick(&["", " WITH FLUSH"]));
        let close = self.admin(&topics::CLOSE, &relation, sql).or(ELSEWHERE);
        self.push(close);
        if relation.is_writable() {
            let write = Statement::new(self.certain_write(&relation)).within(self.dice.pick(&[500, NODE_WITHIN_MS]));
            self.send_write(&relation.name, write);
        }
        self.sleep(self.dice.spread(10, 3_000));
        let open = Statement::new(format!("ADMIN OPEN {replicas}")).or(ELSEWHERE);
        if self.faults.are_injected() {
            // A failed disk operation fails the statement. The faults that last end within three seconds.
            for ms in [100, 500, 3_000] {
                self.push(open.clone().or(REPLICA_FAILED));
                self.sleep(ms);
            }
        }
        self.push(open);
        true
    }

    /// A statement that reports on the cluster.
    pub(super) fn inspect(&mut self) -> bool {
        let Some(relation) = self.relation(|_| true) else { return false };
        let name = &relation.name;
        let sql = match self.dice.range(0, 8) {
            0 => self.dice.pick(&["SHOW TABLES", "SHOW USERS"]).to_string(),
            8 => format!("{} {name}", self.dice.pick(&["DESCRIBE", "SHOW CREATE TABLE"])),
            1 | 2 => "SHOW JOBS".to_string(),
            3 => format!("ADMIN CHECKSUM TABLE {name}"),
            4 => format!("EXPLAIN SELECT * FROM {name} WHERE {}", self.lookup(&relation)),
            _ => format!("SELECT * FROM sys.{}", self.dice.pick(SYSTEM_TABLES)),
        };
        let statement = self.admin(&topics::INSPECT, &relation, sql);
        let statement = self.reading(name, statement);
        self.send(statement);
        true
    }

    /// Gives nodes the run's second set of options at their next start, once.
    pub(super) fn change_options(&mut self) -> bool {
        let changed = changes(&self.settings.first, &self.settings.second);
        if changed.is_empty() || self.has(Feature::ChangedOption) {
            return false;
        }
        for name in changed.keys() {
            self.note("restart with", name);
        }
        self.inject(Fault::Option(changed.into_iter().collect()));
        true
    }

    /// Restarts nodes with the run's second set of options.
    pub(super) fn restart_with_other_options(&mut self) -> bool {
        if !self.change_options() {
            return false;
        }
        let is_whole = self.settings.change_timing() || self.dice.percent(50);
        self.inject(Fault::Restart(if is_whole { Target::EveryNode } else { self.target() }));
        true
    }
}
