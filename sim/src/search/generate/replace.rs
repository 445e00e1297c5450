//! The episode in which a successor replaces a view, while clients write its tables and read it.

use super::catalog::{Job, Relation};
use super::script::{JOB_FAILED, VIEW_FAILED};
use super::topics;
use super::walk::Walk;
use crate::scenario::build::named;
use crate::scenario::{Action, Statement, Until, Wait};

impl Walk {
    pub(super) fn replace_view(&mut self) -> bool {
        let old = self.relation(|view| view.is_view() && self.catalog.readers(&view.name).is_empty());
        let Some(old) = old else { return false };
        let Some(job) = self.job_of(&old.name) else { return false };
        self.wait_for(&job);
        self.join_all();

        // This observer keeps the old definition until after the switch.
        self.read_either(1, &old);
        let (new, job) = self.start_successor(&old, job);
        let either = Relation { is_fragile: old.is_fragile || new.is_fragile, ..new };

        // Sometimes the successor is lost while the old view is closed for it.
        let loses_successor = !either.is_fragile && self.dice.percent(20);
        if loses_successor {
            let until = Until::Event(named("ProcedureStep with step = closing"));
            self.steps.push(Action::Wait(Wait { until, within: crate::plan::deadline::DEADLINE }));
            self.push(Statement::new(format!("CANCEL JOB OF {}", old.name)).or(&["unsupported"]));
            self.read_either(1, &either);
            self.catalog.put_job(job.clone());
            self.join_all();
            self.drop_job(&job);
            return true;
        }

        // Other actions cannot know which columns and regions the name has meanwhile.
        self.catalog.remove(&old.name);
        for _ in 0..self.dice.range(2, 6) {
            self.dice.pick(&[Walk::insert_some, Walk::insert_some, Walk::update, Walk::delete][..])(self);
            match self.dice.range(0, 5) {
                0 | 1 => self.read_either(2, &either),
                2 if !either.is_fragile => self.flush_view(&old.name),
                3 => self.act(true),
                _ => self.short_sleep(),
            }
        }
        self.catalog.put(either.clone());
        self.catalog.put_job(job.clone());

        let is_cancelled = self.dice.percent(15);
        if is_cancelled {
            // After the switch it is too late.
            let cancel = Statement::new(format!("CANCEL JOB OF {}", old.name)).or(&["unsupported"]);
            self.push(cancel.or_if(either.is_fragile, JOB_FAILED));
        } else {
            if self.dice.percent(20) {
                self.control(Job { is_paused: true, ..job.clone() }, "PAUSE", "");
                self.read_either(2, &either);
            }
            self.wait_for(&job);
        }
        self.read_either(1, &either);

        // Later steps must know which view has the name.
        self.join_all();
        if is_cancelled || either.is_fragile {
            self.drop_job(&job);
        }
        true
    }

    /// Sends one of the two statements, and returns the successor with its job.
    fn start_successor(&mut self, old: &Relation, job: Job) -> (Relation, Job) {
        self.aim_at_switch(old);
        self.catalog.remove(&old.name);
        let feeder = self.relation(|_| true).filter(|_| self.dice.percent(50));
        let Some(feeder) = feeder else {
            let mut sql = format!("REFILL MATERIALIZED VIEW CONCURRENTLY {}", old.name);
            let resizes = old.regions > 1 && self.dice.percent(50);
            if resizes {
                sql += &format!(" WITH (regions = {})", old.regions + 1);
            }
            self.note("view", "refilled concurrently");
            self.faults.created(old);
            self.catalog.put(old.clone());
            self.aim(&topics::VIEW_FILL, &old.name);
            self.push(Statement::new(sql).or_if(resizes, &["partition_rule"]).or_if(old.is_fragile, VIEW_FAILED));
            // The rate limit of the definition applies again.
            return (old.clone(), Job { is_ready: false, is_paused: false, is_limited: true, ..job });
        };

        let failing = self.failing_query(&feeder).filter(|_| self.dice.percent(20));
        let may_fail = failing.is_some();
        let query = failing.unwrap_or_else(|| self.query(&feeder, true));
        self.note("view", "replaced");
        self.catalog.put(old.clone());
        self.create_view_of(old.name.clone(), query, may_fail);
        self.catalog.get(&old.name).cloned().zip(self.job_of(&old.name)).expect("the view was just created")
    }

    /// A read that must succeed, whichever view answers it.
    fn read_either(&mut self, observer: usize, view: &Relation) {
        let read = Statement::new(format!("SELECT * FROM {}", view.name));
        let read = read.or_if(view.is_fragile, VIEW_FAILED).or_if(view.is_fragile, &["view_not_ready"]);
        let read = self.by_observer(observer, read);
        self.send(read);
    }
}
