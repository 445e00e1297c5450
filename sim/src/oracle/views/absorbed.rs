//! Tracks which feeder rows contribute to each *unit* in a region of a view: a row, a group, a join key or a partition.
//!
//! Moving a frontier marks the units that it touches, so checking a batch costs only those. The view's plan routes feeder
//! rows to units, and finds the bad ones. The query computes the expected values, or else a [`Stage`] does.
//! Units with far more rows than the batch are checked by their change, which [`Running`] predicts.

mod blame;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, RecordBatch, UInt8Array};
use arrow::compute::filter_record_batch;
use datafusion::common::float_semantics::normalize_floats;
use datafusion::error::Result;
use engine::catalog::{LegDef, TableDef, columns};
use engine::frontend::split;
use engine::sql::{LegPlan, Operator, StagePlan, stage_plan};
use engine::types::{
    ColumnType, FeederLeg, Key, MergeMode, RegionId, Sequence, Value, decode_key, encode_key, encode_keys,
};

use super::compute::Compute;
use super::query::{Queries, failed};
use super::running::Running;
use super::stage::Stage;
use super::{Shown, cells_shown, compare, has_widened_feeder, is_shown, query, rows_of};
use crate::facts::Model;
use crate::facts::rows::{Change, Frontier, Row, key_types};

/// Units are computed from scratch if they have at most so many rows, besides twice those of the batch.
const SMALL_ROWS: usize = 512;

/// See the module. A unit is named by the prefix that its shown rows have in common.
pub(super) struct Absorbed {
    region: RegionId,
    /// One for each leg.
    routes: Vec<Route>,
    /// None: the view's query computes its units.
    stage: Option<Stage>,
    /// The number of feeder rows that their legs cannot compute.
    bad_rows: i64,
    /// For each unit that has some: the number of its results that cannot be computed.
    broken: BTreeMap<Key, usize>,
    frontiers: BTreeMap<FeederLeg, Frontier>,
    /// The number of changes that each frontier has passed, including those of other regions and filtered ones.
    passed: BTreeMap<FeederLeg, u64>,
    /// By unit: the versions of the feeders' rows that count in it.
    members: BTreeMap<Key, BTreeMap<(FeederLeg, Key, Sequence), Row>>,
    /// The key of the single row of an aggregate without GROUP BY. That row exists even without input.
    only: Option<Key>,
    /// The view keys that were written, or whose members changed, since their last check.
    touched: BTreeSet<Key>,
    /// The region's writes up to this sequence have been added to `touched`.
    seen: Sequence,
    /// The region's sequence at the last check.
    checked: Sequence,
    /// The number of members that have entered or left since then.
    changes: usize,
    /// The last comparison from scratch: the region's sequence at the check before it, and its units.
    last_check: (Sequence, Vec<Key>),
    /// The sources that the last batch has moved, each with its earlier frontier.
    moved: Vec<(FeederLeg, Frontier)>,
    /// The plan, until units are large for the first time. `running` then starts from it.
    plan: Option<StagePlan>,
    running: Option<Running>,
}

/// The changes of a feeder that pass the filter of their leg.
struct Routed {
    changes: Vec<Change>,
    /// For each change: its unit, and the outputs of the leg.
    keys: RecordBatch,
    outputs: RecordBatch,
    /// The change of the number of bad rows.
    bad_rows: i64,
}

/// Maps a leg's row to the view row that it contributes to.
struct Route {
    compute: Compute,
    /// The columns of the view's row key, as [`columns`] lays them out, without [`columns::ID`].
    key: Vec<(String, KeyColumn)>,
}

enum KeyColumn {
    Output(usize),
    /// [`columns::KEY`]
    OfTheFeeder,
    /// [`columns::PART`]
    Part,
    /// [`columns::VALUE`]
    Value,
}

impl Absorbed {
    /// For an empty region of `view`.
    pub(super) fn new(view: &TableDef, region: RegionId) -> Result<Absorbed> {
        let def = view.view.as_ref().expect("it is a view");
        let stage = stage_plan(def).map_err(failed)?;
        let plan = &stage.plan;
        let needs_stage = stage.keyed.is_some() || def.stage.is_some();
        let is_global = plan.aggregate.as_ref().is_some_and(|aggregate| aggregate.groups == 0);
        let only =
            || encode_key(&[Value::UInt(0), Value::Binary(Vec::new())], &[ColumnType::UInt8, ColumnType::Binary]);
        Ok(Absorbed {
            region,
            routes: plan.legs.iter().map(|leg| Route::new(view, leg)).collect::<Result<_>>()?,
            stage: needs_stage.then(|| Stage::new(&stage, def)).transpose()?,
            bad_rows: 0,
            broken: BTreeMap::new(),
            frontiers: BTreeMap::new(),
            passed: BTreeMap::new(),
            members: BTreeMap::new(),
            only: is_global.then(only),
            touched: BTreeSet::new(),
            seen: Sequence(0),
            checked: Sequence(0),
            last_check: Default::default(),
            moved: Vec::new(),
            changes: 0,
            plan: Some(stage),
            running: None,
        })
    }

    /// The number of sources whose first round is complete.
    pub(super) fn through(&self) -> usize {
        self.frontiers.values().filter(|frontier| frontier.since.is_some()).count()
    }

    pub(super) fn passed(&self) -> &BTreeMap<FeederLeg, u64> {
        &self.passed
    }

    /// Moves the region to `frontiers`.
    pub(super) fn advance(
        &mut self,
        model: &Model,
        view: &TableDef,
        frontiers: impl Iterator<Item = (FeederLeg, Frontier)>,
    ) -> Result<()> {
        if let Some(own) = model.region(self.region) {
            self.touched.extend(own.written(self.seen, own.sequence()).map(|key| unit_of(view, key)));
            self.seen = own.sequence();
        }
        self.touched.extend(self.only.clone());

        self.moved.clear();
        for (source, to) in frontiers {
            let from = self.frontiers.entry(source).or_default();
            let Some(feeder) = model.region(source.feeder).filter(|_| *from != to) else { continue };
            let leg = &view.view.as_ref().expect("it is a view").legs[source.leg as usize];
            let mut slice = feeder.slice(from, &to);
            slice.retain(|change| is_shown(&leg.schema, &change.row));
            *self.passed.entry(source).or_default() += slice.len() as u64;
            let Routed { changes, keys, outputs, bad_rows } =
                self.routes[source.leg as usize].route(source, leg, slice)?;
            let shares = split(&keys, view).map_err(failed)?;
            self.bad_rows += bad_rows;
            self.moved.push((source, std::mem::replace(from, to)));
            let Some(share) = shares.iter().find(|share| view.regions[share.region].id == self.region) else {
                continue;
            };
            let all: Vec<usize> = (0..keys.num_columns()).collect();
            for (at, key) in encode_keys(&share.rows, &all).into_iter().enumerate() {
                let at = share.positions.as_ref().map_or(at, |positions| positions.value(at) as usize);
                if let Some(running) = &mut self.running {
                    running.push(&key, source.leg as usize, &outputs, at, changes[at].sign);
                }
                self.fold(source, key, changes[at].clone());
            }
        }
        Ok(())
    }

    fn fold(&mut self, source: FeederLeg, into: Key, Change { key, sequence, sign, row }: Change) {
        let members = self.members.entry(into.clone()).or_default();
        match sign {
            1 => members.insert((source, key, sequence), row),
            _ => members.remove(&(source, key, sequence)),
        };
        self.touched.insert(into);
        self.changes += 1;
    }

    /// The rows that the touched units must show, and those that they do. Marks the units as checked.
    /// Both are empty if the units have changed as predicted.
    ///
    /// None: the query also fails without any row, so its error says nothing about the view.
    pub(super) fn take_touched(
        &mut self,
        model: &Model,
        view: &TableDef,
        queries: &mut Queries,
    ) -> Option<[Vec<Shown>; 2]> {
        let touched = Vec::from_iter(std::mem::take(&mut self.touched));
        let since = std::mem::replace(&mut self.checked, self.seen);
        let predicted = self.running.as_mut().and_then(Running::predict);
        let members: usize = touched.iter().filter_map(|unit| self.members.get(unit)).map(BTreeMap::len).sum();
        if members > SMALL_ROWS + 2 * std::mem::take(&mut self.changes) {
            let is_broken = touched.iter().any(|unit| self.broken.contains_key(unit));
            if !is_broken && predicted.is_some_and(|rows| self.has_changed_by(model, view, since, &rows)) {
                return Some([Vec::new(), Vec::new()]);
            }
            if let Some(plan) = self.plan.take() {
                self.running = self.start_running(view, &plan);
            }
        }

        self.broken.retain(|unit, _| touched.binary_search(unit).is_err());
        let own = model.region(self.region);
        let rows = own.iter().flat_map(|own| touched.iter().flat_map(|unit| own.newest_rows(unit.clone())));
        let found = rows.filter_map(|row| cells_shown(view, row)).collect();

        let mut units = touched.clone();
        self.last_check = (since, touched);
        units.retain(|unit| self.members.contains_key(unit) || self.only.as_ref() == Some(unit));
        let expected = self.expected(view, &units, queries);

        // An aggregate without groups has a row for no input, and that row may have an error.
        let is_doubtful = !self.broken.is_empty() && self.only.is_none();
        let nothing = vec![Vec::new(); self.routes.len()];
        let is_unplanned = self.stage.is_none() && !queries.is_planned(view);
        (!(is_unplanned || is_doubtful && self.run(view, &nothing, queries).is_err())).then_some([expected, found])
    }

    /// Whether the region's writes after `since` amount to the `removed` and `added` rows.
    fn has_changed_by(
        &self,
        model: &Model,
        view: &TableDef,
        since: Sequence,
        [removed, added]: &[RecordBatch; 2],
    ) -> bool {
        let [from, to] = [since, self.seen].map(|sequence| Frontier { since: Some(sequence), within: None });
        let written = model.region(self.region).map(|own| own.slice(&from, &to)).unwrap_or_default();
        // Each side's removals move to the other side of the equation.
        let mut expected = rows_of(view, added);
        let mut found = rows_of(view, removed);
        for change in written {
            let side = if change.sign < 0 { &mut expected } else { &mut found };
            side.extend(cells_shown(view, &change.row));
        }
        compare("", view, None, expected, found).is_ok()
    }

    /// The running state of all present members.
    fn start_running(&self, view: &TableDef, plan: &StagePlan) -> Option<Running> {
        let mut running = Running::new(plan, self.routes.iter().map(|route| &route.compute))?;
        for (number, (route, leg)) in self.routes.iter().zip(&view.view.as_ref()?.legs).enumerate() {
            let (mut units, mut rows) = (Vec::new(), Vec::new());
            for (unit, members) in &self.members {
                for (_, row) in members.iter().filter(|((source, ..), _)| source.leg as usize == number) {
                    units.push(unit);
                    rows.push(row.clone());
                }
            }
            let computed = route.compute.run(&query::batch(leg, &rows)).ok()?;
            for (at, row) in computed.passed.into_iter().enumerate() {
                running.push(units[row], number, &computed.outputs, at, 1);
            }
        }
        running.predict();
        Some(running)
    }

    /// The rows of `units`. It halves them until it has found those with errors.
    fn expected(&mut self, view: &TableDef, units: &[Key], queries: &mut Queries) -> Vec<Shown> {
        let mut inputs = vec![Vec::new(); self.routes.len()];
        for ((source, ..), row) in units.iter().filter_map(|unit| self.members.get(unit)).flatten() {
            inputs[source.leg as usize].push(row.clone());
        }
        let result = self.run(view, &inputs, queries);
        let (rows, bad) = result.map_or((Vec::new(), 1), |(rows, bad)| (rows_of(view, &rows), bad));
        match units {
            [unit] if bad > 0 => _ = self.broken.insert(unit.clone(), bad),
            [_, _, ..] if bad > 0 => {
                return units
                    .chunks(units.len().div_ceil(2))
                    .flat_map(|half| self.expected(view, half, queries))
                    .collect();
            }
            _ => {}
        }
        rows
    }

    /// The rows for `inputs`, and the number of those that cannot be computed.
    fn run(
        &self,
        view: &TableDef,
        inputs: &[Vec<Row>],
        queries: &mut Queries,
    ) -> datafusion::error::Result<(arrow::array::RecordBatch, usize)> {
        match &self.stage {
            Some(stage) => stage.run(view.view.as_ref().expect("it is a view"), inputs, &queries.reference),
            None => queries.run(view, inputs).map(|rows| (rows, 0)),
        }
    }

    /// The number of rows and groups that cannot be computed, as of the last check.
    pub(super) fn errors(&self) -> u64 {
        self.bad_rows.unsigned_abs() + self.broken.values().sum::<usize>() as u64
    }
}

/// The unit that a written row belongs to. A hidden row stands for itself.
fn unit_of(view: &TableDef, key: &Key) -> Key {
    if view.schema.column(columns::ID).is_none() {
        return key.clone();
    }
    let types = key_types(view);
    match decode_key(key, &types).as_deref() {
        Ok([cells @ .., _]) if cells[0] == Value::UInt(0) => encode_key(cells, &types[..cells.len()]),
        _ => key.clone(),
    }
}

/// How many of `rows`, which `source` has at `upto`, count in `region` of the view. It is 0 if that cannot be computed.
pub(crate) fn rows_routed_to(
    model: &Model,
    view: &TableDef,
    region: RegionId,
    source: FeederLeg,
    upto: Sequence,
    rows: &[(Key, Sequence)],
) -> usize {
    let routed = || {
        let leg = view.view.as_ref()?.legs.get(source.leg as usize).filter(|_| !has_widened_feeder(model, view))?;
        let wanted = std::collections::BTreeSet::from_iter(rows.iter().map(|(key, sequence)| (key, *sequence)));
        let asked =
            model.region(source.feeder)?.visible(upto).filter(|(key, sequence, _)| wanted.contains(&(*key, *sequence)));
        let changes = asked.map(|(key, sequence, row)| Change { key: key.clone(), sequence, sign: 1, row }).collect();
        let stage = stage_plan(view.view.as_ref()?).ok()?;
        let routed = Route::new(view, &stage.plan.legs[source.leg as usize]).ok()?.route(source, leg, changes).ok()?;

        // A row with a NULL in its join key matches nothing. It is sent only if the join keeps it.
        let join_key: &[ArrayRef] = match stage.keyed.as_ref().map(|keyed| (&keyed.operator, keyed.keys.len())) {
            Some((&Operator::Join { left_legs, keeps_left, .. }, _))
                if keeps_left && (source.leg as usize) < left_legs =>
            {
                &[]
            }
            Some((Operator::Join { .. }, columns)) => &routed.outputs.columns()[..columns],
            _ => &[],
        };
        let is_sent = |row: usize| Some(join_key.iter().all(|cells| cells.is_valid(row)));
        let keys = filter_record_batch(&routed.keys, &(0..routed.keys.num_rows()).map(is_sent).collect()).ok()?;
        let share = split(&keys, view).ok()?.into_iter().find(|share| view.regions[share.region].id == region)?;
        Some(share.rows.num_rows())
    };
    routed().unwrap_or(0)
}

impl Route {
    fn new(view: &TableDef, leg: &LegPlan) -> Result<Route> {
        let part = view.schema.column(columns::PART).map(|(at, _)| at);
        let parts_before = usize::from(part == Some(view.schema.key()[0]));
        let column = |(at, column): (usize, usize)| {
            let name = &view.schema.columns()[column].name;
            let column = match name.as_str() {
                columns::ID => return None,
                columns::KEY => KeyColumn::OfTheFeeder,
                columns::PART => KeyColumn::Part,
                columns::VALUE => KeyColumn::Value,
                // The group keys are the first outputs. Without groups, the outputs are the view's columns.
                _ => KeyColumn::Output(if part.is_some() { at - parts_before } else { column }),
            };
            Some((name.clone(), column))
        };
        Ok(Route {
            compute: Compute::new(leg)?,
            key: view.schema.key().into_iter().enumerate().filter_map(column).collect(),
        })
    }

    fn route(&self, source: FeederLeg, leg: &LegDef, changes: Vec<Change>) -> Result<Routed> {
        let rows = query::batch(leg, &changes.iter().map(|change| change.row.clone()).collect::<Vec<_>>());
        let computed = self.compute.run(&rows)?;
        let bad_rows = computed.bad.iter().map(|row| i64::from(changes[*row].sign)).sum();
        let changes: Vec<Change> = computed.passed.iter().map(|row| changes[*row].clone()).collect();

        let appends = leg.schema.options().merge_mode == MergeMode::Append;
        let hidden = |change: &Change| {
            let sequence = change.sequence.0.to_be_bytes();
            [&source.leg.to_be_bytes()[..], &change.key.0[..], if appends { &sequence } else { &[] }].concat()
        };
        let mut keys = Vec::new();
        for (name, column) in &self.key {
            let cells: ArrayRef = match column {
                // Zeros are one group.
                KeyColumn::Output(at) => normalize_floats(computed.outputs.column(*at)),
                KeyColumn::OfTheFeeder => Arc::new(BinaryArray::from_iter_values(changes.iter().map(hidden))),
                KeyColumn::Part => Arc::new(UInt8Array::from_value(0, changes.len())),
                KeyColumn::Value => Arc::new(BinaryArray::from_iter_values(changes.iter().map(|_| b""))),
            };
            keys.push((name, cells, true));
        }
        Ok(Routed {
            keys: RecordBatch::try_from_iter_with_nullable(keys)?,
            changes,
            outputs: computed.outputs,
            bad_rows,
        })
    }
}
