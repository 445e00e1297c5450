//! Where a recorded run can be cut for an upgrade, and which plan remains there. Pure.

use std::collections::BTreeSet;
use std::path::Path;

use crate::plan::Plan;
use crate::report::timeline::recorded::Recorded;
use crate::scenario::fault::Fault;
use crate::scenario::period::Period;
use crate::scenario::progress::FillDetail;
use crate::scenario::steps::{all_steps, retain_steps};
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Step, Store, Until};
use crate::statement::{Kind, kind};

/// Why a run has no cut.
pub(super) const NONE: &str = "no fill stores a batch while the steps wait or sleep, and after the rules' last statement. \
    Use more rows, or a smaller `fill_chunk_rows`";

/// The end of a millisecond in which an unfinished fill has stored a batch. No statement but a wait is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cut {
    pub at: Period,
    /// The index of the running step. The second half begins it again.
    step: usize,
}

/// The cuts of a run of `plan`, from the text of its file `events`.
pub(super) fn all(plan: &Plan, events: &str) -> Vec<Cut> {
    let lines: Vec<Recorded> = events.lines().filter_map(Recorded::parse).collect();
    let (mut statements, mut finished) = (BTreeSet::new(), BTreeSet::new());
    let (mut cuts, mut step) = (Vec::new(), 0);
    for lines in lines.chunk_by(|a, b| a.at / 1_000 == b.at / 1_000) {
        for line in lines {
            let mut words = line.text.splitn(3, ' ');
            let (number, client, sql) =
                (words.next(), words.next().unwrap_or_default(), words.next().unwrap_or_default());
            match line.kind {
                "statement.begins" if !is_wait(sql, plan.steps.get(step)) => {
                    statements.insert(number);
                    // A rule's statement changes the result, so it must not be lost.
                    if client.starts_with("client=the_rule") {
                        cuts.clear();
                    }
                }
                "statement.ends" => _ = statements.remove(&number),
                "step" if plan.steps.get(step).is_some_and(|one| ends(one, line.text)) => step += 1,
                "LegLive" | "IndexComplete" => _ = finished.insert(fill_of(line)),
                _ => {}
            }
        }
        let has_batch = lines.iter().any(|line| {
            matches!(line.kind, "BatchAcknowledged" | "IndexBackfilled") && !finished.contains(&fill_of(line))
        });
        if has_batch && statements.is_empty() && plan.steps.get(step).is_none_or(only_waits) {
            cuts.push(Cut { at: Period::ms(lines[0].at / 1_000), step });
        }
    }
    cuts
}

impl Cut {
    /// The plan that finishes the run from the stores in `archive`.
    pub(super) fn rest(self, whole: &Plan, archive: &Path) -> Plan {
        let mut plan = whole.clone();
        plan.cluster.store = Some(Store { file: archive.display().to_string(), folder: String::new() });
        plan.expect.fills.get_or_insert(FillDetail::Bounds);
        plan.rules.retain(|rule| matches!(rule.on, Trigger::Event(_) | Trigger::Fill(_)) && !rule.is_a_client());

        let (done, open) = whole.steps.split_at(self.step);
        let started = Vec::from_iter(all_steps(open).into_iter().filter_map(|step| match &step.action {
            Action::Sql(statement) => statement.start.as_ref(),
            Action::Load(load) => load.start.as_ref(),
            _ => None,
        }));
        plan.steps = done.iter().filter(|step| is_setting(step)).chain(open).cloned().collect();
        retain_steps(&mut plan.steps, &|step| match &step.action {
            Action::Join(name) => started.contains(&name),
            Action::Wait(wait) => match &wait.until {
                Until::Fired(name) => plan.rules.iter().any(|rule| rule.name == *name),
                _ => true,
            },
            _ => true,
        });
        plan.relax();
        plan
    }
}

fn only_waits(step: &Step) -> bool {
    match &step.action {
        Action::Sql(statement) => kind(&statement.sql).is_some_and(Kind::is_wait),
        other => {
            matches!(other, Action::Wait(_) | Action::Sleep(_) | Action::Measure(_) | Action::Ending(_))
        }
    }
}

/// Whether its effect is on no disk, so that the second half must repeat it.
fn is_setting(step: &Step) -> bool {
    match &step.action {
        Action::Sql(statement) => kind(&statement.sql) == Some(Kind::Setting),
        other => matches!(other, Action::Fault(Fault::Option(_))),
    }
}

/// An event has only the start of a statement, in one line. So a text that cannot be parsed is that of the `running` step.
fn is_wait(recorded: &str, running: Option<&Step>) -> bool {
    let is_its_start = |step: &Step| matches!(&step.action, Action::Sql(one) if one.sql.split_whitespace().next() == recorded.split_whitespace().next());
    kind(recorded).map_or(running.is_some_and(|step| only_waits(step) && is_its_start(step)), Kind::is_wait)
}

/// The source region, and the view or index.
fn fill_of<'a>(event: &Recorded<'a>) -> [Option<&'a str>; 3] {
    ["region", "view", "index"].map(|name| event.field(name))
}

/// Whether the text of a `step` event says that `step` is done. Earlier releases print its number.
fn ends(step: &Step, text: &str) -> bool {
    text == format!("step of {} done", step.line) || text == format!("step of line {} done", step.id())
}
