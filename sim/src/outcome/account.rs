//! The account of a run's checks. Pure.
//!
//! A demand ends as checked, failed or skipped, and the verdict comes from that. Sources and sinks are listed from the
//! catalog at the end, and the other demands before the run.
//!
//! # Invariants
//!
//! * A demand that nothing reports is skipped. So a path that forgets its check cannot pass.
//! * Only a listed demand can be reported.
//!
//! Not here: which demands a plan has (`plan::demands`), the sum over a sweep (`report::ledger`), and the edit that
//! ends a skip (`edits`).

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::edits::with_edits;
use super::effect::{Effect, Effects, Unit};
use super::help;
use super::wording::{Wording, is_numbered};
use crate::text::{counted, without_numbers};

/// The check that compares statements and small views with the reference.
pub(crate) const RESULTS: &str = "clients/results";

/// The oracle that compares the rows of replicas.
pub(crate) const SCANS: &str = "replicas_scan";

/// Declares an enum whose variants have words for people, and their names in JSON.
macro_rules! worded {
    ($(#[$doc:meta])* $name:ident { $($(#[$alias:meta])* $variant:ident = $words:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub(crate) enum $name {
            $($(#[$alias])* $variant,)*
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $($name::$variant => $words,)*
                })
            }
        }
    };
}

worded! {
    /// The kinds of demand. `tests/cli/account.rs` reads this list, and needs a case for each.
    Kind {
        Rule = "rule",
        Claim = "claim",
        Fault = "fault",
        Oracle = "oracle",
        Branch = "branch",
        Reply = "expected reply",
        Workload = "workload",
        Query = "query",
        Source = "source",
        Sink = "sink",
        Environment = "environment",
        Ending = "ending",
        Snapshot = "snapshot",
        Cell = "cell",

        // These only report their effects.
        Write = "write",
        View = "view",
        Fill = "fill",
    }
}

worded! {
    /// Why a check did not run. JSON has the name of the variant in snake case.
    ///
    /// An alias is a reason in the files of earlier releases. `oracle::owed` defines *owed* and *usable*.
    Skip {
        /// For the ledger: the run ended without a read of the row's table.
        NotReached = "the run did not reach it",
        EarlierFailure = "the run failed before it",
        Stopped = "the run was stopped before it",
        NotSelected = "the sweep has no seed for it",
        #[serde(alias = "no_table")]
        NothingToCheck = "the run had nothing for it to check",
        /// The oracle is exempt, or the fault is muted.
        Exempt = "it is exempt",
        /// A search or an upgrade has relaxed the scenario.
        Relaxed = "an added fault may legally break it",
        /// `--vary` has relaxed the scenario.
        Varied = "it depends on drawn settings",
        /// Only with `--allow slow`.
        Slow = "it missed its bound, and the run is listed as slow",
        OtherMode = "this kind of run does not check it",
        /// A region need not serve or heal if half of its replicas or more are damaged. Rows may be missing after a
        /// disk has lied and lost power. `oracle::excuse` has the other cases.
        BeyondRepair = "the damage may be beyond repair",
        DidNotHappen = "it did not happen",
        TooLate = "it missed its fill",
        NoResume = "the fill went on and did not resume, so the bound met no resume",
        NoEffect = "it had no effect",
        Vacuous = "the run was vacuous",
        Unreviewed = "it has no reviewed file",
        Unused = "the scenario no longer produces it",

        // Statements.
        /// A statement or a probe timed out. Or a row is missing, and a statement with an unknown outcome may have
        /// removed it.
        NoAnswer = "no answer arrived in time",
        /// A workload's write would have made a duplicate.
        Duplicate = "a unique index refused the write",
        /// For example, a probe of an index that is filling.
        Refused = "the engine refused the statement",
        ViewNotReady = "the client got view_not_ready after its first answer",
        UnknownTable = "the client got unknown_table after its first answer",

        // Sources and sinks.
        Halted = "it has stopped, or cannot go on after an error",
        Unmoved = "it has moved no row",

        // Endings.
        /// `outlast` needs such a fault, or one that has destroyed data.
        NoLastingFault = "no fault of a node, a link or a disk is left to outlast",
        /// The region is owed nothing. `sim check` names the key of `environment` and its limit.
        HarshEnvironment = "the environment exceeds the limits of a usable link or disk",
        /// No majority has room above its reserve, or no free node has room for the files and the log of all regions.
        /// The region is then owed no writes, fills, DDL or healing. An ending that adds rows is skipped if a disk has
        /// over 64 MiB of files.
        NoRoom = "the disks have too little room",
        /// Above ten minutes, `leaks` skips a finding of garbage.
        LongKeep = "version_keep_ms is too long to wait for",
        /// `leaks` skips a long log while entries are appended. A run without an ending does not wait for a rest.
        NoRest = "the cluster had not rested for long enough",
        /// An ending that breaks a minority has fewer than three nodes. Or `rebuild` can spare no node and move no
        /// replica.
        #[serde(alias = "no_whole_node")]
        NoSpareNode = "the cluster cannot do without a node",
        /// No majority is on usable nodes that reach each other. The region is owed nothing.
        #[serde(alias = "still_responds")]
        #[serde(alias = "open_change")]
        ReliesOnSickNode = "a region needs the sick node for its majority",
        /// Some checks of progress and of clean stops need a healthy cluster.
        OtherFaults = "other faults were in effect",
        /// That time does not count toward a stall. A statement without a known bound, such as `ADMIN`, has this reason
        /// too.
        Waiting = "the work was paused or held, or waited for other work",
        /// `availability/stops` needs at least 5 s.
        ShortDrain = "drain_timeout_ms was too short for the node's work",

        // What a region is not owed.
        /// Meta has no majority on usable nodes, or that majority and the region's do not reach each other. The region
        /// is owed no writes, fills, DDL or healing. If its majority does not reach most nodes either, it need not
        /// serve.
        #[serde(alias = "apart_from_meta")]
        NoMeta = "it reaches no usable majority of meta",
        /// Each usable node has a replica already. The region need not heal.
        NoFreeNode = "no usable node is free for another replica",
        /// The region need not heal.
        Closed = "an operator has closed one of its replicas",
        /// The ending's read of the replica hangs, the node has no open store, or it cannot rewrite its manifest or log
        /// yet. No statement reads the file of meta. The region need not heal.
        LatentDamage = "no read has met its damage",
        /// With `node_dead_ms` at 0 or above five minutes, the region need not heal.
        #[serde(alias = "scrub_is_late")]
        RepairIsLate = "node_dead_ms or scrub_period_ms is 0, or too long to wait for",

        // Damage and losses.
        /// One of the rules in `oracle::excuse` applies.
        Damaged = "a fault has damaged what it reads",
        /// A remedy gave the rows up, or a recovery passed over their replica.
        GivenUp = "a recovery has given up its rows",
        /// The run starts from stored data, or the model cannot follow a recovery.
        NoHistory = "the model lacks a part of the history",
        /// A view, an index or a replica relies on lost entries.
        Invalidated = "a recovery has invalidated what it reads",
        Reconciling = "a recovered meta did not yet agree with the regions",
        /// A probe's read has failed, or a file may stay after a fault of its disk.
        DiskError = "a call of the disk has failed",
        Emptied = "a TRUNCATE or a DROP removed the row before any read",

        // Probes.
        /// A probe is left out, also if the replica is gone.
        Unavailable = "the replica was stopped, busy or without a leader",
        /// An ALTER, a compaction, an election or a new entry has overtaken a probe. Or a view failed or was dropped
        /// during a `FLUSH`. Or a recovery or a TRUNCATE removed ingested pieces.
        Overtaken = "a later change has overtaken it",
        UnexpectedError = "the replica answered with an unexpected error",

        // The oracles' own queries.
        /// A query uses `now()` or `random()`. Or a row is missing from a table with a TTL, and a clock has been wrong.
        Volatile = "it depends on time or chance",
        /// The result is not unique. `oracle::reference` lists such queries.
        #[serde(alias = "rounding")]
        Unordered = "it depends on the order of rows",
        LostByBroker = "a broker or a recovery has lost what the sink relies on",
        /// System tables and dropped tables.
        NotInModel = "its table is not in the model",
        /// A table was altered during the statement. Or a probe read one column, or used a filter, on a replica that
        /// lacks the last ALTER.
        Redefined = "its table was redefined meanwhile",
        /// A query is beyond the limits of `oracle::reference`, or a write in pieces is above `write_batch_bytes`.
        #[serde(alias = "too_many_states")]
        TooLarge = "it is too large",
        /// The comparisons have used up the budget of `oracle::reference`, or scans have used up `scan_percent`.
        OverBudget = "the run's budget is used up",
        /// Recursive queries, and expressions that fail in some state. `oracle::ledger` has its own cases.
        Uncomputable = "the reference cannot compute it",
        /// Several statements with `node` on one table are open or have an unknown outcome. Or a recovery lost entries
        /// during the statement. Or a write in pieces has continued in another session.
        Unattributed = "its writes cannot be identified",
        /// A row of `SHOW JOBS` is not checked.
        Ambiguous = "several tables have had its name",
        /// The view is not checked as a whole. Each batch still checks the errors.
        InError = "its view reports an error, and so refuses reads",
        /// A region that is a stage, is partitioned by a hidden column, or has a backlog is not checked as a whole.
        /// Each of its batches is.
        NotShown = "the query's result does not show the rows of its region",
    }
}

/// One thing that a scenario demands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Demand {
    pub kind: Kind,
    pub name: String,
    /// Where it is written, if its name is not unique.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
}

/// Reports list demands in this order, so `line 9` comes before `line 10`.
impl Ord for Demand {
    fn cmp(&self, other: &Demand) -> std::cmp::Ordering {
        let places = || match (&self.place, &other.place) {
            (Some(one), Some(other)) => crate::text::by_numbers(one, other),
            (one, other) => one.cmp(other),
        };
        let names =
            || if self.name == other.name { places() } else { crate::text::by_numbers(&self.name, &other.name) };
        self.kind.cmp(&other.kind).then_with(names)
    }
}

impl PartialOrd for Demand {
    fn partial_cmp(&self, other: &Demand) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// What it means if a demand is never checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Need {
    /// It is only reported.
    #[default]
    Optional,
    /// A sweep fails if none of its runs checks it.
    SomeRun,
    /// A run that does not check it is vacuous.
    EachRun,
}

/// What became of one demand.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub need: Need,
    /// The checks that held.
    pub checked: u64,
    pub failed: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub skipped: BTreeMap<Skip, u64>,
    /// A sentence that explains a skip with the run's own numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// How the run did less than the file asks, with the remedy. It fails nothing, and the sweep prints it once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
    #[serde(skip_serializing_if = "Effects::is_empty")]
    pub effects: Effects,
}

/// All demands of one run. In JSON it is a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<Listed>", into = "Vec<Listed>")]
pub(crate) struct Account(BTreeMap<Demand, Entry>);

#[derive(Serialize, Deserialize)]
struct Listed {
    #[serde(flatten)]
    demand: Demand,
    #[serde(flatten)]
    entry: Entry,
}

impl Demand {
    pub(crate) fn new(kind: Kind, name: impl ToString) -> Demand {
        Demand { kind, name: name.to_string(), place: None }
    }

    pub(crate) fn at(self, place: impl ToString) -> Demand {
        Demand { place: Some(place.to_string()), ..self }
    }

    pub(crate) fn oracle(name: &str) -> Demand {
        Demand::new(Kind::Oracle, name)
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind, self.name.as_str()) {
            (kind, name) if self.place.is_some() && is_numbered(&kind.to_string(), name) => {
                return write!(f, "the {kind} on {}", self.place.as_deref().unwrap_or_default());
            }
            (Kind::Rule, name) if is_numbered("rule", name) => write!(f, "{name}")?,
            (Kind::Cell, "") => write!(f, "the whole scenario")?,
            (Kind::Fill, "") => write!(f, "its fills")?,
            (kind, "") => write!(f, "any {kind}")?,
            (kind @ (Kind::Oracle | Kind::Environment | Kind::Ending | Kind::Snapshot), name) => {
                write!(f, "{kind} {name}")?
            }
            (kind, name) => write!(f, "{kind} \"{name}\"")?,
        }
        self.place.iter().try_for_each(|place| write!(f, " ({place})"))
    }
}

impl Skip {
    /// Whether the user has asked for it, or another failure already stands for it.
    pub(crate) fn is_excuse(self) -> bool {
        use Skip::*;
        matches!(self, EarlierFailure | Stopped | Exempt | Relaxed | Varied | OtherMode | Unreviewed)
    }
}

impl Entry {
    pub(crate) fn is_zero(&self) -> bool {
        self.checked == 0 && self.failed == 0
    }

    pub(crate) fn skip(&mut self, skip: Skip, times: u64) {
        if times > 0 {
            *self.skipped.entry(skip).or_default() += times;
        }
    }

    /// Adds the checks of `other` that held, failed or were skipped.
    pub(crate) fn add_counts(&mut self, other: &Entry) {
        self.checked += other.checked;
        self.failed += other.failed;
        other.skipped.iter().for_each(|(skip, times)| self.skip(*skip, *times));
    }

    /// Reports one run of an item, with its effect.
    pub(crate) fn count(&mut self, effect: Effect) {
        self.checked += 1;
        self.effects.add(effect);
    }

    /// Reports one run of a step that writes.
    pub(crate) fn count_write(&mut self, rows: u64) {
        self.checked += 1;
        self.effects.add_write(Unit::Writes, None, rows);
    }

    /// The percentage of its checks that ran, and the number of all. None: it had nothing to check.
    pub(crate) fn share(&self) -> Option<(u64, u64)> {
        // These two count runs, and not checks.
        let skipped =
            self.skipped.iter().filter(|(skip, _)| !matches!(skip, Skip::NothingToCheck | Skip::EarlierFailure));
        let ran = self.checked + self.failed;
        let all = ran + skipped.map(|(_, times)| times).sum::<u64>();
        Some(((100 * ran).checked_div(all)?, all))
    }

    pub(crate) fn reasons(&self) -> String {
        Vec::from_iter(self.skipped.keys().map(Skip::to_string)).join("; ")
    }

    /// `checked 3 times, skipped 1 time: it is too large`
    pub(crate) fn text(&self) -> String {
        let mut parts = vec![format!("checked {}", counted(self.checked, "time"))];
        parts.extend((self.failed > 0).then(|| format!("failed {}", counted(self.failed, "time"))));
        parts.extend(self.skipped.iter().map(|(skip, times)| format!("skipped {}: {skip}", counted(*times, "time"))));
        let effects = self.effects.shown().map(Effect::to_string);
        Vec::from_iter([parts.join(", ")].into_iter().chain(effects).chain(self.remark.clone())).join("; ")
    }
}

impl Account {
    /// Lists a demand, with nothing reported.
    pub(crate) fn list(&mut self, demand: Demand, need: Need) -> &mut Entry {
        self.0.entry(demand).insert_entry(Entry { need, ..Entry::default() }).into_mut()
    }

    pub(crate) fn entry(&mut self, demand: &Demand) -> &mut Entry {
        self.0.get_mut(demand).unwrap_or_else(|| panic!("{demand} was not listed before the run"))
    }

    /// The entry of an item that reports only its effects. Such an item is optional, so the plan need not list it.
    pub(crate) fn item(&mut self, demand: Demand) -> &mut Entry {
        assert!(matches!(demand.kind, Kind::Write | Kind::View | Kind::Fill), "{demand} must be listed before the run");
        self.0.entry(demand).or_default()
    }

    /// Reports a check that held, or why it did not run.
    pub(crate) fn report(&mut self, demand: &Demand, checked: Result<(), Skip>) {
        match checked {
            Ok(()) => self.entry(demand).checked += 1,
            Err(skip) => self.entry(demand).skip(skip, 1),
        }
    }

    /// Reports a check that ran.
    pub(crate) fn conclude(&mut self, demand: &Demand, holds: bool) {
        let entry = self.entry(demand);
        *if holds { &mut entry.checked } else { &mut entry.failed } += 1;
    }

    /// Reports that the demand has shown nothing, whatever was counted for it.
    pub(crate) fn void(&mut self, demand: &Demand, skip: Skip, detail: String) {
        let entry = self.entry(demand);
        entry.checked = 0;
        entry.skip(skip, 1);
        entry.detail = Some(entry.detail.take().map_or(detail.clone(), |earlier| format!("{earlier}; {detail}")));
    }

    /// Gives `skip` to each demand that nothing has reported.
    pub(crate) fn close(&mut self, skip: Skip) {
        let unreported = self.0.values_mut().filter(|entry| entry.is_zero() && entry.skipped.is_empty());
        unreported.for_each(|entry| entry.skip(skip, 1));
    }

    /// Replaces the reason `old` in all demands.
    pub(crate) fn replace_skip(&mut self, old: Skip, new: Skip) {
        for entry in self.0.values_mut() {
            let times = entry.skipped.remove(&old).unwrap_or(0);
            entry.skip(new, times);
        }
    }

    /// Adds the place of a demand that was listed without one.
    pub(crate) fn place(&mut self, kind: Kind, name: &str, place: &str) {
        if let Some((demand, entry)) = self.0.remove_entry(&Demand::new(kind, name)) {
            self.0.insert(demand.at(place), entry);
        }
    }

    /// Merges the writes at `place` that differ only in their numbers into one item. They come from a step that a
    /// counter repeats.
    pub(crate) fn merge_rounds(&mut self, place: &str) {
        let is_round = |demand: &Demand| demand.kind == Kind::Write && demand.place.as_deref() == Some(place);
        for (demand, round) in Vec::from_iter(self.0.extract_if(.., |demand, _| is_round(demand))) {
            // A long statement is cut, and ends with its checksum.
            let text = demand.name.rsplit_once(".. ").map_or(demand.name.as_str(), |(start, _)| start);
            let sum = self.0.entry(Demand::new(Kind::Write, without_numbers(text)).at(place)).or_default();
            sum.add_counts(&round);
            sum.effects.add_all(round.effects);
        }
    }

    /// Changes the sentences that explain the skips.
    pub(crate) fn reword(&mut self, reword: &dyn Fn(&str) -> String) {
        self.0.values_mut().for_each(|entry| entry.detail = entry.detail.as_deref().map(reword));
    }

    /// Makes all demands optional, for a run that need not reach its end.
    pub(crate) fn waive(&mut self) {
        self.0.values_mut().for_each(|entry| entry.need = Need::Optional);
    }

    /// Makes the demands of a kind optional that were skipped for this reason.
    pub(crate) fn waive_skipped(&mut self, kind: Kind, skip: Skip) {
        let skipped =
            self.0.iter_mut().filter(|(demand, entry)| demand.kind == kind && entry.skipped.contains_key(&skip));
        skipped.for_each(|(_, entry)| entry.need = Need::Optional);
    }

    /// A sentence for each demand that makes the run vacuous, with its edit. None if all are met.
    pub(crate) fn why_vacuous(&self, wording: &Wording) -> Option<String> {
        let unmet = Vec::from_iter(self.iter().filter(|(_, entry)| entry.need == Need::EachRun && entry.is_zero()));
        if unmet.is_empty() {
            return None;
        }

        let sentence = |(demand, entry): &(&Demand, &Entry)| match &entry.detail {
            Some(detail) => detail.clone(),
            None => {
                let what = format!("{demand} was not checked: {}", entry.reasons());
                with_edits(&what, demand, entry.skipped.keys().copied())
            }
        };
        let sentences = Vec::from_iter(unmet.iter().map(sentence));
        Some(help::linked(&wording.plain(&sentences.join("; ")), help::VACUOUS))
    }

    /// Demands a check of some oracle, if nothing has checked anything.
    pub(crate) fn demand_any_check(&mut self) {
        let is_check = |kind| matches!(kind, Kind::Oracle | Kind::Claim | Kind::Reply | Kind::Query | Kind::Workload);
        // The parts of an exempt oracle still count their comparisons.
        let is_part = |demand: &Demand| demand.kind == Kind::Oracle && demand.name.contains('/');
        if self.iter().all(|(demand, entry)| !is_check(demand.kind) || is_part(demand) || entry.is_zero()) {
            let why = "no oracle checked anything. Remove an exemption, or add a check such as `holds`";
            self.list(Demand::oracle(""), Need::EachRun).detail = Some(why.to_string());
        }
    }

    pub(crate) fn has(&self, demand: &Demand) -> bool {
        self.0.contains_key(demand)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Demand, &Entry)> {
        self.0.iter()
    }
}

impl From<Vec<Listed>> for Account {
    fn from(list: Vec<Listed>) -> Account {
        Account(list.into_iter().map(|one| (one.demand, one.entry)).collect())
    }
}

impl From<Account> for Vec<Listed> {
    fn from(account: Account) -> Vec<Listed> {
        account.0.into_iter().map(|(demand, entry)| Listed { demand, entry }).collect()
    }
}
