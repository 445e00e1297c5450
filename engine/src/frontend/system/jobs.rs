//! `WAIT FOR`; `SHOW JOBS`, and `sys.fills` with the same rows: what goes on behind a CREATE that was answered already.
//!
//! The rows come from the logs of meta and of the regions, so they are the same under any leader. Only what a job waits
//! for comes from meta's view of health.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, TimestampMillisecondArray, UInt64Array};
use arrow::datatypes::SchemaRef;

use super::{batch, texts};
use crate::error::{Error, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::{Frontend, Output, Session};
use crate::sql::WaitFor;
use crate::types::{ProcedureId, TableId, Timestamp};

/// `WAIT FOR` asks for the last time when this much of its timeout is left.
const LAST_TRY: Duration = Duration::from_millis(100);

/// A row of `SHOW JOBS`. None: not known.
#[derive(Clone, Debug)]
pub(in crate::frontend) struct Job {
    /// The procedure that does it, or did.
    pub id: ProcedureId,
    /// Of what it is a job.
    pub kind: &'static str,
    /// The name of that.
    pub object: String,
    /// The tables whose regions it writes.
    pub tables: Vec<TableId>,
    /// How far it is, and whether it is paused.
    pub state: String,
    /// The step that meta is at, if something is being done; or that it is paused, whether it is ready or not.
    pub phase: Option<String>,
    /// Rounds that were begun where most were.
    pub round: Option<u64>,
    /// Scans of regions that are through.
    pub regions_done: u64,
    /// Scans of regions.
    pub regions_total: u64,
    /// Rows that were read, of which all that came is where it belongs.
    pub rows_done: Option<u64>,
    /// About how many there are to read, those included.
    pub rows_estimate: Option<u64>,
    /// The one of the other, 100 when nothing is left to do and never before. Falls when more is written than done.
    pub percent: Option<u64>,
    /// Versions that were written and are not done.
    pub lag: Option<u64>,
    /// How often another leader took over.
    pub leader_changes: Option<u64>,
    /// How often one began anew where it was.
    pub retries: Option<u64>,
    /// Rows a second that may be read of each region.
    pub rate_limit: Option<u64>,
    /// Why it has failed, or whom it waits for.
    pub last_error: Option<String>,
    /// When it was recorded, by the clock of meta's leader of then.
    pub started_at: Timestamp,
}

impl Session {
    /// Waits until queries may use it.
    pub(in crate::frontend) async fn wait_for(
        &self,
        what: &WaitFor,
        timeout: Option<Duration>,
        deadline: Deadline,
    ) -> Result<Output> {
        let deadline = timeout.map_or(deadline, |timeout| Deadline::after(timeout.min(deadline.left())));
        let mut pauses = self.frontend().options().pauses();
        // The reason is fetched while there is still time for that.
        let last_stretch = Duration::from_millis(self.frontend().options().rpc_timeout_ms.saturating_mul(3));
        let (mut reason, mut has_answer): (Option<String>, bool) = (None, false);
        // The failure of an index or a split that some region has not undone yet.
        let mut failure: Option<Error> = None;
        loop {
            let (is_ready, name) = match what {
                WaitFor::Cluster => return self.frontend().wait_for_cluster(deadline).await,
                WaitFor::Source(name) => return self.frontend().wait_for_source(name, deadline).await,
                WaitFor::View(name) => (self.frontend().is_view_readable(name, deadline).await, name),
                WaitFor::Table(name) => (Box::pin(self.frontend().has_split(name, &mut failure, deadline)).await, name),
                WaitFor::Index { name, table } => {
                    (self.frontend().is_index_ready((name, table), &mut failure, deadline).await, table)
                }
            };
            match is_ready {
                Ok(true) => return Ok(Output::Done),
                Ok(false) => has_answer = true,
                Err(Error::Deadline { .. }) if has_answer => break,
                Err(err) => return Err(err),
            }
            if deadline.left() < last_stretch && matches!(what, WaitFor::Table(_)) {
                reason = Box::pin(self.frontend().split_waits_for(name, deadline)).await.or(reason);
            } else if deadline.left() < last_stretch {
                let waits = self.frontend().fill_waits(deadline).await;
                reason = waits.into_iter().find(|wait| wait.name == *name).map(|wait| wait.what).or(reason);
            }
            if !deadline.pause_until_last_try(&mut pauses, LAST_TRY).await {
                break;
            }
        }

        if let Some(failure) = failure {
            return Err(failure);
        }
        let goal = match what {
            WaitFor::Source(_) | WaitFor::Cluster => unreachable!("these have their own loops"),
            WaitFor::View(name) => format!("materialized view {name} to be filled"),
            WaitFor::Index { name, table } => format!("index {name} of {table} to be backfilled"),
            WaitFor::Table(name) => format!("table {name} to be split"),
        };
        let reason = reason.map(|reason| format!(", which waits for {reason}")).unwrap_or_default();
        Err(Error::Deadline { waiting_for: goal + &reason })
    }
}

impl Frontend {
    /// Until when regions are waited for that are only asked how far they are: an election goes by, and where one has
    /// no leader for longer there is time left to tell of the others.
    pub(in crate::frontend) fn soon(&self, deadline: Deadline) -> Deadline {
        let patience = Duration::from_millis(self.options().rpc_timeout_ms.saturating_mul(3));
        Deadline::after(patience.min(deadline.left() / 2))
    }

    pub(in crate::frontend) async fn show_jobs(&self, deadline: Deadline) -> Result<Output> {
        let (schema, batch) = self.jobs(deadline).await?;
        Ok(Output::Rows { schema, batches: vec![batch] })
    }

    /// One row for each job, by id.
    pub(in crate::frontend) async fn jobs(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let mut jobs = self.fill_jobs(deadline).await?;
        jobs.extend(self.index_jobs(deadline).await?);
        jobs.extend(Box::pin(self.split_jobs(deadline)).await?);
        jobs.sort_by_key(|job| job.id);

        let may_wait = |job: &Job| job.state == "filling" || job.state == "ready" && job.lag > Some(0);
        if jobs.iter().any(may_wait) {
            let waits = self.fill_waits(deadline).await;
            for job in jobs.iter_mut().filter(|job| may_wait(job)) {
                let Some(wait) = waits.iter().find(|wait| job.tables.contains(&wait.table)) else { continue };
                // A fill's own error may name a healthy node, which cannot answer without its majority.
                let error = job.last_error.take().map(|error| error + "; ").unwrap_or_default();
                job.last_error = Some(format!("{error}it waits for {}", wait.what));
            }
        }
        show(&jobs)
    }
}

fn show(jobs: &[Job]) -> Result<(SchemaRef, RecordBatch)> {
    let number =
        |value: fn(&Job) -> u64| -> ArrayRef { Arc::new(UInt64Array::from_iter_values(jobs.iter().map(value))) };
    let known =
        |value: fn(&Job) -> Option<u64>| -> ArrayRef { Arc::new(jobs.iter().map(value).collect::<UInt64Array>()) };
    let at = TimestampMillisecondArray::from_iter_values(jobs.iter().map(|job| job.started_at.0));
    batch(vec![
        ("job_id", false, number(|job| job.id.0)),
        ("kind", false, texts(jobs.iter().map(|job| Some(job.kind.to_string())))),
        ("object", false, texts(jobs.iter().map(|job| Some(job.object.clone())))),
        ("state", false, texts(jobs.iter().map(|job| Some(job.state.clone())))),
        ("phase", true, texts(jobs.iter().map(|job| job.phase.clone()))),
        ("round", true, known(|job| job.round)),
        ("regions_done", false, number(|job| job.regions_done)),
        ("regions_total", false, number(|job| job.regions_total)),
        ("rows_done", true, known(|job| job.rows_done)),
        ("rows_estimate", true, known(|job| job.rows_estimate)),
        ("percent", true, known(|job| job.percent)),
        ("lag", true, known(|job| job.lag)),
        ("leader_changes", true, known(|job| job.leader_changes)),
        ("retries", true, known(|job| job.retries)),
        ("rate_limit", true, known(|job| job.rate_limit)),
        ("last_error", true, texts(jobs.iter().map(|job| job.last_error.clone()))),
        ("started_at", false, Arc::new(at)),
    ])
}
