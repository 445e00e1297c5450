//! Hands the state to the [records](crate::record) that a report needs.

use std::collections::BTreeSet;
use std::time::Duration;

use super::State;
use crate::oracle::IndexOracle;
use crate::outcome::chronicle::Chronicle;
use crate::outcome::curve::FillCurve;
use crate::outcome::report::Report;
use crate::record::chronicle::chronicle;
use crate::record::curves::curves;
use crate::record::failure::Explainer;

impl State {
    /// The progress of each fill. Empty unless the run is recorded.
    pub(crate) fn curves(&self) -> Vec<FillCurve> {
        self.curves_until(Duration::MAX)
    }

    /// As [`State::curves`]. They mark the resumes up to the time `judged`.
    pub(in crate::run) fn curves_until(&self, judged: Duration) -> Vec<FillCurve> {
        if self.is_recorded { curves(&self.model, judged) } else { Vec::new() }
    }

    /// None unless the run is recorded.
    pub(in crate::run) fn chronicle(&self) -> Option<Chronicle> {
        self.is_recorded.then(|| chronicle(&self.model))
    }

    /// Empty unless the run is recorded.
    pub(in crate::run) fn receipt(&self) -> Vec<crate::outcome::receipt::Entry> {
        if self.is_recorded { crate::record::fills::receipt(&self.model) } else { Vec::new() }
    }

    /// Adds the events and the stall to the report's failure, and names its regions by their tables.
    pub(crate) fn explain(&self, report: &mut Report) {
        if let Some(failure) = report.failure.as_mut().filter(|failure| failure.oracle != IndexOracle::NAME) {
            failure.evidence.extend(self.oracles.indexes.wrong_entries());
            failure.item = failure.item.take().or(self.oracles.indexes.wrong_item.clone());
        }
        self.explainer().explain(report, self.verdict.positions.clone());
    }

    pub(super) fn explainer(&self) -> Explainer<'_> {
        let procedure = self.unfinished(&BTreeSet::new());
        let State { model, meta, logbook, tape, oracles, impairments, .. } = self;
        Explainer { model, meta, logbook, tape: tape.as_ref(), fills: &oracles.fills, impairments, procedure }
    }
}
