//! The order of a plan's writes and fills, and what it fixes about a fill under every schedule. Pure.
//!
//! These may race with the start of a fill:
//!
//! * a workload, a write between CREATE and WAIT FOR, a write that may fail, and a TTL;
//! * a split of the source;
//! * a topic without a `WAIT FOR SOURCE` after its last message;
//! * a write that a feeding view has not received yet, unless FLUSH follows it.
//!
//! Writes that a rule starts in that fill do not. `fills` in `[expect]` overrides all this.

use std::collections::{BTreeMap, BTreeSet};

use engine::error::Invalid;
use engine::sql::{Statement, WaitFor};

use crate::plan::Plan;
use crate::scenario::fault::Fault;
use crate::scenario::rule_sql::{started_workload, statements};
use crate::scenario::target::{Region, Regions};
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Step, Unknown, Until, WorkloadKind};
use crate::statement::{Facts, Kind, parse, parse_on_storage};

pub(super) struct Outline<'a> {
    pub steps: Vec<Item<'a>>,
    pub rules: Vec<(&'a Rule, Vec<Item<'a>>)>,
    /// The writes of the workloads that no rule starts.
    workloads: Vec<Item<'a>>,
}

/// Makes the item of a statement, from its text, its `start`, and whether it may fail.
pub(super) type Read = fn(&str, Option<String>, bool) -> Option<Item<'static>>;

/// The part of a step or a rule that concerns fills.
pub(super) enum Item<'a> {
    /// Creates or refills a view or an index.
    Fill(Name),
    /// Splits a table. That is a fill of its name, and a write for all other fills.
    Split(String),
    /// Waits until it is ready.
    Wait {
        name: Name,
        may_fail: bool,
    },
    Write(Write),
    Join(&'a str),
    /// Waits until the rule has fired.
    Fired(&'a str),
    /// Creates a table whose rows come from a topic.
    Source(String),
    /// Waits until that table has all messages of its topic.
    Drained(String),
    /// Adds messages to a topic.
    Produce,
    /// Creates a table with a TTL, or gives it one.
    Expire(String),
    /// Waits until views have all earlier writes.
    Flush,
    /// Changes a rate limit, and so the size of batches.
    Throttle,
    Fault(&'a Fault),
}

/// A view or an index.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Name {
    pub name: String,
    /// What an index is on, if that is known.
    pub table: Option<String>,
}

impl Name {
    pub(crate) fn of(name: &str) -> Name {
        Name { name: name.to_string(), table: None }
    }

    /// Whether both can mean the same view or index.
    pub(crate) fn may_be(&self, other: &Name) -> bool {
        self.name == other.name && self.table.as_ref().zip(other.table.as_ref()).is_none_or(|(a, b)| a == b)
    }
}

#[derive(Default)]
pub(super) struct Write {
    table: String,
    /// It runs in the background under this name.
    pub start: Option<String>,
    may_fail: bool,
    /// The tables that it reads.
    pub inputs: Vec<String>,
    /// It calls a function of time or chance.
    pub is_volatile: bool,
}

/// The rounds that have the same rows in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rounds {
    None,
    First,
    All,
}

/// What a plan fixes about one fill.
pub(super) struct Fixed<'a> {
    pub rounds: Rounds,
    /// The size of batches or of the window may change.
    pub is_resized: bool,
    /// It builds an index of a view that may still fill.
    pub reads_a_filling_view: bool,
    /// A split may come before or after its start, so the seed decides whether a sibling has a fill of its own.
    pub may_meet_a_split: bool,
    /// A step waits for its end.
    pub is_awaited: bool,
    /// The faults of the steps before that end.
    pub faults: Vec<&'a Fault>,
}

impl<'a> Outline<'a> {
    pub(crate) fn of(plan: &'a Plan) -> Outline<'a> {
        Outline::read(plan, of_statement)
    }

    fn read(plan: &'a Plan, read: Read) -> Outline<'a> {
        let mut steps = Vec::new();
        follow(plan, &plan.steps, read, &mut steps);
        let free = plan.workloads.iter().filter(|workload| !plan.rules.iter().any(|rule| rule.starts(&workload.name)));
        Outline {
            steps,
            rules: plan.rules.iter().map(|rule| (rule, of_rule(plan, rule, read))).collect(),
            workloads: free.flat_map(|workload| of_workload(&workload.kind)).collect(),
        }
    }

    /// Whether a step creates the view or index, or splits the table.
    pub(crate) fn creates(&self, name: &str) -> bool {
        self.steps
            .iter()
            .any(|item| matches!(item, Item::Fill(Name { name: own, .. }) | Item::Split(own) if own == name))
    }

    /// `feeders` has the source of the fill `own`, and all that feeds that source. `has_begun` tells whether the first
    /// round has certainly begun when a rule fires.
    pub(crate) fn fixed(&self, own: Name, feeders: &BTreeSet<&str>, has_begun: &dyn Fn(&str) -> bool) -> Fixed<'a> {
        // The table of an index may have been renamed since.
        let is_as_created = self.steps.iter().any(|item| matches!(item, Item::Fill(fill) if *fill == own));
        let own = if is_as_created { own } else { Name::of(&own.name) };
        let name = own.name.as_str();
        let mut fixed = Fixed {
            rounds: if self.creates(name) { Rounds::All } else { Rounds::None },
            is_resized: self.rules.iter().flat_map(|(_, items)| items).any(Item::resizes),
            reads_a_filling_view: false,
            may_meet_a_split: self.rules.iter().flat_map(|(_, items)| items).any(|item| matches!(item, Item::Split(_))),
            is_awaited: false,
            faults: Vec::new(),
        };
        // Tables that may change at any time from now on.
        let mut racing: BTreeSet<&str> = self.workloads.iter().filter_map(Item::table).collect();
        racing.extend(self.written_in(None));
        // The sources, and those that may lack messages of their topics.
        let (mut sources, mut arriving) = (BTreeSet::<&str>::new(), BTreeSet::<&str>::new());
        let mut started: BTreeMap<&str, &str> = BTreeMap::new();
        let mut faults = Vec::new();
        // While the fill runs: the rounds that a write leaves as they are.
        let mut unaffected = None;
        let mut has_view_as_feeder = false;
        let mut feeder_lags = false;
        // The views that no step has awaited yet.
        let mut filling = BTreeSet::new();

        let (copy, mut splitting) = (Item::Fill(Name::of(name)), BTreeSet::new());

        for item in &self.steps {
            let item = if matches!(item, Item::Split(table) if table == name) { &copy } else { item };
            match item {
                Item::Split(table) => {
                    racing.extend(self.written_in(Some(table)));
                    splitting.insert(table.as_str());
                }
                Item::Fill(fill) if fill.may_be(&own) => {
                    let is_written = self.written_in(Some(name)).iter().any(|table| feeders.contains(table));
                    fixed.reads_a_filling_view |= fill.table.as_ref().is_some_and(|view| filling.contains(view));
                    if feeder_lags
                        || fixed.reads_a_filling_view
                        || is_written && (fixed.is_awaited || unaffected.is_some())
                    {
                        fixed.rounds = Rounds::None;
                    } else if is_written {
                        fixed.rounds = fixed.rounds.min(Rounds::First);
                    }
                    unaffected = Some(Rounds::None);
                    fixed.is_awaited = false;
                }
                Item::Fill(other) => {
                    has_view_as_feeder |= feeders.contains(other.name.as_str());
                    racing.extend(self.written_in(Some(other.name.as_str())));
                    filling.insert(&other.name);
                }
                Item::Wait { name: fill, may_fail: false } if fill.may_be(&own) => {
                    fixed.is_awaited |= unaffected.take().is_some();
                }
                Item::Wait { name: other, may_fail: false } => {
                    filling.remove(&other.name);
                    splitting.remove(other.name.as_str());
                }
                Item::Fired(rule) if has_begun(rule) => unaffected = unaffected.and(Some(Rounds::First)),
                Item::Write(Write { table, start, may_fail, inputs, is_volatile }) => {
                    arriving.extend(sources.get(table.as_str()));
                    let is_changing =
                        |input: &String| racing.contains(input.as_str()) || arriving.contains(input.as_str());
                    if *may_fail || *is_volatile || inputs.iter().any(is_changing) {
                        racing.insert(table.as_str());
                    }
                    started.extend(start.as_deref().map(|start| (start, table.as_str())));
                    feeder_lags |= has_view_as_feeder && feeders.contains(table.as_str());
                }
                Item::Join(start) => _ = started.remove(*start),
                Item::Expire(table) => _ = racing.insert(table.as_str()),
                Item::Source(table) => {
                    sources.insert(table);
                    arriving.insert(table);
                }
                Item::Drained(table) if !started.values().any(|written| written == table) => {
                    _ = arriving.remove(table.as_str())
                }
                Item::Produce => arriving.extend(&sources),
                Item::Flush => feeder_lags = false,
                Item::Fault(fault) if !fault.properties().keeps_fills_exact => faults.push(*fault),
                Item::Fault(_) | Item::Wait { .. } | Item::Fired(_) | Item::Drained(_) | Item::Throttle => {}
            }

            let Some(unaffected) = unaffected else { continue };
            fixed.faults.append(&mut faults);
            fixed.is_resized |= item.resizes();
            let mut changing =
                racing.iter().chain(&arriving).chain(started.values()).chain(&splitting).copied().chain(item.table());
            fixed.may_meet_a_split |= !splitting.is_empty();
            if changing.any(|table| feeders.contains(table)) {
                fixed.rounds = fixed.rounds.min(unaffected);
            }
        }
        fixed.is_resized |= fixed.faults.iter().any(|fault| Item::Fault(fault).resizes());
        fixed
    }

    /// The rules that only write other tables than `tables`, or move the leader of one.
    pub(crate) fn rules_beside(&self, tables: &BTreeSet<&str>) -> Vec<&'a str> {
        let writes_beside =
            |item: &Item<'_>| matches!(item, Item::Write(write) if !tables.contains(write.table.as_str()));
        let is_beside = |(rule, items): &&(&Rule, Vec<Item<'_>>)| match rule.lone_fault() {
            Some(Fault::Sql(sql)) => statements(sql).len() <= items.len() && items.iter().all(writes_beside),
            Some(Fault::TransferLeader {
                region: Regions::One(Region::Of(table, _)) | Regions::OfTable(table),
                ..
            }) => !tables.contains(table.as_str()),
            _ => false,
        };
        self.rules.iter().filter(is_beside).map(|(rule, _)| rule.name.as_str()).collect()
    }

    /// The tables that the rules at a place in this fill write. None: the rules with other triggers.
    fn written_in(&self, fill: Option<&str>) -> Vec<&str> {
        let rules = self.rules.iter().filter(|(rule, _)| match &rule.on {
            Trigger::Fill(place) => fill == Some(place.fill.as_str()),
            _ => fill.is_none(),
        });
        let items = Vec::from_iter(rules.flat_map(|(_, items)| items));
        // A message may be for any source.
        let has_messages = items.iter().any(|item| matches!(item, Item::Produce));
        let sources = self.steps.iter().filter(|item| has_messages && matches!(item, Item::Source(_)));
        items.into_iter().chain(sources).filter_map(Item::table).collect()
    }
}

impl Item<'_> {
    /// The table whose rows it changes.
    fn table(&self) -> Option<&str> {
        match self {
            Item::Write(Write { table, .. }) | Item::Source(table) | Item::Expire(table) | Item::Split(table) => {
                Some(table.as_str())
            }
            _ => None,
        }
    }

    fn resizes(&self) -> bool {
        match self {
            Item::Fault(Fault::Option(options)) => {
                options.keys().any(|name| name.starts_with("fill_") || name == "write_batch_rows")
            }
            other => matches!(other, Item::Throttle),
        }
    }
}

/// The first table whose rows the rule changes, itself or through a workload.
pub(super) fn first_written(plan: &Plan, rule: &Rule) -> Option<String> {
    of_rule(plan, rule, of_statement).iter().find_map(Item::table).map(str::to_string)
}

/// The tables that a workload writes.
pub(super) fn written_by(kind: &WorkloadKind) -> Vec<String> {
    of_workload(kind).iter().filter_map(Item::table).map(str::to_string).collect()
}

fn follow<'a>(plan: &Plan, steps: &'a [Step], read: Read, items: &mut Vec<Item<'a>>) {
    for step in steps {
        match &step.action {
            Action::Sql(step) => items.extend(read(&step.sql, step.start.clone(), may_fail(step))),
            Action::Load(load) => items.push(Item::Write(Write {
                table: load.table.clone(),
                start: load.start.clone(),
                may_fail: load.unknown == Unknown::Ignore,
                ..Write::default()
            })),
            Action::Produce(_) => items.push(Item::Produce),
            Action::Join(name) => items.push(Item::Join(name)),
            Action::Wait(wait) => match &wait.until {
                Until::Ready(name) => items.push(Item::Wait { name: Name::of(name), may_fail: false }),
                Until::Fired(rule) => items.push(Item::Fired(rule)),
                _ => {}
            },
            // Twice, because its end comes before its start.
            Action::Repeat { times, steps } => (0..(*times).min(2)).for_each(|_| follow(plan, steps, read, items)),
            Action::Fault(Fault::Sql(sql)) => {
                match plan.workloads.iter().find(|workload| started_workload(sql) == Some(&workload.name)) {
                    Some(workload) => items.extend(of_workload(&workload.kind)),
                    None => items.extend(statements(sql).iter().filter_map(|sql| read(sql, None, false))),
                }
            }
            Action::Fault(fault) => items.push(Item::Fault(fault)),
            _ => {}
        }
    }
}

pub(super) fn may_fail(step: &crate::scenario::Statement) -> bool {
    // These errors are as certain as a success: a write has no effect, and a fill has ended.
    let is_certain =
        [Invalid::UniqueViolation, Invalid::SplitFailed].iter().any(|it| step.error.as_deref() == Some(it.code()));
    step.unknown == Unknown::Ignore || !is_certain && step.answers().iter().any(|one| one.error.is_some())
}

fn of_rule<'a>(plan: &Plan, rule: &'a Rule, read: Read) -> Vec<Item<'a>> {
    let mut items = Vec::new();
    follow(plan, &rule.steps, read, &mut items);
    items
}

fn of_workload<'a>(kind: &WorkloadKind) -> Vec<Item<'a>> {
    let scripted = kind.scripted_writes();
    let tables = match kind {
        WorkloadKind::Mutate { table, .. }
        | WorkloadKind::Increment { table, .. }
        | WorkloadKind::Transfer { table, .. }
        | WorkloadKind::Metrics { table }
        | WorkloadKind::Produce { table, .. } => vec![table.as_str()],
        WorkloadKind::Nexmark => vec!["person", "auction", "bid"],
        WorkloadKind::Check { .. } | WorkloadKind::Script { .. } => scripted.iter().map(String::as_str).collect(),
        WorkloadKind::Ddl { .. } => Vec::new(),
    };
    tables.into_iter().map(|table| Item::Write(Write { table: table.to_string(), ..Write::default() })).collect()
}

/// The views that a step gives a successor.
pub(crate) fn replaced_views(plan: &Plan) -> BTreeSet<String> {
    let fills = |read: Read| {
        let steps = Outline::read(plan, read).steps.into_iter();
        Vec::from_iter(steps.filter_map(|item| if let Item::Fill(fill) = item { Some(fill.name) } else { None }))
    };
    let replacing = fills(|sql, _, _| Some(Item::Fill(Name::of(parse(sql)?.replaced_view()?))));
    // CREATE OR REPLACE may also create the only view of its name.
    let is_second = |name: &String| fills(of_statement).iter().filter(|other| *other == name).count() > 1;
    replacing.into_iter().filter(is_second).collect()
}

pub(super) fn of_statement(sql: &str, start: Option<String>, may_fail: bool) -> Option<Item<'static>> {
    let statement = parse_on_storage(sql)?;
    let facts = Facts::of(&statement);
    match statement {
        Statement::Flush { .. } => (start.is_none() && !may_fail).then_some(Item::Flush),
        Statement::Job { .. } => (facts.kind == Kind::SetRateLimit).then_some(Item::Throttle),
        Statement::AlterTable(alter) => facts.sets_ttl.then_some(Item::Expire(alter.name)),
        Statement::SplitTable { name, .. } => Some(Item::Split(name)),
        Statement::CreateView(view) | Statement::ReplaceView(view) => Some(Item::Fill(Name::of(&view.name))),
        Statement::RefillConcurrently { name, .. }
        | Statement::RefillView { name }
        | Statement::RepartitionView { name, .. } => Some(Item::Fill(Name::of(&name))),
        Statement::CreateIndex { name, table, .. } => Some(Item::Fill(Name { name, table: Some(table) })),
        Statement::WaitFor { what: WaitFor::View(name) | WaitFor::Table(name), .. } => {
            start.is_none().then_some(Item::Wait { name: Name::of(&name), may_fail })
        }
        Statement::WaitFor { what: WaitFor::Index { name, table }, .. } => {
            start.is_none().then_some(Item::Wait { name: Name { name, table: Some(table) }, may_fail })
        }
        Statement::WaitFor { what: WaitFor::Source(name), .. } => {
            (start.is_none() && !may_fail).then_some(Item::Drained(name))
        }
        Statement::CreateTable(table) if facts.sets_ttl => Some(Item::Expire(table.name)),
        Statement::CreateTable(table) => table.source.is_some().then_some(Item::Source(table.name)),
        _ => Some(Item::Write(Write {
            is_volatile: facts.is_volatile(),
            table: facts.writes?,
            start,
            may_fail,
            inputs: facts.reads,
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fixed rounds of the view `v` of `t`, with these steps after its creation and a rule `r` in its fill.
    fn rounds(steps: &[&str], action: &str, workload_table: &str) -> Rounds {
        let text = format!(
            r#"# Goal.
            title = "x"
            step = [
                {{ sql = "CREATE TABLE t (k INT PRIMARY KEY)" }},
                {{ sql = "CREATE TABLE u (k INT PRIMARY KEY)" }},
                {{ sql = "INSERT INTO t VALUES (1)" }},
                {{ sql = "CREATE MATERIALIZED VIEW v AS SELECT k FROM t" }},
                {}
            ]
            on = [{{ name = "r", fill = "v", progress = "50%", do = {action} }}]
            workload = [{{ name = "w", kind = "mutate", table = "{workload_table}", ops = 5, mix = {{ insert = 1 }} }}]
            expect = {{ holds = ["SELECT 1"] }}"#,
            steps.join(", ")
        );
        let scenario = crate::scenario::Scenario::parse(&text, "x.toml", "x", std::path::Path::new("."));
        let plan = Plan::resolve(&scenario.unwrap_or_else(|err| panic!("{err}")), 1);
        Outline::of(&plan).fixed(Name::of("v"), &BTreeSet::from(["t"]), &|_| true).rounds
    }

    #[test]
    fn a_round_is_fixed_unless_a_write_to_its_source_may_race_with_its_start() {
        let wait = "{ sql = 'WAIT FOR MATERIALIZED VIEW v' }";
        let write = "{ sql = 'DELETE FROM t' }";
        let crash = "{ crash = 'it' }";
        assert_eq!(rounds(&[wait, write], crash, "u"), Rounds::All);
        assert_eq!(rounds(&[write, wait], crash, "u"), Rounds::None);
        assert_eq!(rounds(&[wait], crash, "t"), Rounds::None);
        assert_eq!(rounds(&[wait], write, "u"), Rounds::First);
        assert_eq!(rounds(&[wait], "{ sql = 'START WORKLOAD w' }", "t"), Rounds::First);
        assert_eq!(rounds(&["{ wait = { fired = 'r' } }", write, wait], crash, "u"), Rounds::First);
    }
}
