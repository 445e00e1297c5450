//! Draws statements for a table of which only the definition is known. Pure.
//!
//! A write takes its keys and values from the table's own rows. So it fits any type, partition and data.

use engine::sql::{CreateTable, quote_name};
use engine::types::{ColumnType, MergeMode, widens};

use crate::draw::Draws;

/// The names of what a company creates.
pub(super) const INDEX: &str = "company_index";
pub(super) const VIEW: &str = "company_view";
const COLUMN: &str = "company_column";

/// A write selects at most so many rows or keys. They may all get one join key.
const WRITE_ROWS_MAX: u64 = 64;

#[derive(Clone, Debug)]
pub(super) struct Table {
    name: String,
    columns: Vec<Column>,
    /// The option `replicas`, if the table has it.
    replicas: Option<String>,
    pub mode: MergeMode,
}

#[derive(Clone, Debug)]
struct Column {
    /// Quoted.
    name: String,
    column_type: ColumnType,
    is_key: bool,
    is_nullable: bool,
}

impl Table {
    pub(crate) fn new(table: &CreateTable) -> Table {
        let option = |wanted: &str| table.options.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
        let is_its_mode = |mode: &MergeMode| option("merge_mode") == Some(&mode.to_string());
        let mode = [MergeMode::LastNonNull, MergeMode::Append].into_iter().find(is_its_mode);

        let columns = table.columns.iter().map(|column| {
            let is_key = table.primary_key.contains(&column.name) || table.time_index.as_ref() == Some(&column.name);
            let is_nullable = !is_key && column.nullable != Some(false);
            Column { name: quote_name(&column.name), column_type: column.column_type, is_key, is_nullable }
        });
        Table {
            name: table.name.clone(),
            columns: columns.collect(),
            replicas: option("replicas").cloned(),
            mode: mode.unwrap_or(MergeMode::LastRow),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn flush(&self) -> String {
        format!("ADMIN FLUSH TABLE {}", self.quoted())
    }

    pub(crate) fn compact(&self) -> String {
        format!("{}; ADMIN COMPACT TABLE {}", self.flush(), self.quoted())
    }

    /// Statements that leave older versions and files behind. The columns keep their names and their order. They may
    /// change only if the table `has_no_reader`.
    pub(crate) fn past(&self, has_no_reader: bool, draws: &Draws) -> Vec<String> {
        let mut past = Vec::from_iter(draws.chance("flushed", 0.5).then(|| self.flush()));
        past.push(self.write(&draws.split("first write")));
        if has_no_reader && draws.chance("altered", 0.5) {
            past.extend(self.alter(&draws.split("alteration")).unwrap_or_default());
        }
        if draws.chance("written again", 0.5) {
            past.push(self.write(&draws.split("second write")));
        }
        past.extend(draws.chance("flushed again", 0.3).then(|| self.flush()));
        past
    }

    /// A statement that inserts, replaces, changes or deletes some rows.
    pub(crate) fn write(&self, draws: &Draws) -> String {
        let table = self.quoted();
        let field = draws.pick("field", &self.fields()).copied();
        match (draws.range("write", 0..5), field) {
            _ if self.mode == MergeMode::Append => self.insert(draws),
            (0, _) => format!("DELETE FROM {table} WHERE {}", self.selection(draws)),
            (1, Some(field)) => {
                let value = self.extreme(field, draws);
                format!("UPDATE {table} SET {} = {value} WHERE {}", field.name, self.selection(draws))
            }
            _ => self.insert(draws),
        }
    }

    /// The statements that create an index, and wait for it.
    pub(crate) fn index(&self, draws: &Draws) -> [String; 2] {
        let mut columns = Vec::from_iter(&self.columns);
        draws.shuffle("order", &mut columns);
        if draws.chance("fields first", 0.8) {
            columns.sort_by_key(|column| column.is_key);
        }
        columns.truncate(draws.range("columns", 1..3) as usize);

        let table = self.quoted();
        let columns = list(columns.iter().map(|column| column.name.clone()));
        [format!("CREATE INDEX {INDEX} ON {table} ({columns})"), format!("WAIT FOR INDEX {INDEX} ON {table}")]
    }

    /// The statements that create a view, and wait for it.
    pub(crate) fn view(&self, draws: &Draws) -> [String; 2] {
        let table = self.quoted();
        let one = &self.column("one", draws).name;
        let other = self.column("other", draws);
        let aggregate = if widens(other.column_type, ColumnType::Int64) { "min" } else { "count" };
        let query = if draws.chance("grouped", 0.6) {
            let aggregates = format!("count(*) AS company_rows, {aggregate}({}) AS company_value", other.name);
            format!("SELECT {one}, {aggregates} FROM {table} GROUP BY {one}")
        } else {
            format!("SELECT * FROM {table} WHERE {one} IS NOT NULL")
        };

        let regions = format!("regions = {}", draws.range("regions", 1..3));
        let options = list(self.replicas.iter().map(|count| format!("replicas = {count}")).chain([regions]));
        [
            format!("CREATE MATERIALIZED VIEW {VIEW} WITH ({options}) AS {query}"),
            format!("WAIT FOR MATERIALIZED VIEW {VIEW}"),
        ]
    }

    /// Writes some rows again, or under new keys. Each field is kept, changed, set to NULL or left out.
    fn insert(&self, draws: &Draws) -> String {
        let table = self.quoted();
        let moved = self.columns.iter().rposition(|column| column.is_key && other_key(&table, column).is_some());
        let moved = if draws.chance("new keys", 0.25) { moved } else { None };

        let mut cells: Vec<(String, String)> = Vec::new();
        for (at, column) in self.columns.iter().enumerate() {
            let draws = draws.split(format_args!("cell {at}"));
            let value = match draws.range("value", 0..6) {
                _ if moved == Some(at) => other_key(&table, column),
                _ if column.is_key => Some(column.name.clone()),
                0 | 1 if column.is_nullable && !cells.is_empty() => None,
                2 if column.is_nullable => Some("NULL".to_string()),
                3 | 4 => Some(self.extreme(column, &draws)),
                _ => Some(column.name.clone()),
            };
            cells.extend(value.map(|value| (column.name.clone(), format!("{value} AS company_{at}"))));
        }

        // The order is total, so the statement means the same rows to the engine and to the reference.
        let first = self.column("order", draws);
        let rest = self.columns.iter().filter(|column| column.name != first.name).map(|column| column.name.clone());
        let order = list([format!("{} {}", first.name, direction(draws))].into_iter().chain(rest));
        let (names, values): (Vec<String>, Vec<String>) = cells.into_iter().unzip();
        let (names, values) = (list(names), list(values));
        format!("INSERT INTO {table} ({names}) SELECT {values} FROM {table} ORDER BY {order} LIMIT {}", size(draws))
    }

    /// Replaces, widens or renames a field, or adds and drops another one. None: the table has no such field.
    fn alter(&self, draws: &Draws) -> Option<Vec<String>> {
        let table = self.quoted();
        let alter = |change: String| format!("ALTER TABLE {table} {change}");
        let nullable = Vec::from_iter(self.columns.iter().filter(|column| column.is_nullable));
        let Column { name, column_type, .. } = draws.pick("field", &nullable)?;
        let is_integer = widens(*column_type, ColumnType::Int64);
        let default = if is_integer && draws.chance("default", 0.5) { " DEFAULT 1" } else { "" };
        let add = alter(format!("ADD COLUMN {COLUMN} {column_type}{default} AFTER {name}"));
        let rename_back = alter(format!("RENAME COLUMN {COLUMN} TO {name}"));

        Some(match draws.range("change", 0..5) {
            0 if is_integer && *column_type != ColumnType::Int64 => {
                vec![alter(format!("ALTER COLUMN {name} TYPE BIGINT"))]
            }
            1 => vec![alter(format!("RENAME COLUMN {name} TO {COLUMN}")), self.flush(), rename_back],
            2.. if self.mode != MergeMode::Append && draws.chance("replaced", 0.7) => {
                // The selected rows never had the new column.
                let others = format!("{name} IS NOT NULL AND NOT ({})", self.selection(draws));
                let copy = format!("UPDATE {table} SET {COLUMN} = {name} WHERE {others}");
                vec![add, copy, alter(format!("DROP COLUMN {name}")), rename_back]
            }
            _ => vec![add, self.insert(draws), self.flush(), alter(format!("DROP COLUMN {COLUMN}"))],
        })
    }

    /// A condition that the rows with the least or the greatest values of a key column meet.
    fn selection(&self, draws: &Draws) -> String {
        let column = &self.columns.iter().rfind(|column| column.is_key).unwrap_or(&self.columns[0]).name;
        let (table, direction) = (self.quoted(), direction(draws));
        let values = format!("SELECT {column} FROM {table} WHERE {column} IS NOT NULL");
        format!("{column} IN ({values} ORDER BY {column} {direction} LIMIT {})", size(draws))
    }

    /// The least or the greatest value that the column has.
    fn extreme(&self, column: &Column, draws: &Draws) -> String {
        let aggregate = if draws.chance("least", 0.5) { "min" } else { "max" };
        format!("(SELECT {aggregate}({}) FROM {})", column.name, self.quoted())
    }

    fn column(&self, name: &str, draws: &Draws) -> &Column {
        draws.pick(name, &self.columns).expect("a table without a column gets no company")
    }

    fn fields(&self) -> Vec<&Column> {
        self.columns.iter().filter(|column| !column.is_key).collect()
    }

    fn quoted(&self) -> String {
        quote_name(&self.name)
    }
}

/// A new value of the key column, if its type allows one. A number lies beyond the others, and a string between them.
fn other_key(table: &str, Column { name, column_type, .. }: &Column) -> Option<String> {
    match column_type {
        ColumnType::Int32 | ColumnType::Int64 => Some(format!("{name} + (SELECT max({name}) FROM {table}) + 1")),
        ColumnType::String => Some(format!("{name} || '+'")),
        _ => None,
    }
}

fn direction(draws: &Draws) -> &'static str {
    if draws.chance("ascending", 0.5) { "ASC" } else { "DESC" }
}

fn size(draws: &Draws) -> u64 {
    draws.size("rows", 1..WRITE_ROWS_MAX + 1)
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}
