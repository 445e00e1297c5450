//! Predicts how a batch changes large units, at the cost of the batch alone.
//!
//! A region that was right before a batch, and changed as predicted, is right after it. A prediction never fails a run:
//! if it differs, or meets an error, the units are [computed from scratch](super::absorbed).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use arrow::array::RecordBatch;
use arrow::compute::SortOptions;
use arrow::datatypes::i256;
use engine::sql::{Call, Function, LegPlan, Operator, StagePlan};
use engine::types::{ColumnType, Key, Value};

use super::compute::{Compute, batch_of};
use super::float_sum::{add_term, rounded};

type Cells = Vec<Value>;

/// Each item with the number of its copies.
type Bag<T> = BTreeMap<T, i64>;

/// A feeder row that enters or leaves a unit.
struct Input {
    leg: usize,
    /// The outputs of its leg.
    cells: Cells,
    sign: i64,
}

/// The running state of all units of a region.
pub(super) struct Running {
    /// The number of outputs of a leg that name the unit.
    keys: usize,
    units: Units,
    /// Computes the view's rows from groups, pairs or winners.
    result: Compute,
    pending: BTreeMap<Key, Vec<Input>>,
}

enum Units {
    Groups { calls: Vec<Call>, groups: BTreeMap<Key, Group> },
    Join { left_legs: usize, padding: Option<Cells>, sides: BTreeMap<Key, [Bag<Cells>; 2]> },
    Top { order: Vec<SortOptions>, limit: usize, ranked: BTreeMap<Key, Bag<(Vec<Rank>, Cells)>> },
}

/// The groups, pairs or winners that leave and that enter.
#[derive(Default)]
struct Delta {
    removed: Vec<Cells>,
    added: Vec<Cells>,
    has_overflow: bool,
}

impl Running {
    /// None if each unit is one row, or if a [`Value`] cannot hold the outputs of the `legs`.
    pub(super) fn new<'a>(stage: &StagePlan, legs: impl Iterator<Item = &'a Compute>) -> Option<Running> {
        for field in legs.flat_map(|leg| leg.output.fields().iter()) {
            ColumnType::from_arrow(field.data_type())?;
        }
        let (keys, units, result) = if let Some(plan) = stage.plan.aggregate.clone() {
            let result = LegPlan { input: plan.input, filter: plan.having, outputs: plan.outputs };
            (plan.groups, Units::Groups { calls: plan.calls, groups: BTreeMap::new() }, result)
        } else {
            let keyed = stage.keyed.as_ref()?;
            let units = match keyed.operator.clone() {
                Operator::Join { left_legs, left_columns, keeps_left, .. } => {
                    let padding = vec![Value::Null; keyed.result.input.fields().len() - left_columns];
                    Units::Join { left_legs, padding: keeps_left.then_some(padding), sides: BTreeMap::new() }
                }
                Operator::Top { order, limit, .. } => {
                    Units::Top { order, limit: limit as usize, ranked: BTreeMap::new() }
                }
            };
            (keyed.keys.len(), units, keyed.result.clone())
        };
        Some(Running { keys, units, result: Compute::new(&result).ok()?, pending: BTreeMap::new() })
    }

    /// Queues a `row` of the `outputs` of a leg.
    pub(super) fn push(&mut self, unit: &Key, leg: usize, outputs: &RecordBatch, row: usize, sign: i8) {
        let cells = outputs.columns().iter().map(|column| Value::of_cell(column, row)).collect();
        self.pending.entry(unit.clone()).or_default().push(Input { leg, cells, sign: sign.into() });
    }

    /// Applies the queued rows. Returns the rows that the view loses, and those that it gains. A row may be in both.
    ///
    /// None: one of them cannot be computed.
    pub(super) fn predict(&mut self) -> Option<[RecordBatch; 2]> {
        let mut delta = Delta::default();
        for (unit, inputs) in std::mem::take(&mut self.pending) {
            match &mut self.units {
                Units::Groups { calls, groups } => {
                    groups.entry(unit).or_default().apply(self.keys, calls, &inputs, &mut delta)
                }
                Units::Join { left_legs, padding, sides } => {
                    let sides = sides.entry(unit).or_default();
                    for input in inputs {
                        join(sides, self.keys, *left_legs, padding.as_ref(), input, &mut delta);
                    }
                }
                Units::Top { order, limit, ranked } => {
                    let ranked = ranked.entry(unit).or_default();
                    delta.removed.extend(copies(ranked).take(*limit).map(|(_, row)| row.clone()));
                    for Input { mut cells, sign, .. } in inputs {
                        let row = cells.split_off(self.keys + order.len());
                        let ranks = cells.drain(self.keys..).zip(&*order).map(Rank::of).collect();
                        count(ranked, (ranks, row), sign);
                    }
                    delta.added.extend(copies(ranked).take(*limit).map(|(_, row)| row.clone()));
                }
            }
        }
        if delta.has_overflow { None } else { Some([self.shown(&delta.removed)?, self.shown(&delta.added)?]) }
    }

    fn shown(&self, rows: &[Cells]) -> Option<RecordBatch> {
        let mut columns = Vec::new();
        for (at, field) in self.result.input.fields().iter().enumerate() {
            let column_type = ColumnType::from_arrow(field.data_type())?;
            let cells = Vec::from_iter(rows.iter().map(|row| row[at].clone()));
            if !cells.iter().all(|cell| cell.is_null() || cell.fits(column_type)) {
                return None;
            }
            columns.push(Value::to_array(&cells, column_type));
        }
        let computed = self.result.run(&batch_of(&self.result.input, &columns, rows.len()).ok()?).ok()?;
        computed.bad.is_empty().then_some(computed.outputs)
    }
}

impl Delta {
    fn side(&mut self, sign: i64) -> &mut Vec<Cells> {
        if sign < 0 { &mut self.removed } else { &mut self.added }
    }
}

/// Adds or removes a copy. Returns whether it was the item's first or last one.
fn count<T: Ord>(bag: &mut Bag<T>, item: T, sign: i64) -> bool {
    match bag.entry(item) {
        Entry::Vacant(entry) => _ = entry.insert(sign),
        Entry::Occupied(entry) if *entry.get() == -sign => _ = entry.remove(),
        Entry::Occupied(entry) => {
            *entry.into_mut() += sign;
            return false;
        }
    }
    true
}

fn copies<T>(bag: &Bag<T>) -> impl Iterator<Item = &T> {
    bag.iter().flat_map(|(item, copies)| (0..*copies).map(move |_| item))
}

/// Applies `input` to the two sides of one join key.
fn join(
    [lefts, rights]: &mut [Bag<Cells>; 2],
    keys: usize,
    left_legs: usize,
    padding: Option<&Cells>,
    input: Input,
    delta: &mut Delta,
) {
    let Input { leg, cells: mut key, sign } = input;
    let row = key.split_off(keys);
    let pair = |left: &Cells, right: &Cells| [left.as_slice(), right].concat();
    if leg < left_legs {
        let padding = if rights.is_empty() { padding } else { None };
        delta.side(sign).extend(copies(rights).chain(padding).map(|right| pair(&row, right)));
        count(lefts, row, sign);
    } else if !key.contains(&Value::Null) {
        delta.side(sign).extend(copies(lefts).map(|left| pair(left, &row)));
        let was_empty = rights.is_empty();
        count(rights, row, sign);
        if let Some(padding) = padding
            && was_empty != rights.is_empty()
        {
            delta.side(-sign).extend(copies(lefts).map(|left| pair(left, padding)));
        }
    }
}

/// A sort key of a top-N.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    NullFirst,
    Ascending(Value),
    Descending(Reverse<Value>),
    NullLast,
}

impl Rank {
    fn of((cell, order): (Value, &SortOptions)) -> Rank {
        match cell {
            Value::Null if order.nulls_first => Rank::NullFirst,
            Value::Null => Rank::NullLast,
            _ if order.descending => Rank::Descending(Reverse(cell)),
            _ => Rank::Ascending(cell),
        }
    }
}

#[derive(Default)]
struct Group {
    rows: i64,
    /// One for each aggregate.
    totals: Vec<Total>,
}

impl Group {
    fn apply(&mut self, keys: usize, calls: &[Call], inputs: &[Input], delta: &mut Delta) {
        let key = &inputs[0].cells[..keys];
        self.totals.resize_with(calls.len(), Total::default);
        self.emit(key, calls, -1, delta);
        for Input { cells, sign, .. } in inputs {
            self.rows += sign;
            for (total, call) in self.totals.iter_mut().zip(calls) {
                total.apply(call.function, call.input.map_or(&Value::Boolean(true), |at| &cells[at]), *sign);
            }
        }
        self.emit(key, calls, 1, delta);
    }

    fn emit(&self, key: &[Value], calls: &[Call], sign: i64, delta: &mut Delta) {
        // An aggregate without GROUP BY has a row even without input.
        if self.rows > 0 || key.is_empty() {
            let results = self.totals.iter().zip(calls).map(|(total, call)| total.result(call));
            match key.iter().cloned().map(Some).chain(results).collect() {
                Some(row) => delta.side(sign).push(row),
                None => delta.has_overflow = true,
            }
        }
    }
}

/// The inputs of one aggregate in one group, without their NULLs.
#[derive(Default)]
struct Total {
    count: i64,
    whole: i256,
    /// The partial sums of floats. They are void once one has not been finite.
    partials: Vec<f64>,
    is_void: bool,
    /// Empty for COUNT, SUM and AVG without DISTINCT.
    values: Bag<Value>,
}

impl Total {
    fn apply(&mut self, function: Function, cell: &Value, sign: i64) {
        if cell.is_null() {
            return;
        }
        let needs_values = !matches!(function, Function::Count | Function::Sum | Function::Avg);
        if needs_values && !count(&mut self.values, cell.clone(), sign) {
            return;
        }
        self.count += sign;
        let whole = i256::from_i128(match *cell {
            Value::Int(number) => number.into(),
            Value::UInt(number) => number.into(),
            Value::Decimal(number) => number,
            Value::Float(number) if !self.is_void => {
                self.is_void = !add_term(&mut self.partials, number * sign as f64).is_finite();
                return;
            }
            _ => return,
        });
        self.whole = if sign < 0 { self.whole.wrapping_sub(whole) } else { self.whole.wrapping_add(whole) };
    }

    /// None: it is out of range.
    fn result(&self, call: &Call) -> Option<Value> {
        let divisor = match call.function.without_distinct() {
            Function::Count => return Some(Value::Int(self.count)),
            _ if self.count == 0 => return Some(Value::Null),
            Function::Min | Function::BoolAnd => return self.values.keys().next().cloned(),
            Function::Max | Function::BoolOr => return self.values.keys().next_back().cloned(),
            _ if self.is_void => return None,
            Function::Avg => self.count,
            Function::Sum => 1,
            Function::CountDistinct | Function::SumDistinct | Function::AvgDistinct => {
                unreachable!("DISTINCT was removed")
            }
        };
        let whole = self.whole.to_i128()?;
        match (call.input_type, call.output_type) {
            (_, ColumnType::Int64) => whole.try_into().ok().map(Value::Int),
            (_, ColumnType::UInt64) => whole.try_into().ok().map(Value::UInt),
            (_, ColumnType::Float64) => Some(Value::Float((whole as f64 + rounded(&self.partials)) / divisor as f64)),
            (ColumnType::Decimal { scale: from, .. }, ColumnType::Decimal { precision, scale }) => {
                let scaled = whole.checked_mul(10i128.checked_pow((scale - from).try_into().ok()?)?)?;
                let half =
                    if call.version.has_postgres_values() { i128::from(divisor / 2) * scaled.signum() } else { 0 };
                let result = scaled.checked_add(half)? / i128::from(divisor);
                (result.unsigned_abs() < 10u128.pow(precision.into())).then_some(Value::Decimal(result))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::catalog::{PlanVersion, ViewDef};

    use super::super::query;
    use super::super::stage::Stage;
    use super::*;
    use crate::facts::rows::{Row, row};
    use crate::facts::testing::view;
    use crate::oracle::reference::Reference;

    fn add(bag: &mut Bag<Cells>, rows: &RecordBatch, sign: i64) {
        for at in 0..rows.num_rows() {
            count(bag, rows.columns().iter().map(|column| Value::of_cell(column, at)).collect(), sign);
        }
    }

    /// A wrong prediction is only slow, so no run would show it.
    #[test]
    fn predictions_add_up_to_the_result_from_scratch() {
        let reference = Reference::default();
        for (legs, sql) in [
            (
                1,
                "SELECT k % 2 AS g, count(*), count(n), sum(n), avg(n), min(n), max(n) FROM t GROUP BY 1 HAVING count(*) > 1",
            ),
            (
                1,
                "SELECT count(DISTINCT n), sum(DISTINCT n), bool_and(n > 0), bool_or(n > 1), avg(n::DECIMAL(9, 2)) FROM t",
            ),
            (1, "SELECT k, n FROM t ORDER BY n DESC, k LIMIT 3"),
            (1, "SELECT n FROM t ORDER BY n LIMIT 4"),
            (2, "SELECT a.k, b.k AS other FROM t a JOIN t b ON a.n = b.n WHERE a.k < b.k"),
            (2, "SELECT a.n, b.k FROM t a LEFT JOIN t b ON a.n = b.n"),
        ] {
            let def = *view().view.unwrap();
            let def = ViewDef::new(sql.to_string(), PlanVersion::CURRENT, vec![def.legs[0].clone(); legs]);
            let plan = engine::sql::stage_plan(&def).unwrap();
            let computes = Vec::from_iter(plan.plan.legs.iter().map(|leg| Compute::new(leg).unwrap()));
            let stage = Stage::new(&plan, &def).unwrap();
            let from_scratch = |contents: &[Vec<Row>]| {
                let mut rows = Bag::new();
                add(&mut rows, &stage.run(&def, contents, &reference).unwrap().0, 1);
                rows
            };

            // Nine rows enter each leg, and then leave it.
            let mut running = Running::new(&plan, computes.iter()).unwrap();
            let mut contents = vec![Vec::new(); legs];
            let mut predicted = from_scratch(&contents);
            for step in 0..18 * legs {
                let (leg, k) = (step % legs, (step / legs + step % legs) as i64 % 9);
                let n = if k % 4 == 3 { Value::Null } else { Value::Int(k % 4) };
                let changed = row(&def.legs[leg].schema, [Value::Int(k), n]);
                let sign = if step < 9 * legs { 1 } else { -1 };
                contents[leg].retain(|row| *row != changed);
                contents[leg].extend((sign > 0).then(|| changed.clone()));

                let outputs = computes[leg].run(&query::batch(&def.legs[leg], &[changed])).unwrap().outputs;
                for unit in engine::types::encode_keys(&outputs, &Vec::from_iter(0..running.keys)) {
                    running.push(&unit, leg, &outputs, 0, sign);
                }
                let [removed, added] = running.predict().unwrap();
                add(&mut predicted, &removed, -1);
                add(&mut predicted, &added, 1);
                assert_eq!(predicted, from_scratch(&contents), "step {step} of {sql}");
            }
        }
    }
}
