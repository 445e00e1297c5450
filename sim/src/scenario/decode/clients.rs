//! Workloads, and `[cluster.clients]`.

use toml::Table;

use super::{Decoder, Node, with};
use crate::scenario::clients::{loads, names};
use crate::scenario::dry_run::Task;
use crate::scenario::language::WORKLOADS;
use crate::scenario::position::among;
use crate::scenario::target::Target;
use crate::scenario::{Mix, Step, Workload, WorkloadKind};

/// The keys that only some kinds of workload take: the key, whether they need it, and those kinds.
const OF_KINDS: &[(&str, bool, &[&str])] = &[
    ("table", true, &["mutate", "increment", "transfer", "metrics", "ddl", "produce"]),
    ("column", true, &["increment"]),
    ("query", true, &["check"]),
    ("rows", false, &["increment"]),
    ("mix", true, &["mutate", "transfer", "produce"]),
    ("staleness", false, &["mutate", "transfer", "check", "sql"]),
];

impl Decoder<'_> {
    pub(super) fn workload(&mut self, raw: &Node, number: usize) -> Option<Workload> {
        let name = self.unique("workload", raw, number);
        let kind: &str = &match (raw.has("kind"), raw.has("sql")) {
            (true, false) => raw.get::<String>("kind")?,
            (false, true) => "sql".to_string(),
            _ => {
                return self.refuse(raw.span(), format!("expected either `sql` or `kind`: {}", WORKLOADS.join(" or ")));
            }
        };
        let mut of_kind = Table::new();
        for (key, is_needed, kinds) in OF_KINDS {
            let mut wrong = |message| self.source.wrong(raw.at(key), message);
            match (kinds.contains(&kind), raw.has(key)) {
                (true, false) if *is_needed => wrong(format!("expected `{key}`: kind = \"{kind}\" needs it")),
                (true, _) => of_kind.extend(raw.table(&[key])),
                (false, true) if kind == "sql" => wrong(format!("`{key}` cannot be used with `sql`")),
                (false, true) => wrong(format!("`{key}` cannot be used with kind = \"{kind}\"")),
                (false, false) => {}
            }
        }

        if raw.has("forbid") && !matches!(kind, "check" | "sql") {
            self.source.wrong(
                raw.at("forbid"),
                format!("`forbid` cannot be used with kind = \"{kind}\", which retries no error"),
            );
        }

        let table: Option<String> = raw.get("table");
        match &table {
            // This workload creates its tables.
            Some(prefix) if kind == "ddl" => self.tasks.push((raw.span(), Task::Churn(prefix.clone()))),
            Some(table) => self.speaks_of(raw.at("table"), table),
            None => {}
        }
        if let Some(query) = raw.child("query") {
            self.parse_sql(query, &[]);
            self.tasks.push((query.span(), Task::Anytime(query.text().to_string())));
        }

        let weight = |statement| raw.child("mix")?.child(statement);
        if let Some(read) = weight("read").filter(|_| kind == "produce") {
            self.source.wrong(read.span(), "`read` cannot be used with kind = \"produce\"");
        }
        if raw.get("mix") == Some(Mix::default()) {
            self.source.wrong(raw.at("mix"), "expected a weight above 0 for insert, update, delete or read");
        }

        // Two of these would write the same keys, or create the same tables.
        let is_alone =
            matches!(kind, "ddl" | "metrics" | "nexmark") || kind == "transfer" && weight("insert").is_some();
        let on = table.map_or(String::new(), |table| format!(" on {table}"));
        if is_alone && !self.taken.insert(format!("{kind}{on}")) {
            let problem = format!("there is a workload of kind \"{kind}\"{on} already; give it more clients");
            self.source.wrong(raw.at(if raw.has("table") { "table" } else { "kind" }), problem);
        }
        let fields = with(raw.table(&["clients", "ops", "load_percent", "sleep", "data", "forbid"]), "name", name);
        let kind = match raw.child("sql") {
            Some(sql) => with(Table::new(), "script", with(of_kind, "sql", self.script(sql)?)),
            None => with(Table::new(), kind, of_kind),
        };
        self.build(raw, with(fields, "kind", kind))
    }

    pub(super) fn clients(&mut self, clients: &[Node], steps: &[&Step], workloads: &[Workload]) {
        use WorkloadKind::{Ddl, Metrics, Nexmark, Produce};
        // A step or a workload with a mistake is missing, and so is its client.
        let names = self.source.is_right().then(|| names(steps, workloads));
        for raw in clients {
            let name = raw.name.get_ref();
            if let Some(names) = &names {
                self.source.take(raw.name.span(), among("the name of a step's client or of a workload", name, names));
            }
            if let Some(other) = raw.get("beside").filter(|it| !matches!(it, Target::Node(_) | Target::EveryNode)) {
                let message = format!("expected a node like \"n1\" or \"every node\", found \"{other}\"");
                self.source.wrong(raw.at("beside"), message);
            }

            let workload = workloads.iter().find(|workload| workload.name == *name).map(|workload| &workload.kind);
            if raw.has("within") && matches!(workload, Some(Ddl { .. } | Metrics { .. } | Nexmark | Produce { .. })) {
                let message = "the clients of this workload cannot give up a statement; `within` applies to mutate, \
                    increment, transfer and check";
                self.source.wrong(raw.at("within"), message);
            }
            if raw.has("user") != raw.has("protocol") || raw.has("password") != raw.has("protocol") {
                let message = "a client has `user` and `password` if, and only if, it has a `protocol`";
                self.source.wrong(raw.name.span(), message);
            }
            if raw.has("protocol") && (loads(steps, name) || workload.is_some()) {
                let message = "only `sql` steps can use a protocol; give the load or the workload another client";
                self.source.wrong(raw.at("protocol"), message);
            }
            let client = self.decoded(raw).unwrap_or_default();
            self.cluster.clients.insert(name.clone(), client);
        }
    }
}
