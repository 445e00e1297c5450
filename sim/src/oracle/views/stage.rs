//! Computes a join, a top-N or one stage of a stack from scratch: by nested loops, by sorting, or with DataFusion.
//!
//! It follows the engine's plan, because a stage has no SQL of its own and a query cannot count its bad pairs. The plan
//! is checked when the whole view is compared with its query.

use std::collections::BTreeMap;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{LexicographicalComparator, SortColumn, SortOptions, concat_batches, take_arrays};
use datafusion::common::float_semantics::normalize_floats;
use datafusion::error::Result;
use engine::catalog::ViewDef;
use engine::sql::{AggregatePlan, Call, Function, KeyedPlan, LegPlan, Operator, Planner, StagePlan};
use engine::types::Value;

use super::compute::{Compute, batch_of};
use super::query::{self, Prepared};
use crate::facts::rows::Row;
use crate::oracle::reference::Reference;

pub(super) struct Stage {
    legs: Vec<Compute>,
    /// What is done with the rows of the legs, and then with the results of that.
    work: Option<(Work, Compute)>,
}

enum Work {
    Groups(Prepared),
    Keyed(Box<KeyedPlan>),
}

impl Stage {
    pub(super) fn new(stage: &StagePlan, def: &ViewDef) -> Result<Stage> {
        let legs = stage.plan.legs.iter().map(Compute::new).collect::<Result<Vec<_>>>()?;
        let work = match (stage.plan.aggregate.clone(), &stage.keyed) {
            (Some(AggregatePlan { groups, calls, input, having, outputs }), _) => {
                let scans = [("t".to_string(), legs[0].output.clone())];
                let grouping = Prepared::new(&Planner::of_view(def), &grouping(groups, &calls), &scans, None)?;
                Some((Work::Groups(grouping), Compute::new(&LegPlan { input, filter: having, outputs })?))
            }
            (_, Some(keyed)) => Some((Work::Keyed(Box::new(keyed.clone())), Compute::new(&keyed.result)?)),
            (None, None) => None,
        };
        Ok(Stage { legs, work })
    }

    /// The stage's rows over the `contents` of its legs, and the number of results that cannot be computed.
    pub(super) fn run(
        &self,
        def: &ViewDef,
        contents: &[Vec<Row>],
        reference: &Reference,
    ) -> Result<(RecordBatch, usize)> {
        let mut legs = Vec::new();
        for ((compute, leg), rows) in self.legs.iter().zip(&def.legs).zip(contents) {
            legs.push(compute.run(&query::batch(leg, rows))?.outputs);
        }
        let united = |legs: &[RecordBatch]| concat_batches(&legs[0].schema(), legs);
        let Some((work, result)) = &self.work else { return Ok((united(&legs)?, 0)) };

        let (columns, rows) = match work {
            Work::Groups(grouping) => {
                let groups = grouping.run(reference, vec![united(&legs)?])?;
                (groups.columns().to_vec(), groups.num_rows())
            }
            Work::Keyed(keyed) => match &keyed.operator {
                Operator::Join { left_legs, keeps_left, .. } => {
                    let (left, right) = legs.split_at(*left_legs);
                    join(&united(left)?, &united(right)?, keyed.keys.len(), *keeps_left)?
                }
                Operator::Top { order, limit, .. } => top(&united(&legs)?, keyed.keys.len(), order, *limit)?,
            },
        };
        let computed = result.run(&batch_of(&result.input, &columns, rows)?)?;
        Ok((computed.outputs, computed.bad.len()))
    }
}

/// The query that aggregates the outputs of the legs.
fn grouping(groups: usize, calls: &[Call]) -> String {
    let keys: Vec<String> = (0..groups).map(|at| format!("c{at}")).collect();
    let call = |(at, call): (usize, &Call)| {
        let name = match call.function {
            Function::Count | Function::CountDistinct => "count",
            Function::Sum | Function::SumDistinct => "sum",
            Function::Avg | Function::AvgDistinct => "avg",
            Function::Min => "min",
            Function::Max => "max",
            Function::BoolAnd => "bool_and",
            Function::BoolOr => "bool_or",
        };
        let distinct = if call.function.is_distinct() { "DISTINCT " } else { "" };
        format!("{name}({distinct}{}) AS a{at}", call.input.map_or("*".to_string(), |at| format!("c{at}")))
    };
    let items: Vec<String> = keys.iter().cloned().chain(calls.iter().enumerate().map(call)).collect();
    format!("SELECT {} FROM t{}{}", items.join(", "), if keys.is_empty() { "" } else { " GROUP BY " }, keys.join(", "))
}

/// The positions of the rows, by their first `keys` cells.
fn by_key(rows: &RecordBatch, keys: usize) -> BTreeMap<Vec<Value>, Vec<u32>> {
    let columns: Vec<ArrayRef> = rows.columns()[..keys].iter().map(normalize_floats).collect();
    let mut all: BTreeMap<_, Vec<u32>> = BTreeMap::new();
    for row in 0..rows.num_rows() {
        all.entry(columns.iter().map(|column| Value::of_cell(column, row)).collect()).or_default().push(row as u32);
    }
    all
}

fn join(left: &RecordBatch, right: &RecordBatch, keys: usize, keeps_left: bool) -> Result<(Vec<ArrayRef>, usize)> {
    let rights = by_key(right, keys);
    let mut pairs = Vec::new();
    for (key, lefts) in by_key(left, keys) {
        for left in lefts {
            match rights.get(&key).filter(|_| !key.contains(&Value::Null)) {
                Some(matches) => pairs.extend(matches.iter().map(|right| (left, Some(*right)))),
                None => pairs.extend(keeps_left.then_some((left, None))),
            }
        }
    }
    let lefts =
        take_arrays(&left.columns()[keys..], &UInt32Array::from_iter_values(pairs.iter().map(|pair| pair.0)), None)?;
    let rights = take_arrays(&right.columns()[keys..], &UInt32Array::from_iter(pairs.iter().map(|pair| pair.1)), None)?;
    Ok(([lefts, rights].concat(), pairs.len()))
}

fn top(rows: &RecordBatch, keys: usize, order: &[SortOptions], limit: u64) -> Result<(Vec<ArrayRef>, usize)> {
    // The columns after the sort keys break ties, in the default order.
    let sorted =
        |(at, values): (usize, &ArrayRef)| SortColumn { values: values.clone(), options: order.get(at).copied() };
    let sorted: Vec<SortColumn> = rows.columns()[keys..].iter().enumerate().map(sorted).collect();
    let comparator = LexicographicalComparator::try_new(&sorted)?;
    let mut winners = Vec::new();
    for mut partition in by_key(rows, keys).into_values() {
        partition.sort_by(|a, b| comparator.compare(*a as usize, *b as usize));
        winners.extend(partition.into_iter().take(limit as usize));
    }
    let winners = UInt32Array::from(winners);
    Ok((take_arrays(&rows.columns()[keys + order.len()..], &winners, None)?, winners.len()))
}
