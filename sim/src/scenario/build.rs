//! Constructors for the tools that make scenarios: the generators, the storms and the shrinker.

use std::path::PathBuf;
use std::str::FromStr;

use super::clients::Clients;
use super::durable::{Durable, FileKind, StepKind, When};
use super::fault::network::MessageFault;
use super::fault::storm::StormKind;
use super::fault::{
    Activity, Cutoff, Death, Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, Hold, MessageEffect, Side,
    SlowLink, Stay,
};
use super::period::{Offset, Period};
use super::progress::FillPlace;
use super::target::{Region, Regions, Target};
use super::trigger::{Sending, Trigger};
use super::{
    Action, Cluster, Disks, DrawnRule, Each, Expect, Rule, Scenario, Statement, Step, Storm, Unknown, Workload,
    WorkloadKind, default_options,
};
use crate::outcome::Outcome;

impl Scenario {
    /// A cluster without steps and claims. Its faults need not have an effect.
    pub(crate) fn blank(nodes: u32) -> Scenario {
        let options = default_options();
        Scenario {
            name: String::new(),
            directory: PathBuf::new(),
            goal: String::new(),
            title: String::new(),
            seeds: Default::default(),
            budget: Scenario::USUAL_BUDGET,
            wait_for_faults: false,
            accept_data_loss: false,
            cluster: Cluster {
                nodes,
                options,
                disks: Disks::default(),
                store: None,
                clients: Clients::new(),
                kafka: None,
                environment: Default::default(),
                first_leaders: Default::default(),
            },
            steps: Vec::new(),
            rules: Vec::new(),
            workloads: Vec::new(),
            storms: Vec::new(),
            expect: Expect {
                result: Vec::new(),
                holds: Vec::new(),
                happened: Vec::new(),
                exempt: Vec::new(),
                may_idle: true,
                scan_percent: None,
                image_percent: None,
                fills: None,
                outcome: Outcome::Pass,
            },
            cells: Vec::new(),
            is_skipped: false,
            picked: Default::default(),
            sources: Vec::new(),
            workload_lines: Vec::new(),
            counted_lines: Default::default(),
            stated_options: Default::default(),
            sql_files: Vec::new(),
        }
    }

    pub(crate) fn add_rule(&mut self, rule: Rule) {
        let name = format!("rule {}", self.rules.len() + 1);
        self.rules.push(DrawnRule { nth_most: rule.nth, rule: Rule { name, ..rule } });
    }

    pub(crate) fn add_workload(&mut self, kind: WorkloadKind, clients: u64, ops: u64, sleep: Option<Period>) {
        let name = format!("workload {}", self.workloads.len() + 1);
        let clients = clients as u32;
        self.workloads.push(Workload {
            name,
            kind,
            forbid: Vec::new(),
            clients,
            ops,
            load_percent: None,
            sleep,
            data: None,
        });
    }

    /// Adds a storm that injects each kind `times` times.
    pub(crate) fn add_storm(
        &mut self,
        kinds: Vec<StormKind>,
        from_ms: u64,
        every_ms: u64,
        times: u64,
        targets: Vec<Target>,
    ) {
        let name = format!("storm {}", self.storms.len() + 1);
        let [from, until, every] = [from_ms, from_ms + times * every_ms, every_ms].map(Period::ms);
        self.storms.push(Storm { name, kinds, after_rule: None, from, until, every, targets });
    }
}

/// The event, kind of request or other word of this name. The name is a constant of the caller, never user input.
pub(crate) fn named<T: FromStr<Err = String>>(name: &str) -> T {
    name.parse().expect("the language has this word")
}

/// The value of an optional duration.
pub(crate) fn millis(ms: u64) -> Option<Period> {
    Some(Period::ms(ms))
}

/// Steps get their lines when their text is parsed.
pub(crate) fn steps(actions: Vec<Action>) -> Vec<Step> {
    actions.into_iter().map(|action| Step::at(0, action)).collect()
}

/// A statement that is resent until it is answered, and accepts any success.
pub(crate) fn statement(sql: &str) -> Statement {
    Statement { sql: sql.to_string(), unknown: Unknown::Retry, ..Statement::default() }
}

/// The leader of the table's first region.
pub(crate) fn leader(table: &str) -> Target {
    Target::Leader(Region::Of(table.to_string(), 0))
}

pub(crate) fn kill(how: fn(Death) -> Fault, target: Target, down_ms: u64) -> Fault {
    how(Death { target, restart_after: millis(down_ms) })
}

pub(crate) fn pause(target: Target, ms: u64) -> Fault {
    Fault::Pause(Stay { target, lasts: millis(ms) })
}

pub(crate) fn isolate(target: Target, ms: u64) -> Fault {
    Fault::Isolate(Cutoff { target, direction: Direction::Both, lasts: millis(ms) })
}

/// Without `to`, the receiver is any other replica, also one that is down.
pub(crate) fn transfer(region: Region, to: Option<Target>) -> Fault {
    Fault::TransferLeader { region: Regions::One(region), to: to.or(Some(Target::RandomNode)), back_after: None }
}

/// A fault of all links of the node. The caller adds its effect.
pub(crate) fn link(node: Target, direction: Direction, lasts: Option<Period>) -> SlowLink {
    SlowLink { node, to: None, direction, latency: None, bytes_per_second: None, loss_percent: 0, lasts }
}

/// Loses the next messages of a kind.
pub(crate) fn cut(kind: &str, side: Side, times: u64) -> Fault {
    Fault::Cut { kind: named(kind), side, nth: 1, times, late: None, from: None, to: None }
}

pub(crate) fn messages(effect: MessageEffect, kinds: &[&str], percent: u64, times: u64, ms: Option<u64>) -> Fault {
    let kinds = kinds.iter().copied().map(named).collect();
    Fault::Messages(MessageFault { effect, kinds, percent, times, delay: ms.map(Period::ms), lasts: None })
}

/// A fault of every matching operation. The caller adds its limits.
pub(crate) fn disk(node: Target, files: FileClass, op: DiskOp, effect: DiskEffect) -> DiskFault {
    DiskFault { node, files, op, nth: 1, times: None, effect, delay: None, lasts: None }
}

pub(crate) fn hold(activity: Activity, node: Option<Target>, nth: u64, ms: u64, within_ms: u64) -> Fault {
    Fault::Hold(Hold { activity, command: None, node, nth, lasts: Period::ms(ms), within: Period::ms(within_ms) })
}

pub(crate) fn clock(node: Target, offset_ms: i64, drift_ppm: i64, freeze: Option<Period>) -> Fault {
    Fault::Clock { node, offset: Offset { ms: offset_ms }, drift_ppm, freeze, lasts: None }
}

pub(crate) fn sending(kind: &str, side: Side, when: When) -> Trigger {
    Trigger::Sending(Sending { when, kind: named(kind), side, node: None })
}

pub(crate) fn durable(file: FileKind, step: StepKind, when: When) -> Trigger {
    Trigger::Durable(Durable { when, step, file, node: None, regions: None })
}

/// A rule that fires once. In a fill, the batches in flight race it. [`Scenario::add_rule`] names it.
pub(crate) fn rule(on: Trigger, nth: u64, fault: Fault) -> Rule {
    let race = matches!(on, Trigger::Fill(_));
    let steps = super::rule_steps::lone(fault);
    Rule { name: String::new(), line: 0, on, nth, times: 1, after: None, at_once: false, race, each: None, steps }
}

pub(crate) fn rule_in_fill(fill: &str, progress: &str, in_each_region: bool, fault: Fault) -> Rule {
    let place = FillPlace { fill: fill.to_string(), progress: named(progress), region: None };
    Rule { each: in_each_region.then_some(Each::Region), ..rule(Trigger::Fill(place), 1, fault) }
}
