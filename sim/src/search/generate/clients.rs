//! Who sends a statement and how: named clients, their frontends, deadlines, background statements and workloads.

use super::catalog::{Column, Relation, Role};
use super::dice::Dice;
use super::options::Settings;
use super::script::{FORGOTTEN, NODE_FAILED, RACED};
use super::topics;
use super::values::Term;
use super::walk::Walk;
use crate::scenario::build::millis;
use crate::scenario::clients::Client;
use crate::scenario::target::Target;
use crate::scenario::{Mix, Statement, WorkloadKind};

/// The client whose reads may be stale.
const STALE: &str = "stale";

#[derive(Debug)]
pub(super) struct Clients {
    /// The clients are `c1`, `c2`, .. beside the default one, which changes the catalog.
    pub count: u64,
    /// Each client has its own frontend and route cache.
    pub have_frontends: bool,
    /// Client `cN` is on the side of node N in a partition.
    are_beside_nodes: bool,
    /// A client opens a new session after this many statements.
    session_statements: Option<u64>,
    impatient_percent: u64,
    background_percent: u64,
    at_node_percent: u64,
    stale_percent: u64,
    /// How old the rows of a stale read may be.
    pub staleness_ms: u64,
    has_stale_client: bool,
    /// The percentage of reads and writes that use the PostgreSQL port. 0: the run has no users.
    pub postgres_percent: u64,
}

impl Clients {
    pub(super) fn draw(dice: &Dice, nodes: u64, settings: &Settings) -> Clients {
        let are_beside_nodes = dice.percent(50);
        let least = if settings.forget_writes() { 3 } else { 1 };
        Clients {
            count: if are_beside_nodes { nodes.max(least) } else { dice.range(least, least + 3) },
            have_frontends: are_beside_nodes || dice.percent(40),
            are_beside_nodes,
            session_statements: (settings.forget_writes() && dice.percent(50)).then(|| dice.range(2, 5)),
            impatient_percent: dice.pick(&[0, 0, 15, 50]),
            background_percent: dice.pick(&[0, 10, 30, 70]),
            at_node_percent: dice.pick(&[0, 0, 0, 0, 30]),
            stale_percent: dice.pick(&[0, 0, 0, 50]),
            staleness_ms: dice.pick(&[1, 30, 200, 700, 2_000, 5_000]),
            has_stale_client: false,
            postgres_percent: dice.pick(&[0, 0, 0, 0, 0, 25, 70]),
        }
    }
}

impl Walk {
    /// Sends a statement whose outcome the later steps do not depend on.
    pub(super) fn send(&mut self, mut statement: Statement) {
        if statement.client.is_none() {
            let client = self.dice.range(1, self.clients.count);
            statement = self.by_client(client, statement);
        }
        if statement.within.is_none() && self.adds(self.clients.impatient_percent) {
            statement = statement.within(self.deadline_ms());
            self.note("client", "short deadline");
        }
        if self.adds(self.clients.background_percent) {
            statement.start = Some(self.name("s"));
            self.note("client", "background");
        }
        let statement = statement.or_if(self.is_racing, RACED);
        self.push(statement);
    }

    /// Sends an INSERT, UPDATE or DELETE.
    pub(super) fn send_write(&mut self, table: &str, statement: Statement) {
        let topic = match self.dice.range(0, 5) {
            0 if self.settings.least("memtable_rows") < 50 => &topics::FLUSH,
            1 if self.settings.least("memtable_rows") < 50 => &topics::COMPACTION,
            2 if !self.catalog.readers(table).is_empty() => &topics::LIVE_VIEW,
            _ => &topics::WRITE,
        };
        self.aim(topic, table);
        let statement = self.maybe_at_node(statement.or_if(self.settings.forget_writes(), FORGOTTEN));
        self.send(statement);
    }

    pub(super) fn send_query(&mut self, relation: &Relation, statement: Statement) {
        if !self.dice.percent(self.clients.stale_percent) {
            self.aim(&topics::READ, &relation.name);
            let statement = self.maybe_at_node(statement);
            return self.send(statement);
        }
        self.send_stale(relation, statement);
    }

    /// Sends a query that any replica may answer.
    pub(super) fn send_stale(&mut self, relation: &Relation, statement: Statement) {
        let client = Some(STALE.to_string());
        if !self.clients.has_stale_client {
            self.clients.has_stale_client = true;
            let sql = format!("SET read_staleness = '{}ms'", self.clients.staleness_ms);
            self.push(Statement { client: client.clone(), ..Statement::new(sql) });
            self.note("client", "stale reads");
        }
        self.aim(&topics::STALE_READ, &relation.name);
        self.send(Statement { client, ..statement }.or_if(relation.is_view(), &["view_not_ready"]));
    }

    /// Sends a statement that meta runs as a procedure, and that changes no definition.
    pub(super) fn send_procedure(&mut self, statement: Statement) {
        // Its result must not push out that of a statement which has to succeed.
        if self.settings.forget_results() { self.push(statement) } else { self.send(statement) }
    }

    pub(super) fn by_client(&mut self, client: u64, statement: Statement) -> Statement {
        if self.clients.have_frontends {
            let beside = self.clients.are_beside_nodes.then(|| Target::Node(((client - 1) % self.nodes + 1) as u32));
            let settings = Client { beside, session_statements: self.clients.session_statements, ..Client::default() };
            self.scenario.cluster.clients.insert(format!("c{client}"), settings);
        }
        Statement { client: Some(format!("c{client}")), ..statement }
    }

    /// An observer has a frontend of its own and seldom reads, so its routes are old.
    pub(super) fn by_observer(&mut self, observer: usize, statement: Statement) -> Statement {
        self.scenario.cluster.clients.insert(format!("o{observer}"), Client::default());
        Statement { client: Some(format!("o{observer}")), ..statement }
    }

    fn maybe_at_node(&mut self, statement: Statement) -> Statement {
        if !self.is_terse && self.draws_postgres(&statement) {
            return self.by_postgres(statement);
        }
        if !self.adds(self.clients.at_node_percent) {
            return statement;
        }
        self.note("client", "frontend of a node");
        // The node may get the statement after the client has given up, and so after later changes of the catalog.
        Statement { node: Some(self.target()), ..statement }.within(self.deadline_ms().max(500)).or(NODE_FAILED)
    }

    /// A deadline that ends within a request, within its first retries, or within an election.
    pub(super) fn deadline_ms(&self) -> u64 {
        let timeout = self.settings.most("rpc_timeout_ms");
        match self.dice.range(0, 3) {
            0 => self.dice.range(1, 20),
            1 => self.dice.range(20, timeout),
            _ => self.dice.range(timeout, timeout + self.settings.most("election_max_ms")),
        }
    }

    /// In some runs, adds clients that keep writing while the steps wait for a fault to end.
    pub(super) fn add_workload(&mut self) {
        // A workload fails when the outcome of one of its statements is unknown.
        if self.settings.forget_writes() || !self.dice.percent(25) {
            return;
        }
        let column = |id, name: &str, of, role| {
            let term = Term::computed(name.to_string(), of, false);
            Column { id, term, role, is_nullable: role == Role::Field, default: None }
        };
        let columns = vec![column(1, "k", "BIGINT", Role::Key), column(2, "n", "INT", Role::Field)];
        let (name, regions, replicas) = (self.name("w"), self.dice.range(1, 2), self.replicas());
        let options = format!("regions = {regions}, replicas = {replicas}");
        self.push(Statement::new(format!("CREATE TABLE {name} (k BIGINT PRIMARY KEY, n INT) WITH ({options})")));
        let kind = self.dice.pick(&["mutate", "mutate", "increment", "contenders", "contenders"]);
        let workload = match kind {
            "mutate" => {
                let mix = Mix { insert: 4, update: 2, delete: 2, read: 2 };
                Some(WorkloadKind::Mutate { table: name.clone(), mix, staleness: None })
            }
            "increment" => {
                self.push(Statement::new(format!("INSERT INTO {name} VALUES (1, 0), (2, 0)")));
                Some(WorkloadKind::Increment { table: name.clone(), column: "n".to_string(), rows: 1 })
            }
            _ => None,
        };
        if let Some(workload) = workload {
            let dice = &self.dice;
            self.scenario.add_workload(workload, dice.range(1, 3), dice.range(12, 28), millis(dice.spread(5, 800)));
        } else {
            self.add_contenders(&name);
        }
        self.note("workload", kind);
        let table = Relation { name, columns, regions, replicas, ..Relation::default() };
        self.catalog.put(Relation { is_frozen: true, has_workload: true, ..table });
    }
}
