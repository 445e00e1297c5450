//! Views, indexes and their jobs.

use super::actions::{Deed, Feature};
use super::catalog::{Column, Job, Merge, Relation, Role};
use super::queries::Query;
use super::script::{JOB_FAILED, VIEW_FAILED};
use super::tables::GROUPS_MAX;
use super::topics;
use super::values::{Family, Term};
use super::walk::Walk;
use super::with;
use crate::scenario::Statement;

const VIEWS_MAX: usize = 3;
pub(super) const INDEXES_MAX: usize = 2;

/// The shape of a view that needs enough regions for three different positions.
pub(super) const STAGGERED: &str = "staggered";

impl Walk {
    pub(super) fn create_view(&mut self) -> bool {
        let views = self.catalog.relations.iter().filter(|relation| relation.is_view()).count();
        let (views_max, groups_max) =
            if self.focus.is_view_logic() { (VIEWS_MAX + 2, 2 * GROUPS_MAX) } else { (VIEWS_MAX, GROUPS_MAX) };
        if views >= views_max || (views > 0 && self.catalog.groups() >= groups_max) {
            return false;
        }
        let table = self.relation(|table| !table.is_view()).filter(|_| self.dice.percent(50));
        let Some(feeder) = table.or_else(|| self.relation(|_| true)) else { return false };
        self.shape_history(&feeder);
        let name = self.name("v");
        let failing = self.failing_query(&feeder).filter(|_| self.dice.percent(15));
        let may_fail = failing.is_some();
        let counts = self.focus.is_on(&topics::VIEW_FILL) && feeder.is_writable() && self.dice.percent(25);
        let query = failing.unwrap_or_else(|| if counts { self.counting(&feeder) } else { self.query(&feeder, true) });
        if !self.is_terse && !self.faults.only_intrude {
            self.aim_at_progress(&name, &feeder);
        }
        self.create_view_of(name.clone(), query, may_fail);
        // CREATE returns before the fill has started.
        if let Some(job) = self.job_of(&name).filter(|_| self.adds(15)) {
            self.change_job(job);
        }
        true
    }

    /// A view that fails when a row has a zero, or when the result of a group is zero.
    pub(super) fn failing_query(&self, feeder: &Relation) -> Option<Query> {
        let is_number = |term: &Term| term.of.family == Family::Signed && term.has_room();
        let mut query = dividing(feeder, String::new());
        let depth = u64::from(!self.is_large() && self.dice.percent(30));
        let (from, terms) = self.stateful(feeder, depth, &mut query);
        let divisor = self.dice.any(terms.iter().filter(|term| is_number(term)))?.sql.clone();
        let key = self.dice.pick(&terms).sql;
        let aggregate = self.dice.pick(&["sum", "min", "max"]);
        query.sql = if self.dice.percent(40) {
            format!("SELECT 12 / {divisor} AS q1 FROM {from}")
        } else {
            format!("SELECT 12 / {aggregate}({divisor}) AS q1 FROM {from} GROUP BY {key}")
        };
        Some(query)
    }

    /// Gives a table tombstones before a fill reads it.
    fn shape_history(&mut self, table: &Relation) {
        match self.dice.range(0, 9) {
            _ if self.is_terse || self.goal.is_some() || !table.is_writable() || table.merge == Merge::Append => {}
            _ if self.is_drill && self.focus.is_on(&topics::INDEX_FILL) && self.dice.percent(55) => {
                self.bury_keys(table)
            }
            0..=2 if !self.focus.is_view_logic() => self.bury_keys(table),
            3 | 7 if self.focus.is_on(&topics::INDEX_FILL) => self.bury_keys(table),
            4 => self.bury_versions(table),
            5 | 6 => _ = self.delete_run(table),
            _ => {}
        }
    }

    pub(super) fn create_view_of(&mut self, name: String, query: Query, may_fail: bool) {
        let rate = self.adds(45).then(|| self.rate());
        self.create_view_at(name, query, may_fail, rate);
    }

    /// `rate` limits the fill, in rows a second. A view that has the name is replaced.
    pub(super) fn create_view_at(&mut self, name: String, query: Query, may_fail: bool, rate: Option<u64>) {
        let regions = match query.has_one_row || self.is_large() {
            true => 1,
            false if query.shapes.contains(&STAGGERED) => self.dice.range(3, 4),
            false => self.regions(true),
        };
        let replicas = self.replicas();
        let mut options = vec![format!("replicas = {replicas}")];
        let number = query.columns.iter().find(|term| term.is_row_number && term.sql == "k");
        let is_keyless = |name: &String| self.catalog.get(name).is_some_and(|feeder| feeder.is_keyless);
        let number = number.filter(|_| !query.feeders.iter().any(is_keyless));
        let mut partition = String::new();
        // Only a table that keeps one row for each key passes its key on to a view.
        let has_key =
            |name: &String| self.catalog.get(name).is_some_and(|one| one.is_writable() && one.merge != Merge::Append);
        match number.filter(|_| regions > 1 && query.feeders.iter().all(has_key)) {
            Some(number) => partition = self.ranges(&number.sql, regions),
            // Only the join gets them.
            None if query.has_one_row && query.shapes.contains(&"join") => {
                options.push(format!("regions = {}", self.regions(true)))
            }
            None => options.push(format!("regions = {regions}")),
        }
        if !self.is_large() && self.dice.percent(25) {
            let rows = self.dice.spread(1, 8).max(self.least_chunk_rows(&query.sql));
            options.push(format!("fill_chunk_rows = {rows}"));
        }
        options.extend(rate.map(|rate| format!("fill_rate_limit = {rate}")));
        if may_fail && self.dice.percent(50) {
            options.push("on_error = 'heal'".to_string());
            self.note("view", "heals");
        }
        let feeders: Vec<Relation> = query.feeders.iter().filter_map(|name| self.catalog.get(name).cloned()).collect();
        let has_fragile_feeder = feeders.iter().any(|feeder| feeder.is_fragile);
        for shape in query.shapes.iter().chain(feeders.iter().any(Relation::is_view).then_some(&"of a view")) {
            self.note("view", shape);
        }
        let column = |(id, term): (u64, &Term)| Column {
            id,
            term: term.clone(),
            role: Role::Field,
            is_nullable: true,
            default: None,
        };
        let replaces = self.catalog.get(&name).is_some();
        let verb = if replaces { "CREATE OR REPLACE" } else { "CREATE" };
        let sql = format!("{verb} MATERIALIZED VIEW {name}{partition}{} AS {}", with(&options), query.sql);
        let view = Relation {
            name: name.clone(),
            columns: (0..).zip(&query.columns).map(column).collect(),
            regions,
            replicas,
            feeders: query.feeders,
            query: query.sql,
            is_fragile: may_fail || has_fragile_feeder || self.settings.fail_views(),
            ..Relation::default()
        };
        let topic = if self.dice.percent(25) { &topics::CREATE } else { &topics::VIEW_FILL };
        self.aim(topic, &feeders[0].name);
        self.faults.created(&view);
        self.faults.has_had_a_view = true;
        let is_fragile = view.is_fragile;
        self.catalog.put(view);
        self.catalog.put_job(Job { name, is_limited: rate.is_some(), since: self.steps.len(), ..Job::default() });
        let statement = Statement::new(sql).or_if(is_fragile, VIEW_FAILED);
        if replaces { self.push(statement) } else { self.define(statement) }
    }

    /// Rows a second, so that a fill takes from a tenth of a second to a few seconds.
    pub(super) fn rate(&self) -> u64 {
        (self.data.rows * self.dice.pick(&[3_u64, 10, 30, 100]) / 10).max(3)
    }

    /// A run that has had a view ends with one. Otherwise the `views` oracle might check nothing, which is vacuous.
    pub(super) fn keep_a_view(&mut self) {
        let has_view = self.catalog.relations.iter().any(|view| view.is_view() && !view.is_fragile);
        let Some(table) = self.relation(|table| !table.is_view()) else { return };
        if self.faults.has_had_a_view && !has_view {
            let (name, query) = (self.name("v"), self.query(&table, true));
            self.create_view_of(name, query, false);
        }
    }

    pub(super) fn create_index(&mut self) -> bool {
        let fits = |table: &Relation| {
            !table.is_view() && table.merge != Merge::Append && self.catalog.indexes(&table.name).len() < INDEXES_MAX
        };
        let Some(table) = self.relation(fits) else { return false };
        self.shape_history(&table);
        let name = self.name("x");
        if !self.is_terse && !self.faults.only_intrude {
            self.aim_at_progress(&name, &table);
        }
        self.create_index_on(name, &table, None);
        true
    }

    /// Puts the entries of an index into files. It creates the index if there is none.
    pub(super) fn store_an_index(&mut self) {
        let index = |walk: &Walk| walk.dice.any(walk.catalog.jobs.iter().filter(|job| job.index.is_some())).cloned();
        if index(self).is_none() {
            self.create_index();
        }
        let Some(job) = index(self) else { return };
        self.wait_for(&job);
        if let Some(table) = self.catalog.get(job.relation()).cloned() {
            self.flush_of(&table);
        }
        self.join_all();
    }

    /// Without a `rate`, the backfill may get a drawn one.
    pub(super) fn create_index_on(&mut self, name: String, table: &Relation, rate: Option<u64>) {
        let mut columns = self.dice.shuffled(table.columns.clone());
        if self.dice.percent(75) {
            columns.sort_by_key(|column| column.role != Role::Field);
        }
        columns.truncate(self.dice.pick(&[1, 1, 2, 3]));
        let names = columns.iter().map(Column::name).collect::<Vec<_>>().join(", ");
        let sql = format!("CREATE INDEX {}{name} ON {} ({names})", self.dice.pick(&["", "IF NOT EXISTS "]), table.name);
        let index = Some((table.name.clone(), columns.iter().map(|column| column.id).collect()));
        let job = Job { name, index, since: self.steps.len(), ..Job::default() };
        self.aim(&topics::INDEX_FILL, &table.name);
        self.catalog.put_job(job.clone());
        self.define(Statement::new(sql).or_if(table.is_fragile, VIEW_FAILED));
        self.mark(Feature::IndexFill);
        // An index has no option for its rate.
        if let Some(rate) = rate.or_else(|| self.adds(35).then(|| self.rate())) {
            self.limit(job, rate);
        }
    }

    fn job(&self) -> Option<Job> {
        // In an overlap, the newest fill is the one that is held.
        let newest = self.catalog.jobs.last().filter(|_| self.is_terse);
        let of_subject = self.subject.as_ref().and_then(|name| self.job_of(name));
        of_subject.or_else(|| newest.or_else(|| self.dice.any(self.catalog.jobs.iter())).cloned())
    }

    pub(super) fn job_of(&self, name: &str) -> Option<Job> {
        self.catalog.jobs.iter().find(|job| job.name == name).cloned()
    }

    fn is_fragile(&self, job: &Job) -> bool {
        self.catalog.get(job.relation()).is_some_and(|view| view.is_fragile)
    }

    /// Drops a view or an index. Another one may take its name.
    pub(super) fn drop_fill(&mut self) -> bool {
        let Some(job) = self.job() else { return false };
        let table = self.catalog.get(job.relation()).cloned();
        self.drop_job(&job);
        match (table, self.relation(|table| !table.is_view())) {
            _ if self.dice.percent(50) => {}
            (Some(table), _) if job.index.is_some() => self.create_index_on(job.name, &table, None),
            (_, Some(feeder)) => {
                let query = self.query(&feeder, true);
                self.create_view_of(job.name, query, false);
            }
            _ => {}
        }
        true
    }

    pub(super) fn drop_view(&mut self) -> bool {
        let newest = self.catalog.jobs.iter().rfind(|job| job.index.is_none()).cloned();
        newest.inspect(|job| self.drop_job(job)).is_some()
    }

    pub(super) fn drop_index(&mut self) -> bool {
        let newest = self.catalog.jobs.iter().rfind(|job| job.index.is_some()).cloned();
        newest.inspect(|job| self.drop_job(job)).is_some()
    }

    pub(super) fn drop_job(&mut self, job: &Job) {
        let sql = match &job.index {
            Some((table, _)) => format!("DROP INDEX IF EXISTS {} ON {table}", job.name),
            None => format!("DROP MATERIALIZED VIEW IF EXISTS {} CASCADE", job.name),
        };
        self.aim(if job.index.is_some() { &topics::ALTER } else { &topics::DROP }, job.relation());
        let may_lack_its_view = job.index.is_some() && self.is_fragile(job);
        self.catalog.remove(&job.name);
        self.define(Statement::new(sql).or_if(may_lack_its_view, VIEW_FAILED));
    }

    pub(super) fn refill(&mut self) -> bool {
        let view = self.relation(|view| view.is_view() && self.catalog.readers(&view.name).is_empty());
        let Some(view) = view else { return false };
        let Some(job) = self.job_of(&view.name) else { return false };
        self.aim(&topics::VIEW_FILL, &view.name);
        self.faults.created(&view);
        // The rate limit of the definition applies again.
        self.catalog.put_job(Job { is_ready: false, is_limited: true, since: self.steps.len(), ..job });
        let mut statement = Statement::new(format!("REFILL MATERIALIZED VIEW {}", view.name));
        // The regions that other steps name must remain. A view with ranges refuses a count.
        if view.regions > 1 && self.dice.percent(50) {
            statement.sql += &format!(" WITH (regions = {})", view.regions + self.dice.range(0, 2));
            statement = statement.or(&["partition_rule"]);
            self.note("view", "repartitioned");
        }
        self.define(statement.or_if(view.is_fragile, VIEW_FAILED));
        true
    }

    pub(super) fn control_job(&mut self) -> bool {
        let Some(job) = self.job() else { return false };
        self.change_job(job);
        true
    }

    fn change_job(&mut self, job: Job) {
        self.aim(if job.index.is_some() { &topics::ALTER } else { &topics::JOB }, job.relation());
        match self.dice.range(0, 9) {
            _ if job.is_paused && self.dice.percent(70) => self.control(Job { is_paused: false, ..job }, "RESUME", ""),
            0 => {
                // The engine refuses to cancel a fill that is ready, or a view that another one reads.
                let cancel =
                    Statement::new(format!("CANCEL JOB OF {}", job.name)).or(&["unsupported", "has_dependants"]);
                let cancel = cancel.or_if(self.is_fragile(&job), JOB_FAILED);
                self.join_all();
                self.push(cancel);
                self.drop_job(&job);
            }
            1..=3 => self.limit(job, self.rate()),
            4 => self.control(Job { is_limited: false, ..job }, "ALTER", " UNSET rate_limit"),
            _ => self.control(Job { is_paused: true, ..job }, "PAUSE", ""),
        }
    }

    fn limit(&mut self, job: Job, rate: u64) {
        let setting = format!(" SET rate_limit = {rate}");
        self.control(Job { is_limited: true, ..job }, "ALTER", &setting);
    }

    /// Sends a job statement that leaves the job as `job` says.
    pub(super) fn control(&mut self, job: Job, verb: &str, setting: &str) {
        let statement = Statement::new(format!("{verb} JOB OF {}{setting}", job.name));
        let statement = statement.or_if(self.is_fragile(&job), JOB_FAILED);
        self.catalog.put_job(job);
        self.push(statement);
    }

    pub(super) fn wait_for_fill(&mut self) -> bool {
        let Some(job) = self.dice.any(self.catalog.jobs.iter().filter(|job| !job.is_ready)).cloned() else {
            return false;
        };
        self.wait_for(&job);
        true
    }

    /// Resumes the paused jobs, on which this one may depend, and waits until it is ready.
    pub(super) fn wait_for(&mut self, job: &Job) {
        for paused in self.catalog.jobs.clone().into_iter().filter(|job| job.is_paused) {
            self.control(Job { is_paused: false, ..paused }, "RESUME", "");
        }
        // A rate suits the rows of a table. A join can multiply them beyond any timeout.
        if self.catalog.relations.iter().any(|view| view.query.contains(" JOIN ")) {
            for limited in self.catalog.jobs.clone().into_iter().filter(|job| job.is_limited && !job.is_ready) {
                self.control(Job { is_limited: false, ..limited }, "ALTER", " UNSET rate_limit");
            }
        }
        let statement = Statement::new(format!("WAIT FOR {}", job.object()));
        let statement = statement.or_if(self.is_fragile(job), VIEW_FAILED);
        self.catalog.put_job(Job { is_ready: true, is_paused: false, ..job.clone() });
        self.push(statement);
    }

    /// Writes rows and waits until the views, or one of them, have them.
    pub(super) fn flush_views(&mut self) -> bool {
        let Some(view) = self.relation(Relation::is_view) else { return false };
        // Each kind of change reaches a view in its own way, and some leave it as it is.
        self.dice.pick(&[Walk::insert_some, Walk::insert_range, Walk::update, Walk::delete][..])(self);
        self.aim(&topics::FLUSH_VIEWS, view.feeders.first().unwrap_or(&view.name));
        match self.dice.percent(40) {
            true => self.flush_view(&view.name),
            false => self.send_flush(Statement::new("FLUSH".to_string())),
        }
        true
    }

    pub(super) fn flush_view(&mut self, name: &str) {
        self.send_flush(self.reading(name, Statement::new(format!("FLUSH MATERIALIZED VIEW {name}"))));
    }

    fn send_flush(&mut self, statement: Statement) {
        // A view may be paused, or may be created and fail, before the statement ends.
        let pauses = [Deed::Job, Deed::Lag, Deed::Expire, Deed::Chain, Deed::Carry, Deed::Replace, Deed::Overlap];
        let may_pause =
            self.catalog.jobs.iter().any(|job| job.is_paused) || pauses.iter().any(|action| self.has_action(*action));
        self.send(statement.or_if(may_pause, &["view_not_ready"]).or(&["view_failed"]));
    }

    /// Has the engine compare a view with its query, or an index with its rows.
    pub(super) fn check_fill(&mut self) -> bool {
        let Some(job) = self.job().filter(|job| !self.is_fragile(job)) else { return false };
        self.wait_for(&job);
        self.aim(&topics::CHECK, job.relation());
        let check = Statement::new(format!("ADMIN CHECK {}", job.object()));
        self.push(if job.index.is_some() { check } else { check.without_rows() });
        true
    }
}

/// The query of a view that fails when `quotient` divides by zero.
pub(super) fn dividing(feeder: &Relation, quotient: String) -> Query {
    Query {
        sql: format!("SELECT {quotient} AS q1 FROM {}", feeder.name),
        columns: vec![Term::computed("q1".to_string(), "BIGINT", true)],
        feeders: [feeder.name.clone()].into(),
        has_one_row: false,
        shapes: vec!["may fail"],
    }
}
