//! The verdict of a sweep in words. It says "failed" exactly if the exit code does. Pure.

use std::collections::BTreeMap;
use std::fmt;

use super::summary::Summary;
use crate::outcome::Outcome;
use crate::text::counted;

/// Seeds by what they mean for the exit code.
pub(super) struct Tally {
    passed: u64,
    failed: BTreeMap<Outcome, u64>,
    /// The vacuous seeds that `--allow vacuous` covers.
    allowed: u64,
    known: u64,
    /// They are among the passed and the vacuous seeds.
    slow: u64,
    cut_off: u64,
}

impl Tally {
    /// `allowed` of the vacuous seeds fail nothing.
    pub(super) fn of<'a>(counts: impl IntoIterator<Item = (&'a Outcome, &'a u64)>, allowed: u64) -> Tally {
        let mut failed = BTreeMap::from_iter(counts.into_iter().map(|(outcome, count)| (*outcome, *count)));
        let passed = failed.remove(&Outcome::Pass).unwrap_or(0);
        failed.entry(Outcome::Vacuous).and_modify(|count| *count = count.saturating_sub(allowed));
        failed.retain(|_, count| *count > 0);
        Tally { passed, failed, allowed, known: 0, slow: 0, cut_off: 0 }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = |(outcome, count): (&Outcome, &u64)| match self.failed.len() {
            1 => outcome.to_string(),
            _ => format!("{count} {outcome}"),
        };
        let kinds = Vec::from_iter(self.failed.iter().map(kind)).join(", ");
        let failed: u64 = self.failed.values().sum();

        let parts = [
            (self.passed > 0).then(|| format!("{} passed", self.passed)),
            (self.allowed > 0).then(|| format!("{} vacuous (allowed)", self.allowed)),
            (self.known > 0).then(|| counted(self.known, "known failure")),
            (failed > 0).then(|| format!("{failed} failed ({kinds})")),
            (self.cut_off > 0).then(|| format!("{} cut off", self.cut_off)),
        ];
        let text = Vec::from_iter(parts.into_iter().flatten()).join(", ");
        f.write_str(if text.is_empty() { "nothing ran" } else { &text })?;
        if self.slow > 0 {
            write!(f, "; {} slow", self.slow)?;
        }
        Ok(())
    }
}

impl Summary {
    /// `1 passed, 4 failed (safety)`. A sweep can also fail as a whole, although its seeds pass.
    pub(crate) fn verdict(&self, was_interrupted: bool) -> String {
        let decisive = self.decisive();
        let allowed = decisive.scenarios.values().map(|one| one.allowed(decisive.policy)).sum();
        let tally = Tally {
            known: self.seeds() - decisive.seeds,
            slow: self.slow.runs,
            cut_off: self.cut_off.runs,
            ..Tally::of(&decisive.outcomes, allowed)
        };
        match self.worst() {
            _ if was_interrupted => format!("{tally}; interrupted"),
            worst if worst == Outcome::Pass || tally.failed.contains_key(&worst) => tally.to_string(),
            worst => format!("{tally}; the sweep failed ({worst})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::policy::Policy;
    use crate::report::totals::Totals;
    use crate::report::totals::tests::done;

    #[test]
    fn the_verdict_agrees_with_the_exit_code() {
        use Outcome::{Panic, Pass, Safety, Vacuous};
        for (outcomes, has_gap, verdict) in [
            (&[Pass, Safety, Safety][..], false, "1 passed, 2 failed (safety)"),
            (&[Panic, Safety], true, "2 failed (1 safety, 1 panic)"),
            (&[Pass, Vacuous], false, "1 passed, 1 vacuous (allowed)"),
            (&[Vacuous; 5], false, "5 failed (vacuous)"),
            (&[Pass], true, "1 passed; the sweep failed (harness)"),
        ] {
            let mut summary = Totals::default();
            outcomes.iter().for_each(|outcome| summary.add(done(1, *outcome, "x")));
            summary.gaps.extend(has_gap.then(|| "a shard".to_string()));
            summary.apply(Policy { allow_vacuous: true, ..Policy::default() });
            assert_eq!(Summary::from(summary).verdict(false), verdict);
        }
    }
}
