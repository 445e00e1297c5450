//! The scenario that the search starts from: what the seed ran, with only the expectation that failed.

use super::goal::{Goal, without_claims};
use super::parts::free_line;
use super::passes::expand_storms;
use super::search::Seen;
use crate::outcome::line::Line;
use crate::plan::{Origin, Plan};
use crate::reduce::Kept;
use crate::scenario::answer::{Answer, DEADLINE, UNKNOWN_OUTCOME};
use crate::scenario::build::statement;
use crate::scenario::{Action, DrawnRule, Scenario, Statement, Step, Unknown, Workload};
use crate::search::vary::resolve_like;

/// The scenario, and whether it runs exactly as the seed's plan did.
pub(crate) fn draft(
    kept: &Kept,
    source: Option<&Scenario>,
    goal: &Goal,
    seen: &Seen,
) -> Result<(Scenario, bool), String> {
    let plan = &kept.plan;
    let mut draft = Scenario { name: plan.scenario.clone(), directory: kept.data.clone(), ..Scenario::blank(1) };
    (draft.goal, draft.title) = ("A draft.".to_string(), "a draft".to_string());
    let source = source.filter(|source| resolve_like(source, plan) == *plan);
    let cell = source.map(|source| source.of_seed(plan.seed).0);
    draft.wait_for_faults = plan.wait_for_faults;
    draft.accept_data_loss = plan.accept_data_loss;
    (draft.budget, draft.cluster, draft.steps) = (plan.budget, plan.cluster.clone(), plan.steps.clone());
    draft.rules = plan.rules.iter().map(|rule| DrawnRule { rule: rule.clone(), nth_most: rule.nth }).collect();
    for (at, planned) in plan.workloads.iter().enumerate() {
        // The new file has another name, and its clients must write the same rows.
        let data = cell.and_then(|cell| cell.workloads[at].data.clone()).or_else(|| Some(plan.scenario.clone()));
        let (name, kind, clients) = (planned.name.clone(), planned.kind.clone(), planned.clients.len() as u32);
        draft.workloads.push(Workload {
            forbid: planned.forbid.clone(),
            name,
            kind,
            clients,
            ops: planned.ops,
            load_percent: planned.load_percent,
            sleep: planned.sleep,
            data,
        });
    }
    draft.expect.exempt = plan.expect.exempt.clone();
    draft.expect.scan_percent = plan.expect.scan_percent;
    draft.expect.image_percent = plan.expect.image_percent;
    draft.expect.holds = plan.expect.holds.iter().filter(|held| Some(held.line) == goal.line).cloned().collect();
    for claim in &plan.expect.happened {
        // Keep the claim that has failed. Also keep the claims that expect a view to fail, or the run would report that
        // failure as a bug.
        if goal.claim() == Some(claim.text.as_str()) || claim.is_about(&["ViewFailed", "LegFailed"]) {
            draft.expect.happened.push(claim.clone());
        }
    }
    match cell {
        Some(cell) => draft.storms = cell.storms.clone(),
        None => expand_storms(&mut draft, plan, seen),
    }
    drop_claims(&mut draft, goal);
    let is_exact = cell.is_some() && !keep_last_query(&mut draft, plan, goal, seen);
    // A varied run may have passed over a step, which a scenario cannot.
    Ok((draft, is_exact && plan.origin != Origin::Varied))
}

/// The search names steps by their lines. If several steps or `holds` queries share the line that failed, this gives a
/// scenario for each, in which only that one has the line.
pub(super) fn suspects(draft: &Scenario, goal: &Goal) -> Vec<Scenario> {
    let shares = |step: &Step| Some(step.id()) == goal.line && !matches!(step.action, Action::Repeat { .. });
    let steps = draft.listed_steps().into_iter().filter(|step| shares(step)).count();
    let sharers = steps + draft.expect.holds.len();
    if sharers < 2 {
        return Vec::new();
    }

    let free = free_line(draft);
    let with_only = |suspect: usize| {
        let mut scenario = draft.clone();
        let mut at: usize = 0;
        scenario.each_listed_step(&mut |step| {
            if shares(step) {
                if at != suspect {
                    step.line = Line::of(free + at as u32);
                }
                at += 1;
            }
        });
        scenario.expect.holds = Vec::from_iter(suspect.checked_sub(steps).map(|at| draft.expect.holds[at].clone()));
        drop_claims(&mut scenario, goal);
        scenario
    };
    (0..sharers).map(with_only).collect()
}

/// Makes the steps that did not fail expect nothing of their answers. They send the same statements as before.
pub(super) fn drop_claims(draft: &mut Scenario, goal: &Goal) {
    draft.each_listed_step(&mut |step| match &mut step.action {
        _ if Some(step.line.number()) == goal.line => {}
        // A shrunk scenario has no cost snapshot. The pause keeps its schedule.
        Action::Measure(_) => step.action = Action::Sleep(crate::scenario::period::Period::ms(1)),
        Action::Check(sql) => {
            let client = Some("check".to_string());
            step.action = Action::Sql(Statement { client, unknown: Unknown::Fail, ..statement(sql) });
        }
        Action::Sql(one) => match one.error.as_deref() {
            None if one.one_of.iter().any(|answer| answer.error.is_some()) => {
                one.one_of.retain(|answer| answer.error.is_some());
                one.one_of.insert(0, Answer { ok: true, ..Answer::default() });
            }
            None => *one = without_claims(one),
            // Whether it is answered in time depends on the faults.
            Some(UNKNOWN_OUTCOME | DEADLINE) => *one = Statement { unknown: Unknown::Ignore, ..without_claims(one) },
            _ => {}
        },
        _ => {}
    });
}

/// If an oracle or a panic ended the run during a query of `[expect]`, that query becomes the last step.
fn keep_last_query(draft: &mut Scenario, plan: &Plan, goal: &Goal, seen: &Seen) -> bool {
    let mut queries = plan.expect.result.iter().chain(plan.expect.holds.iter().map(|held| &held.sql));
    let last = seen.script.sent.last().filter(|sent| ["check", "result"].contains(&sent.client.as_str()));
    let last = last.and_then(|sent| sent.sql.as_ref()).filter(|_| goal.line.is_none());
    let Some(sql) = last.filter(|sql| queries.any(|query| query == *sql)) else { return false };
    draft.steps.push(Step::at(free_line(draft), Action::Sql(statement(sql))));
    true
}
