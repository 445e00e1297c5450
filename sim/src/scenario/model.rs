//! A decoded scenario: its cluster, steps, rules, storms and workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use engine::options::Options;
use engine::types::{NodeId, RegionId};
use serde::{Deserialize, Deserializer, Serialize};

use super::fault::Fault;
use super::fault::storm::StormKind;
use super::period::Period;
use super::script::Script;
use super::steps::{all_steps, each_step};
use super::target::{Regions, Target};
use super::trigger::Trigger;
use super::{
    Disks, Each, Expect, Load, Mix, Statement, Store, Until, Wait, batch_size, clients, ending, environment, kafka,
};
use crate::outcome::line::Line;

/// One scenario as its file says it.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    /// The file's stem.
    pub name: String,
    /// Where the file is: paths of data are relative to it.
    pub directory: PathBuf,
    /// The first comment: goal and method.
    pub goal: String,
    /// One line.
    pub title: String,
    /// Pinned seeds: run in every `cargo test`, with a reviewed story.
    pub seeds: BTreeSet<u64>,
    /// Virtual time after which the run has failed.
    pub budget: Period,
    /// The calm waits for the written ends of the faults.
    pub wait_for_faults: bool,
    /// Rows that the simulator's remedy gives up do not make the run vacuous.
    pub accept_data_loss: bool,
    /// The nodes.
    pub cluster: Cluster,
    /// What is done, in order; each step waits for the one before.
    pub steps: Vec<Step>,
    /// What is done at events.
    pub rules: Vec<DrawnRule>,
    /// Clients beside the steps.
    pub workloads: Vec<Workload>,
    /// Random faults.
    pub storms: Vec<Storm>,
    /// What must be true.
    pub expect: Expect,
    /// With a matrix: the scenario of each cell, with the name of the cell; what is said above is the first one's.
    pub cells: Vec<(String, Scenario)>,
    /// It only keeps the place of a cell that was [not decoded](super::file::Cells).
    pub is_skipped: bool,
    /// The options that the simulator picked, for the scenario or for its cells.
    pub(crate) picked: BTreeSet<batch_size::Picked>,
    /// The counted rows that its batch size was picked for.
    pub(crate) sources: Vec<batch_size::Source>,
    /// The name and the line of each workload.
    pub workload_lines: Vec<(String, u32)>,
    /// The lines of the steps that a counter repeats. Reports sum their rounds.
    pub(crate) counted_lines: BTreeSet<Line>,
    /// The names of the options that the file sets.
    pub stated_options: BTreeSet<String>,
    /// The SQL files that it includes, as it names them.
    pub sql_files: Vec<String>,
}

impl Scenario {
    /// The budget of a scenario that names none.
    pub(crate) const USUAL_BUDGET: Period = Period::ms(600_000);
    pub(super) const USUAL_NODES: u32 = 3;

    /// A line for each choice of options.
    pub(crate) fn picked_options(&self) -> Vec<String> {
        self.picked.iter().map(|picked| format!("{}: {picked}", self.name)).collect()
    }

    /// Whether a step or a storm waits for the rule of this name.
    pub(crate) fn awaits_rule(&self, name: &str) -> bool {
        let waits =
            |step: &&Step| matches!(&step.action, Action::Wait(Wait { until: Until::Fired(rule), .. }) if rule == name);
        self.listed_steps().iter().any(waits)
            || self.storms.iter().any(|storm| storm.after_rule.as_deref() == Some(name))
    }

    /// Its own steps and then those of its scripts, also inside of `repeat`.
    pub(crate) fn listed_steps(&self) -> Vec<&Step> {
        let of_scripts = self.rules.iter().flat_map(|drawn| all_steps(drawn.rule.script()));
        all_steps(&self.steps).into_iter().chain(of_scripts).collect()
    }

    /// Changes each of the [listed steps](Scenario::listed_steps).
    pub(crate) fn each_listed_step(&mut self, change: &mut impl FnMut(&mut Step)) {
        each_step(&mut self.steps, change);
        self.rules.iter_mut().for_each(|drawn| each_step(drawn.rule.script_mut(), change));
    }

    /// Whether it has a `measure` step, and so a cost snapshot.
    pub(crate) fn is_measured(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Measure(_)))
    }

    /// One seed for each decoded cell, or one seed if there is no matrix.
    pub(crate) fn seeds_of_cells(&self) -> std::vec::IntoIter<u64> {
        let is_skipped = |seed: u64| self.cells.get(seed as usize).is_some_and(|(_, cell)| cell.is_skipped);
        Vec::from_iter((0..self.cells.len().max(1) as u64).filter(|seed| !is_skipped(*seed))).into_iter()
    }

    /// What a seed runs: this scenario, or one of its cells, with the cell's name. Cells take turns.
    pub fn of_seed(&self, seed: u64) -> (&Scenario, Option<&str>) {
        let Some((name, cell)) = self.cell(seed) else { return (self, None) };
        assert!(!cell.is_skipped, "the cell of seed {seed} of {} was not decoded", self.name);
        (cell, Some(name))
    }

    /// The name of a seed's cell. That cell need not be decoded.
    pub fn cell_name(&self, seed: u64) -> Option<&str> {
        self.cell(seed).map(|(name, _)| name.as_str())
    }

    fn cell(&self, seed: u64) -> Option<&(String, Scenario)> {
        self.cells.get(seed.checked_rem(self.cells.len() as u64)? as usize)
    }
}

/// The nodes of a scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    /// How many.
    pub nodes: u32,
    /// Their options: the scenario's over the simulation's over the product's.
    pub options: Options,
    /// How good their disks are.
    #[serde(default, skip_serializing_if = "Disks::are_usual")]
    pub disks: Disks,
    /// The stores that they start from; none: a new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,
    /// The clients that do not use the shared frontend.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clients: clients::Clients,
    /// The Kafka cluster that sources read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka: Option<kafka::Kafka>,
    /// What their links and disks are like for the whole run.
    #[serde(default, skip_serializing_if = "environment::Environment::is_usual")]
    pub(crate) environment: environment::Environment,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub first_leaders: FirstLeaders,
}

/// The nodes that win the first elections of regions. More specific entries sort first.
pub(crate) type FirstLeaders = BTreeMap<Regions, Target>;

/// The node of the most specific entry that has this region of `table`.
pub(crate) fn first_leader(entries: &FirstLeaders, region: RegionId, table: &str) -> Option<NodeId> {
    let has_it = |regions: &Regions| regions.contain(&region.to_string(), &|_| Some(table.into()), None);
    let (_, node) = entries.iter().find(|(regions, _)| has_it(regions))?;
    Some(NodeId(node.node()?.into()))
}

/// One step, with the line of the file that it stands on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Where it is written.
    #[serde(deserialize_with = "Line::read")]
    pub(crate) line: Line,
    /// What is done.
    #[serde(rename = "do")]
    pub action: Action,
}

impl Step {
    /// A step on a line of the scenario's own file. Line 0 is none.
    pub fn at(line: u32, action: Action) -> Step {
        Step { line: Line::of(line), action }
    }

    /// The number that identifies it in signatures, scripts and lists of faults.
    pub fn id(&self) -> u32 {
        self.line.number()
    }
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// A statement.
    Sql(Statement),
    /// Rows of a file, inserted.
    Load(Load),
    /// Waits for the statement that was started under this name, and checks its outcome.
    Join(String),
    /// Waits for a state of the cluster.
    Wait(Wait),
    /// A query that must return no row, now.
    Check(String),
    /// Lets virtual time pass.
    Sleep(Period),
    /// The same steps several times.
    Repeat {
        /// How often.
        times: u32,
        /// What.
        steps: Vec<Step>,
    },
    /// A fault, on purpose.
    #[serde(alias = "wear", alias = "producers", deserialize_with = "Fault::read")]
    Fault(Fault),
    /// Messages for a topic.
    Produce(kafka::Produce),
    /// A step of the ending, which runs after all other steps and the checks of the scenario.
    Ending(ending::Ending),
    /// Starts the phase with this name in the cost snapshot.
    Measure(String),
}

/// A rule of which the seed draws at which event it strikes.
#[derive(Clone, Debug, PartialEq)]
pub struct DrawnRule {
    /// The rule; its `nth` is the least.
    pub rule: Rule,
    /// The most.
    pub nth_most: u64,
}

/// What is done at an event, armed from the start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// For reports and `wait = { fired = ".." }`.
    pub name: String,
    /// Line of the scenario, for reports.
    pub line: u32,
    /// Which events count.
    pub(crate) on: Trigger,
    /// It strikes at the n-th of them.
    pub nth: u64,
    /// It strikes so often at most, at consecutive events.
    pub times: u64,
    /// It strikes so long after the event.
    pub after: Option<Period>,
    /// Who dies of it neither writes nor sends anything after the event. (So it always is at a sending; at a durable
    /// step its disk takes nothing more.)
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_once: bool,
    /// The batches beyond the rule's place in a fill race its fault. Otherwise the simulator decides their fate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub race: bool,
    /// It counts and strikes once for each of these; none: once.
    pub each: Option<Each>,
    /// What is done, in order: a [lone fault or a script](super::rule_steps).
    #[serde(rename = "do", with = "super::rule_steps")]
    pub steps: Vec<Step>,
}

impl Rule {
    /// Whether its fill stores no row beyond the rule's place until the rule has taken effect.
    pub(crate) fn is_exact(&self) -> bool {
        matches!(self.on, Trigger::Fill(_)) && !self.race && self.after.is_none()
    }
}

/// Random faults, drawn per seed before the run.
#[derive(Clone, Debug, PartialEq)]
pub struct Storm {
    /// For the names of its draws and faults.
    pub name: String,
    /// Which faults.
    pub kinds: Vec<StormKind>,
    /// Its times count from the first firing of this rule, and not from the start of the steps.
    pub after_rule: Option<String>,
    /// From this moment on.
    pub from: Period,
    /// Until this moment.
    pub until: Period,
    /// How far two faults of one kind are apart, on average.
    pub every: Period,
    /// Whom they hit, one drawn each time.
    pub targets: Vec<Target>,
}

/// Clients that do something of a kind beside the steps; ends by count, never by time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// For reports and the names of its draws.
    pub name: String,
    /// What they do.
    #[serde(deserialize_with = "WorkloadKind::read")]
    pub kind: WorkloadKind,
    /// The errors that fail the run after a client's first answer. Otherwise the client retries them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forbid: Vec<String>,
    /// How many clients.
    pub clients: u32,
    /// Statements of all clients together.
    pub ops: u64,
    /// How fast they come, in percent of what the cluster is measured to take; none: as fast as they are answered.
    pub load_percent: Option<u64>,
    /// How long a client waits before each statement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sleep: Option<Period>,
    /// The name that its statements are drawn by. None: the scenario's name, so renaming the file changes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
}

/// What the clients of a workload do. Each client owns its keys, so that the end does not depend on the seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkloadKind {
    /// Statements in these proportions on rows of a table.
    Mutate {
        /// The table.
        table: String,
        /// The proportions.
        mix: Mix,
        /// How old reads may be; none: not at all.
        staleness: Option<Period>,
    },
    /// `UPDATE .. SET column = column + 1`, exactly once each.
    Increment {
        /// The table.
        table: String,
        /// The column.
        column: String,
        /// It begins when the table has so many rows: which ones it takes depends on what is there.
        rows: u64,
    },
    /// Transfers between accounts, as rows of a ledger whose sum is 0 at every moment.
    Transfer {
        /// The ledger: `transfer STRING, account BIGINT, amount BIGINT, PRIMARY KEY (transfer, account)`.
        table: String,
        /// Proportions of transfers that are made, corrected and cancelled, and of reads of the whole ledger.
        mix: Mix,
        /// How old reads may be; none: not at all.
        staleness: Option<Period>,
    },
    /// The auction of Nexmark: rows of the tables `person`, `auction` and `bid`.
    Nexmark,
    /// What hosts say of their processors every ten seconds, some of it late and some of it twice.
    Metrics {
        /// The table: `hostname STRING, ts TIMESTAMP(3)`, and any of the fields.
        table: String,
    },
    /// The user's own statements.
    Script {
        /// The [script](Script), as the user wrote it.
        sql: String,
        /// How old its reads may be; none: not at all.
        staleness: Option<Period>,
    },
    /// A query that must never return a row.
    Check {
        /// The query.
        query: String,
        /// How old what it reads may be; none: not at all.
        staleness: Option<Period>,
    },
    /// Tables, views and indexes are made, changed and dropped without a pause.
    Ddl {
        /// What their names begin with.
        table: String,
    },
    /// Messages that put and delete rows of a source.
    Produce {
        /// The source.
        table: String,
        /// The proportions of new rows, replaced rows and deletions.
        mix: Mix,
    },
}

impl WorkloadKind {
    /// Reads the kind from a file of any release.
    pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<WorkloadKind, D::Error> {
        WorkloadKind::deserialize(deserializer).map(WorkloadKind::told_apart)
    }

    /// A released `check` is a script, unless it is one query without parameters.
    pub(crate) fn told_apart(self) -> WorkloadKind {
        match self {
            WorkloadKind::Check { query, staleness } if Script::parse(&query).is_ok_and(|it| !it.is_fixed_query()) => {
                WorkloadKind::Script { sql: query, staleness }
            }
            other => other,
        }
    }
}
