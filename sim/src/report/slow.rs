//! The runs of a sweep that were slow, and those that were cut off at their limit of real time. Pure.
//!
//! Each is a warning. Too many of them fail the sweep.

use std::cmp::Reverse;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::policy::Finding;
use super::totals::Done;
use crate::outcome::Outcome;
use crate::outcome::overrun::Overrun;
use crate::text::counted;

/// The share of slow runs that a sweep of any size accepts.
const SLOW_SHARE: f64 = 0.01;

/// A sweep fails if at least this many runs were cut off, and they outnumber the runs that ended. It also fails if no
/// run ended.
const CUT_OFF_MIN: u64 = 5;

/// The most runs of a list. The others are only counted.
const LISTED_MAX: usize = 100;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Runs {
    pub runs: u64,
    /// The worst first.
    pub listed: Vec<Listed>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub scenario: String,
    file: String,
    seed: u64,
    /// The worst first. A run that was cut off has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    overruns: Vec<Overrun>,
    pub run_dir: Option<PathBuf>,
    pub replay: String,
}

impl Runs {
    pub(crate) fn is_empty(&self) -> bool {
        self.runs == 0
    }

    pub(crate) fn add(&mut self, done: &Done) {
        let listed = Listed {
            scenario: done.scenario.clone(),
            file: done.file.clone(),
            seed: done.seed,
            overruns: done.report.overruns.clone(),
            run_dir: done.directory.clone(),
            replay: done.replay.clone(),
        };
        self.merge(Runs { runs: 1, listed: vec![listed] });
    }

    pub(crate) fn merge(&mut self, other: Runs) {
        self.runs += other.runs;
        self.listed.extend(other.listed);
        self.listed.sort_by_key(|run| (Reverse(run.overruns.first().map(Overrun::severity)), run.seed));
        self.listed.truncate(LISTED_MAX);
    }

    /// The findings about slow runs, in a sweep of `all` runs.
    pub(crate) fn as_slow(&self, all: u64, is_denied: bool) -> Vec<Finding> {
        let (slow, most) = (self.runs, slow_runs_max(all));
        let share = format!("{slow} of {} missed a bound", counted(all, "run"));
        let error = match () {
            () if is_denied => Some(format!("{share}, and the command lacks --allow slow")),
            () if slow > most => Some(format!("{share}, and --allow slow accepts at most {most}")),
            () => None,
        };
        self.findings(Outcome::Liveness, error, |run| {
            let overruns = Vec::from_iter(run.overruns.iter().map(ToString::to_string)).join("; ");
            format!("is slow: {overruns}; to replay: {}", run.replay)
        })
    }

    /// The findings about runs that were cut off, in a sweep in which `ended` others have ended.
    pub(crate) fn as_cut_off(&self, ended: u64) -> Vec<Finding> {
        let error = (ended == 0 || self.runs >= CUT_OFF_MIN && self.runs > ended)
            .then(|| format!("{} of {} runs were cut off; raise --wall", self.runs, self.runs + ended));
        self.findings(Outcome::Harness, error, |run| {
            format!("was cut off at --wall while it advanced; to run it whole, give it more time: {}", run.replay)
        })
    }

    fn findings(&self, outcome: Outcome, error: Option<String>, describe: impl Fn(&Listed) -> String) -> Vec<Finding> {
        let Some(worst) = self.listed.first() else { return Vec::new() };
        let finding = |run: &Listed, is_error, message| Finding {
            scenario: run.scenario.clone(),
            file: run.file.clone(),
            is_error,
            outcome,
            message,
        };

        let mut findings = Vec::from_iter(error.map(|message| finding(worst, true, message)));
        for run in &self.listed {
            findings.push(finding(run, false, format!("{} with seed {} {}", run.scenario, run.seed, describe(run))));
        }
        let unlisted = self.runs.saturating_sub(self.listed.len() as u64);
        if unlisted > 0 {
            findings.push(finding(worst, false, format!("the list leaves out {}", counted(unlisted, "such run"))));
        }
        findings
    }
}

/// The most slow runs among `all`: their expected number at [`SLOW_SHARE`], three standard deviations, and two more for
/// small sweeps. At that share, chance fails fewer than one sweep in 700.
fn slow_runs_max(all: u64) -> u64 {
    let expected = all as f64 * SLOW_SHARE;
    (expected + 3.0 * expected.sqrt()) as u64 + 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::totals::tests::done;

    /// A run for each figure, whose bound is 100.
    fn runs(figures: impl IntoIterator<Item = u64>) -> Runs {
        let mut runs = Runs::default();
        for figure in figures {
            let mut done: Done = done(figure, Outcome::Pass, "");
            done.report.overruns.push(Overrun::of_work("the work", figure, 100, 1));
            runs.add(&done);
        }
        runs
    }

    fn fails(findings: &[Finding]) -> bool {
        findings.iter().any(|finding| finding.is_error)
    }

    #[test]
    fn chance_seldom_fails_a_sweep_of_any_size() {
        for all in (1..=2_000).chain([5_000, 50_000]) {
            // The binomial distribution, term by term.
            let mut term = (1.0 - SLOW_SHARE).powf(all as f64);
            let mut passes = 0.0;
            for slow in 0..=slow_runs_max(all).min(all) {
                passes += term;
                term *= (all - slow) as f64 / (slow + 1) as f64 * SLOW_SHARE / (1.0 - SLOW_SHARE);
            }
            assert!(1.0 - passes < 1.0 / 700.0, "{all}: {passes}");
        }
        assert_eq!([5, 100, 1_000, 10_000].map(slow_runs_max), [2, 6, 21, 132]);
    }

    #[test]
    fn too_many_runs_fail_a_sweep() {
        assert!(!fails(&runs(101..=106).as_slow(100, false)));
        assert!(fails(&runs(101..=107).as_slow(100, false)));
        assert!(fails(&runs([101]).as_slow(100, true)));
        assert!(runs([]).as_slow(100, true).is_empty());

        assert!(!fails(&runs(1..=4).as_cut_off(1)) && !fails(&runs(1..=5).as_cut_off(5)));
        assert!(fails(&runs(1..=5).as_cut_off(4)) && fails(&runs([1]).as_cut_off(0)));
    }

    #[test]
    fn a_merged_list_has_the_worst_runs_and_counts_the_others() {
        let mut merged = runs(101..=200);
        merged.merge(runs(201..=203));
        let findings = merged.as_slow(100_000, false);
        assert_eq!(
            findings[0].message,
            "x with seed 203 is slow: the work is 203, and its bound is 100; to replay: cargo sim replay x --seed 203"
        );
        assert_eq!(findings[LISTED_MAX].message, "the list leaves out 3 such runs");
    }
}
