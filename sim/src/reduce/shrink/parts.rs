//! The parts of a scenario as the shrinker sees them: how many there are, and what each needs of the others.
//!
//! A step is known by its line. Lines are those of the original file, or new numbers for new steps, and never change.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::plan::Plan;
use crate::scenario::clients::names as client_names;
use crate::scenario::fault::properties::{End, Role};
use crate::scenario::fault::{Fault, Profile};
use crate::scenario::rule_sql::started_workload;
use crate::scenario::steps::{all_steps, each_step, fault_of, retain_steps};
use crate::scenario::{Action, Rule, Scenario, Statement, Step, Until, Wait, Workload, WorkloadKind};
use crate::statement::{facts, kind};
use crate::text::counted;

/// How large a scenario is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// Fault steps, rules (once for each of their `times`) and the faults of storms. The end of a fault is not counted.
    pub faults: u64,
    /// Statements, checks, batches of loads and operations of workloads.
    pub statements: u64,
}

impl Size {
    /// The size of a plan. A load of a whole file counts as one statement.
    pub(crate) fn of_resolved(plan: &Plan) -> Size {
        let mut size = Size::of_steps(&plan.steps);
        for rule in &plan.rules {
            let once = Size::of_steps(&rule.steps);
            size.faults += once.faults * rule.times;
            size.statements += once.statements * rule.times;
        }
        let open = open_faults(&plan.steps, plan.rules.iter().flat_map(Rule::open_faults));
        let ends = needed_ends(&plan.steps, &open);
        let is_restart = |step: &&Step| matches!(step.action, Action::Fault(Fault::Restart(_)));
        size.faults -= plan.steps.iter().filter(is_restart).filter(|step| ends.contains(&step.id())).count() as u64;
        size.faults += plan.faults.len() as u64;
        size.statements += plan.workloads.iter().map(|workload| workload.ops).sum::<u64>();
        size.statements += (plan.expect.holds.len() + plan.expect.result.len()) as u64;
        size
    }

    /// The size of a scenario at a seed.
    pub(crate) fn of_scenario(scenario: &Scenario, seed: u64, profile: Profile) -> Size {
        Size::of_resolved(&Plan::resolve_as(scenario, seed, profile))
    }

    fn of_steps(steps: &[Step]) -> Size {
        let mut size = Size::default();
        for step in steps {
            match &step.action {
                Action::Sql(_) | Action::Check(_) | Action::Produce(_) | Action::Ending(_) => size.statements += 1,
                Action::Load(load) => size.statements += load.rows.map_or(1, |rows| rows.div_ceil(load.batch.max(1))),
                Action::Fault(fault) => size.add(fault),
                Action::Repeat { times, steps } => {
                    let once = Size::of_steps(steps);
                    size.faults += once.faults * u64::from(*times);
                    size.statements += once.statements * u64::from(*times);
                }
                Action::Join(_) | Action::Wait(_) | Action::Sleep(_) | Action::Measure(_) => {}
            }
        }
        size
    }

    fn add(&mut self, fault: &Fault) {
        match fault.properties().role {
            Role::Statement => self.statements += 1,
            Role::Disruption | Role::Ends(End::Restart) => self.faults += 1,
            Role::Setting | Role::Ends(_) => {}
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} and {}", counted(self.faults, "fault"), counted(self.statements, "statement"))
    }
}

/// The first line that no step, rule or `holds` query has. All lines after it are free too.
pub(crate) fn free_line(scenario: &Scenario) -> u32 {
    let steps = scenario.listed_steps().into_iter().map(|step| step.id());
    let rules = scenario.rules.iter().map(|drawn| drawn.rule.line);
    steps.chain(rules).chain(scenario.expect.holds.iter().map(|held| held.line)).max().unwrap_or(0) + 1
}

/// The faults of all steps and rules.
pub(crate) fn faults(scenario: &Scenario) -> Vec<&Fault> {
    let steps = all_steps(&scenario.steps).into_iter().filter_map(fault_of);
    steps.chain(scenario.rules.iter().flat_map(|drawn| drawn.rule.faults())).collect()
}

/// Whether `fault` lasts until a step like `end`.
pub(crate) fn is_ended_by(fault: &Fault, end: &Fault) -> bool {
    fault.properties().awaits.map(Role::Ends) == Some(end.properties().role)
}

/// The faults that need an end, each with its position among all steps. That of a rule is 0.
fn open_faults<'a>(steps: &'a [Step], rules: impl Iterator<Item = &'a Fault>) -> Vec<(usize, &'a Fault)> {
    let steps = all_steps(steps).into_iter().enumerate().filter_map(|(at, step)| Some((at + 1, fault_of(step)?)));
    steps.chain(rules.map(|fault| (0, fault))).filter(|(_, fault)| fault.properties().awaits.is_some()).collect()
}

/// The lines of the steps that end one of the `open` faults.
fn needed_ends(steps: &[Step], open: &[(usize, &Fault)]) -> BTreeSet<u32> {
    let steps = all_steps(steps);
    let mut needed = BTreeSet::new();
    for (at, fault) in open {
        let later = steps[*at..].iter().filter_map(|step| Some((step.id(), fault_of(step)?)));
        let ends: Vec<(u32, &Fault)> = later.filter(|(_, end)| is_ended_by(fault, end)).collect();
        let fits = |end: &Fault| *end == Fault::Heal || end.targets() == fault.targets();
        match ends.iter().find(|(_, end)| fits(end)).filter(|_| *at > 0) {
            Some((line, _)) => drop(needed.insert(*line)),
            // Which of them reaches the node is decided by the run.
            None => needed.extend(ends.iter().map(|(line, _)| *line)),
        }
    }
    needed
}

/// The lines of the steps and rules that end a fault of the scenario.
pub(crate) fn ends(scenario: &Scenario) -> BTreeSet<u32> {
    let open = open_faults(&scenario.steps, scenario.rules.iter().flat_map(|drawn| drawn.rule.open_faults()));
    let mut ends = needed_ends(&scenario.steps, &open);
    let rules = scenario.rules.iter().map(|drawn| &drawn.rule);
    let rules = rules.filter(|rule| rule.faults().any(|end| open.iter().any(|(_, fault)| is_ended_by(fault, end))));
    ends.extend(rules.map(|rule| rule.line));
    ends
}

/// The name of the table, view, index, pin or column that a step creates.
pub(crate) fn made_by(step: &Step) -> Option<String> {
    let Action::Sql(Statement { sql, error: None, .. }) = &step.action else { return None };
    if kind(sql)?.is_write() {
        return None;
    }
    Some(facts(sql)?.creates?.to_lowercase())
}

/// The words in all texts of a part, in lower case. The names that it needs are among them.
pub(crate) fn words(part: &impl Serialize) -> BTreeSet<String> {
    let mut words = BTreeSet::new();
    each_text(&mut serde_json::to_value(part).unwrap_or_default(), &mut |text| {
        let all = text.split(|c: char| !c.is_alphanumeric() && c != '_');
        words.extend(all.filter(|word| !word.is_empty()).map(str::to_lowercase));
    });
    words
}

/// The tables and views that a workload needs are among these words.
pub(crate) fn workload_words(workload: &Workload) -> BTreeSet<String> {
    match &workload.kind {
        WorkloadKind::Nexmark => ["person", "auction", "bid"].map(String::from).into(),
        kind => words(kind),
    }
}

/// Renames nodes (`n2`) or regions (`flights/1`) in all faults, waits, rules and clients.
pub(crate) fn rename(scenario: &mut Scenario, new: &impl Fn(&str) -> Option<String>) {
    let in_step = &mut |step: &mut Step| match &mut step.action {
        Action::Fault(fault) => reword(fault, new),
        Action::Wait(wait) => reword(wait, new),
        Action::Sql(statement) => reword(&mut statement.node, new),
        _ => {}
    };
    each_step(&mut scenario.steps, in_step);
    for drawn in &mut scenario.rules {
        reword(&mut drawn.rule.on, new);
        each_step(&mut drawn.rule.steps, in_step);
    }
    scenario.storms.iter_mut().for_each(|storm| reword(&mut storm.targets, new));
    scenario.cluster.first_leaders.values_mut().for_each(|node| reword(node, new));
    scenario.cluster.clients.values_mut().for_each(|client| reword(&mut client.beside, new));
}

fn reword<T: Serialize + DeserializeOwned>(part: &mut T, new: &impl Fn(&str) -> Option<String>) {
    let mut value = serde_json::to_value(&*part).unwrap_or_default();
    each_text(&mut value, &mut |text| {
        *text = text.split(' ').map(|word| new(word).unwrap_or_else(|| word.to_string())).collect::<Vec<_>>().join(" ");
    });
    if let Ok(reworded) = serde_json::from_value(value) {
        *part = reworded;
    }
}

fn each_text(value: &mut Value, change: &mut impl FnMut(&mut String)) {
    match value {
        Value::String(text) => change(text),
        Value::Array(items) => items.iter_mut().for_each(|item| each_text(item, change)),
        Value::Object(fields) => fields.values_mut().for_each(|field| each_text(field, change)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Removes from `after`, an edit of `before`, what cannot stay without the parts that the edit removed.
pub(crate) fn remove_orphans(before: &Scenario, after: &mut Scenario) {
    let made =
        |scenario: &Scenario| -> BTreeSet<String> { scenario.listed_steps().into_iter().filter_map(made_by).collect() };
    let (made_before, mut gone) = (made(before), BTreeSet::new());
    // A view that goes with its table takes its own readers along.
    loop {
        let missing = &made_before - &made(after);
        if missing == gone {
            break;
        }
        gone = missing;
        let is_repeat = |step: &Step| matches!(step.action, Action::Repeat { .. });
        retain_everywhere(after, &|step| is_repeat(step) || words(&step.action).is_disjoint(&gone));
        after.rules.retain(|drawn| words(&(&drawn.rule.on, &drawn.rule.each)).is_disjoint(&gone));
        after.workloads.retain(|workload| workload_words(workload).is_disjoint(&gone));
        after.storms.retain(|storm| words(&storm.targets).is_disjoint(&gone));
        after.expect.holds.retain(|held| words(&held.sql).is_disjoint(&gone));
    }

    let idle_ends = &ends(before) - &ends(after);
    after.rules.retain(|drawn| drawn.rule.is_script() || !idle_ends.contains(&drawn.rule.line));
    let is_gone = |name: &String| after.workloads.iter().all(|kept| kept.name != *name);
    for gone in Vec::from_iter(before.workloads.iter().filter(|one| is_gone(&one.name))) {
        let starts_it = |fault: &Fault| matches!(fault, Fault::Sql(sql) if started_workload(sql) == Some(&gone.name));
        retain_everywhere(after, &|step| !fault_of(step).is_some_and(starts_it));
    }
    let started: BTreeSet<String> = after.listed_steps().into_iter().filter_map(started_by).cloned().collect();
    let rules = BTreeSet::from_iter(after.rules.iter().map(|drawn| drawn.rule.name.clone()));
    after.storms.retain(|storm| storm.after_rule.as_ref().is_none_or(|rule| rules.contains(rule)));
    retain_steps(&mut after.steps, &|step| fault_of(step).is_none() || !idle_ends.contains(&step.id()));
    retain_everywhere(after, &|step| match &step.action {
        Action::Join(name) => started.contains(name),
        Action::Wait(Wait { until: Until::Fired(rule), .. }) => rules.contains(rule),
        _ => true,
    });

    let clients = Vec::from_iter(client_names(&after.listed_steps(), &after.workloads).into_iter().map(String::from));
    after.cluster.clients.retain(|name, _| clients.contains(name));
}

/// Keeps the steps that `stays` names, also in rules. A rule goes with its last step.
pub(crate) fn retain_everywhere(scenario: &mut Scenario, stays: &impl Fn(&Step) -> bool) {
    retain_steps(&mut scenario.steps, stays);
    for drawn in &mut scenario.rules {
        if !all_steps(&drawn.rule.steps).into_iter().all(stays) {
            drawn.rule.edit_steps(|steps| retain_steps(steps, stays));
        }
    }
    scenario.rules.retain(|drawn| !drawn.rule.steps.is_empty());
}

/// The name under which a step goes on beside the later ones.
fn started_by(step: &Step) -> Option<&String> {
    match &step.action {
        Action::Sql(statement) => statement.start.as_ref(),
        Action::Load(load) => load.start.as_ref(),
        _ => None,
    }
}
