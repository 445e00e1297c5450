//! What a sweep adds up to: its [`Totals`], with each [known failure](super::known) apart, and the sum of its accounts of checks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::accounts::{Accounts, Why};
use super::known::{self, Entry, FILE};
use super::policy::{Finding, Scope};
use super::program::Program;
use super::resumes::{ResumedRuns, Resumes};
use super::slow::Runs;
use super::totals::{Done, Totals};
use crate::oracle::REREADS;
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Kind, Need, Skip};
use crate::text::counted;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    /// The runs that passed, and the new failures.
    #[serde(rename = "base")]
    pub totals: Totals,
    /// The entries that apply.
    known: Vec<Known>,
    /// The entries whose last day is over. Their failures are new again.
    expired: Vec<Entry>,
    pub ledger: Accounts,
    /// None until a run has had a fill.
    resumed: Option<ResumedRuns>,
    /// Where the fills of written scenarios resumed.
    #[serde(skip_serializing_if = "Resumes::is_empty")]
    pub resumes: Resumes,
    /// The runs that missed a bound and then passed.
    #[serde(skip_serializing_if = "Runs::is_empty")]
    pub slow: Runs,
    /// Whether any slow run fails the sweep, as in a merge without `--allow slow`.
    #[serde(skip)]
    pub denies_slow: bool,
    /// The runs that have no outcome, because they reached `--wall` while they advanced. No other total has them.
    #[serde(skip_serializing_if = "Runs::is_empty")]
    pub cut_off: Runs,
    /// The runs are generated or varied, so their skipped checks are only reported.
    #[serde(skip)]
    pub is_search: bool,
    /// The sweep ran with `--vary`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_varied: bool,
    /// The sweep has all scenarios of its project.
    pub has_all_scenarios: bool,
    /// Other shards may check what this one has not.
    #[serde(skip)]
    pub is_shard: bool,
    /// The demands that fail the sweep if no run checks them. `All` adds the cells and stories that need other seeds.
    #[serde(skip)]
    pub unchecked: Scope,
    /// Whether known failures fail the sweep. It is not stored: a merge has its own.
    #[serde(skip)]
    pub denies_known: bool,
    /// The snapshot files that no scenario uses, each with its message.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unused: BTreeMap<String, String>,
    /// Those that fail the sweep. A file without a scenario is selected only by a whole sweep of all scenarios.
    #[serde(skip)]
    pub unused_scope: Scope,
    /// The revision of Seedbed that made the runs, in words.
    #[serde(skip)]
    pub seedbed: String,
}

/// An entry, and the runs that failed with its signature.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Known {
    entry: Entry,
    runs: Totals,
    /// It also counts as met in a run that has another failure.
    #[serde(default)]
    was_met: bool,
}

impl From<Totals> for Summary {
    fn from(totals: Totals) -> Summary {
        Summary { totals, seedbed: Program::this().revision(), ..Summary::default() }
    }
}

impl Summary {
    pub(crate) fn new(totals: Totals, entries: Vec<Entry>, today: &str, denies_known: bool) -> Summary {
        let (expired, current): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.until.as_str() < today);
        let known = current.into_iter().map(|entry| Known { entry, runs: Totals::default(), was_met: false }).collect();
        Summary { known, expired, denies_known, ..totals.into() }
    }

    /// Adds a run.
    pub(crate) fn add(&mut self, mut done: Done) {
        if done.report.is_cut_off {
            return self.cut_off.add(&done);
        }
        if done.report.is_slow() {
            self.slow.add(&done);
        }
        if !self.is_search || self.is_varied {
            self.resumes.add(&done);
        }
        let mut account = std::mem::take(&mut done.report.checks);
        let resumes = &done.report.resumes;
        let reads = Demand::oracle(REREADS);
        if !resumes.is_empty() || account.iter().any(|(demand, entry)| *demand == reads && !entry.is_zero()) {
            self.resumed.get_or_insert_default().add(resumes);
        }
        if !self.is_search {
            // Each seed may miss another demand, so the cell demands one run that has them all.
            let cell = account.list(Demand::new(Kind::Cell, done.cell.as_deref().unwrap_or_default()), Need::SomeRun);
            match done.report.outcome {
                Outcome::Pass => cell.checked = 1,
                Outcome::Vacuous => cell.skip(Skip::Vacuous, 1),
                _ => cell.failed = 1,
            }
        }
        self.ledger.add(
            (!self.is_search).then_some(done.scenario.as_str()),
            done.cell.as_deref(),
            account.iter(),
            &done.report.wording,
        );
        self.part_for(&mut done).add(done);
    }

    /// Adds a failure that belongs to no seed of the sweep.
    pub(crate) fn add_failure(&mut self, mut done: Done) {
        self.part_for(&mut done).add_failure(done);
    }

    /// The totals that the run belongs in. A run with known and new failures gets the signature of a new one.
    fn part_for(&mut self, done: &mut Done) -> &mut Totals {
        let assigned = known::assign(&self.entries(), &done.scenario, &done.report);
        assigned.iter().filter_map(|(_, entry)| *entry).for_each(|at| self.known[at].was_met = true);
        let (failed, entry) = assigned.iter().find(|(_, entry)| entry.is_none()).unwrap_or(&assigned[0]);
        done.report.signature.clone_from(&failed.signature);
        done.report.cause.clone_from(&failed.cause);
        entry.map_or(&mut self.totals, |at| &mut self.known[at].runs)
    }

    fn entries(&self) -> Vec<Entry> {
        self.known.iter().map(|known| known.entry.clone()).collect()
    }

    /// The warnings and errors of the slow runs, of the policy, and of each demand that no run has checked.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.slow.as_slow(self.seeds(), self.denies_slow);
        findings.extend(self.cut_off.as_cut_off(self.seeds()));
        findings.extend(self.without_runs());
        findings.extend(self.totals.findings());

        for zero in self.ledger.zeros() {
            let known = || self.known.iter().filter_map(|known| known.runs.scenarios.get(zero.scenario));
            let is_known = !self.denies_known && known().any(|totals| totals.outcomes.contains_key(&Outcome::Vacuous));
            let is_denied = match zero.why {
                Why::Skipped => self.unchecked != Scope::Nothing && !is_known,
                Why::NotSelected if self.is_shard || self.unchecked != Scope::All => continue,
                Why::NotSelected => true,
                // A known failure does not fail the sweep, so the checks behind it are named.
                Why::Failed if known().next().is_some() => false,
                Why::Failed => continue,
            };
            let finding = Finding {
                scenario: zero.scenario.to_string(),
                file: self.totals.scenarios.get(zero.scenario).map(|totals| totals.file.clone()).unwrap_or_default(),
                is_error: is_denied && !self.is_shard
                    || zero.outcome == Outcome::Snapshot && self.unused_scope != Scope::Nothing,
                outcome: zero.outcome,
                message: zero.message,
            };
            findings.push(finding);
        }
        findings.extend(self.denied_files());
        findings
    }

    /// The error of a sweep whose time was over before its first run.
    fn without_runs(&self) -> Option<Finding> {
        let (scenario, totals) = self.totals.scenarios.iter().next()?;
        (self.seeds() == 0 && self.cut_off.is_empty() && self.totals.unrun > 0).then(|| Finding {
            scenario: scenario.clone(),
            file: totals.file.clone(),
            is_error: true,
            outcome: Outcome::Harness,
            message: "no run has ended, so the sweep has checked nothing; give it more time".to_string(),
        })
    }

    /// Whether each file in `unused` fails the sweep.
    pub(crate) fn denies_unused(&self) -> bool {
        match self.unused_scope {
            Scope::Nothing => false,
            Scope::Selected => self.has_all_scenarios && !self.is_shard,
            Scope::All => true,
        }
    }

    /// The errors of the unused snapshots. The file takes the place of the scenario that it lacks.
    pub(crate) fn denied_files(&self) -> Vec<Finding> {
        let error = |(file, message): (&String, &String)| Finding {
            scenario: file.clone(),
            file: file.clone(),
            is_error: true,
            outcome: Outcome::Snapshot,
            message: message.clone(),
        };
        if self.denies_unused() { self.unused.iter().map(error).collect() } else { Vec::new() }
    }

    /// A line for each skip that fails nothing, and that the user can end.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = self.ledger.notes(self.is_varied);
        if !self.is_shard && self.unchecked != Scope::All {
            let unselected = self.ledger.zeros().into_iter().filter(|zero| zero.why == Why::NotSelected);
            notes.extend(unselected.map(|zero| format!("  {}", zero.message)));
        }
        notes
    }

    /// The shares of the runs that skipped checks in a search, and of those that resumed a fill.
    pub(crate) fn shares(&self) -> Vec<String> {
        let mut lines = self.ledger.shares();
        lines.extend(self.resumed.map(|resumed| resumed.line(self.seeds())));
        lines
    }

    /// The part of [`Summary::shares`] that every summary has: the lost rows, and the runs that resumed a fill.
    pub(crate) fn brief_shares(&self) -> Vec<String> {
        self.ledger.given_up().into_iter().chain(self.resumed.map(|resumed| resumed.line(self.seeds()))).collect()
    }

    /// Adds a shard. Its failures stay new or known, as they were when it ran.
    pub(crate) fn merge(&mut self, other: Summary) {
        self.totals.merge(other.totals);
        self.ledger.merge(other.ledger);
        if let Some(resumed) = other.resumed {
            self.resumed.get_or_insert_default().merge(resumed);
        }
        self.resumes.merge(other.resumes);
        self.slow.merge(other.slow);
        self.cut_off.merge(other.cut_off);
        self.unused.extend(other.unused);
        self.is_varied |= other.is_varied;
        self.has_all_scenarios |= other.has_all_scenarios;
        for part in other.known {
            match self.known.iter_mut().find(|own| own.entry.is_same(&part.entry)) {
                Some(own) => {
                    own.runs.merge(part.runs);
                    own.was_met |= part.was_met;
                }
                None => self.known.push(part),
            }
        }
        for entry in other.expired {
            if !self.expired.iter().any(|own| own.is_same(&entry)) {
                self.expired.push(entry);
            }
        }
    }

    /// The totals of the new failures, and those of each known one.
    pub(crate) fn parts_mut(&mut self) -> impl Iterator<Item = &mut Totals> {
        [&mut self.totals].into_iter().chain(self.known.iter_mut().map(|known| &mut known.runs))
    }

    pub(crate) fn has_entries(&self) -> bool {
        !self.known.is_empty() || !self.expired.is_empty()
    }

    pub(crate) fn is_known(&self, done: &Done) -> bool {
        known::cover(&self.entries(), &done.scenario, &done.report)
    }

    /// The entries whose failures do not fail the sweep.
    pub(crate) fn excused(&self) -> Vec<Entry> {
        if self.denies_known { Vec::new() } else { self.entries() }
    }

    /// The number of all runs.
    pub(crate) fn seeds(&self) -> u64 {
        self.totals.seeds + self.known.iter().map(|known| known.runs.seeds).sum::<u64>()
    }

    /// The totals of all runs, as if no failure were known.
    pub(crate) fn all(&self) -> Totals {
        let mut all = self.totals.clone();
        self.known.iter().for_each(|known| all.merge(known.runs.clone()));
        all
    }

    /// The totals of the runs that decide the exit code.
    pub(crate) fn decisive(&self) -> Totals {
        if self.denies_known { self.all() } else { self.totals.clone() }
    }

    /// Each known failure that occurred: its entry, its first run, and the number of its runs.
    pub(crate) fn met(&self) -> impl Iterator<Item = (&Entry, &(Done, u64))> {
        self.known.iter().flat_map(|known| known.runs.failures.values().map(|failure| (&known.entry, failure)))
    }

    /// `1 new failure, 2 known`, counted by signature. None if no known failure occurred.
    pub(crate) fn headline(&self) -> Option<String> {
        let new = counted(self.totals.failures.len() as u64, "new failure");
        let known = self.met().count();
        let denied = if self.denies_known { " and denied" } else { "" };
        (known > 0).then(|| format!("{new}, {known} known{denied}"))
    }

    /// The headline, then the new signatures, then the known ones.
    pub(crate) fn overview(&self) -> Vec<String> {
        let Some(headline) = self.headline() else { return Vec::new() };
        let line = |(done, count): &(Done, u64)| format!("{} ({})", done.report.signature, counted(*count, "run"));
        let mut lines = vec![headline];
        lines.extend(self.totals.worst_first().into_iter().map(|failure| format!("  NEW    {}", line(failure))));
        for (entry, failure) in self.met() {
            lines.push(format!("  KNOWN  {}", line(failure)));
            lines.push(format!("         until {}: {}", entry.until, entry.reason));
            lines.push(format!("         {}", failure.0.replay));
        }
        lines
    }

    /// A warning or an error for each known failure of each scenario.
    pub(crate) fn known_findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for Known { entry: Entry { signature, reason, until, .. }, runs, .. } in &self.known {
            for (scenario, totals) in &runs.scenarios {
                let count = counted(totals.seeds().max(1), "run");
                let what = format!("{scenario} has a known failure in {count}: {signature} (until {until}: {reason})");
                findings.extend(totals.examples.iter().map(|(outcome, example)| Finding {
                    scenario: scenario.clone(),
                    file: totals.file.clone(),
                    is_error: self.denies_known,
                    outcome: *outcome,
                    message: format!("{what}; to replay: {}", example.replay),
                }));
            }
        }
        findings
    }

    /// A warning for each expired entry, each that a sweep of all scenarios has not met, and each unused snapshot.
    pub(crate) fn stale_entries(&self) -> Vec<String> {
        let line = |Entry { signature, until, .. }: &Entry| {
            format!("{FILE}: the last day of \"{signature}\" was {until}; remove or extend the entry")
        };
        let mut lines: Vec<String> = self.expired.iter().map(line).collect();
        if self.has_all_scenarios && !self.is_shard {
            let unmet = self.known.iter().filter(|known| !known.was_met).map(|known| &known.entry.signature);
            lines.extend(
                unmet.map(|signature| {
                    format!("{FILE}: no run met \"{signature}\"; remove the entry if its bug is fixed")
                }),
            );
        }
        if !self.denies_unused() {
            lines.extend(self.unused.values().cloned());
        }
        lines
    }

    pub(crate) fn worst(&self) -> Outcome {
        let errors = self.findings().into_iter().filter(|finding| finding.is_error);
        Outcome::worst(errors.map(|finding| finding.outcome).chain([self.decisive().worst()]))
    }

    /// The line of `--format json`.
    pub(crate) fn json(&self, build: &str, command: &str) -> Result<String, serde_json::Error> {
        let new: Vec<&String> = self.totals.worst_first().into_iter().map(|(done, _)| &done.report.signature).collect();
        let known = |Known { entry, runs, .. }: &Known| json!({ "signature": entry.signature, "reason": entry.reason, "until": entry.until, "runs": runs.seeds });
        let known: Vec<Value> = self.known.iter().map(known).collect();
        let mut more =
            if self.has_entries() { json!({ "new": new, "known": known, "expired": self.expired }) } else { json!({}) };
        more["checks"] = self.ledger.json();
        more["resumed"] = json!(self.resumed.unwrap_or_default());
        for (key, runs) in [("slow", &self.slow), ("cut_off", &self.cut_off)] {
            if !runs.is_empty() {
                more[key] = serde_json::to_value(runs)?;
            }
        }
        self.all().json(build, command, self.findings(), Some(more))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::totals::tests::done;

    #[test]
    fn an_entry_excuses_its_own_signature_through_its_last_day() {
        for (signature, today, outcome) in [
            ("raft: a", "2027-01-31", Outcome::Pass),
            ("raft: a", "2027-02-01", Outcome::Safety),
            ("raft: ab", "2027-01-31", Outcome::Safety),
        ] {
            let entry = Entry {
                signature: "raft: a".into(),
                place: None,
                scenario: None,
                statement: None,
                reason: "open".into(),
                until: "2027-01-31".into(),
            };
            let mut summary = Summary::new(Totals::default(), vec![entry], today, false);
            summary.add(done(1, Outcome::Safety, "raft: a"));
            summary.add(done(2, Outcome::Safety, signature));
            assert_eq!((summary.worst(), summary.all().failed()), (outcome, 2), "{signature} on {today}");
        }
    }
}
