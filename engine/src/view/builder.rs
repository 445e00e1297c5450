//! Builds the stored rows of a view that has [parts](columns): an aggregate, a join or a top-N.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BinaryBuilder, RecordBatch, UInt8Array, UInt32Array, new_null_array};
use arrow::datatypes::SchemaRef;

use super::expression::{Expression, cells};
use super::layout::Layout;
use super::{Writes, mismatch};
use crate::catalog::{TableDef, columns};
use crate::error::Result;
use crate::sql::ViewPlan;
use crate::types::Op;

/// The view's columns, and where each gets its cells from.
#[derive(Debug)]
pub(super) struct Shape {
    pub schema: SchemaRef,
    made: Vec<Made>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Made {
    /// The group's column at this position.
    Group(usize),
    Part,
    Value,
    State,
    /// In a row of part 0, the output at this position.
    Output(usize),
}

/// What is written at a row key.
pub(super) enum What<S> {
    Delete,
    /// This row of the outputs.
    Show(u32),
    State(S),
}

/// Rows to write.
pub(super) struct Builder {
    groups: Vec<u32>,
    parts: Vec<u8>,
    values: BinaryBuilder,
    states: BinaryBuilder,
    shown: Vec<Option<u32>>,
    ops: Vec<Op>,
}

impl Shape {
    pub(super) fn of(table: &TableDef, plan: &ViewPlan, layout: &Layout, outputs: &[Expression]) -> Result<Shape> {
        let mut made = Vec::new();
        for (position, column) in table.schema.columns().iter().enumerate() {
            let name = column.name.as_str();
            let output = plan.columns.iter().position(|(of, _)| of == name).filter(|at| *at < outputs.len());
            made.push(match (layout.columns.iter().position(|at| *at == position), name, output) {
                (Some(at), ..) => Made::Group(at),
                (None, columns::PART, _) => Made::Part,
                (None, columns::VALUE | columns::ID, _) => Made::Value,
                (None, columns::STATE, _) => Made::State,
                (None, _, Some(at)) if *outputs[at].data_type() == column.column_type.to_arrow() => Made::Output(at),
                (None, _, Some(at)) => {
                    let what = format!("{} is {}, {name:?} is not", outputs[at], outputs[at].data_type());
                    return Err(mismatch(table, what));
                }
                (None, _, None) => return Err(mismatch(table, format!("nothing is computed for {name:?}"))),
            });
        }
        if !made.contains(&Made::State) {
            return Err(mismatch(table, "it has no column for the state of a group"));
        }
        Ok(Shape { schema: table.schema.to_arrow(), made })
    }
}

impl Builder {
    pub(super) fn with_capacity(rows: usize) -> Builder {
        Builder {
            groups: Vec::with_capacity(rows),
            parts: Vec::with_capacity(rows),
            values: BinaryBuilder::with_capacity(rows, 0),
            states: BinaryBuilder::with_capacity(rows, 0),
            shown: Vec::with_capacity(rows),
            ops: Vec::with_capacity(rows),
        }
    }

    /// `group` is a row of the groups that [`Builder::finish`] gets.
    pub(super) fn push(&mut self, group: u32, part: u8, value: &[u8], what: &What<impl AsRef<[u8]>>) {
        let (op, shown, state) = match what {
            What::Delete => (Op::Delete, None, None),
            What::Show(row) => (Op::Put, Some(*row), None),
            What::State(state) => (Op::Put, None, Some(state.as_ref())),
        };
        self.groups.push(group);
        self.parts.push(part);
        self.values.append_value(value);
        self.states.append_option(state);
        self.shown.push(shown);
        self.ops.push(op);
    }

    /// Writes a hidden row, or deletes it.
    pub(super) fn set(&mut self, group: u32, part: u8, value: &[u8], state: Option<&[u8]>) {
        self.push(group, part, value, &state.map_or(What::Delete, What::State));
    }

    pub(super) fn finish(mut self, shape: &Shape, groups: &[ArrayRef], outputs: &[ArrayRef]) -> Writes {
        let group = UInt32Array::from(self.groups);
        let shown: UInt32Array = self.shown.into_iter().collect();
        let mut columns = Vec::with_capacity(shape.made.len());
        for (made, field) in shape.made.iter().zip(shape.schema.fields()) {
            let mut column: ArrayRef = match made {
                Made::Group(at) => cells(&groups[*at], &group),
                Made::Part => Arc::new(UInt8Array::from(std::mem::take(&mut self.parts))),
                Made::Value => Arc::new(self.values.finish()),
                Made::State => Arc::new(self.states.finish()),
                Made::Output(_) if shown.null_count() == shown.len() => new_null_array(field.data_type(), shown.len()),
                Made::Output(at) => cells(&outputs[*at], &shown),
            };
            // A memtable does not count spare capacity.
            column.shrink_to_fit();
            columns.push(column);
        }
        let rows = RecordBatch::try_new(shape.schema.clone(), columns).expect("the columns of the view");
        Writes { rows, ops: self.ops }
    }
}
