//! Matches the columns of a file to those of a table.

use std::collections::BTreeMap;

use arrow::array::ArrayRef;
use engine::catalog::TableDef;
use engine::sql::folded_name;
use engine::types::{Column, ColumnDefault, Value};

use super::{Dialect, Mistake, shown};
use crate::outcome::effect::{Effect, Unit};
use crate::text::{nearest, one_of};

/// The names that a table's columns have in a file. Letter case, spaces and punctuation do not count: `Order ID` is `order_id`.
pub(super) struct Names<'a> {
    table: &'a TableDef,
    /// By position in the table. Empty for a column that the file is said to lack.
    wanted: Vec<&'a str>,
    exact: BTreeMap<&'a str, usize>,
    folded: BTreeMap<String, usize>,
}

impl<'a> Names<'a> {
    pub(super) fn new(table: &'a TableDef, dialect: &'a Dialect) -> Result<Names<'a>, Mistake> {
        let own: Vec<&str> = table.schema.columns().iter().map(|column| column.name.as_str()).collect();
        if let Some(unknown) = dialect.columns.keys().find(|name| !own.contains(&name.as_str())) {
            let what = format!("a column of table {} as a key of `columns`", table.name);
            return Err(Mistake::of_file(one_of(&what, unknown, &own)));
        }
        let wanted: Vec<&str> =
            own.iter().map(|name| dialect.columns.get(*name).map_or(*name, String::as_str)).collect();
        let (mut exact, mut folded) = (BTreeMap::new(), BTreeMap::new());
        for (at, name) in wanted.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
            if exact.insert(*name, at).is_some() {
                return Err(Mistake::of_file(format!("`columns` reads two columns of the table from {}", shown(name))));
            }
            folded.entry(folded_name(name)).or_insert(at);
        }
        folded.remove("");
        Ok(Names { table, wanted, exact, folded })
    }

    /// The position in the table of the file's column `name`.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.exact.get(name).or_else(|| self.folded.get(&folded_name(name))).copied()
    }

    /// Whether the file spells the name as the table or `columns` does. Such a column wins over one that only resembles it.
    pub(super) fn is_exact(&self, name: &str) -> bool {
        self.exact.contains_key(name)
    }

    /// Refuses a file that lacks a column by mistake: all of its values would be NULL. Returns the filled columns.
    pub(super) fn check(&self, file: &[&str], dialect: &Dialect) -> Result<Effect, String> {
        let found: Vec<usize> = file.iter().filter_map(|name| self.position(name)).collect();
        let unused: Vec<&str> = file.iter().copied().filter(|name| self.position(name).is_none()).collect();
        let has = || format!("its columns are {}", listed(file));
        let table = &self.table.name;
        let mut unfilled: Vec<&str> = Vec::new();
        for (at, (column, wanted)) in self.table.schema.columns().iter().zip(&self.wanted).enumerate() {
            let name = &column.name;
            if found.contains(&at) {
                continue;
            }
            if !wanted.is_empty() && dialect.columns.contains_key(name) {
                return Err(format!("the file has no column {}; {}", shown(wanted), has()));
            }
            if let Some(near) = nearest(wanted, &unused) {
                return Err(format!(
                    "the file has no column {name:?} of table {table}; did you mean {near:?}? Then set `columns = {{ {name} = \
                     {near:?} }}`, or else `columns = {{ {name} = \"\" }}`"
                ));
            }
            if !column.nullable && !matches!(column.default, Some(ColumnDefault::Constant(_))) {
                return Err(format!(
                    "the file has no column {name:?}, which is NOT NULL in table {table}; {}. If one of them is meant, set \
                     `columns = {{ {name} = \"..\" }}`",
                    has()
                ));
            }
            if !wanted.is_empty() {
                unfilled.push(name);
            }
        }
        if found.is_empty() {
            return Err(format!("the file has no column of table {table}; {}", has()));
        }

        // A file may have fewer columns than its table, or more. Both together suggest another name.
        let misnamed = unfilled.len().min(unused.len());
        let hint =
            format!("the file lacks {}, and {} is not loaded; set `columns`", listed(&unfilled), listed(&unused));
        Ok(Effect::new(Unit::Columns, found.len() as u64).of((found.len() + misnamed) as u64).or_else(hint))
    }
}

fn listed(names: &[&str]) -> String {
    let more = if names.len() > 20 { ", .." } else { "" };
    Vec::from_iter(names.iter().take(20).map(|name| shown(name))).join(", ") + more
}

/// What `rows` rows have in a column that the file lacks: its constant default, or NULL.
pub(super) fn absent(column: &Column, rows: usize) -> ArrayRef {
    let value = match &column.default {
        Some(ColumnDefault::Constant(value)) => value.clone(),
        _ => Value::Null,
    };
    Value::to_array(&vec![value; rows], column.column_type)
}

/// The bytes of the texts in [`absent`].
pub(super) fn absent_bytes(column: &Column, rows: u64) -> u64 {
    let length = match &column.default {
        Some(ColumnDefault::Constant(Value::String(text))) => text.len(),
        Some(ColumnDefault::Constant(Value::Binary(bytes))) => bytes.len(),
        _ => 0,
    };
    rows.saturating_mul(length as u64)
}
