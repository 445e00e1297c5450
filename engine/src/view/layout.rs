//! The row keys of a view with aggregates, in both [layouts](crate::catalog::columns).

use super::mismatch;
use crate::catalog::{PlanVersion, TableDef, columns};
use crate::error::{Error, Result};
use crate::sql::show_value;
use crate::types::{ColumnType, Key, Value, decode_key, encode_key};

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
    /// Whether MIN and MAX store chunks. A view from before plan version 3 does not: its replicas must replay their logs
    /// to the same rows as the release that wrote them.
    pub(super) has_chunks: bool,
}

impl Layout {
    /// The layout of `table`, which groups by `groups` columns.
    pub(super) fn of(table: &TableDef, groups: usize) -> Result<Layout> {
        let (schema, key) = (&table.schema, table.schema.key());
        let names: Vec<&str> = key.iter().map(|at| schema.columns()[*at].name.as_str()).collect();
        let (columns, is_part_first) = match names[..] {
            [columns::PART, .., columns::VALUE] => (&key[1..key.len() - 1], true),
            [.., columns::PART, columns::VALUE] => (&key[..key.len() - 2], false),
            _ => (&key[..], false),
        };
        if columns.len() != groups || key.len() != groups + 2 {
            return Err(mismatch(table, format!("its row key is {names:?}")));
        }
        let has_chunks = table.view.as_ref().is_some_and(|view| view.plan_version() > PlanVersion::SECOND);
        let types = columns.iter().map(|at| schema.columns()[*at].column_type).collect();
        Ok(Layout { view: table.name.clone(), columns: columns.to_vec(), types, is_part_first, has_chunks })
    }

    /// The row keys of rows that are given by group, part and value.
    pub(super) fn row_keys<'a>(&self, rows: impl Iterator<Item = (&'a Key, u8, &'a [u8])>) -> Vec<Key> {
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for (group, part, value) in rows {
            let part = Key::of_byte(part);
            let cells = if self.is_part_first { [&part[..], &group.0[..]] } else { [&group.0[..], &part[..]] };
            cells.into_iter().for_each(|cell| bytes.extend_from_slice(cell));
            Key::append_binary(&mut bytes, value);
            ends.push(bytes.len());
        }
        let (bytes, mut start) = (bytes::Bytes::from(bytes), 0);
        ends.into_iter().map(|end| Key(bytes.slice(std::mem::replace(&mut start, end)..end))).collect()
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

    pub(super) fn unreadable(&self, key: &Key) -> Error {
        let what = format!("the row with key {key:?} of view {}", self.view);
        crate::format::unknown(&what, "the state of its aggregates is unknown")
    }
}
