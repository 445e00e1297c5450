//! CREATE, ALTER and DROP TABLE.

use super::activities::recipe;
use super::catalog::{Column, Merge, Relation, Role};
use super::drills::Cluster;
use super::script::RACED;
use super::topics;
use super::values::{Family, TYPES, Term, Type};
use super::walk::Walk;
use super::with;
use crate::scenario::Statement;

/// A run has at most about this many raft groups beside meta. Their heartbeats are the cost of virtual time.
pub(super) const GROUPS_MAX: u64 = 6;

const TABLE_OPTIONS: &[(&str, &[&str])] = &[
    ("ttl", &["'1s'", "'3s'", "'3s'", "'10s'", "'1h'", "'30d'"]),
    ("compaction_window", &["'1s'", "'1h'", "'30d'"]),
    ("compaction_active_runs", &["1", "2", "8"]),
    ("compaction_inactive_runs", &["1", "2", "8"]),
    ("memtable_rows", &["1", "4", "10", "1000"]),
    ("memtable_bytes", &["1024", "4096"]),
    ("flush_interval", &["'100ms'", "'2s'"]),
];

impl Walk {
    pub(super) fn regions(&self, is_view: bool) -> u64 {
        // The regions of a view get each batch at different times, so a fault leaves them at different positions.
        let (alone, many) = match (self.focus.is_on(&topics::VIEW_FILL), is_view) {
            (true, true) => (3, 5),
            (true, false) => (24, 2),
            // Only a drill that spreads its regions over nodes needs several.
            (false, _) if self.is_drill && (self.nodes == 1 || !self.is_single) => (30, 1),
            (false, _) => (12, 2),
        };
        // A request can be held only between two nodes.
        let least = 1 + u64::from(self.goal.is_some_and(|goal| recipe(goal.activity).cluster == Cluster::Spread));
        let room = if self.is_single { 2 * GROUPS_MAX } else { GROUPS_MAX }.saturating_sub(self.catalog.groups());
        self.dice.weighted(&[(1_u64, alone), (2, 6), (3, many), (4, 1)]).min(room).max(least)
    }

    pub(super) fn replicas(&self) -> u64 {
        // A region must survive the loss of one replica's data.
        let least = if self.faults.destroy_data() { 3 } else { 1 };
        let usual = if self.is_single { 1 } else { self.usual_replicas };
        if self.is_large() || self.dice.percent(80) { usual } else { self.dice.range(least, self.nodes) }
    }

    /// `PARTITION ON COLUMNS` with ranges of row numbers.
    pub(super) fn ranges(&self, column: &str, regions: u64) -> String {
        let bound = |at: u64| self.data.first + (at * self.data.rows.max(regions) / regions) as i64;
        let range = |at: u64| {
            let from = (at > 0).then(|| format!("{column} >= {}", bound(at)));
            let to = (at + 1 < regions).then(|| format!("{column} < {}", bound(at + 1)));
            from.into_iter().chain(to).collect::<Vec<_>>().join(" AND ")
        };
        format!(" PARTITION ON COLUMNS ({column}) ({})", (0..regions).map(range).collect::<Vec<_>>().join(", "))
    }

    fn any_type(&self) -> &'static Type {
        self.dice.weighted(&TYPES.iter().map(|of| (of, of.weight)).collect::<Vec<_>>())
    }

    /// A column with a name that no other table has, so that a late write cannot put its values into another kind of column.
    fn column(&mut self, role: Role, of: &'static Type) -> Column {
        let (id, has_extremes) = (self.fresh_number(), self.dice.percent(self.data.extreme_percent));
        let prefix = match role {
            Role::Key => "h",
            Role::TimeIndex => "ts",
            Role::Field => "f",
        };
        let is_wide = match role {
            Role::Key => false,
            Role::TimeIndex => self.data.has_expiry,
            Role::Field => self.dice.percent(self.data.wide_percent),
        };
        let sql = format!("{prefix}{id}");
        let term = Term { sql, of, has_extremes, is_wide, is_small: !has_extremes, is_row_number: false };
        let is_nullable = role == Role::Field && self.dice.percent(85);
        let default = (role == Role::Field && self.dice.percent(25)).then(|| self.literal(&term));
        self.note("type", of.sql);
        Column { id, term, role, is_nullable, default }
    }

    fn columns(&mut self) -> Vec<Column> {
        let numbers = if self.data.first < 0 { "SMALLINT" } else { "INT UNSIGNED" };
        let of = Type::named(self.dice.pick(&["INT", "INT", "BIGINT", numbers]));
        let term = Term { is_row_number: true, ..Term::computed("k".to_string(), of.sql, true) };
        let mut columns = vec![Column { id: 0, term, role: Role::Key, is_nullable: false, default: None }];
        if self.dice.percent(35) {
            let of = self.any_type();
            let column = self.column(Role::Key, of);
            columns.insert(usize::from(self.dice.percent(30)), column);
        }
        if self.data.has_expiry || self.dice.percent(25) {
            let of = self.dice.any(TYPES.iter().filter(|of| of.family == Family::Time)).expect("there are time types");
            columns.push(self.column(Role::TimeIndex, of));
        }
        for _ in 0..self.dice.weighted(&[(0, 1), (1, 10), (2, 14), (3, 6), (5, 1)]) {
            let of = self.any_type();
            columns.push(self.column(Role::Field, of));
        }
        columns
    }

    pub(super) fn create_table(&mut self) -> bool {
        let tables = self.catalog.relations.iter().filter(|table| table.is_writable()).count();
        if tables >= 2 || (tables > 0 && self.catalog.groups() >= GROUPS_MAX) {
            return false;
        }
        let (name, columns) = (self.name("t"), self.columns());
        self.create(name, columns);
        if tables > 0 {
            self.first_rows();
        }
        true
    }

    fn create(&mut self, name: String, columns: Vec<Column>) {
        // A table that appends can have no index.
        let appends = if self.focus.is_on(&topics::INDEX_FILL) { 0 } else { 2 };
        let merge = self.dice.weighted(&[(Merge::LastRow, 5), (Merge::LastNonNull, 3), (Merge::Append, appends)]);
        let (regions, replicas) = (self.regions(false), self.replicas());
        let mut table = Relation { name, columns, regions, replicas, merge, ..Relation::default() };
        table.is_keyless = !table.has_time_index() && self.dice.percent(20);
        let mut parts: Vec<String> = table.columns.iter().map(Column::definition).collect();
        if self.dice.percent(20) {
            parts = self.dice.shuffled(parts);
        }
        for (role, keyword) in [(Role::Key, "PRIMARY KEY"), (Role::TimeIndex, "TIME INDEX")] {
            let names: Vec<&str> =
                table.columns.iter().filter(|column| column.role == role).map(Column::name).collect();
            parts.extend((!names.is_empty() && !table.is_keyless).then(|| format!("{keyword} ({})", names.join(", "))));
        }
        let mut options = vec![format!("replicas = {replicas}"), format!("merge_mode = {}", merge.name())];
        let mut partition = String::new();
        if regions > 1 && !table.is_keyless && self.dice.percent(50) {
            partition = self.ranges(table.number(), regions);
            self.note("mode", "ranges");
        } else {
            options.push(format!("regions = {regions}"));
            table.is_hashed = true;
        }
        for (option, values) in TABLE_OPTIONS {
            let (percent, values) = match *option {
                "ttl" if self.data.has_expiry => (100, &values[..3]),
                "ttl" => (40, *values),
                _ => (10, *values),
            };
            if self.dice.percent(percent) && (*option != "ttl" || table.has_time_index()) {
                options.push(format!("{option} = {}", self.dice.pick(values)));
                self.note("table option", option);
            }
        }
        self.note("mode", merge.name());
        if table.is_keyless {
            self.note("mode", "no key");
        }
        let guard = self.dice.pick(&["", "", "IF NOT EXISTS "]);
        let sql = format!("CREATE TABLE {guard}{} ({}){partition}{}", table.name, parts.join(", "), with(&options));
        self.aim(&topics::CREATE, &table.name);
        self.faults.created(&table);
        self.catalog.put(table);
        self.define(Statement::new(sql));
    }

    /// Drops a table and creates another, often under the same name.
    pub(super) fn drop_table(&mut self) -> bool {
        let Some(table) = self.relation(Relation::is_alterable) else { return false };
        self.replace_table(table);
        true
    }

    pub(super) fn replace_table(&mut self, table: Relation) {
        let cascade = if self.catalog.readers(&table.name).is_empty() && !self.is_racing { "" } else { " CASCADE" };
        self.aim(&topics::DROP, &table.name);
        self.catalog.remove(&table.name);
        self.define(Statement::new(format!("DROP TABLE {}{cascade}", table.name)));
        let name = if self.dice.percent(70) { table.name.clone() } else { self.name("t") };
        self.has_reused_a_name |= name == table.name;
        let columns = if self.dice.percent(50) { table.columns } else { self.columns() };
        self.create(name, columns);
        self.first_rows();
    }

    pub(super) fn alter(&mut self) -> bool {
        if self.is_loose && self.dice.percent(50) && self.split_loosely() {
            return true;
        }
        let Some(mut table) = self.relation(Relation::is_alterable) else { return false };
        let mut changes = Vec::new();
        let wanted = self.dice.pick(&[1, 1, 1, 2]);
        for _ in 0..8 {
            if changes.len() < wanted {
                changes.extend(self.alteration(&mut table));
            }
        }
        if changes.is_empty() {
            return false;
        }
        table.last_load = None;
        self.send_alter(&table, &changes.join(", "));
        // The rows of a column that has just gone are still stored.
        let table = self.catalog.get(&table.name).filter(|table| !table.dropped.is_empty()).cloned();
        if let Some(mut table) = table.filter(|_| self.dice.percent(50)) {
            let neighbour = table.number().to_string();
            let change = self.add_column(&mut table, &neighbour);
            self.send_alter(&table, &change);
        }
        true
    }

    /// `table` has the changes already.
    fn send_alter(&mut self, table: &Relation, changes: &str) {
        self.aim(&topics::ALTER, &table.name);
        self.catalog.put(table.clone());
        self.define(Statement::new(format!("ALTER TABLE {} {changes}", table.name)));
    }

    /// Applies one change to `table` and returns its text. `None`: the engine would refuse the change that was drawn.
    fn alteration(&mut self, table: &mut Relation) -> Option<String> {
        let kinds = [
            ("add", 4),
            ("drop", 3),
            ("rename", 2),
            ("widen", 4),
            ("default", 2),
            ("set", 2),
            ("unset", 1),
            ("append", 4),
        ];
        let kind = self.dice.weighted(&kinds);
        let at = self.dice.range(0, table.columns.len() as u64 - 1) as usize;
        let column = table.columns[at].clone();
        let (name, is_field) = (column.name(), column.role == Role::Field);
        let is_read = self.catalog.is_read(&table.name, &column);
        let is_free = is_field && !is_read && !self.catalog.is_indexed(&table.name, &column);
        let (option, values) = self.dice.pick(TABLE_OPTIONS);
        let change = match kind {
            "add" if table.columns.len() < 8 => self.add_column(table, name),
            "drop" if is_free => {
                table.dropped.push(table.columns.remove(at));
                format!("DROP COLUMN {}{name}", self.dice.pick(&["", "IF EXISTS "]))
            }
            "rename" if !is_read => {
                table.dropped.extend(is_field.then(|| column.clone()));
                table.columns[at].term.sql = self.name("r");
                format!("RENAME COLUMN {name} TO {}", table.columns[at].name())
            }
            "widen" if is_free => {
                let wider = Type::named(self.dice.any(column.term.of.wider.iter().copied())?);
                table.columns[at].term.of = wider;
                format!("ALTER COLUMN {name} TYPE {}", wider.sql)
            }
            "default" if is_field => {
                let default = self.dice.percent(70).then(|| self.literal(&column.term));
                table.columns[at].default = default.clone();
                format!(
                    "ALTER COLUMN {name} {}",
                    default.map_or("DROP DEFAULT".to_string(), |to| format!("SET DEFAULT {to}"))
                )
            }
            "set" if option != "ttl" || table.has_time_index() => {
                format!("SET ({option} = {})", self.dice.pick(values))
            }
            "unset" => format!("UNSET ({option})"),
            "append" if table.merge == Merge::LastRow && !self.has_dependants(&table.name) => {
                table.merge = Merge::Append;
                "SET (merge_mode = append)".to_string()
            }
            _ => return None,
        };
        self.note("alter", kind);
        Some(change)
    }

    fn has_dependants(&self, table: &str) -> bool {
        !self.catalog.readers(table).is_empty() || !self.catalog.indexes(table).is_empty()
    }

    /// A new column, or one with the name of a dropped one, whose old values must not come back.
    fn add_column(&mut self, table: &mut Relation, neighbour: &str) -> String {
        let mut column = match table.dropped.pop() {
            Some(dropped) => Column { id: self.fresh_number(), ..dropped },
            None => {
                let of = self.any_type();
                self.column(Role::Field, of)
            }
        };
        column.default = (!column.is_nullable || self.dice.percent(50)).then(|| self.literal(&column.term));
        let place = self.dice.pick(&["", "", " FIRST", " AFTER @"]).replace('@', neighbour);
        let change = format!("ADD COLUMN {}{}{place}", self.dice.pick(&["", "IF NOT EXISTS "]), column.definition());
        table.columns.push(column);
        change
    }

    /// A statement that the engine must refuse, and that must change nothing.
    pub(super) fn refused(&mut self) -> bool {
        let Some(table) = self.relation(Relation::is_writable) else { return false };
        let (name, number) = (&table.name, table.number());
        let has_reader = self.catalog.readers(name).iter().any(|view| !view.is_fragile);
        let (sql, error) = match self.dice.range(0, 3) {
            0 if has_reader => (format!("DROP TABLE {name}"), "has_dependants"),
            1 if !table.is_keyless => (format!("ALTER TABLE {name} DROP COLUMN {number}"), "key_change"),
            2 => (format!("DROP INDEX missing ON {name}"), "unknown_index"),
            _ => (format!("CREATE TABLE {name} (k INT PRIMARY KEY)"), "duplicate_table"),
        };
        self.push(Statement::refused(&sql, error));
        true
    }

    /// Creates a view or an index while its table or column is dropped. Either may win, and neither may leave a trace.
    pub(super) fn race_definitions(&mut self) -> bool {
        let table = self.relation(|table| table.is_alterable() && table.merge != Merge::Append);
        let Some(mut table) = table.filter(|_| !self.settings.forget_results()) else { return false };
        let name = table.name.clone();
        let is_free = |field: &&Column| !self.catalog.is_read(&name, field) && !self.catalog.is_indexed(&name, field);
        let Some(field) = self.dice.any(table.fields().filter(is_free)).cloned() else { return false };
        let (loser, start, column) = (self.name("y"), self.name("s"), field.name());
        let (create, object) = match self.dice.percent(60) {
            true => {
                self.faults.has_had_a_view = true;
                let options = format!("WITH (replicas = {})", self.replicas());
                let view = format!("MATERIALIZED VIEW {loser} {options} AS SELECT {column} AS c1 FROM {name}");
                (view, format!("MATERIALIZED VIEW IF EXISTS {loser}"))
            }
            false => (format!("INDEX {loser} ON {name} ({column})"), format!("INDEX IF EXISTS {loser} ON {name}")),
        };
        self.join_all();
        self.push(Statement { start: Some(start), ..Statement::new(format!("CREATE {create}")) }.or(RACED));
        self.sleep(self.dice.spread(1, 30));
        self.is_racing = true;
        if self.dice.percent(50) {
            self.replace_table(table);
        } else {
            let drop = format!("ALTER TABLE {name} DROP COLUMN IF EXISTS {column}");
            self.define(Statement::new(drop.clone()).or(&["has_dependants"]));
            self.join_all();
            // If both succeeded, the fill would never end.
            let wait = format!("WAIT FOR {}", object.replace("IF EXISTS ", ""));
            let wait = Statement::new(wait).or(&["unknown_table", "unknown_index"]);
            self.push(wait.or_if(self.settings.fail_views(), &["view_failed"]));
            self.define(Statement::new(format!("DROP {object}")));
            self.define(Statement::new(drop));
            table.columns.retain(|other| other.id != field.id);
            table.last_load = None;
            self.catalog.put(table);
        }
        self.is_racing = false;
        self.join_all();
        // The creation may have come last, and found the new table of the same name.
        if self.catalog.get(&name).is_some() || object.starts_with("MATERIALIZED") {
            self.define(Statement::new(format!("DROP {object}")));
        }
        true
    }
}
