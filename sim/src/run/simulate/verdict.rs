//! Decides the outcome of a run that has ended. Snapshots are compared later, in `sweep::judge`.

use super::{Ended, Run};
use crate::oracle::{LIVENESS, images};
use crate::outcome::Outcome;
use crate::outcome::cause::Cause;
use crate::outcome::report::{Effect, Failure, SeedReport};
use crate::plan::Plan;
use crate::run::hub::State;
use crate::run::inject::rule_label;
use crate::run::steps::Failed;

impl Run {
    /// Gives the report its outcome. `too_late` names the rules that fired after their fill had ended.
    pub(super) fn decide(
        &self,
        plan: &Plan,
        mut report: SeedReport,
        ended: Ended,
        is_whole: bool,
        too_late: Vec<String>,
    ) -> SeedReport {
        let state = self.hub.state();

        // An oracle's finding comes first.
        if let Some((failure, signature)) = state.failure() {
            report.outcome = Outcome::Safety;
            report.signature = signature.clone();
            report.failure = Some(failure.clone());
            return report;
        }

        // Next comes a failed expectation, or a timeout that is not exempt.
        match ended {
            Ended::Failed(Failed { outcome, cause, what })
                if outcome != Outcome::Liveness || !report.exempted.contains_key(LIVENESS) =>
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
                return report;
            }
            Ended::Finished { .. } | Ended::Found | Ended::Stopped(_) | Ended::Failed(_) => {}
        }

        // An ending that found nothing keeps the verdict from before it.
        if let Some(verdict) = self.verdict.get() {
            let SeedReport { outcome, signature, failure, story, fills, .. } = verdict.base.clone();
            return SeedReport { outcome, signature, failure, story, fills, ..report };
        }

        // Damage beyond repair excuses unmet claims. The oracles have already checked for wrong data.
        if state.is_beyond_repair() {
            return report;
        }

        // Check the upper bounds in `happened`.
        let exceeded =
            self.parts.as_ref().map(|parts| state.tally.exceeded(&parts.injector.effects())).unwrap_or_default();
        if !exceeded.is_empty() {
            return report.turned(
                Outcome::Safety,
                format!("safety: `happened` of {}", plan.scenario),
                exceeded.join("\n"),
            );
        }

        // Nothing failed. The run passes if it tested what it claims.
        let mut vacuous = self.idle(plan, &state);
        if !plan.expect.may_idle {
            vacuous.extend(too_late);
        }
        vacuous.extend(self.records.branches.unreached(report.events));
        let reads = !plan.expect.result.is_empty() || !plan.expect.holds.is_empty();
        if reads && !is_whole {
            vacuous
                .push("`result` and `holds` were not checked, because a step or workload did not finish".to_string());
        }
        if !vacuous.is_empty() {
            let what = vacuous.join("; ");
            return report.turned(Outcome::Vacuous, format!("vacuous: {}", plan.scenario), what);
        }
        report
    }

    /// The reasons why the run is vacuous: unmet claims, and rules, faults or oracles that did nothing.
    fn idle(&self, plan: &Plan, state: &State) -> Vec<String> {
        let regions_of = |table: &str| {
            let of_table = state.model.tables().filter(|known| known.name == table).last();
            of_table.map_or(1, |table| table.regions.len() as u32)
        };
        let injector = self.parts.as_ref().map(|parts| &parts.injector);
        let unproved = self.parts.iter().flat_map(|parts| {
            // A refusal proves that a disk was full. An upper bound counts only failed disk operations.
            let mut effects = parts.injector.effects();
            *effects.entry(Effect::DiskFull).or_default() += parts.clients.refused_as_full();
            state.tally.unproved(&regions_of, &effects)
        });

        // On real processes, `disk_images` reads no disk.
        let oracles = state.idle_oracles(plan.expect.may_idle).into_iter();
        let oracles = oracles.filter(|oracle| self.real.is_none() || oracle != images::NAME);
        let oracles = oracles.map(|oracle| format!("the oracle {oracle} checked nothing"));
        if plan.expect.may_idle {
            return unproved.chain(oracles).collect();
        }

        // Each rule must have fired, and each fault must have had an effect.
        let met = plan.rules.iter().filter(|rule| state.struck(&rule.name) > 0);
        let met: Vec<String> = met.map(|rule| rule_label(&rule.name)).collect();
        let faults = injector.map(|injector| injector.idle(&plan.faults, &met)).into_iter().flatten();
        state.idle_rules().into_iter().chain(unproved).chain(faults).chain(oracles).collect()
    }
}
