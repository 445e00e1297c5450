//! Turns a rule in a fill into a script, so that the fill stands still around the rule's fault or writes.
//!
//! A held page keeps its memory, so a script waits for no other fill, and sleeps only briefly.

use super::admin::{NODE_WITHIN_MS, REPLICA_FAILED};
use super::dice::Dice;
use super::script::RACED;
use super::walk::Walk;
use crate::scenario::fault::Fault;
use crate::scenario::period::Period;
use crate::scenario::progress::Progress;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Statement, build};
use crate::statement::facts;

const SLEEP_MS_MAX: u64 = 1_500;

impl Walk {
    /// May change a finished walk. The draws have their own stream.
    pub(super) fn add_script(&mut self, seed: u64) {
        let dice = Dice::new(seed ^ (13 << 60));
        let candidates = (0..self.scenario.rules.len()).filter(|at| can_hold(&self.scenario.rules[*at].rule));
        let Some(at) = dice.any(candidates).filter(|_| dice.percent(50)) else { return };
        let rule = self.scenario.rules[at].rule.clone();
        let own = match rule.lone_fault().expect("it can be held") {
            Fault::Sql(_) => self.writes_of(&rule, &dice),
            fault => Some(vec![Action::Fault(fault.clone())]),
        };
        let Some(own) = own else { return };

        // Only a first step gets lost and late batches, so a fault often stays first.
        let before = if dice.percent(50) { dice.range(1, 2) } else { 0 };
        let after = dice.range(u64::from(before == 0), 2);
        let pauses = |count| Vec::from_iter((0..count).map(|_| pause(&dice)));
        let steps = build::steps([pauses(before), own, pauses(after)].concat());

        let rule = &mut self.scenario.rules[at].rule;
        rule.race = false;
        rule.edit_steps(|own| *own = steps);
        self.note("trigger", "progress with a script");
    }

    /// The rule's writes as steps, maybe with a compaction of the versions that the fill needs.
    ///
    /// None: the rule has another statement, or the writes may not be answered before the calm, which waits for a script.
    fn writes_of(&self, rule: &Rule, dice: &Dice) -> Option<Vec<Action>> {
        let of_steps =
            self.steps.iter().filter_map(|step| if let Action::Fault(fault) = step { Some(fault) } else { None });
        let mut faults = of_steps.chain(self.scenario.rules.iter().flat_map(|drawn| drawn.rule.faults()));
        if self.faults.destroy_data() || faults.any(|fault| fault.properties().awaits.is_some()) {
            return None;
        }

        let written = |sql: &String| facts(sql).filter(|facts| facts.kind.is_write())?.writes;
        let statements = rule.statements();
        let tables = statements.iter().map(written).collect::<Option<Vec<String>>>()?;
        let mut steps = Vec::from_iter(statements.iter().map(|sql| Action::Sql(build::statement(sql))));
        if dice.percent(50) {
            steps.extend(["FLUSH", "COMPACT"].map(|verb| admin(format!("ADMIN {verb} TABLE {}", tables[0]))));
        }
        Some(steps)
    }
}

/// Whether the rule is no script yet, and a batch may follow its place.
fn can_hold(rule: &Rule) -> bool {
    let Trigger::Fill(place) = &rule.on else { return false };
    rule.after.is_none()
        && rule.lone_fault().is_some()
        && matches!(place.progress, Progress::Percent { percent: ..100, .. } | Progress::Rows { .. })
}

/// A sleep, or a look at the stopped fill.
fn pause(dice: &Dice) -> Action {
    match dice.percent(50) {
        true => Action::Sleep(Period::ms(dice.spread(1, SLEEP_MS_MAX))),
        false => admin(dice.pick(&["SHOW JOBS", "SELECT * FROM sys.fills"]).to_string()),
    }
}

fn admin(sql: String) -> Action {
    Action::Sql(beside_any_step(Statement::new(sql)))
}

/// The statement may run beside any step of the walk.
pub(super) fn beside_any_step(statement: Statement) -> Statement {
    statement.within(NODE_WITHIN_MS).or(REPLICA_FAILED).or(RACED)
}
