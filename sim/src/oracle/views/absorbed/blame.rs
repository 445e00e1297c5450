//! After a failed comparison: finds the first wrong unit, and the changes of its feeders that explain its rows.

use engine::catalog::TableDef;
use engine::types::{FeederLeg, Key, encode_keys};

use super::super::query::Queries;
use super::super::{Shown, cells_shown, compare, is_shown, key_columns, rows_of, shown_columns};
use super::Absorbed;
use crate::facts::Model;
use crate::facts::rows::{Change, Row};
use crate::oracle::evidence::{list, value_text};
use crate::outcome::item::{FeederRow, Group, Item, Miss, Part};

/// So many changes at each end of a batch are tried alone. Each try runs the query, and mistakes gather at the ends.
const TRIED_AT_EACH_END: usize = 16;

impl Absorbed {
    /// The first unit of the last comparison whose rows are wrong.
    pub(in crate::oracle::views) fn first_wrong(
        &self,
        model: &Model,
        view: &TableDef,
        queries: &mut Queries,
    ) -> Option<Item> {
        // Halve the units until one is left.
        let (good, compared) = &self.last_check;
        let mut units = compared.as_slice();
        while units.len() > 1 {
            let (first, second) = units.split_at(units.len() / 2);
            units = if self.gives(view, &self.inputs(first, &[]), &self.found(model, view, first), queries) {
                second
            } else {
                first
            };
        }
        let unit = units.first()?;
        let found = self.found(model, view, units);
        let expected = self.run(view, &self.inputs(units, &[]), queries).ok().map(|(rows, _)| rows_of(view, &rows));
        let name = name_of(view, found.first().or(expected.as_ref()?.first())?);

        // Try the mistakes that a batch can make.
        let changes = self.last_changes(model, view, unit);
        let mut explains =
            |undone: &[(FeederLeg, Change)]| self.gives(view, &self.inputs(units, undone), &found, queries);
        let is_at_an_end = |at: &usize| *at.min(&(changes.len() - 1 - at)) < TRIED_AT_EACH_END;
        let mut explained: Vec<(Miss, &(FeederLeg, Change))> = Vec::new();
        for one @ (source, change) in (0..changes.len()).filter(is_at_an_end).map(|at| &changes[at]) {
            if explains(std::slice::from_ref(one)) {
                explained.push((if change.sign > 0 { Miss::Lacks } else { Miss::Keeps }, one));
            } else if change.sign > 0 && explains(&[(*source, Change { sign: -1, ..change.clone() })]) {
                explained.push((Miss::Doubles, one));
            }
        }
        if explained.is_empty() && changes.len() > 1 && explains(&changes) {
            explained.extend(changes.iter().take(TRIED_AT_EACH_END).map(|one| (Miss::Unchanged, one)));
        }

        let miss = explained.first().map(|(miss, _)| *miss);
        explained.retain(|(other, _)| Some(*other) == miss);
        let row = |(_, (source, change)): (Miss, &(FeederLeg, Change))| FeederRow {
            region: source.feeder,
            key: change.key.clone(),
            sequence: change.sequence,
        };
        let (rows, bad) = (explained.into_iter().map(row).collect(), model.log.last(self.region)?.id);
        Some(Item::of_region(self.region, Part::Group(Group { key: unit.clone(), name, good: *good, bad, rows, miss })))
    }

    /// The members of `units` for each leg, as if the changes `undone` had not come.
    fn inputs(&self, units: &[Key], undone: &[(FeederLeg, Change)]) -> Vec<Vec<Row>> {
        let mut inputs = vec![Vec::new(); self.routes.len()];
        for ((source, key, sequence), row) in units.iter().filter_map(|unit| self.members.get(unit)).flatten() {
            let adds_it = |(of, change): &(FeederLeg, Change)| {
                change.sign > 0 && (of, &change.key, &change.sequence) == (source, key, sequence)
            };
            if !undone.iter().any(adds_it) {
                inputs[source.leg as usize].push(row.clone());
            }
        }
        for (source, change) in undone.iter().filter(|(_, change)| change.sign < 0) {
            inputs[source.leg as usize].push(change.row.clone());
        }
        inputs
    }

    fn found(&self, model: &Model, view: &TableDef, units: &[Key]) -> Vec<Shown> {
        let own = model.region(self.region);
        let rows = own.iter().flat_map(|own| units.iter().flat_map(|unit| own.newest_rows(unit.clone())));
        rows.filter_map(|row| cells_shown(view, row)).collect()
    }

    /// Whether the query over `inputs` returns `found`.
    fn gives(&self, view: &TableDef, inputs: &[Vec<Row>], found: &[Shown], queries: &mut Queries) -> bool {
        let result = self.run(view, inputs, queries);
        result.is_ok_and(|(rows, _)| compare("", view, None, rows_of(view, &rows), found.to_vec()).is_ok())
    }

    /// The changes that the last batch had for `unit`, in the order of their keys.
    fn last_changes(&self, model: &Model, view: &TableDef, unit: &Key) -> Vec<(FeederLeg, Change)> {
        let of_source = |source: FeederLeg, from| {
            let leg = view.view.as_ref()?.legs.get(source.leg as usize)?;
            let mut slice = model.region(source.feeder)?.slice(from, self.frontiers.get(&source)?);
            slice.retain(|change| is_shown(&leg.schema, &change.row));
            let routed = self.routes[source.leg as usize].route(source, leg, slice).ok()?;
            let units = encode_keys(&routed.keys, &Vec::from_iter(0..routed.keys.num_columns()));
            let changes = units.into_iter().zip(routed.changes).filter(|(of, _)| of == unit);
            Some(Vec::from_iter(changes.map(|(_, change)| (source, change))))
        };
        self.moved.iter().filter_map(|(source, from)| of_source(*source, from)).flatten().collect()
    }
}

/// The cells of a row's key that SELECT shows.
fn name_of(view: &TableDef, row: &Shown) -> String {
    let columns = Vec::from_iter(shown_columns(&view.schema));
    let key = key_columns(view, &Vec::from_iter(columns.iter().map(|column| column.name.clone())));
    format!("({})", list(key.into_iter().map(|at| value_text(&row[at], columns[at].column_type))))
}
