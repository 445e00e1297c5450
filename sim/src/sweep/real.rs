//! `sim run --real`: which plans can run on real processes, and what is checked and kept of such a run.

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use super::batch::Recording;
use super::failed::Failed;
use super::judge::{judge_only, judge_totals};
use super::mode::Mode;
use super::project::absolute;
use super::{Case, Sweep};
use crate::outcome::Outcome;
use crate::outcome::report::Effect;
use crate::plan::Plan;
use crate::report::snapshot::Kind;
use crate::report::totals::Done;
use crate::run::Requests;
use crate::run::real::Servers;
use crate::scenario::fault::Fault;
use crate::scenario::fault::properties::Part;
use crate::scenario::happened::Claim;
use crate::scenario::steps::retain_steps;
use crate::scenario::trigger::Trigger;
use crate::scenario::{Action, Disks, Rule};

/// The folder of a run directory with the servers' files.
pub(crate) const NODES: &str = "nodes";

pub(super) const CAVEAT: &str = "on real processes, `power_loss` is SIGKILL and loses no unsynced data. The oracle \
    disk_images reads no disk, the oracle leaks and endings are off, and stories are not compared. A `progress` rule cannot \
    hold its fill, so the fill may end before a slow fault takes effect. Unless each such rule races, only the \
    totals of a fill snapshot are checked.";

/// The parts of a plan that need a simulated disk, broker or node.
pub(super) fn obstacles(plan: &Plan) -> Vec<&'static str> {
    let faults = plan.all_faults().filter(|fault| fault.properties().meets.part() != Part::Node);
    let holds_its_fill = |rule: &Rule| rule.is_script() && matches!(rule.on, Trigger::Fill(_));
    let parts = [
        (plan.cluster.kafka.is_some(), "kafka"),
        (plan.cluster.disks != Disks::default(), "settings for disks"),
        (!plan.cluster.first_leaders.is_empty(), "first leaders"),
        (plan.cluster.environment.fsync.is_some(), "slow fsyncs"),
        (plan.cluster.environment.cpu_per_row.is_some(), "slow CPUs"),
        (plan.cluster.clients.values().any(|client| client.protocol.is_some()), "a PostgreSQL client"),
        (plan.rules.iter().any(|rule| matches!(rule.on, Trigger::Durable(_))), "a rule on a durable step"),
        (plan.rules.iter().any(holds_its_fill), "a script that holds its fill"),
    ];
    faults.map(Fault::verb).chain(parts.into_iter().filter_map(|(has, name)| has.then_some(name))).collect()
}

/// Removes the checks that [`CAVEAT`] names.
fn adapt(plan: &mut Plan) {
    use Effect::{DirectoryEntriesLost, SectorsTorn, UnsyncedBytesLost};
    plan.expect
        .happened
        .retain(|one| !matches!(one.claim, Claim::Effect(DirectoryEntriesLost | SectorsTorn | UnsyncedBytesLost)));
    plan.expect.image_percent = None;
    plan.free_the_races();
    retain_steps(&mut plan.steps, &|step| !matches!(step.action, Action::Ending(_)));
}

impl Sweep<'_> {
    /// A run cannot be repeated, so each one is recorded. Only a failure keeps its files.
    pub(super) fn run_real(&self, mut case: Case<'_>, program: &Path, stop: &AtomicBool) -> Result<Done, String> {
        // A real process cannot be held, so it resumes at no exact row.
        let is_exact = case.plan.rules.iter().any(Rule::is_exact);
        adapt(&mut case.plan);
        case.variant = Some("real".to_string());
        let Case { scenario, plan, variant, .. } = &case;
        let directory = self.directory.variant(&plan.scenario, plan.seed, variant.as_deref())?;
        let servers = Servers { program: program.to_path_buf(), folder: absolute(&directory.join(NODES)) };
        // A runner that was killed leaves its stores behind.
        let _ = fs::remove_dir_all(&servers.folder);

        let requests = Requests { servers: Some(servers.clone()), ..Requests::default() };
        let recording = Recording { directory: Some(&directory), ..Recording::default() };
        let report = self.run_requested(plan.clone(), &scenario.directory, &recording, &requests, stop);
        let by_totals = judge_totals(report.clone(), scenario, plan.seed);
        let is_result_right = by_totals.outcome == Outcome::Pass;
        let mut report =
            if is_exact { by_totals } else { judge_only(report, scenario, plan.seed, &[Kind::Fill, Kind::Result]) };
        let stall_ms = report.stall_ms.unwrap_or(0);
        if report.outcome == Outcome::Snapshot && is_result_right && stall_ms >= plan.cluster.options.election_min_ms {
            let what = format!(
                "the fill differs, but the machine stalled for {stall_ms} ms, which can cause an election. Run it \
                 again on a quieter machine"
            );
            report = report.turned(Outcome::Vacuous, "vacuous: the machine stalled", what);
        }

        let replay = Mode::Real(servers.program).command(self.project.selector(scenario), plan.seed);
        if matches!(report.outcome, Outcome::Pass | Outcome::Interrupted) {
            fs::remove_dir_all(&directory)
                .map_err(|err| format!("{} cannot be removed: {err}", directory.display()))?;
            return Ok(Done { replay, ..self.done(&case, report, None) });
        }
        self.write(&directory, &self.source(scenario), &replay, plan, &report)?;
        self.list(&Failed::of(self.project, &case, report.outcome, None))?;
        Ok(Done { replay, ..self.done(&case, report, Some(&directory)) })
    }
}
