//! Clients beside the steps. What they write is a function of the plan and not of the seed's timing: each owns its keys,
//! has one statement open at a time, and resends it until it is answered. So the end is the same for every seed, unless
//! the scenario gives the clients a deadline.
//!
//! A kind of workload is a file here: what its clients say, and what the answers must be. What is wrong in an answer ends
//! the run at once, as the finding of the oracle of clients.

mod check;
mod ddl;
mod increment;
mod metrics;
mod mutate;
mod nexmark;
mod pace;
mod produce;
mod rows;
mod transfer;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::frontend::Output;
use engine::{Error, Result};

use self::pace::Pace;
use super::clients::{Clients, as_text};
use super::hub::now;
use crate::draw::Draws;
use crate::oracle::{ClientOracle, Violation};
use crate::outcome::Outcome;
use crate::plan::PlannedWorkload;
use crate::run::steps::{Beside, Failed, failed, has_timed_out};
use crate::scenario::{Mix, WorkloadKind};

/// A statement that is not answered within this time ends the run.
const PATIENCE: Duration = Duration::from_secs(600);

/// Runs all clients of `workload` to their end. The error says what stopped one. `before`: how many clients other workloads have.
pub async fn run(clients: Clients, workload: PlannedWorkload, before: u64, beside: &Beside) -> Result<(), Failed> {
    let mut running = Vec::new();
    let count = workload.clients.len() as u64;
    let pace = workload.load_percent.map(|percent| Arc::new(Mutex::new(Pace::new(percent, count, workload.ops))));
    for (number, seed) in workload.clients.iter().enumerate() {
        let ops = workload.ops / count + u64::from((number as u64) < workload.ops % count);
        let client = Client {
            clients: clients.clone(),
            name: format!("{}/{}", workload.name, number + 1),
            number: number as u64 + 1,
            of_all: before + number as u64 + 1,
            of: count,
            draws: Draws::new(*seed),
            pace: pace.clone(),
            sleep: workload.sleep.map(|sleep| sleep.duration()),
        };
        running.push(beside.spawn(client.run(workload.kind.clone(), ops)));
    }
    for client in running {
        client.await.map_err(|err| Failed::new(Outcome::Harness, err.to_string()))??;
    }
    match &workload.kind {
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
    name: String,
    /// Its number among those of the workload, from 1.
    number: u64,
    /// Its number among those of all workloads.
    of_all: u64,
    /// How many these are.
    of: u64,
    draws: Draws,
    /// Of all clients of the workload; none: each goes on when it is answered.
    pace: Option<Arc<Mutex<Pace>>>,
    /// Its wait before each statement.
    sleep: Option<Duration>,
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
        }
    }

    /// Waits until its next operation is due.
    async fn turn(&self) {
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

    /// The table of that name, once it is there: the step that makes it may still be under way.
    async fn table(&self, name: &str) -> Result<TableDef, Failed> {
        let table = loop {
            if let Some(table) = self.clients.table(name) {
                break table;
            }
            madsim::time::sleep(Duration::from_millis(50)).await;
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

    /// What this client reads from now on may be so old.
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

    /// Inserts `rows`, each of which must count.
    async fn insert(&self, op: u64, table: &TableDef, rows: RecordBatch) -> Result<(), Failed> {
        let count = rows.num_rows() as u64;
        let inserted = self.clients.insert(&self.name, table, rows, None, PATIENCE).await;
        self.affected(op, count, inserted.map(Output::Affected))
    }

    /// The deadline of its operations.
    fn within(&self) -> Duration {
        self.clients.deadline(&self.name).unwrap_or(PATIENCE)
    }

    /// Whether it continues without an answer. Only a client with a deadline of its own does.
    fn gives_up<T>(&self, answer: &Result<T>) -> bool {
        answer.as_ref().is_err_and(has_timed_out) && self.clients.deadline(&self.name).is_some()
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

    /// A statement about `rows` rows that nobody else changes.
    fn affected(&self, op: u64, rows: u64, output: Result<Output>) -> Result<(), Failed> {
        match output.map_err(|err| self.failed(op, &err))? {
            Output::Affected(affected) if affected == rows => Ok(()),
            other => Err(self.wrong(
                op,
                "a statement affected other rows than it must",
                vec![format!("expected {rows}: {other:?}")],
            )),
        }
    }

    fn failed(&self, op: u64, err: &Error) -> Failed {
        failed(err, format!("client {}, statement {op}: {err}", self.name))
    }

    /// An answer is wrong, which ends the run now. The signature is the same for every client and seed.
    fn wrong(&self, op: u64, signature: &str, mut evidence: Vec<String>) -> Failed {
        evidence.insert(0, format!("client {}, statement {op}", self.name));
        let what = format!("{signature}: {}", evidence.join("; "));
        let (oracle, signature) = (ClientOracle::NAME, signature.to_string());
        self.clients.fail_on(Err(Violation { oracle, signature, evidence }));
        Failed::new(Outcome::Safety, what)
    }
}

/// The scenario is not what the workload needs.
fn unfit(what: String) -> Failed {
    Failed::new(Outcome::Harness, what)
}
