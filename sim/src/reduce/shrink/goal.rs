//! The failure that a smaller scenario must have, and the changes that would fake it.
//!
//! An oracle's finding or a panic is a bug in any scenario. A failed expectation is not: a query that expects ten rows
//! also fails if the shrinker removes an INSERT. [`Goal::allows`] refuses the changes that could fail a correct engine.

use std::collections::BTreeSet;

use super::parts::{ends, faults, made_by, words, workload_words};
use crate::outcome::Outcome;
use crate::outcome::cause::{CHECK_FAILED, Cause, headline};
use crate::outcome::report::Report;
use crate::scenario::build::statement;
use crate::scenario::fault::{Fault, Profile};
use crate::scenario::steps::{all_steps, fault_of, retain_steps};
use crate::scenario::{Action, DrawnRule, Rule, Scenario, Statement, Step, Until, WorkloadKind};
use crate::statement::{Kind, facts, kind};
use crate::text::without_numbers;

/// A failure, and what the scenario must keep for it to mean the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Goal {
    /// How the run ends.
    pub outcome: Outcome,
    /// The signature. That of a failed step has the step's line and the scenario's name, and so changes with the file.
    pub signature: String,
    /// The step or `holds` query that failed. None if an oracle, a panic or the budget ended the run.
    pub line: Option<u32>,
    /// How that step failed: the code of its error, or the first words of the message. Of a broken claim: its text.
    pub cause: String,
    /// Whether a claim of `happened` is beyond its bound.
    pub is_of_a_claim: bool,
    /// Whether the query of a `check` workload has returned a row.
    pub is_of_a_check: bool,
    /// How far storms go.
    pub profile: Profile,
    /// The scenario passes without its faults, and so must each candidate. That shows that its expectation still holds.
    pub has_control: bool,
}

/// What a failed expectation depends on.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Grounds {
    /// The tables and views whose rows decide it.
    pub relations: BTreeSet<String>,
    /// With fewer inserted rows a correct engine still meets it.
    pub is_monotone: bool,
    /// It expects an effect of the faults.
    pub needs_faults: bool,
}

impl Goal {
    /// The failure of `report`.
    pub(crate) fn of(report: &Report, profile: Profile) -> Goal {
        let what = report.failure.as_ref().map_or("", |failure| failure.what.as_str());
        let line = report.failed_line();
        let cause = match &report.cause {
            Some(Cause::Claim(claim)) => claim.clone(),
            _ => line.and(what.split_once(": ")).map_or_else(String::new, |(_, message)| cause(message)),
        };
        Goal {
            outcome: report.outcome,
            signature: report.signature.clone(),
            line,
            cause,
            is_of_a_claim: matches!(report.cause, Some(Cause::Claim(_))),
            is_of_a_check: matches!(&report.cause, Some(Cause::Oracle(_, finding)) if finding == CHECK_FAILED),
            profile,
            has_control: false,
        }
    }

    /// Whether the run failed in this way.
    pub(crate) fn is_met(&self, report: &Report) -> bool {
        let found = Goal::of(report, self.profile);
        match self.line {
            Some(_) => (found.outcome, found.line, &found.cause) == (self.outcome, self.line, &self.cause),
            None if self.claim().is_some() => found.claim() == self.claim(),
            None => found.signature == self.signature,
        }
    }

    /// The claim of `happened` whose bound was exceeded, if that is the failure.
    pub(crate) fn claim(&self) -> Option<&str> {
        self.is_of_a_claim.then_some(self.cause.as_str())
    }

    /// Whether a mistake in the scenario could cause it too.
    pub(crate) fn is_expectation(&self) -> bool {
        self.line.is_some() || self.outcome == Outcome::Liveness || self.is_of_a_check || self.claim().is_some()
    }

    /// Whether `after`, an edit of `before`, passes on a correct engine if `before` does.
    pub(crate) fn allows(&self, before: &Scenario, after: &Scenario) -> bool {
        let steps = after.listed_steps();
        let stays = |step: &&Step| steps.iter().any(|kept| kept.id() == step.id() && is_same(step, kept));
        let grounds = self.grounds(before);
        let pinned = self.pinned(&before.steps, after, &grounds);
        let rule_stays = |drawn: &DrawnRule| match drawn.rule.lone_fault() {
            Some(fault) => !(grounds.needs_faults || grounds.is_written_by(fault)) || after.rules.contains(drawn),
            None => {
                let pinned = self.pinned(&drawn.rule.steps, after, &grounds);
                let kept = after.rules.iter().find(|kept| has_same_trigger(&kept.rule, &drawn.rule));
                let kept = kept.map_or_else(Vec::new, |kept| all_steps(&kept.rule.steps));
                // A fault that is left alone has lost its line.
                let is_kept = |step: &Step, kept: &Step| [0, step.id()].contains(&kept.id()) && is_same(step, kept);
                pinned.iter().all(|step| kept.iter().any(|kept| is_kept(step, kept)))
            }
        };
        let feeds = |words: BTreeSet<String>| !grounds.is_monotone && !words.is_disjoint(&grounds.relations);
        let mut workloads = before.workloads.iter().filter(|workload| feeds(workload_words(workload)));
        let lines = steps.iter().map(|step| step.id()).chain(after.rules.iter().map(|drawn| drawn.rule.line));
        let lost_ends = &ends(before) - &lines.collect();
        pinned.iter().all(stays)
            && after.expect.holds == before.expect.holds
            && before.rules.iter().all(rule_stays)
            && workloads.all(|workload| after.workloads.contains(workload))
            && (!grounds.needs_faults || (&before.storms, &before.cluster) == (&after.storms, &after.cluster))
            && (lost_ends.is_empty() || !needs_any(before, after, &lost_ends))
    }

    /// Whether the cluster may lose nodes and replicas: no fault relies on the other replicas.
    pub(crate) fn may_thin(scenario: &Scenario) -> bool {
        let relies = |fault: &&Fault| fault.properties().needs_replicas() || fault.properties().awaits.is_some();
        scenario.storms.is_empty() && scenario.cluster.store.is_none() && !faults(scenario).iter().any(relies)
    }

    /// What the expectation depends on. Nothing if there is none, or if the control run checks it.
    pub(crate) fn grounds(&self, scenario: &Scenario) -> Grounds {
        if self.has_control || !self.is_expectation() {
            return Grounds::default();
        }
        let steps = scenario.listed_steps();
        if self.claim().is_some() {
            let relations = steps.iter().copied().filter_map(made_by).collect();
            return Grounds { relations, is_monotone: false, needs_faults: true };
        }
        let step = steps.iter().find(|step| Some(step.id()) == self.line).map(|step| &step.action);
        let held = scenario.expect.holds.iter().find(|held| Some(held.line) == self.line).map(|held| &held.sql);
        let of_workloads = scenario.workloads.iter().filter_map(|workload| match &workload.kind {
            WorkloadKind::Check { query, .. } if self.is_of_a_check => Some(query),
            // It waits for rows.
            WorkloadKind::Increment { table, .. } if self.outcome == Outcome::Liveness => Some(table),
            _ => None,
        });
        let mut grounds = match (step, held) {
            (Some(Action::Check(query)), _) | (None, Some(query)) => Grounds::of_query(query),
            (Some(Action::Sql(one)), _) if *one != without_claims(one) => {
                let Grounds { relations, needs_faults, .. } = Grounds::of_query(&one.sql);
                Grounds {
                    relations,
                    is_monotone: false,
                    needs_faults: needs_faults || one.answers().iter().all(|answer| answer.error.is_some()),
                }
            }
            (Some(Action::Wait(wait)), _)
                if matches!(wait.until, Until::Event(_) | Until::Fired(_) | Until::Down(_)) =>
            {
                let relations = steps.iter().copied().filter_map(made_by).collect();
                Grounds { relations, is_monotone: false, needs_faults: true }
            }
            (Some(_), _) => Grounds::default(),
            (None, None) => Grounds { relations: words(&of_workloads.collect::<Vec<_>>()), ..Grounds::default() },
        };
        let made: Vec<(String, &Step)> = steps.iter().filter_map(|step| Some((made_by(step)?, *step))).collect();
        let names: BTreeSet<String> = made.iter().map(|(name, _)| name.clone()).collect();
        // What a script sees of its fill depends on the rows of that fill.
        let is_in_a_script = all_steps(&scenario.steps).iter().all(|own| Some(own.id()) != self.line) && step.is_some();
        grounds.relations =
            if is_in_a_script && grounds.needs_faults { names.clone() } else { &grounds.relations & &names };
        // A view comes after what it reads.
        for (name, step) in made.iter().rev() {
            if grounds.relations.contains(name) {
                let read = &words(&step.action) & &names;
                grounds.is_monotone &= read.len() == 1;
                grounds.relations.extend(read);
            }
        }
        grounds
    }

    /// The steps of one list that must stay as they are in `after`.
    fn pinned<'a>(&self, list: &'a [Step], after: &Scenario, grounds: &Grounds) -> Vec<&'a Step> {
        let steps = all_steps(list);
        // What lies between two damages may be the time that the replicas need to repair the first.
        let damages = after
            .listed_steps()
            .into_iter()
            .filter(|step| fault_of(step).is_some_and(|fault| fault.properties().needs_replicas()));
        let damages: Vec<usize> =
            damages.filter_map(|kept| steps.iter().position(|step| step.id() == kept.id())).collect();
        let repairs = |at: usize| damages.first().is_some_and(|first| *first < at) && damages.last() > Some(&at);
        let failed = steps.iter().position(|step| Some(step.id()) == self.line).unwrap_or(steps.len());
        let is_pinned = |at: usize, step: &Step| match &step.action {
            _ if at >= failed => at == failed,
            Action::Wait(_) | Action::Sleep(_) | Action::Measure(_) => {
                repairs(at) || grounds.needs_faults || grounds.may_lag()
            }
            Action::Fault(_) => grounds.needs_faults,
            Action::Load(load) => !grounds.is_monotone && grounds.relations.contains(&load.table),
            Action::Sql(one) => {
                grounds.is_changed_by(&one.sql) || repairs(at) && kind(&one.sql).is_some_and(Kind::is_wait)
            }
            Action::Repeat { steps, .. } => !words(steps).is_disjoint(&grounds.relations) && !grounds.is_monotone,
            Action::Join(_) => !grounds.relations.is_empty() && !grounds.is_monotone,
            Action::Produce(_) => !grounds.relations.is_empty() && !grounds.is_monotone,
            Action::Check(_) | Action::Ending(_) => false,
        };
        steps.iter().enumerate().filter(|(at, step)| is_pinned(*at, step)).map(|(_, step)| *step).collect()
    }
}

impl Grounds {
    fn of_query(query: &str) -> Grounds {
        // Too many names only keep more steps.
        let relations = words(&query);
        match facts(query) {
            // The engine compares two things of its own: they must agree whatever the rows are.
            Some(facts) if facts.kind.is_admin() => Grounds::default(),
            Some(facts) => {
                Grounds { relations, is_monotone: facts.is_monotone(), needs_faults: facts.reads_system_table() }
            }
            None => Grounds { relations, ..Grounds::default() },
        }
    }

    /// Whether it reads a view, which needs time to follow its table.
    fn may_lag(&self) -> bool {
        self.relations.len() > 1
    }

    fn is_changed_by(&self, sql: &str) -> bool {
        let is_harmless = match kind(sql) {
            Some(Kind::Query | Kind::Show | Kind::Explain) => true,
            Some(kind) if kind.is_admin() => !self.needs_faults,
            Some(kind) if kind == Kind::Insert || kind.is_create() => self.is_monotone,
            _ => false,
        };
        !is_harmless && !words(&sql).is_disjoint(&self.relations)
    }

    fn is_written_by(&self, fault: &Fault) -> bool {
        matches!(fault, Fault::Sql(sql) if self.is_changed_by(sql))
    }
}

/// The statement without what it expects of its answer.
pub(crate) fn without_claims(one: &Statement) -> Statement {
    let Statement { client, node, within, unknown, start, .. } = one.clone();
    Statement { client, node, within, unknown, start, ..statement(&one.sql) }
}

/// Whether a fault of `after` still needs one of the `lost` ends of `before`.
fn needs_any(before: &Scenario, after: &Scenario, lost: &BTreeSet<u32>) -> bool {
    let kept = all_steps(&after.steps).into_iter().map(|step| step.id());
    let kept: BTreeSet<u32> = kept.chain(after.rules.iter().map(|drawn| drawn.rule.line)).chain(lost.clone()).collect();
    let mut restored = before.clone();
    retain_steps(&mut restored.steps, &|step| kept.contains(&step.id()));
    restored.rules.retain(|drawn| kept.contains(&drawn.rule.line));
    !ends(&restored).is_disjoint(lost)
}

/// Whether two rules differ at most in their steps.
fn has_same_trigger(one: &Rule, other: &Rule) -> bool {
    *one == Rule { steps: one.steps.clone(), at_once: one.at_once, ..other.clone() }
}

/// Whether two steps do the same. How a client treats a lost answer does not matter here.
fn is_same(one: &Step, other: &Step) -> bool {
    match (&one.action, &other.action) {
        (Action::Sql(one), Action::Sql(other)) => {
            *one == Statement { unknown: one.unknown, within: one.within, client: one.client.clone(), ..other.clone() }
        }
        (Action::Load(one), Action::Load(other)) => (one.rows, &one.file) == (other.rows, &other.file),
        (one, other) => one == other,
    }
}

/// The code of the error in `message`, or else its first words without numbers.
fn cause(message: &str) -> String {
    let first = message.lines().next().unwrap_or_default();
    match engine::Error::CODES.iter().filter_map(|code| Some((first.find(&format!("[{code}]"))?, code))).min() {
        Some((_, code)) => format!("[{code}]"),
        None => without_numbers(headline(first)).replace("# rows", "# row"),
    }
}
