//! Changes to a run that keep everything before them: muted faults and branches.
//!
//! Deleting a fault from a plan removes a task and a timer, which changes the schedule from the start. A muted fault keeps
//! both, so the run is the same up to the moment of that fault.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Plan, check_share};
use crate::outcome::injected::{InjectedFault, Source};
use crate::scenario::Action;
use crate::scenario::steps::all_steps;
use crate::text::{as_text, one_of};

/// A fault that is not injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mute {
    /// The step, rule, storm or branch that asks for it.
    pub source: Source,
    /// Only this injection of the source, counted from 1. `None` mutes all of them.
    pub nth: Option<u64>,
}

/// A place in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// Right after this line of the file `events`. 0 is the start.
    Event(u64),
    /// At the [point](crate::outcome::injected::Point) of this number.
    Point(u64),
}

impl Mute {
    /// Mutes every injection of `source`.
    pub fn all(source: Source) -> Mute {
        Mute { source, nth: None }
    }

    /// Mutes this injection only.
    pub fn one(fault: &InjectedFault) -> Mute {
        Mute { source: fault.source.clone(), nth: Some(fault.nth) }
    }

    /// Whether it mutes the `nth` injection of `source`.
    pub(crate) fn covers(&self, source: &Source, nth: u64) -> bool {
        self.source == *source && self.nth.is_none_or(|muted| muted == nth)
    }
}

impl Plan {
    /// Every step, rule, storm fault and branch that asks for a fault.
    pub fn sources(&self) -> Vec<Source> {
        let steps = all_steps(&self.steps).into_iter().filter(|step| matches!(step.action, Action::Fault(_)));
        let branches = (1..).zip(&self.branches).filter(|(_, branch)| branch.fault.is_some());
        (steps.map(|step| Source::Step(step.id())))
            .chain(self.rules.iter().map(|rule| Source::Rule(rule.name.clone())))
            .chain(self.faults.iter().map(|fault| Source::Storm(fault.name.clone())))
            .chain(branches.map(|(number, _)| Source::Branch(number)))
            .collect()
    }

    pub(super) fn check_branches(&self) -> Result<(), String> {
        let sources = self.sources();
        for Mute { source, nth } in &self.mutes {
            if !sources.contains(source) {
                let names: Vec<String> = sources.iter().map(Source::to_string).collect();
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                return Err(format!("mute: {}", one_of("the source of a fault", &source.to_string(), &names)));
            }
            if *nth == Some(0) {
                return Err(format!("mute of {source}: nth = 0: injections are counted from 1"));
            }
        }
        for (number, branch) in (1..).zip(&self.branches) {
            let name = Source::Branch(number).to_string();
            match (&branch.fault, branch.at) {
                (None, _) if branch.reseed.is_none() && !branch.mute_later => {
                    return Err(format!("{name} changes nothing: add `reseed`, `mute_later` or `do`"));
                }
                (None, _) => {}
                (Some(_), At::Event(_)) => {
                    return Err(format!("{name}: `do` needs at = \"point N\"; `sim replay --points` lists the points"));
                }
                (Some(fault), At::Point(_)) => {
                    self.check_targets(&name, &fault.targets(), true)?;
                    check_share(&name, fault)?;
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            At::Event(number) => write!(f, "event {number}"),
            At::Point(number) => write!(f, "point {number}"),
        }
    }
}

impl FromStr for At {
    type Err = String;

    fn from_str(text: &str) -> Result<At, String> {
        match text.split_once(' ').map(|(kind, number)| (kind, number.parse())) {
            Some(("event", Ok(number))) => Ok(At::Event(number)),
            Some(("point", Ok(number @ 1..))) => Ok(At::Point(number)),
            _ => Err(format!("expected \"event N\" (from 0) or \"point N\" (from 1), found \"{text}\"")),
        }
    }
}

as_text!(At);
