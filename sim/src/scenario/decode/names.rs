//! The tables and regions that a scenario speaks of must be some that its steps make: a fault on the leader of `flihgts/0` would
//! wait for ever. Only names are looked at here, not whether the table is there already at that moment.

use std::collections::BTreeMap;
use std::ops::Range;

use engine::sql::{Partition, Statement};

use super::super::condition::{Condition, Test};
use super::super::happened::{Claim, Happened};
use super::super::position::one_of;
use super::super::target::{Region, Regions, Target};
use super::Decoder;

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
    /// The workloads that rules start, with their places.
    pub(super) workloads: Vec<(Range<usize>, String)>,
}

impl Decoder<'_> {
    /// Notes what a statement makes.
    pub(super) fn makes(&mut self, statement: &Statement) {
        match statement {
            Statement::CreateView(view) => self.names.filled.push(view.name.clone()),
            Statement::ChangeCluster(engine::catalog::ClusterChange::ReplaceView { view, .. }) => {
                view.parse().into_iter().for_each(|view| self.makes(&Statement::CreateView(Box::new(view))))
            }
            Statement::CreateIndex { name, .. } => self.names.filled.push(name.clone()),
            _ => {}
        }
        let (name, regions) = match statement {
            Statement::CreateTable(table) => (&table.name, regions(&table.partition, &table.options)),
            Statement::CreateView(view) => (&view.name, regions(&view.partition, &view.options)),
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

    pub(super) fn speaks_of_events(&mut self, span: Range<usize>, condition: &Condition) {
        for (_, test) in &condition.fields {
            if let Test::Region(regions) = test {
                self.speaks_of_regions(span.clone(), regions);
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
            Claim::Event(condition) => {
                if happened.at_least == 0 {
                    self.check_bound(span.clone(), condition);
                }
                self.speaks_of_events(span, condition);
            }
            Claim::Lost(_, regions) | Claim::LeaderChanged(regions) => self.speaks_of_regions(span, regions),
            Claim::Effect(_) => {}
        }
    }

    /// An upper bound holds in every run if its filter matches nothing. So the filter must name things that exist.
    fn check_bound(&mut self, span: Range<usize>, condition: &Condition) {
        if let Some(node) = condition.node.filter(|node| *node > self.cluster.nodes) {
            self.source.wrong(span.clone(), format!("expected a node up to n{}, found n{node}", self.cluster.nodes));
        }
        for (field, test) in &condition.fields {
            match (field.as_str(), test) {
                ("view", Test::Text(name)) if !name.starts_with("__") => self.speaks_of_fill(span.clone(), name),
                ("view" | "index" | "table" | "source", Test::Text(name)) => {
                    self.names.awaited.push((span.clone(), name.clone()))
                }
                _ => {}
            }
        }
    }

    /// When all is read: puts down what no step makes. Where none makes anything, or one cannot be read, nobody knows.
    pub(super) fn check_names(&mut self) {
        let Names { made, mut spoken, filled, fills, awaited, workloads } = std::mem::take(&mut self.names);
        let declared: Vec<&str> = self.taken.iter().filter_map(|name| name.strip_prefix("workload ")).collect();
        for (span, name) in workloads.into_iter().filter(|(_, name)| !declared.contains(&name.as_str())) {
            self.source.wrong(span, one_of("the name of a workload", &name, &declared));
        }

        if made.is_empty() || self.has_wrong_sql || self.has_store {
            return;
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
