//! Answers a node's requests: checks the user's role, admits the request, and dispatches it to its handler.
//!
//! A client's SQL runs here, in a session that the node keeps by number. Not here: the handlers
//! (`server::region_server`), and the connections (`rpc`).

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamReader;
use arrow::ipc::writer::StreamWriter;
use arrow::util::pretty::pretty_format_batches_with_schema;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use seedbed_io::runtime::Instant;

use super::Shared;
use crate::access::Role;
use crate::error::{Error, Invalid, IoKind, Result};
use crate::fill;
use crate::frontend::{Output, Session};
use crate::meta::Step;
use crate::protocol::{Kind as RequestKind, Request, Response, SqlAnswer};
use crate::region::command::Command;
use crate::rpc::Handler;
use crate::server::membership::check_step;
use crate::server::region_server::State;
use crate::types::{Incarnation, NodeId, Sequence};

// Without `#[async_trait]`: under its lifetime bounds the compiler caches no proof of `Send`, and takes 20 s for each
// of these futures.
impl Handler for Shared {
    fn handle<'s: 'f, 'u: 'f, 'f>(
        &'s self,
        from: NodeId,
        user: Option<&'u str>,
        request: Request,
        within: Duration,
    ) -> BoxFuture<'f, Result<Response>> {
        self.lease.record_request(from);
        if matches!(request, Request::Ping)
            && let Err(err) = self.refuse_removed(from)
        {
            return Box::pin(std::future::ready(Err(err)));
        }
        self.answer_within(user, request, within)
    }

    /// A drain waits for the answers to clients. A peer repeats its request elsewhere.
    fn track(&self, kind: RequestKind) -> Option<Box<dyn Send>> {
        match kind {
            RequestKind::Sql | RequestKind::Ingest => Some(Box::new(self.admission().hold())),
            _ => None,
        }
    }
}

impl Shared {
    fn answer_within<'a>(
        &'a self,
        user: Option<&'a str>,
        request: Request,
        within: Duration,
    ) -> BoxFuture<'a, Result<Response>> {
        Box::pin(async move {
            if let Some((user, (role, action))) = user.zip(needed_role(&request)) {
                self.frontend.session_as(user).check_role(role, action, until_answered(within)).boxed().await?;
            }
            let name = request.name();
            // Nobody waits for the answer after that; what was proposed may still be applied.
            match seedbed_io::runtime::timeout(within, self.answer(user, request, within)).await {
                Ok(answer) => answer,
                Err(_) => Err(Error::Unknown { message: format!("{name} did not finish within {within:?}") }),
            }
        })
    }

    /// Each request allocates and moves this future, and most are beats or raft's. So the work of all others is boxed.
    async fn answer(&self, user: Option<&str>, request: Request, within: Duration) -> Result<Response> {
        let largest_pinned = || self.store().map_or(0, |store| store.largest_pinned_file());
        let in_trash = || self.store().map_or(0, |store| store.trash.bytes());
        let admitted = self.space.admit(&request, self.seams.disk.as_ref(), self.config.node, in_trash, largest_pinned);
        let _admitted = admitted.inspect_err(|_| self.router.vitals().record_refusal(Instant::now()))?;
        if let Some(procedure) = request.procedure() {
            self.lease.admit_procedure(procedure)?;
        }
        match request {
            Request::Raft { to, verb, message } => {
                Ok(Response::Raft(self.store()?.addressee(to)?.group.answer(verb, &message).await?))
            }
            Request::Beat { message } => self.store()?.answer_beat(&message).map(Response::Raft),
            Request::Write { region, write, lock } => {
                self.store()?.write(region, write, lock, within).boxed().await.map(Response::Write)
            }
            Request::Lock { region, lock } => {
                self.store()?.lock_rows(region, lock, within).boxed().await.map(|()| Response::Done)
            }
            Request::Unlock { region, lock } => self.store()?.unlock_rows(region, lock).map(|()| Response::Done),
            Request::ReadIndex { region } => self.store()?.read_index(region).boxed().await.map(Response::ReadIndex),
            Request::Scan { region, scan } => {
                self.store()?.scan(region, scan, self.seams.clock.as_ref(), within).boxed().await.map(Response::Scan)
            }
            Request::CreateReplica { region, replica, table, .. } => {
                self.store()?.create_replica(region, replica, &table).boxed().await.map(|()| Response::Done)
            }
            Request::InitGroup { region, members, .. } => {
                self.store()?.of_region(region)?.group.initialize(&members).boxed().await.map(|()| Response::Done)
            }
            Request::DropReplica { region, replica, .. } => {
                self.store()?.drop_replica(region, replica).boxed().await.map(|()| Response::Done)
            }
            Request::Close { region, flush } => {
                self.store()?.close_region(region, flush).boxed().await.map(|()| Response::Done)
            }
            Request::Open { regions } => self.store()?.open_regions(regions).boxed().await.map(Response::Opened),
            Request::Flush { region } => self.store()?.flush(region).boxed().await.map(|()| Response::Done),
            Request::Truncate { region, by } => {
                let command = Command::Truncate { by: by.procedure };
                self.store()?.change(region, command).boxed().await.map(|()| Response::Done)
            }
            Request::Alter { region, by, schema } => {
                let command = Command::Alter { by: by.procedure, schema };
                self.store()?.change(region, command).boxed().await.map(|()| Response::Done)
            }
            Request::Compact { region, is_strict } => {
                self.store()?.compact(region, is_strict).boxed().await.map(|()| Response::Done)
            }
            Request::Pin { region, .. } | Request::Unpin { region, .. } => {
                let store = self.store()?;
                store.in_order(store.ticket(Some(region))?, request).boxed().await
            }
            Request::Ticket { leader_of } => self.store()?.ticket(leader_of).map(Response::Ticket),
            Request::Ticketed { ticket, request } => self.store()?.in_order(ticket, *request).boxed().await,
            Request::Pins { region } => self.store()?.pins(region).boxed().await.map(Response::Pins),
            Request::Transfer { region, to } => {
                self.store()?.of_region(region)?.group.transfer(to).boxed().await.map(|()| Response::Done)
            }
            Request::AddLearner { region, change, by } if change.leaving().is_none() => {
                let is_current = Box::pin(check_step(&self.frontend, by, Step::Joining, within));
                self.store()?
                    .of_region(region)?
                    .group
                    .add_learner_if(&change, is_current)
                    .boxed()
                    .await
                    .map(|()| Response::Done)
            }
            Request::AddLearner { region, change, .. } => {
                self.store()?.of_region(region)?.group.add_learner(&change).boxed().await.map(|()| Response::Done)
            }
            Request::ChangeMembers { region, change, by } if change.joining().is_none() => {
                let is_current = Box::pin(check_step(&self.frontend, by, Step::Switching, within));
                self.store()?
                    .remove_voter(region, &change, by.procedure, is_current, within)
                    .boxed()
                    .await
                    .map(|()| Response::Done)
            }
            Request::ChangeMembers { region, change, .. } if change.leaving().is_some() => {
                self.store()?.replace_voter(region, &change, within).boxed().await.map(|()| Response::Done)
            }
            Request::ChangeMembers { region, change, .. } => {
                self.store()?.of_region(region)?.group.change_members(&change).boxed().await.map(|()| Response::Done)
            }
            Request::RemoveLearner { region, change, .. } => {
                self.store()?.remove_learner(region, &change, within).boxed().await.map(|()| Response::Done)
            }
            Request::Ping => self.pong(),
            Request::View { region, change, by } => {
                self.store()?.change(region, change.by(by.procedure)).boxed().await.map(|()| Response::Done)
            }
            Request::Fence { region, source, epoch } => {
                self.store()?.fence(region, source, epoch, within).boxed().await.map(Response::Taken)
            }
            Request::Absorb { region, batch } => {
                self.store()?.absorb(region, batch, within).boxed().await.map(Response::Taken)
            }
            Request::Legs { region, level: None } => {
                Ok(Response::Legs(self.store()?.for_progress(region, within).boxed().await?.leg_status()))
            }
            Request::Legs { region, level: Some(view) } => {
                let store = self.store()?;
                let replica = store.of_region(region)?;
                if let State::Region(region) = &replica.state {
                    fill::until_level(&replica.group, region, view, within / 2).boxed().await;
                }
                store.legs(region).boxed().await.map(Response::Legs)
            }
            Request::CatchUp { region, view, upto } => {
                let store = self.store()?;
                let replica = store.of_region(region)?;
                if let State::Region(region) = &replica.state {
                    fill::until_caught_up(&replica.group, region, view, upto, within / 2).boxed().await;
                }
                store.legs(region).boxed().await.map(Response::Legs)
            }
            Request::Hold { region, view, lease_ms } => {
                self.store()?
                    .caught_up(region)
                    .boxed()
                    .await?
                    .freeze_legs(view, Duration::from_millis(lease_ms.into()));
                Ok(Response::Done)
            }
            Request::Load(request) => {
                let loading = self.loads.load(request, until_answered(within)).boxed();
                self.admission().run(loading, || true).boxed().await.map(Response::Load)
            }
            Request::Ingested { region, name, alias } => {
                self.store()?.ingested(region, &name, &alias).boxed().await.map(Response::Ingested)
            }
            Request::Intake { region, upto } => {
                Ok(Response::Intake(Box::new(self.store()?.caught_up(region).boxed().await?.intake(upto)?)))
            }
            Request::Feed { region, feed } => {
                self.store()?.feed(region, feed, within).boxed().await.map(|()| Response::Done)
            }
            Request::Progress { region, ends } => {
                let region = self.store()?.caught_up(region).boxed().await?;
                let (status, tracks) = self.sources.progress(&region, ends, within / 2).boxed().await;
                Ok(Response::Progress(status, tracks))
            }
            Request::Positions { region } => {
                Ok(Response::Positions(self.store()?.for_progress(region, within).boxed().await?.fill_status()))
            }
            Request::Health { region } => {
                self.store()?.caught_up(region).boxed().await?.check_health(Sequence(u64::MAX)).map(|()| Response::Done)
            }
            Request::Indexes { region } => self.store()?.indexes(region).boxed().await.map(Response::Indexes),
            Request::CheckIndex { region, index, here } => {
                self.store()?.check_index(region, index, here).boxed().await.map(Response::IndexChecked)
            }
            Request::Moment { region } => self.store()?.moment(region).boxed().await.map(Response::Moment),
            Request::Checksum { region, at } => {
                self.store()?.checksum(region, at).boxed().await.map(Response::Checksum)
            }
            Request::Status { region } => self.store()?.status(region).map(Response::Status),
            Request::Files => Ok(Response::Files(self.store()?.files())),
            Request::Metrics => Ok(Response::Metrics(self.samples(false))),
            Request::Lend { region, from } => {
                self.store()?.lease_snapshot(region, from).boxed().await.map(Response::Lend)
            }
            Request::LentPiece { number, file, offset } => {
                self.store()?.leased_piece(number, file, offset).boxed().await.map(Response::LentPiece)
            }
            Request::Meta(request) => self.store()?.meta(request, within).boxed().await.map(Response::Meta),
            Request::Sql { session, sql } => self.sql(user, session, &sql, within).boxed().await.map(Response::Sql),
            Request::Roster { of_leader } => {
                let current =
                    async { self.store()?.roster(if of_leader { within } else { within / 2 }).await }.boxed().await;
                let current = if of_leader { Some(current?) } else { current.ok() };
                Ok(Response::Roster(Box::new(self.lease.answer(current))))
            }
            Request::StoreRoster(roster) => {
                self.store_roster(*roster).boxed().await?;
                Ok(Response::Silences(self.lease.silences()))
            }
            Request::Depart(node) => self.store()?.record_departure(node).boxed().await.map(|()| Response::Done),
            Request::SetAside { region, replica, table, .. } => {
                self.store()?.set_aside(region, replica, table).boxed().await.map(|()| Response::Done)
            }
            Request::ConfirmFenced { region, write } => {
                self.store()?.confirm_fenced(region, write).boxed().await.map(|()| Response::Done)
            }
            Request::Trash => Ok(Response::Trash(self.store()?.trash.list())),
            Request::DescribeTrash(replica) => {
                Ok(Response::Definition(Box::new(self.store()?.describe_trash(replica).boxed().await?)))
            }
            Request::ScanTrash { replica, scan } => {
                let region = self.store()?.read_trash(replica).boxed().await?;
                region.scan_closed(*scan).boxed().await.map(Response::Scan)
            }
            Request::LendTrash { region, bytes, checksum } => {
                self.store()?.lease_from_trash(region, bytes, checksum).boxed().await.map(Response::Lend)
            }
            Request::Copied(replica) => self.store()?.copied(replica).boxed().await.map(Response::Copied),
            Request::Inventory => Ok(Response::Inventory(Box::new(self.store()?.inventory().boxed().await?))),
            Request::LogEntry { region, entry } => {
                self.store()?.log_entry(region, entry).boxed().await.map(Response::LogEntry)
            }
            Request::Probe(probe) => self.store()?.probe(&probe, within / 3).boxed().await.map(Response::Probed),
            Request::Sink { region, control } => {
                let region = self.store()?.sink(region, control).boxed().await?;
                Ok(Response::Sink(self.sinks.status(&region, None, within).boxed().await))
            }
            Request::ConfirmSink { region, age_ms_max } => {
                let region = self.store()?.sink(region, None).boxed().await?;
                let age_max = Some(Duration::from_millis(age_ms_max));
                Ok(Response::Sink(self.sinks.status(&region, age_max, within / 3).boxed().await))
            }
            Request::SinkFitness { region, bytes } => {
                let region = self.store()?.any_replica(region)?;
                self.sinks.check_fitness(&region, bytes).boxed().await.map(|()| Response::Done)
            }
            Request::Lineage { sink, change } => {
                let change = change.map(|change| *change);
                self.store()?.lineage(sink, change, within).boxed().await.map(Response::Lineage)
            }
            Request::HandOver { region, to, applied } => {
                let within = Duration::from_millis(self.options.election_min_ms).min(within / 2);
                let replica = self.store()?.of_region(region)?;
                replica.group.transfer_if_caught_up(to, applied, within).boxed().await.map(|_| Response::Done)
            }
            Request::Lag => Ok(Response::Lag(self.lag().boxed().await)),
            Request::Readiness => Ok(Response::Readiness(self.readiness().boxed().await)),
            Request::Assignment(node) => {
                Ok(Response::Assignment(Box::new(self.store()?.assignment(node, within).boxed().await?)))
            }
            Request::Release { region, cut } => self.store()?.release(region, cut).map(|()| Response::Done),
            Request::Examine(replica) => self.store()?.verify(replica).boxed().await.map(|()| Response::Done),
            Request::Force { replica, surveyed, findings } => {
                self.store()?.recover(replica, surveyed, findings).boxed().await.map(|()| Response::Done)
            }
            Request::PurgeFirstEntry(replica) => {
                self.store()?.purge_first_entry(replica).boxed().await.map(|()| Response::Done)
            }
            Request::LocalTables => self.store()?.local_tables().map(Response::Meta),
            Request::StatusOf(node) => self.store()?.relay_status(node, within).boxed().await,
            Request::Retract { region, batch } => {
                self.store()?.absorb(region, batch, within).boxed().await.map(Response::Taken)
            }
            Request::ClusterHealth => self.store()?.cluster_health(within).boxed().await.map(Response::Meta),
            Request::Gate { region, gate } => self.store()?.gate(region, gate).boxed().await.map(|()| Response::Done),
        }
    }

    /// The answer to a ping. A node that drains refuses it, so clients and leaders choose another one.
    fn pong(&self) -> Result<Response> {
        if self.router.is_draining() {
            return Err(Error::Stopped);
        }
        self.store().map(|_| Response::Pong(self.seams.clock.now()))
    }

    /// Runs a statement in the session of that number; in a new one for 0, or if it was forgotten.
    async fn sql(&self, user: Option<&str>, number: u64, sql: &str, within: Duration) -> Result<SqlAnswer> {
        let (number, session) = {
            let mut sessions = self.sessions.lock();
            sessions.find(user, number, self.options.session_window, || self.session_of(user))
        };
        let before = session.last_statement();
        let running = session.execute_within(sql, until_answered(within));
        let (affected, rows) = match self.admission().run(running, || session.last_statement() != before).await? {
            Output::Rows { schema, batches } => {
                let rows = encode_rows(&schema, &batches)?;
                let most = self.options.rpc_frame_bytes;
                // With what stands around them.
                if rows.len() as u64 + 1_024 > most {
                    let message = format!(
                        "the result has {} bytes, and the limit is {most} (rpc_frame_bytes): read it in parts",
                        rows.len()
                    );
                    return Err(Error::invalid(Invalid::QueryTooLarge, message));
                }
                (None, Some(rows))
            }
            Output::Affected(rows) => (Some(rows), None),
            Output::Done => (None, None),
        };
        Ok(SqlAnswer { session: number, affected, rows })
    }

    /// A new session with the rights of `user`, or with all rights.
    fn session_of(&self, user: Option<&str>) -> Session {
        user.map_or_else(|| self.frontend.session(), |user| self.frontend.session_as(user))
    }
}

/// The sessions that were used last.
pub(super) struct Sessions {
    /// By user and number, so that no user can name the session of another.
    open: BTreeMap<(Option<String>, u64), (u64, Session)>,
    last: u64,
    used: u64,
}

impl Sessions {
    /// The numbers start with the incarnation. So a client with a number from before a restart gets a new session, and
    /// never another client's.
    pub(super) fn of(incarnation: Incarnation) -> Sessions {
        Sessions { open: BTreeMap::new(), last: incarnation.0 << 32, used: 0 }
    }

    fn find(&mut self, user: Option<&str>, number: u64, most: u64, open: impl FnOnce() -> Session) -> (u64, Session) {
        self.used += 1;
        let user = user.map(str::to_owned);
        if let Some((used, session)) = self.open.get_mut(&(user.clone(), number)) {
            *used = self.used;
            return (number, session.clone());
        }
        if self.open.len() as u64 >= most {
            let oldest = self.open.iter().min_by_key(|(_, (used, _))| *used).map(|(key, _)| key.clone());
            oldest.map(|oldest| self.open.remove(&oldest));
        }
        self.last += 1;
        let session = open();
        self.open.insert((user, self.last), (self.used, session.clone()));
        (self.last, session)
    }
}

/// The part of a caller's timeout that its statement may use. The rest is for the answer's way back, so that the caller
/// receives the statement's own error.
pub(in crate::server) fn until_answered(within: Duration) -> Duration {
    within - (within / 10).min(Duration::from_secs(1))
}

/// The role that a user needs for `request`, and what an error calls the request.
fn needed_role(request: &Request) -> Option<(Role, &'static str)> {
    match request {
        // The user's session checks a statement.
        Request::Sql { .. } | Request::Ping | Request::Metrics => None,
        Request::Load(_) => Some((Role::ReadWrite, "ingest")),
        _ => Some((Role::Admin, "a backup, a restore or another direct request")),
    }
}

/// Rows as an Arrow IPC stream.
fn encode_rows(schema: &SchemaRef, batches: &[RecordBatch]) -> Result<Bytes> {
    let failed = |err: ArrowError| Error::Io { kind: IoKind::Other, message: format!("encode the rows: {err}") };
    let mut writer = StreamWriter::try_new(Vec::new(), schema).map_err(failed)?;
    for batch in batches {
        writer.write(batch).map_err(failed)?;
    }
    Ok(writer.into_inner().map_err(failed)?.into())
}

/// The rows of an Arrow IPC stream as a table of text.
pub fn print_rows(rows: &Bytes) -> Result<String> {
    let failed = |err: ArrowError| Error::Unknown { message: format!("the rows of the answer cannot be read: {err}") };
    let reader = StreamReader::try_new(rows.as_ref(), None).map_err(failed)?;
    let schema = reader.schema();
    let batches = reader.collect::<std::result::Result<Vec<_>, _>>().map_err(failed)?;
    Ok(pretty_format_batches_with_schema(schema, &batches).map_err(failed)?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_future_of_a_request_is_small() {
        fn size<F>(_: impl FnOnce(&'static Shared) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size(|node| node.answer(None, Request::Ping, Duration::ZERO));
        assert!(bytes <= 6_000, "{bytes} bytes: box the new work");
    }
}
