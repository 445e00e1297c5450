//! What a run says when it is over: plain data, from the worker to the runner, to files and to people.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Outcome;
use super::account::Account;
use super::cause::Cause;
use super::chronicle::Chronicle;
use super::costs::Phase;
use super::curve::FillCurve;
use super::history::History;
use super::injected::{InjectedFault, Point};
use super::item::Item;
use super::overrun::Overrun;
use super::resumed::Resumed;
use super::wording::Wording;
use crate::draw::Decision;

/// The family of the decisions that are drawn settings, as in `drawn/memtable_rows`.
pub(crate) const DRAWN: &str = "drawn/";

/// The report of one seed of one scenario.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// How it ended.
    pub outcome: Outcome,
    /// What kind of failure: the same for two seeds that fail in the same way. Empty: it passed.
    pub signature: String,
    /// What the signature stands for. None: it passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<Cause>,
    /// Hash over everything that happened, 32 hex digits; empty if the run did not get that far.
    pub fingerprint: String,
    /// The fingerprint after so many events, ascending: where two runs part is found between two of them.
    pub checkpoints: Vec<Checkpoint>,
    /// Events hashed.
    pub events: u64,
    /// How long it took, in virtual time.
    pub virtual_ms: u64,
    /// Time of processor that the worker took.
    pub cpu_ms: u64,
    /// The most memory that the worker had.
    pub peak_memory_kb: u64,
    /// Statements answered to clients.
    pub ops: u64,
    /// Rows committed, each counted once.
    pub rows: u64,
    /// How often each oracle evaluated something.
    pub oracles: BTreeMap<String, u64>,
    /// What exemptions excused, by oracle. Every exemption of the scenario is here, also one that excused nothing.
    pub exempted: BTreeMap<String, Exempted>,
    /// How much each fault did, by the name of an [`Effect`].
    pub effects: BTreeMap<String, u64>,
    /// How often each situation was reached that a sweep should reach, by the name of a [`Mark`](crate::run::marks::Mark).
    pub marks: BTreeMap<String, u64>,
    /// What occurred in the run, as `family:name`: kinds of events, procedures and faults, and what a generator drew.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub features: BTreeSet<String>,
    /// What clients were told, by client, in its order: of each answer a checksum without times. Where the clients of a
    /// scenario own their rows it is the same under every schedule and every set of options.
    #[serde(default)]
    pub history: BTreeMap<String, Vec<u32>>,
    /// The rows of the scenario's `result` queries.
    pub result: Vec<ResultRows>,
    /// The story, as it is reviewed: no times, nodes by role.
    pub story: Vec<String>,
    /// The lines of the fill snapshot. Empty if the scenario has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fills: Vec<String>,
    /// The progress of each fill, for the timeline. Only a run whose events are recorded has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub curves: Vec<FillCurve>,
    /// What was decided during the run, by name.
    pub decisions: Vec<Decision>,
    /// Names of the tables that there were, by their ids.
    #[serde(default)]
    pub tables: BTreeMap<u32, String>,
    /// The faults that were injected or muted, in order. Empty in the reports of older programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<InjectedFault>,
    /// The plain words for the run's faults and unnamed rules.
    #[serde(default, skip_serializing_if = "Wording::is_empty")]
    pub(crate) wording: Wording,
    /// The virtual time of the first step in microseconds. The times of a storm's faults count from there.
    #[serde(default)]
    pub first_step_us: u64,
    /// The points that the run passed, if its plan asks for the list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub points: Vec<Point>,
    /// Whether the run was stopped at the requested time before it ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// What went wrong.
    pub failure: Option<Failure>,
    /// What became of each demand.
    #[serde(default, skip_serializing_if = "Account::is_empty")]
    pub(crate) checks: Account,
    /// The statement whose check failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) statement: Option<String>,
    /// The checks that failed beside the one that the signature names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) further: Vec<FailedCheck>,
    /// The signature of the same failure under `scan_percent`, where it shows later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) later_signature: Option<String>,
    /// How each fill went on after each fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) resumes: Vec<Resumed>,
    /// Only a recorded run has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) chronicle: Option<Chronicle>,
    /// What each fill stored. Only a recorded run has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) receipt: Vec<super::receipt::Entry>,
    /// The costs of each phase, on request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) phases: Vec<Phase>,
    /// The rows that fills skipped or applied twice, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) misapplied_rows: Option<u64>,
    /// Of a run that met its limit of real time: whether its virtual time stood still.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stood_still: Option<bool>,
    /// The bounds that the run has missed under `--allow slow`, the worst first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) overruns: Vec<Overrun>,
    /// The run met its limit of real time, and its sweep counts it as cut off instead of failed.
    #[serde(skip)]
    pub(crate) is_cut_off: bool,
    /// The result in the query's order and with ambiguous cells quoted, if that differs from `result`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) quoted_result: Option<Vec<ResultRows>>,
    /// The system calls that left the simulation, on request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) escapes: Vec<String>,
    /// The most by which a run on real processes fell behind real time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stall_ms: Option<u64>,
}

/// Identifies one failure of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FailedCheck {
    /// As [`Report::signature`].
    pub signature: String,
    /// As [`Report::cause`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The statement or the claim that failed.
    pub statement: Option<String>,
}

/// What the exemption of one oracle excused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exempted {
    /// Why the scenario does not ask the oracle.
    pub reason: String,
    /// What the oracle found all the same.
    pub findings: u64,
    /// The first finding: signature and evidence.
    pub first: Vec<String>,
    /// It judged nothing at all.
    pub idle: bool,
}

impl Exempted {
    /// Whether the run needed the exemption.
    pub(crate) fn was_needed(&self) -> bool {
        self.findings > 0 || self.idle
    }
}

/// The fingerprint at one point of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Events before it.
    pub events: u64,
    /// Virtual time.
    pub virtual_ms: u64,
    /// The hash over them, 32 hex digits.
    pub hash: String,
}

/// What one `result` query returned at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultRows {
    /// The query.
    pub query: String,
    /// Names of the columns.
    pub columns: Vec<String>,
    /// The rows as text, sorted.
    pub rows: Vec<Vec<String>>,
}

/// What went wrong, where, and what shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The oracle that found it; empty if none did (a panic, a limit).
    pub oracle: String,
    /// One sentence.
    pub what: String,
    /// Virtual time, as far as it is known.
    pub at_ms: Option<u64>,
    /// Keys, what was expected, what was found.
    pub evidence: Vec<String>,
    /// What happened around it.
    pub around: Vec<StoryLine>,
    /// The regions, views and key whose events are in `around`. Empty if the events are those of the whole cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// What a run that did not end was waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<Stall>,
    /// The first wrong thing, if the failure has a place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) item: Option<Item>,
    /// What happened to it. Only a recorded run has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

/// Why a run made no more progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// The statements that were open, oldest first.
    pub statements: Vec<String>,
    /// The fills, procedures, regions and nodes that held them up.
    pub waits_for: Vec<String>,
    /// The virtual time of the last progress.
    pub since_ms: u64,
    /// What that progress was.
    pub last_progress: String,
}

/// One line of what happened, for the columns of the failure screen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoryLine {
    /// Virtual time.
    pub at_ms: u64,
    /// The node, from 1; 0: the harness itself (a fault, a client).
    pub node: u64,
    /// What.
    pub text: String,
    /// Where there is no room for all lines, those with the highest weight are shown, and of equal ones the latest.
    #[serde(default)]
    pub weight: u8,
}

impl Report {
    /// A report of a run of which nothing is known but its outcome.
    pub fn new(outcome: Outcome) -> Report {
        Report { outcome, ..Report::default() }
    }

    /// A report of a run that went wrong.
    pub fn failed(outcome: Outcome, signature: impl Into<String>, what: impl Into<String>) -> Report {
        Report::new(outcome).turned(outcome, signature, what)
    }

    /// The same run, judged anew.
    pub(crate) fn turned(mut self, outcome: Outcome, signature: impl Into<String>, what: impl Into<String>) -> Report {
        self.outcome = outcome;
        self.signature = signature.into();
        self.cause = Some(Cause::Other(self.signature.clone()));
        let failure = self.failure.get_or_insert_default();
        failure.what = what.into();
        self
    }

    /// The same run of `scenario`, failed for this cause.
    pub(crate) fn blamed(self, outcome: Outcome, cause: Cause, scenario: &str, what: impl Into<String>) -> Report {
        let report = self.turned(outcome, cause.signature(outcome, scenario), what);
        Report { cause: Some(cause), ..report }
    }

    /// The line of the step or the query that failed, if one did.
    pub(crate) fn failed_line(&self) -> Option<u32> {
        self.cause.as_ref()?.line()
    }

    /// The wrong item of the failure.
    pub(crate) fn item(&self) -> Option<&Item> {
        self.failure.as_ref()?.item.as_ref()
    }

    /// Makes the run count as passed.
    pub(crate) fn excuse(&mut self) {
        (self.outcome, self.signature, self.cause, self.failure) = (Outcome::Pass, String::new(), None, None);
    }

    /// All failures of the run. The first one has the report's signature.
    pub(crate) fn failed_checks(&self) -> Vec<FailedCheck> {
        let first = FailedCheck {
            signature: self.signature.clone(),
            cause: self.cause.clone(),
            statement: self.statement.clone(),
        };
        [first].into_iter().chain(self.further.clone()).collect()
    }

    /// Whether the run has missed a bound, and has then ended without a failure.
    pub(crate) fn is_slow(&self) -> bool {
        matches!(self.outcome, Outcome::Pass | Outcome::Vacuous) && !self.overruns.is_empty()
    }
}

macro_rules! effects {
    ($($(#[$doc:meta])* $name:ident = $text:literal),* $(,)?) => {
        /// What a fault did. A fault whose effect stayed zero tested nothing.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Effect {
            $($(#[$doc])* $name,)*
        }

        impl Effect {
            /// All, with the names that reports use.
            pub const ALL: &'static [(Effect, &'static str)] = &[$((Effect::$name, $text)),*];

            /// The name that reports use.
            pub fn name(self) -> &'static str {
                match self {
                    $(Effect::$name => $text),*
                }
            }
        }
    };
}

effects! {
    /// Nodes that lost power.
    PowerLosses = "power_losses",
    /// Processes that died while the machine stayed up.
    Crashes = "crashes",
    /// Nodes that a scenario started again, or for the first time since they were lost.
    Restarts = "restarts",
    /// Nodes that were stopped for a while.
    Pauses = "pauses",
    /// Nodes that a scenario let go on after a pause.
    Resumes = "resumes",
    /// Leaders that were asked to hand over.
    Transfers = "transfers",
    /// Bytes that were written and not synced when the power went.
    UnsyncedBytesLost = "unsynced_bytes_lost",
    /// Sectors of which a write reached the disk in part.
    SectorsTorn = "sectors_torn",
    /// Renames and new files that were gone because their directory was not synced.
    DirectoryEntriesLost = "directory_entries_lost",
    /// Disk operations that failed.
    IoErrors = "io_errors",
    /// Bytes of a disk that became others.
    Rotted = "bytes_rotted",
    /// Sectors of a disk that could not be read any more.
    BadSectors = "sectors_unreadable",
    /// Writes that landed elsewhere on a disk.
    WritesMisdirected = "writes_misdirected",
    /// Syncs that said they were done, and were not.
    SyncsLied = "syncs_lied",
    /// Disks that lost all that was on them.
    DisksWiped = "disks_wiped",
    /// Replicas that lost their files.
    ReplicasWiped = "replicas_wiped",
    /// Nodes that lost their log.
    LogsWiped = "logs_wiped",
    /// Nodes that lost acknowledged entries at the end of their log.
    LogEndsLost = "log_ends_lost",
    /// Disk operations that were refused for lack of space.
    DiskFull = "disk_full",
    /// Disk operations that took long because of a fault.
    Stalls = "stalls",
    /// Connections that broke.
    ConnectionsCut = "connections_cut",
    /// Connections that one end had forgotten.
    ConnectionsForgotten = "connections_forgotten",
    /// Segments that were held back by a partition or a clog.
    SegmentsHeld = "segments_held",
    /// Segments that took longer because of a slow link.
    SegmentsSlowed = "segments_slowed",
    /// Nodes that were cut off until they needed a snapshot.
    Starved = "nodes_starved",
    /// Partitions that a scenario healed before their time.
    Heals = "partitions_healed",
    /// Requests that never arrived.
    RequestsLost = "requests_lost",
    /// Answers that never arrived.
    AnswersLost = "answers_lost",
    /// Requests and answers that arrived when their sender had given the connection up.
    FramesLate = "frames_late",
    /// Requests that arrived a second time.
    RequestsRepeated = "requests_repeated",
    /// Clocks that were set wrong.
    ClocksChanged = "clocks_changed",
    /// Starts of a node with other options than it had before.
    OptionsChanged = "options_changed",
}
