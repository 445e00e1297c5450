//! The table of overlaps. A row is an activity that can be held, or a kind of command that is in flight. A column is
//! an intrusion: a kind of step that meets it. Pure.

use std::sync::LazyLock;

use engine::command_kind::CommandKind;

use super::fault::model::Fault;
use super::fault::{Activity, verb_names};
use super::model::Action;
use crate::statement::{Kind, kind};

/// The start of the feature that names a cell.
pub(crate) const FAMILY: &str = "overlap:";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Row {
    Held(Activity),
    /// An entry between its proposal and its apply.
    Command(CommandKind),
}

/// The intrusions that need no knowledge of the catalog, so that a hunt can add them at any point of a stored run.
const ADDED_AT_POINTS: &[&str] =
    &["crash", "power_loss", "pause", "isolate", "transfer_leader", "insert", "delete", "truncate", "flush", "compact"];

/// What an intrusion applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    Any,
    Table,
    Source,
}

/// A column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Intrusion {
    pub name: &'static str,
    /// Its statements.
    kinds: &'static [Kind],
    pub object: Object,
    /// Its answer is certain only if the catalog is.
    pub needs_catalog: bool,
}

const fn plain(name: &'static str, kinds: &'static [Kind], object: Object) -> Intrusion {
    Intrusion { name, kinds, object, needs_catalog: false }
}

const fn defining(name: &'static str, kinds: &'static [Kind], object: Object) -> Intrusion {
    Intrusion { name, kinds, object, needs_catalog: true }
}

/// The intrusions that are not faults.
pub(crate) const ACTIONS: &[Intrusion] = &[
    plain("insert", &[Kind::Insert], Object::Table),
    plain("update", &[Kind::Update], Object::Table),
    plain("delete", &[Kind::Delete], Object::Table),
    plain("truncate", &[Kind::Truncate], Object::Table),
    plain("read", &[Kind::Query], Object::Any),
    plain("flush", &[Kind::AdminFlush], Object::Any),
    plain("compact", &[Kind::AdminCompact], Object::Any),
    plain("pin", &[Kind::AdminPin], Object::Any),
    plain("move", &[Kind::AdminMove], Object::Any),
    plain("transfer", &[Kind::AdminTransfer], Object::Any),
    plain("flush views", &[Kind::Flush], Object::Any),
    defining("ingest", &[], Object::Table),
    defining("close", &[Kind::AdminClose], Object::Any),
    defining("check", &[Kind::AdminCheck, Kind::WaitForFill], Object::Any),
    defining("alter", &[Kind::AlterTable], Object::Table),
    defining("reshape", &[Kind::AdminReshape, Kind::SetReplicas, Kind::WaitForCluster], Object::Any),
    defining("drop table", &[Kind::DropTable], Object::Table),
    defining("create view", &[Kind::CreateView], Object::Any),
    defining("drop view", &[Kind::DropView], Object::Any),
    defining("refill", &[Kind::Refill], Object::Any),
    defining("create index", &[Kind::CreateIndex], Object::Any),
    defining("drop index", &[Kind::DropIndex], Object::Any),
    defining("job", &[Kind::ControlJob, Kind::SetRateLimit], Object::Any),
    defining("produce", &[], Object::Source),
    defining("control source", &[Kind::ControlSource, Kind::AlterSource, Kind::WaitForSource], Object::Source),
    defining("drop source", &[Kind::DropSource], Object::Source),
];

/// The verbs that end or prepare other faults, or that change the nodes which later steps name. Also those that
/// the generator cannot place at a hold. A test aims at every other verb.
const NO_INTRUSIONS: &[&str] = &[
    "add_node",
    "heal",
    "hold",
    "option",
    "remove_node",
    "restart",
    "resume",
    "corrupt",
    "crowd",
    "producers",
    "isolate_from_brokers",
];

/// The actions, and then the faults.
static INTRUSIONS: LazyLock<Vec<Intrusion>> = LazyLock::new(|| {
    let verbs = verb_names().into_iter().filter(|verb| !NO_INTRUSIONS.contains(verb));
    let faults = verbs.map(|verb| match verb {
        "broker" => defining(verb, &[], Object::Source),
        _ => plain(verb, &[], Object::Any),
    });
    ACTIONS.iter().copied().chain(faults).collect()
});

/// The column of a fault. A statement that a rule or a branch sends counts as that statement.
pub(crate) fn column_of(fault: &Fault) -> &'static str {
    match fault {
        Fault::Sql(sql) => column_of_statement(sql).unwrap_or(fault.verb()),
        _ => fault.verb(),
    }
}

fn column_of_statement(sql: &str) -> Option<&'static str> {
    let kind = kind(sql)?;
    ACTIONS.iter().find(|one| one.kinds.contains(&kind)).map(|one| one.name)
}

/// The name of the intrusion that a step is.
pub(crate) fn intrusion_of(action: &Action) -> Option<&'static str> {
    match action {
        Action::Sql(statement) => column_of_statement(&statement.sql),
        Action::Load(load) => Some(if load.ingest.is_some() { "ingest" } else { "insert" }),
        Action::Produce(_) => Some("produce"),
        Action::Fault(fault) => Some(fault.verb()).filter(|verb| !NO_INTRUSIONS.contains(verb)),
        _ => None,
    }
}

impl Activity {
    pub(crate) fn object(self) -> Object {
        match self {
            Activity::Fetch | Activity::Delivery => Object::Source,
            Activity::Write | Activity::Alter | Activity::Truncate => Object::Table,
            _ => Object::Any,
        }
    }

    /// Whether the pair is a cell: both apply to one object, and a correct engine has a predictable answer.
    pub(crate) fn admits(self, intrusion: &Intrusion) -> bool {
        let objects = [self.object(), intrusion.object];
        match self {
            _ if objects.contains(&Object::Table) && objects.contains(&Object::Source) => false,
            Activity::Create | Activity::Drop => !intrusion.needs_catalog,
            // A damaged replica needs all its peers.
            Activity::Repair => !["wipe", "lose_log_end", "close"].iter().any(|loss| intrusion.name.starts_with(loss)),
            _ => true,
        }
    }
}

impl Row {
    pub(crate) fn name(self) -> String {
        match self {
            Row::Held(activity) => activity.to_string(),
            Row::Command(kind) => format!("{} entry", kind.name()),
        }
    }

    pub(crate) fn columns(self) -> impl Iterator<Item = &'static str> {
        let admitted = INTRUSIONS.iter().filter(move |one| match self {
            Row::Held(activity) => activity.admits(one),
            Row::Command(_) => ADDED_AT_POINTS.contains(&one.name),
        });
        admitted.map(|one| one.name)
    }

    /// The feature of a run in which the intrusion met this row.
    pub(crate) fn cell(self, column: &str) -> String {
        format!("{FAMILY}{} / {column}", self.name())
    }
}

/// The feature of a run that proposes such a command.
pub(crate) fn proposed(kind: CommandKind) -> String {
    format!("command:{}", kind.name())
}

pub(crate) fn intrusion_named(column: &str) -> Option<Intrusion> {
    INTRUSIONS.iter().find(|one| one.name == column).copied()
}

/// All cells, row by row.
pub(crate) fn table() -> Vec<(Row, &'static str)> {
    let rows = Activity::ALL.iter().copied().map(Row::Held).chain(CommandKind::all().map(Row::Command));
    rows.flat_map(|row| row.columns().map(move |column| (row, column))).collect()
}
