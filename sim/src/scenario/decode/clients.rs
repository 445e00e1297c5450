//! What clients do beside the steps.

use std::collections::BTreeMap;

use toml::Spanned;

use super::super::clients::{Client, Clients, loads, names};
use super::super::dry_run::Task;
use super::super::position::one_of;
use super::super::raw::{self, Number};
use super::super::target::{Target, table_name};
use super::super::{Mix, Step, Workload, WorkloadKind};
use super::{Decoder, MANY, place, text_place, text_span};

/// What clients beside the steps can do.
pub(crate) const WORKLOADS: &[&str] =
    &["mutate", "increment", "transfer", "nexmark", "metrics", "ddl", "check", "produce"];

/// The words that a kind of workload needs, and those that it also takes.
fn words_of(kind: &str) -> Option<(&'static [&'static str], &'static [&'static str])> {
    match kind {
        "mutate" | "transfer" => Some((&["table", "mix"], &["staleness"])),
        "increment" => Some((&["table", "column"], &["rows"])),
        "produce" => Some((&["table", "mix"], &[])),
        "nexmark" => Some((&[], &[])),
        "check" => Some((&["query"], &["staleness"])),
        "metrics" | "ddl" => Some((&["table"], &[])),
        _ => None,
    }
}

impl Decoder<'_> {
    pub(super) fn workload(&mut self, raw: Spanned<raw::Workload>, number: usize) -> Option<Workload> {
        let span = raw.span();
        let raw = raw.into_inner();
        let name = self.unique("workload", raw.name, number, span.clone());
        let clients = self.number(&raw.clients, 1, 1_000).unwrap_or(1) as u32;
        let ops = self.number(&raw.ops, 1, MANY);
        let load_percent = self.number(&raw.load_percent, 1, 100);
        let sleep = self.parsed(&raw.sleep);
        if raw.ops.is_none() {
            self.source.wrong(span.clone(), "expected `ops`: the number of statements after which the workload ends");
        }
        let kind = self.required(&raw.kind, span.clone(), &format!("`kind`: {}", WORKLOADS.join(" or ")))?;
        let Some((needed, taken)) = words_of(&kind) else {
            self.source.wrong(text_span(&raw.kind), one_of("a workload", &kind, WORKLOADS));
            return None;
        };
        let given = [
            ("table", text_place(&raw.table)),
            ("column", text_place(&raw.column)),
            ("query", text_place(&raw.query)),
            ("rows", place(&raw.rows)),
            ("mix", place(&raw.mix)),
            ("staleness", text_place(&raw.staleness)),
        ];
        for (word, place) in given {
            match place {
                Some(place) if !needed.contains(&word) && !taken.contains(&word) => {
                    self.source.wrong(place, format!("`{word}` cannot be used with kind = \"{kind}\""));
                }
                None if needed.contains(&word) => {
                    self.source.wrong(span.clone(), format!("expected `{word}`: kind = \"{kind}\" needs it"));
                }
                _ => {}
            }
        }
        let staleness = self.parsed(&raw.staleness);
        let rows = self.number(&raw.rows, 1, MANY).unwrap_or(1);
        let table = raw.table.as_ref().and_then(|table| self.source.take(table.span(), table_name(table.get_ref())));
        // (Whoever changes definitions makes the tables too.)
        if let Some(table) = table.as_ref().filter(|_| kind != "ddl") {
            self.speaks_of(text_span(&raw.table), table);
        }
        // Both would write the same keys, or make the same tables.
        let inserts = raw.mix.as_ref().is_some_and(|mix| mix.get_ref().insert.is_some());
        let is_alone = matches!(kind.as_str(), "ddl" | "metrics" | "nexmark") || kind == "transfer" && inserts;
        let on = table.as_ref().map_or(String::new(), |table| format!(" on {table}"));
        if is_alone && !self.taken.insert(format!("{kind}{on}")) {
            let problem = format!("there is a workload of kind \"{kind}\"{on} already; give it more clients");
            self.source.wrong(text_place(&raw.table).unwrap_or(text_span(&raw.kind)), problem);
        }
        let kind = match kind.as_str() {
            "mutate" => WorkloadKind::Mutate { table: table?, mix: self.mix(raw.mix?)?, staleness },
            "transfer" => WorkloadKind::Transfer { table: table?, mix: self.mix(raw.mix?)?, staleness },
            "produce" => {
                if let Some(at) = raw.mix.as_ref().and_then(|mix| place(&mix.get_ref().read)) {
                    self.source.wrong(at, "`read` cannot be used with kind = \"produce\"");
                }
                WorkloadKind::Produce { table: table?, mix: self.mix(raw.mix?)? }
            }
            "nexmark" => WorkloadKind::Nexmark,
            "metrics" => WorkloadKind::Metrics { table: table? },
            "ddl" => {
                self.tasks.push((span, Task::Churn(table.clone()?)));
                WorkloadKind::Ddl { table: table? }
            }
            "check" => {
                let query = raw.query?;
                self.parse_sql(&query, &[]);
                self.tasks.push((query.span(), Task::Anytime(query.get_ref().clone())));
                WorkloadKind::Check { query: query.into_inner(), staleness }
            }
            _ => WorkloadKind::Increment { table: table?, column: raw.column?.into_inner(), rows },
        };
        Some(Workload { name, kind, clients, ops: ops?, load_percent, sleep, data: raw.data.map(Spanned::into_inner) })
    }

    pub(super) fn clients(
        &mut self,
        raw: BTreeMap<Spanned<String>, raw::Client>,
        steps: &[Step],
        workloads: &[Workload],
    ) -> Clients {
        // A step or a workload with a mistake is missing, and so is its client.
        let names = self.source.is_right().then(|| names(steps, workloads));
        let mut clients = Clients::new();
        for (name, raw) in raw {
            if let Some(names) = names.as_ref().filter(|names| !names.contains(&name.get_ref().as_str())) {
                let message = one_of("the name of a step's client or of a workload", name.get_ref(), names);
                self.source.wrong(name.span(), message);
            }
            let beside = self.target(&raw.beside);
            if let Some(other) = beside.as_ref().filter(|beside| !matches!(beside, Target::Node(_) | Target::EveryNode))
            {
                let message = format!("expected a node like \"n1\" or \"every node\", found \"{other}\"");
                self.source.wrong(text_span(&raw.beside), message);
            }
            let needs_every_answer = workloads.iter().any(|workload| {
                use WorkloadKind::{Ddl, Metrics, Nexmark, Produce};
                workload.name == *name.get_ref()
                    && matches!(workload.kind, Ddl { .. } | Metrics { .. } | Nexmark | Produce { .. })
            });
            if let Some(at) = text_place(&raw.within).filter(|_| needs_every_answer) {
                let message = "the clients of this workload cannot give up a statement; `within` applies to mutate, \
                    increment, transfer and check";
                self.source.wrong(at, message);
            }
            let within = self.parsed(&raw.within);
            let session_statements = self.number(&raw.session_statements, 1, MANY);
            let protocol = self.parsed(&raw.protocol);
            if raw.user.is_some() != raw.protocol.is_some() || raw.password.is_some() != raw.protocol.is_some() {
                self.source
                    .wrong(name.span(), "a client has `user` and `password` if, and only if, it has a `protocol`");
            }
            let has_more =
                loads(steps, name.get_ref()) || workloads.iter().any(|workload| workload.name == *name.get_ref());
            if let Some(at) = text_place(&raw.protocol).filter(|_| has_more) {
                self.source
                    .wrong(at, "only `sql` steps can use a protocol; give the load or the workload another client");
            }
            let (user, password) = (raw.user.map(Spanned::into_inner), raw.password.map(Spanned::into_inner));
            clients.insert(name.into_inner(), Client { beside, within, session_statements, protocol, user, password });
        }
        clients
    }

    fn mix(&mut self, raw: Spanned<raw::Mix>) -> Option<Mix> {
        let span = raw.span();
        let raw = raw.into_inner();
        let mut part = |number: &Number| self.number(number, 0, 1_000_000).unwrap_or(0) as u32;
        let mix = Mix {
            insert: part(&raw.insert),
            update: part(&raw.update),
            delete: part(&raw.delete),
            read: part(&raw.read),
        };
        if mix == Mix::default() {
            self.source.wrong(span, "expected a weight above 0 for insert, update, delete or read");
            return None;
        }
        Some(mix)
    }
}
