//! Passes over faults.
//!
//! A storm's fault first becomes a timed rule: one that waits for the start of the first node and then for a time.
//! It then becomes a step or a rule at an event, if the failure survives that.

use std::collections::BTreeSet;

use super::steps::{Side, change_step, insert, remove_lines, round_periods};
use super::{Edit, edit, in_chunks, ladder};
use crate::outcome::injected::{InjectedFault, Source};
use crate::plan::Plan;
use crate::reduce::shrink::goal::Goal;
use crate::reduce::shrink::parts::{ends, free_line, retain_everywhere};
use crate::reduce::shrink::search::{Found, Seen};
use crate::scenario::build::{self, named};
use crate::scenario::condition::Condition;
use crate::scenario::fault::network::MessageFault;
use crate::scenario::fault::requests::FrameKind;
use crate::scenario::fault::{Death, Fault, MessageEffect};
use crate::scenario::period::Period;
use crate::scenario::steps::{all_steps, each_step, fault_of};
use crate::scenario::target::Target;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, DrawnRule, Rule, Scenario, Storm, Until, Wait};

/// Rules act from the first step on, so a rule's `after` counts from there if its event came earlier, as this one does.
const START: &str = "NodeStarted";

/// Up to so many faults are edited one by one.
const FEW: usize = 4;

/// A fault of a step, a rule or a storm.
#[derive(Clone)]
enum Origin {
    Line(u32),
    Storm(String),
}

/// The scenario without any fault, and without the steps that wait for one.
pub(crate) fn without_faults(scenario: &Scenario) -> Scenario {
    let mut calm = Scenario { storms: Vec::new(), ..scenario.clone() };
    retain_everywhere(&mut calm, &|step| fault_of(step).is_none_or(|fault| matches!(fault, Fault::Sql(_))));
    if calm != *scenario {
        let waits = |action: &Action| {
            matches!(action, Action::Wait(Wait { until: Until::Event(_) | Until::Fired(_) | Until::Down(_), .. }))
        };
        retain_everywhere(&mut calm, &|step| !waits(&step.action));
    }
    calm
}

/// Replaces the storms by the faults that they injected.
pub(super) fn expand(_: &Found, goal: &Goal, _: usize) -> Vec<Edit> {
    let profile = goal.profile;
    let no_faults = edit(|scenario, _| *scenario = without_faults(scenario));
    let expanded = edit(move |scenario, best| {
        if !scenario.storms.iter().all(is_single) {
            let plan = Plan::resolve_as(scenario, best.seed, profile);
            expand_storms(scenario, &plan, &best.seen);
        }
    });
    vec![no_faults, expanded]
}

/// Replaces the storms of `scenario` by the faults of storms and branches that a run of `plan` injected.
pub(crate) fn expand_storms(scenario: &mut Scenario, plan: &Plan, seen: &Seen) {
    scenario.storms.clear();
    let start_us = seen.script.begun.values().min().copied().unwrap_or_default();
    for injected in seen.faults.iter().filter(|injected| injected.hit) {
        let after = Period::ms(injected.at_us.saturating_sub(start_us) / 1000);
        let (name, fault) = match &injected.source {
            Source::Storm(name) => match plan.faults.iter().find(|planned| planned.name == *name) {
                Some(planned) if planned.repairable => {
                    // Only a storm limits damage to what the replicas can repair, so the fault stays one.
                    if let Some(Ok(kind)) = planned.label().rsplit_once('/').map(|(_, kind)| kind.parse()) {
                        let targets = planned.fault.targets().into_iter().cloned().collect();
                        scenario.add_storm(vec![kind], after.ms, 1, 1, targets);
                    }
                    continue;
                }
                planned => (name.clone(), planned.map(|planned| planned.fault.clone())),
            },
            Source::Branch(number) => {
                (injected.source.to_string(), plan.branches.get(number - 1).and_then(|branch| branch.fault.clone()))
            }
            Source::Step(_) | Source::Rule(_) => continue,
        };
        let Some(mut fault) = fault.filter(|_| scenario.rules.iter().all(|drawn| drawn.rule.name != name)) else {
            continue;
        };
        // A storm's receiver may be down. A rule has to ask for that.
        if let (Fault::TransferLeader { to, .. }, Source::Storm(_)) = (&mut fault, &injected.source) {
            to.get_or_insert(Target::RandomNode);
        }
        let rule = Rule { name, line: free_line(scenario), after: Some(after), ..build::rule(named(START), 1, fault) };
        scenario.rules.push(DrawnRule { rule, nth_most: 1 });
    }
}

fn is_single(storm: &Storm) -> bool {
    storm.kinds.len() == 1 && storm.until.ms - storm.from.ms == 1
}

fn is_timed(rule: &Rule) -> bool {
    let at_start =
        matches!(&rule.on, Trigger::Event(on) if on.event == START && on.node.is_none() && on.fields.is_empty());
    let is_lone = rule.lone_fault().is_some_and(|fault| !fault.needs_event());
    at_start && (rule.nth, rule.times) == (1, 1) && rule.each.is_none() && is_lone
}

fn injections<'a>(seen: &'a Seen, rule: &'a Rule) -> impl Iterator<Item = &'a InjectedFault> {
    seen.faults.iter().filter(|injected| matches!(&injected.source, Source::Rule(name) if *name == rule.name))
}

/// Removes the rules that did nothing before the failure, and the time of storms after it.
pub(super) fn remove_idle(scenario: &mut Scenario, seen: &Seen) {
    let ends = ends(scenario);
    scenario.rules.retain(|DrawnRule { rule, .. }| {
        let has_begun = rule.script().first().is_some_and(|step| seen.script.begun.contains_key(&step.id()));
        ends.contains(&rule.line) || has_begun || injections(seen, rule).next().is_some()
    });
    scenario.storms.retain(|storm| storm.from.ms <= seen.at_ms);
}

/// Removes faults. The end of a fault goes with it.
pub(super) fn remove(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let scenario = &best.scenario;
    let (verbs, origins): (Vec<&str>, Vec<Origin>) = origins(scenario).into_iter().unzip();
    let mut edits = Vec::new();
    // Most failures need faults of one verb only.
    for kept in BTreeSet::from_iter(&verbs).into_iter().filter(|_| origins.len() > FEW) {
        let others = verbs.iter().zip(&origins).filter(|(verb, _)| *verb != kept);
        let gone: Vec<Origin> = others.map(|(_, origin)| origin.clone()).collect();
        edits.push(edit(move |scenario, _| remove_origins(scenario, &gone)));
    }
    edits.extend(in_chunks(&origins, round + 1, remove_origins));

    // A storm that could not be expanded: its other kinds keep their faults.
    let kinds = scenario.storms.iter().filter(|storm| !is_single(storm)).flat_map(|storm| storm.kinds.clone());
    edits.extend(in_chunks(&kinds.collect::<Vec<_>>(), round, |scenario, gone| {
        scenario.storms.iter_mut().for_each(|storm| storm.kinds.retain(|kind| !gone.contains(kind)));
        scenario.storms.retain(|storm| !storm.kinds.is_empty());
    }));
    edits
}

/// The faults of steps, and the lone ones of rules, with their lines.
fn by_line(scenario: &Scenario) -> Vec<(u32, &Fault)> {
    let steps = all_steps(&scenario.steps).into_iter().filter_map(|step| Some((step.id(), fault_of(step)?)));
    steps.chain(scenario.rules.iter().filter_map(|drawn| Some((drawn.rule.line, drawn.rule.lone_fault()?)))).collect()
}

/// The faults that are not the end of another one, with their verbs.
fn origins(scenario: &Scenario) -> Vec<(&'static str, Origin)> {
    let ends = ends(scenario);
    let faults = by_line(scenario).into_iter().filter(|(line, _)| !ends.contains(line));
    let storms = scenario.storms.iter().map(|storm| ("storm", Origin::Storm(storm.name.clone())));
    faults.map(|(line, fault)| (fault.verb(), Origin::Line(line))).chain(storms).collect()
}

fn remove_origins(scenario: &mut Scenario, gone: &[Origin]) {
    for origin in gone {
        match origin {
            Origin::Line(line) => remove_lines(scenario, &[*line]),
            Origin::Storm(name) => scenario.storms.retain(|storm| storm.name != *name),
        }
    }
}

/// Makes each `messages` fault hit fewer kinds of request, and depend less on chance.
pub(super) fn narrow(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    let are_few = origins(&best.scenario).len() <= FEW;
    for (line, fault) in by_line(&best.scenario).into_iter().filter(|_| are_few) {
        let Fault::Messages(fault) = fault else { continue };
        let kinds: Vec<(u32, FrameKind)> = fault.kinds.iter().map(|kind| (line, *kind)).collect();
        edits.extend(in_chunks(&kinds, round + 1, |scenario, gone| {
            let stays = |kind: &FrameKind| gone.iter().all(|(_, other)| other != kind);
            change_messages(scenario, gone[0].0, &|fault| {
                // An empty list means all kinds.
                if fault.kinds.iter().any(stays) {
                    fault.kinds.retain(stays);
                }
            });
        }));
        // More lost or late requests could stall a correct engine. More copies cannot.
        if fault.effect == MessageEffect::Repeat {
            edits.push(edit(move |scenario, _| change_messages(scenario, line, &|fault| fault.percent = 100)));
        }
    }
    edits
}

fn change_messages(scenario: &mut Scenario, line: u32, change: &dyn Fn(&mut MessageFault)) {
    each_step(&mut scenario.steps, &mut |step| match &mut step.action {
        Action::Fault(Fault::Messages(fault)) if step.line.number() == line => change(fault),
        _ => {}
    });
    for drawn in scenario.rules.iter_mut().filter(|drawn| drawn.rule.line == line) {
        change_faults(&mut drawn.rule, &|fault| {
            if let Fault::Messages(fault) = fault {
                change(fault);
            }
        });
    }
}

/// Ties each timed fault to a step or to the last event before it.
pub(super) fn anchor(best: &Found, _: &Goal, _: usize) -> Vec<Edit> {
    let timed = best.scenario.rules.iter().filter(|drawn| is_timed(&drawn.rule)).map(|drawn| drawn.rule.line);
    let timed: Vec<u32> = timed.collect();
    let as_steps = |lines: Vec<u32>, side| edit(move |scenario, best| into_steps(scenario, &best.seen, &lines, side));
    let mut edits = vec![as_steps(timed.clone(), Side::After)];
    // Each of many faults costs runs, and most of them will still be removed.
    for line in timed.iter().copied().filter(|_| timed.len() <= FEW) {
        edits.extend([as_steps(vec![line], Side::After), as_steps(vec![line], Side::Before)]);
        edits.push(edit(move |scenario, best| {
            let rules = scenario.rules.iter_mut().filter(|drawn| drawn.rule.line == line && is_timed(&drawn.rule));
            rules.for_each(|drawn| onto_event(drawn, &best.seen));
        }));
    }
    edits
}

fn into_steps(scenario: &mut Scenario, seen: &Seen, lines: &[u32], side: Side) {
    let rules = scenario.rules.iter().map(|drawn| &drawn.rule);
    let rules = rules.filter(|rule| lines.contains(&rule.line) && is_timed(rule) && !rule.is_a_client());
    let moved = rules.filter_map(|rule| {
        Some((rule.line, (injections(seen, rule).next()?.at_us, Action::Fault(rule.lone_fault()?.clone()))))
    });
    let (gone, new): (Vec<u32>, Vec<(u64, Action)>) = moved.unzip();
    if !new.is_empty() {
        insert(scenario, seen, new, side, 1);
        remove_lines(scenario, &gone);
    }
}

fn onto_event(DrawnRule { rule, nth_most }: &mut DrawnRule, seen: &Seen) {
    let first = injections(seen, rule).next().and_then(|injected| Some((injected.at_us, injected.anchor.clone()?)));
    let Some((at_us, anchor)) = first else { return };
    let Ok(condition) = Condition::of(&anchor.event) else { return };
    let after = Period::ms(at_us.saturating_sub(anchor.at_us) / 1000);
    (rule.on, rule.after) = (Trigger::Event(condition), (after.ms > 0).then_some(after));
    (rule.nth, *nth_most) = (anchor.nth, anchor.nth);
}

/// Makes each fault happen once, earlier, and in its mildest form.
pub(super) fn simplify(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    for DrawnRule { rule, .. } in &best.scenario.rules {
        let line = rule.line;
        edits.push(change_rule(line, |rule| (rule.times, rule.each) = (1, None)));
        edits.extend(
            ladder(rule.times, round)
                .into_iter()
                .map(|n| change_rule(line, move |rule| rule.times = rule.times.min(n))),
        );
        edits.extend(MILDER.map(|milder| change_rule(line, move |rule| change_faults(rule, &milder))));
        // If it came earlier it could block statements that must end before it does.
        if !rule.open_faults().is_empty() {
            continue;
        }
        edits.extend(
            ladder(rule.nth, round).into_iter().map(|n| change_rule(line, move |rule| rule.nth = rule.nth.min(n))),
        );
        edits.push(change_rule(line, |rule| rule.after = None));
        for sooner in rule.after.map(round_periods).unwrap_or_default() {
            edits.push(change_rule(line, move |rule| rule.after = rule.after.min(Some(sooner))));
        }
    }
    for step in all_steps(&best.scenario.steps).into_iter().filter(|step| fault_of(step).is_some()) {
        edits.extend(MILDER.map(|milder| {
            change_step(step.id(), move |action| {
                if let Action::Fault(fault) = action {
                    milder(fault);
                }
            })
        }));
    }
    for storm in best.scenario.storms.iter().filter(|storm| is_single(storm)) {
        for sooner in round_periods(storm.from) {
            let name = storm.name.clone();
            edits.push(edit(move |scenario, _| {
                let later = scenario.storms.iter_mut().filter(|storm| storm.name == name && storm.from > sooner);
                later.for_each(|storm| (storm.from, storm.until) = (sooner, Period::ms(sooner.ms + 1)));
            }));
        }
    }
    edits
}

/// Changes that make a fault milder or shorter. A fault without an end keeps its target, which its end may name.
const MILDER: [fn(&mut Fault); 4] = [
    |fault| {
        if let Fault::CrashLoop { target, every, .. } = fault {
            *fault = Fault::Crash(Death { target: target.clone(), restart_after: Some(*every) });
        }
    },
    |fault| {
        if let Fault::PowerLoss(death) = fault {
            *fault = Fault::Crash(death.clone());
        }
    },
    |fault| {
        if let Fault::PowerLoss(death) | Fault::Crash(death) = fault
            && death.restart_after.is_some()
            && matches!(death.target, Target::EveryNode | Target::RandomNode)
        {
            death.target = Target::Node(1);
        }
    },
    |fault| {
        if let Fault::PowerLoss(death) | Fault::Crash(death) = fault {
            death.restart_after = death.restart_after.min(Some(Period::ms(100)));
        }
    },
];

fn change_faults(rule: &mut Rule, change: &dyn Fn(&mut Fault)) {
    each_step(&mut rule.steps, &mut |step| {
        if let Action::Fault(fault) = &mut step.action {
            change(fault);
        }
    });
}

fn change_rule(line: u32, change: impl Fn(&mut Rule) + 'static) -> Edit {
    edit(move |scenario, _| {
        for drawn in scenario.rules.iter_mut().filter(|drawn| drawn.rule.line == line) {
            change(&mut drawn.rule);
            // As the file will be read.
            drawn.rule.edit_steps(|_| ());
            drawn.nth_most = drawn.rule.nth;
        }
    })
}
