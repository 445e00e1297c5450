//! The released way to run an exploration.

use std::sync::atomic::AtomicBool;

use super::sweep::{Case, Sweep};
use crate::explore::trial::{Explorer, Settings, Trial};
use crate::explore::{Exploration, list_points};
use crate::outcome::injected::Point;
use crate::outcome::report::SeedReport;
use crate::report::summary::Done;

/// Runs a case and also returns its points. Neither the case nor the report keeps them.
pub fn run_listing(sweep: &Sweep<'_>, case: &Case<'_>, stop: &AtomicBool) -> (SeedReport, Vec<Point>) {
    let (report, points) = list_points(&sweep.settings(), &case.into(), stop);
    (report.into(), points)
}

impl Exploration<'_> {
    /// Runs trials until none is left, `stop` is set or `may_start` returns false. `hear` gets each on this thread.
    pub fn run(
        &self,
        sweep: &Sweep<'_>,
        stop: &AtomicBool,
        may_start: impl Fn() -> bool + Sync,
        mut hear: impl FnMut(&Trial, Done),
    ) -> Result<(), String> {
        self.run_trials(&sweep.settings(), stop, may_start, |trial, done| hear(trial, done.convert()))
    }
}

impl<'a> Explorer<'a> {
    /// Explores `base`. A generated scenario holds under any fault, so only a written one is [relaxed](crate::plan::tolerance::relax).
    pub fn new(base: Case<'a>, settings: Settings) -> Explorer<'a> {
        Explorer::of((&base).into(), settings)
    }

    /// The case of a trial, or without one the case that has no further fault.
    pub fn case(&self, trial: Option<&Trial>) -> Case<'a> {
        self.case_of(trial).into()
    }
}
