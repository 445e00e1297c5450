//! Runs SQL on a suspended cluster.
//!
//! The engine's own frontend plans and runs a query. [`Replicas`] takes the place of its network, and passes each
//! request to the replica that has applied the most. Files are read from a copy of the disk, without its armed faults.
//!
//! A query never uses an index. If the chosen node has no catalog, another supplies it. `sys.metrics` lacks the gauges
//! of the log and the write buffer, and `sys.sources` lacks the ends of the topics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arrow::array::{Array, RecordBatch};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use engine::catalog::TableDef;
use engine::error::Invalid;
use engine::event::Events;
use engine::frontend::{Frontend, Output};
use engine::options::Options;
use engine::protocol::meta::{MetaAnswer, MetaRequest, ViewPhase};
use engine::protocol::region::ReplicaStatus;
use engine::protocol::{Request, Response};
use engine::rpc::router::{Remote, Router};
use engine::server::Inspector;
use engine::types::{NodeId, RegionId, ViewReads};
use engine::{Error, Result};
use futures::future::BoxFuture;
use madsim::runtime::Runtime;
use serde::{Deserialize, Serialize};

use super::Breakpoint;
use crate::clock::SimClock;
use crate::record::logbook::region_of;
use crate::run::cluster::{CLIENTS, Cluster};

/// The result of one query.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub sql: String,
    pub columns: Vec<String>,
    /// In the order of the query. None is NULL.
    pub rows: Vec<Vec<Option<String>>>,
    /// The replicas that answered.
    pub read: Vec<Read>,
    /// What the reader must know to interpret the rows.
    pub notes: Vec<String>,
    pub error: Option<String>,
}

/// A replica that a query read.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Read {
    /// Its region by id, such as `t1/0`.
    pub region: String,
    /// Its region by name, such as `orders/0`.
    pub name: String,
    pub node: u64,
    /// Whether it considers itself the leader.
    pub is_leader: bool,
    pub term: u64,
    /// The index of its last applied entry.
    pub applied: u64,
}

/// Answers the breakpoint's queries at the virtual time `at`.
pub(super) fn answer(cluster: Option<&Cluster>, breakpoint: &Breakpoint, at: Duration) -> Vec<Answer> {
    Runtime::new().block_on(async {
        let mut answers = Vec::new();
        for sql in &breakpoint.queries {
            let mut answer = Answer { sql: sql.clone(), ..Answer::default() };
            answer.error = match cluster {
                Some(cluster) => run(cluster, breakpoint.node.map(NodeId), at, &mut answer).await.err(),
                None => Some("the cluster has not started yet".to_string()),
            };
            answers.push(answer);
        }
        answers
    })
}

async fn run(cluster: &Cluster, only: Option<NodeId>, at: Duration, answer: &mut Answer) -> Result<(), String> {
    let replicas = Arc::new(Replicas::of(cluster, only).await);
    let router = Arc::new(Router::of_client(replicas.clone()));
    // A clock that stands still at the moment.
    let clock = Arc::new(SimClock::with(at.as_millis() as i64, -1_000_000));
    // A scenario's tight limits are for its own statements.
    // The replicas are stopped, so no view can catch up for a cut.
    let options = Arc::new(Options { view_reads: ViewReads::Latest, ..Options::default() });
    let frontend = Frontend::new(router, cluster.ids(), clock, options, Events::of(CLIENTS));
    let output = frontend.session().execute(&answer.sql).await;
    replicas.explain(answer, output.is_ok()).await;

    let output = output.map_err(|err| match err {
        Error::Invalid { message, .. } => message,
        err => err.to_string(),
    });
    if let Output::Rows { schema, batches } = output? {
        answer.columns = schema.fields().iter().map(|field| field.name().clone()).collect();
        answer.rows = cells(&batches).map_err(|err| err.to_string())?;
    }
    Ok(())
}

fn cells(batches: &[RecordBatch]) -> Result<Vec<Vec<Option<String>>>, ArrowError> {
    let options = FormatOptions::default();
    let mut rows = Vec::new();
    for batch in batches {
        let first = rows.len();
        rows.resize(first + batch.num_rows(), Vec::new());
        for column in batch.columns() {
            let formatter = ArrayFormatter::try_new(column.as_ref(), &options)?;
            let nulls = column.logical_nulls();
            for (at, row) in rows[first..].iter_mut().enumerate() {
                let is_valid = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(at));
                row.push(is_valid.then(|| formatter.value(at).try_to_string()).transpose()?);
            }
        }
    }
    Ok(rows)
}

/// The replicas of a suspended cluster, for one query.
struct Replicas {
    only: Option<NodeId>,
    /// Each node, or why it cannot be read.
    nodes: BTreeMap<NodeId, Result<Inspector, String>>,
    /// All open replicas, also those of other nodes than `only`.
    open: Vec<ReplicaStatus>,
    /// The table of each region, as its chosen replica has it.
    tables: BTreeMap<RegionId, Arc<TableDef>>,
    /// The regions that the query has asked for, each with its last error.
    asked: Mutex<BTreeMap<RegionId, Option<String>>>,
}

impl Replicas {
    async fn of(cluster: &Cluster, only: Option<NodeId>) -> Replicas {
        let inspector = |id: NodeId| match cluster.running(id) {
            Some(node) => {
                node.inspector(cluster.disk(id).copy().mount()).map_err(|_| format!("{id} is opening its store"))
            }
            None if cluster.is_up(id) => Err(format!("{id} is starting")),
            None => Err(format!("{id} is down")),
        };
        let nodes: BTreeMap<_, _> = cluster.ids().into_iter().map(|id| (id, inspector(id))).collect();

        let mut open = Vec::new();
        let mut tables = Vec::new();
        for (id, node) in &nodes {
            let Ok(node) = node else { continue };
            let of_node = node.tables();
            for region in of_node.iter().map(|(region, _)| *region).chain([RegionId::META]) {
                if let Ok(Response::Status(status)) = node.answer(Request::Status { region: Some(region) }).await {
                    open.extend(status);
                }
            }
            tables.extend(of_node.into_iter().map(|table| (*id, table)));
        }

        let replicas = Replicas { only, nodes, open, tables: BTreeMap::new(), asked: Mutex::default() };
        tables.retain(|(node, (region, _))| replicas.chosen(*region).is_some_and(|replica| replica.node == *node));
        Replicas { tables: tables.into_iter().map(|(_, table)| table).collect(), ..replicas }
    }

    fn may_read(&self, node: NodeId) -> bool {
        self.only.is_none_or(|only| only == node)
    }

    /// The replica that answers for `region`. The catalog comes from another node if `only` lacks it.
    fn chosen(&self, region: RegionId) -> Option<&ReplicaStatus> {
        let may_answer = |node| self.may_read(node) || region == RegionId::META;
        let replicas = self.open.iter().filter(|replica| replica.region == region && may_answer(replica.node));
        replicas.max_by_key(|replica| {
            (self.may_read(replica.node), replica.applied.map(|entry| entry.index), replica.is_leader, replica.term)
        })
    }

    /// Why the nodes that the query may read cannot all be read.
    fn absent(&self) -> Vec<String> {
        self.nodes
            .iter()
            .filter(|(id, _)| self.may_read(**id))
            .filter_map(|(_, node)| node.as_ref().err().cloned())
            .collect()
    }

    async fn ask_node(&self, id: NodeId, request: Request) -> Result<Response> {
        match self.nodes.get(&id) {
            Some(Ok(node)) if self.may_read(id) || matches!(request, Request::Meta(_)) => node.answer(request).await,
            _ => Err(refused(format!("{id} is not read"))),
        }
    }

    async fn ask_catalog(&self, request: MetaRequest) -> Option<MetaAnswer> {
        match self.ask_node(self.chosen(RegionId::META)?.node, Request::Meta(request)).await {
            Ok(Response::Meta(answer)) => Some(answer),
            _ => None,
        }
    }

    async fn ask_region(&self, region: RegionId, request: Request) -> Result<Response, String> {
        let Some(replica) = self.chosen(region) else { return Err(self.why_missing(region).await) };
        let why = match self.ask_node(replica.node, request).await {
            Ok(response) => return Ok(response),
            Err(Error::SchemaChanged { .. }) => "an ALTER has reached only some regions of its table".to_string(),
            Err(err) => err.to_string(),
        };
        Err(format!("{} on {} cannot be read: {why}", self.name(region).await, replica.node))
    }

    async fn why_missing(&self, region: RegionId) -> String {
        let name = self.name(region).await;
        let hosts = self.open.iter().filter(|replica| replica.region == region);
        let hosts: Vec<String> = hosts.map(|replica| replica.node.to_string()).collect();
        let absent = self.absent().join(", ");
        match self.only {
            _ if self.nodes.iter().all(|(id, node)| node.is_err() || !self.may_read(*id)) => absent,
            Some(node) if !hosts.is_empty() => {
                format!("{node} has no open replica of {name}; it is on {}", hosts.join(", "))
            }
            _ if absent.is_empty() => format!("no node has an open replica of {name}"),
            _ => format!("no node has an open replica of {name}: {absent}"),
        }
    }

    /// The table `name` with the columns that its replicas have. The catalog can be ahead of them or behind them.
    async fn table(&self, name: &str) -> Option<TableDef> {
        let mut applied = self.tables.values();
        let Some(MetaAnswer::Table(Some(listed))) = self.ask_catalog(MetaRequest::Table { name: name.into() }).await
        else {
            return applied.rfind(|table| table.name == name).map(|table| TableDef::clone(table));
        };
        let schema = applied.find(|table| table.id == listed.id).map_or(&listed.schema, |table| &table.schema).clone();
        Some(TableDef { schema, ..listed })
    }

    async fn listed(&self, region: RegionId) -> Option<TableDef> {
        let MetaAnswer::Tables(tables) = self.ask_catalog(MetaRequest::Tables).await? else { return None };
        tables.into_iter().find(|table| table.id == region.table())
    }

    async fn name(&self, region: RegionId) -> String {
        let listed = self.listed(region).await.map(|table| table.name);
        let table =
            listed.or_else(|| Some(self.tables.values().find(|table| table.id == region.table())?.name.clone()));
        table.map_or_else(|| region.to_string(), |table| format!("{table}/{}", region.number()))
    }

    /// Adds the replicas that were read, and the notes.
    async fn explain(&self, answer: &mut Answer, has_rows: bool) {
        let asked = std::mem::take(&mut *self.asked.lock().unwrap_or_else(PoisonError::into_inner));
        if has_rows {
            // A system table leaves out what it cannot read.
            answer.notes = self.absent();
            answer.notes.extend(asked.values().flatten().cloned());
        }

        for region in asked.keys() {
            let Some(replica) = self.chosen(*region) else { continue };
            let name = self.name(*region).await;
            if *region != RegionId::META && self.listed(*region).await.is_none() {
                answer.notes.push(format!("the catalog does not list {name}: its replica's own definition is used"));
            }
            answer.read.push(Read {
                region: region.to_string(),
                name,
                node: replica.node.0,
                is_leader: replica.is_leader,
                term: replica.term,
                applied: replica.applied.map_or(0, |entry| entry.index),
            });
        }

        let Some(MetaAnswer::Views(views)) = self.ask_catalog(MetaRequest::Views).await else { return };
        for status in views.iter().filter(|status| asked.keys().any(|region| region.table() == status.view.id)) {
            let name = &status.view.name;
            match &status.failed {
                Some(reason) => answer.notes.push(format!("{name} has failed: {reason}")),
                None if status.state == ViewPhase::Filling => answer.notes.push(format!("{name} is still filling")),
                None => {}
            }
        }
    }
}

impl Remote for Replicas {
    fn call<'s: 'f, 'f>(&'s self, to: NodeId, request: Request, _within: Duration) -> BoxFuture<'f, Result<Response>> {
        self.answer(to, request)
    }
}

impl Replicas {
    fn answer(&self, to: NodeId, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(async move {
            if let Request::Meta(MetaRequest::Table { name }) = &request
                && let Some(table) = self.table(name).await
            {
                return Ok(Response::Meta(MetaAnswer::Table(Some(table))));
            }
            let region = if matches!(request, Request::Meta(_)) { Some(RegionId::META) } else { region_of(&request) };
            let Some(region) = region else { return self.ask_node(to, request).await };

            let response = self.ask_region(region, request).await;
            self.asked.lock().unwrap_or_else(PoisonError::into_inner).insert(region, response.as_ref().err().cloned());
            response.map_err(refused)
        })
    }
}

/// An error that the frontend does not retry. Nothing changes while the cluster is suspended.
fn refused(message: String) -> Error {
    Error::invalid(Invalid::Request, message)
}
