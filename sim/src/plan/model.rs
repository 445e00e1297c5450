//! A plan, and how it is resolved, read and checked.

use std::collections::BTreeSet;
use std::path::Path;

use engine::types::NodeId;
use serde::{Deserialize, Serialize};

use super::{At, Mute, Origin, stored, storm};
use crate::draw::Draws;
use crate::oracle::NEED_HISTORY;
use crate::outcome::account::Demand;
use crate::outcome::line::Line;
use crate::scenario::condition::Condition;
use crate::scenario::fault::wear::ROOM_BYTES_MAX;
use crate::scenario::fault::{Fault, Profile, check_spare};
use crate::scenario::period::Period;
use crate::scenario::position::{Problem, Problems, toml_problems};
use crate::scenario::steps::{all_steps, each_step, fault_of, unlabelled};
use crate::scenario::target::Target;
use crate::scenario::{
    Action, Cluster, DrawnRule, Exempt, Expect, PLAN_BYTES_MAX, Rule, Scenario, Step, Until, Wait, WorkloadKind,
};

/// What one seed of one scenario does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Name of the scenario.
    pub scenario: String,
    /// Its title.
    pub title: String,
    /// Who has chosen its steps, settings and faults.
    #[serde(default)]
    pub origin: Origin,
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
    /// No user has chosen the budget, so the work budget does not grow with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_flat_budget: bool,
    /// The calm waits for the written ends of the faults.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_faults: bool,
    /// Rows that the simulator's remedy gives up do not make the run vacuous.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
    /// A hunt has added statements on the scenario's tables, so the run passes over any step that fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_company: bool,
    /// The options and other keys of `cluster` whose values were drawn. A failure prints them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drawn: Vec<String>,
    /// Set by `--allow slow`: the run goes on after a stall, or after it has missed a bound on work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) allows_slow: bool,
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
    /// The demands of the scenario that were removed, because an added fault or a drawn setting may legally break them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) dropped: Vec<Demand>,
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
    #[serde(deserialize_with = "WorkloadKind::read")]
    pub kind: WorkloadKind,
    /// See [`Workload::forbid`](crate::scenario::Workload::forbid).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forbid: Vec<String>,
}

/// A fault with its moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// What reports call it.
    pub name: String,
    /// The rule whose first firing it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_rule: Option<String>,
    /// Virtual time since that firing, or else since the first step.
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
    /// The fault damages only what replicas can repair.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repairable: bool,
    /// A fault to inject. It needs [`At::Point`], and `it` is the point's node and region.
    #[serde(rename = "do")]
    pub fault: Option<Fault>,
}

impl Branch {
    /// A branch that changes nothing yet.
    pub fn at(at: At) -> Branch {
        Branch { at, reseed: None, mute_later: false, repairable: false, fault: None }
    }
}

pub(crate) fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(crate) fn is_default(profile: &Profile) -> bool {
    *profile == Profile::Default
}

impl Plan {
    /// Makes every choice of `scenario` for `seed`, within what replicas can repair.
    pub fn resolve(scenario: &Scenario, seed: u64) -> Plan {
        Plan::resolve_as(scenario, seed, Profile::Default)
    }

    /// Makes every choice of `scenario` for `seed`; storms go as far as `profile` says.
    pub(crate) fn resolve_as(scenario: &Scenario, seed: u64, profile: Profile) -> Plan {
        let (scenario, cell) = scenario.of_seed(seed);
        // What clients write is the scenario's; only when and what goes wrong is the seed's. So a result is one for all.
        let data = Draws::new(0);
        let workloads = scenario.workloads.iter().map(|workload| PlannedWorkload {
            name: workload.name.clone(),
            ops: workload.ops,
            load_percent: workload.load_percent,
            sleep: workload.sleep,
            clients: (1..=workload.clients)
                .map(|client| {
                    let name = workload.data.as_ref().unwrap_or(&scenario.name);
                    data.range(format_args!("{name}/{}/client {client}", workload.name), 0..1 << 53)
                })
                .collect(),
            kind: workload.kind.clone(),
            forbid: workload.forbid.clone(),
        });
        let draws = Draws::new(seed);
        let of_storm = |storm| storm::faults(storm, scenario.cluster.nodes, profile, &draws);
        let mut faults: Vec<PlannedFault> = scenario.storms.iter().flat_map(of_storm).collect();
        faults.sort_by(|a, b| (a.at, &a.name).cmp(&(b.at, &b.name)));
        let rules = scenario.rules.iter().enumerate().map(|(index, DrawnRule { rule, nth_most })| {
            let nth = draws.range(format_args!("{}/nth", rule.name), rule.nth..nth_most + 1);
            let mut rule = Rule { nth, ..rule.clone() };
            if let crate::scenario::trigger::Trigger::Fill(place) = &mut rule.on {
                place.progress = place.progress.for_seed(seed, index);
            }
            rule
        });
        let mut expect = scenario.expect.clone();
        if scenario.cluster.store.is_some() {
            exempt_for_lack_of_history(&mut expect);
        }
        Plan {
            scenario: scenario.name.clone(),
            title: scenario.title.clone(),
            seed,
            stir: 0,
            profile,
            budget: scenario.budget,
            wait_for_faults: scenario.wait_for_faults,
            accept_data_loss: scenario.accept_data_loss,
            cluster: scenario.cluster.clone(),
            expect,
            steps: scenario.steps.clone(),
            cell: cell.map(str::to_string),
            rules: rules.collect(),
            workloads: workloads.collect(),
            faults,
            mutes: Vec::new(),
            dropped: Vec::new(),
            origin: Origin::Written,
            has_company: false,
            has_flat_budget: false,
            allows_slow: false,
            drawn: Vec::new(),
            branches: Vec::new(),
            list_points: false,
        }
    }

    /// The plan as text that [`Plan::read`] reads again.
    pub fn to_toml(&self) -> Result<String, String> {
        let body = toml::to_string(self).map_err(|err| format!("the plan cannot be printed: {err}"))?;
        Ok(format!(
            "# Every choice of {} with seed {}. Edit it, then run it: cargo sim replay FILE\n{body}",
            self.scenario, self.seed
        ))
    }

    /// Reads what [`Plan::to_toml`] printed, maybe edited since.
    pub fn read(text: &str, shown: &str) -> Result<Plan, Problems> {
        crate::scenario::within_limit(text.len(), shown, "plan", PLAN_BYTES_MAX)?;
        let plan = stored::parse(text).map_err(|err| toml_problems(shown, text, &[], &err))?;
        plan.check().map_err(|message| Problems(vec![Problem::of_file(shown, message)]))?;
        Ok(plan)
    }

    /// Reads the plan at `path`.
    pub fn open(path: &Path) -> Result<Plan, Problems> {
        let shown = path.display().to_string();
        let text = crate::scenario::read_text(path, &shown, "plan", PLAN_BYTES_MAX)?;
        Plan::read(&text, &shown)
    }

    /// Whether `stored` is this plan, as this or an earlier release writes it.
    pub(crate) fn is_stored_as(&self, stored: &Plan) -> bool {
        self == stored || self.unlabelled() == *stored
    }

    /// The plan without what only reports use.
    pub(crate) fn unlabelled(&self) -> Plan {
        Plan { steps: unlabelled(&self.steps), dropped: Vec::new(), drawn: Vec::new(), ..self.clone() }
    }

    /// Its own steps and then those of its scripts, also inside of `repeat`.
    pub(crate) fn listed_steps(&self) -> Vec<&Step> {
        all_steps(&self.steps).into_iter().chain(self.scripted_steps()).collect()
    }

    /// The steps of its scripts, also inside of `repeat`.
    pub(crate) fn scripted_steps(&self) -> impl Iterator<Item = &Step> {
        self.rules.iter().flat_map(|rule| all_steps(rule.script()))
    }

    /// Changes each of the [listed steps](Plan::listed_steps).
    pub(crate) fn each_listed_step(&mut self, change: &mut impl FnMut(&mut Step)) {
        each_step(&mut self.steps, change);
        self.rules.iter_mut().for_each(|rule| each_step(rule.script_mut(), change));
    }

    /// The data files that it reads, relative to the scenario, with the lines of the steps.
    pub(crate) fn loads(&self) -> Vec<(&Line, &str)> {
        let mut files = Vec::new();
        for step in self.listed_steps() {
            if let Action::Load(load) = &step.action
                && load.dialect.content.is_none()
            {
                files.push((&step.line, load.file.as_str()));
            }
        }
        files
    }

    /// The events that steps wait for.
    pub(crate) fn awaited(&self) -> Vec<&Condition> {
        let mut events = Vec::new();
        for step in self.listed_steps() {
            if let Action::Wait(Wait { until: Until::Event(condition), .. }) = &step.action {
                events.push(condition);
            }
        }
        events
    }

    /// The faults of its steps, rules and storms.
    pub(crate) fn all_faults(&self) -> impl Iterator<Item = &Fault> {
        self.written_faults().chain(self.faults.iter().map(|one| &one.fault))
    }

    /// The faults of its steps and rules.
    pub(crate) fn written_faults(&self) -> impl Iterator<Item = &Fault> {
        let of_steps = all_steps(&self.steps).into_iter().filter_map(fault_of);
        of_steps.chain(self.rules.iter().flat_map(Rule::faults))
    }

    /// The machines that start outside the cluster.
    pub(crate) fn spares(&self) -> BTreeSet<NodeId> {
        self.added().filter_map(Target::node).map(|node| NodeId(node.into())).collect()
    }

    fn added(&self) -> impl Iterator<Item = &Target> {
        self.all_faults().filter_map(|fault| if let Fault::AddNode(target) = fault { Some(target) } else { None })
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        self.cluster.options.validate().map_err(|err| err.to_string())?;
        if self.cluster.nodes == 0 || self.cluster.nodes > 99 {
            return Err(format!("nodes = {}: expected 1 to 99", self.cluster.nodes));
        }
        self.cluster.kafka.iter().try_for_each(|kafka| kafka.check())?;
        self.cluster.environment.check()?;
        self.added().try_for_each(|target| check_spare(&self.cluster, target))?;
        if self.seed >= 1 << 53 {
            return Err(format!("seed = {}: expected a number below 2^53", self.seed));
        }
        if self.workloads.iter().any(|workload| workload.clients.is_empty()) {
            return Err("a workload has no clients: add one or remove the workload".to_string());
        }
        let mut loads = self.workloads.iter().filter_map(|workload| workload.load_percent);
        if let Some(percent) = loads.find(|percent| !(1..=100).contains(percent)) {
            return Err(format!("load_percent = {percent}: expected 1 to 100"));
        }
        for (name, client) in &self.cluster.clients {
            self.check_targets(&format!("the client {name}"), &client.beside.iter().collect::<Vec<_>>(), false)?;
        }
        self.check_targets("first_leaders", &Vec::from_iter(self.cluster.first_leaders.values()), false)?;
        for (at, rule) in self.rules.iter().enumerate() {
            if self.rules[..at].iter().any(|other| other.name == rule.name) {
                return Err(format!("two rules are called \"{}\"", rule.name));
            }
            all_steps(&rule.steps).into_iter().try_for_each(|step| self.check_step(&rule.name, step, true))?;
        }
        for planned in &self.faults {
            self.check_fault(&planned.name, &planned.fault)?;
            planned.after_rule.iter().try_for_each(|rule| self.check_awaited(&planned.name, rule))?;
        }
        for step in all_steps(&self.steps) {
            self.check_step(&format!("the step of {}", step.line), step, false)?;
        }
        self.check_branches()
    }

    fn check_step(&self, name: &str, step: &Step, in_rule: bool) -> Result<(), String> {
        match &step.action {
            Action::Fault(fault) if in_rule => {
                self.check_targets(name, &fault.targets(), true)?;
                check_share(name, fault)
            }
            Action::Fault(fault) => self.check_fault(name, fault),
            Action::Sql(statement) => self.check_targets(name, &Vec::from_iter(&statement.node), in_rule),
            Action::Wait(Wait { until: Until::Up(target) | Until::Down(target), .. }) => {
                self.check_targets(name, &[target], in_rule)
            }
            Action::Wait(Wait { until: Until::Fired(rule), .. }) => self.check_awaited(name, rule),
            _ => Ok(()),
        }
    }

    fn check_awaited(&self, name: &str, rule: &str) -> Result<(), String> {
        if self.rules.iter().all(|known| known.name != rule) {
            return Err(format!("{name} waits for the rule \"{rule}\", which the plan does not have"));
        }
        Ok(())
    }

    /// A fault that is no rule's.
    fn check_fault(&self, name: &str, fault: &Fault) -> Result<(), String> {
        if fault.needs_event() {
            return Err(format!("{name}: \"it\" means something only in a rule"));
        }
        check_share(name, fault)?;
        self.check_targets(name, &fault.targets(), false)
    }

    /// That each node is there, and that `it` stands where there is an event.
    pub(super) fn check_targets(&self, name: &str, targets: &[&Target], in_rule: bool) -> Result<(), String> {
        for target in targets {
            if target.node().is_some_and(|node| node > self.cluster.nodes) {
                return Err(format!("{name}: there is no node {target} among {}", self.cluster.nodes));
            }
            if target.needs_event() && !in_rule {
                return Err(format!("{name}: \"it\" means something only in a rule"));
            }
        }
        Ok(())
    }
}

fn exempt_for_lack_of_history(expect: &mut Expect) {
    for oracle in NEED_HISTORY {
        if expect.exempt.iter().all(|exempt| exempt.oracle != *oracle) {
            let reason = "it has not heard the history of the stores".to_string();
            expect.exempt.push(Exempt { oracle: oracle.to_string(), reason });
        }
    }
}

/// Checks the values that an edit of the plan may have put out of range.
pub(super) fn check_share(name: &str, fault: &Fault) -> Result<(), String> {
    match fault {
        Fault::Slow { percent, .. } if !(1..100).contains(percent) => {
            Err(format!("{name}: percent = {percent}: expected 1 to 99"))
        }
        Fault::Crowd(crowd) if crowd.room > ROOM_BYTES_MAX => {
            Err(format!("{name}: room = {}: expected at most {ROOM_BYTES_MAX}", crowd.room))
        }
        Fault::Crowd(crowd) if crowd.reserve_percent > Some(100) => {
            Err(format!("{name}: reserve_percent: expected 0 to 100"))
        }
        Fault::Producers(fault) => fault.check().map_err(|message| format!("{name}: {message}")),
        Fault::Messages(fault) if fault.effect.needs_delay() != fault.delay.is_some() => {
            Err(format!("{name}: expected `delay` with \"late\" and \"repeat\", and with no other effect"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::scenario::fault::FileClass;
    use crate::scenario::fault::properties::Loss;
    use crate::scenario::fault::storm::StormKind;

    const STORM: &str = r#"# A storm.
title = "storm"
[[step]]
sql = "CREATE TABLE t (a INT PRIMARY KEY)"
unknown = "retry"
[[step]]
repeat = 2
steps = [{ sleep = "1s" }, { wait = { leader = "t/*" } }]
[[step]]
partition = [["n1"], ["n2", "n3"]]
for = "2s"
[[on]]
event = "FlushStarted"
region = "t/*"
rows = ">= 3"
each = "region of t"
do = { disk = { node = "leader of it", op = "write", effect = "eio", times = 2 } }
[[workload]]
kind = "mutate"
table = "t"
clients = 3
ops = 100
mix = { insert = 1, read = 2 }
[[storm]]
kinds = [KINDS]
from = "1s"
until = "20s"
[cluster]
kafka.topics = { t = 1 }
[expect]
result = ["SELECT * FROM t"]
happened = ["unsynced bytes were lost", "NodeStarted on n2 at least 2 times"]
exempt = [{ oracle = "liveness", reason = "a storm" }]
"#;

    /// With every kind of random fault.
    fn scenario(text: &str) -> Scenario {
        scenario_without("", text)
    }

    fn scenario_without(kind: &str, text: &str) -> Scenario {
        let kinds = StormKind::WORDS.iter().filter(|word| **word != kind);
        let kinds: Vec<String> = kinds.map(|kind| format!("\"{kind}\"")).collect();
        let text = text.replace("KINDS", &kinds.join(", "));
        Scenario::parse(&text, "storm.toml", "storm", Path::new(".")).unwrap_or_else(|err| panic!("{err}"))
    }

    fn plan(text: &str, seed: u64) -> Plan {
        Plan::resolve(&scenario(text), seed)
    }

    #[test]
    fn a_plan_is_printed_and_read_again() {
        let profiles = [Profile::Default, Profile::Unbounded, Profile::Lying];
        for (seed, profile) in [0, 1, (1 << 53) - 1].into_iter().zip(profiles) {
            let plan = Plan::resolve_as(&scenario(STORM), seed, profile);
            let text = plan.to_toml().unwrap();
            let again = Plan::read(&text, "plan.toml").unwrap_or_else(|err| panic!("{err}\n{text}"));
            assert_eq!(again, plan);
            assert_eq!(again.to_toml().unwrap(), text);
        }
    }

    #[test]
    fn one_kind_of_fault_less_moves_no_other() {
        let all = plan(STORM, 7);
        let fewer = Plan::resolve(&scenario_without("crash", STORM), 7);
        assert!(fewer.faults.len() < all.faults.len());
        let rest: Vec<_> = all.faults.iter().filter(|fault| !fault.name.contains("/crash/")).collect();
        assert_eq!(fewer.faults.iter().collect::<Vec<_>>(), rest);
        let longer = plan(&STORM.replace("until = \"20s\"", "until = \"40s\""), 7);
        // A disk is wiped once, at any moment of the storm.
        let early = all.faults.iter().filter(|fault| fault.at.ms < 16_000 && !fault.name.contains("/wipe/"));
        assert!(early.into_iter().all(|fault| longer.faults.contains(fault)));
    }

    #[test]
    fn the_seed_decides_the_faults_and_the_name_decides_the_data() {
        let (one, two) = (plan(STORM, 1), plan(STORM, 2));
        assert_ne!(one.faults, two.faults);
        assert_eq!(one.workloads, two.workloads);
        assert!(one.faults.iter().all(|fault| (1_000..20_000).contains(&fault.at.ms)));
        assert!(one.faults.is_sorted_by_key(|fault| fault.at));
        let pending = one.faults.iter().filter(|fault| fault.writes_pending).count();
        assert!(pending > 0 && pending < 8, "{pending}");
    }

    #[test]
    fn a_profile_says_how_far_storms_go_and_moves_no_other_fault() {
        let scenario = scenario(STORM);
        let as_profile = |profile| Plan::resolve_as(&scenario, 7, profile);
        let [usual, unbounded, lying] = [Profile::Default, Profile::Unbounded, Profile::Lying].map(as_profile);
        let kinds = |plan: &Plan| -> BTreeSet<String> {
            plan.faults.iter().map(|fault| fault.label().rsplit_once('/').unwrap().1.to_string()).collect()
        };
        let all: BTreeSet<String> = StormKind::WORDS.iter().map(|kind| kind.to_string()).collect();
        assert_eq!(kinds(&lying), all);
        assert_eq!(all.difference(&kinds(&usual)).collect::<Vec<_>>(), ["lying_disk"]);
        assert!(usual.faults.iter().all(|fault| lying.faults.contains(fault)));
        let damage = |plan: &Plan| -> Vec<(bool, Option<FileClass>)> {
            let damage = plan.faults.iter().filter(|planned| planned.fault.properties().destroys == Loss::Durable);
            let damage = damage
                .filter(|planned| !["/bad_sector/", "/lose_log_end/"].iter().any(|kind| planned.name.contains(kind)));
            let files = |fault: &Fault| match fault {
                Fault::Disk(fault) => Some(fault.files),
                _ => None,
            };
            damage.map(|planned| (planned.repairable, files(&planned.fault))).collect()
        };
        assert!(damage(&usual).iter().all(|(repairable, _)| *repairable));
        assert!(damage(&unbounded).iter().all(|(repairable, files)| !repairable && *files != Some(FileClass::Sst)));
        let wipes = usual.faults.iter().filter(|planned| matches!(planned.fault, Fault::Wipe(_)));
        assert_eq!(wipes.count(), 1, "one disk is wiped");
        let moments = |plan: &Plan| plan.faults.iter().map(|fault| (fault.name.clone(), fault.at)).collect::<Vec<_>>();
        assert_eq!(moments(&usual), moments(&unbounded));
    }

    #[test]
    fn both_sides_of_every_partition_have_a_node() {
        for seed in 0..200 {
            for planned in plan(STORM, seed).faults {
                if let Fault::Partition { from, to, .. } = planned.fault {
                    assert!(!from.is_empty() && !to.is_empty() && from.len() + to.len() == 3);
                }
            }
        }
    }

    #[test]
    fn mutes_and_branches_are_printed_and_checked() {
        let usual = plan(STORM, 7).to_toml().unwrap();
        let read = |more: &str| Plan::read(&format!("{usual}{more}\n"), "plan.toml").map_err(|err| err.to_string());
        let edited = read(
            "[[mute]]\nsource = \"step 9\"\nnth = 2\n[[mute]]\nsource = \"fault storm 1/crash/1\"\n\
             [[branch]]\nat = \"point 3\"\nreseed = 1\nmute_later = true\ndo = { crash = { target = \"it\" } }",
        );
        let edited = edited.unwrap();
        assert_eq!((edited.mutes.len(), edited.branches[0].at), (2, At::Point(3)));
        assert_eq!(Plan::read(&edited.to_toml().unwrap(), "plan.toml").unwrap(), edited);
        for (more, hint) in [
            ("[[mute]]\nsource = \"fault storm 1/crsh/1\"", "did you mean \"fault storm 1/crash/1\"?"),
            ("[[mute]]\nsource = \"step 3\"", "expected the source of a fault"),
            ("[[mute]]\nsource = \"line 9\"", "expected \"step LINE\""),
            ("[[mute]]\nsource = \"step 9\"\nnth = 0", "counted from 1"),
            ("[[branch]]\nat = \"event 3\"", "branch 1 changes nothing"),
            ("[[branch]]\nat = \"point 0\"\nreseed = 1", "(from 1)"),
            ("[[branch]]\nat = \"event 3\"\ndo = \"heal\"", "needs at = \"point N\""),
            ("[[branch]]\nat = \"point 3\"\ndo = { restart = \"n9\" }", "no node n9"),
        ] {
            let message = read(more).unwrap_err();
            assert!(message.contains(hint), "{more}: {message}");
        }
    }

    #[test]
    fn the_former_spellings_of_faults_in_steps_are_read() {
        let steps = "[[step]]\ncrowd = { node = \"n1\", room = 5 }\n[[step]]\nproducers.effect = \"forget\"\n";
        let plan = plan(&format!("{STORM}{steps}"), 7);
        let mut text = plan.to_toml().unwrap();
        for (now, former) in
            [("steps.do.fault.crowd", "steps.do.wear.crowd"), ("steps.do.fault.producers", "steps.do.producers")]
        {
            assert!(text.contains(now), "{text}");
            text = text.replace(now, former);
        }
        assert_eq!(Plan::read(&text, "plan.toml").unwrap(), plan);
    }

    #[test]
    fn only_a_plan_of_an_earlier_release_takes_its_origin_from_its_name() {
        let text = plan(STORM, 7).to_toml().unwrap();
        for (name, key, origin) in [
            ("swarm", "origin = \"written\"", Origin::Written),
            ("swarm", "", Origin::Generated),
            ("fuzz", "", Origin::Generated),
            ("storm", "", Origin::Written),
            ("storm", "varied = true", Origin::Varied),
        ] {
            let text = text.replace("scenario = \"storm\"", &format!("scenario = \"{name}\""));
            let read = Plan::read(&text.replace("origin = \"written\"", key), "plan.toml").unwrap();
            assert_eq!(read.origin, origin, "{name}, {key}");
        }
    }

    #[test]
    fn an_edited_plan_is_checked() {
        let text = plan(STORM, 7).to_toml().unwrap();
        for (from, to, hint) in [
            ("seed = 7", "sede = 7", "plan.toml:5:1: expected a key"),
            ("nodes = 3", "nodes = 0", "expected 1 to 99"),
            ("for = \"2s\"", "for = \"2x\"", "expected a time"),
            ("heartbeat_ms = 1000", "heartbeat_ms = 9000", "election_min_ms"),
            ("node = \"leader of it\"", "node = \"n9\"", "no node n9"),
            ("from = [\"n1\"]", "from = [\"n9\"]", "no node n9"),
        ] {
            assert!(text.contains(from), "{from} is not in\n{text}");
            let message = Plan::read(&text.replace(from, to), "plan.toml").unwrap_err().to_string();
            assert!(message.contains(hint), "{from}: {message}");
        }
    }
}
