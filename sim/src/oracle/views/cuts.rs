//! At a cut, each view equals its query over its feeders at that cut. By induction it equals its query over the tables.
//!
//! Does not check: that a statement reads at a recent cut ([`statements`](crate::oracle::statements)).

use std::collections::BTreeMap;

use engine::catalog::TableDef;
use engine::types::{FeederLeg, RegionId, Sequence, TableId};

use super::{NAME, PLAIN_KEYS, ViewOracle, cells_shown, compare, rows_of};
use crate::facts::Model;
use crate::facts::rows::Frontier;
use crate::oracle::sample::Sample;
use crate::oracle::{CUTS, Violation, excuse, fail};
use crate::outcome::account::Skip;

/// The sequence of each region.
pub(crate) type Cut = BTreeMap<RegionId, Sequence>;

#[derive(Default)]
pub(super) struct Cuts {
    /// For each view: the sequences of its own regions and of its feeders when it was last compared.
    compared: BTreeMap<TableId, Cut>,
    /// For each view: which of its large cuts are compared.
    large: BTreeMap<TableId, Sample>,
}

impl ViewOracle {
    pub(super) fn check_cut(&mut self, model: &Model, cut: &Cut) -> Result<(), Violation> {
        let is_in_cut = |view: &&TableDef| view.regions.iter().any(|region| cut.contains_key(&region.id));
        for view in model.tables().filter(|table| table.view.is_some() && !table.is_hidden()).filter(is_in_cut) {
            let scans = view.view.iter().flat_map(|def| def.scans());
            let tables = scans.filter_map(|scan| model.table(scan.feeder)).chain([view]);
            let mut part = Cut::new();
            for region in tables.flat_map(|table| &table.regions) {
                let Some(sequence) = cut.get(&region.id) else {
                    if !model.is_born(region.id, &|id| cut.get(&id).copied().unwrap_or_default()) {
                        continue;
                    }
                    return fail(
                        NAME,
                        "a cut lacks a region",
                        [format!("view {} needs region {}", view.name, region.id)],
                    );
                };
                part.insert(region.id, *sequence);
            }

            match self.reason_to_skip(model, view, &part) {
                Some(skip) => self.checks.excused(CUTS, skip),
                None if self.cuts.compared.get(&view.id) == Some(&part) => self.checks.held(CUTS),
                None => self.compare_at(model, view, part)?,
            }
        }
        Ok(())
    }

    fn reason_to_skip(&mut self, model: &Model, view: &TableDef, cut: &Cut) -> Option<Skip> {
        let keys: usize = cut.keys().filter_map(|region| model.region(*region)).map(|region| region.size()).sum();
        if let Some(skip) = excuse::doomed_view(model, view.id) {
            Some(skip)
        } else if view.regions.iter().any(|region| self.was_in_error(region.id, cut[&region.id])) {
            // Each batch has checked the errors themselves.
            Some(Skip::Uncomputable)
        } else {
            let is_due = keys <= PLAIN_KEYS
                || self.cuts.compared.get(&view.id) == Some(cut)
                || self.cuts.large.entry(view.id).or_default().takes(keys);
            (!is_due).then_some(Skip::TooLarge)
        }
    }

    fn compare_at(&mut self, model: &Model, view: &TableDef, cut: Cut) -> Result<(), Violation> {
        let frontier = |source: FeederLeg| Frontier { since: cut.get(&source.feeder).copied(), within: None };
        let expected = rows_of(view, &self.result(model, view, &frontier)?);

        let regions = view.regions.iter().filter_map(|def| Some(model.region(def.id)?.visible(cut[&def.id])));
        let found = regions.flatten().filter_map(|(_, _, row)| cells_shown(view, &row)).collect();
        let place =
            || Vec::from_iter(cut.iter().map(|(region, sequence)| format!("the cut has {region} at {sequence}")));
        let compared = compare("a view is not what its query gives at a cut", view, Some(&place), expected, found);
        self.checks.report(CUTS, compared)?;

        self.cuts.compared.insert(view.id, cut);
        Ok(())
    }
}
