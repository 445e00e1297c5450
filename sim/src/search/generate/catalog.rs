//! What the walk knows about the tables, views and indexes that exist at its current step.

use std::collections::{BTreeMap, BTreeSet};

use super::values::Term;
use crate::scenario::Load;

/// The literals of one row, by column id.
pub(super) type Row = BTreeMap<u64, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Key,
    TimeIndex,
    Field,
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub id: u64,
    /// Its `sql` is the column's name.
    pub term: Term,
    pub role: Role,
    pub is_nullable: bool,
    pub default: Option<String>,
}

impl Column {
    pub(super) fn name(&self) -> &str {
        &self.term.sql
    }

    /// As CREATE TABLE and ADD COLUMN spell it.
    pub(super) fn definition(&self) -> String {
        let not_null = if self.role == Role::Field && !self.is_nullable { " NOT NULL" } else { "" };
        let default = self.default.as_ref().map_or(String::new(), |default| format!(" DEFAULT {default}"));
        format!("{} {}{not_null}{default}", self.name(), self.term.of.sql)
    }

    pub(super) fn can_be_omitted(&self) -> bool {
        self.role == Role::Field && (self.is_nullable || self.default.is_some())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Merge {
    #[default]
    LastRow,
    LastNonNull,
    Append,
}

impl Merge {
    pub(super) fn name(self) -> &'static str {
        match self {
            Merge::LastRow => "last_row",
            Merge::LastNonNull => "last_non_null",
            Merge::Append => "append",
        }
    }
}

/// A table or a view.
#[derive(Clone, Debug, Default)]
pub(super) struct Relation {
    pub name: String,
    pub columns: Vec<Column>,
    pub regions: u64,
    pub replicas: u64,
    pub merge: Merge,
    /// The table was created without its PRIMARY KEY, so it may have several rows of one number.
    pub is_keyless: bool,
    /// It is a table that hashes its rows, and no source.
    pub is_hashed: bool,
    /// For a view: the names of the tables and views that it reads. Empty for a table.
    pub feeders: BTreeSet<String>,
    /// For a view: its query.
    pub query: String,
    /// For a view: it may fail, or may not have been created because its feeder failed.
    pub is_fragile: bool,
    /// A rule or a workload uses the table at an unknown time, so the steps neither alter nor drop it.
    pub is_frozen: bool,
    /// A workload owns the rows, so the steps write none.
    pub has_workload: bool,
    /// The row that was last inserted under each row number. It is a source of near duplicates, not a prediction.
    pub rows: BTreeMap<i64, Row>,
    /// Columns that were dropped or renamed, and may come back under their names.
    pub dropped: Vec<Column>,
    /// The last `load` step, as long as it fits the columns.
    pub last_load: Option<Load>,
}

impl Relation {
    pub(super) fn is_view(&self) -> bool {
        !self.feeders.is_empty()
    }

    pub(super) fn is_writable(&self) -> bool {
        !self.is_view() && !self.has_workload
    }

    pub(super) fn is_alterable(&self) -> bool {
        !self.is_view() && !self.is_frozen
    }

    pub(super) fn terms(&self) -> Vec<Term> {
        self.columns.iter().map(|column| column.term.clone()).collect()
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.role == Role::Field)
    }

    /// The name of the key column that holds the row numbers. Every table has one.
    pub(super) fn number(&self) -> &str {
        self.columns.iter().find(|column| column.term.is_row_number).unwrap_or(&self.columns[0]).name()
    }

    pub(super) fn has_time_index(&self) -> bool {
        self.columns.iter().any(|column| column.role == Role::TimeIndex)
    }
}

/// The fill of a view or an index. It stays in the catalog when it is ready.
#[derive(Clone, Debug, Default)]
pub(super) struct Job {
    /// The name of the view or the index.
    pub name: String,
    /// For an index: its table or view, and the ids of its columns.
    pub index: Option<(String, Vec<u64>)>,
    pub is_paused: bool,
    pub is_limited: bool,
    /// A step has waited for it.
    pub is_ready: bool,
    /// The number of steps before it started.
    pub since: usize,
}

impl Job {
    /// `MATERIALIZED VIEW v1` or `INDEX x1 ON t1`.
    pub(super) fn object(&self) -> String {
        match &self.index {
            Some((table, _)) => format!("INDEX {} ON {table}", self.name),
            None => format!("MATERIALIZED VIEW {}", self.name),
        }
    }

    /// The table or view whose regions store what it fills.
    pub(super) fn relation(&self) -> &str {
        self.index.as_ref().map_or(&self.name, |(table, _)| table)
    }
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub relations: Vec<Relation>,
    pub jobs: Vec<Job>,
}

impl Catalog {
    pub(super) fn get(&self, name: &str) -> Option<&Relation> {
        self.relations.iter().find(|relation| relation.name == name)
    }

    /// Adds the relation, or replaces the one of its name.
    pub(super) fn put(&mut self, relation: Relation) {
        match self.relations.iter().position(|known| known.name == relation.name) {
            Some(at) => self.relations[at] = relation,
            None => self.relations.push(relation),
        }
    }

    /// Adds the job, or replaces the one of its name.
    pub(super) fn put_job(&mut self, job: Job) {
        match self.jobs.iter().position(|known| known.name == job.name) {
            Some(at) => self.jobs[at] = job,
            None => self.jobs.push(job),
        }
    }

    /// Removes a table, a view or an index, with all that depends on it.
    pub(super) fn remove(&mut self, name: &str) {
        for reader in self.readers(name) {
            self.remove(&reader.name);
        }
        self.relations.retain(|relation| relation.name != name);
        self.jobs.retain(|job| job.name != name && job.relation() != name);
    }

    /// The views that read the relation directly.
    pub(super) fn readers(&self, name: &str) -> Vec<Relation> {
        self.relations.iter().filter(|view| view.feeders.contains(name)).cloned().collect()
    }

    /// The column ids of each index of the table.
    pub(super) fn indexes(&self, table: &str) -> Vec<Vec<u64>> {
        let indexes = self.jobs.iter().filter_map(|job| job.index.clone());
        indexes.filter(|(of, _)| of == table).map(|(_, columns)| columns).collect()
    }

    /// Whether a view may use the column, so that it cannot be dropped, renamed or retyped.
    pub(super) fn is_read(&self, table: &str, column: &Column) -> bool {
        let uses = |view: &Relation| {
            let mut words = view.query.split(|letter: char| !letter.is_ascii_alphanumeric());
            column.role != Role::Field || view.query.contains("SELECT *") || words.any(|word| word == column.name())
        };
        self.readers(table).iter().any(uses)
    }

    pub(super) fn is_indexed(&self, table: &str, column: &Column) -> bool {
        self.indexes(table).iter().any(|columns| columns.contains(&column.id))
    }

    /// The number of raft groups beside meta.
    pub(super) fn groups(&self) -> u64 {
        self.relations.iter().map(|relation| relation.regions).sum()
    }
}
