//! The `do` of a rule: a lone fault, or a [script](crate::scenario::rule_steps).

use std::ops::Range;

use super::sql::is_file;
use super::{Decoder, Node, copy};
use crate::scenario::dry_run::Task;
use crate::scenario::fault::Fault;
use crate::scenario::order::hold::blocked_steps;
use crate::scenario::rule_steps::lone;
use crate::scenario::steps::all_steps;
use crate::scenario::{Action, DrawnRule, Step, rule_sql};

impl Decoder<'_> {
    /// The steps of the rule with this name.
    pub(super) fn rule_steps(&mut self, rule: &Node, name: &str) -> Option<Vec<Step>> {
        let items = rule.items("do");
        match items {
            [] => {
                let message = "expected `do = { .. }` or `do = [{ .. }, ..]`: the steps that the rule triggers";
                return self.refuse(rule.at("do"), message);
            }
            [only] if is_lone_sql(only) => return Some(lone(self.lone_sql(only.child("sql")?))),
            _ => {}
        }

        let first_task = self.tasks.len();
        self.in_rule = true;
        let placed = self.placed_steps(items, " in the same `do`");
        self.in_rule = false;
        let tasks = self.tasks.split_off(first_task);
        self.tasks.extend(tasks.into_iter().filter_map(|(at, task)| Some((at, at_any_time(task)?))));

        for (at, step) in &placed {
            let is_of_the_run = |step: &&Step| matches!(step.action, Action::Measure(_) | Action::Ending(_));
            if all_steps(std::slice::from_ref(step)).iter().any(is_of_the_run) {
                self.source.wrong(at.clone(), "a rule cannot have `measure` or `ending`: put it into `step`");
            }
        }
        let (places, steps): (Vec<Range<usize>>, Vec<Step>) = placed.into_iter().unzip();
        self.script_places.insert(name.to_string(), places);
        (!steps.is_empty()).then_some(steps)
    }

    fn lone_sql(&mut self, sql: &Node) -> Fault {
        if sql.text().trim().is_empty() {
            self.source.wrong(sql.span(), "expected a statement");
        }
        let statements = rule_sql::statements(sql.text());
        for statement in &statements {
            match rule_sql::started_workload(statement) {
                Some(_) if statements.len() > 1 => self.source.wrong(sql.span(), START_ALONE),
                Some(name) => self.names.workloads.push((sql.span(), name.to_string())),
                None => {
                    self.parse_part(sql, statement, &[]);
                    self.tasks.push((sql.span(), Task::Anytime(statement.clone())));
                }
            }
        }
        Fault::Sql(sql.text().to_string())
    }

    /// The step of a script whose `sql` is `START WORKLOAD`.
    pub(super) fn workload_start(&mut self, step: &Node, sql: &Node) -> Option<Fault> {
        if step.children.len() > 1 { self.refuse(step.span(), START_ALONE) } else { Some(self.lone_sql(sql)) }
    }

    /// Refuses each step of a script that waits for something which that script holds up.
    pub(super) fn check_scripts(&mut self, steps: &[Step], rules: &[DrawnRule]) {
        if !self.source.is_right() {
            return;
        }
        let rules = Vec::from_iter(rules.iter().map(|drawn| &drawn.rule));
        for blocked in blocked_steps(steps, &rules) {
            if let Some(why) = blocked.refusal {
                self.source.wrong(self.script_places[&rules[blocked.rule].name][blocked.step].clone(), why);
            }
        }
    }
}

pub(super) const START_ALONE: &str = "START WORKLOAD needs a step of its own, without other keys";

/// Whether the step has only `sql`, with statements that are sent as they are written.
fn is_lone_sql(step: &Node) -> bool {
    let is_sent = |sql: &str| !is_file(sql) && !rule_sql::statements(sql).iter().any(|sql| copy::is_copy(sql));
    step.children.len() == 1 && step.child("sql").is_some_and(|sql| is_sent(sql.text()))
}

/// What a dry run can check of a script's step. It does not know which tables exist when the rule fires.
fn at_any_time(task: Task) -> Option<Task> {
    match task {
        Task::Sql(statement) if statement.answers().iter().all(|answer| answer.error.is_some()) => None,
        Task::Sql(statement) => Some(Task::Anytime(statement.sql)),
        Task::Query(sql) => Some(Task::Anytime(sql)),
        Task::Load(_) | Task::Join(_) => None,
        other => Some(other),
    }
}
