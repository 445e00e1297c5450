//! The faults that a run injected and the points that it passed, as its report lists them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::wording::{Wording, is_unnamed};
use crate::text::as_text;

/// The part of a plan that asks for a fault.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The step on this line of the scenario.
    Step(u32),
    /// The rule of this name.
    Rule(String),
    /// The storm's fault of this name, such as `storm 1/crash/3`.
    Storm(String),
    /// The plan's branch of this number, counted from 1.
    Branch(usize),
}

/// One injection of a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedFault {
    /// The step, rule, storm or branch that asked for it.
    pub source: Source,
    /// Its number among the injections of that source, from 1.
    pub nth: u64,
    /// The scenario's word for the fault, such as `power_loss`.
    pub verb: String,
    /// The fault in words, with its targets as the plan names them.
    pub what: String,
    /// Virtual time since the run began, in microseconds.
    pub at_us: u64,
    /// The number of events before it.
    pub events_before: u64,
    /// The number of events when it was complete. For a fault that kills, the number after its last kill.
    pub events_after: u64,
    /// The nodes that its targets resolved to. For a transfer, the leader and then its successor.
    pub victims: Vec<u64>,
    /// The [states](super::victim::VictimState) that at least one victim was in, by name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub victim_states: BTreeSet<String>,
    /// The region of a transfer, or of the event that fired the rule: `t1/0`.
    pub region: Option<String>,
    /// False if it found no target or was muted.
    pub hit: bool,
    /// Whether the plan muted it.
    pub muted: bool,
    /// False for the end of a fault, for changed options and for a rule's statement.
    pub disrupts: bool,
    /// The last event of the engine before it.
    pub anchor: Option<Anchor>,
}

/// An event of the engine, with the counts that a rule needs to fire at it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    /// The event's name.
    pub event: String,
    /// Its node.
    pub node: u64,
    /// Its region, if it has one: `t1/0`.
    pub region: Option<String>,
    /// Virtual time since the run began, in microseconds.
    pub at_us: u64,
    /// Its number among the run's events of that name, from 1.
    pub nth: u64,
    /// Its number among the node's events of that name, from 1.
    pub nth_on_node: u64,
}

/// A moment at which a branch can inject a fault before the node goes on: a durable step, a send or an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// Its number in the run, from 1.
    pub number: u64,
    /// Virtual time since the run began, in microseconds.
    pub at_us: u64,
    /// The node.
    pub node: u64,
    /// What the node does there, such as `before fsync of log segment`.
    pub what: String,
    /// Its circumstances.
    #[serde(default)]
    pub scene: Scene,
}

/// The circumstances of a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scene {
    /// The [states](super::victim::VictimState) of the node, by name.
    pub states: Vec<String>,
    /// Whether a view or an index is being created or filled.
    pub in_fill: bool,
    /// The regions whose leadership can move there, as a scenario names them.
    pub regions: Vec<String>,
}

impl Source {
    /// The branch that it is or was. Shrinking turns a branch into a rule of its name, which must inject the same fault.
    pub(crate) fn branch(&self) -> Option<Source> {
        let source = if let Source::Rule(name) = self { name.parse().ok()? } else { self.clone() };
        matches!(source, Source::Branch(_)).then_some(source)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Step(line) => write!(f, "step {line}"),
            Source::Rule(name) => write!(f, "rule {name}"),
            Source::Storm(name) => write!(f, "fault {name}"),
            Source::Branch(number) => write!(f, "branch {number}"),
        }
    }
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Source, String> {
        let source = match text.split_once(' ') {
            Some(("step", line)) => line.parse().ok().map(Source::Step),
            Some(("rule", name)) => Some(Source::Rule(name.to_string())),
            Some(("fault", name)) => Some(Source::Storm(name.to_string())),
            Some(("branch", number)) => number.parse().ok().map(Source::Branch),
            _ => None,
        };
        source.ok_or_else(|| {
            format!("expected \"step LINE\", \"rule NAME\", \"fault NAME\" or \"branch NUMBER\", found \"{text}\"")
        })
    }
}

as_text!(Source);

impl InjectedFault {
    /// The fault in plain words, with its victims and its source.
    pub(crate) fn line(&self, wording: &Wording) -> String {
        let mut line = wording.plain(&self.what);
        if !self.victims.is_empty() {
            let victims: Vec<String> = self.victims.iter().map(|node| format!("n{node}")).collect();
            line += &format!(" [{}]", victims.join(", "));
        }
        let source = match &self.source {
            Source::Step(line) => format!("step on line {line}"),
            Source::Storm(name) => name.clone(),
            Source::Rule(name) if is_unnamed(name) => name.clone(),
            source => source.to_string(),
        };
        let nth = if self.nth > 1 { format!(", injection {}", self.nth) } else { String::new() };
        format!("{line} ({source}{nth}{})", if self.muted { ", muted" } else { "" })
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Point { number, at_us, node, what, .. } = self;
        write!(f, "{number} {}.{:06} n{node} {what}", at_us / 1_000_000, at_us % 1_000_000)
    }
}
