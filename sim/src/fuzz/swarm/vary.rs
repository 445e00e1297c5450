//! Small changes of a generated scenario that a correct engine still passes.
//!
//! The walk's catalog is gone by then. So no change alters a definition, and each new statement accepts a missing table.

use engine::sql;

use super::activities::recipe;
use super::admin::{NODE_WITHIN_MS, REPLICA_FAILED};
use super::dice::Dice;
use super::script::{RACED, VIEW_FAILED};
use crate::scenario::fault::{Activity, Fault};
use crate::scenario::overlap::intrusion_of;
use crate::scenario::steps::all_steps;
use crate::scenario::target::Region;
use crate::scenario::{Action, Scenario, Statement, Step, build};

/// `scenario` with one to three changes, or `None` if none fits. Its steps get their lines when its text is parsed.
pub(crate) fn varied(scenario: &Scenario, seed: u64) -> Option<Scenario> {
    let dice = Dice::new(seed);
    let mut scenario = scenario.clone();
    scenario.expect.may_idle = true;
    scenario.accept_data_loss = true;
    let mut is_changed = false;
    for _ in 0..dice.pick(&[1, 1, 2, 3]) {
        is_changed |= (0..8).any(|_| change_a_step(&dice, &mut scenario).is_some());
    }
    is_changed.then_some(scenario)
}

/// Returns `None` if the drawn change does not fit the drawn step.
fn change_a_step(dice: &Dice, scenario: &mut Scenario) -> Option<()> {
    let at = dice.any(0..scenario.steps.len())?;
    let (before, rest) = scenario.steps.split_at(at);
    // Closed replicas must be opened by the next steps, without a fault in between.
    if rest.iter().any(|step| intrusion_of(&step.action) == Some("close")) {
        return None;
    }
    let relation = dice.any(before.iter().filter_map(created))?;
    let intrusion = intrusion(dice, scenario, before, &relation);
    let step = rest[0].action.clone();

    let activities = activities_of(&step);
    let steps = match step {
        Action::Fault(Fault::Hold(mut hold)) => {
            hold.nth = dice.range(1, recipe(hold.activity).points);
            vec![Action::Fault(Fault::Hold(hold)), intrusion]
        }
        Action::Sql(statement) if statement.start.is_none() && !activities.is_empty() && dice.percent(60) => {
            let activity = dice.pick(activities);
            let hold = build::hold(activity, None, dice.spread(1, recipe(activity).points), 400, 500);
            let name = format!("held{}", dice.range(0, 1 << 40));
            let statement = Statement { start: Some(name.clone()), ..statement };
            vec![Action::Sql(statement), Action::Fault(hold), intrusion, Action::Join(name)]
        }
        Action::Sql(_) | Action::Produce(_) | Action::Load(_) | Action::Fault(_) => {
            vec![step, intrusion]
        }
        _ => return None,
    };
    scenario.steps.splice(at..=at, build::steps(steps));
    Some(())
}

/// The table or view that a step creates.
fn created(step: &Step) -> Option<String> {
    let Action::Sql(statement) = &step.action else { return None };
    match statement.sql.starts_with("CREATE").then(|| sql::parse(&statement.sql))?.ok()? {
        sql::Statement::CreateTable(table) => Some(table.name),
        sql::Statement::CreateView(view) => Some(view.name),
        _ => None,
    }
}

/// The activities that a step may start.
fn activities_of(step: &Action) -> &'static [Activity] {
    use Activity::*;
    match intrusion_of(step).unwrap_or_default() {
        "insert" | "update" | "delete" => &[Write, Commit, Batch],
        "read" => &[Scan, Read],
        "flush" => &[Flush],
        "compact" => &[Compaction],
        "create view" | "refill" => &[Create, Attach, ViewPage, Batch],
        "create index" => &[Alter, IndexChunk],
        "alter" | "drop index" => &[Alter],
        "drop view" | "drop table" => &[Drop],
        "truncate" => &[Truncate],
        "move" => &[Move, Snapshot, Install],
        "flush views" => &[ViewFlush],
        _ => &[],
    }
}

/// A fault, a flush or a compaction of `relation`, or the last write of `before` again.
fn intrusion(dice: &Dice, scenario: &Scenario, before: &[Step], relation: &str) -> Action {
    let mut earlier = before.iter().rev().map(|step| &step.action);
    let write = earlier.find_map(|step| match step {
        Action::Sql(write) if write.is_write() && !write.one_of.is_empty() => Some(write.clone()),
        Action::Sql(write) if write.is_write() && write.error.is_none() => Some(Statement::new(write.sql.clone())),
        _ => None,
    });
    // A query in `holds` may depend on the rows.
    if let Some(write) = write.filter(|_| scenario.expect.holds.is_empty() && dice.percent(30)) {
        let write = Statement { start: None, ..write }.or(RACED);
        return Action::Sql(write.or_if(may_lack_room(scenario), &["storage_full"]));
    }
    match dice.range(0, 4) {
        0 if scenario.cluster.nodes > 1 => Action::Fault(build::transfer(Region::Of(relation.to_string(), 0), None)),
        0 | 1 => {
            let how = dice.pick(&[Fault::Crash, Fault::PowerLoss][..]);
            Action::Fault(build::kill(how, build::leader(relation), dice.spread(5, 300)))
        }
        _ => {
            let admin = Statement::new(format!("ADMIN {} TABLE {relation}", dice.pick(&["FLUSH", "COMPACT"])));
            Action::Sql(admin.within(NODE_WITHIN_MS).or(REPLICA_FAILED).or(VIEW_FAILED).or(RACED))
        }
    }
}

/// Whether a fault may leave a disk without room for a write.
fn may_lack_room(scenario: &Scenario) -> bool {
    let of_steps = all_steps(&scenario.steps).into_iter().filter_map(|step| match &step.action {
        Action::Fault(fault) => Some(fault),
        _ => None,
    });
    of_steps
        .chain(scenario.rules.iter().map(|drawn| &drawn.rule.fault))
        .any(|fault| fault.properties().refuses_statements)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_write_that_is_repeated_on_a_crowded_disk_may_be_refused() {
        let text = r#"# Goal.
title = "x"
step = [
    { sql = "CREATE TABLE t (k INT)" },
    { sql = "INSERT INTO t VALUES (1)" },
    { crowd = { node = "every node", room = 0 } },
]
expect = { happened = ["Applied"] }
"#;
        let scenario = Scenario::parse(text, "x.toml", "x", Path::new(".")).unwrap();
        let mut repeated = 0;
        for varied in (0..40).filter_map(|seed| varied(&scenario, seed)) {
            let actions = varied.steps.into_iter().map(|step| step.action);
            for action in actions.skip_while(|action| !matches!(action, Action::Fault(Fault::Crowd(_)))) {
                if let Action::Sql(write) = action
                    && write.is_write()
                {
                    assert!(write.one_of.iter().any(|answer| answer.error.as_deref() == Some("storage_full")));
                    repeated += 1;
                }
            }
        }
        assert!(repeated > 0);
    }
}
