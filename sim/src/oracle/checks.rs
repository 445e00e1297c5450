//! Counts how checks end: held, excused with a reason, or broken. Pure.
//!
//! Each oracle has its own [`Checks`], and the hub has one for the probes and the endings. The
//! [account](crate::outcome::account) of a run is their sum. A *part* is one of [`NAMES`](super::NAMES) or
//! [`PARTS`](super::PARTS).
//!
//! # Invariants
//!
//! * A check that lets a case off is excused, and never held. [`excuse`](super::excuse) has the rules for damage and losses.
//! * A case that a check does not apply to is not counted, such as a page of a fill for the check of a sink.
//! * A broken check returns its violation. Only the hub decides whether that fails the run.

use std::collections::BTreeMap;

use super::Violation;
use crate::outcome::account::{Entry, Skip};

/// How a check ended that may have an excuse: [`HELD`], the reason for which it was let off, or its violation.
pub(crate) type Checked = Result<Option<Skip>, Violation>;

pub(crate) const HELD: Checked = Ok(None);

/// The counts of each part.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checks(BTreeMap<&'static str, Entry>);

impl Checks {
    pub(crate) fn held(&mut self, part: &'static str) {
        self.count(part, Ok(()), 1);
    }

    pub(crate) fn excused(&mut self, part: &'static str, reason: Skip) {
        self.count(part, Err(reason), 1);
    }

    /// Returns the violation, for the caller to pass on.
    pub(crate) fn broken(&mut self, part: &'static str, violation: Violation) -> Result<(), Violation> {
        self.0.entry(part).or_default().failed += 1;
        Err(violation)
    }

    /// Counts a check as it has ended.
    pub(crate) fn conclude(&mut self, part: &'static str, checked: Checked) -> Result<(), Violation> {
        match checked {
            Ok(None) => self.held(part),
            Ok(Some(reason)) => self.excused(part, reason),
            Err(violation) => return self.broken(part, violation),
        }
        Ok(())
    }

    /// As [`Checks::conclude`], for a check that has no excuse.
    pub(crate) fn report(&mut self, part: &'static str, checked: Result<(), Violation>) -> Result<(), Violation> {
        self.conclude(part, checked.and(HELD))
    }

    /// Counts the excuse, if there is one. Returns whether the caller must leave its check out.
    pub(crate) fn excuses(&mut self, part: &'static str, excuse: Option<Skip>) -> bool {
        excuse.inspect(|reason| self.excused(part, *reason)).is_some()
    }

    /// Counts several checks that held, or that have the same excuse.
    pub(crate) fn count(&mut self, part: &'static str, checked: Result<(), Skip>, times: u64) {
        let entry = self.0.entry(part).or_default();
        match checked {
            Ok(()) => entry.checked += times,
            Err(reason) => entry.skip(reason, times),
        }
    }

    /// Forgets a part, so that it can be counted again.
    pub(crate) fn reset(&mut self, part: &str) {
        self.0.remove(part);
    }

    pub(crate) fn add(&mut self, other: &Checks) {
        other.0.iter().for_each(|(part, entry)| self.0.entry(part).or_default().add_counts(entry));
    }

    /// The number of checks that held or were broken.
    pub(crate) fn ran(&self, part: &str) -> u64 {
        self.0.get(part).map_or(0, |entry| entry.checked + entry.failed)
    }

    pub(crate) fn entry(&self, part: &str) -> Entry {
        self.0.get(part).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::{LIVENESS, violation};

    #[test]
    fn each_end_of_a_check_is_counted_once_and_only_a_violation_is_passed_on() {
        let found = violation(LIVENESS, "it is late", []);
        let mut checks = Checks::default();
        let ends = [HELD, Ok(Some(Skip::Damaged)), Err(found.clone())].map(|end| checks.conclude(LIVENESS, end));
        assert_eq!(ends, [Ok(()), Ok(()), Err(found)]);
        assert!(!checks.excuses(LIVENESS, None));

        checks.add(&checks.clone());
        let twice = Entry { checked: 2, failed: 2, skipped: [(Skip::Damaged, 2)].into(), ..Entry::default() };
        assert_eq!((checks.entry(LIVENESS), checks.ran(LIVENESS)), (twice, 4));
    }
}
