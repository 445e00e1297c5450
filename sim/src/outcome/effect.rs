//! The effect of one item of a scenario, as a number. One rule decides whether the summary names the item. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::text::{counted, period};

/// What an effect counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Unit {
    /// The rows that writes have changed.
    Rows,
    /// The times that a write of a step or a rule has changed a row.
    Writes,
    /// The same in a workload. It draws its keys, so half of them may miss.
    DrawnWrites,
    /// The columns that a load has filled.
    Columns,
    /// The keys that a readable view has ever had.
    ViewRows,
    Firings,
    /// The injections that have met work.
    Injections,
    /// The faults of a storm that began before the calm.
    StormFaults,
    /// The milliseconds, hits or crashes of a fault with a written end.
    Ms,
    Hits,
    Crashes,
    /// The different keys among the rows of a load.
    Keys,
    /// Whether a fault has met an unfinished fill.
    FaultsInFills,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Effect {
    pub unit: Unit,
    /// The statement, if the item may have several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<String>,
    pub done: u64,
    /// The number that the file states. None: any effect will do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub asked: Option<u64>,
    /// The cause of a shortfall, or its remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// The effects of one item. It has at most one for each unit and part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Effects(Vec<Effect>);

impl Unit {
    /// The edit that ends a shortfall, for an effect without a hint of its own.
    fn edit(self) -> Option<&'static str> {
        match self {
            Unit::Rows => Some("give it rows to change (a step may expect `rows = 0`)"),
            Unit::Writes => Some("vary its keys, or lower `repeat` or `times`"),
            Unit::DrawnWrites => Some("draw its keys with `value_of`"),
            Unit::ViewRows => Some("write a row that its query returns"),
            _ => None,
        }
    }
}

impl Effect {
    pub(crate) fn new(unit: Unit, done: u64) -> Effect {
        Effect { unit, part: None, done, asked: None, hint: None }
    }

    pub(crate) fn of(self, asked: u64) -> Effect {
        Effect { asked: Some(asked), ..self }
    }

    /// Keeps `hint` if the effect falls short.
    pub(crate) fn or_else(self, hint: impl ToString) -> Effect {
        Effect { hint: self.falls_short().then(|| hint.to_string()), ..self }
    }

    /// Whether the item had no effect, or less than the file states.
    pub(crate) fn falls_short(&self) -> bool {
        let asked = self.asked.unwrap_or(1);
        match self.unit {
            // If no write has changed a row, `Rows` says so.
            Unit::Writes => (1..asked).contains(&self.done),
            Unit::DrawnWrites => (1..asked.div_ceil(2)).contains(&self.done),
            _ => self.done < asked,
        }
    }

    fn missing(&self) -> u64 {
        let is_stated = self.falls_short() && self.unit != Unit::DrawnWrites;
        if is_stated { self.asked.unwrap_or(0).saturating_sub(self.done) } else { 0 }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (done, asked) = (self.done, self.asked.unwrap_or(self.done));
        let rows = if done == 0 { "no row".to_string() } else { counted(done, "row") };
        let share = |noun| match self.asked {
            Some(asked) => format!("{done} of {}", counted(asked, noun)),
            None => counted(done, noun),
        };
        let subject = self.part.as_deref().unwrap_or("it");
        match self.unit {
            Unit::Rows => write!(f, "{subject} changed {rows}"),
            Unit::Writes | Unit::DrawnWrites => write!(f, "{subject} changed a row {}", share("time")),
            Unit::Columns => write!(f, "it filled {}", share("column")),
            Unit::Keys => {
                let keys = counted(done, "key");
                write!(f, "{} of its {asked} rows replaced an earlier one, because they have {keys}", asked - done)
            }
            Unit::ViewRows => write!(f, "it had {rows} to read"),
            Unit::FaultsInFills if done == 0 => f.write_str("no fault met an unfinished fill"),
            Unit::FaultsInFills => f.write_str("a fault met an unfinished fill"),
            Unit::Firings => write!(f, "it fired {}", share("time")),
            Unit::Injections => write!(f, "{} had an effect", share("injection")),
            Unit::StormFaults => write!(f, "the calm came after {done} of its {}", counted(asked, "fault")),
            Unit::Ms => write!(f, "it was lifted after {} of {}", period(done), period(asked)),
            Unit::Hits => write!(f, "it was lifted after {}", share("hit")),
            Unit::Crashes => write!(f, "it was lifted after {done} of {asked} crashes"),
        }?;
        match self.hint.as_deref().or(self.unit.edit()) {
            Some(hint) if self.hint.is_some() || self.falls_short() => write!(f, ": {hint}"),
            _ => Ok(()),
        }
    }
}

impl Effects {
    /// Adds an effect of the same run.
    pub(crate) fn add(&mut self, effect: Effect) {
        match self.find(&effect) {
            Ok(at) => {
                let sum = &mut self.0[at];
                sum.done += effect.done;
                sum.asked = sum.asked.zip(effect.asked).map(|(one, other)| one + other);
            }
            Err(at) => self.0.insert(at, effect),
        }
    }

    /// Adds the effects of another part of the same run.
    pub(crate) fn add_all(&mut self, other: Effects) {
        other.0.into_iter().for_each(|effect| self.add(effect));
    }

    /// Adds one execution of a write, which `unit` counts. `number` is its place among the item's statements.
    pub(crate) fn add_write(&mut self, unit: Unit, number: Option<u32>, rows: u64) {
        for effect in [Effect::new(Unit::Rows, rows), Effect::new(unit, rows.min(1)).of(1)] {
            self.add(Effect { part: number.map(|number| format!("statement {number}")), ..effect });
        }
    }

    /// Adds another run. The run that misses most of a stated number stands for both, or else the one that did most.
    pub(crate) fn merge(&mut self, other: &Effects) {
        let rank = |effect: &Effect| (effect.missing(), effect.done, effect.hint.clone());
        for effect in &other.0 {
            match self.find(effect) {
                Ok(at) if rank(effect) > rank(&self.0[at]) => self.0[at] = effect.clone(),
                Ok(_) => {}
                Err(at) => self.0.insert(at, effect.clone()),
            }
        }
    }

    pub(crate) fn fall_short(&self) -> bool {
        self.0.iter().any(Effect::falls_short)
    }

    /// The effects that fall short. If none does, all.
    pub(crate) fn shown(&self) -> impl Iterator<Item = &Effect> {
        let has_shortfall = self.fall_short();
        let says_nothing = |it: &Effect| matches!(it.unit, Unit::Writes | Unit::DrawnWrites) && it.asked == Some(1);
        self.0.iter().filter(move |effect| effect.falls_short() == has_shortfall && !says_nothing(effect))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn find(&self, effect: &Effect) -> Result<usize, usize> {
        self.0.binary_search_by(|known| (known.unit, &known.part).cmp(&(effect.unit, &effect.part)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_shows_a_stated_number_that_one_run_misses_and_an_effect_that_all_lack() {
        let rows = |done| Effect::new(Unit::Rows, done);
        let second = Effect { part: Some("statement 2".into()), ..rows(0) };
        let crashes = |done| Effect::new(Unit::Injections, done).of(5);
        let writes = |done| Effect::new(Unit::Writes, done).of(5);
        let drawn = |done| Effect::new(Unit::DrawnWrites, done).of(5);
        for (runs, falls_short, text) in [
            ([rows(0), rows(0)], true, "it changed no row: give it rows to change (a step may expect `rows = 0`)"),
            ([rows(0), rows(3)], false, "it changed 3 rows"),
            ([second.or_else("a hint"), rows(3)], true, "statement 2 changed no row: a hint"),
            (
                [writes(5), writes(4)],
                true,
                "it changed a row 4 of 5 times: vary its keys, or lower `repeat` or `times`",
            ),
            ([drawn(1), drawn(2)], true, "it changed a row 2 of 5 times: draw its keys with `value_of`"),
            ([drawn(1), drawn(3)], false, "it changed a row 3 of 5 times"),
            ([crashes(5), crashes(4)], true, "4 of 5 injections had an effect"),
            ([crashes(5), crashes(5)], false, "5 of 5 injections had an effect"),
        ] {
            for order in [[0, 1], [1, 0]] {
                let mut sweep = Effects::default();
                order.iter().for_each(|at| sweep.merge(&Effects(vec![runs[*at].clone()])));
                assert_eq!(sweep.fall_short(), falls_short, "{text}");
                assert_eq!(Vec::from_iter(sweep.shown().map(Effect::to_string)), [text]);
            }
        }
    }
}
