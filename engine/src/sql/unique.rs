//! A `UNIQUE` constraint of CREATE TABLE or ALTER TABLE. It is a unique index, and nothing else.

use crate::types::{Alteration, MergeMode, Schema};

/// `[CONSTRAINT name] UNIQUE (columns)` as written.
#[derive(Clone, Debug)]
pub struct Unique {
    /// None: the index gets a name as in PostgreSQL.
    pub name: Option<String>,
    /// The columns in order.
    pub columns: Vec<String>,
}

impl Unique {
    /// The name of its index in `table`, unless it has none and another index has this one: `users_email_key`.
    pub fn index_name(&self, table: &str) -> String {
        self.name.clone().unwrap_or_else(|| format!("{table}_{}_key", self.columns.join("_")))
    }

    /// The change that adds it to `table`, which has this `schema`.
    pub(super) fn alteration(&self, table: &str, schema: &Schema) -> Alteration {
        let first = self.index_name(table);
        let (mut name, mut number) = (first.clone(), 0);
        while self.name.is_none() && schema.index(&name).is_some() {
            number += 1;
            name = format!("{first}{number}");
        }
        Alteration::AddUniqueIndex { name, columns: self.columns.clone() }
    }

    /// Whether a new table needs no index for it: it has no name, and a unique row key or an index has its columns.
    pub(super) fn is_implied_by(&self, schema: &Schema) -> bool {
        let key = schema.key().into_iter().map(|at| &schema.columns()[at].name);
        let has_columns = |index| schema.indexed_columns(index).map(|column| &column.name).eq(&self.columns);
        let is_key = key.eq(&self.columns) && schema.options().merge_mode != MergeMode::Append;
        self.name.is_none() && (is_key || schema.indexes().iter().any(has_columns))
    }
}
