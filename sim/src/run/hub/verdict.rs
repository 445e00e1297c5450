//! Decides whether a violation fails the run. The first one counts, unless the scenario exempts its oracle.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::catalog::TableDef;

use super::State;
use crate::oracle::{NEED_HISTORY, Violation, meaning};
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

impl State {
    /// Goes on as a run from stored data does. The report lists the oracles that are off, with `reason`.
    pub(super) fn forget_history(&mut self, reason: &str) {
        self.knows_history = false;
        for oracle in NEED_HISTORY {
            let exempted = Exempted { reason: reason.to_string(), ..Exempted::default() };
            self.verdict.exempted.entry(oracle.to_string()).or_insert(exempted);
        }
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
        let Some(exempted) = self.verdict.exempted.get_mut(violation.oracle) else { return false };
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

    /// Whether the scenario exempts this oracle.
    pub fn is_exempt(&self, oracle: &str) -> bool {
        self.verdict.exempted.contains_key(oracle)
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
