//! What a written scenario can still demand under drawn options and leaders. Pure.
//!
//! They change how long things take, which events occur, and which regions a fault hits. They do not change the rows
//! that a statement writes, so more expectations remain than under an [added fault](super::relax).
//!
//! Expected rows are compared unless a write may be lost, a table has a TTL, or a rule without `fill` sends SQL. The
//! rows of a query that reads the cluster's state or the clock are never compared.
//!
//! Fills, topics and workloads advance in the background. With one of them, comparing stops at a sleep, a wait or a
//! fault. It resumes at the next FLUSH, WAIT FOR, or wait for a ready view.
//!
//! A script keeps its breakpoint, so its rows are compared wherever it expects them, also those of `sys.fills`. The run
//! drops them if the drawn options have stopped the fill at another row.

use super::relax::{depends_on_timing, relax_and_tell, sets_ttl, varies_at_a_breakpoint};
use super::{Origin, Plan};
use crate::scenario::answer::{DEADLINE, PARTIAL, UNKNOWN_OUTCOME};
use crate::scenario::steps::{all_steps, each_step};
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Statement, Step, Unknown, Until};
use crate::statement::{Kind, kind};

/// Drawn options may swap files every few milliseconds. Scans after each swap would take most of the run.
const SCAN_PERCENT: u64 = 10;

impl Plan {
    /// Lets the batches in flight race each lone fault in a fill.
    pub(crate) fn free_the_races(&mut self) {
        for rule in self.rules.iter_mut().filter(|rule| !rule.is_script()) {
            rule.race = matches!(rule.on, Trigger::Fill(_));
        }
    }

    /// Makes the steps patient, and removes the expected rows that depend on drawn values.
    pub(crate) fn loosen(&mut self) {
        let written = self.clone();
        relax_and_tell(self);
        self.origin = Origin::Varied;
        self.flatten_timeouts(&written);
        self.allow_for_retention();
        self.free_the_races();
        self.expect.scan_percent.get_or_insert(SCAN_PERCENT);

        // The run reports what becomes of each claim and fault.
        self.expect.happened.clone_from(&written.expect.happened);
        self.expect.may_idle = written.expect.may_idle;
        if self.rows_may_differ() {
            self.expect.holds.clear();
        } else {
            self.restore_expected_rows(&written);
            self.restore_rows_of_scripts(&written);
        }
        self.note_dropped(&written.demands());
    }

    /// Whether timing may decide which rows the tables have.
    pub(crate) fn rows_may_differ(&self) -> bool {
        let is_open = |step: &Step| match &step.action {
            Action::Sql(one) => {
                let may_be_lost = one.unknown == Unknown::Ignore || one.accepts(&[DEADLINE, UNKNOWN_OUTCOME, PARTIAL]);
                may_be_lost && kind(&one.sql) != Some(Kind::Query) || sets_ttl(&one.sql)
            }
            Action::Load(load) => load.unknown == Unknown::Ignore,
            _ => false,
        };
        // A wait in a script times out because of the hold.
        let is_wait =
            |step: &&Step| matches!(&step.action, Action::Sql(one) if kind(&one.sql).is_some_and(Kind::is_wait));
        let mut steps = all_steps(&self.steps).into_iter().chain(self.scripted_steps().filter(|step| !is_wait(step)));
        let is_timed = |rule: &Rule| rule.is_a_client() && !matches!(rule.on, Trigger::Fill(_));
        steps.any(is_open) || self.rules.iter().any(is_timed)
    }

    /// The name and the value of each drawn setting.
    pub(crate) fn drawn_values(&self) -> Vec<(&str, toml::Value)> {
        let value = |name: &str| {
            let cluster = toml::Table::try_from(&self.cluster).ok()?;
            cluster.get(name).or_else(|| cluster.get("options")?.get(name)).cloned()
        };
        self.drawn.iter().filter_map(|name| Some((name.as_str(), value(name)?))).collect()
    }

    /// A node's removal waits `version_keep_ms` for the scans of a replaced view. The file cannot know a drawn value.
    fn allow_for_retention(&mut self) {
        if !self.drawn.iter().any(|name| name == "version_keep_ms") {
            return;
        }
        let keep_ms = self.cluster.options.version_keep_ms;
        let budget = &mut self.budget;
        each_step(&mut self.steps, &mut |step| {
            if let Action::Sql(one) = &mut step.action
                && kind(&one.sql) == Some(Kind::WaitForCluster)
                && one.unknown == Unknown::Retry
                && let Some(within) = &mut one.within
            {
                within.ms = within.ms.saturating_add(keep_ms);
                budget.ms = budget.ms.saturating_add(keep_ms);
            }
        });
    }

    fn restore_expected_rows(&mut self, written: &Plan) {
        let has_background = self.has_fill() || self.cluster.kafka.is_some() || !self.workloads.is_empty();
        let mut originals = all_steps(&written.steps).into_iter();
        // After a sleep, an event or a fault, a step may count on how far the background has come.
        let mut is_timed = false;
        each_step(&mut self.steps, &mut |step| {
            let original = &originals.next().expect("relaxing keeps every step").action;
            match original {
                Action::Sql(one) if kind(&one.sql).is_some_and(|kind| kind.is_wait() || kind == Kind::Flush) => {
                    is_timed = false
                }
                Action::Wait(wait) if matches!(wait.until, Until::Ready(_)) => is_timed = false,
                Action::Sleep(_) | Action::Wait(_) | Action::Fault(_) => is_timed = has_background,
                _ => {}
            }

            if let Action::Sql(statement) = &mut step.action
                && !is_timed
                && !depends_on_timing(&statement.sql)
            {
                restore(statement, original);
            }
        });
    }

    fn restore_rows_of_scripts(&mut self, written: &Plan) {
        for (rule, written) in self.rules.iter_mut().zip(&written.rules).filter(|(rule, _)| rule.is_exact()) {
            let mut originals = all_steps(written.script()).into_iter();
            each_step(rule.script_mut(), &mut |step| {
                let original = &originals.next().expect("relaxing keeps every step").action;
                if let Action::Sql(statement) = &mut step.action
                    && !varies_at_a_breakpoint(&statement.sql)
                {
                    restore(statement, original);
                }
            });
        }
    }
}

/// Makes a relaxed statement expect the rows that its `original` step does.
fn restore(statement: &mut Statement, original: &Action) {
    match original {
        Action::Sql(one) => {
            statement.rows = one.rows;
            statement.returns.clone_from(&one.returns);
            statement.one_of.clone_from(&one.one_of);
        }
        Action::Check(_) => statement.rows = Some(0),
        _ => {}
    }
}
