//! Storms and rules. Each rule waits for a trigger that is certain to occur, and the steps outlast every storm.

use super::views::{Index, View};
use super::{Dice, sleep, sql};
use crate::scenario::build::{self, named};
use crate::scenario::durable::{FileKind, StepKind, When};
use crate::scenario::fault::Side;
use crate::scenario::fault::storm::StormKind;
use crate::scenario::target::{Region, Target};
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Rule, Scenario};

/// Storms that a seed has at most.
const STORMS: u64 = 2;

/// The faults of rules. The first two can take effect within an event. The last needs a fill.
const FAULTS: [(StormKind, Target); 7] = [
    (StormKind::PowerLoss, Target::It),
    (StormKind::Crash, Target::It),
    (StormKind::PowerLoss, Target::Leader(Region::Meta)),
    (StormKind::PowerLoss, Target::EveryNode),
    (StormKind::Pause, Target::It),
    (StormKind::Isolate, Target::It),
    (StormKind::TransferLeader, Target::Leader(Region::It)),
];

/// Durable steps, with the number of times that each occurs at least.
const DURABLE: [(FileKind, StepKind, u64); 3] = [
    (FileKind::LogSegment, StepKind::Fsync, 30),
    (FileKind::Sst, StepKind::Fsync, 1),
    (FileKind::ManifestDelta, StepKind::Rename, 1),
];

/// Events with the number of times that each comes at least: in every scenario, with a view, with an index.
const ALWAYS: &[(&str, u64)] = &[("ProcedureStep", 5), ("Applied", 20), ("Appended", 30), ("BecameLeader", 1)];
const WITH_VIEW: &[(&str, u64)] = &[("RoundStarted", 1), ("BatchSent", 1), ("LegLive", 1), ("ViewReady", 1)];
const WITH_INDEX: &[(&str, u64)] = &[("IndexComplete", 1)];

/// Places in a fill.
const PROGRESS: &[&str] =
    &["0%", "first batch", "25%", "50%", "90%", "100%", "end of round 1", "50% of round 2", "going live"];

pub(super) fn add_rules(dice: &Dice, scenario: &mut Scenario, views: &[View], indexes: &[Index]) {
    let nodes = scenario.cluster.nodes;
    let fault = |name: &str, draw: &str, choices: usize| {
        let ms = dice.spread(format_args!("{name}/time"), 100, 12_000);
        let (kind, target) = dice.pick(format_args!("{name}/{draw}"), &FAULTS[..choices]).clone();
        kind.draw(target, nodes, ms, build::millis(ms))
    };

    let mut events = ALWAYS.to_vec();
    events.extend(if !views.is_empty() { WITH_VIEW } else { &[] });
    events.extend(if !indexes.is_empty() { WITH_INDEX } else { &[] });
    for (event, most) in events.into_iter().filter(|(event, _)| dice.has("rule", event)) {
        let fault = fault(&format!("rule/{event}"), "strike", 6);
        let nth = dice.range(format_args!("rule/{event}/nth"), 1, most);
        let at_once = fault.is_a_death() && fault.needs_event() && dice.has("at once", event);
        scenario.add_rule(Rule { at_once, ..build::rule(named(event), nth, fault) });
    }

    let fills = views.iter().map(|view| &view.name).chain(indexes.iter().map(|index| &index.name));
    for fill in fills.filter(|fill| dice.has("progress", fill)) {
        let progress = dice.pick(format_args!("progress/{fill}/place"), PROGRESS);
        let fault = fault(&format!("progress/{fill}"), "fault", FAULTS.len());
        scenario.add_rule(build::rule_in_fill(fill, progress, dice.has("progress of each region", fill), fault));
    }

    // These names only select draws. Other names would give each seed another scenario.
    let sides = if scenario.cluster.nodes > 1 { Side::ALL } else { &[] };
    let mut at_moment = |name: String, most, trigger: &dyn Fn(When) -> Trigger| {
        if dice.has("moment", &name) {
            let on = trigger(*dice.pick(format_args!("{name}/when"), When::ALL));
            let nth = dice.range(format_args!("{name}/nth"), 1, most);
            scenario.add_rule(build::rule(on, nth, fault(&name, "strike", 2)));
        }
    };
    for (file, step, most) in DURABLE {
        let name = format!(r#"durable = {{ file = "{file}", step = "{step}", when = "WHEN" }}"#);
        at_moment(name, most, &|when| build::durable(file, step, when));
    }
    for side in sides {
        let name = format!(r#"sending = {{ kind = "append", side = "{side}", when = "WHEN" }}"#);
        at_moment(name, 30, &|when| build::sending("append", *side, when));
    }
}

/// The number of the storm that wipes a disk. A second wipe could destroy a majority.
pub(super) fn wiping(dice: &Dice, nodes: u64) -> Option<u64> {
    let fits = nodes >= StormKind::Wipe.least_nodes().into();
    (1..=STORMS).find(|number| fits && dice.has(&format!("storm {number}"), StormKind::Wipe))
}

/// A long scenario has no brokers, and its statements must succeed. Its storms destroy data,
/// so the peers may lack the lost end of a log.
pub(super) fn storm_kinds() -> Vec<StormKind> {
    StormKind::ALL
        .iter()
        .copied()
        .filter(|kind| !kind.needs_kafka() && !kind.refuses_statements() && *kind != StormKind::LoseLogEnd)
        .collect()
}

pub(super) fn add_storms(dice: &Dice, scenario: &mut Scenario) {
    let nodes = scenario.cluster.nodes;
    let targets = [&[][..], &[], &[Target::RandomNode, Target::EveryNode], &[build::leader("t1"), Target::Node(1)]];
    for number in 1..=STORMS {
        let name = format!("storm {number}");
        let range = |what: &str, least, most| dice.range(format_args!("{name}/{what}"), least, most);
        let mut kinds = storm_kinds();
        kinds.retain(|kind| dice.has(&name, kind) && kind.least_nodes() <= nodes);
        kinds.retain(|kind| *kind != StormKind::Wipe || wiping(dice, nodes.into()) == Some(number));
        if !kinds.is_empty() {
            let targets = dice.pick(format_args!("{name}/targets"), &targets).to_vec();
            let every = range("every", 1_500, 6_000);
            scenario.add_storm(kinds, range("from", 100, 6_000), every, range("strikes", 2, 4), targets);
        }
    }
}

/// Steps after the last storm. Each node writes, syncs, reads and sends, so a fault that is still armed has an effect.
pub(super) fn outlast(scenario: &Scenario) -> Vec<Action> {
    let Some(until) = scenario.storms.iter().map(|storm| storm.until).max() else { return Vec::new() };
    let nodes = scenario.cluster.nodes;
    let table = "afterwards (k BIGINT PRIMARY KEY)";
    let options = "memtable_rows = 1, flush_interval = '200ms', compaction_active_runs = 1";
    let mut steps = vec![sleep(until.ms), sql(&format!("CREATE TABLE {table} WITH (replicas = {nodes}, {options})"))];
    steps.extend((1..=4).flat_map(|k| [sql(&format!("INSERT INTO afterwards VALUES ({k})")), sleep(800)]));
    steps
}
