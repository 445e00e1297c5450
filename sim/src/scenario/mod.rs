//! Scenarios: what is run, which faults strike when, and what must be true of it.
//!
//! A scenario is a TOML file in `scenarios/`. [`read`] makes plain data of it or says at which line and column it is
//! wrong. Random choices are not made here but in [`crate::plan`]; nothing here knows how a verb is carried out.

pub mod answer;
mod batch_size;
pub(crate) mod build;
pub mod clients;
pub mod condition;
pub mod data;
mod decode;
mod dry_run;
pub mod durable;
pub mod ending;
pub(crate) mod environment;
pub mod fault;
pub(crate) mod file;
pub(crate) mod folders;

pub mod happened;
mod implied;
pub mod job;
pub mod kafka;
mod keys;
mod language;
mod matrix;
pub(crate) mod overlap;
pub mod period;
pub mod position;
pub(crate) mod producers;
pub mod progress;
mod raw;
mod released;
pub(crate) mod rule_sql;
pub mod schema;
pub(crate) mod script;
pub mod sending;
mod sql_text;
pub mod sql_type;
pub(crate) mod steps;
mod synonyms;
pub mod target;
pub(crate) mod warnings;
pub(crate) mod wear;
pub mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use engine::options::{FullOptions, Options};
use serde::{Deserialize, Serialize};

use crate::outcome::Outcome;
use crate::outcome::line::Line;
use answer::{Answer, Rows};
use condition::Condition;
use data::Dialect;
use durable::Durable;
use fault::{Fault, StormKind};
use happened::Happened;
use period::Period;
use progress::{FillDetail, FillPlace};
use sending::Sending;
use sql_type::SqlType;
use target::{Regions, Target};

pub use file::{PLAN_BYTES_MAX, SCENARIO_BYTES_MAX};
pub(crate) use file::{read_text, within_limit};
#[cfg(test)]
pub(crate) use language::WORKLOADS;
pub use released::{Action, Cluster, Scenario, Step, Workload, WorkloadKind, dry_run, parse, read, read_quickly};

/// One scenario as its file says it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FullScenario {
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
    pub cluster: FullCluster,
    /// What is done, in order; each step waits for the one before.
    pub steps: Vec<FullStep>,
    /// What is done at events.
    pub rules: Vec<DrawnRule>,
    /// Clients beside the steps.
    pub workloads: Vec<FullWorkload>,
    /// Random faults.
    pub storms: Vec<Storm>,
    /// What must be true.
    pub expect: Expect,
    /// With a matrix: the scenario of each cell, with the name of the cell; what is said above is the first one's.
    pub cells: Vec<(String, FullScenario)>,
    /// The options that the simulator picked, for the scenario or for its cells.
    pub picked: BTreeSet<batch_size::Picked>,
    /// The SQL files that it includes, as it names them.
    pub sql_files: Vec<String>,
}

impl FullScenario {
    /// The budget of a scenario that names none.
    pub(crate) const USUAL_BUDGET: Period = Period::ms(600_000);
    const USUAL_NODES: u32 = 3;

    /// A line for each choice of options.
    pub fn picked_options(&self) -> Vec<String> {
        self.picked.iter().map(|picked| format!("{}: {picked}", self.name)).collect()
    }

    /// Whether it has a `measure` step, and so a cost snapshot.
    pub fn is_measured(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, FullAction::Measure(_)))
    }

    /// One seed for each cell, or one seed if there is no matrix.
    pub fn seeds_of_cells(&self) -> std::ops::Range<u64> {
        0..self.cells.len().max(1) as u64
    }

    /// What a seed runs: this scenario, or one of its cells, with the cell's name. Cells take turns.
    pub fn of_seed(&self, seed: u64) -> (&FullScenario, Option<&str>) {
        let turn = seed % (self.cells.len() as u64).max(1);
        match self.cells.get(turn as usize) {
            Some((name, cell)) => (cell, Some(name)),
            None => (self, None),
        }
    }
}

/// The nodes of a scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FullCluster {
    /// How many.
    pub nodes: u32,
    /// Their options: the scenario's over the simulation's over the product's.
    #[serde(deserialize_with = "FullOptions::read")]
    pub options: FullOptions,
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
    pub environment: environment::Environment,
}

/// The stores of a stopped cluster, in an [archive](crate::archive).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Store {
    /// A `.tar.gz`, relative to the scenario.
    pub file: String,
    /// The folder in it that holds a data folder for each node.
    #[serde(default)]
    pub folder: String,
}

/// How good the disks are; what is not said is as usual. No poll costs virtual time, so load is what disks and links have to carry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Disks {
    /// Bytes that each has room for.
    pub capacity: Option<u64>,
    /// How fast syncs bring bytes onto it.
    pub bytes_per_second: Option<u64>,
    /// What reading 4096 bytes costs.
    pub read_page: Option<Period>,
    /// The unit that a power loss keeps or loses as a whole.
    pub sector_bytes: Option<u64>,
}

impl Disks {
    fn are_usual(&self) -> bool {
        *self == Disks::default()
    }
}

/// One step, with the line of the file that it stands on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FullStep {
    /// Where it is written.
    #[serde(deserialize_with = "Line::read")]
    pub line: Line,
    /// What is done.
    #[serde(rename = "do")]
    pub action: FullAction,
}

impl FullStep {
    /// A step on a line of the scenario's own file. Line 0 is none.
    pub fn at(line: u32, action: FullAction) -> FullStep {
        FullStep { line: Line::of(line), action }
    }

    /// The number that identifies it in signatures, scripts and lists of faults.
    pub fn id(&self) -> u32 {
        self.line.number()
    }
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FullAction {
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
        steps: Vec<FullStep>,
    },
    /// A fault, on purpose.
    Fault(Fault),
    /// Messages for a topic.
    Produce(kafka::Produce),
    /// A step of the ending, which runs after all other steps and the checks of the scenario.
    Ending(ending::Ending),
    /// Starts the phase with this name in the cost snapshot.
    Measure(String),
    /// A change of what a disk holds.
    Wear(wear::Wear),
    Producers(producers::ProducerFault),
}

/// One SQL statement and what must come of it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statement {
    /// The text.
    pub sql: String,
    /// Must fail with this code.
    pub error: Option<String>,
    /// Must affect or return so many rows.
    pub rows: Option<u64>,
    /// Must return these rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns: Option<Rows>,
    /// Must give one of these answers. Where there are any, `error`, `rows` and `returns` are absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub one_of: Vec<Answer>,
    /// Who says it; statements of one client share a session. None: the client of the steps.
    pub client: Option<String>,
    /// Which node it is said to. None: the client's choice.
    pub node: Option<Target>,
    /// Must be answered within.
    pub within: Option<Period>,
    /// What the client does with an unknown outcome.
    pub unknown: Unknown,
    /// Goes on without waiting, under this name, until a `join`.
    pub start: Option<String>,
}

impl Statement {
    /// Whether the step accepts one of these error codes.
    pub(crate) fn accepts(&self, codes: &[&str]) -> bool {
        self.answers().iter().filter_map(|answer| answer.error.as_deref()).any(|code| codes.contains(&code))
    }

    /// The answers that the step accepts; at least one.
    pub fn answers(&self) -> Vec<Answer> {
        match self.one_of.is_empty() {
            true => {
                vec![Answer { ok: false, error: self.error.clone(), rows: self.rows, returns: self.returns.clone() }]
            }
            false => self.one_of.clone(),
        }
    }
}

/// What a client does when nobody knows whether its statement was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unknown {
    /// Takes it for a failure of the step.
    #[default]
    Fail,
    /// Sends it again under the same request id until it is answered.
    Retry,
    /// Goes on, as it does after a deadline and, before calm, when a disk refuses: what it asked for may be done or not.
    Ignore,
}

/// Rows of a file, inserted batch by batch below the parser.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Load {
    /// Into this table.
    pub table: String,
    /// A CSV, TSV, JSON Lines or Parquet file, relative to the scenario.
    pub file: String,
    /// The first so many rows; none: all.
    pub rows: Option<u64>,
    /// Rows of one INSERT.
    pub batch: u64,
    /// The batches are ingested as files of this name and a number, so that none is written twice; none: they are inserted.
    pub ingest: Option<String>,
    /// The batches are the pieces of one file, whose name is `ingest`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pieces: bool,
    /// Columns of the file that are cast before they become the table's, with the type.
    pub casts: BTreeMap<String, SqlType>,
    /// See [`Statement::client`].
    pub client: Option<String>,
    /// All must be answered within.
    pub within: Option<Period>,
    /// See [`Statement::unknown`].
    pub unknown: Unknown,
    /// See [`Statement::start`].
    pub start: Option<String>,
    /// How the file is written.
    #[serde(default, skip_serializing_if = "Dialect::is_detected")]
    pub dialect: Dialect,
}

/// Waits until something holds; fails when the time is over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// What must hold.
    pub until: Until,
    /// For how long it is waited.
    pub within: Period,
}

/// What can be waited for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Until {
    /// The relation exists and can be used; a view is READY.
    Ready(String),
    /// Each of these regions has a leader that answers.
    Leader(Regions),
    /// All replicas of these regions applied the same entry and have the same content.
    Converged(Regions),
    /// These nodes run.
    Up(Target),
    /// These nodes do not run.
    Down(Target),
    /// Such an event happened (since the start, or since the last wait for it).
    Event(Condition),
    /// The rule of this name struck.
    Fired(String),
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
    pub on: Trigger,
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
    /// It counts and strikes once for each of these; none: once.
    pub each: Option<Each>,
    /// What is done.
    #[serde(rename = "do")]
    pub fault: Fault,
}

/// What a rule waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// An event of the product.
    Event(Condition),
    /// A moment before or after something on a disk comes to last.
    Durable(Durable),
    /// A moment before or after a node sends something.
    Sending(Sending),
    /// A place in a fill.
    Fill(FillPlace),
}

/// What a rule counts by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Each {
    /// `node`: the node of the event.
    Node,
    /// `region`: the region of the event.
    Region,
    /// `region of flights`: the region of the event, if it is one of the table.
    RegionOf(String),
    /// `replica`: the replica of the event.
    Replica,
}

/// Clients that do something of a kind beside the steps; ends by count, never by time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FullWorkload {
    /// For reports and the names of its draws.
    pub name: String,
    /// What they do.
    #[serde(deserialize_with = "FullWorkloadKind::read")]
    pub kind: FullWorkloadKind,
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
pub(crate) enum FullWorkloadKind {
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
        /// The [script](script::Script), as the user wrote it.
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

/// Proportions of the statements of a workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Mix {
    pub insert: u32,
    pub update: u32,
    pub delete: u32,
    pub read: u32,
}

/// Random faults, drawn per seed before the run.
#[derive(Clone, Debug, PartialEq)]
pub struct Storm {
    /// For the names of its draws and faults.
    pub name: String,
    /// Which faults.
    pub kinds: Vec<StormKind>,
    /// From this moment after the start of the steps.
    pub from: Period,
    /// Until this moment.
    pub until: Period,
    /// How far two faults of one kind are apart, on average.
    pub every: Period,
    /// Whom they hit, one drawn each time.
    pub targets: Vec<Target>,
}

/// What must be true of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expect {
    /// Queries whose rows at the end are the same for every seed, and are reviewed.
    pub result: Vec<String>,
    /// Queries that return no row at the end.
    pub holds: Vec<Held>,
    /// What must have happened, or the run showed nothing.
    pub happened: Vec<Happened>,
    /// Oracles whose findings, and whose idleness, do not count.
    pub exempt: Vec<Exempt>,
    /// Faults that meet nothing do not make it vacuous: who draws a scenario cannot know.
    pub may_idle: bool,
    /// The share of the run's events that the scans after flushes, compactions and restarts may cause. None: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scan_percent: Option<u64>,
    /// The chance that a copy of the disk is checked before the first fsync of each kind. None: no copy is taken then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_percent: Option<u64>,
    /// Asks for a fill snapshot with this detail. A rule with `progress` asks for one too, and the detail is then inferred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fills: Option<FillDetail>,
    /// How it must end: anything but `pass` makes it a canary.
    pub outcome: Outcome,
}

/// A query that returns no row at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Held {
    /// Line of the scenario, for reports.
    pub line: u32,
    /// The query.
    pub sql: String,
}

/// An oracle that does not count: whatever it finds is reported and no failure, and it may find nothing to judge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exempt {
    /// Which.
    pub oracle: String,
    /// Why, for the reader of the scenario.
    pub reason: String,
}

/// The options of a simulated node where the scenario says nothing: the product's, but an election is rare unless it is
/// caused, and a flush happens within the small data of a test.
pub fn default_options() -> Options {
    Options {
        heartbeat_ms: 1_000,
        election_min_ms: 3_000,
        election_max_ms: 6_000,
        log_segment_bytes: 256 << 10,
        log_segments: 4,
        memtable_rows: 2_000,
        flush_interval_ms: 60_000,
        version_keep_ms: 2_000,
        compaction_active_runs: 2,
        compaction_small_files: 4,
        compaction_output_bytes: 64 << 10,
        sst_row_group_rows: 1_000,
        scan_batch_rows: 1_000,
        snapshot_chunk_bytes: 64 << 10,
        raft_keep_entries: 100,
        ..Options::default()
    }
}

impl std::fmt::Display for Trigger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Trigger::Event(condition) => condition.fmt(f),
            Trigger::Durable(durable) => durable.fmt(f),
            Trigger::Sending(sending) => sending.fmt(f),
            Trigger::Fill(place) => place.fmt(f),
        }
    }
}

impl std::str::FromStr for Trigger {
    type Err = String;

    /// Events begin with a capital letter.
    fn from_str(text: &str) -> Result<Trigger, String> {
        if !text.starts_with(|c: char| c.is_ascii_lowercase()) {
            return text.parse().map(Trigger::Event);
        }
        if text.starts_with(FillPlace::PREFIX) {
            return text.parse().map(Trigger::Fill);
        }
        if text.contains(" sending ") {
            return text.parse().map(Trigger::Sending);
        }
        text.parse().map(Trigger::Durable)
    }
}

impl std::fmt::Display for Each {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Each::Node => f.write_str("node"),
            Each::Region => f.write_str("region"),
            Each::RegionOf(table) => write!(f, "region of {table}"),
            Each::Replica => f.write_str("replica"),
        }
    }
}

impl std::str::FromStr for Each {
    type Err = String;

    fn from_str(text: &str) -> Result<Each, String> {
        match text {
            "node" => Ok(Each::Node),
            "region" => Ok(Each::Region),
            "replica" => Ok(Each::Replica),
            _ => match text.strip_prefix("region of ") {
                Some(table) => Ok(Each::RegionOf(target::table_name(table)?)),
                None => {
                    Err(position::one_of("a unit to count by", text, &["node", "region", "region of TABLE", "replica"]))
                }
            },
        }
    }
}

period::as_text!(Trigger);
period::as_text!(Each);
