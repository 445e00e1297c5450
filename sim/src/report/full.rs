//! The successor of [`Summary`], whose fields are frozen. It keeps the [known failures](super::known) apart from new ones.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::known::{Entry, FILE};
use super::policy::Finding;
use super::program::Program;
use super::summary::{Done, Summary};
use crate::outcome::Outcome;
use crate::text::counted;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FullSummary {
    /// The runs that passed, and the new failures.
    pub base: Summary,
    /// The entries that apply.
    known: Vec<Known>,
    /// The entries whose last day is over. Their failures are new again.
    expired: Vec<Entry>,
    /// Whether known failures fail the sweep. It is not stored: a merge has its own.
    #[serde(skip)]
    pub denies_known: bool,
    /// The revision of Seedbed that made the runs, in words.
    #[serde(skip)]
    pub seedbed: String,
}

/// An entry, and the runs that failed with its signature.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Known {
    entry: Entry,
    runs: Summary,
}

impl From<Summary> for FullSummary {
    fn from(base: Summary) -> FullSummary {
        FullSummary { base, seedbed: Program::this().revision(), ..FullSummary::default() }
    }
}

impl FullSummary {
    pub fn new(base: Summary, entries: Vec<Entry>, today: &str, denies_known: bool) -> FullSummary {
        let (expired, current): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.until.as_str() < today);
        let known = current.into_iter().map(|entry| Known { entry, runs: Summary::default() }).collect();
        FullSummary { known, expired, denies_known, ..base.into() }
    }

    pub fn add(&mut self, done: Done) {
        match self.known.iter_mut().find(|known| known.entry.matches(&done.report.signature)) {
            Some(known) => known.runs.add(done),
            None => self.base.add(done),
        }
    }

    /// Adds a shard. Its failures stay new or known, as they were when it ran.
    pub fn merge(&mut self, other: FullSummary) {
        self.base.merge(other.base);
        for part in other.known {
            match self.known.iter_mut().find(|own| own.entry.matches(&part.entry.signature)) {
                Some(own) => own.runs.merge(part.runs),
                None => self.known.push(part),
            }
        }
        for entry in other.expired {
            if !self.expired.iter().any(|own| own.matches(&entry.signature)) {
                self.expired.push(entry);
            }
        }
    }

    /// The summary of the new failures, and that of each known one.
    pub fn parts_mut(&mut self) -> impl Iterator<Item = &mut Summary> {
        [&mut self.base].into_iter().chain(self.known.iter_mut().map(|known| &mut known.runs))
    }

    pub fn has_entries(&self) -> bool {
        !self.known.is_empty() || !self.expired.is_empty()
    }

    pub fn is_known(&self, signature: &str) -> bool {
        self.known.iter().any(|known| known.entry.matches(signature))
    }

    /// The entries whose failures do not fail the sweep.
    pub fn excused(&self) -> Vec<Entry> {
        if self.denies_known { Vec::new() } else { self.known.iter().map(|known| known.entry.clone()).collect() }
    }

    /// The number of all runs.
    pub fn seeds(&self) -> u64 {
        self.base.seeds + self.known.iter().map(|known| known.runs.seeds).sum::<u64>()
    }

    /// The summary of all runs, as if no failure were known.
    pub fn all(&self) -> Summary {
        let mut all = self.base.clone();
        self.known.iter().for_each(|known| all.merge(known.runs.clone()));
        all
    }

    /// The summary of the runs that decide the exit code.
    pub fn decisive(&self) -> Summary {
        if self.denies_known { self.all() } else { self.base.clone() }
    }

    /// Each known failure that occurred: its entry, its first run, and the number of its runs.
    pub fn met(&self) -> impl Iterator<Item = (&Entry, &(Done, u64))> {
        self.known.iter().flat_map(|known| known.runs.failures.values().map(|failure| (&known.entry, failure)))
    }

    /// `1 new failure, 2 known`, counted by signature. None if no known failure occurred.
    pub fn headline(&self) -> Option<String> {
        let new = counted(self.base.failures.len() as u64, "new failure");
        let known = self.met().count();
        let denied = if self.denies_known { " and denied" } else { "" };
        (known > 0).then(|| format!("{new}, {known} known{denied}"))
    }

    /// The headline, then the new signatures, then the known ones.
    pub fn overview(&self) -> Vec<String> {
        let Some(headline) = self.headline() else { return Vec::new() };
        let line = |(done, count): &(Done, u64)| format!("{} ({})", done.report.signature, counted(*count, "run"));
        let mut lines = vec![headline];
        lines.extend(self.base.worst_first().into_iter().map(|failure| format!("  NEW    {}", line(failure))));
        for (entry, failure) in self.met() {
            lines.push(format!("  KNOWN  {}", line(failure)));
            lines.push(format!("         until {}: {}", entry.until, entry.reason));
            lines.push(format!("         {}", failure.0.replay));
        }
        lines
    }

    /// A warning or an error for each known failure of each scenario.
    pub fn known_findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for Known { entry: Entry { signature, reason, until }, runs } in &self.known {
            for (scenario, totals) in &runs.scenarios {
                let count = counted(totals.seeds(), "run");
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

    /// A warning for each expired entry.
    pub fn expiries(&self) -> Vec<String> {
        let line = |Entry { signature, until, .. }: &Entry| {
            format!("{FILE}: the last day of \"{signature}\" was {until}; remove or extend the entry")
        };
        self.expired.iter().map(line).collect()
    }

    pub fn worst(&self) -> Outcome {
        self.decisive().worst()
    }

    /// The line of `--format json`.
    pub fn json(&self, build: &str, command: &str) -> Result<String, serde_json::Error> {
        let new: Vec<&String> = self.base.worst_first().into_iter().map(|(done, _)| &done.report.signature).collect();
        let known = |Known { entry, runs }: &Known| json!({ "signature": entry.signature, "reason": entry.reason, "until": entry.until, "runs": runs.seeds });
        let known: Vec<Value> = self.known.iter().map(known).collect();
        let more = self.has_entries().then(|| json!({ "new": new, "known": known, "expired": self.expired }));
        self.all().json_with(build, command, more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::summary::tests::done;

    #[test]
    fn an_entry_excuses_its_own_signature_through_its_last_day() {
        for (signature, today, outcome) in [
            ("raft: a", "2027-01-31", Outcome::Pass),
            ("raft: a", "2027-02-01", Outcome::Safety),
            ("raft: ab", "2027-01-31", Outcome::Safety),
        ] {
            let entry = Entry { signature: "raft: a".into(), reason: "open".into(), until: "2027-01-31".into() };
            let mut summary = FullSummary::new(Summary::default(), vec![entry], today, false);
            summary.add(done(1, Outcome::Safety, "raft: a"));
            summary.add(done(2, Outcome::Safety, signature));
            assert_eq!((summary.worst(), summary.all().failed()), (outcome, 2), "{signature} on {today}");
        }
    }
}
