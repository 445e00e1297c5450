//! An error about the catalog is true at some moment of its statement, even if the step accepts that error.
//!
//! | error | is wrong if, during the whole statement |
//! |---|---|
//! | `unknown_table` of a read or a write | each table that it names existed |
//! | `view_not_ready` of a read | each view that it names was ready, and so were the views below |
//! | `duplicate_table`, `duplicate_index` of a CREATE | nothing had the new name |
//!
//! A cache that remembers an earlier table of the same name causes such errors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::meta::MetaState;
use engine::meta::view::ViewState;
use engine::sql::Statement;
use engine::types::TableId;

use crate::statement::Facts;

#[derive(Default)]
pub(super) struct Refusals {
    existing: Names,
    ready: Names,
    /// Also the names of indexes, and of tables that are being created or dropped.
    taken: Names,
    /// Meta has lost entries, and does not know the regions' tables yet.
    pub is_rewound: bool,
}

/// A set of names, with the time at which each one last joined or left it.
#[derive(Default)]
struct Names {
    members: BTreeSet<String>,
    changed: BTreeMap<String, Duration>,
}

impl Refusals {
    /// Meta has applied an entry.
    pub(super) fn follow(&mut self, at: Duration, meta: &MetaState) {
        let is_relation = |table: &TableDef| !table.is_hidden() && table.schema.sink().is_none();
        let visible = || meta.tables().filter(|table| is_relation(table) && !meta.is_successor(table.id));
        let names = |table: &TableDef| table.name.clone();
        self.existing.set(at, visible().map(names));

        // A view has a higher id than its feeders, unless one of those was replaced. It then never counts as ready.
        let mut busy: BTreeSet<TableId> = meta.procedures().map(|one| one.subject.id()).collect();
        let stopped = meta.views().filter(|(_, view)| view.state != ViewState::Ready || view.is_paused);
        busy.extend(stopped.map(|(table, _)| table.id));
        let mut ready: BTreeSet<TableId> = BTreeSet::new();
        for table in BTreeMap::from_iter(meta.tables().map(|table| (table.id, table))).into_values() {
            let mut legs = table.view.iter().flat_map(|view| &view.legs);
            if !busy.contains(&table.id) && legs.all(|leg| ready.contains(&leg.feeder)) {
                ready.insert(table.id);
            }
        }
        self.ready.set(at, visible().filter(|table| ready.contains(&table.id)).map(names));

        let indexes = meta.tables().flat_map(|table| table.schema.indexes()).map(|index| index.name.clone());
        let subjects = meta.procedures().map(|one| one.subject.name().to_string());
        self.taken.set(at, meta.tables().map(names).chain(indexes).chain(subjects));
        self.is_rewound = false;
    }

    /// Meta has lost entries. Nothing is known until it applies the next one.
    pub(super) fn rewind(&mut self, at: Duration) {
        self.existing.set(at, []);
        self.ready.set(at, []);
        self.is_rewound = true;
    }

    /// Why `code` is wrong for a statement that may see the catalog from `since` on. None: it may be right.
    pub(super) fn refute(&self, statement: &Statement, code: Invalid, since: Duration) -> Option<String> {
        use Statement::{Change, CreateIndex, CreateTable, CreateView, Insert, Query};

        let Facts { reads: mut used, writes, creates, .. } = Facts::of(statement);
        used.extend(writes);
        let are_all = |names: &Names| !used.is_empty() && used.iter().all(|name| names.has(name, since) == Some(true));
        match (code, statement) {
            (Invalid::UnknownTable, Query(_) | Insert(_) | Change(_)) if are_all(&self.existing) => {
                Some(format!("these existed all the time: {}", used.join(", ")))
            }
            (Invalid::ViewNotReady, Query(_)) if are_all(&self.ready) => {
                Some(format!("these were ready all the time: {}", used.join(", ")))
            }
            (
                Invalid::DuplicateTable | Invalid::DuplicateIndex,
                CreateTable(_) | CreateView(_) | CreateIndex { .. },
            ) => {
                let name = creates.filter(|name| !self.is_rewound && self.taken.has(name, since) == Some(false))?;
                Some(format!("nothing had the name {name} in that time"))
            }
            _ => None,
        }
    }
}

impl Names {
    fn set(&mut self, at: Duration, members: impl IntoIterator<Item = String>) {
        let members = BTreeSet::from_iter(members);
        self.changed.extend(members.symmetric_difference(&self.members).map(|name| (name.clone(), at)));
        self.members = members;
    }

    /// None: that has changed at or after `since`.
    fn has(&self, name: &str, since: Duration) -> Option<bool> {
        (self.changed.get(name) < Some(&since)).then(|| self.members.contains(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_wrong_only_if_it_was_never_true_during_its_statement() {
        let at = Duration::from_secs;
        let mut refusals = Refusals::default();
        for names in [&mut refusals.existing, &mut refusals.ready, &mut refusals.taken] {
            names.set(at(1), ["t".to_string(), "old".to_string()]);
            names.set(at(3), ["t".to_string(), "new".to_string()]);
        }
        for (sql, code, began, is_wrong) in [
            ("INSERT INTO t SELECT * FROM new", Invalid::UnknownTable, 4, true),
            ("INSERT INTO t SELECT * FROM new", Invalid::UnknownTable, 2, false),
            ("DELETE FROM old", Invalid::UnknownTable, 2, false),
            ("SELECT * FROM new", Invalid::ViewNotReady, 4, true),
            ("SELECT * FROM new", Invalid::ViewNotReady, 3, false),
            ("CREATE TABLE old (k INT PRIMARY KEY)", Invalid::DuplicateTable, 4, true),
            ("CREATE TABLE old (k INT PRIMARY KEY)", Invalid::DuplicateTable, 2, false),
            ("CREATE INDEX i ON t (k)", Invalid::DuplicateIndex, 0, true),
        ] {
            let refuted = refusals.refute(&engine::sql::parse(sql).unwrap(), code, at(began));
            assert_eq!(refuted.is_some(), is_wrong, "{sql} at {began}");
        }
    }
}
