//! The table of overlaps: what a cluster does, and what meets it. Pure.
//!
//! | row | columns |
//! |---|---|
//! | An [`Operation`]: a statement, or work that the cluster starts by itself | Each fault |
//! | An activity that a hold keeps open | Each statement and each fault |
//! | An entry between its proposal and its apply | What a hunt can add to a stored run |
//!
//! The lists come from the engine's statements and from the kinds of `Fault`. No pair is left out.
//!
//! A sweep's `index.html`, and `coverage.overlaps` in its JSON, list the pairs that never really overlapped.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use engine::command_kind::CommandKind;

use super::Action;
use super::fault::storm::StormKind;
use super::fault::{Activity, Fault, words};
use super::period::as_text;
use super::position::one_of;
use crate::statement::{Kind, kind};

/// The start of the feature that names a cell.
pub(crate) const FAMILY: &str = "overlap:";

words! {
    /// Something that a cluster does. Steps start all but the last six, which are background work.
    Operation("an operation") {
        Insert = "insert",
        Update = "update",
        Delete = "delete",
        Truncate = "truncate",
        Read = "read",
        Flush = "flush",
        Compact = "compact",
        Pin = "pin",
        Move = "move",
        Transfer = "transfer",
        FlushViews = "flush views",
        Ingest = "ingest",
        Close = "close",
        Check = "check",
        Alter = "alter",
        Reshape = "reshape",
        DropTable = "drop table",
        CreateView = "create view",
        DropView = "drop view",
        Refill = "refill",
        CreateIndex = "create index",
        DropIndex = "drop index",
        Job = "job",
        Produce = "produce",
        ControlSource = "control source",
        DropSource = "drop source",
        CreateTable = "create table",
        Inspect = "inspect",
        User = "user",
        SetReplicas = "set replicas",
        Recover = "recover",
        CreateSink = "create sink",
        ControlSink = "control sink",
        DropSink = "drop sink",

        /// Batches of a view or an index.
        Fill = "fill",
        /// Messages of a sink.
        Ship = "ship",
        /// Meta replaces a replica.
        Rebuild = "rebuild",
        /// A damaged replica copies a peer's files.
        Repair = "repair",
        /// A leader sends a snapshot.
        CatchUp = "catch up",
        Scrub = "scrub",
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Row {
    Operation(Operation),
    Held(Activity),
    /// An entry between its proposal and its apply.
    Command(CommandKind),
}

/// The columns that need no knowledge of the catalog, so that a hunt can add them at any point of a stored run.
const ADDED_AT_POINTS: &[&str] =
    &["insert", "delete", "truncate", "flush", "compact", "crash", "power_loss", "pause", "isolate", "transfer_leader"];

/// The verb of each fault that disturbs a cluster.
static FAULTS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let mut verbs = Vec::new();
    for verb in StormKind::ALL.iter().map(|kind| kind.sample().verb()) {
        if !verbs.contains(&verb) {
            verbs.push(verb);
        }
    }
    verbs
});

impl Operation {
    /// A new kind of statement does not compile until it has an operation.
    pub(crate) fn of(kind: Kind) -> Operation {
        match kind {
            Kind::Insert => Operation::Insert,
            Kind::Update => Operation::Update,
            Kind::Delete => Operation::Delete,
            Kind::Truncate => Operation::Truncate,
            Kind::Query => Operation::Read,
            Kind::Explain | Kind::Show | Kind::Setting | Kind::AdminChecksum => Operation::Inspect,
            Kind::User => Operation::User,
            Kind::Flush => Operation::FlushViews,

            Kind::CreateTable => Operation::CreateTable,
            Kind::AlterTable | Kind::SplitTable => Operation::Alter,
            Kind::DropTable => Operation::DropTable,
            Kind::CreateView => Operation::CreateView,
            Kind::Refill => Operation::Refill,
            Kind::DropView => Operation::DropView,
            Kind::CreateIndex => Operation::CreateIndex,
            Kind::DropIndex => Operation::DropIndex,
            Kind::ControlJob | Kind::SetRateLimit => Operation::Job,
            Kind::AdminCheck | Kind::WaitForFill => Operation::Check,

            Kind::ControlSource | Kind::AlterSource | Kind::WaitForSource => Operation::ControlSource,
            Kind::DropSource => Operation::DropSource,
            Kind::CreateSink => Operation::CreateSink,
            Kind::ControlSink | Kind::WaitForSink => Operation::ControlSink,
            Kind::DropSink => Operation::DropSink,

            Kind::AdminFlush => Operation::Flush,
            Kind::AdminCompact => Operation::Compact,
            Kind::AdminPin => Operation::Pin,
            Kind::AdminMove => Operation::Move,
            Kind::AdminTransfer => Operation::Transfer,
            Kind::AdminClose => Operation::Close,
            Kind::AdminReshape | Kind::WaitForCluster => Operation::Reshape,
            Kind::SetReplicas => Operation::SetReplicas,
            Kind::AdminRecover => Operation::Recover,
        }
    }

    /// The operation that a step starts.
    pub(crate) fn of_step(action: &Action) -> Option<Operation> {
        match action {
            Action::Sql(statement) => kind(&statement.sql).map(Operation::of),
            Action::Load(load) => Some(if load.ingest.is_some() { Operation::Ingest } else { Operation::Insert }),
            Action::Produce(_) => Some(Operation::Produce),
            _ => None,
        }
    }

    /// Those that a step can start.
    pub(crate) fn of_steps() -> impl Iterator<Item = Operation> {
        Operation::ALL.iter().copied().take_while(|operation| *operation != Operation::Fill)
    }

    pub(crate) fn name(self) -> &'static str {
        Operation::WORDS[self as usize]
    }
}

/// The column of a fault. A statement that a rule or a branch sends counts as that statement.
pub(crate) fn column_of(fault: &Fault) -> &'static str {
    match fault {
        Fault::Sql(sql) => kind(sql).map_or(fault.verb(), |kind| Operation::of(kind).name()),
        _ => fault.verb(),
    }
}

/// The column that a step is.
pub(crate) fn intrusion_of(action: &Action) -> Option<&'static str> {
    match action {
        Action::Fault(fault) => Some(fault.verb()).filter(|verb| FAULTS.contains(verb)),
        _ => Operation::of_step(action).map(Operation::name),
    }
}

impl Row {
    pub(crate) fn name(self) -> String {
        match self {
            Row::Operation(operation) => format!("operation {operation}"),
            Row::Held(activity) => activity.to_string(),
            Row::Command(kind) => format!("{} entry", kind.name()),
        }
    }

    pub(crate) fn columns(self) -> impl Iterator<Item = &'static str> {
        let statements = Operation::of_steps().map(Operation::name);
        let all = statements.filter(move |_| !matches!(self, Row::Operation(_))).chain(FAULTS.iter().copied());
        all.filter(move |column| !matches!(self, Row::Command(_)) || ADDED_AT_POINTS.contains(column))
    }

    /// The feature of a run in which the column met this row.
    pub(crate) fn cell(self, column: &str) -> String {
        format!("{FAMILY}{} / {column}", self.name())
    }
}

/// All cells, row by row.
pub(crate) fn table() -> Vec<(Row, &'static str)> {
    let operations = Operation::ALL.iter().copied().map(Row::Operation);
    let rows =
        operations.chain(Activity::ALL.iter().copied().map(Row::Held)).chain(CommandKind::all().map(Row::Command));
    rows.flat_map(|row| row.columns().map(move |column| (row, column))).collect()
}
