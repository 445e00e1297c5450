//! Clients that run beside the steps. Each kind of workload has a file here.
//!
//! A client has one statement in flight, and resends it until it is answered. The built-in kinds leave the same rows for
//! every seed, unless their clients have a timeout. A wrong answer ends the run as a finding of the oracle `clients`.

mod check;
mod ddl;
mod encore;
mod increment;
mod metrics;
mod mutate;
mod nexmark;
mod pace;
mod produce;
mod rows;
mod script;
mod transfer;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::frontend::Output;
use engine::{Error, Result};

pub(super) use self::check::ask_again;
use self::pace::Pace;
use super::clients::{Clients, as_text};
use super::hub::now;
use crate::draw::Draws;
use crate::oracle::{ClientOracle, Violation};
use crate::outcome::Outcome;
use crate::outcome::account::{Demand, Kind, Skip};
use crate::outcome::cause::Cause;
use crate::outcome::effect::{Effect, Unit};
use crate::plan::PlannedWorkload;
use crate::run::steps::{Beside, Failed, failed, has_timed_out};
use crate::scenario::{Mix, WorkloadKind};

/// A statement that is not answered within this time ends the run.
const PATIENCE: Duration = Duration::from_secs(600);

/// How often a client tries such a table or view again.
const POLL: Duration = Duration::from_millis(50);

/// Runs all clients of `workload` to their end. `before` counts the clients of the earlier workloads.
pub(crate) async fn run(
    clients: Clients,
    workload: PlannedWorkload,
    before: u64,
    beside: &Beside,
) -> Result<(), Failed> {
    if workload.kind.script().is_some() {
        beside.until_set_up().await;
    }

    let demand = Demand::new(Kind::Workload, &workload.name);
    let given_up = Arc::new(AtomicU64::new(0));
    let mut running = Vec::new();
    let count = workload.clients.len() as u64;
    let pace = workload.load_percent.map(|percent| Arc::new(Mutex::new(Pace::new(percent, count, workload.ops))));
    for (number, seed) in workload.clients.iter().enumerate() {
        let ops = workload.ops / count + u64::from((number as u64) < workload.ops % count);
        let client = Client {
            clients: clients.clone(),
            beside: beside.clone(),
            name: format!("{}/{}", workload.name, number + 1),
            number: number as u64 + 1,
            of_all: before + number as u64 + 1,
            of: count,
            draws: Draws::new(*seed),
            pace: pace.clone(),
            demand: demand.clone(),
            given_up: given_up.clone(),
            forbid: workload.forbid.clone(),
            sleep: workload.sleep.map(|sleep| sleep.duration()),
        };
        running.push(beside.spawn(client.run(workload.kind.clone(), ops)));
    }
    for client in running {
        client.await.map_err(|err| Failed::new(Outcome::Harness, err.to_string()))??;
    }
    let each = workload.kind.script().map_or(1, |script| script.statements.len() as u64);
    let answered = (workload.ops * each).saturating_sub(given_up.load(Ordering::Relaxed));
    clients.hub().state().account.entry(&demand).checked += answered;

    match &workload.kind {
        // It has not seen the loaded rows.
        WorkloadKind::Check { .. } if !beside.is_set_up() => {
            beside.until_set_up().await;
            ask_again(&clients, &workload).await
        }
        WorkloadKind::Ddl { table } => ddl::end(&clients, &workload.name, table).await,
        _ => Ok(()),
    }
}

/// What a statement of a [`Mix`] does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Insert,
    Update,
    Delete,
    Read,
}

/// One client of a workload.
struct Client {
    clients: Clients,
    beside: Beside,
    name: String,
    /// Its number among those of the workload, from 1.
    number: u64,
    /// Its number among those of all workloads.
    of_all: u64,
    /// The number of clients in its workload.
    of: u64,
    draws: Draws,
    /// Shared by the workload's clients. None: full speed.
    pace: Option<Arc<Mutex<Pace>>>,
    /// Its wait before each statement.
    sleep: Option<Duration>,
    /// Its workload in the account of checks.
    demand: Demand,
    /// The statements of the workload that got no answer.
    given_up: Arc<AtomicU64>,
    /// The errors that it does not retry after its first answer.
    forbid: Vec<String>,
}

impl Client {
    async fn run(self, kind: WorkloadKind, ops: u64) -> Result<(), Failed> {
        match kind {
            WorkloadKind::Mutate { table, mix, staleness } => mutate::run(self, &table, mix, staleness, ops).await,
            WorkloadKind::Increment { table, column, rows } => increment::run(self, &table, &column, rows, ops).await,
            WorkloadKind::Transfer { table, mix, staleness } => transfer::run(self, &table, mix, staleness, ops).await,
            WorkloadKind::Produce { table, mix } => produce::run(self, &table, mix, ops).await,
            WorkloadKind::Nexmark => nexmark::run(self, ops).await,
            WorkloadKind::Metrics { table } => metrics::run(self, &table, ops).await,
            WorkloadKind::Ddl { table } => ddl::run(self, &table, ops).await,
            WorkloadKind::Check { query, staleness } => check::run(self, &query, staleness, ops).await,
            WorkloadKind::Script { sql, staleness } => script::run(self, &sql, staleness, ops).await,
        }
    }

    /// Waits until its next operation is due.
    async fn turn(&self) {
        self.until_due().await;
        self.clients.hub().state().journal.note_operation(now(), &self.demand.name);
    }

    async fn until_due(&self) {
        if let Some(sleep) = self.sleep {
            madsim::time::sleep(sleep).await;
        }
        let Some(pace) = &self.pace else { return };
        let (due, plateau) = {
            let mut pace = pace.lock().unwrap_or_else(PoisonError::into_inner);
            (pace.next(now()), pace.plateau())
        };
        if let Some(plateau) = plateau {
            self.clients.hub().decide(&format!("{}/plateau", self.name), &format!("{plateau:.1} operations a second"));
        }
        if let Some(wait) = due.checked_sub(now()).filter(|wait| !wait.is_zero()) {
            madsim::time::sleep(wait).await;
        }
    }

    /// Waits until a step has created the table.
    async fn table(&self, name: &str) -> Result<TableDef, Failed> {
        let table = loop {
            if let Some(table) = self.clients.table(name) {
                break table;
            }
            madsim::time::sleep(POLL).await;
        };
        if table.view.is_some() {
            return Err(unfit(format!("{name} is a materialized view: a workload writes to tables")));
        }
        if table.schema.row_id().is_some() {
            return Err(unfit(format!("table {name} has no PRIMARY KEY: a workload finds its rows by their keys")));
        }
        Ok(table)
    }

    /// What the statement numbered `op` does.
    fn verb(&self, op: u64, mix: Mix) -> Verb {
        let shares = [
            (Verb::Insert, mix.insert),
            (Verb::Update, mix.update),
            (Verb::Delete, mix.delete),
            (Verb::Read, mix.read),
        ];
        let total: u64 = shares.iter().map(|(_, share)| u64::from(*share)).sum();
        let mut drawn = self.draws.range(format!("op{op}/kind"), 0..total.max(1));
        for (verb, share) in shares {
            if drawn < u64::from(share) {
                return verb;
            }
            drawn -= u64::from(share);
        }
        Verb::Read
    }

    /// Lets the client's later reads be this old.
    async fn reads_within(&self, staleness: Duration) -> Result<(), Failed> {
        let sql = format!("SET read_staleness = '{}ms'", staleness.as_millis());
        self.clients.execute(&self.name, &sql, PATIENCE).await.map_err(|err| self.failed(0, &err))?;
        Ok(())
    }

    /// The rows of a query, as text and sorted.
    async fn rows(&self, op: u64, sql: &str) -> Result<Vec<Vec<String>>, Failed> {
        let output = self.clients.execute(&self.name, sql, PATIENCE).await.map_err(|err| self.failed(op, &err))?;
        let Output::Rows { batches, .. } = output else { return Err(self.failed(op, &Error::Stopped)) };
        as_text(&batches).map_err(|err| unfit(format!("{sql}: {err}")))
    }

    /// Inserts `rows`, and checks the count in the answer.
    async fn insert(&self, op: u64, table: &TableDef, rows: RecordBatch) -> Result<(), Failed> {
        let count = rows.num_rows() as u64;
        let inserted = self.clients.insert(&self.name, table, rows, None, PATIENCE).await;
        self.affected(op, count, inserted.map(Output::Affected))
    }

    /// The deadline of its operations.
    fn within(&self) -> Duration {
        self.clients.deadline(&self.name).unwrap_or(PATIENCE)
    }

    /// Whether it continues without a result: after a timeout, if it has a deadline of its own, and after a duplicate.
    /// The oracle `indexes` decides whether that refusal was right.
    fn gives_up<T>(&self, answer: &Result<T>) -> bool {
        if answer.as_ref().is_err_and(is_duplicate) {
            self.given_up.fetch_add(1, Ordering::Relaxed);
            self.clients.hub().account(&self.demand, Err(Skip::Duplicate));
            return true;
        }
        let gives_up = answer.as_ref().is_err_and(has_timed_out) && self.clients.deadline(&self.name).is_some();
        if gives_up {
            self.given_up.fetch_add(1, Ordering::Relaxed);
            self.clients.hub().account(&self.demand, Err(Skip::NoAnswer));
        }
        gives_up
    }

    /// Whether `err` only says that a table does not exist or a view is being filled. If so, it waits for the next try.
    async fn retries(&self, op: u64, sql: &str, err: &Error) -> Result<bool, Failed> {
        let Some(skip) = retry_reason(err) else { return Ok(false) };
        // The first operation waits for the steps to create what it reads.
        if op > 1 {
            self.check_allowed(op, sql, err)?;
            self.clients.hub().account(&self.demand, Err(skip));
        }
        madsim::time::sleep(POLL).await;
        Ok(true)
    }

    fn check_allowed(&self, op: u64, sql: &str, err: &Error) -> Result<(), Failed> {
        check_forbidden(&self.clients, &self.demand, &self.forbid, self.place(op), sql, err)
    }

    /// Names one of its operations in a failure.
    fn place(&self, op: u64) -> String {
        format!("client {}, statement {op}", self.name)
    }

    /// As [`Client::insert`], within its deadline. False: it gave up.
    async fn try_insert(&self, op: u64, table: &TableDef, rows: RecordBatch) -> Result<bool, Failed> {
        let count = rows.num_rows() as u64;
        let inserted = self.clients.insert(&self.name, table, rows, None, self.within()).await;
        self.finished(op, count, inserted.map(Output::Affected))
    }

    /// As [`Client::affected`]. False: it gave up, and must not use these rows again.
    fn finished(&self, op: u64, rows: u64, output: Result<Output>) -> Result<bool, Failed> {
        if self.gives_up(&output) { Ok(false) } else { self.affected(op, rows, output).map(|()| true) }
    }

    /// Checks that the statement affected exactly `rows` rows.
    fn affected(&self, op: u64, rows: u64, output: Result<Output>) -> Result<(), Failed> {
        match output.map_err(|err| self.failed(op, &err))? {
            Output::Affected(affected) if affected == rows => {
                self.clients.hub().state().account.entry(&self.demand).effects.add(Effect::new(Unit::Rows, rows));
                Ok(())
            }
            other => {
                let found =
                    if let Output::Affected(found) = other { found.to_string() } else { "no count".to_string() };
                let evidence = vec![format!("expected {rows}, found {found}")];
                Err(self.wrong(op, "a statement affected other rows than it must", evidence))
            }
        }
    }

    fn failed(&self, op: u64, err: &Error) -> Failed {
        failed(err, format!("client {}, statement {op}: {err}", self.name))
    }

    /// An answer is wrong, which ends the run now. The signature is the same for every client and seed.
    fn wrong(&self, op: u64, signature: &str, mut evidence: Vec<String>) -> Failed {
        evidence.insert(0, self.place(op));
        wrong(&self.clients, &self.demand, signature, evidence)
    }
}

/// None: a client does not retry this error.
fn retry_reason(err: &Error) -> Option<Skip> {
    let retried = [(Invalid::UnknownTable, Skip::UnknownTable), (Invalid::ViewNotReady, Skip::ViewNotReady)];
    retried.into_iter().find(|(invalid, _)| invalid.code() == err.code()).map(|(_, skip)| skip)
}

/// Fails if `forbid` has the code of `err`.
fn check_forbidden(
    clients: &Clients,
    demand: &Demand,
    forbid: &[String],
    asker: String,
    sql: &str,
    err: &Error,
) -> Result<(), Failed> {
    if forbid.iter().all(|code| code != err.code()) {
        return Ok(());
    }
    let evidence = vec![asker, sql.to_string(), err.to_string()];
    Err(clients.hub().blame(wrong(clients, demand, "a workload got an error that it forbids", evidence), sql))
}

/// Fails the workload's `demand`, as a finding of the oracle `clients`.
fn wrong(clients: &Clients, demand: &Demand, signature: &str, evidence: Vec<String>) -> Failed {
    let what = format!("{signature}: {}", evidence.join("; "));
    let (oracle, signature) = (ClientOracle::NAME, signature.to_string());
    let cause = Cause::Oracle(oracle.to_string(), signature.clone());
    clients.hub().conclude(demand, false);
    clients.hub().fail(Violation { oracle, signature, evidence, item: None });
    Failed { outcome: Outcome::Safety, cause, what }
}

/// A mistake in the scenario, such as a table that does not suit the workload.
fn unfit(what: String) -> Failed {
    Failed::new(Outcome::Harness, what)
}

/// Whether a unique index has refused a statement, or a part of it.
fn is_duplicate(err: &Error) -> bool {
    match err {
        Error::Partial { cause, .. } => is_duplicate(cause),
        err => matches!(err, Error::Invalid { code: Invalid::UniqueViolation, .. }),
    }
}
