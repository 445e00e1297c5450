//! `[cluster.clients]`: the clients that have a frontend of their own.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::period::Period;
use super::position::one_of;
use super::steps::all_steps;
use super::target::Target;
use super::{Action, Step, Workload};
use crate::statement::{Kind, kind};

/// The client of the steps that name none.
pub(crate) const STEPS: &str = "steps";

/// The client of the queries that must return no row.
pub(crate) const CHECK: &str = "check";

/// The client of the `check` steps. They share the session of the steps if a `SET` changes it.
pub(crate) fn of_checks(steps: &[Step]) -> &'static str {
    let sets = |step: &Step| {
        let Action::Sql(one) = &step.action else { return false };
        one.client.as_deref().unwrap_or(STEPS) == STEPS && kind(&one.sql) == Some(Kind::Setting)
    };
    let steps = all_steps(steps);
    let has_check = steps.iter().any(|step| matches!(step.action, Action::Check(_)));
    if has_check && steps.into_iter().any(sets) { STEPS } else { CHECK }
}

/// The settings by the name of a step's client or of a workload.
pub(crate) type Clients = BTreeMap<String, Client>;

/// A client with its own frontend, connections and route cache.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Client {
    /// The node on whose side of a partition it is. `every node` spreads a workload's clients over the nodes.
    pub beside: Option<Target>,
    /// The deadline of its statements.
    pub within: Option<Period>,
    /// It opens a new session after this many statements.
    pub session_statements: Option<u64>,
    /// None: it has a frontend of its own.
    pub protocol: Option<Protocol>,
    /// The user that it logs in as, if it has a protocol.
    pub user: Option<String>,
    /// That user's password.
    pub password: Option<String>,
}

/// How a client sends its statements to a node's PostgreSQL port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// Simple queries, with rows as text.
    Postgres,
    /// Prepared statements and portals, with rows in binary format.
    PostgresExtended,
}

impl Protocol {
    /// The names in a scenario file.
    pub(crate) const WORDS: [&str; 2] = ["postgres", "postgres_extended"];
}

impl FromStr for Protocol {
    type Err = String;

    fn from_str(word: &str) -> Result<Protocol, String> {
        match word {
            "postgres" => Ok(Protocol::Postgres),
            "postgres_extended" => Ok(Protocol::PostgresExtended),
            _ => Err(one_of("a protocol", word, &Protocol::WORDS)),
        }
    }
}

impl Client {
    /// The number of the node that the client called `name` is beside, in a cluster of `nodes`.
    pub fn node(&self, name: &str, nodes: u32) -> Option<u32> {
        match self.beside.as_ref()? {
            Target::EveryNode => Some(member(name).map_or(0, |(_, number)| number.saturating_sub(1)) % nodes + 1),
            other => other.node(),
        }
    }
}

/// The settings of the client called `name`: its own, or those of its workload.
pub(crate) fn settings<'a>(clients: &'a Clients, name: &str) -> Option<&'a Client> {
    clients.get(name).or_else(|| clients.get(member(name)?.0))
}

/// The names that settings can apply to, sorted. `steps` has the inner steps too.
pub(crate) fn names<'a>(steps: &[&'a Step], workloads: &'a [Workload]) -> Vec<&'a str> {
    let mut found: Vec<&str> = workloads.iter().map(|workload| workload.name.as_str()).collect();
    for step in steps {
        let client = match &step.action {
            Action::Sql(statement) => &statement.client,
            Action::Load(load) => &load.client,
            _ => continue,
        };
        let client = client.as_deref().unwrap_or(STEPS);
        found.push(client);
        found.extend(member(client).map(|(workload, _)| workload));
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// Whether a `load` step has the client called `name`.
pub(super) fn loads(steps: &[&Step], name: &str) -> bool {
    let is_named = |client: &Option<String>| client.as_deref().unwrap_or(STEPS) == name;
    steps.iter().any(|step| matches!(&step.action, Action::Load(load) if is_named(&load.client)))
}

/// The clients of a workload are called `WORKLOAD/1`, `WORKLOAD/2` and so on.
fn member(name: &str) -> Option<(&str, u32)> {
    let (workload, number) = name.rsplit_once('/')?;
    Some((workload, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::scenario::write;

    fn text(clients: &str, step: &str) -> String {
        format!(
            "# A goal.\ntitle = \"x\"\ncluster = {{ clients = {{ {clients} }} }}\n\
             step = [{{ sql = \"CREATE TABLE t (k INT PRIMARY KEY)\", client = \"a\" }}, {step}]\n\
             workload = [{{ name = \"w\", kind = \"ddl\", table = \"d\", ops = 1 }}]\n\
             expect = {{ happened = [\"NodeStarted\"] }}"
        )
    }

    #[test]
    fn the_clients_of_a_workload_are_spread_over_the_nodes() {
        let spread = Client { beside: Some(Target::EveryNode), ..Client::default() };
        let clients = Clients::from([("w".to_string(), spread)]);
        let node = |name| settings(&clients, name).and_then(|client| client.node(name, 3));
        assert_eq!(["w/1", "w/3", "w/4", "w", "v/1"].map(node), [Some(1), Some(3), Some(1), Some(1), None]);
    }

    #[test]
    fn mistakes_in_clients_and_message_faults_are_named() {
        for (clients, step, hint) in [
            ("b = {}", "", "the name of a step's client or of a workload"),
            ("a = { beside = \"n4\" }", "", "a node up to n3"),
            ("a = { beside = \"meta leader\" }", "", "or \"every node\""),
            ("a = { session_statements = 0 }", "", "a number from 1"),
            ("w = { within = \"1s\" }", "", "cannot give up"),
            ("a = { protocol = \"mysql\" }", "", "a protocol"),
            ("a = { protocol = \"postgres\" }", "", "`user` and `password`"),
            ("a = { user = \"ann\" }", "", "`user` and `password`"),
            ("w = { protocol = \"postgres\", user = \"u\", password = \"p\" }", "", "only `sql` steps"),
            ("", "{ messages = { effect = \"late\" } }", "expected `delay`"),
            ("", "{ messages = { effect = \"lose\", delay = \"1s\" } }", "`delay` applies to"),
            ("", "{ messages = { effect = \"lose\", kinds = [] } }", "at least one kind"),
            ("", "{ messages = { effect = \"repeat\", kinds = [\"sql\"], delay = \"1s\" } }", "cannot be repeated"),
        ] {
            let problems = crate::scenario::Scenario::parse(&text(clients, step), "x", "x", Path::new("."))
                .unwrap_err()
                .to_string();
            assert!(problems.contains(hint), "{clients}{step}: {problems}");
        }
    }

    #[test]
    fn a_client_without_statements_is_not_written() {
        let mut scenario =
            crate::scenario::Scenario::parse(&text("a = {}, w = { beside = \"n2\" }", ""), "x", "x", Path::new("."))
                .unwrap();
        scenario.workloads.clear();
        assert!(write::to_toml(&scenario).unwrap().contains("clients = { a = {} }\n"));
    }
}
