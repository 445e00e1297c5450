//! The part of a view's query that runs at the feeder: it filters, projects and pre-aggregates changed rows.

use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, DynComparator, Int8Array, RecordBatch, UInt32Array, make_comparator};
use arrow::compute::SortOptions;
use arrow::datatypes::SchemaRef;

use super::expression::cells;
use super::gather::{Gathered, Size};
use super::group::Calls;
use super::keyed::Encoder;
use super::select::Select;
use super::{Errors, Failure, mismatch};
use crate::catalog::{TableDef, columns};
use crate::error::Result;
use crate::sql::{KeyedPlan, ViewPlan};
use crate::types::{Key, Op, Schema, Sequence};

/// What becomes of the rows that one scan of a feeder reads.
#[derive(Debug)]
pub(crate) struct Leg {
    number: u32,
    select: Select,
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
    Changes(Encoder),
    /// The feeder's own rows, whose key columns are at these positions.
    Copies(Vec<usize>),
}

/// Combines the changes of several pages into one delta of a view with aggregates.
pub(crate) struct Combiner<'a> {
    leg: &'a Leg,
    gathered: Gathered,
}

/// The result of a leg for some changes. The view's regions absorb it.
#[derive(Clone, Debug)]
pub(crate) struct Delta {
    /// Of a view without aggregates whole rows, at most one for each key. Otherwise one row for each group: its key,
    /// and what the changes come to, which is not nothing. A join or top-N has such a row for each changed row. In the
    /// order of the keys.
    pub rows: RecordBatch,
    /// What is done with the rows of a view without aggregates; of a row to delete only the key says anything, and the
    /// rest is NULL.
    pub ops: Vec<Op>,
}

impl Leg {
    pub(super) fn new(
        table: &TableDef,
        plan: &ViewPlan,
        number: u32,
        keyed: Option<&KeyedPlan>,
        calls: Option<&Arc<Calls>>,
        delta: &SchemaRef,
    ) -> Result<Leg> {
        let select = Select::new(&plan.legs[number as usize])?;
        let outputs = &select.outputs;
        let schema = &table.schema;
        let into = match (&plan.aggregate, calls, keyed) {
            (.., Some(keyed)) => Into::Changes(Encoder::new(keyed, number)),
            (Some(aggregate), Some(calls), _) => {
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
        Ok(Leg { number, select, delta: delta.clone(), into })
    }

    /// The leg that passes the rows of a table through.
    pub(super) fn of_copy(schema: &Schema) -> Leg {
        let select = Select::of_columns(schema.columns().iter().map(|column| column.name.clone()).collect());
        Leg { number: 0, select, delta: schema.to_arrow(), into: Into::Copies(schema.key()) }
    }

    /// The names of the feeder's columns to read, in this order: those that the query uses.
    pub(crate) fn columns(&self) -> &[String] {
        &self.select.columns
    }

    /// Whether the keys of the feeder's rows decide what comes of them.
    pub(crate) fn needs_keys(&self) -> bool {
        !matches!(self.into, Into::Partials(_))
    }

    /// What some changes of the feeder's rows come to.
    ///
    /// `rows` has the columns that [`columns`](Leg::columns) says; beside each row stands its sign (-1: it was, 1: it
    /// is), and its key and sequence, which may be left out if they are not [needed](Leg::needs_keys). They are in the
    /// order of the keys, and of one key what was stands before what is. `appends` says that the feeder tells rows of
    /// one key apart by their sequence.
    ///
    /// With `errors`, a row that cannot be computed is left out and counted there.
    ///
    /// # Panics
    /// If these are not of one length, or a sign is neither.
    pub(crate) fn run(
        &self,
        rows: &RecordBatch,
        signs: &Int8Array,
        keys: &[Key],
        sequences: &[Sequence],
        appends: bool,
        errors: Option<&mut Errors>,
    ) -> Result<Delta, Failure> {
        if let Some(mut combiner) = self.combiner() {
            combiner.add(rows, signs, errors)?;
            return Ok(combiner.finish());
        }

        let (count, columns) = (rows.num_rows(), rows.columns());
        assert!(keys.len() == count && sequences.len() == count, "{count} rows");
        let passed = self.select.run(rows, signs.values(), errors)?;
        let row = |row: &u32| {
            let row = *row as usize;
            (&keys[row], if appends { sequences[row] } else { Sequence(0) })
        };
        let rows: Vec<(&Key, Sequence)> = passed.rows.iter().map(row).collect();
        Ok(match &self.into {
            Into::Rows { made, key } => self.rows(&passed.outputs, &passed.signs, &rows, appends, made, key),
            Into::Copies(key) => {
                let made = Vec::from_iter((0..columns.len()).map(Some));
                self.rows(columns, &passed.signs, &rows, appends, &made, key)
            }
            Into::Changes(encoder) => Delta { rows: encoder.encode(&passed, &rows, &self.delta), ops: Vec::new() },
            Into::Partials(_) => unreachable!("it has a combiner"),
        })
    }

    /// An empty combiner. None: the view has no aggregates.
    pub(crate) fn combiner(&self) -> Option<Combiner<'_>> {
        let Into::Partials(calls) = &self.into else { return None };
        Some(Combiner { leg: self, gathered: Gathered::new(calls, &self.delta) })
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
    pub(crate) fn add(
        &mut self,
        rows: &RecordBatch,
        signs: &Int8Array,
        errors: Option<&mut Errors>,
    ) -> Result<(), Failure> {
        let passed = self.leg.select.run(rows, signs.values(), errors)?;
        self.gathered.add(&passed.outputs, &passed.signs);
        Ok(())
    }

    /// How large the delta would be now.
    pub(crate) fn size(&self) -> Size {
        self.gathered.size()
    }

    /// The delta of all pages.
    pub(crate) fn finish(self) -> Delta {
        Delta { rows: self.gathered.finish(), ops: Vec::new() }
    }
}

/// Compares two cells of a column.
pub(super) fn comparator(column: &ArrayRef) -> DynComparator {
    make_comparator(column, column, SortOptions::default()).expect("every column type has an order")
}
