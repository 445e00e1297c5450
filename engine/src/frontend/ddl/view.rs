//! Statements about materialized views and their fills.
//!
//! `CREATE MATERIALIZED VIEW` is answered when the view is in the catalog: its fill goes on by itself (`fill`). What is
//! shown of it here is what the logs of the regions say, so it holds whoever leads next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, TimestampMillisecondArray, UInt32Array, UInt64Array};
use arrow::datatypes::SchemaRef;
use futures::future::join;

use super::replace::lacks_feeder;
use crate::catalog::{CreateTable, PlanVersion, TableDef, successors};
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::mismatch;
use crate::frontend::system::jobs::Job;
use crate::frontend::system::{batch, texts};
use crate::frontend::{Frontend, Output, Session};
use crate::protocol::RegionRequest;
use crate::protocol::meta::{Control, MetaAnswer, MetaRequest, ViewPhase, ViewStatus};
use crate::protocol::region::{LegStatus, PositionStatus};
use crate::sql::{CreateView, JobVerb, Statement, parse, restated};
use crate::task::join_all;
use crate::types::{ProcedureId, RegionId, TableId};

impl Session {
    pub(in crate::frontend) async fn create_view(&self, view: &CreateView, deadline: Deadline) -> Result<Output> {
        let table = self.frontend().resolve_view(view, deadline).await?;
        let request = |request| MetaRequest::CreateTable { table: table.clone(), request };
        self.change_table(request, deadline).await
    }

    /// Runs the CREATE MATERIALIZED VIEW of a backup, in which the view `had` that plan version.
    pub async fn restore_view(&self, sql: &str, had: Option<PlanVersion>, within: Duration) -> Result<()> {
        let mut statement = parse(sql)?;
        let Statement::CreateView(view) = &mut statement else {
            return Err(Error::invalid(Invalid::Syntax, "the statement is not a CREATE MATERIALIZED VIEW"));
        };
        view.restore(had);
        self.run_until(&statement, Deadline::after(within)).await.map(drop)
    }

    pub(in crate::frontend) async fn refill_view(&self, name: &str, deadline: Deadline) -> Result<Output> {
        let views = self.frontend().routes().serving_views(deadline).await?;
        let is_older = |table: &TableDef| table.view.as_ref().is_some_and(|view| view.version < PlanVersion::CURRENT);
        let needs_plan = |view: &&TableDef| view.name == name && (is_older(view) || lacks_feeder(view, &views));
        // Meta cannot plan: all its replicas must decide alike, also when a later release replays the log.
        let redefined = match views.iter().map(|status| &status.view).find(needs_plan) {
            Some(view) => Some((view.id, self.frontend().redefinition(view, deadline).await?)),
            None => None,
        };
        let request = |request| match redefined.clone() {
            Some((of, table)) => MetaRequest::RedefineView { of, table, request },
            None => MetaRequest::RefillView { name: name.into(), request },
        };
        let refilled = self.change_table(request, deadline).await;
        if refilled.is_err() {
            // It may be another table now all the same.
            self.frontend().routes().forget(name);
        }
        refilled
    }

    pub(in crate::frontend) async fn repartition_view(
        &self,
        name: &str,
        regions: u32,
        deadline: Deadline,
    ) -> Result<Output> {
        let view = self.frontend().routes().table_now(name, deadline).await?;
        let table = self.frontend().redefinition(&view, deadline).await?.with_regions(regions)?;
        let request = |request| MetaRequest::RepartitionView { of: view.id, table: table.clone(), request };
        self.change_table(request, deadline).await.inspect_err(|_| self.frontend().routes().forget(name))
    }

    pub(in crate::frontend) async fn control_job(&self, job: u64, verb: JobVerb, deadline: Deadline) -> Result<Output> {
        let control = match verb {
            JobVerb::Pause => Control::Pause,
            JobVerb::Resume => Control::Resume,
            JobVerb::Cancel => Control::Cancel,
            JobVerb::RateLimit(limit) => Control::RateLimit(limit),
        };
        // The job of an index stands among the columns of its table.
        let tables = self.frontend().routes().tables(deadline).await?;
        let is_of = |table: &&TableDef| table.indexes.values().any(|index| index.job.0 == job);
        if let Some(table) = tables.iter().find(is_of) {
            self.all_can_follow(table, deadline).await?;
        }
        let request = |request| MetaRequest::ControlJob { job: ProcedureId(job), control, request };
        match self.meta(request, deadline).await? {
            MetaAnswer::Controlled => Ok(Output::Done),
            MetaAnswer::Table(table) => {
                table.into_iter().for_each(|table| self.frontend().routes().remember(Arc::new(table)));
                Ok(Output::Done)
            }
            MetaAnswer::Dropped(_) => {
                self.frontend().routes().forget_tables();
                Ok(Output::Done)
            }
            other => Err(mismatch(&other)),
        }
    }
}

/// How far a view is, as its feeders' regions and its own say; those of them that answered.
struct Fill {
    status: ViewStatus,
    /// The view and its stages, each with its number of regions.
    regions: BTreeMap<TableId, usize>,
    legs: Vec<LegStatus>,
    /// How many there are.
    total: usize,
    positions: Vec<PositionStatus>,
    /// Of a region that did not answer, or that cannot compute some rows.
    error: Option<String>,
}

impl Fill {
    /// The row of `SHOW JOBS`. What only some of the regions know is NULL unless all of them said it: before they are
    /// told of the view, while one does not answer, and when it has failed and they have let go of it.
    fn job(&self) -> Job {
        let sum = |value: fn(&LegStatus) -> u64| self.of_all(|legs| legs.iter().map(value).sum());
        // Two scans of a region are taken over together.
        let begun = |value: fn(&LegStatus) -> u64| {
            self.of_all(|legs| {
                let mut most: BTreeMap<RegionId, u64> = BTreeMap::new();
                for leg in legs {
                    let known = most.entry(leg.feeder).or_default();
                    *known = value(leg).max(*known);
                }
                most.values().sum()
            })
        };
        let state = match (self.status.state, self.status.is_paused) {
            (ViewPhase::Filling, true) => "paused",
            (state, _) => state.name(),
        };
        let rows_done = self.of_all(|legs| legs.iter().map(|leg| self.rows(leg).0).sum());
        let rows_estimate = self.of_all(|legs| legs.iter().map(|leg| self.rows(leg).1).sum());
        let percent = match (state, rows_done.zip(rows_estimate)) {
            ("ready", _) => Some(100),
            (_, None) => None,
            (_, Some((_, 0))) => Some(0),
            // What is left when all rows were read once is not known to be little.
            (_, Some((done, all))) => u64::try_from(u128::from(done) * 100 / u128::from(all)).ok().map(|of| of.min(99)),
        };
        Job {
            id: self.status.job,
            kind: if self.status.view.schema.sink().is_some() { "sink" } else { "materialized view" },
            object: self.status.view.name.clone(),
            tables: self.regions.keys().copied().collect(),
            state: state.to_string(),
            phase: self.status.step.clone().or_else(|| self.status.is_paused.then(|| "paused".to_string())),
            round: self.of_all(|legs| legs.iter().map(|leg| leg.round).max().unwrap_or_default()),
            regions_done: self.legs.iter().filter(|leg| leg.is_level).count() as u64,
            regions_total: self.total as u64,
            rows_done,
            rows_estimate,
            percent,
            lag: sum(|leg| leg.sequence.0 - leg.done.map_or(0, |done| done.0)),
            leader_changes: begun(|leg| leg.takeovers),
            retries: begun(|leg| leg.retries),
            rate_limit: self.status.rate_limit,
            last_error: self.last_error(),
            started_at: self.status.started_at,
        }
    }

    fn of_all(&self, value: impl Fn(&[LegStatus]) -> u64) -> Option<u64> {
        (self.legs.len() == self.total).then(|| value(&self.legs))
    }

    fn rows(&self, leg: &LegStatus) -> (u64, u64) {
        rows_of_leg(leg, &self.positions, self.regions.get(&leg.leg.view).copied().unwrap_or(usize::MAX))
    }

    fn last_error(&self) -> Option<String> {
        let of_leg = self.legs.iter().find_map(|leg| leg.failed.clone());
        let own = of_leg.or_else(|| self.error.clone());
        let of_meta = self.status.failed.clone();
        // Of a ready view, meta only knows why its last successor was dropped.
        if self.status.state == ViewPhase::Ready { own.or(of_meta) } else { of_meta.or(own) }
    }
}

impl Frontend {
    /// Whether the view may be read. An error if it never will.
    pub(in crate::frontend) async fn is_view_ready(&self, name: &str, deadline: Deadline) -> Result<bool> {
        Ok(ready_view(&self.routes().views(deadline).await?, name)?.is_some())
    }

    /// Whether `name` is a view although `views` lacks it. A REFILL lists no view until it has created the new regions.
    pub(in crate::frontend) async fn is_unlisted_view(
        &self,
        name: &str,
        views: &[ViewStatus],
        deadline: Deadline,
    ) -> Result<bool> {
        if views.iter().any(|status| status.view.name == name) {
            return Ok(false);
        }
        match self.routes().meta(MetaRequest::Table { name: name.to_string() }, deadline).await.result {
            Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) => Ok(true),
            answer => Ok(matches!(answer?, MetaAnswer::Table(Some(table)) if table.view.is_some())),
        }
    }

    /// As [`Frontend::is_view_ready`], but also fails while a ready view waits for its data to be corrected.
    /// It is false until a successor has taken over, and fails if that was dropped.
    pub(in crate::frontend) async fn is_view_readable(&self, name: &str, deadline: Deadline) -> Result<bool> {
        let views = self.routes().views(deadline).await?;
        if self.is_unlisted_view(name, &views, deadline).await? {
            return Ok(false);
        }
        let successor = views.iter().filter(|status| status.view.name == name).nth(1);
        if let Some(successor) = successor {
            return self.check_successor(successor, deadline).await.map(|()| false);
        }
        let Some(status) = ready_view(&views, name)? else { return Ok(false) };
        if let Some(reason) = &status.failed {
            let message = format!("materialized view {name} is unchanged, because {reason}");
            return Err(Error::invalid(Invalid::ViewFailed, message));
        }
        self.check_health(&status.view, deadline).await.map(|()| true)
    }

    /// Fails if a successor cannot take over until its data is corrected.
    async fn check_successor(&self, successor: &ViewStatus, deadline: Deadline) -> Result<()> {
        if successor.state != ViewPhase::Ready || successor.is_paused {
            return Ok(());
        }
        match self.check_health(&successor.view, deadline).await {
            Err(Error::Invalid { code: code @ Invalid::ViewFailed, message, .. }) => {
                Err(Error::invalid(code, format!("the successor of {message}")))
            }
            _ => Ok(()),
        }
    }

    /// Fails if a view that heals lacks rows. Only such a view has errors for long.
    async fn check_health(&self, view: &TableDef, deadline: Deadline) -> Result<()> {
        match view.view.as_ref().is_some_and(|view| view.heals) {
            true => Box::pin(self.require_rows(view, deadline)).await,
            false => Ok(()),
        }
    }

    /// Fails if the view lacks rows, both now and at a cut. An error may come from a state that its tables never had.
    pub(in crate::frontend) async fn require_rows(&self, view: &TableDef, deadline: Deadline) -> Result<()> {
        let asked = view.regions.iter().map(|region| async move {
            self.routes().region(region, &RegionRequest::Health.to(region.id), deadline).await.result.map(drop)
        });
        let err = match join_all(asked).await.into_iter().collect() {
            Err(err @ Error::Invalid { code: Invalid::ViewFailed, .. }) => err,
            other => return other,
        };
        match self.take_cut([view.id].into(), &view.name, deadline).await {
            Ok(cut) => view.regions.iter().try_for_each(|region| cut.check(region.id)),
            // A paused view keeps its error.
            Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) => Err(err),
            Err(other) => Err(other),
        }
    }

    /// What meta would be asked to create.
    pub(in crate::frontend) async fn resolve_view(&self, view: &CreateView, deadline: Deadline) -> Result<CreateTable> {
        let mut feeders = BTreeMap::new();
        for name in view.feeders()? {
            let table = self.routes().table(&name, deadline).await?;
            feeders.insert(name, table);
        }
        let now = self.shared.clock.now();
        view.resolve(&feeders, &self.planner().evaluator(now).within(deadline.budget()))
    }

    /// The views with what is known of their fills.
    async fn fills(&self, deadline: Deadline) -> Result<Vec<Fill>> {
        let views = self.routes().views(deadline).await?;
        let tables = self.routes().tables(deadline).await?;
        let soon = self.soon(deadline);
        let fills = views.into_iter().map(|status| self.fill(status, &tables, soon));
        Ok(join_all(fills).await)
    }

    /// What the regions say of the fill of a view until `deadline`.
    async fn fill(&self, status: ViewStatus, tables: &[TableDef], deadline: Deadline) -> Fill {
        let view = status.view.view.as_ref();
        let feeders: BTreeSet<TableId> = view.iter().flat_map(|view| &view.legs).map(|leg| leg.feeder).collect();
        let legs_of = |feeder| view.iter().flat_map(|view| &view.legs).filter(|leg| leg.feeder == feeder).count();
        let feeders: Vec<&TableDef> = tables.iter().filter(|table| feeders.contains(&table.id)).collect();
        let total = feeders.iter().map(|table| table.regions.len() * legs_of(table.id)).sum();
        let regions = feeders.iter().flat_map(|table| &table.regions);
        let (asked, own) = join(
            join_all(regions.map(|region| self.routes().legs(region, deadline))),
            join_all(status.view.regions.iter().map(|region| self.routes().positions(region, deadline))),
        )
        .await;
        let (mut legs, mut positions, mut error) = (Vec::new(), Vec::new(), None);
        for answer in asked {
            match answer {
                Ok(answer) => legs.extend(answer.into_iter().filter(|leg| leg.leg.view == status.view.id)),
                Err(err) => error = Some(err.to_string()),
            }
        }
        for answer in own {
            match answer {
                Ok(answer) => positions.extend(answer),
                Err(err) => error = Some(err.to_string()),
            }
        }
        if error.is_none() && status.failure().is_none() {
            error = self.check_health(&status.view, deadline).await.err().map(|err| err.to_string());
        }
        Fill { regions: [(status.view.id, status.view.regions.len())].into(), status, legs, total, positions, error }
    }

    /// What `SHOW JOBS` says of the fills.
    pub(in crate::frontend) async fn fill_jobs(&self, deadline: Deadline) -> Result<Vec<Job>> {
        let fills = self.fills(deadline).await?;
        let (stages, mut fills): (Vec<Fill>, Vec<Fill>) =
            fills.into_iter().partition(|fill| fill.status.view.is_hidden());
        for stage in stages {
            if let Some(fill) = fills.iter_mut().find(|fill| stage.status.view.is_stage_of(&fill.status.view)) {
                fill.regions.extend(stage.regions);
                fill.legs.extend(stage.legs);
                fill.positions.extend(stage.positions);
                fill.total += stage.total;
                fill.error = fill.error.take().or(stage.error);
            }
        }

        // The job of a successor ends with the switch.
        let successors = successors(fills.iter().map(|fill| &fill.status.view));
        for Fill { status, .. } in &mut fills {
            if successors.contains(&status.view.id) && status.state == ViewPhase::Ready {
                status.state = ViewPhase::Filling;
                status.step = Some("replacing".to_string());
            }
        }
        Ok(fills.iter().map(Fill::job).collect())
    }

    /// One row for each view: what it is.
    pub(in crate::frontend) async fn views(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let mut views = self.routes().serving_views(deadline).await?;
        views.retain(|status| !status.view.is_hidden() && status.view.schema.sink().is_none());
        let tables = self.routes().tables(deadline).await?;
        for status in &mut views {
            status.view = restated(&status.view, &tables)?;
        }
        let reads = |status: &ViewStatus| {
            let legs = status.view.view.iter().flat_map(|view| view.scans());
            legs.map(|leg| leg.name).collect::<Vec<_>>().join(", ")
        };
        let query = |status: &ViewStatus| status.view.view.as_ref().map(|view| view.sql.clone());
        let version = |status: &ViewStatus| status.view.view.as_ref().map_or(0, |view| view.version.0);
        batch(vec![
            ("view_id", false, Arc::new(UInt32Array::from_iter_values(views.iter().map(|status| status.view.id.0)))),
            ("view_name", false, texts(views.iter().map(|status| Some(status.view.name.clone())))),
            ("state", false, texts(views.iter().map(|status| Some(status.state.name().to_string())))),
            ("job_id", false, Arc::new(UInt64Array::from_iter_values(views.iter().map(|status| status.job.0)))),
            ("reads", false, texts(views.iter().map(|status| Some(reads(status))))),
            ("query", false, texts(views.iter().map(query))),
            ("failed", true, texts(views.iter().map(|status| status.failed.clone()))),
            ("plan_version", false, Arc::new(UInt32Array::from_iter_values(views.iter().map(version)))),
        ])
    }

    /// One row for each leg at each region of its feeder.
    pub(in crate::frontend) async fn fill_regions(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let fills = self.fills(deadline).await?;
        let legs: Vec<(&String, &LegStatus)> =
            fills.iter().flat_map(|fill| fill.legs.iter().map(|leg| (&fill.status.view.name, leg))).collect();
        let number = |value: fn(&LegStatus) -> u64| -> ArrayRef {
            Arc::new(UInt64Array::from_iter_values(legs.iter().map(|(_, leg)| value(leg))))
        };
        let known = |value: fn(&LegStatus) -> Option<u64>| -> ArrayRef {
            Arc::new(legs.iter().map(|(_, leg)| value(leg)).collect::<UInt64Array>())
        };
        let phase = |leg: &LegStatus| match leg {
            LegStatus { failed: Some(_), .. } => "failed",
            LegStatus { is_paused: true, .. } => "paused",
            LegStatus { is_level: true, .. } => "level",
            LegStatus { is_live: true, .. } => "live",
            LegStatus { round: 0, .. } => "attached",
            _ => "filling",
        };
        let paused = BooleanArray::from(legs.iter().map(|(_, leg)| leg.is_paused).collect::<Vec<_>>());
        let at = TimestampMillisecondArray::from_iter_values(legs.iter().map(|(_, leg)| leg.at.0));
        batch(vec![
            ("view_name", false, texts(legs.iter().map(|(view, _)| Some((*view).clone())))),
            ("leg", false, number(|leg| u64::from(leg.leg.leg))),
            ("region", false, texts(legs.iter().map(|(_, leg)| Some(leg.feeder.to_string())))),
            ("phase", false, texts(legs.iter().map(|(_, leg)| Some(phase(leg).to_string())))),
            ("round", false, number(|leg| leg.round)),
            ("v_from", true, known(|leg| leg.done.map(|done| done.0))),
            ("v_to", true, known(|leg| leg.upto.map(|upto| upto.0))),
            ("pin", true, known(|leg| leg.done.or(leg.upto).map(|pin| pin.0))),
            ("sequence", false, number(|leg| leg.sequence.0)),
            ("epoch", false, number(|leg| leg.epoch)),
            ("takeovers", false, number(|leg| leg.takeovers)),
            ("retries", false, number(|leg| leg.retries)),
            ("rows_read", false, number(|leg| leg.read)),
            ("is_paused", false, Arc::new(paused)),
            ("since", false, Arc::new(at)),
        ])
    }

    /// One row for each source of each region of each view.
    pub(in crate::frontend) async fn fill_positions(&self, deadline: Deadline) -> Result<(SchemaRef, RecordBatch)> {
        let fills = self.fills(deadline).await?;
        let all: Vec<(&String, &PositionStatus)> =
            fills.iter().flat_map(|fill| fill.positions.iter().map(|one| (&fill.status.view.name, one))).collect();
        let number = |value: fn(&PositionStatus) -> u64| -> ArrayRef {
            Arc::new(UInt64Array::from_iter_values(all.iter().map(|(_, one)| value(one))))
        };
        batch(vec![
            ("view_name", false, texts(all.iter().map(|(view, _)| Some((*view).clone())))),
            ("region", false, texts(all.iter().map(|(_, one)| Some(one.region.to_string())))),
            ("leg", false, number(|one| u64::from(one.source.leg))),
            ("feeder", false, texts(all.iter().map(|(_, one)| Some(one.source.feeder.to_string())))),
            ("position", false, texts(all.iter().map(|(_, one)| Some(one.position.to_string())))),
            ("read", false, number(|one| one.read)),
            ("settled", false, number(|one| one.settled)),
            ("epoch", false, number(|one| one.epoch)),
        ])
    }
}

/// The rows that the leg has read before it was live and that all its `targets` have, and about how many there are to read.
pub(super) fn rows_of_leg(leg: &LegStatus, positions: &[PositionStatus], targets: usize) -> (u64, u64) {
    let is_source = |one: &&PositionStatus| {
        one.region.table() == leg.leg.view && one.source.leg == leg.leg.leg && one.source.feeder == leg.feeder
    };
    let is_in_window = |one: &&PositionStatus| leg.upto.is_some() && one.position.upto() == leg.upto;
    let window = Vec::from_iter(positions.iter().filter(is_source).filter(is_in_window));
    // A batch reports only what was acknowledged before it was sent.
    let acknowledged = window.iter().map(|one| one.settled).max();
    let has_all = window.len() == targets;
    let stored = window.iter().map(|one| one.read).min().filter(|_| has_all);
    let settled = acknowledged.max(stored).unwrap_or_default();
    let done = leg.read + settled;
    let left = match (leg.is_live, leg.done) {
        (true, _) => 0,
        // Each row has one version at least.
        (false, None) => leg.rows.saturating_sub(settled),
        (false, Some(through)) => (leg.sequence.0 - through.0).saturating_sub(settled),
    };
    (done, done + left)
}

/// The view that serves `name`, if it is ready. An error if it never will be.
fn ready_view<'a>(views: &'a [ViewStatus], name: &str) -> Result<Option<&'a ViewStatus>> {
    let unknown = || Error::invalid(Invalid::UnknownTable, format!("there is no materialized view {name:?}"));
    let view = views.iter().find(|status| status.view.name == name).ok_or_else(unknown)?;
    match require_ready(view) {
        Err(Error::Invalid { code: Invalid::ViewNotReady, .. }) => Ok(None),
        ready => ready.map(|()| Some(view)),
    }
}

/// Fails if the view is being filled, or has failed.
pub(in crate::frontend) fn require_ready(status: &ViewStatus) -> Result<()> {
    let name = &status.view.name;
    let (code, what) = match &status.failed {
        _ if status.state == ViewPhase::Ready => return Ok(()),
        Some(reason) => (Invalid::ViewFailed, format!("has failed: {reason}; REFILL or DROP it")),
        None => (
            Invalid::ViewNotReady,
            format!("is still being filled; WAIT FOR MATERIALIZED VIEW {name}, or see SHOW JOBS"),
        ),
    };
    Err(Error::invalid(code, format!("materialized view {name} {what}")))
}

/// A view has only the rows that its query gives, and a source only those of its topic.
pub(in crate::frontend) fn refuse_view(table: &TableDef, verb: &str) -> Result<()> {
    if table.view.is_none() {
        return table.check_not_source();
    }
    table.check_not_sink()?;
    let message = format!("{verb} {}, which is a materialized view: write to the tables that it reads", table.name);
    Err(Error::invalid(Invalid::Unsupported, message))
}
