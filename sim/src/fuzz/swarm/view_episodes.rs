//! Episodes that create views, and then give their tables a history that those views find hard.

use super::catalog::{Job, Merge, Relation};
use super::expressions::sum_type;
use super::fills::dividing;
use super::queries::Query;
use super::script::{FORGOTTEN, Statement};
use super::values::Term;
use super::walk::Walk;

impl Walk {
    /// Once in a run: three views, each on the one before, and the last often on both. Then the first lags or fails, and the last must
    /// notice.
    pub(super) fn chain_views(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && !table.is_keyless);
        let Some(table) = table.filter(|_| !self.features.contains("action:chain")) else { return false };
        let (poison, fails) = (self.data.first + self.data.rows as i64 + 9, self.dice.percent(40));
        let mut names = Vec::new();
        for _ in 0..self.dice.range(if fails { 2 } else { 3 }, 3) {
            let feeder = names.last().and_then(|name: &String| self.catalog.get(name)).unwrap_or(&table).clone();
            let is_failing = fails && names.is_empty();
            let query = match is_failing {
                true => dividing(&table, format!("12 / (CAST({} AS BIGINT) - {poison})", table.number()), ""),
                false if names.len() == 2 && self.dice.percent(50) => self.diamond(&names),
                false => self.query(&feeder, true),
            };
            let name = self.name("v");
            self.create_view_of(name.clone(), query, is_failing);
            names.push(name);
        }
        let (Some(last), true) = (names.last().and_then(|name| self.job_of(name)), self.dice.percent(80)) else {
            return true;
        };
        self.wait_for(&last);
        if fails {
            self.insert_numbers(&table.name, [poison]);
        } else if let Some(first) = self.job_of(&names[0]) {
            for _ in 0..self.dice.range(0, 3) {
                self.insert_range();
                self.flush_view(&last.name);
            }
            self.control(Job { is_paused: true, ..first.clone() }, "PAUSE", "");
            self.insert_range();
            self.flush_view(&last.name);
            self.control(first, "RESUME", "");
        }
        true
    }

    /// The UNION ALL of two views, in either order.
    fn diamond(&self, names: &[String]) -> Query {
        let views = self.dice.shuffled(names.iter().filter_map(|name| self.catalog.get(name)).collect());
        let mut query = Query { feeders: names.iter().cloned().collect(), shapes: vec!["diamond"], ..Query::default() };
        (query.sql, query.columns) = self.union_of(views[0], views[1], "u");
        query
    }

    /// Once in a run: views with one aggregate of one field each, and then the smallest changes of that field. A second aggregate
    /// in a view would make each change look like one that matters.
    pub(super) fn watch_a_field(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.merge != Merge::Append && !table.is_keyless);
        let Some(table) = table.filter(|_| !self.features.contains("action:watch")) else { return false };
        // The more aggregates a field has, the more can go wrong.
        let fields = self.dice.shuffled(table.fields().cloned().collect());
        let Some(field) = fields.into_iter().max_by_key(|field| sum_type(&field.term, true).is_some()) else {
            return false;
        };
        let mut jobs = Vec::new();
        for _ in 0..self.dice.range(2, 3) {
            let (name, aggregate) = (self.name("v"), self.aggregate_of(&field.term, &table.terms(), true));
            let has_one_row = self.dice.percent(40);
            let tail = if has_one_row { String::new() } else { format!(" GROUP BY {}", table.number()) };
            let query = Query {
                sql: format!("SELECT {} AS c1 FROM {}{tail}", aggregate.sql, table.name),
                columns: vec![aggregate.spelled("c1".to_string())],
                feeders: [table.name.clone()].into(),
                has_one_row,
                shapes: vec!["one aggregate"],
            };
            self.create_view_of(name.clone(), query, false);
            jobs.extend(self.job_of(&name));
        }
        if self.dice.percent(80) {
            jobs.iter().for_each(|job| self.wait_for(job));
        }
        self.step_through_edges(&table, &field);
        true
    }

    /// Once in a run: a view of the least and the greatest row number. Blocks of new rows then arrive below, above and between the
    /// others, and the rows at both ends leave.
    pub(super) fn slide(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.merge != Merge::Append);
        let Some(table) = table.filter(|_| !self.features.contains("action:slide")) else { return false };
        let (name, number) = (self.name("v"), table.number());
        let column = |name: &str| Term::computed(name.to_string(), "BIGINT", true);
        let query = Query {
            sql: format!("SELECT min({number}) AS c1, max({number}) AS c2 FROM {}", table.name),
            columns: vec![column("c1"), column("c2")],
            feeders: [table.name.clone()].into(),
            has_one_row: true,
            shapes: vec!["ends"],
        };
        self.create_view_of(name.clone(), query, false);
        if let Some(job) = self.job_of(&name).filter(|_| self.dice.percent(75)) {
            self.wait_for(&job);
        }
        let (blocks, start) = (self.dice.range(3, 5) as i64, self.data.first + self.data.rows as i64 + 200);
        let (is_interleaved, size) = (self.dice.percent(50), self.dice.range(4, 14) as i64);
        for block in self.dice.shuffled((0..blocks).collect()) {
            let numbers =
                (0..size).map(|at| start + if is_interleaved { at * blocks + block } else { block * size + at });
            self.insert_numbers(&table.name, numbers);
            self.sleep(self.dice.range(10, 60));
            let end = |end: &str| format!("{number} = (SELECT {end}({number}) FROM {})", table.name);
            let rows = match self.dice.range(0, 3) {
                0 => format!("{number} < {start}"),
                _ => format!("{} OR {}", end("min"), end("max")),
            };
            let delete = Statement::new(format!("DELETE FROM {} WHERE {rows}", table.name));
            self.push(delete.or_if(self.settings.forget_writes(), FORGOTTEN));
            self.sleep(self.dice.range(10, 60));
        }
        true
    }

    /// Removes the rows of a table while a slow fill still reads them. The next round retracts all that the first one added, also the
    /// rows for which the view cannot be computed.
    pub(super) fn undo_a_fill(&mut self) -> bool {
        let table = self.relation(Relation::is_writable);
        let Some(table) = table.filter(|_| !self.features.contains("action:undo")) else { return false };
        let (name, failing) = (self.name("v"), self.failing_query(&table).filter(|_| self.dice.percent(60)));
        let may_fail = failing.is_some();
        let query = failing.unwrap_or_else(|| self.query(&table, true));
        self.create_view_at(name, query, may_fail, Some(self.data.rows.max(6) / 2));
        self.drain(&table);
        true
    }
}
