//! Scenarios: what is run, which faults strike when, and what must be true of it.
//!
//! A scenario is a TOML file in `scenarios/`. [`read`] makes plain data of it or says at which line and column it is
//! wrong. Random choices are not made here but in [`crate::plan`]; nothing here knows how a verb is carried out.

pub(crate) mod answer;
pub(crate) mod batch_size;
pub(crate) mod build;
pub(crate) mod clients;
pub(crate) mod condition;
pub(crate) mod data;
mod decode;
mod dry_run;
pub(crate) mod durable;
pub(crate) mod ending;
pub(crate) mod environment;
pub(crate) mod fault;
pub(crate) mod file;
pub(crate) mod folders;

pub(crate) mod happened;
pub(crate) mod implied;
pub(crate) mod kafka;
mod keys;
mod language;
mod matrix;
mod model;
pub(crate) mod order;
pub(crate) mod overlap;
pub(crate) mod period;
pub(crate) mod pin;
pub(crate) mod position;
pub(crate) mod progress;
mod raw;
pub(crate) mod rule_sql;
pub(crate) mod rule_steps;
pub(crate) mod schema;
pub(crate) mod script;
mod sql_text;
pub(crate) mod sql_type;
pub(crate) mod steps;
mod storage_size;
mod synonyms;
pub(crate) mod target;
pub(crate) mod trigger;
pub(crate) mod volume;
pub(crate) mod warnings;
pub(crate) mod write;

use std::collections::BTreeMap;

use engine::options::Options;
use serde::{Deserialize, Serialize};

use crate::outcome::Outcome;
use answer::{Answer, Rows};
use condition::Condition;
use data::Dialect;
use happened::Happened;
use period::Period;
use progress::FillDetail;
use sql_type::SqlType;
use target::{Regions, Target};

pub(crate) use file::{PLAN_BYTES_MAX, SCENARIO_BYTES_MAX, read_text, within_limit};
pub use model::{Action, Scenario};
pub(crate) use model::{Cluster, DrawnRule, FirstLeaders, Rule, Step, Storm, Workload, WorkloadKind, first_leader};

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
    pub(crate) fn are_usual(&self) -> bool {
        *self == Disks::default()
    }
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

/// Proportions of the statements of a workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Mix {
    pub insert: u32,
    pub update: u32,
    pub delete: u32,
    pub read: u32,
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
///
/// The options that snapshots print or count by have fixed values, so another default of the server changes no snapshot.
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
        // These decide the batches, rounds and bounds of a fill snapshot.
        fill_chunk_rows: 131_072,
        fill_chunk_bytes: 2 << 20,
        fill_combine_entries: 8_192,
        fill_window: 4,
        fill_live_rows: 8_192,
        fill_silent_pages: 16,
        write_batch_rows: 8_192,
        // These decide how often background work recurs in a story.
        retry_min_ms: 20,
        retry_max_ms: 1_000,
        ..Options::default()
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

period::as_text!(Each);
