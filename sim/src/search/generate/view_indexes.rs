//! An index on a view. It joins a walk of any kind after its last action, so it also meets that walk's rules, outages
//! and endings.

use super::catalog::{Job, Relation};
use super::dice::Dice;
use super::fills::INDEXES_MAX;
use super::topics;
use super::walk::Walk;
use crate::scenario::Statement;

/// Of the runs that end with a view, the percentage that index it.
const PERCENT: u64 = 20;
/// Selects the stream of draws.
const STREAM: u64 = 0x49_4458 << 32;

impl Walk {
    /// The draws have their own stream, so that a run without such an index does not depend on them.
    pub(super) fn add_view_index(&mut self, seed: u64) {
        let dice = std::mem::replace(&mut self.dice, Dice::new(seed ^ STREAM));
        if let Some(view) = self.relation(Relation::is_view).filter(|_| self.dice.percent(PERCENT)) {
            self.begin_view_index(&view);
            for _ in 0..self.dice.range(3, 7) {
                // A cancelled job drops its view.
                if self.catalog.get(&view.name).is_none() {
                    break;
                }
                self.use_view_index(&view);
                self.after_action();
            }
            self.act_on(&view, Walk::self_check);
        }
        self.dice = dice;
    }

    /// Creates the index on a view that is ready, or on one that still fills.
    fn begin_view_index(&mut self, view: &Relation) {
        match self.dice.range(0, 3) {
            0 if self.has_no_reader(view) => _ = self.act_on(view, Walk::refill),
            0 | 1 => {}
            _ => self.job_of(&view.name).into_iter().for_each(|job| self.wait_for(&job)),
        }
        let is_filling = self.job_of(&view.name).is_some_and(|job| !job.is_ready);
        self.note("view index", if is_filling { "while the view fills" } else { "of a ready view" });
        self.index_view(view);
    }

    fn index_view(&mut self, view: &Relation) {
        let name = self.name("x");
        if !self.is_terse && !self.faults.only_intrude {
            self.aim_at_progress(&name, view);
        }
        self.create_index_on(name, view, None);
    }

    /// Changes the view's rows, and then takes one action on the view or on its indexes.
    fn use_view_index(&mut self, view: &Relation) {
        self.write_to(view);
        self.dice.pick(&[Walk::insert_range, Walk::update, Walk::delete][..])(self);
        match self.dice.range(0, 11) {
            0 if self.has_no_reader(view) => {
                self.act_on(view, Walk::refill);
                self.note("view index", "refilled");
            }
            1 | 2 if self.has_no_reader(view) && !view.is_fragile => self.replace_indexed_view(view),
            3 => self.change_indexes(view),
            4 => _ = self.control_job(),
            5 => _ = self.check_fill(),
            6 => self.flush_of(view),
            7 => self.act(true),
            _ => {
                // A read uses the index only when both are ready.
                for job in self.jobs_in(view).into_iter().filter(|job| !job.is_ready) {
                    self.wait_for(&job);
                }
                self.act_on(view, self.dice.pick(&[Walk::self_check, Walk::read][..]));
            }
        }
    }

    /// Gives the view a successor with the same query. Its indexes may change before the switch.
    fn replace_indexed_view(&mut self, view: &Relation) {
        let Some(job) = self.job_of(&view.name) else { return };
        self.wait_for(&job);
        self.join_all();
        self.aim_at_switch(view);
        self.aim(&topics::VIEW_FILL, &view.name);
        self.faults.created(view);
        self.push(Statement::new(format!("REFILL MATERIALIZED VIEW CONCURRENTLY {}", view.name)));
        self.note("view index", "replaced");

        // The rate limit of the definition applies again.
        let job = Job { is_ready: false, is_paused: false, is_limited: true, ..job };
        self.catalog.put_job(job.clone());
        if self.dice.percent(60) {
            self.change_indexes(view);
            self.write_to(view);
            self.note("view index", "changed during a replacement");
        }
        self.wait_for(&job);
        self.join_all();
    }

    /// Adds an index, or drops one.
    fn change_indexes(&mut self, view: &Relation) {
        let indexes = Vec::from_iter(self.jobs_in(view).into_iter().filter(|job| job.index.is_some()));
        match indexes.len() >= INDEXES_MAX || !indexes.is_empty() && self.dice.percent(30) {
            true => self.drop_job(&self.dice.pick(&indexes)),
            false => self.index_view(view),
        }
    }

    /// The jobs of the view and of its indexes.
    fn jobs_in(&self, view: &Relation) -> Vec<Job> {
        self.catalog.jobs.iter().filter(|job| job.relation() == view.name).cloned().collect()
    }

    fn has_no_reader(&self, view: &Relation) -> bool {
        self.catalog.readers(&view.name).is_empty()
    }
}
