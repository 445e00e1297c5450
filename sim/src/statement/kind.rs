//! The kinds of statements. A new statement of the engine does not compile until it has one.

use engine::catalog::ClusterChange;
use engine::sql::{AdminVerb, JobVerb, SinkVerb, Statement, WaitFor};
use engine::types::SourceControl;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Query,
    /// EXPLAIN or DESCRIBE.
    Explain,
    Show,
    Setting,
    Insert,
    Update,
    Delete,
    Truncate,
    /// Of a table or a source.
    CreateTable,
    CreateView,
    CreateIndex,
    CreateSink,
    DropTable,
    DropSink,
    DropSource,
    DropView,
    DropIndex,
    AlterTable,
    SplitTable,
    AlterSource,
    SetReplicas,
    SetRateLimit,
    User,
    /// REFILL in any form, or CREATE OR REPLACE.
    Refill,
    /// PAUSE, RESUME or CANCEL.
    ControlJob,
    /// PAUSE or RESUME.
    ControlSource,
    /// PAUSE or RESUME.
    ControlSink,
    WaitForSink,
    WaitForFill,
    WaitForSource,
    WaitForCluster,
    Flush,
    AdminCheck,
    AdminChecksum,
    AdminFlush,
    AdminCompact,
    /// PIN or UNPIN.
    AdminPin,
    AdminTransfer,
    /// CLOSE or OPEN.
    AdminClose,
    AdminMove,
    AdminRecover,
    /// REMOVE NODE, KEEP NODE or REBALANCE.
    AdminReshape,
}

use Kind::*;

impl Kind {
    pub(crate) fn of(statement: &Statement) -> Kind {
        match statement {
            Statement::Query(_) => Query,
            Statement::Explain(_) | Statement::Describe { .. } => Explain,
            Statement::ShowTables | Statement::ShowJobs | Statement::ShowUsers | Statement::ShowCreate { .. } => Show,
            Statement::Set(_) => Setting,
            Statement::Insert(_) => Insert,
            Statement::Change(change) if change.set.is_some() => Update,
            Statement::Change(_) => Delete,
            Statement::TruncateTable { .. } => Truncate,
            Statement::CreateTable(_) => CreateTable,
            Statement::CreateView(_) => CreateView,
            Statement::CreateIndex { .. } => CreateIndex,
            Statement::DropTable { .. } => DropTable,
            Statement::DropSource { .. } => DropSource,
            Statement::DropView { .. } => DropView,
            Statement::DropIndex { .. } => DropIndex,
            Statement::AlterTable(_) => AlterTable,
            Statement::SplitTable { .. } => SplitTable,
            Statement::User { .. } => User,
            Statement::RefillView { .. }
            | Statement::RepartitionView { .. }
            | Statement::RefillConcurrently { .. }
            | Statement::ReplaceView(_) => Refill,
            Statement::Sink(statement) => match statement.verb {
                SinkVerb::Create(_) => CreateSink,
                SinkVerb::Drop { .. } => DropSink,
                SinkVerb::Refill { .. } => Refill,
                SinkVerb::Wait { .. } => WaitForSink,
                SinkVerb::Alter { .. } | SinkVerb::Pause | SinkVerb::Resume => ControlSink,
            },
            Statement::Job { verb: JobVerb::RateLimit(_), .. } => SetRateLimit,
            Statement::Job { .. } => ControlJob,
            Statement::ControlSource { control: SourceControl::Pause | SourceControl::Resume, .. } => ControlSource,
            Statement::ControlSource { .. } => AlterSource,
            Statement::WaitFor { what: WaitFor::View(_) | WaitFor::Index { .. } | WaitFor::Table(_), .. } => {
                WaitForFill
            }
            Statement::WaitFor { what: WaitFor::Source(_), .. } => WaitForSource,
            Statement::WaitFor { what: WaitFor::Cluster, .. } => WaitForCluster,
            Statement::Flush { .. } => Flush,
            Statement::CheckView { .. } | Statement::CheckIndex { .. } => AdminCheck,
            Statement::Checksum { .. } => AdminChecksum,
            Statement::Admin { verb, .. } => match verb {
                AdminVerb::Flush => AdminFlush,
                AdminVerb::Compact { .. } => AdminCompact,
                AdminVerb::Pin { .. } | AdminVerb::Unpin { .. } => AdminPin,
                AdminVerb::Transfer { .. } => AdminTransfer,
                AdminVerb::Close { .. } | AdminVerb::Open { .. } => AdminClose,
            },
            Statement::MoveReplica { .. } => AdminMove,
            Statement::ChangeCluster(ClusterChange::SetReplicas { .. }) => SetReplicas,
            Statement::Recover(_) => AdminRecover,
            Statement::ChangeCluster(_) => AdminReshape,
        }
    }

    pub(crate) fn is_write(self) -> bool {
        matches!(self, Insert | Update | Delete)
    }

    pub(crate) fn is_wait(self) -> bool {
        matches!(self, WaitForFill | WaitForSource | WaitForSink | WaitForCluster)
    }

    /// Whether it can return only when a fill has ended.
    pub(crate) fn waits_for_fills(self) -> bool {
        matches!(self, WaitForFill | WaitForSink | Flush)
    }

    pub(crate) fn is_create(self) -> bool {
        matches!(self, CreateTable | CreateView | CreateIndex | CreateSink)
    }

    /// CREATE, DROP or ALTER.
    pub(crate) fn is_definition(self) -> bool {
        let is_drop = matches!(self, DropTable | DropSource | DropView | DropIndex | DropSink);
        self.is_create()
            || is_drop
            || matches!(self, AlterTable | SplitTable | AlterSource | SetReplicas | SetRateLimit | User)
    }

    /// The engine compares two things of its own.
    pub(crate) fn is_check(self) -> bool {
        matches!(self, AdminCheck | AdminChecksum)
    }

    pub(crate) fn is_admin(self) -> bool {
        let is_placement = matches!(self, AdminTransfer | AdminMove | AdminRecover | AdminReshape);
        self.is_check() || is_placement || matches!(self, AdminFlush | AdminCompact | AdminPin | AdminClose)
    }
}
