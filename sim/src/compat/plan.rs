//! The released form of a plan. It is frozen, so the simulator converts it to [`working::Plan`] here.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::fault::Fault;
use super::working;
use crate::outcome::injected::Source;
use crate::outcome::report::SeedReport;
use crate::plan::model::{is_default, is_zero};
use crate::plan::{At, Mute};
use crate::scenario::condition::Condition;
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::scenario::position::Problems;
use crate::scenario::{Action, Cluster, Expect, Rule, Scenario, Step, Until, Wait, WorkloadKind};

/// What one seed of one scenario does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Name of the scenario.
    pub scenario: String,
    /// Its title.
    pub title: String,
    /// The seed: of task order, and of whatever the run draws by name.
    pub seed: u64,
    /// So many numbers are drawn from the scheduler's stream before the run: it schedules otherwise then, with the same
    /// faults, delays and data. What is reviewed must not depend on it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stir: u64,
    /// How far the faults of the storms went, and what counts therefore.
    #[serde(default, skip_serializing_if = "is_default")]
    pub profile: Profile,
    /// Virtual time after which the run has failed.
    pub budget: Period,
    /// The nodes.
    pub cluster: Cluster,
    /// What must be true.
    pub expect: Expect,
    /// The cell of the scenario's matrix, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
    /// Whether the report lists the points at which a branch can inject a fault. This does not change the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub list_points: bool,
    /// What is done, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<Step>,
    /// What is done at events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// Clients beside the steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<PlannedWorkload>,
    /// The faults of the storms, by time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<PlannedFault>,
    /// The faults that are not injected.
    #[serde(default, rename = "mute", skip_serializing_if = "Vec::is_empty")]
    pub mutes: Vec<Mute>,
    /// The places where the run is reseeded, gets another fault, or loses its later faults.
    #[serde(default, rename = "branch", skip_serializing_if = "Vec::is_empty")]
    pub branches: Vec<Branch>,
}

/// A workload with the choices that its clients make.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedWorkload {
    /// For reports and the names of draws.
    pub name: String,
    /// Statements of all clients together.
    pub ops: u64,
    /// See [`Workload::load_percent`](crate::scenario::Workload::load_percent).
    pub load_percent: Option<u64>,
    /// See [`Workload::sleep`](crate::scenario::Workload::sleep).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sleep: Option<Period>,
    /// One a client: what it does is a function of it, so that a client taken out changes no other.
    pub clients: Vec<u64>,
    /// What they do.
    pub kind: WorkloadKind,
}

/// A fault with its moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// What reports call it.
    pub name: String,
    /// Virtual time since the first step.
    pub at: Period,
    /// Is injected only when the target has pending writes: at `at` or at the first such moment after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writes_pending: bool,
    /// Damages only what replicas can repair; it waits until there is such a thing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repairable: bool,
    /// What it does.
    #[serde(rename = "do")]
    pub fault: Fault,
}

impl PlannedFault {
    /// What it is one of: its storm and kind, whatever its number.
    pub fn label(&self) -> &str {
        self.name.rsplit_once('/').map_or(&self.name, |(label, _)| label)
    }

    /// Its storm.
    pub fn storm(&self) -> &str {
        self.label().rsplit_once('/').map_or(self.label(), |(storm, _)| storm)
    }
}

/// A place where the run leaves its usual course.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Branch {
    /// The place.
    pub at: At,
    /// A salt for all later random choices: delays, torn writes, the order of tasks and election timeouts.
    pub reseed: Option<u64>,
    /// Mutes each later fault of a step, rule or storm. Faults that were injected before run their course.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mute_later: bool,
    /// A fault to inject. It needs [`At::Point`], and `it` is the point's node and region.
    #[serde(rename = "do")]
    pub fault: Option<Fault>,
}

impl Branch {
    /// A branch that changes nothing yet.
    pub fn at(at: At) -> Branch {
        Branch { at, reseed: None, mute_later: false, fault: None }
    }
}

impl Plan {
    /// Makes every choice of `scenario` for `seed`, within what replicas can repair.
    pub fn resolve(scenario: &Scenario, seed: u64) -> Plan {
        Plan::resolve_as(scenario, seed, Profile::Default)
    }

    /// Makes every choice of `scenario` for `seed`; storms go as far as `profile` says.
    pub fn resolve_as(scenario: &Scenario, seed: u64, profile: Profile) -> Plan {
        Plan::from(&working::Plan::resolve_as(&scenario.into(), seed, profile))
    }

    /// The plan as text that [`Plan::read`] reads again.
    pub fn to_toml(&self) -> Result<String, String> {
        working::Plan::from(self).to_toml()
    }

    /// Reads what [`Plan::to_toml`] printed, maybe edited since.
    pub fn read(text: &str, shown: &str) -> Result<Plan, Problems> {
        working::Plan::read(text, shown)?.released(shown)
    }

    /// The data files that it reads, relative to the scenario, with the lines of the steps.
    pub fn loads(&self) -> Vec<(u32, &str)> {
        let files = flat(&self.steps).into_iter().filter_map(|step| match &step.action {
            Action::Load(load) if load.dialect.content.is_none() => Some((step.line, load.file.as_str())),
            _ => None,
        });
        files.collect()
    }

    /// The events that steps wait for.
    pub fn awaited(&self) -> Vec<&Condition> {
        let events = flat(&self.steps).into_iter().filter_map(|step| match &step.action {
            Action::Wait(Wait { until: Until::Event(condition), .. }) => Some(condition),
            _ => None,
        });
        events.collect()
    }

    /// Every step, rule, storm fault and branch that asks for a fault.
    pub fn sources(&self) -> Vec<Source> {
        working::Plan::from(self).sources()
    }

    /// Whether it has random faults: such a plan has no reviewed story.
    pub fn has_storm(&self) -> bool {
        !self.faults.is_empty()
    }
}

fn flat(steps: &[Step]) -> Vec<&Step> {
    let inner = steps.iter().flat_map(|step| match &step.action {
        Action::Repeat { steps, .. } => flat(steps),
        _ => vec![step],
    });
    inner.collect()
}

/// Reads the plan at `path`.
pub fn read(path: &Path) -> Result<Plan, Problems> {
    working::Plan::open(path)?.released(&path.display().to_string())
}

/// Whether the plan destroys durable data.
pub fn damages_disks(plan: &Plan) -> bool {
    working::Plan::from(plan).damages_disks()
}

/// Whether a step of the plan starts a fill.
pub fn has_fill(plan: &Plan) -> bool {
    working::Plan::from(plan).has_fill()
}

/// Makes the steps patient, and removes the claims that another fault may legally break.
pub fn relax(plan: &mut Plan) {
    let mut full = working::Plan::from(&*plan);
    full.relax();
    *plan = Plan::from(&full);
}

/// Whether a run of a relaxed plan ended at something that another fault may legally break.
pub fn is_inconclusive(plan: &Plan, report: &SeedReport) -> bool {
    working::Plan::from(plan).is_inconclusive(report)
}

impl working::Plan {
    /// The released form, unless that would run differently.
    pub(super) fn released(&self, shown: &str) -> Result<Plan, Problems> {
        let released = Plan::from(self);
        let is_kept = super::is_same(&working::Plan::from(&released), &self.unlabelled());
        if is_kept { Ok(released) } else { Err(Problems::too_new(shown)) }
    }
}

impl From<&Plan> for working::Plan {
    fn from(old: &Plan) -> working::Plan {
        let workload = |PlannedWorkload { name, ops, load_percent, sleep, clients, kind }| working::PlannedWorkload {
            name,
            ops,
            load_percent,
            sleep,
            clients,
            kind: kind.into(),
            forbid: Vec::new(),
        };
        let fault = |PlannedFault { name, at, writes_pending, repairable, fault }| working::PlannedFault {
            name,
            after_rule: None,
            at,
            writes_pending,
            repairable,
            fault: fault.into(),
        };
        let branch = |Branch { at, reseed, mute_later, fault }| working::Branch {
            at,
            reseed,
            mute_later,
            repairable: false,
            fault: fault.map(Into::into),
        };

        working::Plan {
            cluster: (&old.cluster).into(),
            steps: old.steps.iter().map(Into::into).collect(),
            workloads: old.workloads.iter().cloned().map(workload).collect(),
            scenario: old.scenario.clone(),
            title: old.title.clone(),
            seed: old.seed,
            stir: old.stir,
            profile: old.profile,
            budget: old.budget,
            wait_for_faults: false,
            accept_data_loss: false,
            expect: old.expect.clone(),
            cell: old.cell.clone(),
            list_points: old.list_points,
            rules: old.rules.iter().map(Into::into).collect(),
            faults: old.faults.iter().cloned().map(fault).collect(),
            mutes: old.mutes.clone(),
            dropped: Vec::new(),
            varied: false,
            slack: None,
            has_company: false,
            drawn: Vec::new(),
            branches: old.branches.iter().cloned().map(branch).collect(),
        }
    }
}

impl From<&working::Plan> for Plan {
    fn from(full: &working::Plan) -> Plan {
        let workload = |working::PlannedWorkload { name, ops, load_percent, sleep, clients, kind, .. }| {
            PlannedWorkload { name, ops, load_percent, sleep, clients, kind: kind.into() }
        };
        let fault = |working::PlannedFault { name, at, writes_pending, repairable, fault, .. }| {
            Some(PlannedFault { name, at, writes_pending, repairable, fault: fault.released()? })
        };
        let branch = |working::Branch { at, reseed, mute_later, fault, .. }| Branch {
            at,
            reseed,
            mute_later,
            fault: fault.and_then(working::Fault::released),
        };

        Plan {
            cluster: (&full.cluster).into(),
            steps: full.steps.iter().map(Into::into).collect(),
            workloads: full.workloads.iter().cloned().map(workload).collect(),
            scenario: full.scenario.clone(),
            title: full.title.clone(),
            seed: full.seed,
            stir: full.stir,
            profile: full.profile,
            budget: full.budget,
            expect: full.expect.clone(),
            cell: full.cell.clone(),
            list_points: full.list_points,
            rules: full.rules.iter().filter_map(working::Rule::released).collect(),
            faults: full.faults.iter().cloned().filter_map(fault).collect(),
            mutes: full.mutes.clone(),
            branches: full.branches.iter().cloned().map(branch).collect(),
        }
    }
}
