//! The row keys of an aggregate, a join or a top-N, in both [layouts](crate::catalog::columns).

use std::fmt;
use std::ops::Range;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use bytes::Bytes;

use super::entry::Item;
use super::{Failure, mismatch};
use crate::catalog::{TableDef, columns};
use crate::error::{Error, Invalid, Result};
use crate::types::{ColumnType, FlatKeys, Key, Value, decode_columns, decode_key, encode_key, show_value};

/// How the rows of a view's groups are keyed.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) view: String,
    /// Positions of the GROUP BY columns in the view's schema.
    pub(super) columns: Vec<usize>,
    /// Their types.
    pub(super) types: Vec<ColumnType>,
    /// Whether the key starts with the part.
    pub(super) is_part_first: bool,
    /// Whether MIN and MAX store chunks. A view from before plan version 3 does not: its replicas must replay their
    /// logs to the same rows as the release that wrote them.
    pub(super) has_chunks: bool,
}

impl Layout {
    /// The layout of `table`, which groups by `groups` columns.
    pub(super) fn of(table: &TableDef, groups: usize) -> Result<Layout> {
        let (schema, key) = (&table.schema, table.schema.key());
        let names: Vec<&str> = key.iter().map(|at| schema.columns()[*at].name.as_str()).collect();
        let (columns, is_part_first) = match names[..] {
            [columns::PART, .., columns::VALUE | columns::ID] => (&key[1..key.len() - 1], true),
            [.., columns::PART, columns::VALUE] => (&key[..key.len() - 2], false),
            _ => (&key[..], false),
        };
        if columns.len() != groups || key.len() != groups + 2 {
            return Err(mismatch(table, format!("its row key is ({})", names.join(", "))));
        }
        let has_chunks = table.view.as_ref().is_some_and(|view| view.version.packs_values());
        let types = columns.iter().map(|at| schema.columns()[*at].column_type).collect();
        Ok(Layout { view: table.name.clone(), columns: columns.to_vec(), types, is_part_first, has_chunks })
    }

    /// The row keys of rows that are given by group, part and value.
    pub(super) fn row_keys<'a>(&self, rows: impl Iterator<Item = (&'a [u8], u8, &'a [u8])>) -> Vec<Key> {
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for (group, part, value) in rows {
            let part = Key::of_byte(part);
            let cells = if self.is_part_first { [&part[..], group] } else { [group, &part[..]] };
            cells.into_iter().for_each(|cell| bytes.extend_from_slice(cell));
            Key::append_binary(&mut bytes, value);
            ends.push(bytes.len());
        }
        let (bytes, mut start) = (Bytes::from(bytes), 0);
        ends.into_iter().map(|end| Key(bytes.slice(std::mem::replace(&mut start, end)..end))).collect()
    }

    pub(super) fn row_key(&self, group: &[u8], part: u8, value: &[u8]) -> Key {
        self.row_keys([(group, part, value)].into_iter()).remove(0)
    }

    /// For each group, the range of its row keys in `part`.
    pub(super) fn ranges(&self, groups: &[&[u8]], part: u8) -> Vec<Range<Key>> {
        assert!(self.is_part_first, "an older layout is not read by ranges");
        let mut bytes = Vec::new();
        for group in groups {
            // The encoding of a value starts with a smaller byte.
            [&Key::of_byte(part), *group, &[u8::MAX]].into_iter().for_each(|piece| bytes.extend_from_slice(piece));
        }
        let mut bytes = Bytes::from(bytes);
        let ends = groups.iter().map(|group| bytes.split_to(group.len() + 3));
        ends.map(|end| Key(end.slice(..end.len() - 1))..Key(end)).collect()
    }

    /// The encoded group of each row of a delta.
    pub(super) fn groups_of(&self, delta: &RecordBatch) -> FlatKeys {
        FlatKeys::of_columns(delta.columns()[..self.types.len()].iter(), delta.num_rows())
    }

    /// The rows of a delta, which must be in the order of their `groups`.
    pub(super) fn items<'a>(&self, groups: &'a FlatKeys, delta: &'a RecordBatch) -> Result<Vec<Item<'a>>> {
        let changes = delta.column(self.types.len()).as_binary::<i32>();
        let items: Vec<Item> = (0..delta.num_rows()).map(|row| (groups.get(row), changes.value(row))).collect();
        if items.is_sorted_by_key(|(group, _)| *group) { Ok(items) } else { Err(self.wrong(&"its order")) }
    }

    /// The columns of encoded groups.
    pub(super) fn decode(&self, groups: Vec<&[u8]>) -> Result<Vec<ArrayRef>> {
        decode_columns(groups.into_iter(), &self.types).map_err(|_| self.unreadable(&Key::default()))
    }

    /// The cells of a group's GROUP BY columns.
    pub(super) fn cells(&self, group: &Key) -> Vec<Value> {
        decode_key(group, &self.types).expect("encoded from cells of these types")
    }

    /// The group with these cells.
    pub(super) fn group(&self, cells: &[Value]) -> Key {
        encode_key(cells, &self.types)
    }

    /// A group for a message.
    pub(super) fn named(&self, group: &Key) -> String {
        let cells = self.cells(group);
        let cells: Vec<String> = cells.iter().zip(&self.types).map(|(cell, of)| show_value(cell, *of)).collect();
        format!("({})", cells.join(", "))
    }

    /// Decodes the row that counts a value. A missing row counts zero.
    pub(super) fn count(&self, key: &Key, stored: Option<&[u8]>) -> Result<i64> {
        stored.map_or(Ok(0), |bytes| postcard::from_bytes(bytes).map_err(|_| self.unreadable(key)))
    }

    pub(super) fn overdrawn(&self, group: &[u8]) -> Failure {
        let group = self.named(&Key(Bytes::copy_from_slice(group)));
        Failure { message: format!("more rows go from group {group} than it has") }
    }

    pub(super) fn wrong(&self, what: &dyn fmt::Display) -> Error {
        Error::invalid(Invalid::Mismatch, format!("a batch for view {} does not match its query: {what}", self.view))
    }

    pub(super) fn unreadable(&self, key: &Key) -> Error {
        let what = format!("the row with key {key:?} of view {}", self.view);
        crate::format::unknown(&what, "the state of its aggregates is unknown")
    }
}
