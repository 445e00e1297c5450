//! The table of overlaps. A row is an activity that can be held, and a column is an intrusion: a kind of step that
//! meets it. Pure.

use super::Action;
use super::fault::{Activity, verb_names};

/// The start of the feature that names a cell.
pub(crate) const FAMILY: &str = "overlap:";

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
    /// The first words of its statements.
    starts: &'static [&'static str],
    pub object: Object,
    /// Its answer is certain only if the catalog is.
    pub needs_catalog: bool,
}

const fn plain(name: &'static str, starts: &'static [&'static str], object: Object) -> Intrusion {
    Intrusion { name, starts, object, needs_catalog: false }
}

const fn defining(name: &'static str, starts: &'static [&'static str], object: Object) -> Intrusion {
    Intrusion { name, starts, object, needs_catalog: true }
}

/// The intrusions that are not faults.
pub(crate) const ACTIONS: &[Intrusion] = &[
    plain("insert", &["INSERT"], Object::Table),
    plain("update", &["UPDATE"], Object::Table),
    plain("delete", &["DELETE"], Object::Table),
    plain("truncate", &["TRUNCATE"], Object::Table),
    plain("read", &["SELECT", "WITH"], Object::Any),
    plain("flush", &["ADMIN FLUSH"], Object::Any),
    plain("compact", &["ADMIN COMPACT"], Object::Any),
    plain("pin", &["ADMIN PIN", "ADMIN UNPIN"], Object::Any),
    plain("move", &["ADMIN MOVE"], Object::Any),
    plain("transfer", &["ADMIN TRANSFER"], Object::Any),
    plain("flush views", &["FLUSH"], Object::Any),
    defining("ingest", &[], Object::Table),
    defining("close", &["ADMIN CLOSE", "ADMIN OPEN"], Object::Any),
    defining("check", &["ADMIN CHECK ", "WAIT FOR MATERIALIZED", "WAIT FOR INDEX"], Object::Any),
    defining("alter", &["ALTER TABLE"], Object::Table),
    defining("reshape", &["ADMIN REBALANCE", "ADMIN REMOVE", "ADMIN KEEP", "WAIT FOR CLUSTER"], Object::Any),
    defining("drop table", &["DROP TABLE"], Object::Table),
    defining("create view", &["CREATE MATERIALIZED"], Object::Any),
    defining("drop view", &["DROP MATERIALIZED"], Object::Any),
    defining("refill", &["REFILL"], Object::Any),
    defining("create index", &["CREATE INDEX"], Object::Any),
    defining("drop index", &["DROP INDEX"], Object::Any),
    defining("job", &["PAUSE JOB", "RESUME JOB", "ALTER JOB", "CANCEL JOB"], Object::Any),
    defining("produce", &[], Object::Source),
    defining("control source", &["PAUSE SOURCE", "RESUME SOURCE", "ALTER SOURCE", "WAIT FOR SOURCE"], Object::Source),
    defining("drop source", &["DROP SOURCE"], Object::Source),
];

/// The verbs that end or prepare other faults, or that change the nodes which later steps name.
const NO_INTRUSIONS: &[&str] = &["add_node", "heal", "hold", "option", "remove_node", "restart", "resume"];

/// The actions, and then the faults.
pub(crate) fn intrusions() -> Vec<Intrusion> {
    let verbs = verb_names().into_iter().filter(|verb| !NO_INTRUSIONS.contains(verb));
    let faults = verbs.map(|verb| match verb {
        "broker" => defining(verb, &[], Object::Source),
        _ => plain(verb, &[], Object::Any),
    });
    ACTIONS.iter().copied().chain(faults).collect()
}

/// The name of the intrusion that a step is.
pub(crate) fn intrusion_of(action: &Action) -> Option<&'static str> {
    match action {
        Action::Sql(statement) if statement.sql.contains(" SET (replicas") => Some("reshape"),
        Action::Sql(statement) => {
            let words = statement.sql.split_whitespace().take(3).collect::<Vec<_>>().join(" ").to_uppercase();
            ACTIONS.iter().find(|one| one.starts.iter().any(|start| words.starts_with(start))).map(|one| one.name)
        }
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

/// The feature of a run in which the intrusion met the held activity.
pub(crate) fn cell(activity: Activity, intrusion: &str) -> String {
    format!("{FAMILY}{activity} / {intrusion}")
}

/// All cells, row by row.
pub(crate) fn table() -> Vec<(Activity, Intrusion)> {
    let intrusions = intrusions();
    let pairs = Activity::ALL.iter().flat_map(|activity| intrusions.iter().map(move |one| (*activity, *one)));
    pairs.filter(|(activity, intrusion)| activity.admits(intrusion)).collect()
}

/// The features of all cells.
pub(crate) fn cells() -> Vec<String> {
    table().into_iter().map(|(activity, intrusion)| cell(activity, intrusion.name)).collect()
}
