//! What a scenario fixes about its fills, and what the schedule decides.
//!
//! A fill snapshot is one file for all seeds. So the plan alone decides which facts it states exactly and which as bounds. The
//! facts themselves come from the run.

use std::collections::BTreeSet;

use engine::options::Options;
use engine::sql::{Statement, WaitFor, parse};

use crate::plan::Plan;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::{Outage, Properties};
use crate::scenario::period::Period;
use crate::scenario::progress::FillDetail;
use crate::scenario::steps::{all_steps, fault_of};
use crate::scenario::target::{Region, Regions, Target};
use crate::scenario::{Action, Step, Trigger, Until, WorkloadKind};

/// The detail of the plan's fill snapshot; none if it has none.
pub(super) fn of(plan: &Plan) -> Option<FillDetail> {
    let has_rule = plan.rules.iter().any(|rule| matches!(rule.on, Trigger::Fill(_)));
    let inferred = || if writes_may_race(plan) { FillDetail::Bounds } else { FillDetail::Exact };
    plan.expect.fills.or_else(|| has_rule.then(inferred))
}

/// Whether rows or the size of batches may change while a fill runs.
fn writes_may_race(plan: &Plan) -> bool {
    let mut order = Order::default();
    order.follow(&plan.steps);
    order.races
        || plan.workloads.iter().any(|workload| !matches!(workload.kind, WorkloadKind::Check { .. }))
        || plan.rules.iter().any(|rule| disturbs(&rule.fault))
}

fn disturbs(fault: &Fault) -> bool {
    match fault {
        Fault::Sql(sql) => parse(sql).is_ok_and(|statement| writes(&statement)),
        Fault::Option(options) => options.keys().any(|name| name.starts_with("fill_")),
        _ => false,
    }
}

fn writes(statement: &Statement) -> bool {
    matches!(statement, Statement::Insert(_) | Statement::Change(_) | Statement::TruncateTable { .. })
}

/// Follows the steps, to see whether a write and a fill are ever open at the same time.
#[derive(Default)]
struct Order {
    /// Views and indexes that were created and not waited for.
    filling: BTreeSet<String>,
    /// Writes that were started and not joined.
    writing: BTreeSet<String>,
    races: bool,
}

impl Order {
    fn follow(&mut self, steps: &[Step]) {
        for step in steps {
            match &step.action {
                Action::Sql(step) => {
                    parse(&step.sql).into_iter().for_each(|parsed| self.statement(parsed, &step.start))
                }
                Action::Load(load) => self.write(&load.start),
                Action::Join(name) => drop(self.writing.remove(name)),
                Action::Wait(wait) => {
                    if let Until::Ready(name) = &wait.until {
                        self.filling.remove(name);
                    }
                }
                // Twice, because its end comes before its start.
                Action::Repeat { steps, .. } => (0..2).for_each(|_| self.follow(steps)),
                Action::Fault(fault) => self.races |= disturbs(fault),
                Action::Check(_) | Action::Sleep(_) | Action::Produce(_) => {}
            }
            self.races |= !self.filling.is_empty() && !self.writing.is_empty();
        }
    }

    fn statement(&mut self, statement: Statement, start: &Option<String>) {
        match statement {
            Statement::CreateView(view) => drop(self.filling.insert(view.name)),
            Statement::RefillView { name } | Statement::CreateIndex { name, .. } => drop(self.filling.insert(name)),
            Statement::WaitFor { what: WaitFor::View(name) | WaitFor::Index { name, .. }, .. } if start.is_none() => {
                self.filling.remove(&name);
            }
            // Its messages arrive at a time that no step fixes.
            Statement::CreateTable(table) if table.source.is_some() => self.races = true,
            Statement::CreateTable(table) => self.races |= table.options.iter().any(|(name, _)| name == "ttl"),
            other if writes(&other) => self.write(start),
            _ => {}
        }
    }

    fn write(&mut self, start: &Option<String>) {
        self.races |= !self.filling.is_empty();
        self.writing.extend(start.clone());
    }
}

/// What a fault does to the leader of a source region, under every schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Impact {
    /// That leader may go on.
    Uncertain,
    /// Its attempt ends. The same node may lead next.
    Ends,
    /// Another node takes over.
    Moves,
}

/// What `fault` does to the leader of `source`.
pub(super) fn impact(fault: &Fault, source: &Region, options: &Options) -> Impact {
    // Long enough for a split vote and a second election.
    let is_long = |time: Option<Period>| time.is_none_or(|time| time.ms >= 3 * options.election_max_ms);
    let Properties { outage, targets, .. } = fault.properties();
    let leads = targets.iter().any(|target| is_leader_of(target, source));
    let of_table = |target: &&Target| matches!((target, source), (Target::EveryLeader(a), Region::Of(b, _)) if a == b);
    match outage {
        Outage::Down(time) | Outage::Unreachable(time) if leads && is_long(time) => Impact::Moves,
        Outage::Down(_) | Outage::Interrupted if leads || targets.contains(&&Target::EveryNode) => Impact::Ends,
        Outage::Down(_) if targets.iter().any(of_table) => Impact::Ends,
        Outage::Handover(Regions::One(region), None) if is_source(region, source) => Impact::Moves,
        Outage::Handover(Regions::One(region), Some(_)) if is_source(region, source) => Impact::Ends,
        Outage::Uncertain | Outage::Down(_) | Outage::Interrupted | Outage::Unreachable(_) | Outage::Handover(..) => {
            Impact::Uncertain
        }
    }
}

/// Whether a rule that watches `source` means its leader by `target`.
pub(super) fn is_leader_of(target: &Target, source: &Region) -> bool {
    matches!(target, Target::It) || matches!(target, Target::Leader(region) if is_source(region, source))
}

/// Whether a rule that watches `source` means it by `region`.
pub(super) fn is_source(region: &Region, source: &Region) -> bool {
    *region == Region::It || region == source
}

/// Whether the plan has one rule and no other fault.
pub(super) fn has_one_fault(plan: &Plan) -> bool {
    plan.rules.len() == 1 && plan.faults.is_empty() && all_steps(&plan.steps).into_iter().find_map(fault_of).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The detail of a scenario with a progress rule and these statements after the view's creation.
    fn detail(statements: &[&str], rest: &str) -> Option<FillDetail> {
        let created = ["CREATE TABLE t (k INT PRIMARY KEY)", "INSERT INTO t VALUES (1)"];
        let all = created.iter().chain(&["CREATE MATERIALIZED VIEW v AS SELECT k FROM t"]).chain(statements);
        let steps: String = all.map(|sql| format!("[[step]]\nsql = \"{sql}\"\n")).collect();
        let rule = "[[on]]\nfill = \"v\"\nprogress = \"50%\"\ndo = { crash = \"it\" }";
        let text = format!("# Goal.\ntitle = \"x\"\n{steps}{rule}\n[expect]\nholds = [\"SELECT 1\"]\n{rest}");
        let scenario = crate::scenario::parse(&text, "x.toml", "x", std::path::Path::new("."));
        of(&Plan::resolve(&scenario.unwrap_or_else(|err| panic!("{err}")), 1))
    }

    #[test]
    fn positions_are_exact_unless_a_write_may_race_with_the_fill() {
        let (wait, write) = ("WAIT FOR MATERIALIZED VIEW v", "DELETE FROM t");
        assert_eq!(detail(&[wait, write], ""), Some(FillDetail::Exact));
        assert_eq!(detail(&[write, wait], ""), Some(FillDetail::Bounds));
        assert_eq!(detail(&[write, wait], "fills = \"exact\""), Some(FillDetail::Exact));
        let workload = "[[workload]]\nkind = \"mutate\"\ntable = \"t\"\nops = 5\nmix = { insert = 1 }";
        assert_eq!(detail(&[wait], workload), Some(FillDetail::Bounds));
    }
}
