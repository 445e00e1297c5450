//! The answer to a statement agrees with what the logs did for it. These are checks of the oracle `clients`.
//!
//! Every committed write and every entry of meta names its request, and each name belongs to one statement. Until the
//! run ends:
//!
//! - No two statements get the same name, not even after a recovery of meta. A region would take the second for a retry.
//! - A statement whose error promises "not applied" has no effect.
//! - An acknowledged statement wrote as many rows as it reports. An acknowledged DDL statement was applied.
//! - No statement is applied twice, whatever its answer: a DDL statement takes effect once, an INSERT writes no more
//!   rows than it has, and an UPDATE or DELETE changes each row once.
//! - A write is committed when the frame that acknowledges it leaves. A TRUNCATE has emptied each region once when meta
//!   decides it.
//!
//! [`results`] compares the rows that a statement returned or wrote with the meaning of its SQL. [`refusals`] checks
//! its error. [`whole`] checks that it has one entry in each region.
//!
//! Does not check: statements in nodes' sessions, while several on one table may still take effect. The harness cannot
//! see their names, and recognizes their entries only by the table.

mod candidates;
mod consistency;
mod files;
mod history;
mod refusals;
mod results;
mod whole;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::Error;
use engine::error::Invalid;
use engine::event::Event;
use engine::frontend::Output;
use engine::meta::{self, Answer, MetaState, Outcome, StatementId};
use engine::protocol::cluster::ClusterChange;
use engine::protocol::region::WriteAnswer;
use engine::region::command::Command;
use engine::sql::{Setting, Statement, parse};
use engine::types::{Key, NodeId, ProcedureId, RegionId, Sequence, ViewReads};

use self::consistency::Consistency;
pub(crate) use self::consistency::LATEST_READERS;
use self::history::History;
use self::refusals::Refusals;
use self::results::{Comparison, Write};
use self::whole::Whole;
use super::checks::Checked;
use super::clients::NAME;
use super::evidence::{key_text, schema_of};
use super::reference::{Reference, Skip, Tally};
use super::{Context, Notice, Oracle, Rewind, Violation, excuse, fail, violation};
use crate::facts::Model;
use crate::oracle::checks::Checks;
use crate::statement::{Facts, facts};
use crate::text::{counted, in_seconds};

/// The codes of errors after which a statement may have been applied, from `engine/docs/errors.md`.
pub(super) const UNCERTAIN: [&str; 4] = ["unknown_outcome", "partial", "session_expired", "io"];

/// The client that reads all tables at the end of a run. Its results have their own comparison.
const FINAL_READER: &str = "oracle";

/// Evidence shows this many characters of a statement.
const SHOWN: usize = 600;

/// The account shows this many.
const REMARKED: usize = 100;

/// Identifies a statement of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

/// What the checks may read when a statement is answered.
pub(crate) struct Scene<'a> {
    /// Virtual time.
    pub now: Duration,
    /// The rows of all regions.
    pub model: &'a Model,
    /// The catalog.
    pub meta: &'a MetaState,
    /// Runs queries.
    pub reference: &'a Reference,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Statements {
    /// The names of the workloads. Their clients check their own results.
    workloads: Vec<String>,
    begun: u64,
    /// The statements that are open or may have an effect.
    records: BTreeMap<Ticket, Record>,
    /// The statement of each name. None: it may be one of several.
    owners: BTreeMap<StatementId, Option<Ticket>>,
    /// The statements in sessions of nodes, by what they change.
    at_nodes: BTreeMap<Subject, Vec<Ticket>>,
    /// The DDL statements that meta has started and not decided.
    running: BTreeSet<StatementId>,
    /// The table of each TRUNCATE that meta has not decided.
    truncating: BTreeMap<StatementId, (ProcedureId, String)>,
    truncated: BTreeSet<(RegionId, ProcedureId)>,
    staleness: BTreeMap<Reader, Duration>,
    /// The ingested files.
    pub files: files::Files,
    pub consistency: Consistency,
    pub whole: Whole,
    history: History,
    refusals: Refusals,
    /// The counts of all comparisons with the reference, also those of views.
    pub tally: Tally,
    /// The first of the scenario's own statements whose result was not compared.
    first_skipped: Option<String>,
}

/// What a statement changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Rows(String),
    Definition(String),
}

/// Whose `read_staleness` applies. A node may give a client any of its sessions after a restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Client(String),
    Node(NodeId),
}

struct Record {
    client: String,
    /// The SQL, or a description of a load.
    text: String,
    reader: Reader,
    began: Duration,
    /// The reader's staleness when the statement began.
    staleness: Duration,
    /// If it reads a view, it must read at a cut.
    is_consistent: bool,
    /// Its rows are compared with its SQL.
    is_compared: bool,
    /// The rows that it was given, if they are known.
    given: Option<u64>,
    is_file: bool,
    /// It has sent a request under a name of its own.
    is_named: bool,
    /// Some of its effects may not have been recognized.
    is_blurred: bool,
    told: Told,
    writes: Vec<Write>,
    /// The keys that it has changed on condition.
    changed: BTreeSet<Key>,
    /// What meta did for each of its names.
    decisions: BTreeMap<StatementId, Decided>,
}

/// What the client knows.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Told {
    /// The statement is open, or its outcome is unknown.
    Nothing,
    Written(u64),
    Done,
    /// With the error.
    NotApplied(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decided {
    Running,
    Applied,
    /// It failed, or meta has forgotten its result.
    Otherwise,
}

/// The statement that an entry of meta asks for.
struct Ddl {
    name: StatementId,
    table: Option<String>,
    is_truncate: bool,
}

impl Ddl {
    /// None: no statement of a client asks for `command`.
    fn of(command: &meta::Command) -> Option<Ddl> {
        use meta::Command::*;
        let (name, table) = match command {
            StartCreate { table, request }
            | StartRedefine { table, request, .. }
            | StartRepartition { table, request, .. } => (request, Some(&table.name)),
            StartDrop { name, request, .. }
            | StartRefill { name, request }
            | StartAlter { name, request, .. }
            | StartSplit { name, request, .. }
            | ChangeCluster { change: ClusterChange::SetReplicas { name, .. }, request }
            | StartTruncate { name, request }
            | StartMove { name, request, .. } => (request, Some(name)),
            ChangeCluster { change, request } => (request, change.replaced_view()),
            StartControl { request, .. } | ChangeUser { request, .. } => (request, None),
            _ => return None,
        };
        Some(Ddl { name: *name, table: table.cloned(), is_truncate: matches!(command, StartTruncate { .. }) })
    }
}

impl Oracle for Statements {
    fn name(&self) -> &'static str {
        NAME
    }

    fn on_event(&mut self, &Context { at, node, model, .. }: &Context<'_>, event: &Event) -> Result<(), Violation> {
        match *event {
            Event::CutTaken { ref sequences } => {
                return self.consistency.record_cut(at, sequences.iter().copied().collect(), &self.history, model);
            }
            Event::Applied { region, log_id, sequence, .. }
                if model.leaders.winner(region, log_id.term) == Some(node) =>
            {
                self.history.show(at, region, sequence);
            }
            _ => {}
        }
        let Some(entry) = model.log.new_entry(event) else { return Ok(()) };
        if let Some(Command::Write { write, .. }) = entry.command() {
            self.whole.record(model, entry, write)?;
        }
        let (region, sequence) = (&entry.region, &entry.sequence);
        let Some(before) = self.history.advance(at, *region, *sequence) else { return Ok(()) };
        let Some(table) = model.table(region.table()).filter(|table| table.view.is_none()) else { return Ok(()) };
        let write = match entry.command() {
            Some(Command::Write { write, files, .. }) => {
                if let Some(file) = &write.file {
                    self.files.record_write(Write { at, region: *region, before, after: *sequence }, file, *files)?;
                }
                write
            }
            Some(&Command::Truncate { by }) if !self.truncated.insert((*region, by)) => {
                let evidence = vec![format!("procedure {by} emptied region {region} of table {} again", table.name)];
                return fail(NAME, "a DDL statement was applied twice", evidence);
            }
            Some(&Command::Truncate { by }) => {
                self.files.record_truncate(at, *region, *sequence, by);
                return Ok(());
            }
            _ => return Ok(()),
        };

        // Charge the write to its statement.
        let name = write.request.map(|request| (request.session, request.statement));
        let Some(ticket) = name.and_then(|name| self.owner(name, || Some(Subject::Rows(table.name.clone())))) else {
            return Ok(());
        };
        let record = self.record(ticket);
        record.writes.push(Write { at, region: *region, before, after: *sequence });
        if let Some(rows) = model.region(*region).filter(|_| !write.expected.is_empty())
            && let Some(key) = rows.written(before, *sequence).find(|key| !record.changed.insert((*key).clone()))
        {
            let key = key_text(schema_of(model, *region), key);
            return Err(record.violation("a write was applied again", format!("it changed the row {key} twice")));
        }
        record.check()
    }

    fn on_notice(&mut self, &Context { at, .. }: &Context<'_>, notice: Notice<'_>) -> Result<(), Violation> {
        match notice {
            Notice::EntriesLost(rewind) => {
                self.rewind(at, rewind);
                Ok(())
            }
            Notice::Reborn(region) => {
                self.history.forget(region);
                Ok(())
            }
            Notice::Acknowledged(node, region, answer) => self.check_acknowledgement(node, region, answer),
            Notice::MetaApplied(command, outcome, meta) => self.on_meta(at, meta, Ddl::of(command), outcome),
            _ => Ok(()),
        }
    }

    fn checks(&self, _: &MetaState, _: &Model) -> Checks {
        let mut checks = self.tally.checks.clone();
        checks.add(&self.whole.checks);
        checks
    }
}

impl Statements {
    /// For a run with workloads of these names, and this option.
    pub(crate) fn new(workloads: Vec<String>, view_reads: ViewReads) -> Statements {
        Statements { workloads, consistency: Consistency::new(view_reads), ..Statements::default() }
    }

    /// How many results were compared, and why others were not.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        self.tally.counts()
    }

    /// Names a statement whose result was not compared.
    pub(crate) fn remark(&self) -> Option<String> {
        self.first_skipped.as_ref().map(|sql| format!("not compared, for example: {sql}"))
    }

    /// `client` begins `sql`, in a session of its own or in one of `node`.
    pub(crate) fn begin(&mut self, at: Duration, client: &str, node: Option<NodeId>, sql: &str) -> Ticket {
        self.begun += 1;
        let ticket = Ticket(self.begun);
        let reader = node.map_or_else(|| Reader::Client(client.to_string()), Reader::Node);
        if node.is_some() {
            match parse(sql) {
                // A SET may take effect without an answer.
                Ok(Statement::Set(Setting::ViewReads(mode))) => self.consistency.record_set(&reader, mode),
                Ok(Statement::Set(Setting::ReadStaleness(staleness))) => {
                    let longest = self.staleness.entry(reader.clone()).or_default();
                    *longest = staleness.max(*longest);
                }
                Ok(statement) => {
                    crate::statement::on_storage(statement).and_then(subject).into_iter().for_each(|subject| {
                        self.at_nodes.entry(subject).or_default().push(ticket);
                    })
                }
                _ => {}
            }
        }

        let workload = client.rsplit_once('/').map_or(client, |(workload, _)| workload);
        let record = Record {
            client: client.to_string(),
            text: sql.to_string(),
            began: at,
            staleness: self.staleness.get(&reader).copied().unwrap_or_default(),
            is_consistent: self.consistency.is_owed_to(&reader),
            reader,
            is_compared: client != FINAL_READER && self.workloads.iter().all(|name| name != workload),
            given: None,
            is_file: false,
            is_named: false,
            is_blurred: false,
            told: Told::Nothing,
            writes: Vec::new(),
            changed: BTreeSet::new(),
            decisions: BTreeMap::new(),
        };
        self.records.insert(ticket, record);
        ticket
    }

    /// `client` begins to insert `rows` rows below the parser.
    pub(crate) fn begin_load(&mut self, at: Duration, client: &str, table: &str, rows: u64, is_file: bool) -> Ticket {
        let ticket = self.begin(at, client, None, &format!("a load of {} into {table}", counted(rows, "row")));
        let record = self.record(ticket);
        (record.given, record.is_file, record.is_compared) = (Some(rows), is_file, false);
        ticket
    }

    /// The statement sends requests under `name`.
    pub(crate) fn add_name(&mut self, ticket: Ticket, name: StatementId) -> Result<(), Violation> {
        self.record(ticket).is_named = true;
        let Some(earlier) = self.owners.insert(name, Some(ticket)) else { return Ok(()) };
        let other = earlier.and_then(|earlier| self.records.get(&earlier)).map_or("another client", |one| &one.client);
        let what = format!("it is statement {} of session {}, and so was one of {other}", name.1, name.0.0);
        Err(self.record(ticket).violation("the id of a session is given out twice", what))
    }

    /// The client has its answer.
    pub(crate) fn answer(&mut self, ticket: Ticket, answer: Result<&Output, &Error>, scene: &Scene) -> Checked {
        let mut record = self.records.remove(&ticket).expect("a statement is answered once");
        record.told = match answer {
            Ok(Output::Affected(rows)) => Told::Written(*rows),
            Ok(Output::Done) => Told::Done,
            Ok(Output::Rows { .. }) => Told::Nothing,
            Err(err) if UNCERTAIN.contains(&err.code()) => Told::Nothing,
            // Meta has applied the ALTER, and then undone it. The oracle `indexes` checks that.
            Err(Error::Invalid { code: Invalid::UniqueViolation, .. })
                if facts(&record.text).is_some_and(|facts| facts.adds_unique) =>
            {
                Told::Nothing
            }
            Err(err) => Told::NotApplied(err.to_string()),
        };
        if let (Told::Done, false, Reader::Client(_)) = (&record.told, record.is_named, &record.reader) {
            match parse(&record.text) {
                Ok(Statement::Set(Setting::ViewReads(mode))) => self.consistency.record_set(&record.reader, mode),
                Ok(Statement::Set(Setting::ReadStaleness(staleness))) => {
                    self.staleness.insert(record.reader.clone(), staleness);
                }
                _ => {}
            }
        }
        let checked = record.check().and_then(|()| self.compare(&mut record, answer, scene));
        let checked = checked.and_then(|()| self.check_refusal(&record, answer));
        let checked = checked.map(|excused| excused.or(record.is_blurred.then_some(Skip::Unattributed)));
        if record.is_named || matches!(record.reader, Reader::Node(_)) {
            self.records.insert(ticket, record);
        }
        checked
    }

    fn check_refusal(&self, record: &Record, answer: Result<&Output, &Error>) -> Checked {
        let Err(Error::Invalid { code, .. }) = answer else { return Ok(None) };
        let since = record.began.saturating_sub(record.staleness);
        match parse(&record.text).ok().and_then(|statement| self.refusals.refute(&statement, *code, since)) {
            Some(truth) => Err(record.violation("a statement is refused without cause", truth)),
            None => Ok(excuse::rewound_catalog(self.refusals.is_rewound)),
        }
    }

    /// A statement without an answer may have lost effects, and may have them again. So may a statement with a lost
    /// write, because the survivor's log may hold an earlier attempt.
    fn rewind(&mut self, at: Duration, rewind: &Rewind<'_>) {
        let is_lost = |write: &Write| write.region == rewind.region && write.after > rewind.sequence;
        self.records
            .values_mut()
            .filter(|record| record.told == Told::Nothing || record.writes.iter().any(is_lost))
            .for_each(|record| record.is_blurred = true);
        if rewind.region == RegionId::META {
            // Meta may have lost the decision on an open statement, which its client then sends again.
            let open = self.records.values_mut().filter(|record| record.told == Told::Nothing);
            open.for_each(|record| record.decisions.clear());
            self.refusals.rewind(at);
        }
        self.truncating.clear();
        self.whole.rewind(rewind.region);
        self.history.rewind(at, rewind.region, rewind.sequence);
        self.files.rewind(at, rewind.region, rewind.sequence);
        for entry in rewind.lost {
            if let Some(&Command::Truncate { by }) = entry.command() {
                self.truncated.remove(&(rewind.region, by));
            }
        }
    }

    /// Meta has applied an entry, which asked for `ddl` and had this outcome.
    fn on_meta(
        &mut self,
        at: Duration,
        meta: &MetaState,
        ddl: Option<Ddl>,
        outcome: &Outcome,
    ) -> Result<(), Violation> {
        self.history.follow_catalog(at, meta);
        self.refusals.follow(at, meta);
        if let Some(ddl) = ddl {
            self.on_ddl(ddl, outcome)?;
        }
        let is_decided = |name: &StatementId| !matches!(meta.answer(*name), Some(Answer::Running(_)));
        for name in self.running.extract_if(.., is_decided).collect::<Vec<_>>() {
            let is_applied = matches!(meta.answer(name), Some(Answer::Decided(Ok(_))));
            if let Some((by, table)) = self.truncating.remove(&name).filter(|_| is_applied) {
                let mut regions = meta.table(&table).into_iter().flat_map(|table| &table.regions);
                if let Some(region) = regions.find(|region| !self.truncated.contains(&(region.id, by))) {
                    let evidence =
                        vec![format!("TRUNCATE of {table} succeeds, and region {} was not emptied", region.id)];
                    return fail(NAME, "an acknowledged DDL statement was not applied", evidence);
                }
            }
            self.decide(name, if is_applied { Decided::Applied } else { Decided::Otherwise })?;
        }
        Ok(())
    }

    /// A frame that acknowledges a write to `region` leaves `node`.
    fn check_acknowledgement(&self, node: NodeId, region: RegionId, answer: WriteAnswer) -> Result<(), Violation> {
        let committed = self.history.newest(region);
        if answer.sequence <= committed && answer.rows <= committed.0 {
            return Ok(());
        }
        let claim = format!("{node} acknowledged {} up to sequence {}", counted(answer.rows, "row"), answer.sequence);
        let truth = format!("region {region} has applied rows up to sequence {committed}");
        fail(NAME, "an acknowledged write is not in the log", [claim, truth])
    }

    fn on_ddl(&mut self, Ddl { name, table, is_truncate }: Ddl, outcome: &Outcome) -> Result<(), Violation> {
        if matches!(outcome, Outcome::Started { .. } | Outcome::Decided(Ok(_))) {
            self.owner(name, || table.clone().map(Subject::Definition));
        }
        match outcome {
            Outcome::Started { procedure, .. } => {
                self.running.insert(name);
                self.truncating.extend(table.filter(|_| is_truncate).map(|table| (name, (*procedure, table))));
                self.decide(name, Decided::Running)
            }
            Outcome::Decided(Ok(_)) => self.decide(name, Decided::Applied),
            Outcome::Decided(Err(_)) | Outcome::Refused(_) => self.decide(name, Decided::Otherwise),
            _ => Ok(()),
        }
    }

    fn decide(&mut self, name: StatementId, decided: Decided) -> Result<(), Violation> {
        let Some(ticket) = self.owners.get(&name).copied().flatten() else { return Ok(()) };
        let record = self.record(ticket);
        match (record.decisions.get(&name), decided) {
            (Some(Decided::Applied), Decided::Running) => {
                return Err(record.violation("a DDL statement was applied twice", "meta started it again".to_string()));
            }
            (Some(Decided::Applied), _) => {}
            _ => drop(record.decisions.insert(name, decided)),
        }
        record.check()
    }

    /// The statement that sent the requests of `name`. A name that no client took belongs to a statement at a node.
    fn owner(&mut self, name: StatementId, subject: impl FnOnce() -> Option<Subject>) -> Option<Ticket> {
        if let Some(owner) = self.owners.get(&name) {
            return *owner;
        }
        let all = subject().and_then(|subject| self.at_nodes.get(&subject).cloned()).unwrap_or_default();
        let open: Vec<Ticket> =
            all.iter().copied().filter(|ticket| self.records[ticket].told == Told::Nothing).collect();
        let owner = match open[..] {
            // None of them may have an effect now, so the check of the latest one fails.
            [] => all.last().copied(),
            [only] => Some(only),
            _ => {
                open.iter().for_each(|ticket| self.record(*ticket).is_blurred = true);
                None
            }
        };
        self.owners.insert(name, owner);
        owner
    }

    /// Compares the rows that the statement returned or wrote with its SQL.
    fn compare(
        &mut self,
        record: &mut Record,
        answer: Result<&Output, &Error>,
        scene: &Scene,
    ) -> Result<(), Violation> {
        let has_rows = matches!(answer, Ok(Output::Rows { .. } | Output::Affected(_))) || !record.writes.is_empty();
        let is_consistent = record.is_consistent && self.consistency.is_owed_to(&record.reader);
        if !has_rows || !(record.is_compared || is_consistent && needs_a_cut(&record.text, scene.meta)) {
            return Ok(());
        }
        let Ok(statement @ (Statement::Query(_) | Statement::Insert(_) | Statement::Change(_))) = parse(&record.text)
        else {
            return Ok(());
        };

        record.given = results::given_rows(&statement);
        let staleness = match statement {
            Statement::Query(_) => {
                record.staleness.max(self.staleness.get(&record.reader).copied().unwrap_or_default())
            }
            _ => Duration::ZERO,
        };
        // A statement without a success has written all its rows of a region, or none.
        let is_alone = |write: &Write| {
            scene.meta.tables().any(|table| matches!(&table.regions[..], [only] if only.id == write.region))
        };
        let is_whole = !self.whole.may_have_pieces() && record.writes.first().is_some_and(is_alone);
        let comparison = Comparison {
            scene,
            history: &self.history,
            since: record.began.saturating_sub(staleness),
            is_stale: !staleness.is_zero(),
            writes: &record.writes,
            is_complete: answer.is_ok() || is_whole,
            version: None,
            consistency: is_consistent.then_some(&self.consistency),
        };
        let verdict = match record.is_blurred {
            true => Err(Skip::Unattributed),
            false => self.tally.charged_to(!record.is_compared, |tally| {
                comparison.check(&statement, &record.text, answer.ok(), tally)
            }),
        };

        // The model has no system tables, and no edit of the scenario changes that.
        let is_own = !LATEST_READERS.contains(&record.client.as_str());
        if is_own
            && verdict.is_err()
            && self.first_skipped.is_none()
            && !Facts::of(&statement).reads.iter().any(|name| is_system_table(name))
        {
            let line = Vec::from_iter(record.text.split_whitespace()).join(" ");
            self.first_skipped =
                Some(line.char_indices().nth(REMARKED).map_or(line.clone(), |(end, _)| format!("{} ..", &line[..end])));
        }

        let since = comparison.since;
        self.tally.conclude(verdict, |difference| {
            let signature = match (&statement, difference.is_of_planner) {
                (_, true) => "the planner changes the result of a statement",
                (Statement::Query(_), false) => "a SELECT returns rows of no state that it may read",
                (_, false) => "a statement writes other rows than its SQL means",
            };
            let window = format!("it may read the states from {} to {}", in_seconds(since), in_seconds(scene.now));
            let mut violation = record.violation(signature, window);
            violation.evidence.extend(difference.lines);
            violation
        })
    }

    fn record(&mut self, ticket: Ticket) -> &mut Record {
        self.records.get_mut(&ticket).expect("a statement that may have an effect is kept")
    }
}

/// Whether `sql` reads a view, or combines the rows of several regions. A workload cannot check such a result itself.
fn needs_a_cut(sql: &str, meta: &MetaState) -> bool {
    // Most statements of workloads are long and have no query. This spares them the parser.
    if !sql.as_bytes().windows(6).any(|word| word.eq_ignore_ascii_case(b"select")) {
        return false;
    }
    let Some(facts) = facts(sql) else { return false };
    let tables = Vec::from_iter(facts.reads.iter().filter_map(|name| meta.table(name)));
    let regions: usize = tables.iter().map(|table| table.regions.len()).sum();
    tables.iter().any(|table| table.view.is_some()) || regions > 1 && facts.clauses.spans_rows()
}

fn is_system_table(name: &str) -> bool {
    matches!(name.split_once('.'), Some(("sys" | "information_schema" | "pg_catalog", _)))
}

impl Record {
    /// Compares its effects so far with what its client was told.
    fn check(&self) -> Result<(), Violation> {
        let rows: u64 = self.writes.iter().map(|write| write.after.0 - write.before.0).sum();
        let count = |wanted: Decided| self.decisions.values().filter(|decided| **decided == wanted).count();
        let applied = count(Decided::Applied);
        let wrote = || format!("it wrote {}", counted(rows, "row"));
        let (signature, what) = match &self.told {
            _ if self.is_blurred => return Ok(()),
            Told::NotApplied(_) if rows > 0 => ("a refused write was applied", wrote()),
            Told::NotApplied(_) if applied > 0 => {
                ("a refused DDL statement was applied", "meta applied it".to_string())
            }
            Told::Written(told) if rows > *told => ("a write was applied again", wrote()),
            Told::Written(told) if rows < *told && !self.is_file => {
                ("an acknowledged statement did not write its rows", wrote())
            }
            Told::Done if self.is_named && count(Decided::Running) == self.decisions.len() => {
                ("an acknowledged DDL statement was not applied", "meta has not decided it".to_string())
            }
            _ if self.given.is_some_and(|given| rows > given) => ("a write was applied again", wrote()),
            _ if applied > 1 => ("a DDL statement was applied twice", format!("meta applied it {applied} times")),
            _ => return Ok(()),
        };
        Err(self.violation(signature, what))
    }

    fn violation(&self, signature: &str, what: String) -> Violation {
        let text = self.text.split_whitespace().collect::<Vec<_>>().join(" ");
        let end = text.char_indices().nth(SHOWN).map_or(text.len(), |(end, _)| end);
        let more = if end < text.len() { " .." } else { "" };
        let mut evidence =
            vec![format!("client {} at {}: {}{more}", self.client, in_seconds(self.began), &text[..end])];
        evidence.extend(match &self.told {
            Told::Nothing => None,
            Told::Written(rows) => Some(format!("it was acknowledged with {}", counted(*rows, "row"))),
            Told::Done => Some("it was acknowledged".to_string()),
            Told::NotApplied(err) => Some(format!("its error promises that nothing was applied: {err}")),
        });
        evidence.push(what);
        let place = |write: &Write| {
            let first = Sequence(write.before.0 + 1);
            let at = in_seconds(write.at);
            format!("at {at} region {} applied its sequences {first} to {}", write.region, write.after)
        };
        evidence.extend(self.writes.last().map(place));
        violation(NAME, signature, evidence)
    }
}

fn subject(statement: Statement) -> Option<Subject> {
    Some(match statement {
        Statement::Insert(insert) => Subject::Rows(insert.table),
        Statement::Change(change) => Subject::Rows(change.table),
        Statement::CreateTable(table) => Subject::Definition(table.name),
        Statement::CreateView(view) | Statement::ReplaceView(view) => Subject::Definition(view.name),
        Statement::AlterTable(alter) => Subject::Definition(alter.name),
        Statement::DropTable { name, .. }
        | Statement::DropSource { name, .. }
        | Statement::ControlSource { name, .. }
        | Statement::DropView { name, .. }
        | Statement::RefillView { name }
        | Statement::RefillConcurrently { name, .. }
        | Statement::RepartitionView { name, .. }
        | Statement::ChangeCluster(ClusterChange::SetReplicas { name, .. })
        | Statement::TruncateTable { name }
        | Statement::SplitTable { name, .. }
        | Statement::CreateIndex { table: name, .. }
        | Statement::DropIndex { table: name, .. }
        | Statement::MoveReplica { table: name, .. } => Subject::Definition(name),
        _ => return None,
    })
}
