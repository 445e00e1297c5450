//! What becomes of the changes of a feeder's rows, at the feeder.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryArray, DynComparator, Int8Array, RecordBatch, UInt32Array, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::{FieldRef, SchemaRef};
use datafusion::common::DFSchema;

use super::expression::{Expression, cells, pick};
use super::gather::{Gathered, Size};
use super::group::Calls;
use super::{Failure, mismatch};
use crate::catalog::{TableDef, columns};
use crate::error::Result;
use crate::sql::{LegPlan, ViewPlan, show};
use crate::types::{Key, Op, Sequence};

/// How much of a cell a message has: it is stored, with the view that failed.
const CELL_CHARS: usize = 100;

/// What becomes of the rows that one scan of a feeder reads.
#[derive(Debug)]
pub struct Leg {
    number: u32,
    columns: Vec<String>,
    filter: Option<Expression>,
    outputs: Vec<Expression>,
    /// The columns of its deltas.
    delta: SchemaRef,
    into: Into,
}

#[derive(Debug)]
enum Into {
    Rows {
        /// For each column of the view the output that it is; none: the key that the engine makes.
        made: Vec<Option<usize>>,
        /// Positions of the view's key columns.
        key: Vec<usize>,
    },
    Partials(Arc<Calls>),
}

/// Combines the changes of several pages into one delta of a view with aggregates.
pub struct Combiner<'a> {
    leg: &'a Leg,
    gathered: Gathered,
}

/// The rows that pass a leg's filter.
struct Passed {
    /// Their positions.
    rows: Vec<u32>,
    signs: Vec<i8>,
    outputs: Vec<ArrayRef>,
}

/// What some changes come to in the view.
#[derive(Clone, Debug)]
pub struct Delta {
    /// Of a view without aggregates whole rows, at most one for each key. Otherwise one row for each group: its key, and what the
    /// changes come to, which is not nothing. In the order of the keys.
    pub rows: RecordBatch,
    /// What is done with the rows of a view without aggregates; of a row to delete only the key says anything, and the rest is
    /// NULL.
    pub ops: Vec<Op>,
}

impl Leg {
    pub(super) fn new(
        table: &TableDef,
        plan: &ViewPlan,
        number: u32,
        leg: &LegPlan,
        calls: Option<&Arc<Calls>>,
        delta: &SchemaRef,
    ) -> Result<Leg> {
        let used: BTreeSet<&str> = leg
            .filter
            .iter()
            .chain(&leg.outputs)
            .flat_map(|expr| expr.column_refs())
            .map(|column| column.name())
            .collect();
        let fields: Vec<_> =
            leg.input.fields().iter().filter(|field| used.contains(field.name().as_str())).cloned().collect();
        let names = fields.iter().map(|field| field.name().clone()).collect();
        let input =
            DFSchema::from_unqualified_fields(fields.into(), Default::default()).map_err(crate::sql::invalid)?;
        let filter = leg.filter.as_ref().map(|filter| Expression::condition(filter, &input)).transpose()?;
        let outputs =
            leg.outputs.iter().map(|output| Expression::new(output, &input)).collect::<Result<Vec<Expression>>>()?;

        let schema = &table.schema;
        let into = match (&plan.aggregate, calls) {
            (Some(aggregate), Some(calls)) => {
                for (output, field) in outputs.iter().zip(delta.fields()).take(aggregate.groups) {
                    if output.data_type() != field.data_type() {
                        let what = format!("it groups by {output}, {}, as {field}", output.data_type());
                        return Err(mismatch(table, what));
                    }
                }
                for (call, name) in calls.iter() {
                    let Some(at) = call.input else { continue };
                    let input = outputs.get(at).ok_or_else(|| mismatch(table, format!("{name} has no input")))?;
                    if *input.data_type() != call.input_type.to_arrow() {
                        let what = format!("{name} is of {}, not {}", input.data_type(), call.input_type);
                        return Err(mismatch(table, what));
                    }
                }
                Into::Partials(calls.clone())
            }
            _ => {
                let mut made = Vec::with_capacity(schema.columns().len());
                for column in schema.columns() {
                    let at = plan.columns.iter().position(|(name, _)| *name == column.name);
                    let output = at.and_then(|at| outputs.get(at));
                    match output {
                        None if at.is_none() && column.name == columns::KEY => {}
                        None => return Err(mismatch(table, format!("nothing is computed for {:?}", column.name))),
                        Some(output) if *output.data_type() != column.column_type.to_arrow() => {
                            let what = format!("{output} is {}, {:?} is not", output.data_type(), column.name);
                            return Err(mismatch(table, what));
                        }
                        Some(_) => {}
                    }
                    made.push(at);
                }
                Into::Rows { made, key: schema.key() }
            }
        };
        Ok(Leg { number, columns: names, filter, outputs, delta: delta.clone(), into })
    }

    /// The names of the feeder's columns to read, in this order: those that the query uses.
    pub fn columns(&self) -> &[String] {
        &self.columns
    }

    /// Whether the keys of the feeder's rows decide what comes of them.
    pub fn needs_keys(&self) -> bool {
        matches!(self.into, Into::Rows { .. })
    }

    /// What some changes of the feeder's rows come to.
    ///
    /// `rows` has the columns that [`columns`](Leg::columns) says; beside each row stands its sign (-1: it was, 1: it is), and its
    /// key and sequence, which may be left out if they are not [needed](Leg::needs_keys). They are in the order of the keys, and of
    /// one key what was stands before what is. `appends` says that the feeder tells rows of one key apart by their sequence.
    ///
    /// # Panics
    /// If these are not of one length, or a sign is neither.
    pub fn run(
        &self,
        rows: &RecordBatch,
        signs: &Int8Array,
        keys: &[Key],
        sequences: &[Sequence],
        appends: bool,
    ) -> Result<Delta, Failure> {
        let (made, key) = match &self.into {
            Into::Rows { made, key } => (made, key),
            Into::Partials(_) => {
                let mut combiner = self.combiner().expect("the view has aggregates");
                combiner.add(rows, signs)?;
                return Ok(combiner.finish());
            }
        };
        let count = rows.num_rows();
        assert!(keys.len() == count && sequences.len() == count, "{count} rows");
        let passed = self.evaluate(rows, signs)?;
        let row = |row: &u32| {
            let row = *row as usize;
            (&keys[row], if appends { sequences[row] } else { Sequence(0) })
        };
        let rows: Vec<(&Key, Sequence)> = passed.rows.iter().map(row).collect();
        Ok(self.rows(&passed.outputs, &passed.signs, &rows, appends, made, key))
    }

    /// An empty combiner. None: the view has no aggregates.
    pub fn combiner(&self) -> Option<Combiner<'_>> {
        let Into::Partials(calls) = &self.into else { return None };
        Some(Combiner { leg: self, gathered: Gathered::new(calls, &self.delta) })
    }

    fn evaluate(&self, rows: &RecordBatch, signs: &Int8Array) -> Result<Passed, Failure> {
        let count = rows.num_rows();
        assert!(signs.len() == count && signs.null_count() == 0, "{count} rows");
        let signs = signs.values();
        assert!(signs.iter().all(|sign| matches!(sign, -1 | 1)), "a sign is neither -1 nor 1");
        let passed: Vec<u32> = match &self.filter {
            Some(filter) => filter.holds(rows, &|row| named(rows, row))?,
            None => (0..count as u32).collect(),
        };
        let (rows, signs) = match passed.len() == count {
            true => (rows.clone(), signs.to_vec()),
            false => {
                let signs = passed.iter().map(|row| signs[*row as usize]).collect();
                (pick(rows, &UInt32Array::from(passed.clone())), signs)
            }
        };
        let output = |output: &Expression| output.column(&rows, &|row| named(&rows, row));
        let outputs = self.outputs.iter().map(output).collect::<Result<_, _>>()?;
        Ok(Passed { rows: passed, signs, outputs })
    }

    /// Of each row of the feeder what it was at first and what it is at last decide. `rows` says which row each one is.
    fn rows(
        &self,
        outputs: &[ArrayRef],
        signs: &[i8],
        rows: &[(&Key, Sequence)],
        appends: bool,
        made: &[Option<usize>],
        key: &[usize],
    ) -> Delta {
        let same: Vec<DynComparator> = outputs.iter().map(comparator).collect();
        let mut order: Vec<usize> = (0..rows.len()).collect();
        // Stable; and what is in order already is only looked through.
        order.sort_by(|a, b| rows[*a].cmp(&rows[*b]));
        let (mut taken, mut ops) = (Vec::new(), Vec::new());
        for changes in order.chunk_by(|a, b| rows[*a] == rows[*b]) {
            let (first, last) = (changes[0], changes[changes.len() - 1]);
            let op = match (signs[first], signs[last]) {
                (-1, 1) if same.iter().all(|same| same(first, last).is_eq()) => continue,
                (_, 1) => Op::Put,
                (-1, _) => Op::Delete,
                // It came and went.
                _ => continue,
            };
            taken.push(last as u32);
            ops.push(op);
        }
        let put = |(row, op): (&u32, &Op)| (*op == Op::Put).then_some(*row);
        let fields: UInt32Array = taken.iter().zip(&ops).map(put).collect();
        let hidden = || {
            let name = |row: &u32| {
                let (key, sequence) = &rows[*row as usize];
                let mut name = self.number.to_be_bytes().to_vec();
                name.extend_from_slice(&key.0);
                if appends {
                    name.extend_from_slice(&sequence.0.to_be_bytes());
                }
                name
            };
            Arc::new(taken.iter().map(name).map(Some).collect::<BinaryArray>()) as ArrayRef
        };
        let all = UInt32Array::from(taken.clone());
        let column = |(at, made): (usize, &Option<usize>)| match made {
            None => hidden(),
            Some(output) => cells(&outputs[*output], if key.contains(&at) { &all } else { &fields }),
        };
        let columns = made.iter().enumerate().map(column).collect();
        Delta { rows: RecordBatch::try_new(self.delta.clone(), columns).expect("the columns of the view"), ops }
    }
}

impl Combiner<'_> {
    /// Adds a page of changes. The arguments are those of [`Leg::run`].
    pub fn add(&mut self, rows: &RecordBatch, signs: &Int8Array) -> Result<(), Failure> {
        let passed = self.leg.evaluate(rows, signs)?;
        self.gathered.add(&passed.outputs, &passed.signs);
        Ok(())
    }

    /// How large the delta would be now.
    pub fn size(&self) -> Size {
        self.gathered.size()
    }

    /// The delta of all pages.
    pub fn finish(self) -> Delta {
        Delta { rows: self.gathered.finish(), ops: Vec::new() }
    }
}

/// A row for a message, by all that the query reads of it: whoever looks for it finds it so, whether its key is read or not.
fn named(rows: &RecordBatch, row: usize) -> String {
    let schema = rows.schema();
    let cell = |(field, column): (&FieldRef, &ArrayRef)| {
        let mut text = show(column, row);
        if let Some((end, _)) = text.char_indices().nth(CELL_CHARS) {
            text.replace_range(end.., "..");
        }
        format!("{} = {text}", field.name())
    };
    let cells: Vec<String> = schema.fields().iter().zip(rows.columns()).map(cell).collect();
    if cells.is_empty() { "any row".to_string() } else { format!("the row with {}", cells.join(", ")) }
}

/// Compares two cells of a column.
pub(super) fn comparator(column: &ArrayRef) -> DynComparator {
    make_comparator(column, column, SortOptions::default()).expect("every column type has an order")
}
