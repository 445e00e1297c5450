//! Decides whether a violation fails the run. The first one counts, unless the scenario exempts its oracle.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::types::NodeId;

use super::{Hub, State, now};
use crate::oracle::checks::{Checked, Checks};
use crate::oracle::{LIVENESS, NEED_HISTORY, Violation, excuse, meaning};
use crate::outcome::account::{Demand, Skip};
use crate::outcome::cause::Cause;
use crate::outcome::report::{Exempted, Failure, Stall};
use crate::plan::Plan;
use crate::record::failure::Positions;
use crate::scenario::fault::Profile;

pub(super) struct Verdict {
    /// The first failure and its cause.
    failure: Option<(Failure, Cause)>,
    /// The exempt oracles, with what they found.
    pub(super) exempted: BTreeMap<String, Exempted>,
    /// All checks up to the moment at which the model lost track of the history.
    pub(super) checks_with_history: Checks,
    beyond_repair: bool,
    /// The positions of the views at the failure. The run goes on for a moment after it.
    pub(super) positions: Option<Vec<Positions>>,
}

impl Verdict {
    pub(super) fn new(plan: &Plan) -> Verdict {
        let excused = |reason: &str| Exempted { reason: reason.to_string(), ..Exempted::default() };
        let exempted = plan.expect.exempt.iter().map(|one| (one.oracle.clone(), excused(&one.reason))).collect();
        Verdict {
            failure: None,
            exempted,
            checks_with_history: Checks::default(),
            beyond_repair: plan.profile == Profile::Unbounded,
            positions: None,
        }
    }

    /// The failure is this stall.
    pub(super) fn set_stall(&mut self, stall: Stall) {
        self.failure.iter_mut().for_each(|(failure, _)| failure.stall = Some(stall.clone()));
    }

    /// Whether the profile allows what the oracle finds. Under `unbounded`, a run may take any time.
    fn is_waived(&self, oracle: &str) -> bool {
        self.beyond_repair && oracle == LIVENESS
    }
}

impl Hub {
    /// Whether a check of `part` has an excuse. The account counts it.
    pub(in crate::run) fn excuses(&self, part: &'static str, excuse: impl FnOnce(&State) -> Option<Skip>) -> bool {
        let state = &mut *self.state();
        let excuse = excuse(state);
        state.checks.excuses(part, excuse)
    }

    /// As [`Hub::excuses`], with [`excuse::lasting_damage`].
    pub(in crate::run) fn excuses_damage(&self, part: &'static str, node: NodeId) -> bool {
        self.excuses(part, |state| excuse::lasting_damage(&state.truth().disk(node), state.is_beyond_repair()))
    }
}

impl State {
    /// Counts a check of the hub itself, and fails the run if it is broken.
    pub(super) fn conclude(&mut self, part: &'static str, checked: Checked) {
        if let Err(violation) = self.checks.conclude(part, checked) {
            self.fail(now(), violation);
        }
    }

    /// Whether the oracle of this part is off, because the model lacks entries.
    pub(super) fn lacks_history_for(&self, part: &str) -> bool {
        let oracle = part.split_once('/').map_or(part, |(oracle, _)| oracle);
        !self.knows_history() && NEED_HISTORY.contains(&oracle)
    }

    pub(super) fn fail(&mut self, at: Duration, violation: Violation) {
        if self.excuse(&violation) || self.verdict.failure.is_some() {
            return;
        }
        let Violation { oracle, signature, evidence, item } = violation;
        let failure = Failure {
            oracle: oracle.to_string(),
            what: meaning(&signature).to_string(),
            at_ms: Some(at.as_millis() as u64),
            evidence,
            item: item.map(|item| *item),
            ..Failure::default()
        };
        self.logbook.close();
        if let Some(tape) = &mut self.tape {
            tape.fail(at);
        }
        self.verdict.positions = Some(self.explainer().all_positions());
        self.verdict.failure = Some((failure, Cause::Oracle(oracle.to_string(), signature)));
    }

    /// Records a violation if its oracle is exempt. Returns whether it is.
    pub(crate) fn excuse(&mut self, violation: &Violation) -> bool {
        let Some(exempted) = self.verdict.exempted.get_mut(violation.oracle) else {
            let waiver = self.verdict.is_waived(violation.oracle).then_some(Skip::OtherMode);
            if waiver.is_some() {
                let remark = "the profile unbounded waives a timeout".to_string();
                self.account.entry(&Demand::oracle(LIVENESS)).remark = Some(remark);
            }
            return self.checks.excuses(violation.oracle, waiver) || self.lacks_history_for(violation.oracle);
        };
        exempted.findings += 1;
        if exempted.first.is_empty() {
            exempted.first.push(violation.signature.clone());
            exempted.first.extend(violation.evidence.iter().cloned());
        }
        true
    }

    /// What went wrong, and its cause.
    pub(crate) fn failure(&self) -> Option<&(Failure, Cause)> {
        self.verdict.failure.as_ref()
    }

    /// Whether the scenario or its profile exempts this oracle, or the run lacks its history.
    pub(crate) fn is_exempt(&self, oracle: &str) -> bool {
        self.verdict.exempted.contains_key(oracle) || self.verdict.is_waived(oracle) || self.lacks_history_for(oracle)
    }

    /// What the exemptions have excused so far.
    pub(crate) fn exempted(&self) -> BTreeMap<String, Exempted> {
        let evaluations = self.evaluations();
        let idle = |oracle: &String| evaluations.get(oracle).is_none_or(|count| *count == 0);
        let with_idle =
            |(oracle, one): (&String, &Exempted)| (oracle.clone(), Exempted { idle: idle(oracle), ..one.clone() });
        self.verdict.exempted.iter().map(with_idle).collect()
    }

    /// Whether damage may be more than replicas can repair.
    pub(crate) fn is_beyond_repair(&self) -> bool {
        self.verdict.beyond_repair
    }
}
