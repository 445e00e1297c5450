//! Tracks which feeder rows contribute to each row in a region of a view.
//!
//! Moving a frontier marks the view rows that it touches, so checking a batch costs only those rows. The view's plan
//! only routes feeder rows to view keys. The query computes the expected values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray, RecordBatch, UInt8Array};
use arrow::compute::filter_record_batch;
use datafusion::common::utils::normalize_float_zero;
use datafusion::error::Result as Computed;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use engine::catalog::{LegDef, TableDef, columns};
use engine::frontend::split;
use engine::sql::{LegPlan, ViewPlan, checked, checked_condition, view_plan};
use engine::types::{
    ColumnType, Key, MergeMode, RegionId, Sequence, Source, Value, encode_key, encode_keys, with_one_nan,
};

use super::{is_shown, query};
use crate::oracle::model::{Change, Frontier, Model, Row};

/// See the module.
pub(super) struct Absorbed {
    region: RegionId,
    /// One for each leg.
    routes: Vec<Route>,
    frontiers: BTreeMap<Source, Frontier>,
    /// By the key of a row of the view: the versions of the feeders' rows that count in it.
    members: BTreeMap<Key, BTreeMap<(Source, Key, Sequence), Row>>,
    /// The key of the single row of an aggregate without GROUP BY. That row exists even without input.
    only: Option<Key>,
    /// The view keys that were written, or whose members changed, since their last check.
    touched: BTreeSet<Key>,
    /// The region's writes up to this sequence have been added to `touched`.
    seen: Sequence,
}

/// Maps a leg's row to the view row that it contributes to.
struct Route {
    filter: Option<Arc<dyn PhysicalExpr>>,
    /// The columns of the view's row key, as [`columns`] lays them out.
    key: Vec<(String, KeyColumn)>,
}

enum KeyColumn {
    Computed(Arc<dyn PhysicalExpr>),
    /// [`columns::KEY`]
    OfTheFeeder,
    /// [`columns::PART`]
    Part,
    /// [`columns::VALUE`]
    Value,
}

impl Absorbed {
    /// For an empty region of `view`.
    pub(super) fn new(view: &TableDef, region: RegionId) -> Result<Absorbed, String> {
        let plan = view_plan(view.view.as_ref().expect("it is a view")).map_err(|err| err.to_string())?;
        let routes = plan.legs.iter().map(|leg| Route::new(view, &plan, leg)).collect::<Computed<_>>();
        let is_global = plan.aggregate.as_ref().is_some_and(|aggregate| aggregate.groups == 0);
        let only =
            || encode_key(&[Value::UInt(0), Value::Binary(Vec::new())], &[ColumnType::UInt8, ColumnType::Binary]);
        Ok(Absorbed {
            region,
            routes: routes.map_err(|err| err.to_string())?,
            frontiers: BTreeMap::new(),
            members: BTreeMap::new(),
            only: is_global.then(only),
            touched: BTreeSet::new(),
            seen: Sequence(0),
        })
    }

    /// The number of sources whose first round is complete.
    pub(super) fn through(&self) -> usize {
        self.frontiers.values().filter(|frontier| frontier.since.is_some()).count()
    }

    /// Moves the region to `frontiers`. If an expression fails on a row, that source stays where it was.
    pub(super) fn advance(
        &mut self,
        model: &Model,
        view: &TableDef,
        frontiers: impl Iterator<Item = (Source, Frontier)>,
    ) -> Result<(), String> {
        if let Some(own) = model.region(self.region) {
            self.touched.extend(own.written(self.seen, own.sequence()).cloned());
            self.seen = own.sequence();
        }
        self.touched.extend(self.only.clone());

        for (source, to) in frontiers {
            let from = self.frontiers.entry(source).or_default();
            let Some(feeder) = model.region(source.feeder).filter(|_| *from != to) else { continue };
            let leg = &view.view.as_ref().expect("it is a view").legs[source.leg as usize];
            let mut slice = feeder.slice(from, &to);
            slice.retain(|change| is_shown(&leg.schema, &change.row));
            let (keys, slice) =
                self.routes[source.leg as usize].keys(source, leg, slice).map_err(|err| err.to_string())?;
            let shares = split(&keys, view).map_err(|err| err.to_string())?;
            *from = to;
            let Some(share) = shares.iter().find(|share| view.regions[share.region].id == self.region) else {
                continue;
            };
            let all: Vec<usize> = (0..keys.num_columns()).collect();
            for (at, key) in encode_keys(&share.rows, &all).into_iter().enumerate() {
                let at = share.positions.as_ref().map_or(at, |positions| positions.value(at) as usize);
                self.fold(source, key, slice[at].clone());
            }
        }
        Ok(())
    }

    fn fold(&mut self, source: Source, into: Key, Change { key, sequence, sign, row }: Change) {
        let members = self.members.entry(into.clone()).or_default();
        match sign {
            1 => members.insert((source, key, sequence), row),
            _ => members.remove(&(source, key, sequence)),
        };
        self.touched.insert(into);
    }

    /// Each leg's rows that contribute to the touched keys. Over them, the query returns exactly the touched rows.
    pub(super) fn inputs(&self) -> Vec<Vec<Row>> {
        let mut inputs = vec![Vec::new(); self.routes.len()];
        for ((source, ..), row) in self.touched.iter().filter_map(|key| self.members.get(key)).flatten() {
            inputs[source.leg as usize].push(row.clone());
        }
        inputs
    }

    /// Returns the region's rows at the touched keys, and marks them as checked.
    pub(super) fn take_touched(&mut self, model: &Model) -> Vec<Row> {
        let touched = std::mem::take(&mut self.touched);
        let own = model.region(self.region);
        touched.iter().filter_map(|key| own?.newest_row(key).cloned()).collect()
    }
}

/// How many of `rows`, which `source` has at `upto`, count in `region` of the view. It is 0 if that cannot be computed.
pub(crate) fn rows_routed_to(
    model: &Model,
    view: &TableDef,
    region: RegionId,
    source: Source,
    upto: Sequence,
    rows: &[(Key, Sequence)],
) -> usize {
    let routed = || {
        let leg = view.view.as_ref()?.legs.get(source.leg as usize)?;
        let asked = model
            .region(source.feeder)?
            .visible(upto)
            .filter(|(key, sequence, _)| rows.iter().any(|(wanted, version)| wanted == *key && version == sequence));
        let changes = asked.map(|(key, sequence, row)| Change { key: key.clone(), sequence, sign: 1, row }).collect();
        let (keys, _) =
            Absorbed::new(view, region).ok()?.routes[source.leg as usize].keys(source, leg, changes).ok()?;
        let share = split(&keys, view).ok()?.into_iter().find(|share| view.regions[share.region].id == region)?;
        Some(share.rows.num_rows())
    };
    routed().unwrap_or(0)
}

impl Route {
    fn new(view: &TableDef, plan: &ViewPlan, leg: &LegPlan) -> Computed<Route> {
        let input = leg.input.as_arrow();
        let physical = |expr: &Expr| {
            create_physical_expr(expr, &leg.input, &ExecutionProps::new(), &PhysicalPlanningContext::default())
        };
        let parts_before = usize::from(view.schema.columns()[view.schema.key()[0]].name == columns::PART);
        let column = |(at, column): (usize, usize)| {
            let name = &view.schema.columns()[column].name;
            // The group keys are the first outputs. Without aggregates, the outputs are the view's columns.
            let output = if plan.aggregate.is_some() { at.saturating_sub(parts_before) } else { column };
            let column = match name.as_str() {
                columns::KEY => KeyColumn::OfTheFeeder,
                columns::PART => KeyColumn::Part,
                columns::VALUE => KeyColumn::Value,
                _ => KeyColumn::Computed(checked(physical(&leg.outputs[output])?, input)?.data),
            };
            Ok((name.clone(), column))
        };
        Ok(Route {
            filter: leg.filter.as_ref().map(|filter| checked_condition(physical(filter)?, input)).transpose()?,
            key: view.schema.key().into_iter().enumerate().map(column).collect::<Computed<_>>()?,
        })
    }

    /// The `changes` that pass the filter, and the view key of each.
    fn keys(&self, source: Source, leg: &LegDef, mut changes: Vec<Change>) -> Computed<(RecordBatch, Vec<Change>)> {
        let mut rows = query::batch(leg, &changes.iter().map(|change| change.row.clone()).collect::<Vec<_>>());
        if let Some(filter) = &self.filter {
            let holds = filter.evaluate(&rows)?.into_array(rows.num_rows())?;
            rows = filter_record_batch(&rows, holds.as_boolean())?;
            let mut holds = holds.as_boolean().iter();
            changes.retain(|_| holds.next() == Some(Some(true)));
        }

        let appends = leg.schema.options().merge_mode == MergeMode::Append;
        let hidden = |change: &Change| {
            let sequence = change.sequence.0.to_be_bytes();
            [&source.leg.to_be_bytes()[..], &change.key.0[..], if appends { &sequence } else { &[] }].concat()
        };
        let mut keys = Vec::new();
        for (name, column) in &self.key {
            let cells: ArrayRef = match column {
                // Zeros are one group, and so are NaNs.
                KeyColumn::Computed(expr) => {
                    with_one_nan(&normalize_float_zero(&expr.evaluate(&rows)?.into_array(changes.len())?))
                }
                KeyColumn::OfTheFeeder => Arc::new(BinaryArray::from_iter_values(changes.iter().map(hidden))),
                KeyColumn::Part => Arc::new(UInt8Array::from_value(0, changes.len())),
                KeyColumn::Value => Arc::new(BinaryArray::from_iter_values(changes.iter().map(|_| b""))),
            };
            keys.push((name, cells, true));
        }
        Ok((RecordBatch::try_from_iter_with_nullable(keys)?, changes))
    }
}
