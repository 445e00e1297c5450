//! Handles the requests to open replicas: writes, scans, batches of fills, and status.
//!
//! Not here: which request calls which method (`requests`), and the requests that change a replica's lifecycle.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use seedbed_io::runtime::{Instant, timeout};

use super::{RegionServer, Replica, State, to_its_end};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::meta::Service;
use crate::protocol::cut::{CutId, Probe, Probed};
use crate::protocol::load::FileProgress;
use crate::protocol::lock::LockRequest;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::readiness::Assignment;
use crate::protocol::region::{
    Checksum, IndexCheck, IndexStatus, LegStatus, Moment, PinStatus, ReplicaStatus, ScanAnswer, ScanRequest, SstStatus,
    Taken, ViewChange, WriteAnswer, WriteRequest,
};
use crate::protocol::roster::Roster;
use crate::protocol::sink::{Ship, SinkControl};
use crate::protocol::source::{Delivery, Feed};
use crate::raft::{Group, Surroundings};
use crate::region::Region;
use crate::region::command::{Command, decode_answer, decode_outcome};
use crate::region::expire::Expiry;
use crate::server::node::until_answered;
use crate::task::spawn;
use crate::types::{FeederLeg, IndexId, Lineage, LogId, NodeId, RegionId, RequestId, Sequence, TableId};

/// A region with a TTL.
pub(crate) struct Expiring {
    /// The region.
    pub id: RegionId,
    /// The state of its expiry.
    pub expiry: Expiry,
    /// The nodes of its voters.
    pub voters: BTreeSet<NodeId>,
}

impl RegionServer {
    pub(super) fn region(&self, id: RegionId) -> Result<(Arc<Group>, Arc<Region>)> {
        let replica = self.of_region(id)?;
        match &replica.state {
            State::Region(region) => Ok((replica.group.clone(), region.clone())),
            State::Meta(_) => Err(Error::RegionNotFound { region: id }),
        }
    }

    /// Writes rows to a region that is led here. Returns when they are durable on a quorum and applied. The write may
    /// wait for locks and memory for half of `within`. If the caller stops waiting, a proposed write continues, and its
    /// memory counts until its outcome is known.
    pub(crate) async fn write(
        &self,
        id: RegionId,
        write: WriteRequest,
        lock: Option<RequestId>,
        within: Duration,
    ) -> Result<WriteAnswer> {
        let until = Instant::now() + until_answered(within);
        let (group, region) = self.region(id)?;
        let raft = group.leadership();
        if !raft.is_leader {
            return Err(Error::NotLeader { region: id, hint: raft.leader });
        }
        self.lease.admit(&group, Duration::ZERO, within / 4).await?;
        region.until_split_ends(within / 4).await;
        // It may be a late copy of a write that a recovery has lost, and must not replace newer rows.
        if let Some(request) = write.request
            && self.lease.is_fenced(id, request.session)
        {
            group.read_index().await?;
            if region.is_new(request) {
                return Err(Error::SessionExpired { session: request.session });
            }
        }
        let deposed = || async {
            group.deposed().await;
            Error::NotLeader { region: id, hint: group.leadership().leader }
        };
        let waiting = Instant::now();
        let turn = tokio::select! {
            biased;
            turn = region.turn(&write, lock, within / 2) => turn?,
            err = deposed() => return Err(err),
        };
        // The rows take about as much memory in a memtable.
        let bytes = write.rows.len() + write.ops.len() + write.expected.len() * size_of::<Sequence>();
        let admitted = region.admit(bytes, (within / 2).saturating_sub(waiting.elapsed()), deposed()).await?;
        region.slow_down(within).await;
        rehearse(&region, &write, until).await?;
        let (command, rows) = region.validate(write)?;
        let (replica, events) = (group.replica(), self.context.events.clone());
        events.emit(|| Event::WriteProposed { region: id, replica, rows, bytes: bytes as u64 });
        let proposed = spawn(async move {
            let answer = group.propose(command).await;
            events.emit(|| Event::WriteAnswered { region: id, replica, rows });
            drop((admitted, turn));
            answer
        });
        let ended = |_| Err(Error::Unknown { message: format!("replica {replica} stopped") });
        decode_outcome(&proposed.await.unwrap_or_else(ended)?)
    }

    /// Takes or extends a lock in a region that is led here. It waits for half of `within`.
    pub(crate) async fn lock_rows(&self, id: RegionId, lock: LockRequest, within: Duration) -> Result<()> {
        let (group, region) = self.region(id)?;
        self.led(id)?;
        tokio::select! {
            biased;
            locked = region.lock(lock, within / 2) => locked,
            () = group.deposed() => Err(Error::NotLeader { region: id, hint: group.leadership().leader }),
        }
    }

    /// Ends a lock in a region that is led here. A former leader ends its own too.
    pub(crate) fn unlock_rows(&self, id: RegionId, lock: RequestId) -> Result<()> {
        self.region(id)?.1.unlock(lock);
        self.led(id).map(drop)
    }

    /// Succeeds if a region that is led here has not applied `write`, and never will.
    pub(in crate::server) async fn confirm_fenced(&self, id: RegionId, write: RequestId) -> Result<()> {
        let is_fenced = self.caught_up(id).await?.is_new(write) && self.lease.is_fenced(id, write.session);
        if is_fenced { Ok(()) } else { Err(Error::SessionExpired { session: write.session }) }
    }

    /// Proposes a command that changes a whole region that is led here. Returns when it is durable on a quorum and
    /// applied.
    pub(crate) async fn change(&self, id: RegionId, command: Command) -> Result<()> {
        let (group, region) = self.region(id)?;
        // Meta repeats this request while a feeder of the view is down.
        if matches!(command, Command::View { change: ViewChange::Fail { .. }, .. }) && region.failure().is_some() {
            return Ok(());
        }
        let raft = group.leadership();
        if !raft.is_leader {
            return Err(Error::NotLeader { region: id, hint: raft.leader });
        }
        let outcome = group.propose(command.encode()).await?;
        decode_outcome(&outcome).map(drop)
    }

    /// Proposes a fence or a batch in a region of a view, and returns the region's answer.
    pub(crate) async fn take(&self, id: RegionId, command: Command) -> Result<Taken> {
        let group = self.led(id)?.group.clone();
        decode_answer(&group.propose(command.encode()).await?)
    }

    /// Fences the earlier attempts of a source in a region of a view, and returns its position.
    pub(crate) async fn fence(&self, id: RegionId, source: FeederLeg, epoch: u64, within: Duration) -> Result<Taken> {
        let (_, region) = self.region(id)?;
        RegionServer::once_settled(&region, self.take(id, Command::Fence { source, epoch }).await?, within).await
    }

    /// Holds a join's answer to a fence or a batch back until the earlier pairs are written. The sender logs the
    /// position as its progress, and FLUSH relies on that.
    pub(super) async fn once_settled(region: &Region, taken: Taken, within: Duration) -> Result<Taken> {
        if !region.is_join() {
            return Ok(taken);
        }
        until_settled(region, within / 2).await?;
        Ok(region.failure().map_or(taken, |message| Taken::Failed { message }))
    }

    /// Proposes a change in a region of a source that is led here. Rows wait for memory, and for slow fills, as a write
    /// does.
    pub(crate) async fn feed(&self, id: RegionId, feed: Feed, within: Duration) -> Result<()> {
        let until = Instant::now() + until_answered(within);
        let (group, region) = self.region(id)?;
        self.led(id)?;
        let mut admitted = None;
        if let Some(Delivery { write, .. }) = feed.delivery()
            && !write.rows.is_empty()
        {
            let deposed = async {
                group.deposed().await;
                Error::NotLeader { region: id, hint: group.leadership().leader }
            };
            admitted = Some(region.admit(write.rows.len() + write.ops.len(), within / 2, deposed).await?);
            region.slow_down(within).await;
            rehearse(&region, write, until).await?;
        }
        let command = region.validate_feed(feed)?;
        let proposed = to_its_end(async move {
            let outcome = group.propose(command).await;
            drop(admitted);
            outcome
        });
        decode_outcome(&proposed.await?).map(drop)
    }

    /// A region that is led here, once it has applied every acknowledged entry.
    pub(crate) async fn caught_up(&self, id: RegionId) -> Result<Arc<Region>> {
        let (group, region) = self.region(id)?;
        group.read_index().await?;
        Ok(region)
    }

    /// The regions of all open replicas but meta's.
    pub(crate) fn table_regions(&self) -> Vec<Arc<Region>> {
        let region = |replica: Arc<Replica>| match &replica.state {
            State::Region(region) => Some(region.clone()),
            State::Meta(_) => None,
        };
        self.all().into_iter().filter_map(region).collect()
    }

    /// The replicas that read a topic while they lead.
    pub(crate) fn reading(&self) -> Vec<Arc<Replica>> {
        let reads =
            |replica: &Arc<Replica>| matches!(&replica.state, State::Region(region) if region.source_table().is_some());
        self.all().into_iter().filter(reads).collect()
    }

    /// The replicas that write to a topic while they lead.
    pub(crate) fn shipping(&self) -> Vec<Arc<Replica>> {
        let ships = |replica: &Arc<Replica>| match &replica.state {
            State::Region(region) => region.applied_table().schema.sink().is_some(),
            State::Meta(_) => false,
        };
        self.all().into_iter().filter(ships).collect()
    }

    /// The region of a sink that is led here, once it has applied `control` and every acknowledged entry.
    pub(crate) async fn sink(&self, id: RegionId, control: Option<SinkControl>) -> Result<Arc<Region>> {
        let Some(control) = control else { return self.caught_up(id).await };
        self.led(id)?.group.propose(Command::from(Ship::Control(control)).encode()).await?;
        Ok(self.region(id)?.1)
    }

    /// The state of a region's replica here, whether it leads or not.
    pub(in crate::server) fn any_replica(&self, id: RegionId) -> Result<Arc<Region>> {
        Ok(self.region(id)?.1)
    }

    /// The progress of the legs that read a region that is led here.
    pub(crate) async fn legs(&self, id: RegionId) -> Result<Vec<LegStatus>> {
        let (group, region) = self.region(id)?;
        group.read_index().await?;
        Ok(region.leg_status())
    }

    /// The part of a cut of a region that is led here. It waits for the legs for at most `within`.
    pub(crate) async fn probe(&self, id: RegionId, probe: Probe, within: Duration) -> Result<Probed> {
        self.led(id)?;
        let (group, region) = self.region(id)?;
        self.admit(&group).await?;
        region.until_split_ends(within).await;
        // A majority confirms the leader while the legs drain.
        let confirmation = group.begin_read().await?;
        let confirmed = async { if probe.goal.is_confirmed() { confirmation.await } else { Ok(()) } };
        let (probed, confirmed) = tokio::select! {
            biased;
            both = futures::future::join(region.probe(&probe, within), confirmed) => both,
            () = group.deposed() => return Err(Error::NotLeader { region: id, hint: group.leadership().leader }),
        };
        confirmed.and(probed)
    }

    /// Ends the holds of a cut in a region that is led here.
    pub(crate) fn release(&self, id: RegionId, cut: CutId) -> Result<()> {
        self.region(id)?.1.release(cut);
        self.led(id).map(drop)
    }

    /// How much of a file a region that is led here has.
    pub(crate) async fn ingested(&self, id: RegionId, name: String, alias: String) -> Result<Option<FileProgress>> {
        let (group, region) = self.region(id)?;
        group.read_index().await?;
        self.admit(&group).await?;
        Ok(region.ingested(&name, &alias))
    }

    /// A region that is led here, for a report of its progress. It waits for a busy region only for a part of `within`.
    pub(crate) async fn for_progress(&self, id: RegionId, within: Duration) -> Result<Arc<Region>> {
        let (group, region) = self.region(id)?;
        group.read_acknowledged(within / 8).await?;
        Ok(region)
    }

    /// The progress of the indexes of a region that is led here.
    pub(crate) async fn indexes(&self, id: RegionId) -> Result<Vec<IndexStatus>> {
        let (group, region) = self.region(id)?;
        group.read_index().await?;
        Ok(region.index_status())
    }

    /// Compares an index with its rows. With `here`, it checks this replica's own state. Otherwise the region must be
    /// led here, and the check is linearizable.
    pub(crate) async fn check_index(&self, id: RegionId, index: IndexId, here: bool) -> Result<IndexCheck> {
        let (group, region) = self.region(id)?;
        if !here {
            group.read_index().await?;
        }
        region.check_index(index).await.map_err(|err| region.noticed(err))
    }

    /// The applied state of a region that is led here. It includes every acknowledged write.
    pub(crate) async fn moment(&self, id: RegionId) -> Result<Moment> {
        self.led(id)?;
        let (group, region) = self.region(id)?;
        group.read_acknowledged(Duration::ZERO).await?;
        self.admit(&group).await?;
        region.check_not_splitting()?;
        let moment = region.moment();
        region.check_open().map(|()| moment)
    }

    /// The checksum of the local replica, leader or not, once it has reached `at`.
    pub(crate) async fn checksum(self: &Arc<Self>, id: RegionId, at: Moment) -> Result<Checksum> {
        let (group, region) = self.region(id)?;
        if let Some(applied) = at.applied {
            group.applied(applied).await?;
        }
        // Return the damage itself, and not the retryable error that a reader gets.
        let checksum = region.checksum(at).await.inspect_err(|err| drop(region.noticed(err.clone())))?;
        // The scan may have read only the cache.
        to_its_end(self.clone().check_replica(self.replica(group.replica())?)).await?;
        Ok(checksum)
    }

    /// The replicas that a view or an index backfill reads, and those of views with work of their own, whether they
    /// lead or not.
    pub(crate) fn feeding(&self) -> Vec<Arc<Replica>> {
        let feeds = |replica: &Arc<Replica>| match &replica.state {
            State::Region(region) => {
                region.has_legs() || region.has_open_indexes() || region.must_settle() || region.doubt().is_some()
            }
            State::Meta(_) => false,
        };
        self.all().into_iter().filter(feeds).collect()
    }

    /// Resolves when the result of [`RegionServer::feeding`] may have changed.
    pub(crate) async fn feeding_changed(&self) {
        self.engine.fills.notified().await;
    }

    /// The replica of a region. Fails unless it leads.
    pub(in crate::server) fn led(&self, id: RegionId) -> Result<Arc<Replica>> {
        let replica = self.of_region(id)?;
        let raft = replica.group.leadership();
        match raft.is_leader {
            true => Ok(replica),
            false => Err(Error::NotLeader { region: id, hint: raft.leader }),
        }
    }

    /// The commit index of a region that is led here, as of the call or later.
    pub(crate) async fn read_index(&self, id: RegionId) -> Result<LogId> {
        self.of_region(id)?.group.committed().await
    }

    /// Reads rows of a region that is led here. A follower serves the scan if it allows stale data.
    pub(crate) async fn scan(&self, id: RegionId, mut scan: ScanRequest, within: Duration) -> Result<ScanAnswer> {
        let (group, region) = self.region(id)?;
        if scan.upto == Some(ScanRequest::APPLIED) {
            scan.upto = Some(region.visible());
        }
        if scan.upto.is_none() {
            self.lease.admit(&group, Duration::from_millis(scan.stale_ms.unwrap_or(0)), within / 4).await?;
            region.until_split_ends(within / 4).await;
        }
        if let (Some(bound), None, false) = (scan.stale_ms, scan.upto, group.leadership().is_leader) {
            let Surroundings { router, events, .. } = &self.context;
            let (bound, follower) = (Duration::from_millis(bound), &self.of_region(id)?.follower);
            follower.catch_up(&group, router, self.clock.as_ref(), events, bound, within).await?;
            let asked = scan.schema_version;
            return match region.scan(scan).await {
                // The table was altered, and this replica has not applied that yet.
                Err(Error::SchemaChanged { version, .. }) if version < asked => {
                    let what =
                        format!("replica {} of region {id} is still at schema version {version}", group.replica());
                    Err(Error::Busy { what })
                }
                answer => answer,
            };
        }
        // A later page is read at the sequence of the first. Every replica that has reached that sequence has the same
        // rows.
        if scan.upto.is_none_or(|upto| region.visible() < upto) && !group.is_alone_and_current() {
            // Another statement's cut may have paused the entries that are not acknowledged yet.
            group.read_acknowledged(Duration::ZERO).await?;
        }
        region.scan(scan).await
    }

    /// Writes the memtables of a region's replica to files.
    pub(crate) async fn flush(&self, region: RegionId) -> Result<()> {
        self.of_region(region)?.flush().await
    }

    /// Compacts a region's replica. Meta has only one file.
    pub(crate) async fn compact(&self, region: RegionId, is_strict: bool) -> Result<()> {
        match &self.of_region(region)?.state {
            State::Region(region) => region.compact(is_strict).await,
            State::Meta(_) => Ok(()),
        }
    }

    /// The regions with a TTL that are led here.
    pub(crate) fn expiring(&self) -> Vec<Expiring> {
        let one = |replica: Arc<Replica>| {
            let State::Region(region) = &replica.state else { return None };
            let expiry = region.expiry().filter(|_| replica.group.leadership().is_leader)?;
            Some(Expiring { id: region.region(), expiry, voters: region.voters() })
        };
        self.all().into_iter().filter_map(one).collect()
    }

    /// See [`Region::next_time`].
    pub(crate) async fn next_time(&self, id: RegionId, from: i64, enough: i64) -> Result<Option<i64>> {
        self.region(id)?.1.next_time(from, enough).await
    }

    /// The pins of a region that is led here.
    pub(crate) async fn pins(&self, id: RegionId) -> Result<Vec<PinStatus>> {
        let (group, region) = self.region(id)?;
        group.read_index().await?;
        Ok(region.pins())
    }

    /// The state of each replica, or of that of `region`.
    pub(crate) fn status(&self, region: Option<RegionId>) -> Result<Vec<ReplicaStatus>> {
        if let Some(region) = region {
            let replica = self.of_region(region)?;
            let mut status = self.status_of(&replica);
            if let State::Region(region) = &replica.state {
                (status.applied, status.side) = region.side_checksum();
            }
            return Ok(vec![status]);
        }
        Ok(self.all().iter().map(|replica| self.status_of(replica)).collect())
    }

    /// The files of all replicas.
    pub(crate) fn files(&self) -> Vec<SstStatus> {
        let of = |replica: &Arc<Replica>| match &replica.state {
            State::Meta(_) => Vec::new(),
            State::Region(region) => {
                let files = region.ssts().into_iter();
                files.map(|file| SstStatus { node: self.identity.node, ..file }).collect()
            }
        };
        self.all().iter().flat_map(of).collect()
    }

    pub(super) fn status_of(&self, replica: &Replica) -> ReplicaStatus {
        let raft = replica.group.standing();
        let mut status = match &replica.state {
            State::Region(region) => region.status(),
            State::Meta(meta) => meta.status(),
        };
        status.node = self.identity.node;
        status.is_leader = raft.is_leader;
        status.leader = raft.leader;
        status.term = raft.term;
        status.members = raft.membership.replicas;
        status.voters = raft.membership.voters;
        status
    }

    /// Answers a request to meta, if it is led here.
    pub(crate) async fn meta(&self, request: MetaRequest, within: Duration) -> Result<MetaAnswer> {
        self.meta_service()?.handle(request, within).await
    }

    pub(in crate::server) async fn cluster_health(&self, within: Duration) -> Result<MetaAnswer> {
        self.meta_service()?.cluster_health(within).await
    }

    /// See [`Service::assignment`].
    pub(in crate::server) async fn assignment(&self, node: NodeId, within: Duration) -> Result<Assignment> {
        self.meta_service()?.assignment(node, within).await
    }

    /// See [`Service::lineage`].
    pub(in crate::server) async fn lineage(
        &self,
        sink: TableId,
        change: Option<[Lineage; 2]>,
        within: Duration,
    ) -> Result<Lineage> {
        self.meta_service()?.lineage(sink, change, within).await
    }

    /// The current roster, if meta is led here.
    pub(in crate::server) async fn roster(&self, within: Duration) -> Result<Roster> {
        self.led(RegionId::META)?;
        self.meta_service()?.roster(within).await
    }

    /// See [`Service::record_departure`].
    pub(in crate::server) async fn record_departure(&self, node: NodeId) -> Result<()> {
        self.meta_service()?.record_departure(node).await
    }

    /// Fails unless the replica may tell a client its current state.
    async fn admit(&self, group: &Group) -> Result<()> {
        self.lease.admit(group, Duration::ZERO, Duration::from_millis(self.context.options.rpc_timeout_ms) / 4).await
    }

    fn meta_service(&self) -> Result<Arc<Service>> {
        match &self.of_region(RegionId::META)?.state {
            State::Meta(meta) => meta.service(),
            State::Region(_) => Err(Error::RegionNotFound { region: RegionId::META }),
        }
    }
}

/// Rehearses a write, or refuses it at `until`. The sender then still hears that its timeout was too short, and allows
/// more time.
async fn rehearse(region: &Region, write: &WriteRequest, until: Instant) -> Result<()> {
    let late = |_| Err(Error::Deadline { waiting_for: "the rows that a write replaces".into() });
    timeout(until.saturating_duration_since(Instant::now()), region.rehearse(write)).await.unwrap_or_else(late)
}

pub(super) async fn until_settled(region: &Region, within: Duration) -> Result<()> {
    let busy = |_| Error::Busy { what: format!("region {} is writing the pairs of a join", region.region()) };
    timeout(within, region.until_settled()).await.map_err(busy)
}
