//! Maps a key to a region of a hashed table.

use super::key::skip_cell;
use super::{ColumnType, Key, Schema, index_column};

/// The bytes of a TIME INDEX in a key: its marker and its value.
const TIME_BYTES: usize = 9;

/// Which of `regions` regions the encoded `columns` belong to. Stored rows depend on it: it must never change.
///
/// FNV-1a, then the finalizer of MurmurHash3, because the low bits of FNV alone depend on few input bits. The result is a
/// remainder, so twice as many regions divide each one into itself and its sibling.
pub fn hashed_region(columns: &[u8], regions: u32) -> u32 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let mut hash = columns.iter().fold(0xcbf2_9ce4_8422_2325, step);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^= hash >> 33;
    (hash % u64::from(regions.max(1))) as u32
}

/// Finds the region of a row key or of an index entry. A table hashes its PRIMARY KEY, or else its TIME INDEX.
#[derive(Clone, Debug)]
pub(crate) struct KeyHasher {
    /// The indexed columns, which precede the row key in an entry.
    before: Vec<ColumnType>,
    /// The bytes that follow the hashed columns.
    after: usize,
}

impl KeyHasher {
    /// For the keys of `schema`, which is that of a table or of one of its indexes.
    pub(crate) fn of(schema: &Schema) -> KeyHasher {
        let indexed = (0..).map_while(|at| schema.column(&index_column(at)));
        let before = Vec::from_iter(indexed.map(|(_, column)| column.column_type));
        let has_both = schema.time_index().is_some() && schema.primary_key().len() > before.len();
        KeyHasher { before, after: if has_both { TIME_BYTES } else { 0 } }
    }

    pub(crate) fn region(&self, key: &Key, regions: u32) -> u32 {
        let row_key = self.before.iter().fold(&key.0[..], |rest, column_type| skip_cell(rest, *column_type));
        hashed_region(&row_key[..row_key.len().saturating_sub(self.after)], regions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Alteration, Column, ColumnId, TimeUnit, Value, encode_key};

    #[test]
    fn a_row_and_its_entry_have_the_region_of_the_hashed_columns() {
        let types = [ColumnType::String, ColumnType::Timestamp(TimeUnit::Second), ColumnType::String];
        let column = |(at, name): (usize, &str)| Column {
            id: ColumnId(at as u32 + 1),
            name: name.to_string(),
            column_type: types[at],
            nullable: true,
            default: None,
            is_plain: false,
        };
        let columns = Vec::from_iter(["host", "ts", "note"].into_iter().enumerate().map(column));
        let cells = [Value::String("a".into()), Value::Timestamp(7), Value::String("\0 and more".into())];
        let key = |of: &[usize]| {
            let (cells, types): (Vec<_>, Vec<_>) = of.iter().map(|at| (cells[*at].clone(), types[*at])).unzip();
            encode_key(&cells, &types)
        };

        for (has_key, time, row, hashed) in
            [(true, None, &[0][..], 0), (true, Some("ts"), &[0, 1], 0), (false, Some("ts"), &[1], 1)]
        {
            let primary_key = Vec::from_iter(has_key.then(|| "host".to_string()));
            let table = Schema::new(1, columns.clone(), &primary_key, time).unwrap();
            let table = table.altered(&[Alteration::add_index("i", &["note".to_string()], false)]).unwrap();
            let index = table.of_index(&table.indexes()[0]);
            let expected = hashed_region(&key(&[hashed]).0, 1 << 20);
            assert_eq!(KeyHasher::of(&table).region(&key(row), 1 << 20), expected);
            assert_eq!(KeyHasher::of(&index).region(&key(&[&[2], row].concat()), 1 << 20), expected);
        }
    }
}
