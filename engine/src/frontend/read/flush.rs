//! `FLUSH`: waits until views have every write that was acknowledged before it.
//!
//! The leader of each feeder region names its newest sequence, in a linearizable read. FLUSH then waits until the
//! region's log says that all regions of the view have the changes up to that sequence. Later writes do not prolong the
//! wait.
//!
//! A view on a view takes its turn after its feeder. Only then does the feeder's newest sequence cover the writes to
//! the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::{Frontend, Output};
use crate::protocol::meta::{ViewPhase, ViewStatus};
use crate::protocol::{RegionRequest, Response};
use crate::task::try_join_all;
use crate::types::{Sequence, TableId};

impl Frontend {
    /// Waits for the view called `only`, or for all views that are ready.
    pub(in crate::frontend) async fn flush(
        &self,
        only: Option<&str>,
        timeout: Option<Duration>,
        deadline: Deadline,
    ) -> Result<Output> {
        let deadline = timeout.map_or(deadline, |timeout| Deadline::after(timeout.min(deadline.left())));
        if let Some(name) = only
            && !self.is_view_ready(name, deadline).await?
        {
            let message = format!("materialized view {name} is still being filled; WAIT FOR it first");
            return Err(Error::invalid(Invalid::ViewNotReady, message));
        }
        let is_wanted = |status: &&ViewStatus| {
            status.state == ViewPhase::Ready
                && !status.view.is_hidden()
                && only.is_none_or(|name| status.view.name == name)
        };

        // A successor may be catching up to an earlier moment than this one. So the statement waits for the outcome of
        // the switch.
        let mut backoff = self.options().pauses();
        let mut views = self.routes().serving_views(deadline).await?;
        while let Some(status) = views.iter().find(|status| is_wanted(status) && status.is_switching()) {
            if !deadline.pause(&mut backoff).await {
                return Err(Error::Deadline {
                    waiting_for: format!("materialized view {} to be replaced", status.view.name),
                });
            }
            views = self.routes().serving_views(deadline).await?;
        }
        self.flush_all(&views, views.iter().filter(is_wanted).map(|status| status.view.id).collect(), deadline).await?;
        Ok(Output::Done)
    }

    /// Waits for one view or stage whose legs are live. It need not be ready.
    ///
    /// Reads may be waiting, so it asks all levels at once, in waves. Each wave completes one more level. It also
    /// completes the levels after that whose feeders have not changed since the last wave. So without writes, two waves
    /// suffice for any depth.
    pub(crate) async fn flush_view(&self, view: TableId, within: Duration) -> Result<()> {
        let deadline = Deadline::after(within);
        let views = self.routes().views(deadline).await?;
        let tables = self.routes().tables(deadline).await?;
        let mut open: Vec<(_, Option<Vec<Sequence>>)> =
            levels(&views, [view].into()).into_iter().map(|level| (level, None)).collect();
        while !open.is_empty() {
            let wave = open.iter().map(|(level, _)| self.flush_level(level, &views, &tables, deadline));
            let reached: Vec<Vec<Sequence>> = try_join_all(wave).await?;
            let unchanged =
                open.iter().zip(&reached).take_while(|((_, before), now)| before.as_ref() == Some(now)).count();
            open =
                open.into_iter().zip(reached).map(|((level, _), now)| (level, Some(now))).skip(unchanged + 1).collect();
        }
        Ok(())
    }

    async fn flush_all(&self, views: &[ViewStatus], wanted: BTreeSet<TableId>, deadline: Deadline) -> Result<()> {
        let levels = levels(views, wanted);
        if levels.is_empty() {
            return Ok(());
        }
        let tables = self.routes().tables(deadline).await?;
        for level in levels {
            self.flush_level(&level, views, &tables, deadline).await?;
        }
        Ok(())
    }

    /// Waits until the views of a `level` have all that their feeders have now. Returns the sequence of each source.
    async fn flush_level(
        &self,
        level: &[&ViewStatus],
        views: &[ViewStatus],
        tables: &[TableDef],
        deadline: Deadline,
    ) -> Result<Vec<Sequence>> {
        let mut waits = Vec::new();
        for status in level {
            let sources = tables.iter().filter(|table| status.view.reads(table.id)).flat_map(|table| &table.regions);
            let owner = owner_of(views, status.view.id);
            waits.extend(sources.map(|source| self.catch_up(status.view.id, owner, source, deadline)));
        }
        try_join_all(waits).await
    }

    /// Waits until `view` has all that `source` has now, and returns that sequence. `status` is that of the view that
    /// it is a stage of.
    async fn catch_up(
        &self,
        view: TableId,
        status: &ViewStatus,
        source: &RegionDef,
        deadline: Deadline,
    ) -> Result<Sequence> {
        let name = &status.view.name;
        let late = |err: Error| match err {
            Error::Deadline { waiting_for } => {
                Error::Deadline { waiting_for: format!("materialized view {name} to catch up: {waiting_for}") }
            }
            err => err,
        };
        let (mut legs, mut target) = (self.routes().legs(source, deadline).await.map_err(late)?, None);
        loop {
            legs.retain(|leg| leg.leg.view == view);
            // The view was dropped or has failed meanwhile. After this error the statement starts again with the new
            // catalog.
            let Some(first) = legs.first() else { return Err(Error::RegionNotFound { region: source.id }) };
            // A leg that was paused just now may have the changes, and log that when it is asked.
            let has_waited = target.is_some();
            let upto = *target.get_or_insert(first.sequence);
            let Some(behind) = legs.iter().find(|leg| leg.done < Some(upto)) else { return Ok(upto) };
            if has_waited {
                let instead = "name another view in FLUSH MATERIALIZED VIEW";
                refuse_stopped(status, behind.failed.as_ref(), behind.is_paused, instead)?;
            }
            let request = RegionRequest::CatchUp { view, upto }.to(source.id);
            legs = match self.routes().region(source, &request, deadline).await.result.map_err(late)? {
                Response::Legs(legs) => legs,
                other => return Err(mismatch(&other)),
            };
        }
    }
}

/// The view `id` among `views`, or the one that it is a stage of.
pub(in crate::frontend) fn owner_of(views: &[ViewStatus], id: TableId) -> &ViewStatus {
    let status = views.iter().find(|status| status.view.id == id).expect("the id is from this list");
    views.iter().find(|owner| status.view.is_stage_of(&owner.view)).unwrap_or(status)
}

/// Fails if waiting cannot help a leg of the view. `instead` is the advice for a user who wants it to stay paused.
pub(in crate::frontend) fn refuse_stopped(
    status: &ViewStatus,
    failed: Option<&String>,
    is_paused: bool,
    instead: &str,
) -> Result<()> {
    let (name, job) = (&status.view.name, status.job.0);
    if let Some(reason) = failed {
        let message = format!("materialized view {name} has failed: {reason}; REFILL or DROP it");
        return Err(Error::invalid(Invalid::ViewFailed, message));
    }
    if is_paused {
        let message = format!("materialized view {name} is paused and lacks writes; RESUME JOB {job}, or {instead}");
        return Err(Error::invalid(Invalid::ViewNotReady, message));
    }
    Ok(())
}

/// The `wanted` views and the views that they read. A view is in a later level than its feeders.
pub(in crate::frontend) fn levels(views: &[ViewStatus], mut wanted: BTreeSet<TableId>) -> Vec<Vec<&ViewStatus>> {
    let feeders = |view: &TableDef| -> Vec<TableId> {
        view.view.iter().flat_map(|view| &view.legs).map(|leg| leg.feeder).collect()
    };
    // A view has a greater id than its feeders.
    let mut views: Vec<&ViewStatus> = views.iter().filter(|status| status.state != ViewPhase::Failed).collect();
    views.sort_by_key(|status| status.view.id);
    for status in views.iter().rev() {
        if wanted.contains(&status.view.id) {
            wanted.extend(feeders(&status.view));
        }
    }
    let (mut levels, mut depths) = (Vec::<Vec<&ViewStatus>>::new(), BTreeMap::<TableId, usize>::new());
    for status in views.into_iter().filter(|status| wanted.contains(&status.view.id)) {
        let depth = feeders(&status.view).iter().filter_map(|feeder| depths.get(feeder)).max().map_or(0, |at| at + 1);
        depths.insert(status.view.id, depth);
        levels.resize(levels.len().max(depth + 1), Vec::new());
        levels[depth].push(status);
    }
    levels
}
