//! Writes, and the shaped histories that they make: near duplicates, hot keys, runs of tombstones, changes that cancel.

use super::actions::Deed;
use super::catalog::{Column, Merge, Relation, Role, Row};
use super::queries::names;
use super::script::{FORGOTTEN, RACED};
use super::topics;
use super::values::Family;
use super::walk::Walk;
use crate::scenario::build::{self, named};
use crate::scenario::data::Dialect;
use crate::scenario::fault::MessageEffect;
use crate::scenario::{Action, Load, Statement, Unknown};

impl Walk {
    fn writable(&self) -> Option<Relation> {
        self.relation(Relation::is_writable)
    }

    /// A table whose rows UPDATE and DELETE can change.
    fn changeable(&self) -> Option<Relation> {
        self.relation(|table| table.is_writable() && table.merge != Merge::Append)
    }

    fn cell(&self, column: &Column) -> String {
        let is_null = column.is_nullable && self.dice.percent(self.data.null_percent);
        if is_null { "NULL".to_string() } else { self.literal(&column.term) }
    }

    /// A row with new fields. It usually has the row key that its number had before.
    fn row(&self, table: &Relation, number: i64) -> Row {
        let before = table.rows.get(&number).filter(|_| self.dice.percent(85));
        let cell = |column: &Column| match before.and_then(|row| row.get(&column.id)) {
            _ if column.term.is_row_number => number.to_string(),
            Some(cell) if column.role != Role::Field => cell.clone(),
            _ => self.cell(column),
        };
        table.columns.iter().map(|column| (column.id, cell(column))).collect()
    }

    /// The row that was last inserted under `number`, with at most one field changed.
    fn near_duplicate(&self, table: &Relation, number: i64) -> Row {
        let mut row = self.row(table, number);
        row.extend(table.rows.get(&number).cloned().unwrap_or_default());
        if let Some(field) = self.dice.any(table.fields()) {
            // A second draw makes a change likely, and still allows none.
            let (first, second) = (self.cell(field), self.cell(field));
            let cell = if row.get(&field.id) == Some(&first) { second } else { first };
            row.insert(field.id, cell);
        }
        row
    }

    /// The INSERT of `rows`. It may omit columns, and name them in any order.
    fn insert_sql(&self, table: &Relation, rows: &[(i64, Row)]) -> String {
        let omits = self.dice.percent(15);
        let given = table.columns.iter().filter(|column| !(omits && column.can_be_omitted() && self.dice.percent(50)));
        let mut given: Vec<&Column> = given.collect();
        if self.dice.percent(15) {
            given = self.dice.shuffled(given);
        }
        let values = |(_, row): &(i64, Row)| {
            format!("({})", given.iter().map(|column| row[&column.id].as_str()).collect::<Vec<_>>().join(", "))
        };
        let columns = given.iter().map(|column| column.name()).collect::<Vec<_>>().join(", ");
        format!(
            "INSERT INTO {} ({columns}) VALUES {}",
            table.name,
            rows.iter().map(values).collect::<Vec<_>>().join(", ")
        )
    }

    fn insert(&mut self, table: &mut Relation, rows: Vec<(i64, Row)>) {
        let sql = self.insert_sql(table, &rows);
        table.rows.extend(rows);
        self.catalog.put(table.clone());
        self.send_write(&table.name, Statement::new(sql));
    }

    fn rows(&self, table: &Relation, numbers: impl IntoIterator<Item = i64>) -> Vec<(i64, Row)> {
        numbers.into_iter().map(|number| (number, self.row(table, number))).collect()
    }

    /// The first and the last number of a run of rows. Many runs touch an end of the table.
    fn run_of_rows(&self) -> (i64, i64) {
        let (one, other) = (self.row_number(), self.row_number());
        match self.dice.range(0, 3) {
            0 => (self.data.first, one.max(other)),
            1 => (one.min(other), self.data.first + self.data.rows as i64 - 1),
            _ => (one.min(other), one.max(other)),
        }
    }

    /// Fills the newest table, so that every run has rows.
    pub(super) fn first_rows(&mut self) {
        let Some(mut table) = self.catalog.relations.iter().rfind(|table| table.is_writable()).cloned() else { return };
        let density = self.dice.pick(&[100, 100, 60]);
        let numbers = (0..self.data.rows as i64).filter(|at| *at == 0 || self.dice.percent(density));
        let mut rows = self.rows(&table, numbers.map(|at| self.data.first + at).collect::<Vec<_>>());
        // The merge modes differ only where a key has several rows.
        if table.merge != Merge::LastRow && self.dice.percent(75) {
            table.rows.extend(rows.clone());
            let again = rows.iter().take(12).flat_map(|(number, _)| vec![*number; self.dice.range(0, 3) as usize]);
            rows.extend(self.rows(&table, Vec::from_iter(again)));
        }
        let statement = Statement::new(self.insert_sql(&table, &rows)).or_if(self.settings.forget_writes(), FORGOTTEN);
        table.rows.extend(rows);
        self.catalog.put(table);
        self.push(statement);
    }

    /// A statement that changes one of the table's rows and must succeed.
    pub(super) fn certain_write(&self, table: &Relation) -> String {
        let ((from, to), name, number) = (self.run_of_rows(), &table.name, table.number());
        match self.dice.range(0, 2) {
            0 if table.merge != Merge::Append => format!("DELETE FROM {name} WHERE {number} BETWEEN {from} AND {to}"),
            _ => self.insert_sql(table, &self.rows(table, from..=to)),
        }
    }

    /// Sends a [`Walk::certain_write`] and waits for it.
    pub(super) fn write_certainly(&mut self, table: &Relation) {
        let write = Statement::new(self.certain_write(table));
        self.push(write.or_if(self.settings.forget_writes(), FORGOTTEN));
    }

    /// Writes the first `count` row numbers and waits for that. A source gets about as many messages.
    pub(super) fn write_rows(&mut self, table: &Relation, count: u64) {
        if !table.is_writable() {
            return (0..count.div_ceil(5)).for_each(|_| self.feed(table));
        }
        let rows = self.rows(table, self.data.first..self.data.first + count as i64);
        self.push(Statement::new(self.insert_sql(table, &rows)).or_if(self.settings.forget_writes(), FORGOTTEN));
    }

    /// Writes a few of the table's rows and waits for that. The later choices of the walk stay as they are.
    pub(super) fn write_a_few(&mut self, table: &Relation) {
        let own = self.dice.fork();
        let dice = std::mem::replace(&mut self.dice, own);
        let numbers: Vec<i64> = (0..self.dice.range(1, 4)).map(|_| self.row_number()).collect();
        let write = Statement::new(self.insert_sql(table, &self.rows(table, numbers)));
        self.dice = dice;
        self.push(write.or_if(self.settings.forget_writes(), FORGOTTEN));
    }

    /// A few rows. One statement may have a row key twice.
    pub(super) fn insert_some(&mut self) -> bool {
        let Some(mut table) = self.writable() else { return false };
        let numbers: Vec<i64> = (0..self.dice.spread(1, 6)).map(|_| self.row_number()).collect();
        let rows = self.rows(&table, numbers);
        self.insert(&mut table, rows);
        true
    }

    /// Inserts the rows of these numbers, which need not be among those of the run.
    pub(super) fn insert_numbers(&mut self, table: &str, numbers: impl IntoIterator<Item = i64>) {
        let Some(table) = self.catalog.get(table).cloned() else { return };
        self.send_write(&table.name, Statement::new(self.insert_of_numbers(&table, numbers)));
    }

    pub(super) fn insert_of_numbers(&self, table: &Relation, numbers: impl IntoIterator<Item = i64>) -> String {
        self.insert_sql(table, &self.rows(table, numbers))
    }

    pub(super) fn insert_range(&mut self) -> bool {
        let Some(mut table) = self.writable() else { return false };
        let (from, to) = self.run_of_rows();
        let rows = self.rows(&table, from..=to);
        self.insert(&mut table, rows);
        true
    }

    pub(super) fn near_duplicates(&mut self) -> bool {
        let Some(mut table) = self.writable() else { return false };
        for _ in 0..self.dice.range(1, 3) {
            let numbers: Vec<i64> = (0..self.dice.pick(&[1, 1, 2, 6])).map(|_| self.row_number()).collect();
            let rows = numbers.into_iter().map(|number| (number, self.near_duplicate(&table, number))).collect();
            self.insert(&mut table, rows);
        }
        true
    }

    /// Many versions of one row, within statements and across flushes.
    pub(super) fn hot_key(&mut self) -> bool {
        let Some(mut table) = self.writable() else { return false };
        let number = self.row_number();
        for _ in 0..self.dice.range(2, 4) {
            let rows = (0..self.dice.spread(1, 10)).map(|_| (number, self.near_duplicate(&table, number))).collect();
            self.insert(&mut table, rows);
            self.maybe_flush(&table);
        }
        true
    }

    pub(super) fn tombstones(&mut self) -> bool {
        let Some(table) = self.changeable() else { return false };
        self.delete_run(&table);
        true
    }

    /// Writes more versions of a run of rows than a fill reads in many chunks, and deletes them all. Some rows stay behind the run.
    pub(super) fn bury_versions(&mut self, table: &Relation) {
        let (from, to) = self.run_of_rows();
        let to = to.min(self.data.first + self.data.rows as i64 - 2).max(from);
        let count = (self.settings.least("fill_chunk_rows") * self.dice.range(8, 48)).min(150);
        let rows: Vec<(i64, Row)> = (from..=to).map(|number| (number, self.near_duplicate(table, number))).collect();
        let versions: Vec<(i64, Row)> = rows.into_iter().cycle().take(count as usize).collect();
        self.send_write(&table.name, Statement::new(self.insert_sql(table, &versions)));
        self.note("history", "many dead versions");
        self.delete_between(table, (from, to));
    }

    /// Writes more new keys than a fill reads in many chunks, and deletes all but the last few.
    pub(super) fn bury_keys(&mut self, table: &Relation) {
        let is_thorough = self.focus.is_on(&topics::INDEX_FILL);
        let per_region = match is_thorough {
            true => self.settings.most("fill_chunk_rows") * self.dice.range(18, 40),
            false => self.settings.least("fill_chunk_rows") * self.dice.range(10, 24),
        };
        let count = (per_region * table.regions).min(160) as i64;
        // Otherwise a compaction may remove the keys before the fill starts.
        if is_thorough && self.dice.percent(85) {
            self.push(Statement::new(format!("ADMIN PIN TABLE {} AS q", table.name)));
        }
        let (from, row) = (self.data.first + self.data.rows as i64 + 20, self.row(table, self.row_number()));
        let copy = |number: i64| {
            let mut row = row.clone();
            let id = table.columns.iter().find(|column| column.term.is_row_number).map(|column| column.id);
            row.extend(id.map(|id| (id, number.to_string())));
            (number, row)
        };
        let rows: Vec<(i64, Row)> = (from..from + count + 4).map(copy).collect();
        let delete = format!("DELETE FROM {} WHERE {} BETWEEN {from} AND {}", table.name, table.number(), from + count);
        for sql in [self.insert_sql(table, &rows), delete] {
            self.push(Statement::new(sql).or_if(self.settings.forget_writes(), FORGOTTEN));
        }
        self.note("history", "many dead keys");
    }

    /// Removes all rows in a few steps, and writes some again. A view then retracts all that it has, which shows errors in its hidden state.
    pub(super) fn drain(&mut self, table: &Relation) {
        let middle = self.row_number();
        let steps = match table.merge {
            Merge::Append => vec![format!("TRUNCATE TABLE {}", table.name)],
            _ => [format!(" WHERE {} < {middle}", table.number()), String::new()]
                .map(|rows| format!("DELETE FROM {}{rows}", table.name))
                .to_vec(),
        };
        for sql in steps {
            self.sleep(150);
            self.push(Statement::new(sql).or_if(self.settings.forget_writes(), FORGOTTEN));
        }
        self.insert_some();
        self.note("history", "drained");
    }

    /// Old and new clients write one row in a drawn order, so that its region forgets their sessions in another order than they were
    /// opened in. Copies of their requests arrive meanwhile.
    pub(super) fn take_turns(&mut self) -> bool {
        let Some(mut table) = self.writable() else { return false };
        let (number, turns, mut clients) = (self.row_number(), self.dice.range(10, 24), Vec::new());
        for _ in 0..turns {
            if self.faults.are_injected() && self.dice.percent(70) {
                self.inject(build::messages(MessageEffect::Repeat, &["write"], 100, 1, Some(self.dice.range(10, 150))));
            }
            let known = self.dice.any(clients.iter().cloned()).filter(|_| self.dice.percent(50));
            let client = known.unwrap_or_else(|| self.name("d"));
            clients.push(client.clone());
            let rows = vec![(number, self.near_duplicate(&table, number))];
            let write = Statement { client: Some(client), ..Statement::new(self.insert_sql(&table, &rows)) };
            table.rows.extend(rows);
            self.send(write.or_if(self.settings.forget_writes(), FORGOTTEN));
        }
        self.catalog.put(table);
        self.join_all();
        true
    }

    /// Deletes a run of rows, and returns it.
    pub(super) fn delete_run(&mut self, table: &Relation) -> (i64, i64) {
        self.delete_between(table, self.run_of_rows())
    }

    /// There may be a flush on either side.
    fn delete_between(&mut self, table: &Relation, (from, to): (i64, i64)) -> (i64, i64) {
        let (name, number) = (&table.name, table.number());
        self.maybe_flush(table);
        self.send_write(name, Statement::new(format!("DELETE FROM {name} WHERE {number} BETWEEN {from} AND {to}")));
        self.maybe_flush(table);
        (from, to)
    }

    /// Deletes rows and brings some of them back, as they were or nearly so.
    pub(super) fn delete_and_insert(&mut self) -> bool {
        let Some(mut table) = self.changeable() else { return false };
        let (from, to) = self.delete_run(&table);
        let back = (from..=to).filter(|number| *number == to || self.dice.percent(60));
        let rows = back.map(|number| (number, self.near_duplicate(&table, number))).collect();
        self.insert(&mut table, rows);
        true
    }

    /// Two rows exchange their fields in one write, which leaves many aggregates as they were.
    pub(super) fn swap_rows(&mut self) -> bool {
        let Some(mut table) = self.writable() else { return false };
        let (one, other) = (self.row_number(), self.row_number());
        let (mut left, mut right) = (self.near_duplicate(&table, one), self.near_duplicate(&table, other));
        for field in table.fields() {
            if let (Some(left), Some(right)) = (left.get_mut(&field.id), right.get_mut(&field.id)) {
                std::mem::swap(left, right);
            }
        }
        self.insert(&mut table, vec![(one, left), (other, right)]);
        true
    }

    /// The WHERE clause of an UPDATE or DELETE.
    fn selection(&self, table: &Relation) -> String {
        let (name, number, terms) = (&table.name, table.number(), table.terms());
        match self.dice.range(0, 9) {
            0 => String::new(),
            1 => format!(" WHERE {number} IN (SELECT {number} FROM {name}{})", self.filter(&terms, 100)),
            2 => format!(" WHERE {number} = (SELECT min({number}) FROM {name}{})", self.filter(&terms, 50)),
            3 | 4 => self.filter(&terms, 100),
            5 | 6 => format!(" WHERE {}", self.lookup(table)),
            _ => format!(" WHERE {number} = {}", self.row_number()),
        }
    }

    pub(super) fn update(&mut self) -> bool {
        let Some(table) = self.changeable() else { return false };
        let Some(field) = self.dice.any(table.fields()) else { return false };
        let (name, literal) = (field.name(), field.term.of.cast(&self.literal(&field.term)));
        let value = match self.dice.range(0, 7) {
            0 => name.to_string(),
            1 if field.can_be_omitted() => "DEFAULT".to_string(),
            2 => format!("coalesce({name}, {literal})"),
            3 if field.is_nullable => format!("nullif({name}, {literal})"),
            4 | 5 if field.term.of.is_integer() && field.term.is_small => format!("{name} + 1"),
            _ => self.cell(field),
        };
        let sql = format!("UPDATE {} SET {name} = {value}{}", table.name, self.selection(&table));
        self.send_write(&table.name, self.update_to_null(&table, sql));
        true
    }

    /// With `last_non_null`, an UPDATE to NULL is refused. It may have written other regions or pieces before it met a
    /// changed row.
    fn update_to_null(&self, table: &Relation, sql: String) -> Statement {
        let is_refused = table.merge == Merge::LastNonNull;
        let is_split = table.regions > 1 || self.settings.least("write_batch_bytes") < 1 << 20;
        Statement::new(sql).or_if(is_refused, &["unsupported"]).or_if(is_refused && is_split, &["partial"])
    }

    pub(super) fn updates_that_cancel(&mut self) -> bool {
        let Some(table) = self.changeable() else { return false };
        let is_signed = |field: &&Column| {
            field.term.is_small && matches!(field.term.of.family, Family::Signed | Family::Float | Family::Decimal)
        };
        let Some(field) = self.dice.any(table.fields().filter(is_signed)) else { return false };
        let (from, to) = self.run_of_rows();
        for value in self.dice.pick(&[["@ + 1", "@ - 1"], ["- @", "- @"]]) {
            let set = format!("{} = {}", field.name(), value.replace('@', field.name()));
            let sql = format!("UPDATE {} SET {set} WHERE {} BETWEEN {from} AND {to}", table.name, table.number());
            self.send_write(&table.name, Statement::new(sql));
        }
        true
    }

    /// Turns NULL into zero or its like, and back. Neither changes a sum, and both change a count.
    pub(super) fn flip_edges(&mut self) -> bool {
        let Some(table) = self.changeable() else { return false };
        let fields: Vec<&Column> = table.fields().filter(|field| field.is_nullable).collect();
        for field in fields.iter().take(3) {
            let (name, zero) = (field.name(), field.term.of.cast(field.term.of.ordinary()[0]));
            for function in &["coalesce", "nullif"][..self.dice.range(1, 2) as usize] {
                let sql = format!("UPDATE {} SET {name} = {function}({name}, {zero})", table.name);
                self.send_write(&table.name, self.update_to_null(&table, sql));
            }
        }
        !fields.is_empty()
    }

    /// Takes one nullable cell through NULL and its first values, one write at a time. No other change of a batch then hides a wrong one.
    pub(super) fn step_through_edges(&mut self, table: &Relation, field: &Column) {
        let (number, ordinary) = (self.row_number(), field.term.of.ordinary());
        let mut values: Vec<&str> = ordinary.iter().copied().take(2).collect();
        values.push("NULL");
        let mut row = self.near_duplicate(table, number);
        // Each value follows each other one.
        let order = self.dice.shuffled(values);
        for value in order.iter().chain(&order[..1]).chain(order.iter().rev()) {
            // With last_non_null, only a new row gets a NULL.
            if *value == "NULL" && table.merge == Merge::LastNonNull {
                let delete = Statement::new(format!("DELETE FROM {} WHERE {} = {number}", table.name, table.number()));
                self.push(delete.or_if(self.settings.forget_writes(), FORGOTTEN));
            }
            row.insert(field.id, (*value).to_string());
            let write = Statement::new(self.insert_sql(table, &[(number, row.clone())]));
            self.push(write.or_if(self.settings.forget_writes(), FORGOTTEN));
            self.sleep(self.dice.range(10, 60));
        }
    }

    pub(super) fn delete(&mut self) -> bool {
        let Some(table) = self.changeable() else { return false };
        let sql = format!("DELETE FROM {}{}", table.name, self.selection(&table));
        self.send_write(&table.name, Statement::new(sql));
        true
    }

    /// Copies some rows of a table to the row numbers at its other end.
    pub(super) fn insert_select(&mut self) -> bool {
        let Some(table) = self.writable() else { return false };
        let (name, terms) = (&table.name, table.terms());
        let ends = 2 * self.data.first + self.data.rows as i64 - 1;
        let mut values = terms.clone();
        for term in values.iter_mut().filter(|term| term.is_row_number) {
            term.sql = format!("{ends} - {} AS mirrored", term.sql);
        }
        let (columns, values, from) = (names(&terms), names(&values), self.row_number());
        // Episodes add rows past the end. Their mirror images may be out of the column's range.
        let run = format!("{} BETWEEN {from} AND {}", table.number(), (from + 3).min(ends - self.data.first));
        self.send_write(
            name,
            Statement::new(format!("INSERT INTO {name} ({columns}) SELECT {values} FROM {name} WHERE {run}")),
        );
        true
    }

    /// Ingests a small CSV file, or the previous one again.
    pub(super) fn ingest(&mut self) -> bool {
        // A `load` step accepts no error.
        let Some(mut table) = self.writable().filter(|_| !self.settings.forget_writes()) else { return false };
        let mut load = table.last_load.clone().filter(|_| self.dice.percent(50)).unwrap_or_else(|| {
            let (from, to) = self.run_of_rows();
            let line = |number: i64| {
                table.columns.iter().map(|column| self.csv_cell(column, number)).collect::<Vec<_>>().join(",") + "\n"
            };
            let header = names(&table.terms()).replace(' ', "");
            let content = Some(format!("{header}\n{}", (from..=to).map(line).collect::<String>()));
            Load {
                table: table.name.clone(),
                file: "rows.csv".to_string(),
                rows: None,
                batch: self.dice.pick(&[4, 500]),
                ingest: Some(format!("file{}", self.steps.len())),
                pieces: false,
                casts: [].into(),
                client: None,
                within: None,
                unknown: Unknown::Retry,
                start: None,
                dialect: Dialect {
                    content,
                    delimiter: Some(named(",")),
                    decimal: Some(named(".")),
                    ..Dialect::default()
                },
            }
        });
        table.last_load = Some(load.clone());
        // A file in pieces is refused after a TRUNCATE has removed some of them, or if a region has forgotten some.
        let is_kept = !self.has_action(Deed::Truncate)
            && !self.has_action(Deed::Overlap)
            && !table.is_frozen
            && self.settings.least("ingested_files") > 100;
        if is_kept && self.dice.percent(60) {
            load.pieces = true;
            self.note("load", "pieces");
        }
        self.aim(&topics::WRITE, &table.name);
        self.catalog.put(table);
        self.steps.push(Action::Load(load));
        true
    }

    fn csv_cell(&self, column: &Column, number: i64) -> String {
        match column.term.of.family {
            _ if column.term.is_row_number => number.to_string(),
            _ if column.is_nullable && self.dice.percent(self.data.null_percent) => String::new(),
            Family::Binary => "a".to_string(),
            _ => self.dice.pick(column.term.of.ordinary()).replace('\'', "\""),
        }
    }

    pub(super) fn truncate(&mut self) -> bool {
        let Some(table) = self.writable() else { return false };
        self.aim(&topics::TRUNCATE, &table.name);
        self.send_procedure(Statement::new(format!("TRUNCATE TABLE {}", table.name)).or_if(self.is_racing, RACED));
        if self.dice.percent(60) {
            self.insert_range();
        }
        true
    }
}
