//! Vacuous seeds and missing snapshots: the warnings and errors that `--allow` and `--deny` make of them.
//!
//! A policy changes no seed's outcome. It applies to the totals of a scenario, so a merge of shards can apply it again.
//!
//! | command | differs from `sim run` in that it |
//! |---|---|
//! | `--shard` | Leaves skipped checks and snapshots without a scenario to `sim merge`. A shard without a seed passes. |
//! | `--vary`, `--real`, `sim upgrade` | Needs only the snapshots that it compares, and writes no pending file. |
//! | `--failed` | Needs only the snapshots of its seeds. It passes if nothing had failed. |
//! | `--update-snapshots` | Only warns of missing and unused files. |
//! | `sim replay` | Ends as its seed does, and compares the snapshots that exist. |
//! | `sim fuzz`, `sim hunt`, `sim explore` | Needs no snapshot. |

use std::collections::BTreeSet;

use serde::Serialize;

use super::totals::OfScenario;
use crate::outcome::{Outcome, help};
use crate::text::{counted, in_repository};

/// A scenario that is vacuous at every seed fails from this many seeds on.
pub(crate) const ALL_VACUOUS_MIN: u64 = 5;

/// The missing files that one message names. A matrix may lack hundreds.
const NAMED_FILES: usize = 5;

/// Which omissions of one kind fail a sweep: unchecked demands, missing snapshots, or unused ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    /// `--allow`
    Nothing,
    /// Those within the scenarios and seeds that the command selects.
    #[default]
    Selected,
    /// `--deny`: also those outside of them.
    All,
}

/// What fails a sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    /// A vacuous seed that is not pinned is only a warning.
    pub allow_vacuous: bool,
    /// The missing snapshots that are a failure.
    pub unreviewed: Scope,
}

/// A warning or an error about one scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The scenario's name.
    pub scenario: String,
    /// The scenario's file.
    pub file: String,
    /// Whether it fails the sweep.
    pub is_error: bool,
    /// The outcome whose exit code an error gives.
    pub outcome: Outcome,
    /// One sentence, which names the scenario.
    pub message: String,
}

impl Policy {
    /// The findings about the scenario `name`.
    pub(crate) fn findings(self, name: &str, one: &OfScenario) -> Vec<Finding> {
        let finding = |is_error, outcome, message| Finding {
            scenario: name.to_string(),
            file: one.file.clone(),
            is_error,
            outcome,
            message,
        };
        let mut findings = Vec::new();
        if let Some(files) = self.denied_files(one) {
            findings.push(finding(true, Outcome::Snapshot, unreviewed(name, files)));
        }
        if let Some(example) = one.examples.get(&Outcome::Vacuous).filter(|_| self.allow_vacuous) {
            let (seeds, example) = match &one.vacuous_pinned {
                Some(pinned) => (format!("its pinned seed {}", pinned.seed), pinned),
                None if one.is_too_vacuous() => (format!("all {} seeds", one.seeds()), example),
                None => (format!("{} of {}", one.vacuous(), counted(one.seeds(), "seed")), example),
            };
            let help = help::command(help::VACUOUS);
            let message = format!("{name} is vacuous at {seeds} (see {help}); to see why: {}", example.replay);
            findings.push(finding(one.is_too_vacuous(), Outcome::Vacuous, message));
        }
        findings
    }

    /// The scenario's outcome: the worst that counts.
    pub(crate) fn outcome(self, one: &OfScenario) -> Outcome {
        let counts = |outcome: &Outcome| *outcome != Outcome::Vacuous || !self.allows_vacuous(one);
        let missing = self.denied_files(one).map(|_| Outcome::Snapshot);
        Outcome::worst(one.outcomes.keys().chain(one.examples.keys()).copied().filter(counts).chain(missing))
    }

    /// Whether the scenario's vacuous seeds are only a warning.
    pub(crate) fn allows_vacuous(self, one: &OfScenario) -> bool {
        self.allow_vacuous && !one.is_too_vacuous()
    }

    /// The missing snapshots that fail the scenario, if any do.
    pub(crate) fn denied_files(self, one: &OfScenario) -> Option<&BTreeSet<String>> {
        let files = match self.unreviewed {
            Scope::Nothing => return None,
            Scope::Selected => &one.uncompared,
            Scope::All => &one.unreviewed,
        };
        (!files.is_empty()).then_some(files)
    }
}

/// The sentence that names the missing snapshot files of a scenario.
pub(crate) fn unreviewed(scenario: &str, files: &BTreeSet<String>) -> String {
    let mut names: Vec<String> = files.iter().take(NAMED_FILES).cloned().collect();
    names.extend((files.len() > NAMED_FILES).then(|| format!("and {} more", files.len() - NAMED_FILES)));
    format!("{scenario} lacks {}: {}", counted(files.len() as u64, "reviewed snapshot"), names.join(", "))
}

impl OfScenario {
    /// Adds missing snapshots that a passing run would have been compared with.
    pub(crate) fn add_uncompared(&mut self, files: impl IntoIterator<Item = String>) {
        for file in files {
            self.unreviewed.insert(file.clone());
            self.uncompared.insert(file);
        }
    }

    pub(super) fn vacuous(&self) -> u64 {
        self.outcomes.get(&Outcome::Vacuous).copied().unwrap_or(0)
    }

    /// Whether chance does not explain its vacuous seeds.
    fn is_too_vacuous(&self) -> bool {
        self.vacuous_pinned.is_some() || (self.seeds() >= ALL_VACUOUS_MIN && self.vacuous() == self.seeds())
    }
}

impl Finding {
    /// `error` or `warning`
    pub(crate) fn level(&self) -> &'static str {
        if self.is_error { "error" } else { "warning" }
    }

    /// Its line on the screen.
    pub(crate) fn line(&self) -> String {
        format!("{}: {}", self.level(), self.message)
    }

    /// Its annotation in GitHub's log.
    pub(crate) fn github(&self) -> String {
        let data = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
        let property = |text: &str| data(text).replace(':', "%3A").replace(',', "%2C");
        let title = property(&format!("{} in {}", self.outcome, self.scenario));
        format!(
            "::{} file={},title={title}::{}",
            self.level(),
            property(&in_repository(&self.file)),
            data(&self.message)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::totals::Totals;
    use crate::report::totals::tests::done;

    const ALLOW: Policy = Policy { allow_vacuous: true, unreviewed: Scope::Selected };

    /// A sweep over `seeds`, of which 1 is pinned.
    fn sweep(seeds: std::ops::RangeInclusive<u64>, vacuous: &[u64]) -> Totals {
        let mut summary = Totals::default();
        summary.scenarios.insert("x".into(), OfScenario { pinned: [1].into(), ..OfScenario::default() });
        for seed in seeds {
            summary.add(done(
                seed,
                if vacuous.contains(&seed) { Outcome::Vacuous } else { Outcome::Pass },
                "vacuous: x",
            ));
        }
        summary.apply(ALLOW);
        summary
    }

    #[test]
    fn vacuous_seeds_fail_only_if_one_is_pinned_or_all_of_five_are() {
        for (seeds, vacuous, outcome, line) in [
            (1..=5, &[2, 3, 4, 5][..], Outcome::Pass, "warning: x is vacuous at 4 of 5 seeds"),
            (2..=5, &[2, 3, 4, 5], Outcome::Pass, "warning: x is vacuous at 4 of 4 seeds"),
            (2..=6, &[2, 3, 4, 5, 6], Outcome::Vacuous, "error: x is vacuous at all 5 seeds"),
            (0..=5, &[0, 1], Outcome::Vacuous, "error: x is vacuous at its pinned seed 1"),
        ] {
            let summary = sweep(seeds, vacuous);
            assert_eq!((summary.worst(), summary.failures.is_empty()), (outcome, outcome == Outcome::Pass), "{line}");
            assert!(summary.findings()[0].line().starts_with(line), "{:?}", summary.findings());
        }
    }

    #[test]
    fn a_merge_applies_its_own_policy_to_the_totals() {
        let mut merged = Totals::default();
        for part in [sweep(2..=4, &[2, 3, 4]), sweep(5..=6, &[5, 6])] {
            assert_eq!(part.worst(), Outcome::Pass);
            merged.merge(serde_json::from_str(&serde_json::to_string(&part).unwrap()).unwrap());
        }
        merged.apply(ALLOW);
        assert_eq!((merged.worst(), merged.failures.len()), (Outcome::Vacuous, 1));
    }
}
