//! Rules and waits: they count events, and a rule fires when its count is reached.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use engine::event::Event;
use engine::types::{NodeId, RegionId};

use super::pending::Pendings;
use super::progress::Aim;
use super::turns::Turns;
use super::{Hub, State};
use crate::facts::Model;
use crate::net::Frame;
use crate::outcome::cause::Failed;
use crate::plan::Plan;
use crate::record::fills::extent;
use crate::scenario::condition::Condition;
use crate::scenario::durable::Seen;
use crate::scenario::fault::Fault;
use crate::scenario::order::hold::blocked_steps;
use crate::scenario::rule_steps::lone_fault;
use crate::scenario::steps::fault_of;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Each, Rule, Step};
use crate::text::counted;

/// A rule that has fired, with the steps to run.
#[derive(Clone, Debug)]
pub(crate) struct Firing {
    /// Which rule, for reports.
    pub rule: String,
    /// The delay before the injection.
    pub after: Duration,
    /// Inject the first step before the code that caused the event continues.
    pub at_once: bool,
    pub steps: Vec<Step>,
    /// A hook has injected the first step.
    pub has_begun: bool,
    /// It is a `progress` rule.
    pub holds_a_fill: bool,
    /// The last step waits for something that the hold would keep from happening.
    pub ends_with_a_wait: bool,
    /// Its fill is held at the row that batches of the full size give.
    pub is_at_written_row: bool,
    /// What `it` stands for.
    pub it: It,
    /// The node or region for which the rule counted the event.
    pub by: It,
    /// The region's state at the event. Other faults may change it before this one is injected.
    pub seen: Option<String>,
}

impl Firing {
    pub(crate) fn lone_fault(&self) -> Option<&Fault> {
        lone_fault(&self.steps)
    }

    pub(crate) fn is_script(&self) -> bool {
        self.lone_fault().is_none()
    }

    pub(crate) fn first_fault(&self) -> Option<&Fault> {
        self.steps.first().and_then(fault_of)
    }
}

/// What the event of a rule was about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct It {
    /// Where it happened.
    pub node: Option<NodeId>,
    /// In which region.
    pub region: Option<RegionId>,
}

/// Receives the rules that fire.
pub(crate) type FiringHandler = Arc<dyn Fn(Firing) + Send + Sync>;

/// Looks up the name of a table by its id.
type TableNames<'a> = &'a dyn Fn(u32) -> Option<String>;

/// The rules of a plan, and the conditions that its steps wait for, with their counts.
pub(in crate::run) struct Rules {
    pub(super) armed: Vec<Armed>,
    pub(super) waits: Vec<(Condition, u64)>,
    /// The workloads that wait for a rule to start them.
    held: BTreeSet<String>,
    pub(super) aim: Aim,
    pub(super) turns: Turns,
    pub(in crate::run) pending: Pendings,
    /// The failed steps and statements of rules that the run has not seen yet.
    failures: VecDeque<Failed>,
}

impl Rules {
    pub(super) fn new(plan: &Plan) -> Rules {
        let blocked = blocked_steps(&plan.steps, &Vec::from_iter(&plan.rules));
        let armed = plan.rules.iter().enumerate().map(|(index, rule)| Armed {
            rule: rule.clone(),
            met: BTreeMap::new(),
            struck: 0,
            tasks: 0,
            last_waits: 0,
            ends_with_a_wait: blocked.iter().any(|step| step.rule == index && step.refusal.is_none()),
        });
        let waits = plan.awaited().into_iter().map(|condition| (condition.clone(), 0));
        let names = plan.workloads.iter().map(|workload| workload.name.clone());
        let held = names.filter(|name| plan.rules.iter().any(|rule| rule.starts(name)));
        let (aim, turns, pending) = (Aim::new(plan), Turns::new(plan), Pendings::new(plan));
        let failures = VecDeque::new();
        Rules { armed: armed.collect(), waits: waits.collect(), held: held.collect(), aim, turns, pending, failures }
    }

    /// The rule has started a task that is part of its effect. A firing is one such task.
    pub(in crate::run) fn begin_work(&mut self, rule: &str) {
        self.named(rule).tasks += 1;
    }

    pub(in crate::run) fn end_work(&mut self, rule: &str) {
        self.named(rule).tasks -= 1;
    }

    /// The last step of a script begins to wait for its fill.
    pub(in crate::run) fn begin_last_wait(&mut self, rule: &str) {
        self.named(rule).last_waits += 1;
    }

    pub(in crate::run) fn end_last_wait(&mut self, rule: &str) {
        self.named(rule).last_waits -= 1;
    }

    pub(in crate::run) fn has_open_script(&self) -> bool {
        self.armed.iter().any(|armed| armed.rule.is_script() && armed.tasks > 0)
    }

    /// Whether a firing of the rule has taken effect. For a `progress` rule, [`super::pending`] says what that takes.
    pub(in crate::run) fn has_taken_effect(&self, rule: &str) -> bool {
        let pending = self.pending.all().iter().filter(|one| one.rule == rule && one.is_to_take_effect()).count();
        let open = |armed: &Armed| (armed.tasks - armed.last_waits).max(pending as u64);
        self.armed.iter().any(|armed| armed.rule.name == rule && armed.struck > open(armed))
    }

    pub(in crate::run) fn script_of(&self, rule: &str) -> &[Step] {
        self.armed.iter().find(|armed| armed.rule.name == rule).map_or(&[], |armed| armed.rule.script())
    }

    pub(in crate::run) fn take_failure(&mut self) -> Option<Failed> {
        self.failures.pop_front()
    }

    fn named(&mut self, rule: &str) -> &mut Armed {
        self.armed.iter_mut().find(|armed| armed.rule.name == rule).expect("the rule has fired")
    }

    pub(super) fn step(&mut self, model: &Model, node: NodeId, seen: &Seen) -> Vec<Firing> {
        let region = seen.replica.and_then(|replica| model.replicas.places().get(&replica)).map(|(region, _)| *region);
        self.meet(model, node, region, |trigger, table| match trigger {
            Trigger::Durable(durable) => durable.matches(node, seen, region, table),
            _ => false,
        })
    }

    pub(super) fn sending(&mut self, model: &Model, frame: &Frame) -> Vec<Firing> {
        self.meet(model, frame.from, None, |trigger, _| match trigger {
            Trigger::Sending(sending) => sending.matches(frame),
            _ => false,
        })
    }

    /// Counts an occurrence on `node` for each rule that `is_met` accepts. Returns those that fire.
    fn meet(
        &mut self,
        model: &Model,
        node: NodeId,
        region: Option<RegionId>,
        is_met: impl Fn(&Trigger, TableNames) -> bool,
    ) -> Vec<Firing> {
        let table = |id: u32| model.name(id);
        let met = self.armed.iter_mut().filter(|armed| is_met(&armed.rule.on, &table));
        let mut strikes: Vec<Firing> = met.filter_map(|armed| armed.count(node, region, &table)).collect();
        for strike in &mut strikes {
            strike.seen = standing_of(model, strike.it);
        }
        strikes
    }

    /// The name of each rule that never fired, and a sentence that says why.
    pub(in crate::run) fn unfired(&self, model: &Model) -> Vec<(String, String)> {
        let idle = self.armed.iter().filter(|armed| armed.struck == 0);
        idle.map(|armed| {
            let Rule { name, line, on, nth, .. } = &armed.rule;
            let why = match on {
                Trigger::Fill(place) if *nth > 1 => {
                    format!("it waits for the {place}, in fill number {nth}, and {}", extent(model, &place.fill))
                }
                Trigger::Fill(place) => format!("it waits for the {place}, and {}", extent(model, &place.fill)),
                _ => {
                    format!("{on} happened {}, and it fires at number {nth}", counted(armed.met.values().sum(), "time"))
                }
            };
            let rule = match crate::outcome::wording::is_unnamed(name) {
                true => format!("the rule on line {line}"),
                false => format!("rule \"{name}\" (line {line})"),
            };
            (name.clone(), format!("{rule} never fired: {why}"))
        })
        .collect()
    }
}

/// A rule with what it has counted.
pub(super) struct Armed {
    pub(super) rule: Rule,
    met: BTreeMap<It, u64>,
    struck: u64,
    /// The tasks of its firings that have not ended.
    tasks: u64,
    /// Those of them whose last step waits for the fill. They have taken effect.
    last_waits: u64,
    ends_with_a_wait: bool,
}

impl Hub {
    /// A step or a statement of a rule has failed.
    pub(in crate::run) fn fail_rule(&self, failed: Failed) {
        self.state().rules.failures.push_back(failed);
        self.0.pulse.send_modify(|count| *count += 1);
    }

    /// Lets the workload run. It runs once, however often rules start it.
    pub(in crate::run) fn start_workload(&self, name: &str) {
        self.state().rules.held.remove(name);
        self.note("step", &format!("workload {name} started"));
    }

    /// Whether the workload still waits for a rule.
    pub(in crate::run) fn holds_workload(&self, name: &str) -> bool {
        self.state().rules.held.contains(name)
    }

    pub(in crate::run) async fn until_workload_starts(&self, name: &str) {
        let mut pulse = self.pulse();
        while self.holds_workload(name) && pulse.changed().await.is_ok() {}
    }

    /// Runs a request that the harness hands to a node directly. Its reads count for no claim, and disturb no rest.
    pub(in crate::run) async fn probe<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = Box::pin(request);
        std::future::poll_fn(|cx| {
            let before = self.state().tally.set_probing(true);
            let was_watched = self.state().model.unrest.watch(false);
            let polled = request.as_mut().poll(cx);
            self.state().model.unrest.watch(was_watched);
            self.state().tally.set_probing(before);
            polled
        })
        .await
    }
}

impl State {
    /// Starts to count the events of `condition`. Returns the counter's number.
    pub(crate) fn count(&mut self, condition: &Condition) -> usize {
        if let Some(at) = self.rules.waits.iter().position(|(known, _)| known == condition) {
            return at;
        }
        self.rules.waits.push((condition.clone(), 0));
        self.rules.waits.len() - 1
    }

    /// How often the condition of the counter was met.
    pub(crate) fn counted(&self, counter: usize) -> u64 {
        self.rules.waits[counter].1
    }

    /// How often the named rule has fired.
    pub(crate) fn struck(&self, rule: &str) -> u64 {
        self.rules.armed.iter().filter(|armed| armed.rule.name == rule).map(|armed| armed.struck).sum()
    }

    /// Takes back a firing whose victim was already dead. The rule's next event counts instead.
    pub(crate) fn take_back(&mut self, strike: &Firing) {
        if let Some(id) = self.rules.pending.get_mut(&strike.rule, strike.it.region).map(|pending| pending.id) {
            self.rules.pending.excuse(id, &strike.rule);
        }
        if let Some(source) = strike.it.region {
            self.journal.missed(&mut self.model, source, &strike.rule);
        }
        for armed in self.rules.armed.iter_mut().filter(|armed| armed.rule.name == strike.rule) {
            armed.struck = armed.struck.saturating_sub(1);
            if let Some(met) = armed.met.get_mut(&strike.by) {
                *met = met.saturating_sub(1);
            }
        }
    }
}

/// How the region of a rule's event stands now, in words that are the same in every run.
pub(super) fn standing_of(model: &Model, it: It) -> Option<String> {
    let region = it.region?;
    let name = match model.names().get(&region.table().0) {
        Some(table) => format!("{table}/{}", region.number()),
        None => region.to_string(),
    };
    let rows = if model.unanswered(region) > 0 { "with" } else { "without" };
    Some(format!("{name}, {rows} writes in flight"))
}

impl Armed {
    pub(super) fn hear(&mut self, node: NodeId, event: &Event, table: TableNames) -> Option<Firing> {
        match &self.rule.on {
            Trigger::Event(condition) if condition.matches(node, event, table, None) => {
                self.count(node, event.region(), table)
            }
            _ => None,
        }
    }

    /// Whether the rule has counted an occurrence for this node or region.
    pub(super) fn has_met(&self, by: It) -> bool {
        self.met.get(&by).is_some_and(|met| *met > 0)
    }

    /// Counts one occurrence of the rule's trigger.
    pub(super) fn count(&mut self, node: NodeId, region: Option<RegionId>, table: TableNames) -> Option<Firing> {
        let it = It { node: Some(node), region };
        let by = match &self.rule.each {
            None => It::default(),
            Some(Each::Node) => It { node: Some(node), region: None },
            Some(Each::Region) => It { node: None, region },
            Some(Each::RegionOf(name)) => {
                let region = region.filter(|region| table(region.table().0).as_ref() == Some(name))?;
                It { node: None, region: Some(region) }
            }
            Some(Each::Replica) => it,
        };
        let met = self.met.entry(by).or_default();
        *met += 1;
        // Beside `progress`, `nth` selects the fill.
        let nth = if matches!(self.rule.on, Trigger::Fill(_)) { 1 } else { self.rule.nth };
        if *met < nth || *met >= nth + self.rule.times {
            return None;
        }
        self.struck += 1;
        self.tasks += 1;
        Some(Firing {
            rule: self.rule.name.clone(),
            after: self.rule.after.map_or(Duration::ZERO, |after| after.duration()),
            at_once: self.rule.at_once,
            steps: self.rule.steps.clone(),
            has_begun: false,
            holds_a_fill: matches!(self.rule.on, Trigger::Fill(_)),
            ends_with_a_wait: self.ends_with_a_wait,
            is_at_written_row: false,
            it,
            by,
            seen: None,
        })
    }
}
