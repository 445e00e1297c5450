//! Passes over the steps.

use super::{Edit, edit, in_chunks, ladder};
use crate::outcome::Outcome;
use crate::reduce::shrink::goal::Goal;
use crate::reduce::shrink::parts::{ends, free_line, made_by};
use crate::reduce::shrink::search::{Found, Seen};
use crate::reduce::shrink::sql::Sql;
use crate::scenario::period::Period;
use crate::scenario::steps::{all_steps, each_step, retain_steps};
use crate::scenario::{Action, Scenario, Step, Unknown};

/// A `repeat` of at most this many steps in all is written out.
const UNROLLED: usize = 24;

/// Where a new step goes if its moment falls into a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
}

/// Removes what the failing run never got to, and what could fail for no bug once the timing changes.
pub(super) fn cut_tail(_: &Found, goal: &Goal, _: usize) -> Vec<Edit> {
    let failed = goal.line;
    let parts: [fn(&mut Scenario, &Found, Option<u32>); 5] = [
        |scenario, best, _| remove_unreached(scenario, &best.seen),
        |scenario, best, _| super::faults::remove_idle(scenario, &best.seen),
        |scenario, best, _| super::clients::cut_unsent(scenario, &best.seen),
        |scenario, best, failed| replace_open_wait(scenario, &best.seen, failed),
        |scenario, _, failed| retry_all(scenario, failed),
    ];
    let all = edit(move |scenario, best| parts.iter().for_each(|part| part(scenario, best, failed)));
    std::iter::once(all).chain(parts.map(|part| edit(move |scenario, best| part(scenario, best, failed)))).collect()
}

fn remove_unreached(scenario: &mut Scenario, seen: &Seen) {
    let ends = ends(scenario);
    let is_needed = |step: &Step| ends.contains(&step.id()) || matches!(step.action, Action::Join(_));
    retain_steps(&mut scenario.steps, &|step| seen.script.begun.contains_key(&step.id()) || is_needed(step));
}

/// Nothing shows that a wait which the failure interrupted would have ended. A sleep does.
fn replace_open_wait(scenario: &mut Scenario, seen: &Seen, failed: Option<u32>) {
    each_step(&mut scenario.steps, &mut |step| {
        let is_open = !seen.script.done.contains_key(&step.id()) && Some(step.id()) != failed;
        if let (Action::Wait(_), Some(begun), true) = (&step.action, seen.script.begun.get(&step.id()), is_open) {
            step.action = Action::Sleep(Period::ms((seen.at_ms.saturating_sub(begun / 1000) / 1000 + 2) * 1000));
        }
    });
}

/// A fault may now fall into any statement, so each must survive a lost answer.
fn retry_all(scenario: &mut Scenario, failed: Option<u32>) {
    if super::without_faults(scenario) == *scenario {
        return;
    }
    scenario.each_listed_step(&mut |step| match &mut step.action {
        _ if Some(step.line.number()) == failed => {}
        Action::Sql(one) if one.error.is_some() || one.unknown == Unknown::Ignore => {}
        Action::Sql(one) if one.node.is_some() => one.unknown = Unknown::Ignore,
        Action::Sql(one) => (one.unknown, one.within) = (Unknown::Retry, None),
        Action::Load(load) => (load.unknown, load.within) = (Unknown::Retry, None),
        _ => {}
    });
}

/// Removes tables, views and indexes, each with all that names it.
pub(super) fn remove_relations(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let made = all_steps(&best.scenario.steps).into_iter().filter(|step| made_by(step).is_some());
    let (tables, others): (Vec<&Step>, Vec<&Step>) = made.partition(|step| is_table(step));
    let lines = |steps: Vec<&Step>| steps.iter().map(|step| step.id()).collect::<Vec<u32>>();
    let tables = lines(tables);
    // Most failures need one table.
    let all_but = tables.iter().filter(|_| tables.len() > 2).map(|kept| {
        let gone: Vec<u32> = tables.iter().copied().filter(|line| line != kept).collect();
        edit(move |scenario, _| remove_lines(scenario, &gone))
    });
    let each = tables.iter().rev().copied().map(|line| edit(move |scenario, _| remove_lines(scenario, &[line])));
    let each = each.filter(|_| tables.len() > 1 || round > 0);
    all_but.chain(each).chain(in_chunks(&lines(others), round + 1, remove_lines)).collect()
}

/// Whether the step is a CREATE TABLE.
pub(super) fn is_table(step: &Step) -> bool {
    matches!(&step.action, Action::Sql(one) if Sql::parse(&one.sql).is_some_and(|sql| sql.starts_with(&["create", "table"])))
}

/// Removes the steps that are neither faults nor definitions, and shortens each `repeat`.
pub(super) fn remove(best: &Found, goal: &Goal, round: usize) -> Vec<Edit> {
    let steps = all_steps(&best.scenario.steps);
    let is_plain = |step: &&&Step| match step.action {
        Action::Fault(_) | Action::Join(_) | Action::Repeat { .. } => false,
        _ => Some(step.id()) != goal.line && made_by(step).is_none(),
    };
    let lines: Vec<u32> = steps.iter().filter(is_plain).map(|step| step.id()).collect();
    let mut edits = in_chunks(&lines, round, remove_lines);
    for step in steps {
        let (Action::Repeat { times, .. }, line, failed) = (&step.action, step.id(), goal.line) else { continue };
        edits.extend(ladder(u64::from(*times), round).into_iter().map(|fewer| {
            change_step(line, move |action| {
                if let Action::Repeat { times, .. } = action {
                    *times = (*times).min(fewer as u32);
                }
            })
        }));
        edits.push(edit(move |scenario, _| unroll(scenario, line, failed)));
    }
    edits
}

fn unroll(scenario: &mut Scenario, line: u32, failed: Option<u32>) {
    let is_repeat = |step: &Step| step.id() == line && matches!(step.action, Action::Repeat { .. });
    let Some(at) = scenario.steps.iter().position(is_repeat) else { return };
    let Action::Repeat { times, steps } = &scenario.steps[at].action else { return };
    let count = *times as usize * steps.len();
    if count > UNROLLED {
        return;
    }
    let mut written: Vec<Step> = steps.iter().cycle().take(count).cloned().collect();
    let mut free = free_line(scenario)..;
    each_step(&mut written, &mut |step| {
        if Some(step.id()) != failed {
            step.line = crate::outcome::line::Line::of(free.next().unwrap_or_default());
        }
    });
    scenario.steps.splice(at..=at, written);
}

/// Removes the keys that make no difference, and shortens sleeps.
pub(super) fn tidy(best: &Found, goal: &Goal, _: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    if goal.outcome != Outcome::Liveness {
        edits.push(edit(|scenario, _| scenario.budget = scenario.budget.min(Scenario::USUAL_BUDGET)));
    }
    edits.push(edit(|scenario, _| join_sleeps(&mut scenario.steps)));
    for step in all_steps(&best.scenario.steps).into_iter().filter(|step| Some(step.id()) != goal.line) {
        edits.push(change_step(step.id(), |action| match action {
            Action::Sql(one) => (one.client, one.start) = (None, None),
            Action::Load(load) => (load.client, load.start) = (None, None),
            _ => {}
        }));
        if let Action::Sleep(period) = step.action {
            edits.extend(round_periods(period).into_iter().map(|shorter| {
                change_step(step.id(), move |action| {
                    if let Action::Sleep(period) = action {
                        *period = shorter.min(*period);
                    }
                })
            }));
        }
    }
    if !best.scenario.rules.iter().any(|drawn| best.scenario.awaits_rule(&drawn.rule.name)) {
        edits.push(edit(|scenario, _| {
            let drawn =
                scenario.rules.iter_mut().enumerate().filter(|(_, drawn)| drawn.rule.name.contains(char::is_numeric));
            drawn.for_each(|(at, drawn)| drawn.rule.name = format!("rule {}", at + 1));
        }));
    }
    edits
}

/// Round times below `period`, ascending. The last is `period` cut to its first digit.
pub(super) fn round_periods(period: Period) -> Vec<Period> {
    let unit = 10u64.pow(period.ms.max(1).ilog10());
    let mut times = vec![unit / 10, unit, period.ms / unit * unit];
    times.dedup();
    times.into_iter().filter(|ms| (1..period.ms).contains(ms)).map(Period::ms).collect()
}

fn join_sleeps(steps: &mut Vec<Step>) {
    steps.dedup_by(|later, earlier| match (&later.action, &mut earlier.action) {
        (Action::Sleep(more), Action::Sleep(period)) => {
            period.ms += more.ms;
            true
        }
        _ => false,
    });
}

/// Adds steps where the failing run was at their times. A sleep is split for them; pieces below `least_ms` are left out.
pub(super) fn insert(scenario: &mut Scenario, seen: &Seen, mut new: Vec<(u64, Action)>, side: Side, least_ms: u64) {
    new.sort_by_key(|(at_us, _)| *at_us);
    let mut free = free_line(scenario)..;
    let mut step = |action| Step::at(free.next().unwrap_or_default(), action);
    let sleep = |us: u64| (us / 1000 >= least_ms).then(|| Action::Sleep(Period::ms(us / 1000)));
    let (mut new, mut steps) = (new.into_iter().peekable(), Vec::new());
    let mut now = seen.script.begun.values().min().copied().unwrap_or_default();
    for old in std::mem::take(&mut scenario.steps) {
        let Some(begun) = seen.script.begun.get(&old.id()).copied() else {
            steps.push(old);
            continue;
        };
        let done = seen.script.done.get(&old.id()).copied().unwrap_or(u64::MAX);
        let during: Vec<(u64, Action)> = std::iter::from_fn(|| new.next_if(|(at_us, _)| *at_us < done)).collect();
        match old.action {
            Action::Sleep(period) if !during.is_empty() => {
                let mut last = begun;
                for (at_us, action) in during {
                    steps.extend(sleep(at_us.saturating_sub(last)).into_iter().chain([action]).map(&mut step));
                    last = at_us;
                }
                steps.extend(sleep((begun + period.ms * 1000).saturating_sub(last)).map(&mut step));
            }
            _ => {
                let mut during: Vec<Step> = during.into_iter().map(|(_, action)| step(action)).collect();
                during.insert(if side == Side::Before { during.len() } else { 0 }, old);
                steps.extend(during);
            }
        }
        now = done;
    }
    for (at_us, action) in new {
        steps.extend(sleep(at_us.saturating_sub(now)).into_iter().chain([action]).map(&mut step));
        now = at_us;
    }
    scenario.steps = steps;
}

/// Removes the steps and rules of these lines.
pub(super) fn remove_lines(scenario: &mut Scenario, lines: &[u32]) {
    // Steps inside of a `repeat` may share its line.
    let is_repeat = |step: &Step| matches!(step.action, Action::Repeat { .. });
    retain_steps(&mut scenario.steps, &|step| is_repeat(step) || !lines.contains(&step.id()));
    scenario.rules.retain(|drawn| !lines.contains(&drawn.rule.line));
}

/// An edit of the step of one line.
pub(super) fn change_step(line: u32, change: impl Fn(&mut Action) + 'static) -> Edit {
    edit(move |scenario, _| {
        each_step(&mut scenario.steps, &mut |step| {
            if step.id() == line {
                change(&mut step.action);
            }
        });
    })
}
