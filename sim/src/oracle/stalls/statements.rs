//! The statements that wait for an answer. Pure.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use engine::types::{NodeId, ProcedureId, RegionId};

use crate::statement::{Kind, facts, kind_by_verb, parse_sink};

/// What a client has sent.
pub(crate) enum Sent {
    Sql(String),
    /// Rows for the table of this name.
    Rows(String),
    /// A probe's request to the leader of a region, with the name of its table.
    Probe(RegionId, String),
    /// A request for the catalog, which goes to one node after another.
    Catalog,
}

/// The client keeps this while it waits. A statement that its client has dropped is owed no answer.
pub(crate) struct Waiting(Arc<u64>);

pub(super) struct Statement {
    pub client: String,
    pub what: Sent,
    pub sent: Duration,
    /// The host of the client.
    pub host: NodeId,
    /// The node that runs it. None: the client has a frontend of its own.
    pub gateway: Option<NodeId>,
    /// The procedures that were open when it was sent.
    pub earlier: Vec<ProcedureId>,
    /// When a port last refused its client because other clients held all connections.
    pub crowded_out: Option<Duration>,
    /// Most statements end before anything asks for it.
    class: OnceLock<Class>,
    waiting: Weak<u64>,
}

/// What the answer to a statement depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// The regions of these tables.
    Rows { tables: Vec<String>, is_write: bool },
    /// All views and indexes, for FLUSH or WAIT FOR. A wait for a source or a sink also needs the topics.
    Wait { needs_topics: bool },
    /// Meta, and every node on the way to it.
    Catalog,
    /// A procedure of meta. Only a new table never waits for the lease of a node.
    Definition { is_new_table: bool },
    /// The model knows no bound, for instance for ADMIN or for a read of `sys`.
    Unbounded,
}

#[derive(Default)]
pub(super) struct Statements {
    open: BTreeMap<u64, Statement>,
    begun: u64,
    /// By host and gateway: when the last statement was sent that succeeded.
    answered: BTreeMap<(NodeId, NodeId), Duration>,
    /// The open `ADMIN CHECK` statements, and when the last one failed.
    checks: Vec<Weak<u64>>,
    failed_check: Option<Duration>,
}

impl Waiting {
    pub(super) fn number(&self) -> u64 {
        *self.0
    }
}

impl Statement {
    pub(crate) fn new(client: &str, what: Sent, sent: Duration, host: NodeId, gateway: Option<NodeId>) -> Statement {
        let (client, class, waiting) = (client.to_string(), OnceLock::new(), Weak::new());
        Statement { client, what, sent, host, gateway, earlier: Vec::new(), crowded_out: None, class, waiting }
    }

    /// Whether its success shows that the stall of `failed`, which is of the same class, is over.
    pub(crate) fn repeats(&self, failed: &Statement) -> bool {
        match (&self.what, &failed.what) {
            (Sent::Probe(region, _), Sent::Probe(other, _)) => region == other,
            _ => true,
        }
    }

    pub(crate) fn class(&self) -> &Class {
        self.class.get_or_init(|| match &self.what {
            Sent::Rows(table) => Class::Rows { tables: vec![table.clone()], is_write: true },
            Sent::Probe(_, table) => Class::Rows { tables: vec![table.clone()], is_write: false },
            Sent::Catalog => Class::Catalog,
            Sent::Sql(sql) => class_of(sql),
        })
    }

    /// The name in a `WAIT FOR SINK`.
    pub(crate) fn awaited_sink(&self) -> Option<String> {
        let (Sent::Sql(sql), Class::Wait { .. }) = (&self.what, self.class()) else { return None };
        parse_sink(sql).map(|statement| statement.name)
    }

    fn is_check(&self) -> bool {
        let Sent::Sql(sql) = &self.what else { return false };
        let may_be_admin = kind_by_verb(sql).is_none();
        may_be_admin && facts(sql).is_some_and(|facts| facts.kind == Kind::AdminCheck)
    }
}

impl Statements {
    pub(crate) fn begin(&mut self, mut statement: Statement) -> Waiting {
        self.begun += 1;
        let waiting = Waiting(Arc::new(self.begun));
        statement.waiting = Arc::downgrade(&waiting.0);
        if statement.is_check() {
            self.checks.push(statement.waiting.clone());
        }
        self.open.insert(self.begun, statement);
        waiting
    }

    pub(crate) fn end(&mut self, number: u64, now: Duration, has_succeeded: bool) -> Option<Statement> {
        let statement = self.open.remove(&number)?;
        if let Some(gateway) = statement.gateway.filter(|_| has_succeeded) {
            self.answered.insert((statement.host, gateway), statement.sent);
        }
        let was_check = self.checks.extract_if(.., |check| check.ptr_eq(&statement.waiting)).count() > 0;
        if was_check && !has_succeeded {
            self.failed_check = Some(now);
        }
        Some(statement)
    }

    pub(crate) fn crowd_out(&mut self, number: u64, now: Duration) {
        if let Some(statement) = self.open.get_mut(&number) {
            statement.crowded_out = Some(now);
        }
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Statement> {
        self.open.get(&number)
    }

    /// The statements that were sent before `time`, and that their clients still wait for.
    pub(crate) fn awaited_since(&self, time: Duration) -> impl Iterator<Item = u64> {
        let old = self.open.iter().filter(move |(_, one)| one.sent < time && one.waiting.strong_count() > 0);
        old.map(|(number, _)| *number)
    }

    pub(crate) fn last_answered(&self, host: NodeId, gateway: NodeId) -> Duration {
        self.answered.get(&(host, gateway)).copied().unwrap_or_default()
    }

    /// Whether an `ADMIN CHECK` may keep views where they are. One that has failed may do so for its `lease`.
    pub(crate) fn may_freeze_views(&self, now: Duration, lease: Duration) -> bool {
        self.checks.iter().any(|check| check.strong_count() > 0) || self.failed_check.is_some_and(|at| now < at + lease)
    }
}

fn class_of(sql: &str) -> Class {
    let Some(facts) = facts(sql).filter(|facts| !facts.reads_cluster()) else { return Class::Unbounded };
    match facts.kind {
        Kind::Query | Kind::Insert | Kind::Update | Kind::Delete => Class::Rows {
            is_write: facts.kind.is_write(),
            tables: facts.reads.into_iter().chain(facts.writes).collect(),
        },
        Kind::Flush | Kind::WaitForFill => Class::Wait { needs_topics: false },
        Kind::WaitForSource | Kind::WaitForSink => Class::Wait { needs_topics: true },
        // It also waits for a fill. That and its procedure have their own bounds.
        Kind::AlterTable if facts.adds_unique => Class::Unbounded,
        // These also wait for a broker.
        Kind::CreateSink | Kind::DropSink | Kind::AlterSource => Class::Unbounded,
        kind if kind.is_definition() || matches!(kind, Kind::Truncate | Kind::ControlJob) => {
            Class::Definition { is_new_table: kind == Kind::CreateTable }
        }
        _ => Class::Unbounded,
    }
}
