//! Dispatches each [`RegionRequest`] to its handler.
//!
//! Not here: the user's role and the room on the disk, which `node::requests` has checked.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};

use super::{RegionServer, State};
use crate::error::Result;
use crate::fill;
use crate::frontend::Frontend;
use crate::meta::Step;
use crate::protocol::region::LegStatus;
use crate::protocol::sink::{SinkControl, SinkStatus};
use crate::protocol::source::Ends;
use crate::protocol::{ProcedureRef, RegionRequest, Replacement, Response, intake};
use crate::region::command::Command;
use crate::server::membership::check_step;
use crate::sink::Sinks;
use crate::source::Sources;
use crate::types::{LogId, NodeId, RegionId, ReplicaId, Sequence, TableId};

/// The node's other roles, which some requests need.
#[derive(Clone, Copy)]
pub(in crate::server) struct Roles<'a> {
    pub frontend: &'a Frontend,
    pub sources: &'a Sources,
    pub sinks: &'a Sinks,
}

type Answer<'a> = BoxFuture<'a, Result<Response>>;

impl RegionServer {
    /// Answers a request to the region `id`, whose sender waits for `within`.
    pub(in crate::server) fn handle<'a>(
        self: &'a Arc<Self>,
        id: RegionId,
        request: RegionRequest,
        roles: Roles<'a>,
        within: Duration,
    ) -> Answer<'a> {
        use RegionRequest::*;
        match request {
            // Rows.
            Write { write, lock } => answer(self.write(id, write, lock, within), Response::Write),
            Lock { lock } => done(self.lock_rows(id, lock, within)),
            Unlock { lock } => done(ready(self.unlock_rows(id, lock))),
            ConfirmFenced { write } => done(self.confirm_fenced(id, write)),
            Scan { scan } => answer(self.scan(id, scan, within), Response::Scan),
            ReadIndex => answer(self.read_index(id), Response::ReadIndex),
            Moment => answer(self.moment(id), Response::Moment),
            Probe(probe) => answer(self.probe(id, probe, within / 3), Response::Probed),
            Release { cut } => done(ready(self.release(id, cut))),
            Pin { .. } | Unpin { .. } => self.change_pins_now(id, request).boxed(),
            Pins => answer(self.pins(id), Response::Pins),
            Alter { by, schema } => done(self.change(id, Command::Alter { by: by.procedure, schema })),
            Truncate { by } => done(self.change(id, Command::Truncate { by: by.procedure })),

            // Fills of views and indexes.
            View { change, by } => done(self.change(id, change.by(by.procedure))),
            Fence { source, epoch } => answer(self.fence(id, source, epoch, within), Response::Taken),
            Absorb { batch } | Retract { batch } => answer(self.absorb(id, batch, within), Response::Taken),
            Legs { level: None } => answer(self.for_progress(id, within), |it| Response::Legs(it.leg_status())),
            Legs { level: Some(view) } => answer(self.legs_when_level(id, view, within / 2), Response::Legs),
            CatchUp { view, upto } => answer(self.legs_when_at(id, view, upto, within / 2), Response::Legs),
            Hold { view, lease_ms } => done(self.hold(id, view, Duration::from_millis(lease_ms.into()))),
            Positions => answer(self.for_progress(id, within), |it| Response::Positions(it.fill_status())),
            Health => done(async move { self.caught_up(id).await?.check_health(Sequence(u64::MAX)) }),
            Gate { gate } => done(self.gate(id, gate)),
            Indexes => answer(self.indexes(id), Response::Indexes),
            CheckIndex { index, here } => answer(self.check_index(id, index, here), Response::IndexChecked),

            // Splits.
            Split { change, by } => done(self.split(roles.frontend, id, (change, by), within)),
            RehearseSplit { by } => done(self.rehearse_split(id, by.procedure, within)),
            AwaitLeg { leg, sibling } => done(self.await_leg(id, leg, sibling, within / 2)),

            // Files, sources and sinks.
            Ingested { name, alias } => answer(self.ingested(id, name, alias), Response::Ingested),
            Intake { upto } => answer(self.intake(id, upto), Response::Intake),
            Feed { feed } => done(self.feed(id, feed, within)),
            Progress { ends } => self.source_progress(roles, id, ends, within / 2).boxed(),
            Sink { control } => answer(self.sink_status(roles, id, control, within), Response::Sink),
            ConfirmSink { age_ms_max } => answer(self.confirm_sink(roles, id, age_ms_max, within / 3), Response::Sink),
            SinkFitness { bytes } => done(self.sink_fitness(roles, id, bytes)),

            // The replica on this node.
            CreateReplica { replica, table, .. } => done(async move { self.create_replica(id, replica, &table).await }),
            DropReplica { replica, .. } => done(self.drop_replica(id, replica)),
            SetAside { replica, table, .. } => done(self.set_aside(id, replica, table)),
            Close { flush } => done(self.close_region(id, flush)),
            Flush => done(self.flush(id)),
            Compact { is_strict } => done(self.compact(id, is_strict)),
            Checksum { at } => answer(self.checksum(id, at), Response::Checksum),
            Lend { from } => answer(self.lease_snapshot(id, from), Response::Lend),
            LendTrash { bytes, checksum } => answer(self.lease_from_trash(id, bytes, checksum), Response::Lend),
            LogEntry { entry } => answer(self.log_entry(id, entry), Response::LogEntry),

            // The raft group.
            InitGroup { members } => done(self.init_group(id, members)),
            Transfer { to } => done(async move { self.of_region(id)?.group.transfer(to).await }),
            HandOver { to, applied } => done(self.hand_over(id, to, applied, within / 2)),
            AddLearner { change, by } => done(self.add_learner(roles, id, change, by, within)),
            ChangeMembers { change, by } => done(self.change_members(roles, id, change, by, within)),
            RemoveLearner { change, .. } => done(async move { self.remove_learner(id, &change, within).await }),
        }
    }

    /// A `Pin` or `Unpin` without a ticket takes its place when it arrives.
    async fn change_pins_now(self: &Arc<Self>, id: RegionId, request: RegionRequest) -> Result<Response> {
        self.in_order(self.ticket(Some(id))?, request.to(id)).await
    }

    /// The progress of a region's legs, once `view` has caught up or `within` has passed.
    async fn legs_when_level(&self, id: RegionId, view: TableId, within: Duration) -> Result<Vec<LegStatus>> {
        let replica = self.of_region(id)?;
        if let State::Region(region) = &replica.state {
            fill::until_level(&replica.group, region, view, within).await;
        }
        self.legs(id).await
    }

    /// The progress of a region's legs, once `view` has the changes up to `upto` or `within` has passed.
    async fn legs_when_at(
        &self,
        id: RegionId,
        view: TableId,
        upto: Sequence,
        within: Duration,
    ) -> Result<Vec<LegStatus>> {
        let replica = self.of_region(id)?;
        if let State::Region(region) = &replica.state {
            fill::until_caught_up(&replica.group, region, view, upto, within).await;
        }
        self.legs(id).await
    }

    async fn hold(&self, id: RegionId, view: TableId, lease: Duration) -> Result<()> {
        self.caught_up(id).await?.freeze_legs(view, lease);
        Ok(())
    }

    async fn intake(&self, id: RegionId, upto: Option<Sequence>) -> Result<Box<intake::Intake>> {
        self.caught_up(id).await?.intake(upto).map(Box::new)
    }

    async fn source_progress(&self, roles: Roles<'_>, id: RegionId, ends: Ends, within: Duration) -> Result<Response> {
        let region = self.caught_up(id).await?;
        let (status, tracks) = roles.sources.progress(&region, ends, within).await;
        Ok(Response::Progress(status, tracks))
    }

    async fn sink_status(
        &self,
        roles: Roles<'_>,
        id: RegionId,
        control: Option<SinkControl>,
        within: Duration,
    ) -> Result<SinkStatus> {
        let region = self.sink(id, control).await?;
        Ok(roles.sinks.status(&region, None, within).await)
    }

    async fn confirm_sink(
        &self,
        roles: Roles<'_>,
        id: RegionId,
        age_ms_max: u64,
        within: Duration,
    ) -> Result<SinkStatus> {
        let region = self.sink(id, None).await?;
        Ok(roles.sinks.status(&region, Some(Duration::from_millis(age_ms_max)), within).await)
    }

    async fn sink_fitness(&self, roles: Roles<'_>, id: RegionId, bytes: u64) -> Result<()> {
        let region = self.any_replica(id)?;
        roles.sinks.check_fitness(&region, bytes).await
    }

    async fn init_group(&self, id: RegionId, members: BTreeMap<ReplicaId, NodeId>) -> Result<()> {
        self.of_region(id)?.group.initialize(&members).await
    }

    /// Transfers the leadership if `to` catches up `within` this time, and within an election timeout.
    async fn hand_over(&self, id: RegionId, to: ReplicaId, applied: Option<LogId>, within: Duration) -> Result<()> {
        let within = Duration::from_millis(self.context.options.election_min_ms).min(within);
        self.of_region(id)?.group.transfer_if_caught_up(to, applied, within).await.map(drop)
    }

    /// If the learner replaces no replica, meta must confirm that its procedure still wants it.
    async fn add_learner(
        &self,
        roles: Roles<'_>,
        id: RegionId,
        change: Replacement,
        by: ProcedureRef,
        within: Duration,
    ) -> Result<()> {
        let replica = self.of_region(id)?;
        if change.leaving().is_some() {
            return replica.group.add_learner(&change).await;
        }
        let is_current = Box::pin(check_step(roles.frontend, by, Step::Joining, within));
        replica.group.add_learner_if(&change, is_current).await
    }

    /// Removes, replaces or adds a voter. Meta must confirm that its procedure still wants a removal.
    async fn change_members(
        self: &Arc<Self>,
        roles: Roles<'_>,
        id: RegionId,
        change: Replacement,
        by: ProcedureRef,
        within: Duration,
    ) -> Result<()> {
        if change.joining().is_none() {
            let is_current = Box::pin(check_step(roles.frontend, by, Step::Switching, within));
            self.remove_voter(id, &change, by.procedure, is_current, within).await
        } else if change.leaving().is_some() {
            self.replace_voter(id, &change, within).await
        } else {
            self.of_region(id)?.group.change_members(&change).await
        }
    }
}

/// The answer that `response` makes from the result of `work`.
fn answer<'a, T>(
    work: impl Future<Output = Result<T>> + Send + 'a,
    response: impl FnOnce(T) -> Response + Send + 'a,
) -> Answer<'a> {
    work.map_ok(response).boxed()
}

fn done<'a>(work: impl Future<Output = Result<()>> + Send + 'a) -> Answer<'a> {
    answer(work, |()| Response::Done)
}
