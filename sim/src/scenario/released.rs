//! The released forms of a scenario. They are frozen, so the simulator converts them to their successors here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use engine::options::Options;
use serde::{Deserialize, Deserializer, Serialize};

use super::fault::Fault;
use super::period::Period;
use super::position::{Problem, Problems};
use super::script::Script;
use super::steps::wear_of;
use super::{
    Disks, DrawnRule, Expect, FullAction, FullCluster, FullScenario, FullStep, FullWorkload, FullWorkloadKind, Load,
    Mix, Statement, Store, Storm, Wait, clients, ending, kafka,
};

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
    pub seeds: Vec<u64>,
    /// Virtual time after which the run has failed.
    pub budget: Period,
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
}

/// One step, with the line of the file that it stands on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Line of the scenario, for reports. Steps of SQL files and implied waits have numbers above 10,000,000.
    pub line: u32,
    /// What is done.
    #[serde(rename = "do")]
    pub action: Action,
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
    Fault(Fault),
    /// Messages for a topic.
    Produce(kafka::Produce),
    /// A step of the ending, which runs after all other steps and the checks of the scenario.
    Ending(ending::Ending),
}

/// Clients that do something of a kind beside the steps; ends by count, never by time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// For reports and the names of its draws.
    pub name: String,
    /// What they do.
    pub kind: WorkloadKind,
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
    /// The user's own SQL. One query without parameters must never return a row. Anything else runs as a script.
    Check {
        /// The query or the script, as the user wrote it.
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

/// Reads the scenario at `path`, and checks its SQL and its data files as [`dry_run`] does. Messages name the file `shown`.
pub fn read(path: &Path, shown: &str) -> Result<Scenario, Problems> {
    FullScenario::read(path, shown)?.released(shown)
}

/// Reads the scenario at `path` as [`parse`] does, which is enough to list it.
pub fn read_quickly(path: &Path, shown: &str) -> Result<Scenario, Problems> {
    FullScenario::read_quickly(path, shown)?.released(shown)
}

/// Makes a scenario of `text`, or says what is wrong with it. Its SQL is only parsed. Looks for the data files in `directory`.
pub fn parse(text: &str, shown: &str, name: &str, directory: &Path) -> Result<Scenario, Problems> {
    FullScenario::parse(text, shown, name, directory)?.released(shown)
}

/// As [`parse`], and also refuses the statements that the engine is certain to refuse, and data that does not fit its table.
pub fn dry_run(text: &str, shown: &str, name: &str, directory: &Path) -> Result<Scenario, Problems> {
    FullScenario::dry_run(text, shown, name, directory)?.released(shown)
}

impl Scenario {
    /// What a seed runs: this scenario, or one of its cells, with the cell's name. Cells take turns.
    pub fn of_seed(&self, seed: u64) -> (&Scenario, Option<&str>) {
        let cell = self.cells.get((seed % (self.cells.len() as u64).max(1)) as usize);
        cell.map_or((self, None), |(name, cell)| (cell, Some(name)))
    }
}

impl FullScenario {
    /// The released form, unless that would run differently.
    pub(crate) fn released(&self, shown: &str) -> Result<Scenario, Problems> {
        let released = Scenario::from(self);
        let again = FullScenario::from(&released);
        let is_kept = |seed| {
            let (cell, again) = (self.of_seed(seed).0, again.of_seed(seed).0);
            cell.cluster == again.cluster && cell.workloads == again.workloads && wear_of(&cell.steps).is_empty()
        };
        if self.seeds_of_cells().all(is_kept) { Ok(released) } else { Err(Problems::too_new(shown)) }
    }
}

impl Problems {
    /// A released type has no place for a part of the file.
    pub(crate) fn too_new(shown: &str) -> Problems {
        let message = "the file has a key of the cluster, of a step or of a workload that this function cannot return; use `sweep::written`";
        Problems(vec![Problem::of_file(shown, message.to_string())])
    }
}

impl From<&Scenario> for FullScenario {
    fn from(old: &Scenario) -> FullScenario {
        let Scenario { name, directory, goal, title, seeds, budget, rules, storms, expect, .. } = old.clone();
        FullScenario {
            cluster: (&old.cluster).into(),
            steps: old.steps.iter().map(Into::into).collect(),
            workloads: old.workloads.iter().map(Into::into).collect(),
            cells: old.cells.iter().map(|(name, cell)| (name.clone(), cell.into())).collect(),
            name,
            directory,
            goal,
            title,
            seeds,
            budget,
            rules,
            storms,
            expect,
            ..FullScenario::blank(1)
        }
    }
}

impl From<&FullScenario> for Scenario {
    fn from(full: &FullScenario) -> Scenario {
        let FullScenario { name, directory, goal, title, seeds, budget, rules, storms, expect, .. } = full.clone();
        Scenario {
            name,
            directory,
            goal,
            title,
            seeds,
            budget,
            rules,
            storms,
            expect,
            cluster: (&full.cluster).into(),
            steps: full.steps.iter().map(Into::into).collect(),
            workloads: full.workloads.iter().map(Into::into).collect(),
            cells: full.cells.iter().map(|(name, cell)| (name.clone(), cell.into())).collect(),
        }
    }
}

impl From<&Cluster> for FullCluster {
    fn from(old: &Cluster) -> FullCluster {
        let Cluster { nodes, options, disks, store, clients, kafka } = old.clone();
        FullCluster { nodes, options: options.into(), disks, store, clients, kafka, environment: Default::default() }
    }
}

impl From<&FullCluster> for Cluster {
    fn from(full: &FullCluster) -> Cluster {
        let FullCluster { nodes, options, disks, store, clients, kafka, environment: _ } = full.clone();
        Cluster { nodes, options: options.base, disks, store, clients, kafka }
    }
}

/// Matches the variants that an action shares with its successor, and then the `other` arms.
macro_rules! convert_action {
    ($action:expr, $from:ident => $to:ident, $($other:tt)*) => {
        match $action {
            $from::Sql(it) => $to::Sql(it),
            $from::Load(it) => $to::Load(it),
            $from::Join(it) => $to::Join(it),
            $from::Wait(it) => $to::Wait(it),
            $from::Check(it) => $to::Check(it),
            $from::Sleep(it) => $to::Sleep(it),
            $from::Fault(it) => $to::Fault(it),
            $from::Produce(it) => $to::Produce(it),
            $from::Ending(it) => $to::Ending(it),
            $from::Repeat { times, steps } => $to::Repeat { times, steps: steps.iter().map(Into::into).collect() },
            $($other)*
        }
    };
}

impl From<&Step> for FullStep {
    fn from(old: &Step) -> FullStep {
        FullStep::at(old.line, convert_action!(old.action.clone(), Action => FullAction,))
    }
}

impl From<&FullStep> for Step {
    fn from(full: &FullStep) -> Step {
        let action = convert_action!(full.action.clone(), FullAction => Action,
            FullAction::Measure(_) | FullAction::Wear(_) | FullAction::Producers(_) => Action::Sleep(Period::ms(1)),
        );
        Step { line: full.id(), action }
    }
}

impl From<&Workload> for FullWorkload {
    fn from(old: &Workload) -> FullWorkload {
        let Workload { name, kind, clients, ops, load_percent, sleep, data } = old.clone();
        FullWorkload { name, kind: kind.into(), forbid: Vec::new(), clients, ops, load_percent, sleep, data }
    }
}

impl From<&FullWorkload> for Workload {
    fn from(full: &FullWorkload) -> Workload {
        let FullWorkload { name, kind, clients, ops, load_percent, sleep, data, .. } = full.clone();
        Workload { name, kind: kind.into(), clients, ops, load_percent, sleep, data }
    }
}

/// As `convert_action`, for the kinds of workload.
macro_rules! convert_kind {
    ($kind:expr, $from:ident => $to:ident, $($other:tt)*) => {
        match $kind {
            $from::Mutate { table, mix, staleness } => $to::Mutate { table, mix, staleness },
            $from::Increment { table, column, rows } => $to::Increment { table, column, rows },
            $from::Transfer { table, mix, staleness } => $to::Transfer { table, mix, staleness },
            $from::Nexmark => $to::Nexmark,
            $from::Metrics { table } => $to::Metrics { table },
            $from::Check { query, staleness } => $to::Check { query, staleness },
            $from::Ddl { table } => $to::Ddl { table },
            $from::Produce { table, mix } => $to::Produce { table, mix },
            $($other)*
        }
    };
}

impl From<WorkloadKind> for FullWorkloadKind {
    fn from(old: WorkloadKind) -> FullWorkloadKind {
        convert_kind!(old, WorkloadKind => FullWorkloadKind,).told_apart()
    }
}

impl From<FullWorkloadKind> for WorkloadKind {
    fn from(full: FullWorkloadKind) -> WorkloadKind {
        convert_kind!(full, FullWorkloadKind => WorkloadKind,
            FullWorkloadKind::Script { sql, staleness } => WorkloadKind::Check { query: sql, staleness },
        )
    }
}

impl FullWorkloadKind {
    /// Reads the kind from a file of any release.
    pub(crate) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FullWorkloadKind, D::Error> {
        FullWorkloadKind::deserialize(deserializer).map(FullWorkloadKind::told_apart)
    }

    /// A released `check` is a script, unless it is one query without parameters.
    fn told_apart(self) -> FullWorkloadKind {
        match self {
            FullWorkloadKind::Check { query, staleness }
                if Script::parse(&query).is_ok_and(|it| !it.is_fixed_query()) =>
            {
                FullWorkloadKind::Script { sql: query, staleness }
            }
            other => other,
        }
    }
}
