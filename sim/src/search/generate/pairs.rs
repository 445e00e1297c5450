//! A run for one row of the table of overlaps: an operation meets one or two faults, and the cluster then works on.
//!
//! No code here knows a particular pair, and no fault is held back. So such a run is *loose*: each statement may get
//! any error, and only the oracles and the endings judge it.

use super::dice::Dice;
use super::operations::triggers;
use super::script::ANY_ERROR;
use super::stage::Cast;
use super::walk::Walk;
use crate::scenario::build::{self, millis, named};
use crate::scenario::ending::{self, Ending};
use crate::scenario::fault::Fault;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::overlap::Operation;
use crate::scenario::period::Period;
use crate::scenario::target::Target;
use crate::scenario::{Action, Statement, Unknown};
use crate::statement::{Kind, kind};

/// The row of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub operation: Operation,
}

impl Pair {
    /// The operations that move or erase replicas come more often.
    pub(super) fn draw(dice: &Dice) -> Pair {
        use Operation::*;
        let weight = |operation: &Operation| match operation {
            Recover => 36,
            Rebuild => 26,
            Move => 20,
            Repair => 18,
            CatchUp => 10,
            Reshape | SetReplicas | Scrub => 6,
            Fill | Refill | Ship => 3,
            _ => 1,
        };
        let rows = Vec::from_iter(Operation::ALL.iter().map(|operation| (*operation, weight(operation))));
        Pair { operation: dice.weighted(&rows) }
    }
}

impl Walk {
    pub(super) fn meet_faults(&mut self) -> bool {
        let Some(Pair { operation }) = self.pair else { return false };
        self.is_loose = true;
        let mut kinds = vec![self.draw_fault_kind(None)];
        if self.dice.percent(85) {
            kinds.push(self.draw_fault_kind(None));
        }
        let [before, after] = [false, true].map(|is_after| self.draw_neighbour(is_after));
        let cast = self.set_stage(operation, &kinds);
        before.into_iter().chain(after).for_each(|neighbour| self.prepare_operation(neighbour));
        if let Some(neighbour) = before {
            self.operate(neighbour, &cast);
            self.join_all();
        }

        let first = self.steps.len();
        if !self.operate(operation, &cast) || self.steps.len() == first {
            return false;
        }
        self.join_all();
        for kind in kinds {
            self.place_fault(kind, operation, first, &cast);
        }
        self.note("operation", operation.name());
        // The node may have a new or a repaired replica by now.
        if self.dice.percent(40) {
            self.hand_backdrop_to(&cast.target());
        }

        if let Some(neighbour) = after {
            self.operate(neighbour, &cast);
        }
        self.work_on(&cast);
        true
    }

    /// Another row next to the operation. One before it leaves a state, and one after it meets the faults that stay.
    fn draw_neighbour(&self, is_after: bool) -> Option<Operation> {
        let weight = |operation: Operation| match operation {
            Operation::Recover | Operation::Rebuild | Operation::Scrub => 0,
            // The replica stays closed.
            Operation::Close if !is_after => 12,
            // These need the most of a node that is still sick.
            Operation::CatchUp | Operation::Repair if is_after => 16,
            _ => 1,
        };
        let rows = Vec::from_iter(Operation::ALL.iter().copied().map(|operation| (operation, weight(operation))));
        self.dice.percent(70).then(|| self.dice.weighted(&rows))
    }

    /// Injects a fault before the steps from `first` on, among them, or at one of the operation's events.
    fn place_fault(&mut self, kind: StormKind, operation: Operation, first: usize, cast: &Cast) {
        let trigger = self.dice.any(triggers(operation).iter().copied()).filter(|_| self.dice.percent(15));
        let target = if trigger.is_some() && self.dice.percent(40) { Target::It } else { self.draw_target(kind, cast) };
        // A spare node has no file to damage yet, so the damage happens to those that arrive.
        let is_empty = target == cast.target() && cast.node > cast.founders;
        let needs_files = matches!(kind, StormKind::Corrupt | StormKind::Rot);
        let kind = if is_empty && needs_files { StormKind::MisdirectedWrite } else { kind };
        let fault = self.draw_fault(kind, target);
        self.note("fault", fault.verb());
        if let Some(trigger) = trigger {
            self.note("rule", &kind.to_string());
            return self.scenario.add_rule(build::rule(named(trigger), self.dice.spread(1, 4), fault));
        }

        let last = self.steps.len() as u64 - 1;
        let at = if self.dice.percent(55) { first } else { self.dice.range(first as u64, last) as usize };
        match self.steps[at].clone() {
            Action::Sql(statement) if statement.start.is_none() && self.dice.percent(35) => {
                let name = self.name("s");
                let started = Action::Sql(Statement { start: Some(name.clone()), ..statement });
                let pause = Action::Sleep(Period::ms(self.dice.spread(1, 500)));
                self.steps.splice(at..=at, [started, pause, Action::Fault(fault), Action::Join(name)]);
            }
            _ => _ = self.steps.splice(at..at, self.spread_damage(fault)),
        }
    }

    /// Uses the old tables and a new one, beside whatever the faults have left.
    fn work_on(&mut self, cast: &Cast) {
        self.write_everywhere(cast);
        if self.dice.percent(25) {
            self.create_spread_table(self.draw_shape());
        }
        // A start reads the files that a running node does not.
        if self.dice.percent(20) {
            let target = self.dice.pick(&[cast.target(), cast.target(), Target::EveryNode]);
            self.inject(build::kill(self.dice.pick(&[Fault::Crash, Fault::PowerLoss]), target, 100));
        }
        self.push(Statement::new(format!("SELECT * FROM {}", cast.subject)));
        // The walk does not know which replicas have left. The first tables have the ids after meta's.
        if self.pair.is_some_and(|pair| triggers(pair.operation).contains(&"ReplicaSetAside")) && self.dice.percent(40)
        {
            for _ in 0..3 {
                self.send_sql(format!("SELECT * FROM sys.trash_{}", cast.founders + self.dice.range(1, 8)));
            }
        }
        self.sleep(self.dice.spread(1_000, 45_000));
    }

    /// Adds the endings, and lets each step get any answer.
    pub(super) fn end_loosely(&mut self) {
        self.join_all();
        self.steps.retain(|step| !matches!(step, Action::Wait(_) | Action::Check(_)));
        // `outlast` ends the steps if one takes five times as long.
        let attempt_ms = ["election_max_ms", "rpc_timeout_ms", "retry_max_ms"].map(|name| self.settings.most(name));
        let attempt_ms: u64 = attempt_ms.iter().sum();
        for step in &mut self.steps {
            match step {
                Action::Sql(statement) => {
                    let is_long = matches!(kind(&statement.sql), Some(Kind::AdminRecover | Kind::WaitForCluster));
                    let within_ms = statement.within.map_or(u64::MAX, |within| within.ms);
                    let within_ms = within_ms.min(attempt_ms * if is_long { 4 } else { 2 });
                    *statement = std::mem::take(statement).within(within_ms).or(ANY_ERROR);
                }
                Action::Load(load) => {
                    (load.within, load.unknown, load.pieces) = (millis(attempt_ms), Unknown::Ignore, false)
                }
                _ => {}
            }
        }

        let mut parts = vec![Ending::Outlast];
        parts.extend((self.nodes >= 3 && self.dice.percent(35)).then_some(Ending::LoseAnother));
        parts.push(Ending::Settle);
        let drawn = ending::draw(self.dice.range(0, u64::from(u32::MAX)));
        let is_cheap = |part: &Ending| !matches!(part, Ending::Settle | Ending::SickMinority | Ending::LoseMinority);
        parts.extend(
            self.dice.any(drawn.into_iter().filter(is_cheap)).filter(|_| self.nodes >= 3 && self.dice.percent(30)),
        );
        self.steps.extend(parts.into_iter().map(Action::Ending));
    }
}
