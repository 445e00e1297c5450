//! Gives the run's missed bounds to [`Bounds`], and reports them.

use std::cmp::Reverse;

use super::oracles::Oracles;
use super::{Hub, State};
use crate::oracle::bounds::Bounds;
use crate::oracle::{FillOracle, LIVENESS};
use crate::outcome::overrun::Overrun;
use crate::outcome::report::Report;

impl Hub {
    /// Whether the run goes on after it has missed a bound of its own. Overtime is useless if a timeout fails nothing.
    pub(in crate::run) fn tolerates(&self, overrun: Overrun) -> bool {
        let mut state = self.state();
        !state.is_exempt(LIVENESS) && state.bounds.tolerate(overrun)
    }
}

impl State {
    pub(super) fn allow_slow(&mut self, is_allowed: bool) {
        self.bounds = Bounds::new(is_allowed);
        self.oracles.stalls.has_overtime = is_allowed || self.is_exempt(LIVENESS);
        let of_fills = Bounds::new(is_allowed && !self.is_exempt(FillOracle::NAME));
        self.oracles.fills.bounds = of_fills.clone();
        self.oracles.rereads.bounds = of_fills.clone();
        self.oracles.order.bounds = of_fills;
    }

    /// The bounds that were missed so far, the worst first.
    pub(in crate::run) fn overruns(&self) -> Vec<Overrun> {
        let Oracles { fills, rereads, order, .. } = &self.oracles;
        let all = [&self.bounds, &fills.bounds, &rereads.bounds, &order.bounds];
        let mut overruns = Vec::from_iter(all.into_iter().flat_map(Bounds::missed).cloned());
        overruns.sort_by_key(|overrun| Reverse(overrun.severity()));
        overruns
    }

    /// A failed run gets them as evidence only. A search may yet excuse its failure, and must not list it as slow.
    pub(in crate::run) fn report_overruns(&self, report: &mut Report) {
        report.overruns = self.overruns();
        if report.is_slow() {
            return;
        }
        for overrun in std::mem::take(&mut report.overruns) {
            let label = if overrun.is_stuck() { "stuck" } else { "slow" };
            if let Some(failure) = &mut report.failure {
                failure.evidence.push(format!("{label}: {overrun}"));
            }
        }
    }
}
