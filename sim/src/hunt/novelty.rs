//! What a run adds to the coverage of a hunt. Pure.

use std::collections::BTreeSet;

use crate::hash::Hash128;
use crate::outcome::report::SeedReport;
use crate::report::coverage;

/// The worth of a new pair of features. Pairs are many.
const PAIR: u64 = 1;
/// The worth of a new mark, feature, kind of point, or state of a fault's victim.
const SINGLE: u64 = 10;
/// The worth of a new signature.
const FAILURE: u64 = 1_000;

/// The coverage so far.
#[derive(Debug, Default)]
pub struct Novelty {
    /// The hash of each item.
    seen: BTreeSet<u64>,
}

/// What one run reached first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct New {
    /// The number of items.
    pub items: u64,
    /// The sum of their weights.
    pub worth: u64,
}

impl Novelty {
    /// Adds a run. A run of an exploration has the `class` of its point.
    pub fn add(&mut self, report: &SeedReport, class: Option<&str>) -> New {
        let mut new = New::default();
        let mut reach = |worth: u64, one: &str, other: &str| {
            if self.seen.insert(Hash128::of(format!("{one}\n{other}").as_bytes()) as u64) {
                new = New { items: new.items + 1, worth: new.worth + worth };
            }
        };
        report.marks.iter().filter(|(_, count)| **count > 0).for_each(|(mark, _)| reach(SINGLE, "mark", mark));
        report.features.iter().for_each(|feature| reach(SINGLE, "feature", feature));
        coverage::hits(report).for_each(|(kind, state)| reach(SINGLE, kind, state));
        class.into_iter().for_each(|class| reach(SINGLE, "point", class));
        let features = coverage::paired(report);
        for (at, one) in features.iter().enumerate() {
            features[at + 1..].iter().for_each(|other| reach(PAIR, one, other));
        }
        if !report.signature.is_empty() {
            reach(FAILURE, "failure", &report.signature);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;

    #[test]
    fn only_what_no_earlier_run_reached_is_new() {
        let mut novelty = Novelty::default();
        let mut add = |features: &[&str], marked| {
            let features = features.iter().map(ToString::to_string).collect();
            let marks = [("a mark".to_string(), marked)].into();
            novelty.add(&SeedReport { features, marks, ..SeedReport::new(Outcome::Pass) }, None)
        };
        assert_eq!(add(&["fault:crash"], 0), New { items: 1, worth: SINGLE });
        assert_eq!(add(&["mode:append"], 3), New { items: 2, worth: 2 * SINGLE });
        assert_eq!(add(&["fault:crash", "mode:append"], 1), New { items: 1, worth: PAIR });
        assert_eq!(add(&["fault:crash", "mode:append"], 1), New::default());
    }
}
