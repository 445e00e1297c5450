//! Answers a node's requests: checks the user's role, admits the request, and dispatches it to its handler.
//!
//! A client's SQL runs here, in a session that the node keeps by number. Not here: the requests to a region
//! (`RegionServer::handle`), and the connections (`rpc`).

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
use crate::frontend::{Output, Session};
use crate::protocol::load::LoadRequest;
use crate::protocol::{Kind, NodeKind, Request, Response, SqlAnswer};
use crate::rpc::Handler;
use crate::server::region_server::Roles;
use crate::types::{Incarnation, NodeId};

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
    fn track(&self, kind: Kind) -> Option<Box<dyn Send>> {
        match kind {
            Kind::Node(NodeKind::Sql | NodeKind::Load) => Some(Box::new(self.admission().hold())),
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
        let _admitted = self.admit(&request)?;
        let done = |()| Response::Done;
        match request {
            Request::Raft { to, verb, message } => {
                Ok(Response::Raft(self.store()?.addressee(to)?.group.answer(verb, &message).await?))
            }
            Request::Beat { message } => self.store()?.answer_beat(&message).map(Response::Raft),
            Request::Region { region, request } => self.store()?.handle(region, request, self.roles(), within).await,

            // Clients.
            Request::Ping => self.pong(),
            Request::Sql { session, sql } => self.sql(user, session, &sql, within).boxed().await.map(Response::Sql),
            Request::Load(request) => self.load(request, within).boxed().await,
            Request::Metrics => Ok(Response::Metrics(self.samples(false))),

            // Meta.
            Request::Meta(request) => self.store()?.meta(request, within).boxed().await.map(Response::Meta),
            Request::LocalTables => self.store()?.local_tables().map(Response::Meta),
            Request::ClusterHealth => self.store()?.cluster_health(within).boxed().await.map(Response::Meta),
            Request::Lineage { sink, change } => {
                self.store()?.lineage(sink, change.map(|change| *change), within).boxed().await.map(Response::Lineage)
            }
            Request::Assignment(node) => {
                Ok(Response::Assignment(Box::new(self.store()?.assignment(node, within).boxed().await?)))
            }
            Request::Depart(node) => self.store()?.record_departure(node).boxed().await.map(done),

            // The node's lease and readiness.
            Request::Roster { of_leader } => self.answer_roster(of_leader, within).boxed().await,
            Request::StoreRoster(roster) => {
                self.store_roster(*roster).boxed().await.map(|_| Response::Silences(self.lease.silences()))
            }
            Request::Lag => Ok(Response::Lag(self.lag().boxed().await)),
            Request::Readiness => Ok(Response::Readiness(self.readiness().boxed().await)),

            // Its replicas.
            Request::Status { region } => self.store()?.status(region).map(Response::Status),
            Request::StatusOf(node) => self.store()?.relay_status(node, within).boxed().await,
            Request::Files => Ok(Response::Files(self.store()?.files())),
            Request::Open { regions } => self.store()?.open_regions(regions).boxed().await.map(Response::Opened),
            Request::Ticket { leader_of } => self.store()?.ticket(leader_of).map(Response::Ticket),
            Request::Ticketed { ticket, request } => self.store()?.in_order(ticket, *request).boxed().await,

            // Moves, repairs and recoveries.
            Request::Copied(replica) => self.store()?.copied(replica).boxed().await.map(Response::Copied),
            Request::Examine(replica) => self.store()?.verify(replica).boxed().await.map(done),
            Request::PurgeFirstEntry(replica) => self.store()?.purge_first_entry(replica).boxed().await.map(done),
            Request::Inventory => Ok(Response::Inventory(Box::new(self.store()?.inventory().boxed().await?))),
            Request::LentPiece { number, file, offset } => {
                self.store()?.leased_piece(number, file, offset).boxed().await.map(Response::LentPiece)
            }
            Request::Force { replica, surveyed, findings, split } => {
                self.store()?.recover(replica, surveyed, findings, split).boxed().await.map(done)
            }

            // The trash.
            Request::Trash => Ok(Response::Trash(self.store()?.trash.list())),
            Request::DescribeTrash(replica) => {
                Ok(Response::Definition(Box::new(self.store()?.describe_trash(replica).boxed().await?)))
            }
            Request::ScanTrash { replica, scan } => {
                let region = self.store()?.read_trash(replica).boxed().await?;
                region.scan_closed(*scan).boxed().await.map(Response::Scan)
            }
        }
    }

    /// Refuses a request that the disk has no room for, or whose procedure has ended. The result reserves that room.
    fn admit(&self, request: &Request) -> Result<impl Send + use<'_>> {
        let largest_pinned = || self.store().map_or(0, |store| store.largest_pinned_file());
        let in_trash = || self.store().map_or(0, |store| store.trash.bytes());
        let admitted = self.space.admit(request, self.seams.disk.as_ref(), self.config.node, in_trash, largest_pinned);
        let admitted = admitted.inspect_err(|_| self.router.vitals().record_refusal(Instant::now()))?;
        if let Request::Region { request, .. } = request
            && let Some(procedure) = request.procedure()
        {
            self.lease.admit_procedure(procedure)?;
        }
        Ok(admitted)
    }

    fn roles(&self) -> Roles<'_> {
        Roles { frontend: &self.frontend, sources: &self.sources, sinks: &self.sinks }
    }

    async fn load(&self, request: LoadRequest, within: Duration) -> Result<Response> {
        let loading = self.loads.load(request, until_answered(within)).boxed();
        self.admission().run(loading, || true).boxed().await.map(Response::Load)
    }

    /// With `of_leader`, it fails unless meta is led here.
    async fn answer_roster(&self, of_leader: bool, within: Duration) -> Result<Response> {
        let current = async { self.store()?.roster(if of_leader { within } else { within / 2 }).await }.await;
        let current = if of_leader { Some(current?) } else { current.ok() };
        Ok(Response::Roster(Box::new(self.lease.answer(current))))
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
