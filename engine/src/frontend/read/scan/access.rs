//! The ways to read a table: by its row key, or by one of its indexes.

use super::RegionTable;
use crate::catalog::columns::PART;
use crate::types::{Column, Condition, IndexDef, IndexId, Predicate};

/// One way to read the rows that satisfy some predicates.
#[derive(Debug)]
pub(super) struct Access<'a> {
    /// None: the row key.
    pub index: Option<&'a IndexDef>,
    /// The columns that its rows are sorted by. An index ends with those of the row key.
    pub columns: Vec<&'a Column>,
    pub narrowed: Narrowed,
}

/// How far predicates narrow a read. A greater value reads fewer rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Narrowed {
    /// The number of leading columns that have one value or a list of values.
    pub listed: usize,
    /// Whether the next column is bounded.
    is_bounded: bool,
    /// How many of the listed columns have one value.
    equal: usize,
}

impl<'a> Access<'a> {
    /// The row key, and then the indexes that can be used, oldest first.
    pub(super) fn all(source: &'a RegionTable, predicates: &[Predicate]) -> Vec<Access<'a>> {
        let (table, schema) = (&source.table, &source.table.schema);
        let key: Vec<&Column> = schema.key().into_iter().map(|at| &schema.columns()[at]).collect();

        // A kept snapshot may be older than the end of an index's fill.
        let ready =
            schema.indexes().iter().filter(|index| table.is_index_ready(index.id) && !source.snapshot.is_kept());
        let of_index = |index: &'a IndexDef| {
            let mut own = Vec::from_iter(schema.indexed_columns(index));
            let narrowed = Narrowed::of(&own, predicates);
            own.extend(&key);
            Access { index: Some(index), columns: own, narrowed }
        };
        let of_key = Access { index: None, columns: key.clone(), narrowed: Narrowed::of(&key, predicates) };
        std::iter::once(of_key).chain(ready.map(of_index)).collect()
    }

    /// The first of those that read the fewest rows.
    pub(super) fn best(source: &'a RegionTable, predicates: &[Predicate]) -> Access<'a> {
        let all = Access::all(source, predicates).into_iter();
        all.reduce(|best, other| if other.narrowed > best.narrowed { other } else { best }).expect("there is a row key")
    }

    pub(super) fn named_index(&self) -> Option<(IndexId, String)> {
        self.index.map(|index| (index.id, index.name.clone()))
    }

    /// Whether the read seeks to each value that the predicates list for `column`.
    pub(super) fn seeks(&self, column: &Column) -> bool {
        selective(&self.columns).take(self.narrowed.listed).any(|listed| listed.id == column.id)
    }

    /// Whether the predicates list whole row keys.
    pub(super) fn lists_rows(&self) -> bool {
        self.index.is_none() && self.narrowed.listed == selective(&self.columns).count()
    }
}

impl Narrowed {
    fn of(columns: &[&Column], predicates: &[Predicate]) -> Narrowed {
        let mut narrowed = Narrowed::default();
        for column in selective(columns) {
            let is_equal = is_constant(column, predicates);
            if !is_equal && conditions(column, predicates).all(|condition| condition.values().is_none()) {
                let bounds = |condition: &Condition| !matches!(condition, Condition::NotEq(_) | Condition::IsNotNull);
                narrowed.is_bounded = conditions(column, predicates).any(bounds);
                break;
            }
            narrowed.listed += 1;
            narrowed.equal += usize::from(is_equal);
        }
        narrowed
    }
}

/// Leaves out the part of a view. Every read asks for the part with the visible rows, and an index has no other rows.
fn selective<'a>(columns: &[&'a Column]) -> impl Iterator<Item = &'a Column> {
    columns.iter().copied().filter(|column| column.name != PART)
}

pub(super) fn conditions<'a>(column: &Column, predicates: &'a [Predicate]) -> impl Iterator<Item = &'a Condition> {
    predicates.iter().filter(|predicate| predicate.column == column.name).map(|predicate| &predicate.condition)
}

/// Whether all rows that satisfy `predicates` have the same cell in `column`.
pub(super) fn is_constant(column: &Column, predicates: &[Predicate]) -> bool {
    conditions(column, predicates)
        .any(|condition| *condition == Condition::IsNull || matches!(condition.values(), Some([_])))
}
