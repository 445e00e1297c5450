//! Episodes that create views, and then give their tables a history that those views find hard.

use std::collections::BTreeSet;

use super::actions::{Deed, Feature};
use super::catalog::{Job, Merge, Relation};
use super::expressions::sum_type;
use super::fills::{STAGGERED, dividing};
use super::queries::Query;
use super::script::FORGOTTEN;
use super::values::Term;
use super::walk::Walk;
use crate::scenario::fault::Fault;
use crate::scenario::{Statement, build};

impl Walk {
    /// Once in a run: three views, each on the one before, and the last often on both. Then the first lags or fails, and the last must
    /// notice.
    pub(super) fn chain_views(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && !table.is_keyless);
        let Some(table) = table.filter(|_| !self.has(Feature::Took(Deed::Chain))) else { return false };
        let (poison, fails) = (self.data.first + self.data.rows as i64 + 9, self.dice.percent(40));
        let mut names = Vec::new();
        for _ in 0..self.dice.range(if fails { 2 } else { 3 }, 3) {
            let feeder = names.last().and_then(|name: &String| self.catalog.get(name)).unwrap_or(&table).clone();
            let is_failing = fails && names.is_empty();
            let query = match is_failing {
                true => dividing(&table, format!("12 / (CAST({} AS BIGINT) - {poison})", table.number())),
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
        let Some(table) = table.filter(|_| !self.has(Feature::Took(Deed::Watch))) else { return false };
        // The more aggregates a field has, the more can go wrong.
        let fields = self.dice.shuffled(table.fields().cloned().collect());
        let field = fields.into_iter().filter(|field| field.is_nullable && !self.data.has_expiry);
        let Some(field) = field.max_by_key(|field| sum_type(&field.term, true).is_some()) else { return false };
        let mut jobs = Vec::new();
        for aggregate in self.different_aggregates(&field.term, &table.terms()) {
            let name = self.name("v");
            let has_one_row = self.dice.percent(25);
            let tail = if has_one_row { String::new() } else { format!(" GROUP BY {}", table.number()) };
            let query = Query {
                sql: format!("SELECT {} AS c1 FROM {}{tail}", aggregate.sql, table.name),
                columns: vec![aggregate.spelled("c1".to_string())],
                feeders: [table.name.clone()].into(),
                has_one_row,
                shapes: vec!["one aggregate"],
            };
            self.create_view_at(name.clone(), query, false, None);
            jobs.extend(self.job_of(&name));
        }
        if self.dice.percent(90) {
            jobs.iter().for_each(|job| self.wait_for(job));
        }
        self.step_through_edges(&table, &field);
        true
    }

    /// Up to three aggregates of `term`, each with another function. DISTINCT and FILTER hide some changes, so most runs have neither.
    fn different_aggregates(&self, term: &Term, terms: &[Term]) -> Vec<Term> {
        let (is_plain, mut functions) = (self.dice.percent(75), BTreeSet::new());
        let drawn = (0..24).map(|_| self.aggregate_of(term, terms, true));
        drawn
            .filter(|call| !is_plain || call.sql.ends_with(&format!("({})", term.sql)))
            .filter(|call| functions.insert(call.sql.split('(').next().map(str::to_string)))
            .take(3)
            .collect()
    }

    /// Once in a run: a view of the least and the greatest row number. Blocks of new rows then arrive below, above and between the
    /// others, and the rows at both ends leave.
    pub(super) fn slide(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.merge != Merge::Append);
        // A block must reach the view in one piece.
        let is_whole = |table: &Relation| table.regions == 1 && self.settings.least("write_batch_bytes") >= 4_096;
        let table = table.filter(|table| is_whole(table) && !self.data.has_expiry);
        let Some(table) = table.filter(|_| !self.has(Feature::Took(Deed::Slide))) else { return false };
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
        let (is_interleaved, size) = (self.dice.percent(50), self.dice.range(8, 16) as i64);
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

    /// Once in a run: a view with several regions, whose sender dies again and again while only some of them have a batch. Each
    /// restart has other page sizes. Once the view is live, single rows go to one region after the other between the deaths.
    pub(super) fn stagger_regions(&mut self) -> bool {
        let is_possible =
            self.is_single && self.faults.are_injected() && !self.faults.staggers && !self.data.has_expiry;
        let Some(table) = self.relation(Relation::is_writable).filter(|_| is_possible) else { return false };
        let mut query = if self.dice.percent(70) { self.counting(&table) } else { self.query(&table, true) };
        if query.has_one_row {
            return false;
        }
        self.insert_numbers(&table.name, self.data.first..self.data.first + self.dice.range(12, 24) as i64);
        self.join_all();
        self.faults.staggers = true;
        query.shapes.push(STAGGERED);
        let name = self.name("v");
        self.create_view_at(name.clone(), query, false, None);
        if let Some(job) = self.job_of(&name) {
            self.wait_for(&job);
        }
        for _ in 0..self.dice.range(2, 3) {
            for _ in 0..self.dice.range(3, 5) {
                self.insert_numbers(&table.name, [self.data.first + self.dice.range(0, 30) as i64]);
                self.short_sleep();
            }
            self.inject(build::kill(self.dice.pick(&[Fault::Crash, Fault::PowerLoss]), build::leader(&table.name), 10));
        }
        true
    }

    /// Changes or removes the rows of a table while a slow fill still reads them. The next round retracts what the first one added, also
    /// the rows for which the view cannot be computed.
    pub(super) fn undo_a_fill(&mut self) -> bool {
        let table = self.relation(Relation::is_writable);
        let Some(table) = table.filter(|_| !self.has(Feature::Took(Deed::Undo))) else { return false };
        let (name, failing) = (self.name("v"), self.failing_query(&table).filter(|_| self.dice.percent(80)));
        let may_fail = failing.is_some();
        let query = failing.unwrap_or_else(|| self.query(&table, true));
        self.create_view_at(name, query, may_fail, Some(self.data.rows.max(6) / 2));
        if self.dice.percent(65) {
            self.drain(&table)
        } else {
            _ = self.near_duplicates()
        }
        true
    }
}
