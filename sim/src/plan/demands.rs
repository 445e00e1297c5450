//! Lists what a plan demands, before it runs. Pure.

use std::collections::BTreeSet;

use super::{Origin, Plan};
use crate::oracle::{NAMES, PARTS, ledger};
use crate::outcome::account::{Account, Demand, Kind, Need, Skip};
use crate::outcome::line::Line;
use crate::scenario::answer::Answer;
use crate::scenario::ending::Ending;
use crate::scenario::steps::all_steps;
use crate::scenario::{Action, Held, Step};

/// The most characters of a statement in the name of a demand.
const NAME_MAX: usize = 200;

impl Plan {
    /// The need of a fault, and of anything else that `may_idle` lets miss.
    pub(crate) fn need_of_effects(&self) -> Need {
        if self.expect.may_idle { Need::Optional } else { Need::EachRun }
    }

    /// The label of each kind of fault in each storm.
    pub(crate) fn storm_kinds(&self) -> BTreeSet<&str> {
        self.faults.iter().filter(|fault| fault.label() != fault.storm()).map(|fault| fault.label()).collect()
    }

    /// The checked statements, each with the number of its line.
    pub(crate) fn queries(&self) -> Vec<(u32, String)> {
        let of_steps = self.listed_steps().into_iter().filter_map(|step| match &step.action {
            Action::Sql(one) if step.demand().is_some() => Some((step.id(), one.sql.clone())),
            Action::Check(sql) => Some((step.id(), sql.clone())),
            _ => None,
        });
        of_steps.chain(self.expect.holds.iter().map(|held| (held.line, held.sql.clone()))).collect()
    }

    /// The account of a run that has not begun. The sweep adds the snapshots and the cell.
    pub(crate) fn demands(&self) -> Account {
        // Under `may_idle`, faults may miss, and may keep a run from some of its checks.
        let of_faults = self.need_of_effects();
        let of_checks = of_faults.max(Need::SomeRun);
        let mut account = Account::default();
        for demand in &self.dropped {
            account
                .list(demand.clone(), Need::Optional)
                .skip(if self.origin == Origin::Varied { Skip::Varied } else { Skip::Relaxed }, 1);
        }
        let mut list = |demand, need| _ = account.list(demand, need);

        for demand in all_steps(&self.steps).into_iter().filter_map(Step::demand) {
            let needs_fault = demand.kind == Kind::Ending && demand.name == Ending::Outlast.to_string();
            let need = if demand.kind == Kind::Fault || needs_fault { of_faults } else { of_checks };
            list(demand, need);
        }
        self.rules.iter().for_each(|rule| list(Demand::new(Kind::Rule, &rule.name), of_faults));
        // A rule that need not fire cannot promise the checks of its script.
        self.scripted_steps().filter_map(Step::demand).for_each(|demand| list(demand, of_faults));
        self.faults.iter().for_each(|fault| list(Demand::new(Kind::Fault, fault.storm()), of_faults));
        // One effect is enough for a storm. The sweep names each of its kinds that never has one.
        self.storm_kinds().into_iter().for_each(|label| list(Demand::new(Kind::Fault, label), Need::Optional));
        self.cluster.environment.keys().for_each(|key| list(Demand::new(Kind::Environment, key), of_faults));
        self.workloads.iter().for_each(|workload| list(Demand::new(Kind::Workload, &workload.name), of_checks));
        (1..=self.branches.len()).for_each(|number| list(Demand::new(Kind::Branch, number), Need::EachRun));

        self.expect.happened.iter().for_each(|claim| list(Demand::new(Kind::Claim, claim), Need::EachRun));
        self.expect.holds.iter().for_each(|held| list(held.demand(), Need::EachRun));
        self.expect.result.iter().for_each(|query| list(Demand::result(query), Need::EachRun));

        // The run lowers the need of an oracle that had nothing to check. It raises that of the ledger if rows are given up.
        NAMES.iter().for_each(|name| list(Demand::oracle(name), Need::EachRun));
        PARTS.iter().chain([&ledger::NAME]).for_each(|name| list(Demand::oracle(name), Need::Optional));
        account
    }
}

impl Step {
    /// What the step demands, beyond its own end.
    pub(crate) fn demand(&self) -> Option<Demand> {
        let demand = match &self.action {
            Action::Sql(one) if one.answers().iter().any(Answer::is_expectation) => of_statement(Kind::Reply, &one.sql),
            Action::Check(sql) => of_statement(Kind::Reply, sql),
            Action::Fault(fault) => Demand::new(Kind::Fault, fault),
            Action::Ending(part) => Demand::new(Kind::Ending, part),
            Action::Sql(_)
            | Action::Load(_)
            | Action::Join(_)
            | Action::Wait(_)
            | Action::Sleep(_)
            | Action::Repeat { .. }
            | Action::Produce(_)
            | Action::Measure(_) => return None,
        };
        Some(demand.at(&self.line))
    }
}

impl Held {
    pub(crate) fn demand(&self) -> Demand {
        of_statement(Kind::Query, &self.sql).at(Line::Own(self.line))
    }
}

impl Demand {
    /// A step's write or load, which reports its effect.
    pub(crate) fn write(text: &str, line: &Line) -> Demand {
        of_statement(Kind::Write, text).at(line)
    }

    /// A query of `result` returns its rows.
    pub(crate) fn result(query: &str) -> Demand {
        of_statement(Kind::Query, query).at("result")
    }
}

fn of_statement(kind: Kind, sql: &str) -> Demand {
    let text = Vec::from_iter(sql.split_whitespace()).join(" ");
    match text.char_indices().nth(NAME_MAX) {
        // The checksum keeps two long statements of one line apart.
        Some((end, _)) => Demand::new(kind, format!("{}.. {:08x}", &text[..end], crc32fast::hash(text.as_bytes()))),
        None => Demand::new(kind, text),
    }
}
