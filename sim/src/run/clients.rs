//! The clients of a run. They send statements and loads in named sessions, and report each answer to the oracle
//! `clients`.

mod pieces;
mod postgres;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::float_semantics::normalize_floats;
use engine::catalog::TableDef;
use engine::frontend::{Output, Session};
use engine::meta::view::ViewState;
use engine::options::Options;
use engine::protocol::meta::{MetaAnswer, MetaRequest};
use engine::protocol::{Request, Response};
use engine::sql::{Statement, parse};
use engine::types::{Column, Key, NodeId, RegionId, Value, encode_keys};
use engine::{Error, Result};

use self::sessions::Sessions;
use super::cluster::beside;
use super::deadline::Deadline;
use super::exposure::Spot;
use super::hub::{Hub, now};
use super::steps::has_timed_out;
use crate::facts::rows::split::Stamp;
use crate::facts::rows::{Row, row_at};
use crate::oracle::reference::rows::shown_columns;
use crate::oracle::stalls::{Sent, Waiting};
use crate::oracle::stops::Unanswered;
use crate::oracle::{Job, SILENT, ViewOracle, judge_checksums};
use crate::outcome::account::Skip;
use crate::plan::{Origin, Plan};
use crate::run::cluster::{CLIENTS, Cluster};
use crate::scenario::fault::properties::Meets;
use crate::scenario::{Load, data};
use crate::statement::{Kind, kind};

const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The most characters of a statement that are recorded.
const TOLD: usize = 200;

/// All clients of a run. Clones share their state.
#[derive(Clone)]
pub(crate) struct Clients {
    cluster: Cluster,
    hub: Hub,
    directory: PathBuf,
    written_scenario: Option<String>,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    sessions: Sessions,
    /// The sessions that clients have in the frontends of nodes.
    at_nodes: BTreeMap<(String, NodeId), u64>,
    /// The idle connections of clients to the PostgreSQL ports, each with the number of its statements.
    connections: BTreeMap<(String, NodeId), Vec<(postgres::Connection, u64)>>,
    /// The other connections that each port may have: those in use, and those that a client has left without an answer.
    unpooled: BTreeMap<NodeId, usize>,
    asked: u64,
    answered: u64,
    history: BTreeMap<String, Vec<u32>>,
    refused_as_full: u64,
    unanswered: Vec<Unanswered>,
}

/// A statement in flight.
struct Asked<'a> {
    number: u64,
    client: &'a str,
    /// The client in one word.
    word: String,
    sent: Duration,
    /// When it was sent, if it is a write and the run measures costs.
    write_sent: Option<Duration>,
    /// Set if the check of progress waits for its answer.
    waiting: Option<Waiting>,
}

impl Clients {
    /// Clients of `cluster`, whose data files are in `directory`.
    pub(crate) fn new(cluster: Cluster, hub: Hub, directory: PathBuf, plan: &Plan) -> Clients {
        let written_scenario = (plan.origin != Origin::Generated).then(|| format!("{}.toml", plan.scenario));
        let shared = Shared { sessions: Sessions::new(plan.cluster.clients.clone()), ..Shared::default() };
        Clients { cluster, hub, directory, written_scenario, shared: Arc::new(Mutex::new(shared)) }
    }

    /// The session of the client of that name.
    pub(crate) fn session(&self, name: &str) -> Session {
        self.shared().sessions.current(&self.cluster, name)
    }

    /// The deadline that the scenario gives the statements of the client of that name.
    pub(crate) fn deadline(&self, name: &str) -> Option<Duration> {
        self.shared().sessions.deadline(name)
    }

    /// The hub that receives their answers.
    pub(crate) fn hub(&self) -> &Hub {
        &self.hub
    }

    /// The Kafka cluster that producers write to.
    pub(super) fn kafka(&self) -> Result<&super::kafka::Kafka, String> {
        self.cluster.kafka().ok_or_else(|| "the scenario has no `kafka` in [cluster]".to_string())
    }

    /// The options that the nodes began with.
    pub(crate) fn options(&self) -> Options {
        self.cluster.options().clone()
    }

    /// Statements that failed with `storage_full`. A node refuses them while its disk still has a reserve.
    pub(super) fn refused_as_full(&self) -> u64 {
        self.shared().refused_as_full
    }

    /// Statements that were answered.
    pub(crate) fn answered(&self) -> u64 {
        self.shared().answered
    }

    /// A checksum of each answer, by client and in order. It covers the row count, the unordered rows or the error
    /// code, and no timing.
    pub(crate) fn history(&self) -> BTreeMap<String, Vec<u32>> {
        self.shared().history.clone()
    }

    /// Records that `client` sends `what`.
    fn asks<'a>(&self, client: &'a str, what: &str) -> Asked<'a> {
        let number = {
            let mut shared = self.shared();
            shared.sessions.count(&self.cluster, client);
            shared.asked += 1;
            shared.asked
        };
        let what = &*engine::sql::redact(what);
        let end = what.char_indices().nth(TOLD).map_or(what.len(), |(end, _)| end);
        let word = client.replace(' ', "_");
        let text = format_args!("{number} client={word} {}", &what[..end]);
        self.hub.trace().event(now(), CLIENTS.0, "statement.begins", what.as_bytes(), text);
        self.hub.state().logbook.sent(now(), number, client, what);
        let write_sent = (self.hub.meter().is_some() && kind(what).is_some_and(Kind::is_write)).then(now);
        Asked { number, client, word, sent: now(), write_sent, waiting: None }
    }

    /// The cluster owes `asked` an answer. It comes from the client's own host, unless it goes to the native port of a node.
    fn awaited<'a>(&self, asked: Asked<'a>, what: Sent, gateway: Option<NodeId>, host: Option<NodeId>) -> Asked<'a> {
        let nodes = self.cluster.ids().len() as u32;
        let side = || self.shared().sessions.settings(asked.client)?.node(asked.client, nodes);
        let host = host.unwrap_or_else(|| side().map_or(CLIENTS, |node| beside(NodeId(node.into()))));
        Asked { waiting: Some(self.hub.await_answer(asked.client, what, (host, gateway))), ..asked }
    }

    /// Keeps an unknown outcome that came before the statement's time was nearly over. No clean stop may cause one.
    fn note_outcome<T>(&self, asked: &Asked<'_>, within: Duration, native_port: Option<NodeId>, result: &Result<T>) {
        if let Err(err @ Error::Unknown { .. }) = result
            && now() - asked.sent < within / 2
        {
            let text = format!("statement {} of {}: {err}", asked.number, asked.client);
            self.shared().unanswered.push(Unanswered { sent: asked.sent, at: now(), native_port, text });
        }
    }

    pub(super) fn with_unanswered<T>(&self, read: impl FnOnce(&[Unanswered]) -> T) -> T {
        read(&self.shared().unanswered)
    }

    fn answered_with<T>(&self, asked: Asked<'_>, answer: &str, result: &Result<T>) {
        let Asked { number, client, word, write_sent, waiting, .. } = asked;
        if let Some(waiting) = waiting {
            self.hub.end_wait(waiting, result.is_ok());
        }
        self.hub.record_answer();
        if let Some((meter, sent)) = self.hub.meter().zip(write_sent) {
            meter.on_write(now() - sent);
        }
        if result.is_err() {
            super::script::refused(client);
        }
        let told = result.as_ref().err().map_or("ok".to_string(), |err| format!("error {}: {err}", err.code()));
        let text = format_args!("{number} client={word} {told}");
        self.hub.trace().event(now(), CLIENTS.0, "statement.ends", answer.as_bytes(), text);
        self.hub.state().logbook.returned(now(), number, result.is_err());
        // A node refuses a statement before it writes anything, and the error does not name the node.
        let is_refused_as_full = result.as_ref().is_err_and(|err| err.code() == "storage_full");
        if is_refused_as_full {
            for node in self.cluster.ids() {
                self.cluster.exposure().report(Meets::DiskWrite, || Spot::Node(node));
            }
        }
        let mut shared = self.shared();
        shared.answered += 1;
        shared.refused_as_full += u64::from(is_refused_as_full);
        shared.history.entry(client.to_string()).or_default().push(crc32fast::hash(answer.as_bytes()));
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `sql` in the session of `client`. Retries it if it changed nothing because an injected read error hit a
    /// region's only replica.
    pub(crate) async fn execute(&self, client: &str, sql: &str, within: Duration) -> Result<Output> {
        let asked = self.awaited(self.asks(client, sql), Sent::Sql(sql.to_string()), None, None);
        super::script::sent(client, sql);
        let (session, followed) = (self.session(client), self.hub.statement(client, None, sql));
        let until = now() + within;
        let mut output = followed.run(&session, session.execute_within(sql, within)).await;
        while matches!(output, Err(Error::Damaged { .. }))
            && self.disks_refuse_to_read()
            && now() + Duration::from_secs(1) < until
        {
            madsim::time::sleep(Duration::from_millis(200)).await;
            output = followed.run(&session, session.execute_within(sql, until.saturating_sub(now()))).await;
        }
        self.note_outcome(&asked, within, None, &output);
        self.answered_with(asked, &answer_text(&output), &output);
        if let Ok(Output::Rows { batches, .. }) = &output {
            self.selected(sql, batches.iter().map(|batch| batch.num_rows() as u64).sum());
            if let Ok(Statement::ShowJobs) = parse(sql) {
                self.told_of_jobs(batches);
            }
        }
        if let Ok(Output::Done) = &output {
            self.shared().sessions.done(client, sql);
        }
        followed.answered(output.as_ref());
        output
    }

    /// Runs a query of the checks, whose timeout no scenario sets.
    pub(super) async fn query(&self, client: &str, sql: &str) -> Result<Output> {
        self.until_answered(|within| self.execute(client, sql, within)).await
    }

    async fn until_answered<F: Future<Output = Result<Output>>>(&self, send: impl Fn(Duration) -> F) -> Result<Output> {
        let deadline = Deadline::start(&self.hub);
        loop {
            let output = send(deadline.attempt(QUERY_TIMEOUT)).await;
            // Beside faults, no answer is owed.
            if !output.as_ref().is_err_and(has_timed_out) || !self.hub.state().is_calm() || deadline.is_over() {
                return output;
            }
            deadline.pause(Duration::from_millis(100)).await;
        }
    }

    pub(super) fn disks_refuse_to_read(&self) -> bool {
        !self.hub.state().is_calm() && self.cluster.ids().iter().any(|node| self.cluster.has_failed_to_read(*node))
    }

    /// Runs a statement of the harness. Its answer depends on timing, so it stays out of the clients' history.
    async fn look(&self, sql: &str) -> Result<Output> {
        let session = self.session("oracle");
        let output = self.until_answered(|within| session.execute_within(sql, within)).await;
        if let (Ok(Output::Rows { batches, .. }), Ok(Statement::ShowJobs)) = (&output, parse(sql)) {
            self.told_of_jobs(batches);
        }
        output
    }

    /// Checks the progress of fills that a client received.
    fn told_of_jobs(&self, batches: &[RecordBatch]) {
        self.hub.check(|state| {
            let jobs: Vec<Job> = batches.iter().flat_map(jobs).collect();
            let judged = state.oracles.fills.judge_jobs(&state.model, &jobs);
            judged.and_then(|()| jobs.iter().try_for_each(|job| state.oracles.indexes.judge_job(&state.model, job)))
        });
    }

    /// A client got rows.
    fn selected(&self, sql: &str, rows: u64) {
        self.hub.check(|state| state.oracles.views.judge_select(&state.model, sql, rows));
    }

    /// Tells the hub which tables there are now.
    pub(crate) async fn learn(&self) -> Result<()> {
        self.hub.answer_to(Sent::Catalog, self.read_catalog()).await
    }

    async fn read_catalog(&self) -> Result<()> {
        let mut last = Error::Stopped;
        // The leader needs a round trip of its own to answer.
        let first = 2 * Duration::from_millis(self.cluster.options().rpc_timeout_ms);
        for attempt in 0..200 {
            // The first timeout is short, because a node that has lost power costs all of it.
            let within = (first * (attempt as u32 + 1)).min(Duration::from_secs(5).max(first));
            for node in self.cluster.members() {
                let request = Request::Meta(MetaRequest::Tables);
                match self.cluster.call(node, request, within).await {
                    Ok(Response::Meta(MetaAnswer::Tables(tables))) => {
                        tables.iter().for_each(|table| self.hub.learn(table));
                        return Ok(());
                    }
                    Ok(_) => return Err(Error::Stopped),
                    Err(err) => last = err,
                }
            }
            madsim::time::sleep(Duration::from_millis(50 * (attempt + 1).min(20))).await;
        }
        Err(last)
    }

    /// The newest table of that name, once clients can use it.
    pub(crate) fn table(&self, name: &str) -> Option<TableDef> {
        let state = self.hub.state();
        if !state.is_published(name) {
            return None;
        }
        state.model.tables().filter(|table| table.name == name).last().cloned()
    }

    /// The rows of a load, as rows of the table, in batches.
    pub(super) fn rows(&self, table: &TableDef, load: &Load) -> Result<data::Loaded, String> {
        super::escapes::allowed(|| data::load(&self.directory, load, table))
    }

    /// The file name of the scenario; none if the scenario is generated.
    pub(super) fn written_scenario(&self) -> Option<&str> {
        self.written_scenario.as_deref()
    }

    /// Runs `sql` in the session that `client` has at `node`.
    pub(crate) async fn execute_at(&self, client: &str, node: NodeId, sql: &str, within: Duration) -> Result<Output> {
        let place = (client.to_string(), node);
        let session = self.shared().at_nodes.get(&place).copied().unwrap_or_default();
        let request = Request::Sql { session, sql: sql.to_string() };
        let asked = self.awaited(self.asks(client, sql), Sent::Sql(sql.to_string()), Some(node), Some(CLIENTS));
        let followed = self.hub.statement(client, Some(node), sql);
        let answer = self.cluster.call(node, request, within).await;
        let told = match &answer {
            Ok(Response::Sql(answer)) => {
                format!("{:?} {:?}", answer.affected, answer.rows.as_ref().map(|rows| count_rows(rows)))
            }
            Ok(_) => "something else".to_string(),
            Err(err) => err.code().to_string(),
        };
        self.note_outcome(&asked, within, Some(node), &answer);
        self.answered_with(asked, &told, &answer);
        let output = answer.and_then(|answer| {
            let Response::Sql(answer) = answer else { return Err(Error::Stopped) };
            self.shared().at_nodes.insert(place, answer.session);
            match answer.rows {
                Some(rows) => {
                    self.selected(sql, count_rows(&rows)?);
                    decoded(&rows)
                }
                None => Ok(answer.affected.map_or(Output::Done, Output::Affected)),
            }
        });
        followed.answered(output.as_ref());
        output
    }

    /// Whether the scenario gives `client` a `protocol`.
    pub(crate) fn uses_postgres(&self, client: &str) -> bool {
        self.shared().sessions.settings(client).is_some_and(|settings| settings.protocol.is_some())
    }

    /// Runs `sql` through the PostgreSQL port of `node`; by default of the node that `client` is beside, or else of the first.
    pub(crate) async fn execute_by_postgres(
        &self,
        client: &str,
        node: Option<NodeId>,
        sql: &str,
        within: Duration,
    ) -> Result<Output> {
        let settings = self.shared().sessions.settings(client).cloned().unwrap_or_default();
        let beside = settings.node(client, self.cluster.ids().len() as u32).map(|node| NodeId(node.into()));
        let node = node.or(beside).unwrap_or(NodeId(1));
        let place = (client.to_string(), node);
        let (idle, used) = self.shared().connections.get_mut(&place).and_then(Vec::pop).unzip();
        let asked = self.awaited(self.asks(client, sql), Sent::Sql(sql.to_string()), Some(node), None);
        let followed = self.hub.statement(client, Some(node), sql);
        let (net, addr) = self.cluster.postgres_port(beside, node);
        *self.shared().unpooled.entry(node).or_default() += 1;
        let on_busy = || {
            if let Some(waiting) = asked.waiting.as_ref().filter(|_| self.is_port_crowded(node)) {
                self.hub.crowd_out(waiting);
            }
        };
        let (output, connection) = postgres::execute(net.as_ref(), &addr, &settings, idle, sql, within, on_busy).await;
        if connection.is_some() || !matches!(output, Err(Error::Unknown { .. })) {
            *self.shared().unpooled.entry(node).or_default() -= 1;
        }
        let used = used.unwrap_or_default() + 1;
        if let Some(connection) = connection.filter(|_| settings.session_statements.is_none_or(|most| used < most)) {
            self.shared().connections.entry(place).or_default().push((connection, used));
        }
        self.note_outcome(&asked, within, None, &output);
        self.answered_with(asked, &answer_text(&output), &output);
        if let Ok(Output::Rows { batches, .. }) = &output {
            self.selected(sql, batches.iter().map(|batch| batch.num_rows() as u64).sum());
        }
        followed.answered(output.as_ref());
        output
    }

    /// Whether the clients hold or want more connections than the PostgreSQL port of `node` admits.
    fn is_port_crowded(&self, node: NodeId) -> bool {
        let most = self.cluster.options_of(node).pg_connections;
        let shared = self.shared();
        let pools = shared.connections.iter().filter(|((_, port), _)| *port == node);
        let pooled: usize = pools.map(|(_, pool)| pool.len()).sum();
        (pooled + shared.unpooled.get(&node).copied().unwrap_or(0)) as u64 > most
    }

    /// Inserts `batch` into `table` without SQL, or ingests it as `file`. Reports the answer to the oracle.
    pub(crate) async fn insert(
        &self,
        client: &str,
        table: &TableDef,
        batch: RecordBatch,
        file: Option<&str>,
        within: Duration,
    ) -> Result<u64> {
        super::script::sent_rows(client, &table.name, &batch);
        let inserted = self.load(client, table, batch.clone(), file, within).await;
        let told = inserted.as_ref().map(|_| ()).map_err(Clone::clone);
        // A table stores -0.0 as 0.0.
        let stored = batch.columns().iter().map(normalize_floats).collect();
        let stored = RecordBatch::try_new(batch.schema(), stored).unwrap_or(batch);
        // Only the engine knows the ids of rows without a key. The statement's count of rows is still checked.
        for (key, row) in if table.schema.row_id().is_some() { Vec::new() } else { keyed(table, &stored) } {
            self.told(table, &key, Some(&row), &told);
        }
        inserted
    }

    /// As [`Clients::insert`], for rows that other statements may have written too.
    pub(super) async fn load(
        &self,
        client: &str,
        table: &TableDef,
        batch: RecordBatch,
        file: Option<&str>,
        within: Duration,
    ) -> Result<u64> {
        let (began, rows) = (now(), batch.num_rows() as u64);
        let asked = self.asks(client, &format!("insert {rows} rows into {}", table.name));
        let asked = self.awaited(asked, Sent::Rows(table.name.clone()), None, None);
        let session = self.session(client);
        let mut followed = self.hub.load(client, &table.name, rows, file.is_some());
        followed.pending = Some(self.hub.state().begin_load(&table.name, std::slice::from_ref(&batch), file));
        let inserted = match file {
            Some(file) => followed.run(&session, session.ingest_within(&table.name, file, batch, within)).await,
            None => followed.run(&session, session.insert_within(&table.name, batch, within)).await,
        };

        let answer = inserted.as_ref().map_or_else(|err| err.code().to_string(), |rows| format!("{rows} rows"));
        self.answered_with(asked, &answer, &inserted);
        followed.answered(inserted.clone().map(Output::Affected).as_ref());
        if let Some(file) = file.filter(|_| inserted.is_ok()) {
            self.hub.ingested(began, table.id, file, rows);
        }
        inserted
    }

    /// Reports the answer to a write of `row` under `key`. A delete has no row.
    pub(crate) fn told(&self, table: &TableDef, key: &Key, row: Option<&Row>, answer: &Result<()>) {
        self.hub.check(|state| {
            let region = place(&state.model, table, key);
            if answer.is_ok() {
                state.oracles.clients.acknowledged(&state.model, now(), region, key, row)
            } else {
                Ok(())
            }
        });
    }

    /// The oldest version that a read of `key` may see, if it begins now with this `staleness`.
    pub(crate) fn floor(&self, table: &TableDef, key: &Key, staleness: Duration) -> Stamp {
        let state = self.hub.state();
        state.oracles.clients.floor(place(&state.model, table, key), key, now().saturating_sub(staleness))
    }

    /// A read of `key` found `found`.
    pub(crate) fn saw(&self, table: &TableDef, key: &Key, floor: Stamp, found: &[(Key, Row)]) {
        self.hub.check(|state| {
            let region = place(&state.model, table, key);
            state.oracles.clients.read(&state.model, now(), region, key, floor, found)
        });
    }

    /// Reads each whole table and view at the end, and compares it with the ledger and the model.
    ///
    /// One that cannot be read does not end the checks of the others. The error is that of the first such read.
    pub(crate) async fn compare_all(&self) -> Result<()> {
        // Of several tables of one name only the newest can be there.
        let tables: BTreeMap<String, TableDef> = {
            let state = self.hub.state();
            state.model.tables().map(|table| (table.name.clone(), table.clone())).collect()
        };
        let mut compared = Ok(());
        for table in tables.into_values().filter(|table| table.view.is_none()) {
            compared = compared.and(self.compare_table(&table).await);
        }
        compared = compared.and(self.compare_sinks().await);
        compared = compared.and(self.compare_views().await);
        compared.and(self.compare_replicas().await)
    }

    async fn compare_table(&self, table: &TableDef) -> Result<()> {
        let began = self.hub.state().oracles.ledger.now();
        let output = match self.read_at_rest(table, table.schema.visible_columns().collect()).await {
            Err(err) if self.was_dropped(&table.name, &err) => None,
            read => Some(read?),
        };
        self.hub.check(|state| state.audit(&table.name, began, output.as_deref().unwrap_or_default()));
        let Some(output) = output else { return Ok(()) };
        if table.schema.row_id().is_some() {
            self.compare_keyless(table, &output);
            return Ok(());
        }

        let mut found = Vec::new();
        for batch in &output {
            let rows = as_rows(table, batch).map_err(|err| Error::Unknown { message: err.to_string() })?;
            found.extend(keyed(table, &rows));
        }
        self.hub.check(|state| {
            let expected = state.model.rows(table);
            state.oracles.clients.check_table(table, &expected, &found)
        });
        Ok(())
    }

    /// Checks that `sys.sinks` reports the rows that a sink may hide.
    async fn compare_sinks(&self) -> Result<()> {
        if self.hub.state().oracles.sinks.may_hide_rows() {
            let sql = "SELECT * FROM sys.sinks";
            let followed = self.hub.statement("oracle", None, sql);
            followed.answered(Ok(&self.look(sql).await?));
        }
        Ok(())
    }

    /// Reads a whole table or view until it stays as it is during a read. Rows may expire still, also in its feeders.
    async fn read_at_rest(&self, table: &TableDef, columns: Vec<&Column>) -> Result<Vec<RecordBatch>> {
        let columns = Vec::from_iter(columns.iter().map(|column| quoted(&column.name)));
        let sql = format!("SELECT {} FROM {}", columns.join(", "), quoted(&table.name));
        // Kept only from the second read on. Expiry can advance the sequences for ever without changing a row.
        let mut rows = None;
        loop {
            let sequences = self.hub.state().model.sequences(table);
            let batches = batches_of(self.query("oracle", &sql).await?)?;
            let model = &self.hub.state().model;
            if sequences == model.sequences(table) || rows.replace(model.rows(table)) == rows {
                return Ok(batches);
            }
        }
    }

    /// Reads the tables that are owed rows, for the ledger alone.
    pub(super) async fn audit(&self) -> Result<()> {
        let names = self.hub.state().oracles.ledger.names();
        for name in names {
            let began = self.hub.state().oracles.ledger.now();
            let batches = match self.look(&format!("SELECT * FROM {}", quoted(&name))).await {
                Err(err) if self.was_dropped(&name, &err) => Vec::new(),
                read => batches_of(read?)?,
            };
            self.hub.check(|state| state.audit(&name, began, &batches));
        }
        Ok(())
    }

    /// Compares all rows of a table without a key with the model.
    fn compare_keyless(&self, table: &TableDef, batches: &[RecordBatch]) {
        let row = |batch: &RecordBatch, at: usize| {
            let columns = table.schema.visible_columns().zip(batch.columns());
            Row::new(columns.map(|(column, cells)| (column.id, Value::of_cell(cells, at))).collect())
        };
        let found: Vec<Row> =
            batches.iter().flat_map(|batch| (0..batch.num_rows()).map(move |at| row(batch, at))).collect();
        self.hub.check(|state| state.oracles.clients.check_keyless_table(table, &state.model.rows(table), &found));
    }

    /// Compares the checksums of the replicas of each table and view.
    async fn compare_replicas(&self) -> Result<()> {
        let tables: BTreeSet<String> = self.hub.state().model.tables().map(|table| table.name.clone()).collect();
        let mut compared = Ok(());
        for name in tables {
            compared = compared.and(self.compare_checksums(&name).await);
        }
        compared
    }

    async fn compare_checksums(&self, name: &str) -> Result<()> {
        // One damaged node can keep its peers from a majority.
        let is_beyond_repair = || self.cluster.ids().into_iter().any(|node| self.hub.excuses_damage("replicas", node));
        let is_gone = |node: &str| node.parse().is_ok_and(|node| self.cluster.is_gone(NodeId(node)));
        let mut attempts = 0;
        let judged = loop {
            let rows = match self.look(&format!("ADMIN CHECKSUM TABLE {}", quoted(name))).await {
                Err(err) if self.was_dropped(name, &err) => break Ok(()),
                read => as_text(&batches_of(read?)?),
            };
            let rows = rows.map_err(|err| Error::Unknown { message: err.to_string() })?;
            match judge_checksums(name, &rows, |node| is_gone(node) || is_beyond_repair()) {
                // The replica may still be starting.
                Err(silent) if silent.signature == SILENT && attempts < 20 => attempts += 1,
                judged => break judged,
            }
            madsim::time::sleep(Duration::from_secs(1)).await;
        };
        self.hub.check(|_| judged);
        Ok(())
    }

    /// Whether `err` says that there is no such table, and meta's log does too.
    fn was_dropped(&self, table: &str, err: &Error) -> bool {
        err.code() == "unknown_table" && !self.hub.state().is_published(table)
    }

    /// Reads each readable view, and compares it with the model.
    async fn compare_views(&self) -> Result<()> {
        let mut views = self.hub.state().views();
        views.retain(|(view, _)| !self.hub.state().meta.is_successor(view.id));
        let mut compared = Ok(());
        if !views.is_empty() || self.hub.state().oracles.indexes.is_due() {
            compared = self.look("SHOW JOBS").await.map(drop);
        }
        for (table, _) in views.into_iter().filter(|(_, view)| view.state == ViewState::Ready) {
            match self.read_at_rest(&table, shown_columns(&table.schema).collect()).await {
                Ok(found) => _ = self.hub.check(|state| state.oracles.views.judge_read(&state.model, &table, &found)),
                Err(err) if err.code() == "view_failed" && self.hub.state().relations().may_have_error(&table) => {
                    self.hub.state().checks.excused(ViewOracle::NAME, Skip::InError);
                }
                Err(err) => compared = compared.and(Err(err)),
            }
        }
        compared
    }
}

fn batches_of(output: Output) -> Result<Vec<RecordBatch>> {
    if let Output::Rows { batches, .. } = output { Ok(batches) } else { Err(Error::Stopped) }
}

/// What an answer says, without anything that depends on timing.
fn answer_text(output: &Result<Output>) -> String {
    match output {
        Ok(Output::Rows { batches, .. }) => {
            as_text(batches).map_or_else(|err| err.to_string(), |rows| format!("{rows:?}"))
        }
        Ok(Output::Affected(rows)) => format!("{rows} rows"),
        Ok(Output::Done) => "done".to_string(),
        Err(err) => err.code().to_string(),
    }
}

/// `name` as a quoted SQL identifier.
pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The first region that has held `key`. For a key that was never written, any region of the table.
fn place(model: &crate::facts::Model, table: &TableDef, key: &Key) -> RegionId {
    let has = |region: &&engine::catalog::RegionDef| {
        model.region(region.id).is_some_and(|region| region.history(key).next().is_some())
    };
    let regions = &model.table(table.id).unwrap_or(table).regions;
    regions.iter().find(has).or(regions.first()).map(|region| region.id).unwrap_or_default()
}

/// The rows of SHOW JOBS.
fn jobs(rows: &RecordBatch) -> Vec<Job> {
    let column = |name: &str| rows.column_by_name(name).expect("a column of SHOW JOBS");
    let number = |name: &str, row| match Value::of_cell(column(name), row) {
        Value::UInt(number) => Some(number),
        Value::Null => None,
        other => panic!("{name} of SHOW JOBS is {other}"),
    };
    let text = |name: &str, row| match Value::of_cell(column(name), row) {
        Value::String(text) => text,
        other => panic!("{name} of SHOW JOBS is {other}"),
    };
    // A missing value is not checked.
    let job = |row| {
        Some(Job {
            object: text("object", row),
            state: text("state", row),
            percent: number("percent", row)?,
            regions_done: number("regions_done", row)?,
            rows_done: number("rows_done", row)?,
            rows: number("rows_estimate", row)?,
        })
    };
    (0..rows.num_rows()).filter_map(job).collect()
}

/// Each row with its key.
pub(crate) fn keyed(table: &TableDef, rows: &RecordBatch) -> Vec<(Key, Row)> {
    let keys = encode_keys(rows, &table.schema.key());
    keys.into_iter().enumerate().map(|(number, key)| (key, row_at(&table.schema, rows, number))).collect()
}

/// Converts `batch` to the table's columns and types. Missing columns are NULL. A cell that does not fit is an error.
pub(crate) fn as_rows(table: &TableDef, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let schema = table.schema.to_arrow();
    let columns = schema.fields().iter().map(|field| match batch.column_by_name(field.name()) {
        Some(column) => cast_with_options(column, field.data_type(), &STRICT),
        None => Ok(arrow::array::new_null_array(field.data_type(), batch.num_rows())),
    });
    RecordBatch::try_new(schema.clone(), columns.collect::<Result<Vec<_>, _>>()?)
}

const STRICT: CastOptions<'static> =
    CastOptions { safe: false, format_options: arrow::util::display::FormatOptions::new() };

/// The cells of rows as text, sorted by row.
pub(crate) fn as_text(batches: &[RecordBatch]) -> Result<Vec<Vec<String>>, ArrowError> {
    let mut rows = Vec::new();
    for batch in batches {
        let options = FormatOptions::default().with_null("NULL");
        let cells = batch.columns().iter().map(|column| ArrayFormatter::try_new(column.as_ref(), &options));
        let cells = cells.collect::<Result<Vec<_>, _>>()?;
        rows.extend((0..batch.num_rows()).map(|row| cells.iter().map(|cell| cell.value(row).to_string()).collect()));
    }
    rows.sort();
    Ok(rows)
}

/// The rows of an Arrow IPC stream.
fn decoded(stream: &[u8]) -> Result<Output> {
    let unread = |err: ArrowError| Error::Unknown { message: format!("the rows of the answer cannot be read: {err}") };
    let batches = StreamReader::try_new(stream, None).map_err(unread)?;
    Ok(Output::Rows { schema: batches.schema(), batches: batches.collect::<Result<_, _>>().map_err(unread)? })
}

fn count_rows(stream: &[u8]) -> Result<u64> {
    decoded(stream).map(|rows| super::answers::count(&rows).unwrap_or_default())
}
