//! Decides whether a violation fails the run. The first one counts, unless the scenario exempts its oracle.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;
use engine::types::NodeId;

use super::{Hub, State, now};
use crate::oracle::{NEED_HISTORY, Violation, excuse, meaning};
use crate::outcome::account::{Demand, Skip};
use crate::outcome::report::{Exempted, Failure};
use crate::plan::model::Plan;
use crate::scenario::fault::Profile;

pub(super) struct Verdict {
    /// The first failure and its signature.
    failure: Option<(Failure, String)>,
    /// The exempt oracles, with what they found.
    exempted: BTreeMap<String, Exempted>,
    beyond_repair: bool,
    /// The positions of the views at the failure. The run goes on for a moment after it.
    pub(super) positions: Option<Vec<(TableDef, Vec<String>)>>,
}

impl Verdict {
    pub(super) fn new(plan: &Plan) -> Verdict {
        let excused = |reason: &str| Exempted { reason: reason.to_string(), ..Exempted::default() };
        let exempted = plan.expect.exempt.iter().map(|one| (one.oracle.clone(), excused(&one.reason))).collect();
        Verdict { failure: None, exempted, beyond_repair: plan.profile == Profile::Unbounded, positions: None }
    }
}

impl Hub {
    /// Whether a check of `part` has an excuse. The account counts it.
    pub(in crate::run) fn excuses(&self, part: &str, excuse: impl FnOnce(&State) -> Option<Skip>) -> bool {
        let state = &mut *self.state();
        excuse(state).map(|skip| state.settle(part, excuse::Verdict::Excused(skip))).is_some()
    }

    /// As [`Hub::excuses`], with [`excuse::lasting_damage`].
    pub(in crate::run) fn excuses_damage(&self, part: &str, node: NodeId) -> bool {
        self.excuses(part, |state| excuse::lasting_damage(&state.disk(node), state.is_beyond_repair()))
    }
}

impl State {
    /// Counts a check of `part`, or fails the run.
    pub(super) fn settle(&mut self, part: &str, verdict: excuse::Verdict) {
        match verdict {
            excuse::Verdict::Held => self.account.report(&Demand::oracle(part), Ok(())),
            excuse::Verdict::Excused(skip) => self.account.report(&Demand::oracle(part), Err(skip)),
            excuse::Verdict::Broken(violation) => {
                self.account.conclude(&Demand::oracle(part), false);
                self.fail(now(), violation);
            }
        }
    }

    /// Whether the oracle is off, because the model lacks entries.
    pub(super) fn lacks_history_for(&self, oracle: &str) -> bool {
        !self.knows_history && NEED_HISTORY.contains(&oracle)
    }

    pub(super) fn fail(&mut self, at: Duration, violation: Violation) {
        if self.excuse(&violation) || self.verdict.failure.is_some() {
            return;
        }
        let Violation { oracle, signature, evidence } = violation;
        let failure = Failure {
            oracle: oracle.to_string(),
            what: meaning(&signature).to_string(),
            at_ms: Some(at.as_millis() as u64),
            evidence,
            ..Failure::default()
        };
        self.logbook.close();
        self.verdict.positions = Some(self.all_positions());
        self.verdict.failure = Some((failure, format!("{oracle}: {signature}")));
    }

    /// Records a violation if its oracle is exempt. Returns whether it is.
    pub fn excuse(&mut self, violation: &Violation) -> bool {
        let Some(exempted) = self.verdict.exempted.get_mut(violation.oracle) else {
            return self.lacks_history_for(violation.oracle);
        };
        exempted.findings += 1;
        if exempted.first.is_empty() {
            exempted.first.push(violation.signature.clone());
            exempted.first.extend(violation.evidence.iter().cloned());
        }
        true
    }

    /// What went wrong, and its signature.
    pub fn failure(&self) -> Option<&(Failure, String)> {
        self.verdict.failure.as_ref()
    }

    /// Whether the scenario exempts this oracle, or the run lacks its history.
    pub fn is_exempt(&self, oracle: &str) -> bool {
        self.verdict.exempted.contains_key(oracle) || self.lacks_history_for(oracle)
    }

    /// What the exemptions have excused so far.
    pub fn exempted(&self) -> BTreeMap<String, Exempted> {
        let evaluations = self.evaluations();
        let idle = |oracle: &String| evaluations.get(oracle).is_none_or(|count| *count == 0);
        let with_idle =
            |(oracle, one): (&String, &Exempted)| (oracle.clone(), Exempted { idle: idle(oracle), ..one.clone() });
        self.verdict.exempted.iter().map(with_idle).collect()
    }

    /// Whether damage may be more than replicas can repair.
    pub fn is_beyond_repair(&self) -> bool {
        self.verdict.beyond_repair
    }
}
