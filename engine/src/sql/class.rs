//! What a port must know about a statement before it runs it.

use super::{JobVerb, Recovery, SinkStatement, SinkVerb, Statement};
use crate::access::{Role, UserChange};
use crate::catalog::ClusterChange;

/// The name, the required role and the effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Class {
    /// Its leading words, as in PostgreSQL's command tags.
    pub name: &'static str,
    /// The least role that may run it.
    pub role: Role,
    /// What it does.
    pub effect: Effect,
}

/// What a statement does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It returns rows and changes nothing.
    Reads,
    /// It returns no rows and changes nothing outside its session.
    Waits,
    /// It writes rows.
    Writes,
    /// It changes the catalog or the state of replicas.
    Defines,
    /// It returns rows, and may have to undo a pause before it ends. So it must not be dropped halfway.
    Checks,
}

impl Class {
    /// Whether the statement returns rows.
    pub fn has_rows(self) -> bool {
        matches!(self.effect, Effect::Reads | Effect::Checks)
    }

    /// Whether the statement changes something that outlasts its session.
    pub fn changes_data(self) -> bool {
        matches!(self.effect, Effect::Writes | Effect::Defines)
    }
}

impl SinkStatement {
    fn class(&self) -> Class {
        let name = match self.verb {
            SinkVerb::Wait { .. } => return Class { name: "WAIT", role: Role::ReadOnly, effect: Effect::Waits },
            SinkVerb::Create(_) => "CREATE SINK",
            SinkVerb::Alter { .. } => "ALTER SINK",
            SinkVerb::Drop { .. } => "DROP SINK",
            SinkVerb::Pause => "PAUSE SINK",
            SinkVerb::Resume => "RESUME SINK",
            SinkVerb::Refill { .. } => "REFILL SINK",
        };
        // A sink uses the node's credentials for its broker.
        Class { name, role: Role::Admin, effect: Effect::Defines }
    }
}

impl Statement {
    /// The statement's class.
    pub fn class(&self) -> Class {
        use {Effect::*, Role::*};
        let (name, role, effect) = match self {
            Statement::Sink(statement) => return statement.class(),
            Statement::Query(_) => ("SELECT", ReadOnly, Reads),
            Statement::Explain(_) => ("EXPLAIN", ReadOnly, Reads),
            Statement::Describe { .. } => ("DESCRIBE", ReadOnly, Reads),
            Statement::ShowTables | Statement::ShowJobs | Statement::ShowUsers | Statement::ShowCreate { .. } => {
                ("SHOW", ReadOnly, Reads)
            }
            Statement::Set(_) => ("SET", ReadOnly, Waits),
            Statement::WaitFor { .. } => ("WAIT", ReadOnly, Waits),
            Statement::Flush { .. } => ("FLUSH", ReadOnly, Waits),
            Statement::Insert(_) => ("INSERT", ReadWrite, Writes),
            Statement::Change(change) if change.set.is_some() => ("UPDATE", ReadWrite, Writes),
            Statement::Change(_) => ("DELETE", ReadWrite, Writes),
            // A source uses the node's credentials for its broker.
            Statement::CreateTable(table) if table.source.is_some() => ("CREATE SOURCE", Admin, Defines),
            Statement::ControlSource { .. } => ("ALTER SOURCE", Admin, Defines),
            Statement::DropSource { .. } => ("DROP SOURCE", Admin, Defines),
            Statement::CreateTable(_) => ("CREATE TABLE", ReadWrite, Defines),
            Statement::AlterTable(_) | Statement::SplitTable { .. } => ("ALTER TABLE", ReadWrite, Defines),
            Statement::TruncateTable { .. } => ("TRUNCATE TABLE", ReadWrite, Defines),
            Statement::DropTable { .. } => ("DROP TABLE", ReadWrite, Defines),
            Statement::CreateView(_) | Statement::ReplaceView(_) => ("CREATE MATERIALIZED VIEW", ReadWrite, Defines),
            Statement::RefillView { .. } | Statement::RepartitionView { .. } | Statement::RefillConcurrently { .. } => {
                ("REFILL MATERIALIZED VIEW", ReadWrite, Defines)
            }
            Statement::DropView { .. } => ("DROP MATERIALIZED VIEW", ReadWrite, Defines),
            Statement::CreateIndex { .. } => ("CREATE INDEX", ReadWrite, Defines),
            Statement::DropIndex { .. } => ("DROP INDEX", ReadWrite, Defines),
            Statement::Job { verb: JobVerb::Pause, .. } => ("PAUSE JOB", ReadWrite, Defines),
            Statement::Job { verb: JobVerb::Resume, .. } => ("RESUME JOB", ReadWrite, Defines),
            Statement::Job { verb: JobVerb::Cancel, .. } => ("CANCEL JOB", ReadWrite, Defines),
            Statement::Job { verb: JobVerb::RateLimit(_), .. } => ("ALTER JOB", ReadWrite, Defines),
            Statement::CheckView { .. }
            | Statement::CheckIndex { .. }
            | Statement::Checksum { .. }
            | Statement::Recover(Recovery { accepts_loss: false, .. }) => ("ADMIN", Admin, Checks),
            Statement::ChangeCluster(ClusterChange::SetReplicas { is_view, .. }) => {
                (if *is_view { "ALTER MATERIALIZED VIEW" } else { "ALTER TABLE" }, ReadWrite, Defines)
            }
            Statement::Admin { .. }
            | Statement::ChangeCluster(_)
            | Statement::Recover(_)
            | Statement::MoveReplica { .. } => ("ADMIN", Admin, Defines),
            Statement::User { change: UserChange::Create { .. }, .. } => ("CREATE USER", Admin, Defines),
            Statement::User { change: UserChange::Alter { .. }, .. } => ("ALTER USER", Admin, Defines),
            Statement::User { change: UserChange::Drop { .. }, .. } => ("DROP USER", Admin, Defines),
        };
        Class { name, role, effect }
    }
}
