//! Closes the account of a run that has ended, and decides its outcome. Snapshots are compared later, in `sweep::judge`.

use std::collections::{BTreeMap, BTreeSet};

use super::{Ended, Parts, Run};
use crate::oracle::{LIVENESS, READS, excuse, images};
use crate::outcome::Outcome;
use crate::outcome::account::{Account, Demand, Kind, Need, Skip};
use crate::outcome::cause::Cause;
use crate::outcome::edits::how_to_cause;
use crate::outcome::effect::{Effect, Unit};
use crate::outcome::injected::{InjectedFault, Source};
use crate::outcome::report::{Effect as Did, FailedCheck, Failure, Report};
use crate::plan::{Origin, Plan};
use crate::record::fills::AIM_AT_THE_FILL;
use crate::run::hub::State;
use crate::run::inject::{WAIT_FOR_IT, rule_label, step_label};
use crate::run::steps::Failed;
use crate::scenario::condition::Condition;
use crate::scenario::environment::Hardship;
use crate::scenario::happened::Claim;
use crate::scenario::steps::fault_of;
use crate::scenario::trigger::Trigger;

/// The faults that take data away and leave no damaged file.
const LOSSES: [Did; 4] = [Did::DisksWiped, Did::ReplicasWiped, Did::LogsWiped, Did::LogEndsLost];

impl Run {
    /// Gives the report its account and its outcome. `too_late` has the rules that fired after their fill had ended.
    pub(super) fn decide(
        &self,
        plan: &Plan,
        mut report: Report,
        ended: Ended,
        too_late: Vec<(String, String)>,
    ) -> Report {
        let state = &mut *self.hub.state();
        take_failure(plan, state, &mut report, ended);

        // Claims, rules and faults are settled once, before an ending. Damage beyond repair excuses them.
        let has_lost_data = LOSSES.iter().any(|loss| report.effects.get(loss.name()) > Some(&0));
        let excused = excuse::demands(&state.truth().disks(), has_lost_data, state.is_beyond_repair());
        match (self.verdict.get(), &self.parts) {
            _ if report.outcome != Outcome::Pass => {}
            (Some(verdict), _) => {
                (report.story, report.fills) = (verdict.story.clone(), verdict.fills.clone());
                if verdict.outcome == Outcome::Safety {
                    return verdict.clone();
                }
            }
            (None, Some(parts)) if excused.is_none() => {
                report = settle_claims(plan, parts, state, report);
                settle_faults(plan, parts, state, too_late);
                settle_storms(plan, parts, &report.faults, &mut state.account);
                settle_environment(plan, state);
                if !plan.expect.may_idle {
                    let has_resumed = report.resumes.iter().any(|resumed| !resumed.was_undisturbed);
                    state.misses.report(has_resumed, &mut state.account);
                    state.remark_on_order();
                }
                state.settle_connectors(plan);
                self.records.branches.account(report.events, &mut state.account);
                self.idle_oracles.get_or_init(|| state.idle_oracles(plan.expect.may_idle));
            }
            (None, _) => {}
        }

        let mut account = state.full_account(self.idle_oracles.get().map_or(&[], Vec::as_slice));
        blame_environment(plan, &mut account);
        state.losses.settle_given_up_rows(plan, &mut account);
        if self.real.is_some() {
            account.list(Demand::oracle(images::NAME), Need::Optional).skip(Skip::OtherMode, 1);
        }

        if let Some(failure) = &report.failure {
            let oracle = Demand::oracle(&failure.oracle);
            if account.has(&oracle) {
                // A timeout, or a violation outside a counted check, has no count yet.
                let entry = account.entry(&oracle);
                entry.failed = entry.failed.max(1);
            }
            account.close(Skip::EarlierFailure);
            let mut failed = state.failed_checks.iter().skip_while(|one| one.signature != report.signature).cloned();
            report.statement = failed.next().and_then(|first| first.statement);
            report.further = failed.collect();
        } else if state.is_beyond_repair() {
            // Only wrong results fail such a run, so it must have checked a row. The sweep prints each claim that it lets off.
            account.close(excused.unwrap_or(Skip::NotReached));
            account.waive();
            for claim in &plan.expect.happened {
                let entry = account.entry(&Demand::new(Kind::Claim, claim));
                if entry.is_zero() {
                    let remark = "the profile unbounded lets the run pass without it, so run without the profile too";
                    entry.remark = Some(remark.to_string());
                }
            }
            // The oracles do not know the rows of a stored cluster.
            if plan.cluster.store.is_none()
                && !state.oracles.scans.has_compared_a_row
                && !state.oracles.clients.has_compared_a_row
            {
                let reads = account.entry(&Demand::oracle(READS));
                if reads.is_zero() {
                    reads.need = Need::EachRun;
                    let why = "no row was checked, neither in a table nor in a replica. Start the storm after the \
                               first rows, with `from` or `after_rule`";
                    reads.detail = Some(why.to_string());
                }
            }
        } else {
            // Nothing failed. The run passes if it has checked what it demands.
            account.demand_any_check();
            account.close(Skip::NotReached);
            if plan.origin == Origin::Varied {
                account.waive();
            }
        }
        if report.failure.is_none()
            && let Some(why) = account.why_vacuous(&report.wording)
        {
            report = report.turned(Outcome::Vacuous, format!("vacuous: {}", plan.scenario), why);
        }
        report.checks = account;
        report
    }
}

/// An oracle's finding comes first. Next comes a failed expectation, or a timeout that is not exempt.
fn take_failure(plan: &Plan, state: &State, report: &mut Report, ended: Ended) {
    if let Some((failure, cause)) = state.failure() {
        report.outcome = if failure.oracle == LIVENESS { Outcome::Liveness } else { Outcome::Safety };
        report.signature = cause.signature(report.outcome, &plan.scenario);
        report.cause = Some(match cause {
            Cause::Oracle(oracle, finding) if oracle == LIVENESS => Cause::Other(finding.clone()),
            cause => cause.clone(),
        });
        report.failure = Some(failure.clone());
    } else if let Ended::Failed(Failed { outcome, cause, what }) = ended
        && (outcome != Outcome::Liveness || !state.is_exempt(LIVENESS))
    {
        let at_ms = Some(report.virtual_ms);
        let oracle = match &cause {
            Cause::Oracle(name, _) => name,
            _ if outcome == Outcome::Liveness => LIVENESS,
            _ => "",
        };
        report.failure = Some(Failure { oracle: oracle.to_string(), what, at_ms, ..Failure::default() });
        report.outcome = outcome;
        report.signature = cause.signature(outcome, &plan.scenario);
        report.cause = Some(cause);
    }
}

/// Reports each claim of `happened`. One that is beyond its upper bound fails the run, unless the profile waives it.
fn settle_claims(plan: &Plan, parts: &Parts, state: &mut State, report: Report) -> Report {
    let regions_of = |table: &str| {
        let of_table = state.model.tables().filter(|known| known.name == table).last();
        of_table.map_or(1, |table| table.regions.len() as u32)
    };
    // A refusal proves that a disk was full. An upper bound counts only failed disk operations.
    let effects = parts.injector.effects();
    let mut proofs = effects.clone();
    *proofs.entry(Did::DiskFull).or_default() += parts.clients.refused_as_full();

    let mut first_broken = None;
    let mut exceeded = Vec::new();
    for claim in &plan.expect.happened {
        let demand = Demand::new(Kind::Claim, claim);
        let excess = state.tally.excess(claim, &effects);
        let shortfall = state.tally.shortfall(claim, &regions_of, &proofs);
        let waiver = (plan.origin == Origin::Varied)
            .then_some(Skip::Varied)
            .or(state.is_beyond_repair().then_some(Skip::DidNotHappen));
        if let Some((waiver, why)) = waiver.zip(excess.first().or(shortfall.as_ref())) {
            state.account.void(&demand, waiver, why.clone());
            continue;
        }
        match shortfall {
            Some(why) if excess.is_empty() => {
                let edit = "Add the work or the fault that causes it";
                let how =
                    if let Claim::Event(condition) = &claim.claim { how_to_meet(condition) } else { String::new() };
                state.account.void(&demand, Skip::DidNotHappen, format!("{why}. {edit}{how}"))
            }
            // Other seeds may resume. The sweep says so if none does.
            None if excess.is_empty() && claim.lacks_a_resume(&report.resumes) => {
                state.account.list(demand, Need::Optional).skip(Skip::NoResume, 1)
            }
            _ => state.account.conclude(&demand, excess.is_empty()),
        }
        if !excess.is_empty() {
            let cause = Cause::Claim(claim.to_string());
            let signature = cause.signature(Outcome::Safety, &plan.scenario);
            state.failed_checks.push(FailedCheck {
                signature,
                cause: Some(cause.clone()),
                statement: Some(claim.to_string()),
            });
            first_broken.get_or_insert(cause);
        }
        exceeded.extend(excess);
    }
    match first_broken {
        Some(cause) => report.blamed(Outcome::Safety, cause, &plan.scenario, exceeded.join("\n")),
        None => report,
    }
}

/// Each rule must have fired in time, and each fault must have had an effect.
fn settle_faults(plan: &Plan, parts: &Parts, state: &mut State, too_late: Vec<(String, String)>) {
    // The injector counts effects by label.
    let (mut labels, mut fired_rules) = (Vec::new(), Vec::new());
    for rule in &plan.rules {
        let (demand, fired) = (Demand::new(Kind::Rule, &rule.name), state.struck(&rule.name));
        let entry = state.account.entry(&demand);
        entry.checked = fired;
        if fired > 0 {
            entry
                .effects
                .add(Effect::new(Unit::Firings, fired).of(rule.times.max(fired)).or_else("add work, or lower `times`"));
            fired_rules.push(rule_label(&rule.name));
            labels.extend(rule.lone_fault().map(|_| (rule_label(&rule.name), demand)));
        }
    }
    for fault in &plan.faults {
        let demand = Demand::new(Kind::Fault, fault.storm());
        state.account.entry(&demand).checked = 1;
        labels.push((fault.label().to_string(), demand));
    }
    for step in plan.listed_steps() {
        let Some(fault) = fault_of(step) else { continue };
        labels.extend(step.demand().map(|demand| (step_label(step.id(), fault), demand)));
    }

    // The numbers and the ends of a storm's faults are drawn, and not written.
    let idle = parts.injector.idle(&plan.faults, &fired_rules);
    let drawn = plan.storm_kinds();
    for (label, demand) in BTreeSet::from_iter(labels.iter().filter(|(label, _)| !drawn.contains(label.as_str()))) {
        let entry = state.account.entry(demand);
        let met = parts.injector.effect_of(label, (!plan.expect.may_idle).then_some(entry.checked));
        entry.checked = met.as_ref().map_or(entry.checked, |met| met.done.max(1));
        met.into_iter().chain(parts.injector.shortfall_of(label)).for_each(|effect| entry.effects.add(effect));
    }

    // A rule whose fault had no effect has missed its fill too, and may count as not fired. It gets only the first reason.
    let mut idle_rules = BTreeSet::new();
    for (label, why) in idle {
        let rule = plan.rules.iter().find(|rule| rule_label(&rule.name) == label).map(|rule| &rule.name);
        let written = labels.iter().find(|(known, _)| *known == label).map(|(_, demand)| demand.clone());
        let demand = written.or(rule.map(|name| Demand::new(Kind::Rule, name))).unwrap_or_else(|| {
            // A branch has added the fault.
            let added = Demand::new(Kind::Fault, &label);
            state.account.list(added.clone(), if plan.expect.may_idle { Need::Optional } else { Need::EachRun });
            added
        });
        let is_storm = plan.faults.iter().any(|fault| fault.label() == label && fault.after_rule.is_none());
        let has_fill = state.model.fills.iter().any(|(_, fill)| fill.course.len() > 0);
        let aim = if is_storm && has_fill { format!(". To hit a fill: {AIM_AT_THE_FILL}") } else { String::new() };
        state.account.void(&demand, Skip::NoEffect, format!("{why}{aim}"));
        idle_rules.extend(rule.cloned());
    }
    let unfired_edit = ". Add the work that leads to it, or choose another trigger. If the steps end too early, end \
                        them with `wait = { fired = \"NAME\" }`";
    let late_edit = if parts.cluster.real().is_some() { ". On real processes a rule cannot hold its fill" } else { "" };
    let unfired = state.rules.unfired(&state.model);
    for (skip, rules, edit) in [(Skip::DidNotHappen, unfired, unfired_edit), (Skip::TooLate, too_late, late_edit)] {
        for (name, why) in rules {
            let demand = Demand::new(Kind::Rule, &name);
            match parts.injector.why_leader_stayed(&rule_label(&name)) {
                _ if idle_rules.contains(&name) => {}
                Some(cause) => {
                    state.account.void(&demand, Skip::NoEffect, cause);
                    idle_rules.insert(name);
                }
                None => {
                    let how = match plan.rules.iter().find(|rule| rule.name == name).map(|rule| &rule.on) {
                        Some(Trigger::Event(condition)) if skip == Skip::DidNotHappen => how_to_meet(condition),
                        _ => String::new(),
                    };
                    state.account.void(&demand, skip, format!("{why}{edit}{how}"));
                }
            }
        }
    }
}

/// A further sentence for a message, if the condition's event needs special work.
fn how_to_meet(condition: &Condition) -> String {
    how_to_cause(&condition.event).map(|how| format!(". {how}")).unwrap_or_default()
}

/// Reports each kind of fault in a storm, and each storm that the calm has ended before its last fault.
fn settle_storms(plan: &Plan, parts: &Parts, injected: &[InjectedFault], account: &mut Account) {
    for label in plan.storm_kinds() {
        let demand = Demand::new(Kind::Fault, label);
        account.report(&demand, parts.injector.verdict_on(label));
        parts.injector.effect_of(label, None).into_iter().for_each(|met| account.entry(&demand).effects.add(met));
    }

    let begun = BTreeSet::from_iter(
        injected.iter().filter_map(|fault| if let Source::Storm(name) = &fault.source { Some(name) } else { None }),
    );
    let mut storms: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for fault in &plan.faults {
        let (done, planned) = storms.entry(fault.storm()).or_default();
        *done += u64::from(begun.contains(&fault.name));
        *planned += 1;
    }
    for (storm, (done, planned)) in storms {
        let effect = Effect::new(Unit::StormFaults, done).of(planned).or_else(WAIT_FOR_IT);
        account.entry(&Demand::new(Kind::Fault, storm)).effects.add(effect);
    }
}

/// Each key of the environment must have reached something. Every node syncs, and all nodes exchange messages.
fn settle_environment(plan: &Plan, state: &mut State) {
    for key in plan.cluster.environment.keys() {
        let demand = Demand::new(Kind::Environment, key);
        let unreached = match key {
            Hardship::Cpu if state.knows_history() && state.rows() == 0 => {
                Some(format!("the environment's `{key}` reaches nothing: no row was written. Insert one"))
            }
            _ => plan.cluster.why_unreached(key),
        };
        match unreached {
            Some(why) => state.account.void(&demand, Skip::NoEffect, why),
            None => state.account.report(&demand, Ok(())),
        }
    }
}

/// An environment beyond its limits leaves regions without a usable majority, although no node is sick. Says so once.
fn blame_environment(plan: &Plan, account: &mut Account) {
    let Some((key, excess)) = plan.cluster.excess() else { return };
    if account.iter().any(|(_, entry)| entry.skipped.contains_key(&Skip::ReliesOnSickNode)) {
        account.replace_skip(Skip::ReliesOnSickNode, Skip::HarshEnvironment);
        account.entry(&Demand::new(Kind::Environment, key)).remark = Some(excess);
    }
}
