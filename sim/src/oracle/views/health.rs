//! Checks the errors that the regions of views report, and the pairs that a join owes.

use std::collections::VecDeque;

use engine::catalog::TableDef;
use engine::types::{FeederLeg, LegId, RegionId, Sequence};

use super::{NAME, ViewOracle, place, query_of, sources};
use crate::facts::Model;
use crate::oracle::evidence::source_text;
use crate::oracle::fills::FillOracle;
use crate::oracle::{Violation, excuse, fail};

/// A region with more changes of its state may count older sequences as in error.
const EXACT_FLIPS: usize = 128;

/// What a region has reported of its errors.
#[derive(Default)]
pub(super) struct Reported {
    errors: u64,
    sources: u64,
    reason: String,
    /// The sequences at which it came to be in error, and ceased to be, in turn.
    flips: Vec<Sequence>,
}

/// For each chunk of a backlog: the source of its batch, and the end of that batch's window.
pub(super) type Owed = VecDeque<(FeederLeg, Sequence)>;

impl Reported {
    pub(super) fn record(&mut self, errors: u64, sources: u64, reason: &str, at: Sequence) {
        if (errors + sources > 0) != self.is_in_error(at) {
            self.flips.push(at);
        }
        self.reason = reason.to_string();
        self.errors = errors;
        self.sources = sources;
    }

    fn is_in_error(&self, at: Sequence) -> bool {
        self.flips.partition_point(|flip| *flip <= at) % 2 == 1
    }
}

impl ViewOracle {
    /// Whether some region of the view refuses reads because of an error.
    pub(crate) fn is_in_error(&self, view: &TableDef) -> bool {
        view.regions.iter().any(|region| self.was_in_error(region.id, Sequence(u64::MAX)))
    }

    /// The reason that its readers get.
    pub(crate) fn error_of(&self, view: &TableDef) -> Option<&str> {
        let regions = view.regions.iter().filter_map(|region| self.regions.get(&region.id));
        regions.map(|judged| judged.reported.reason.as_str()).find(|reason| !reason.is_empty())
    }

    pub(super) fn was_in_error(&self, region: RegionId, at: Sequence) -> bool {
        self.regions.get(&region).is_some_and(|judged| judged.reported.is_in_error(at))
    }

    /// A read of `region` has succeeded at this sequence.
    pub(crate) fn check_readable(&mut self, model: &Model, region: RegionId, at: Sequence) -> Result<(), Violation> {
        if self.was_in_error(region, at) && !self.checks.excuses(NAME, excuse::doomed_view(model, region.table())) {
            return fail(
                NAME,
                "a view was read while it lacked rows",
                [format!("region {region} has an error at {at}")],
            );
        }
        Ok(())
    }

    /// Compares a region's report with the number of its `errors`, and with the states of its sources.
    pub(super) fn check_errors(
        &self,
        model: &Model,
        fills: &FillOracle,
        view: &TableDef,
        region: RegionId,
        errors: u64,
    ) -> Result<(), Violation> {
        if view.view.as_ref().is_some_and(|def| !def.version.has_notes()) {
            return Ok(());
        }
        let (mut least, mut most) = (0, 0);
        for source in sources(model, view) {
            let Some(feeder) = self.regions.get(&source.feeder).map(|judged| &judged.reported) else { continue };
            let frontier = fills.frontier(model, region, source);
            let mut ends = frontier.since.into_iter().chain(frontier.within.map(|(upto, _)| upto));
            let lacks_rows = ends.any(|end| feeder.is_in_error(end));
            least += u64::from(lacks_rows);
            most += u64::from(lacks_rows || feeder.flips.len() > EXACT_FLIPS);
        }

        let reported = &self.regions[&region].reported;
        if reported.errors == errors && (least..=most).contains(&reported.sources) {
            return Ok(());
        }
        let mut evidence = vec![
            format!("view {}", view.name),
            format!("rows and groups that cannot be computed: {errors}, reported: {}", reported.errors),
            format!("sources that lack rows: {least}, reported: {}", reported.sources),
        ];
        evidence.extend(place(model, fills, view, region, None));
        evidence.push(format!("query: {}", query_of(view)));
        fail(NAME, "a region of a view reports other errors than it has", evidence)
    }

    /// No source logs a window as done while a ready join still owes pairs of it. A fill may pair its rows at its end.
    pub(super) fn check_owed(&self, fills: &FillOracle) -> Result<(), Violation> {
        for (region, owed) in self.owed.iter().filter(|(region, _)| fills.is_ready(**region)) {
            let done = |source: &FeederLeg| fills.done(LegId { view: region.table(), leg: source.leg }, source.feeder);
            if let Some((source, upto)) = owed.iter().find(|(source, upto)| done(source) >= Some(*upto)) {
                let evidence =
                    format!("{} has logged {upto} as done, and {region} has a backlog of it", source_text(*source));
                return fail(NAME, "progress is logged before the pairs of a join are written", [evidence]);
            }
        }
        Ok(())
    }
}
