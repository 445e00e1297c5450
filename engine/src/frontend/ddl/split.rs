//! Statements about the split of a table. Meta runs it in the background (`meta::split`).

use futures::future::join;

use super::view::rows_of_leg;
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::system::jobs::Job;
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::intake::BACKUP_PIN;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::region::{LegStatus, PositionStatus};
use crate::protocol::split::SplitStatus;
use crate::sql::quote_name;
use crate::task::{join_all, try_join_all};
use crate::types::LegId;

impl Session {
    /// Returns once the job exists.
    pub(in crate::frontend) async fn split_table(
        &self,
        name: &str,
        regions: u32,
        rate_limit: Option<u64>,
        deadline: Deadline,
    ) -> Result<Output> {
        let table = self.frontend().routes().table_now(name, deadline).await?;
        if table.check_split(regions).is_ok() {
            self.frontend().refuse_pinned(&table, deadline).await?;
        }
        let request = |request| MetaRequest::SplitTable { name: table.name.clone(), regions, rate_limit, request };
        match self.meta(request, deadline).await? {
            MetaAnswer::Controlled => Ok(Output::Done),
            other => Err(mismatch(&other)),
        }
    }
}

impl Frontend {
    /// A pin names a sequence in each of today's regions. That of a backup ends by itself, so the split waits for it.
    async fn refuse_pinned(&self, table: &TableDef, deadline: Deadline) -> Result<()> {
        let pins = try_join_all(table.regions.iter().map(|region| self.routes().pins(region, deadline))).await?;
        let Some(pin) = pins.into_iter().flatten().find(|pin| !pin.is_of_leg && !pin.name.starts_with(BACKUP_PIN))
        else {
            return Ok(());
        };
        let message =
            format!("{} cannot split while it has the pin {:?}; ADMIN UNPIN it", quote_name(&table.name), pin.name);
        Err(Error::invalid(Invalid::Unsupported, message))
    }

    async fn last_splits(&self, deadline: Deadline) -> Result<Vec<SplitStatus>> {
        match self.routes().meta(MetaRequest::Splits, deadline).await.result? {
            MetaAnswer::Splits(splits) => Ok(splits),
            other => Err(mismatch(&other)),
        }
    }

    /// Whether the table has no split in progress. Fails with the cause of an aborted one, once all its regions know of
    /// that. Until then, `failure` gets the error.
    pub(in crate::frontend) async fn has_split(
        &self,
        name: &str,
        failure: &mut Option<Error>,
        deadline: Deadline,
    ) -> Result<bool> {
        let splits = self.last_splits(deadline).await?;
        // This comes second, so that the next statement has the new regions.
        let table = self.routes().table_now(name, deadline).await?;
        if table.view.is_some() {
            let message = format!("{name} is no table; write WAIT FOR MATERIALIZED VIEW or WAIT FOR SINK");
            return Err(Error::invalid(Invalid::UnknownTable, message));
        }
        let Some(split) = splits.into_iter().find(|split| split.table == table.id) else { return Ok(true) };
        let failed = |reason| Error::invalid(Invalid::SplitFailed, format!("the split of {name} has failed: {reason}"));
        *failure = split.job.failure.map(failed);
        if split.step.is_some() { Ok(false) } else { failure.take().map_or(Ok(true), Err) }
    }

    /// What keeps the split of the table `name` from its end, if that is known.
    pub(in crate::frontend) async fn split_waits_for(&self, name: &str, deadline: Deadline) -> Option<String> {
        let job = self.split_jobs(deadline).await.ok()?.into_iter().find(|job| job.object == name)?;
        if job.state == "paused" { Some(format!("RESUME JOB {}", job.id.0)) } else { job.last_error }
    }

    /// The rows of `SHOW JOBS` for splits.
    pub(in crate::frontend) async fn split_jobs(&self, deadline: Deadline) -> Result<Vec<Job>> {
        let splits = self.last_splits(deadline).await?;
        let tables = if splits.is_empty() { Vec::new() } else { self.routes().tables(deadline).await? };
        let soon = self.soon(deadline);
        let asked =
            splits.iter().filter_map(|split| Some((split, tables.iter().find(|table| table.id == split.table)?)));
        Ok(join_all(asked.map(|(split, table)| self.split_job(split, table, soon))).await)
    }

    async fn split_job(&self, split: &SplitStatus, table: &TableDef, deadline: Deadline) -> Job {
        let parents = table.regions.iter().take(split.siblings.len());
        let (legs, positions) = join(
            join_all(parents.map(|region| self.routes().legs(region, deadline))),
            join_all(split.siblings.iter().map(|region| self.routes().positions(region, deadline))),
        )
        .await;
        let error = legs.iter().find_map(|answer| answer.as_ref().err()).map(Error::to_string);
        let copy = LegId::of_copy(table.id, split.job.id);
        let legs = Vec::from_iter(legs.into_iter().flatten().flatten().filter(|leg| leg.leg == copy));
        job(split, table, &legs, &Vec::from_iter(positions.into_iter().flatten().flatten()), error)
    }
}

/// One row of `SHOW JOBS`. `legs` are the copies that have answered. A split that has ended has none.
fn job(
    split: &SplitStatus,
    table: &TableDef,
    legs: &[LegStatus],
    positions: &[PositionStatus],
    error: Option<String>,
) -> Job {
    let total = u64::from(split.job.regions / 2);
    let sum =
        |value: &dyn Fn(&LegStatus) -> u64| (legs.len() as u64 == total).then(|| legs.iter().map(value).sum::<u64>());
    let rows_done = sum(&|leg| rows_of_leg(leg, positions, 1).0);
    let rows_estimate = sum(&|leg| rows_of_leg(leg, positions, 1).1);
    let state = match (&split.job.failure, &split.step) {
        (Some(_), _) => "failed",
        (None, None) => "ready",
        (None, Some(_)) if split.job.is_paused => "paused",
        (None, Some(_)) => "filling",
    };
    let is_committed = split.job.failure.is_none() && split.siblings.is_empty();
    let percent = rows_done.zip(rows_estimate).map(|(done, all)| (done.saturating_mul(100) / all.max(1)).min(99));
    // While the copy runs, the step's last error only says so.
    let is_copying =
        split.step.as_deref() == Some("filling") && (split.job.is_paused || legs.iter().any(|leg| !leg.is_live));
    Job {
        id: split.job.id,
        kind: "split",
        object: table.name.clone(),
        tables: vec![table.id],
        state: state.to_string(),
        phase: split.step.clone(),
        round: legs.iter().map(|leg| leg.round).max(),
        regions_done: if is_committed { total } else { legs.iter().filter(|leg| leg.is_live).count() as u64 },
        regions_total: total,
        rows_done,
        rows_estimate,
        percent: if state == "ready" { Some(100) } else { percent.or(is_committed.then_some(99)) },
        lag: sum(&|leg| leg.sequence.0 - leg.done.map_or(0, |done| done.0)),
        leader_changes: sum(&|leg| leg.takeovers),
        retries: sum(&|leg| leg.retries),
        rate_limit: split.job.rate_limit,
        last_error: split.job.failure.clone().or(error).or_else(|| split.waits_for.clone().filter(|_| !is_copying)),
        started_at: split.job.started_at,
    }
}
