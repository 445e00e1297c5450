//! Passes over what clients write: loads, workloads and series.

use super::schema::change_sql;
use super::steps::{Side, change_step, insert};
use super::{Edit, edit, in_chunks, ladder};
use crate::reduce::shrink::goal::Goal;
use crate::reduce::shrink::parts::free_line;
use crate::reduce::shrink::search::{Found, Seen};
use crate::reduce::shrink::sql;
use crate::run::script::{BATCH_ROWS, Sent};
use crate::scenario::build::statement;
use crate::scenario::period::Period;
use crate::scenario::steps::{all_steps, each_step};
use crate::scenario::{Action, Load, Mix, Scenario, Step, Workload, WorkloadKind};

/// Workloads that sent at most this many statements are written out.
const SPELLED_OUT: usize = 48;

/// A pause between two statements of a workload is kept from this length on.
const PAUSE_MS: u64 = 200;

/// The statements that the clients of a workload sent.
pub(crate) fn sent_by<'a>(seen: &'a Seen, workload: &'a Workload) -> impl Iterator<Item = &'a Sent> {
    seen.script.sent.iter().filter(|sent| sent.client.rsplit_once('/').is_some_and(|(name, _)| name == workload.name))
}

/// Cuts the operations that no client had begun at the failure. A load of a whole file gets its number of rows.
pub(super) fn cut_unsent(scenario: &mut Scenario, seen: &Seen) {
    each_step(&mut scenario.steps, &mut |step| {
        if let Action::Load(load) = &mut step.action {
            load.rows = load.rows.or(seen.script.loaded.get(&step.line.number()).copied());
        }
    });
    // The pace of a workload is measured on a share of its operations.
    for workload in scenario.workloads.iter_mut().filter(|workload| workload.load_percent.is_none()) {
        let sent = |client| sent_by(seen, workload).filter(|sent| sent.client.ends_with(&format!("/{client}"))).count();
        let most = (1..=workload.clients).map(sent).max().unwrap_or_default() as u64;
        workload.ops = workload.ops.min(most * u64::from(workload.clients));
    }
    scenario.workloads.retain(|workload| workload.ops > 0);
}

/// Removes whole workloads.
pub(super) fn remove_workloads(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let names: Vec<String> = best.scenario.workloads.iter().map(|workload| workload.name.clone()).collect();
    let mut edits = in_chunks(&names, round + 1, |scenario, gone| {
        scenario.workloads.retain(|workload| !gone.contains(&workload.name));
    });
    // A workload may be needed only because the run lasts as long as it does.
    edits.push(edit(|scenario, best| {
        if !std::mem::take(&mut scenario.workloads).is_empty() {
            outlast(scenario, &best.seen);
        }
    }));
    edits
}

/// Ends the steps with a sleep that lasts until after the failure.
fn outlast(scenario: &mut Scenario, seen: &Seen) {
    let done_ms = seen.script.done.values().max().map_or(0, |done| done / 1000);
    let action = Action::Sleep(Period::ms((seen.at_ms.saturating_sub(done_ms) / 1000 + 1) * 1000));
    scenario.steps.push(Step::at(free_line(scenario), action));
}

/// Divides all amounts at once. If that loses the failure, the sizes that trigger flushes and chunks are divided too.
pub(super) fn scale(_: &Found, _: &Goal, _: usize) -> Vec<Edit> {
    let scaled = |by: u64, thresholds: bool| {
        edit(move |scenario, _| {
            let before = scenario.clone();
            divide_amounts(scenario, by);
            if thresholds && *scenario != before {
                divide_thresholds(scenario, by);
            }
        })
    };
    [16, 4, 4, 2].into_iter().flat_map(|by| [scaled(by, false), scaled(by, true)]).collect()
}

fn divide_amounts(scenario: &mut Scenario, by: u64) {
    each_step(&mut scenario.steps, &mut |step| match &mut step.action {
        Action::Load(load) => load.rows = load.rows.map(|rows| rows.div_ceil(by)),
        Action::Sql(one) => sql::edit(&mut one.sql, |sql| sql.change_series(|rows| rows.div_ceil(by))),
        _ => {}
    });
    for workload in &mut scenario.workloads {
        workload.ops = workload.ops.div_ceil(by);
        workload.clients = workload.clients.min(workload.ops as u32);
        if let WorkloadKind::Increment { rows, .. } = &mut workload.kind {
            *rows = rows.div_ceil(by);
        }
    }
}

fn divide_thresholds(scenario: &mut Scenario, by: u64) {
    let options = &mut scenario.cluster.options;
    for rows in [&mut options.memtable_rows, &mut options.fill_chunk_rows, &mut options.fill_live_rows] {
        *rows = rows.div_ceil(by);
    }
    each_step(&mut scenario.steps, &mut |step| match &mut step.action {
        Action::Load(load) => load.batch = load.batch.div_ceil(by),
        Action::Sql(one) => sql::edit(&mut one.sql, |sql| {
            sql.change_options(|name, number| if name.ends_with("_rows") { number.div_ceil(by) } else { number });
        }),
        _ => {}
    });
}

/// Shortens each load, series and workload by itself.
pub(super) fn shorten(best: &Found, _: &Goal, round: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    for step in all_steps(&best.scenario.steps) {
        match &step.action {
            Action::Load(load) => {
                for fewer in ladder(load.rows.unwrap_or(0), round) {
                    edits.push(change_load(step.id(), move |load| load.rows = load.rows.min(Some(fewer))));
                }
                for batches in [1, 2, 4] {
                    edits.push(change_load(step.id(), move |load| {
                        load.batch = load.batch.max(load.rows.unwrap_or(0).div_ceil(batches));
                    }));
                }
            }
            Action::Sql(one) if one.sql.contains("generate_series") => {
                edits.push(change_sql(step.id(), |sql| sql.change_series(|_| 1)));
                edits.extend([8, 2].map(|by| change_sql(step.id(), move |sql| sql.change_series(|rows| rows / by))));
            }
            _ => {}
        }
    }
    for Workload { name, ops, .. } in &best.scenario.workloads {
        edits.push(change_workload(name, |workload| (workload.load_percent, workload.sleep) = (None, None)));
        edits.push(change_workload(name, |workload| {
            (workload.ops, workload.clients) = (workload.ops.div_ceil(u64::from(workload.clients)), 1);
        }));
        edits.push(change_workload(name, |workload| workload.clients = 1));
        let shares: [fn(&mut Mix); 3] = [|mix| mix.read = 0, |mix| mix.update = 0, |mix| mix.delete = 0];
        edits.extend(shares.map(|without| {
            change_workload(name, move |workload| {
                if let WorkloadKind::Mutate { mix, .. } | WorkloadKind::Transfer { mix, .. } = &mut workload.kind {
                    without(mix);
                }
            })
        }));
        for fewer in ladder(*ops, round) {
            edits.push(change_workload(name, move |workload| workload.ops = workload.ops.min(fewer)));
        }
    }
    edits
}

/// Replaces small workloads and loads by the statements that they sent.
pub(super) fn spell_out(best: &Found, _: &Goal, _: usize) -> Vec<Edit> {
    let mut edits = Vec::new();
    for name in best.scenario.workloads.iter().map(|workload| &workload.name) {
        for side in [Side::After, Side::Before] {
            let name = name.clone();
            edits.push(edit(move |scenario, best| spell_out_workload(scenario, &best.seen, &name, side)));
        }
    }
    for line in best.scenario.steps.iter().filter(|step| matches!(step.action, Action::Load(_))).map(|step| step.id()) {
        edits.push(edit(move |scenario, best| spell_out_load(scenario, &best.seen, line)));
    }
    edits
}

fn spell_out_workload(scenario: &mut Scenario, seen: &Seen, name: &str, side: Side) {
    let Some(at) = scenario.workloads.iter().position(|workload| workload.name == name) else { return };
    let sent = sent_by(seen, &scenario.workloads[at]).filter(|sent| !sent.refused);
    let new = sent.map(|sent| Some((sent.at_us, Action::Sql(statement(sent.sql.as_ref()?)))));
    if let Some(new) = new.collect::<Option<Vec<_>>>().filter(|new| new.len() <= SPELLED_OUT) {
        scenario.workloads.remove(at);
        insert(scenario, seen, new, side, PAUSE_MS);
    }
}

fn spell_out_load(scenario: &mut Scenario, seen: &Seen, line: u32) {
    let Some(at) = scenario.steps.iter().position(|step| step.id() == line) else { return };
    let Action::Load(load @ Load { start: None, ingest: None, rows: Some(rows), .. }) = &scenario.steps[at].action
    else {
        return;
    };
    let (client, Some(begun)) = (load.client.as_deref().unwrap_or("steps"), seen.script.begun.get(&line)) else {
        return;
    };
    let done = seen.script.done.get(&line).copied().unwrap_or(u64::MAX);
    let sent = seen.script.sent.iter().filter(|sent| sent.client == client && (*begun..done).contains(&sent.at_us));
    let steps = sent
        .zip(free_line(scenario)..)
        .map(|(sent, line)| Some(Step::at(line, Action::Sql(statement(sent.sql.as_ref()?)))));
    if let Some(steps) = steps.collect::<Option<Vec<Step>>>().filter(|_| *rows <= BATCH_ROWS as u64) {
        scenario.steps.splice(at..=at, steps);
    }
}

fn change_load(line: u32, change: impl Fn(&mut Load) + 'static) -> Edit {
    change_step(line, move |action| {
        if let Action::Load(load) = action {
            change(load);
        }
    })
}

fn change_workload(name: &str, change: impl Fn(&mut Workload) + 'static) -> Edit {
    let name = name.to_string();
    edit(move |scenario, _| scenario.workloads.iter_mut().filter(|workload| workload.name == name).for_each(&change))
}

/// Lets all clients use the shared frontend, so that their users can be removed too.
pub(super) fn remove_settings(_: &Found, goal: &Goal, _: usize) -> Vec<Edit> {
    // The answer that a step expects may depend on its client's user, deadline or side of a partition.
    Vec::from_iter(goal.line.is_none().then(|| edit(|scenario, _| scenario.cluster.clients.clear())))
}
