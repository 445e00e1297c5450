//! Joins and top-Ns. Both store the rows of their legs by a key, which is the view's group.
//!
//! A leg encodes each changed row ([`change`]). At the view, [`join`] or [`top`] stores it and finds the results that
//! change. [`Output`] computes the view's rows from those.

mod change;
mod join;
mod top;
mod unpaired;

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;

pub(super) use self::change::Encoder;
use self::join::Join;
pub(super) use self::join::Resume;
pub(crate) use self::unpaired::Unpaired;
use super::builder::{Builder, Shape, What};
use super::layout::Layout;
use super::leg::comparator;
use super::select::Select;
use super::{Effect, Notes, Ranges, Stop, mismatch};
use crate::catalog::{TableDef, columns};
use crate::error::Result;
use crate::sql::{KeyedPlan, Operator, ViewPlan};
use crate::types::{ColumnType, Key, decode_columns};

/// The rows of a page when ranges are scanned.
const PAGE_ROWS: usize = 2_048;

/// A join or a top-N, ready to run.
#[derive(Debug)]
pub(super) struct Keyed {
    operator: Operator,
    layout: Layout,
    shape: Shape,
    /// The columns of a pair or a winner, and their types.
    input: SchemaRef,
    types: Vec<ColumnType>,
    result: Select,
    /// Whether a changed result also marks its group, as in a sink.
    has_marks: bool,
}

impl Keyed {
    pub(super) fn new(table: &TableDef, plan: &ViewPlan, keyed: &KeyedPlan, layout: Layout) -> Result<Keyed> {
        let result = Select::new(&keyed.result)?;
        let input = Arc::new(keyed.result.input.as_arrow().clone());
        let types: Option<_> = input.fields().iter().map(|field| ColumnType::from_arrow(field.data_type())).collect();
        let types = types.filter(|_| layout.types == keyed.keys).ok_or_else(|| mismatch(table, "its types differ"))?;
        let shape = Shape::of(table, plan, &layout, &result.outputs)?;
        let has_marks = table.schema.sink().is_some();
        Ok(Keyed { operator: keyed.operator.clone(), layout, shape, input, types, result, has_marks })
    }

    pub(super) fn join(&self) -> Option<Join<'_>> {
        let Operator::Join { left_legs, left_columns, keeps_left } = self.operator else { return None };
        // The encoding of NULL is a zero byte.
        Some(Join { keyed: self, left_legs, padding: keeps_left.then(|| vec![0; self.types.len() - left_columns]) })
    }

    /// The first and the last encoded key of a delta.
    pub(super) fn bounds(&self, delta: &RecordBatch) -> Option<[Vec<u8>; 2]> {
        let last = delta.num_rows().checked_sub(1)?;
        Some([0, last].map(|row| self.layout.groups_of(&delta.slice(row, 1)).get(0).to_vec()))
    }

    /// Applies a delta.
    pub(super) async fn apply(
        &self,
        delta: &RecordBatch,
        notes: &Notes,
        may_defer: bool,
        stored: &dyn Ranges,
        effect: &mut Effect,
    ) -> Result<(), Stop> {
        let groups = self.layout.groups_of(delta);
        let items = self.layout.items(&groups, delta)?;
        let join = || self.join().expect("it is a join");
        match self.operator {
            Operator::Top { limit, .. } => top::apply(self, limit, &items, stored, effect).await,
            Operator::Join { .. } if may_defer => join().absorb(&items, notes, stored, effect).await,
            Operator::Join { .. } => join().apply(&items, notes.limit, stored, effect).await,
        }
    }
}

/// Collects the rows that an operator writes.
struct Output<'a> {
    keyed: &'a Keyed,
    /// The encoded groups. Rows refer to them by position.
    groups: Vec<&'a [u8]>,
    rows: Builder,
    /// Each result that changes: its group, and whether it exists before and after.
    changed: Vec<(u32, [bool; 2])>,
    /// The id of each such result.
    ids: Slices,
    /// The encoded cells of each version that exists, and its sign.
    cells: Slices,
    signs: Vec<i8>,
}

impl<'a> Output<'a> {
    fn new(keyed: &'a Keyed, groups: Vec<&'a [u8]>) -> Output<'a> {
        let rows = Builder::with_capacity(groups.len());
        Output {
            keyed,
            groups,
            rows,
            changed: Vec::new(),
            ids: Slices::default(),
            cells: Slices::default(),
            signs: Vec::new(),
        }
    }

    /// Writes a hidden row of a further group, or deletes it.
    fn set(&mut self, group: &'a [u8], part: u8, id: &[u8], state: Option<&[u8]>) {
        self.rows.set(self.groups.len() as u32, part, id, state);
        self.groups.push(group);
    }

    /// Notes that a pair or a winner changes. Its id and its cells are each given in two pieces.
    fn change(&mut self, group: u32, id: [&[u8]; 2], was: Option<[&[u8]; 2]>, is: Option<[&[u8]; 2]>) {
        self.changed.push((group, [was.is_some(), is.is_some()]));
        self.ids.push(id);
        for (cells, sign) in [(was, -1), (is, 1)] {
            if let Some(cells) = cells {
                self.cells.push(cells);
                self.signs.push(sign);
            }
        }
    }

    /// Marks each group whose result changes. A mark that exists is written again, which gives it a newer sequence.
    async fn mark(&mut self, stored: &dyn Ranges, effect: &mut Effect) -> Result<()> {
        let mut changed: Vec<u32> = self.changed.iter().map(|(group, _)| *group).collect();
        changed.dedup();
        let marks = changed.iter().map(|group| (self.groups[*group as usize], columns::MARKS, &[][..]));
        let marks = self.keyed.layout.row_keys(marks);
        effect.marked += stored.states(&marks).await?.iter().filter(|mark| mark.is_none()).count() as u64;
        for group in changed {
            self.rows.set(group, columns::MARKS, &[], Some(&[]));
        }
        Ok(())
    }

    fn finish(mut self, effect: &mut Effect) -> Result<(), Stop> {
        let Keyed { layout, shape, input, types, result, .. } = self.keyed;
        let columns = decode_columns(self.cells.iter(), types).map_err(|_| layout.unreadable(&Key::default()))?;
        let options = RecordBatchOptions::new().with_row_count(Some(self.signs.len()));
        let versions = RecordBatch::try_new_with_options(input.clone(), columns, &options);
        let used: Vec<usize> = result.columns.iter().filter_map(|name| input.index_of(name).ok()).collect();
        let versions = versions.and_then(|all| all.project(&used)).expect("the columns of the input");
        let passed = result.run(&versions, &self.signs, Some(&mut effect.errors))?;

        // For each version, its row of the outputs.
        let mut shown = vec![None; self.signs.len()];
        passed.rows.iter().zip(0..).for_each(|(version, row)| shown[*version as usize] = Some(row));
        let mut shown = shown.into_iter();
        let same: Vec<_> = passed.outputs.iter().map(comparator).collect();
        for ((group, exists), id) in self.changed.iter().zip(self.ids.iter()) {
            let what: What<&[u8]> = match exists.map(|exists| if exists { shown.next().flatten() } else { None }) {
                [None, None] => continue,
                [Some(was), Some(is)] if same.iter().all(|same| same(was, is).is_eq()) => continue,
                [_, Some(is)] => What::Show(is as u32),
                [Some(_), None] => What::Delete,
            };
            self.rows.push(*group, 0, id, &what);
        }
        effect.writes.push(self.rows.finish(shape, &layout.decode(self.groups)?, &passed.outputs));
        Ok(())
    }
}

/// Byte strings in one buffer.
#[derive(Default)]
struct Slices {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Slices {
    fn push(&mut self, pieces: [&[u8]; 2]) {
        pieces.into_iter().for_each(|piece| self.bytes.extend_from_slice(piece));
        self.ends.push(self.bytes.len());
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.ends.iter().scan(0, |start, end| Some(&self.bytes[std::mem::replace(start, *end)..*end]))
    }
}
