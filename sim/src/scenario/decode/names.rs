//! The tables and regions that a scenario speaks of must be some that its steps make: a fault on the leader of `flihgts/0` would
//! wait for ever. Only names are looked at here, not whether the table is there already at that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use engine::sql::{Partition, Statement};

use super::super::condition::domain::TableRole;
use super::super::condition::{Condition, Test};
use super::super::happened::{Claim, Happened};
use super::super::position::one_of;
use super::super::target::{Region, Regions, Target};
use super::Decoder;

const META: &str = "meta";

/// See the module.
#[derive(Default)]
pub(super) struct Names {
    /// Tables and views that are made, and how many regions the widest of that name has.
    made: BTreeMap<String, u32>,
    /// What is spoken of, with its place; a table by its name, or one region of it.
    spoken: Vec<(Range<usize>, String, Option<u32>)>,
    /// Views and indexes that are made.
    filled: Vec<String>,
    /// Those that rules name, with their places.
    fills: Vec<(Range<usize>, String)>,
    /// The tables, views and indexes that steps wait for, with their places.
    pub(super) awaited: Vec<(Range<usize>, String)>,
    /// The tables that have each role.
    roles: BTreeMap<TableRole, BTreeSet<String>>,
    /// The tables in the filters of events, each with the role that its field needs.
    filters: Vec<(Range<usize>, String, TableRole)>,
    /// The workloads that rules start, with their places.
    pub(super) workloads: Vec<(Range<usize>, String)>,
}

impl Names {
    fn add_role(&mut self, role: TableRole, table: &str) {
        self.roles.entry(role).or_default().insert(table.to_string());
    }
}

impl Decoder<'_> {
    /// Notes what a statement makes.
    pub(super) fn makes(&mut self, statement: Statement) {
        if let Statement::Sink(sink) = &statement {
            self.names.add_role(TableRole::Sink, &sink.name);
        }
        if let Some(statement) = crate::statement::on_storage(statement) {
            self.stores(&statement);
        }
    }

    fn stores(&mut self, statement: &Statement) {
        match statement {
            Statement::CreateView(view) | Statement::ReplaceView(view) => {
                self.names.filled.push(view.name.clone());
                self.names.add_role(TableRole::View, &view.name);
                view.feeders().iter().flatten().for_each(|feeder| self.names.add_role(TableRole::Feeder, feeder));
            }
            Statement::CreateIndex { name, table, .. } => {
                self.names.filled.push(name.clone());
                self.names.add_role(TableRole::Feeder, table);
                self.names.add_role(TableRole::Indexed, table);
            }
            Statement::SplitTable { name, .. } => {
                self.names.filled.push(name.clone());
                [TableRole::Feeder, TableRole::View].into_iter().for_each(|role| self.names.add_role(role, name));
            }
            Statement::CreateTable(table) if !table.unique.is_empty() => {
                self.names.add_role(TableRole::Indexed, &table.name)
            }
            Statement::AlterTable(alter) if alter.adds_unique() => self.names.add_role(TableRole::Indexed, &alter.name),
            Statement::CreateTable(table) if table.source.is_some() => {
                self.names.add_role(TableRole::Source, &table.name)
            }
            _ => {}
        }
        let (name, regions) = match statement {
            Statement::CreateTable(table) => (&table.name, regions(&table.partition, &table.options)),
            Statement::CreateView(view) | Statement::ReplaceView(view) => {
                (&view.name, regions(&view.partition, &view.options))
            }
            Statement::SplitTable { name, regions, .. } => (name, *regions),
            _ => return,
        };
        let most = self.names.made.entry(name.clone()).or_default();
        *most = regions.max(*most);
    }

    /// Notes a table that the scenario speaks of at `span`.
    pub(super) fn speaks_of(&mut self, span: Range<usize>, table: &str) {
        self.names.spoken.push((span, table.to_string(), None));
    }

    /// Notes a view or an index whose fill a rule waits for.
    pub(super) fn speaks_of_fill(&mut self, span: Range<usize>, name: &str) {
        self.names.fills.push((span, name.to_string()));
    }

    pub(super) fn speaks_of_region(&mut self, span: Range<usize>, region: &Region) {
        if let Region::Of(table, number) = region {
            self.names.spoken.push((span, table.clone(), Some(*number)));
        }
    }

    pub(super) fn speaks_of_regions(&mut self, span: Range<usize>, regions: &Regions) {
        match regions {
            Regions::One(region) => self.speaks_of_region(span, region),
            Regions::OfTable(table) => self.speaks_of(span, table),
            Regions::All => {}
        }
    }

    pub(super) fn speaks_of_target(&mut self, span: Range<usize>, target: &Target) {
        self.speaks_of_regions(span, &target.regions());
    }

    /// Checks that the filter of a claim or a wait can match an event.
    pub(super) fn speaks_of_events(&mut self, span: Range<usize>, condition: &Condition) {
        if let Some(node) = condition.node.filter(|node| *node > self.cluster.nodes) {
            self.source.wrong(span.clone(), format!("expected a node up to n{}, found n{node}", self.cluster.nodes));
        }
        self.speaks_of_fields(span, condition);
    }

    /// The same for the fields alone.
    pub(super) fn speaks_of_fields(&mut self, span: Range<usize>, condition: &Condition) {
        self.source.take(span.clone(), condition.check_values(self.cluster.nodes));
        for (field, test) in &condition.fields {
            match (field.as_str(), test) {
                (_, Test::Region(Regions::All)) => {}
                (_, Test::Region(Regions::One(Region::It))) => {
                    self.source
                        .wrong(span.clone(), "expected regions by name; \"it\" can be used only in a rule's `do`");
                }
                (_, Test::Region(regions)) => {
                    self.speaks_of_regions(span.clone(), regions);
                    let table = regions.table_name().unwrap_or(META).to_string();
                    self.names
                        .filters
                        .extend(TableRole::of(&condition.event, field).map(|role| (span.clone(), table, role)));
                }
                ("view", Test::Text(name)) if !name.starts_with("__") => self.speaks_of_fill(span.clone(), name),
                ("view", Test::Text(stage)) => self.speaks_of(span.clone(), stage),
                _ => {}
            }
        }
    }

    pub(super) fn speaks_of_claim(&mut self, span: Range<usize>, happened: &Happened) {
        if let Some(rule) =
            happened.limit().and_then(|limit| limit.rule).filter(|rule| !self.rule_names.contains(*rule))
        {
            let rules: Vec<&str> = self.rule_names.iter().map(String::as_str).collect();
            self.source.wrong(span.clone(), one_of("the name of a rule", rule, &rules));
        }
        match &happened.claim {
            Claim::Event(condition) => self.speaks_of_events(span, condition),
            Claim::Lost(_, regions) | Claim::LeaderChanged(regions) => self.speaks_of_regions(span, regions),
            Claim::Effect(_) => {}
        }
    }

    /// When all is read: puts down what no step makes. Where none makes anything, or one cannot be read, nobody knows.
    pub(super) fn check_names(&mut self) {
        let Names { made, mut spoken, filled, fills, awaited, roles, filters, workloads } =
            std::mem::take(&mut self.names);
        let declared: Vec<&str> = self.taken.iter().filter_map(|name| name.strip_prefix("workload ")).collect();
        for (span, name) in workloads.into_iter().filter(|(_, name)| !declared.contains(&name.as_str())) {
            self.source.wrong(span, one_of("the name of a workload", &name, &declared));
        }

        if made.is_empty() || self.has_wrong_sql || self.has_store {
            return;
        }

        // An unknown table has its own message below. A hidden stage may have any role.
        for (span, table, role) in filters.into_iter().filter(|(_, table, _)| table == META || made.contains_key(table))
        {
            let tables = Vec::from_iter(roles.get(&role).into_iter().flatten().map(String::as_str));
            if !tables.contains(&table.as_str()) {
                let known = if tables.is_empty() { "there is none".to_string() } else { tables.join(", ") };
                let expected = format!("expected regions of {} ({known}), found {table}", role.noun());
                self.source.wrong(span, format!("this filter can match nothing: {expected}"));
            }
        }

        let filled: Vec<&str> = filled.iter().map(String::as_str).collect();
        for (span, name) in fills.into_iter().filter(|(_, name)| !filled.contains(&name.as_str())) {
            self.source.wrong(span, one_of("a view or an index that a step creates", &name, &filled));
        }
        let tables = awaited.into_iter().filter(|(_, name)| !filled.contains(&name.as_str()));
        spoken.extend(tables.map(|(span, name)| (span, name, None)));
        let known: Vec<&str> = made.keys().map(String::as_str).collect();
        for (span, table, region) in spoken {
            // A hidden stage, `__view_1`, has at most the regions of its view.
            let view = table.strip_prefix("__").and_then(|stage| stage.rsplit_once('_')).map(|(view, _)| view);
            match (made.get(view.filter(|view| filled.contains(view)).unwrap_or(&table)), region) {
                (None, _) => self.source.wrong(span, one_of("a table or view that a step creates", &table, &known)),
                (Some(regions), Some(region)) if region >= *regions => {
                    let last = regions - 1;
                    let there = if last == 0 { String::new() } else { format!(" to {table}/{last}") };
                    self.source.wrong(span, format!("expected a region from {table}/0{there}, found {table}/{region}"));
                }
                _ => {}
            }
        }
    }
}

/// How many regions a table gets. What is no number is refused when the statement runs.
fn regions(partition: &Option<Partition>, options: &[(String, String)]) -> u32 {
    let written = partition.as_ref().map(|partition| partition.expressions.len() as u32);
    let option = options.iter().find(|(name, _)| name == "regions").map(|(_, value)| value.parse().unwrap_or(u32::MAX));
    written.or(option).unwrap_or(1).max(1)
}
