//! Runs the statements of clients on the regions.
//!
//! The path of a statement:
//!
//! 1. [`Session::execute`] parses it ([`sql::parse`](crate::sql::parse)) and gives it a deadline.
//! 2. [`Routes::table`](route::Routes::table) finds its tables, in the cache or at meta.
//! 3. DataFusion plans a query over [`RegionTable`](read::scan::RegionTable)s, and runs it on its own thread
//!    ([`running`](read::running)). A scan skips the regions that cannot match, pushes columns and filters down, and
//!    reads each region at one sequence. Several regions, and views, are read at one [`cut`]. A statement by key needs
//!    no plan ([`lookup`](read::lookup)).
//! 4. A write casts its rows, adds defaults, and [splits](route::partition::split) them by region. The parts are sent
//!    concurrently. Each has an id, so a resent part is applied once ([`OpenStatement`](session::OpenStatement)).
//! 5. UPDATE and DELETE write a row only if it is unchanged since they read it. Otherwise they read it again
//!    ([`change`](write::change)).
//!
//! | Module | Job |
//! |---|---|
//! | [`session`] | Admits clients, checks their roles, and dispatches their statements |
//! | [`route`] | Finds tables, regions and leaders, and retries requests |
//! | [`read`], [`cut`] | Queries, and the moment at which they read |
//! | [`mod@write`], [`ingest`] | INSERT, UPDATE and DELETE; Parquet files |
//! | [`ddl`] | Statements about indexes, views, sources and sinks |
//! | [`admin`] | `ADMIN` statements, and changes of the cluster |
//! | [`system`] | The tables of `sys`, SHOW and DESCRIBE |
//!
//! Invariants:
//!
//! * A write that may have been applied never gets a new id. It is resent unchanged, or reported as `Unknown`.
//! * A stale route or table in the cache causes a retry, never a wrong answer.
//!
//! Not here: the meaning of statements ([`sql`](crate::sql)), and elections. A write to several regions is not atomic:
//! the error [`Partial`](crate::Error::Partial) names the regions that were written.

mod admin;
mod cut;
mod ddl;
mod deadline;
pub mod ingest;
mod read;
mod route;
#[cfg(test)]
mod scripts;
mod session;
mod system;
#[cfg(test)]
pub(crate) mod testing;
mod write;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::{GreedyMemoryPool, MemoryPool};
use seedbed_io::compute::Threads;

use self::cut::Cutter;
use self::deadline::Deadline;
pub use self::ingest::keys::has_lost_digits;
pub use self::ingest::parquet_file::parquet_reader;
pub use self::ingest::parquet_size::decoded_bytes;
pub use self::ingest::parquet_values::ParquetValues;
pub(crate) use self::read::stream::{RowStream, Streamed};
use self::route::Routes;
pub(crate) use self::route::full_disks::added_bytes;
pub(crate) use self::route::partition::own_share;
pub use self::route::partition::split;
pub use self::session::Session;
pub(crate) use self::session::admission::{Admission, Pass, interruption};
use self::session::users::{Login, UserCache};
pub(crate) use self::write::budget::Collecting;
use self::write::budget::WriteBudget;
use crate::catalog::RegionDef;
use crate::clock::Clock;
use crate::error::Result;
use crate::event::Events;
use crate::options::Options;
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::{Request, Response};
use crate::rpc::router::Router;
use crate::sql::Planner;
use crate::types::NodeId;

/// The result of a statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// The rows of a query.
    Rows {
        /// Their columns.
        schema: SchemaRef,
        /// The rows, in the order of the query.
        batches: Vec<RecordBatch>,
    },
    /// How many rows were written.
    Affected(u64),
    /// The statement has no other result.
    Done,
}

/// Runs the statements of clients. A node has one, and clones share its state.
#[derive(Clone)]
pub struct Frontend {
    shared: Arc<Shared>,
    /// In the handle of a session, whose rights it has. None: it may do everything.
    login: Option<Arc<Login>>,
}

struct Shared {
    routes: Routes,
    planner: Planner,
    programs: read::lookup::Programs,
    clock: Arc<dyn Clock>,
    options: Arc<Options>,
    /// The memory pool of all queries.
    memory: Arc<GreedyMemoryPool>,
    writes: WriteBudget,
    /// The names of the brokers in the node's configuration. None: the frontend is a client's, and does not know them.
    brokers: Option<Vec<String>>,
    users: UserCache,
    threads: Threads,
    /// The tasks that queries have given to `threads`.
    query_tasks: AtomicU64,
    cutter: Cutter,
    admission: Admission,
}

impl Frontend {
    /// A frontend that reaches the cluster by `router`. `meta`: the nodes that group 0 may have replicas on.
    pub fn new(
        router: Arc<Router>,
        meta: Vec<NodeId>,
        clock: Arc<dyn Clock>,
        options: Arc<Options>,
        events: Events,
    ) -> Frontend {
        let cutter = Cutter::new(events.clone());
        let routes = Routes::new(router, meta, options.clone(), events);
        let memory = usize::try_from(options.queries_memory_bytes).unwrap_or(usize::MAX);
        let memory = Arc::new(GreedyMemoryPool::new(memory));
        let users = UserCache::default();
        let planner = Planner::with_memory(usize::try_from(options.query_memory_bytes).unwrap_or(usize::MAX))
            .with_table_columns(options.table_columns);
        let threads = read::running::threads();
        let shared = Shared {
            routes,
            planner,
            programs: Default::default(),
            clock,
            writes: WriteBudget::new(&options),
            options,
            memory,
            brokers: None,
            users,
            threads,
            query_tasks: AtomicU64::new(0),
            cutter,
            admission: Admission::default(),
        };
        Frontend { shared: Arc::new(shared), login: None }
    }

    /// The bytes that running queries have reserved.
    pub(crate) fn reserved_by_queries(&self) -> u64 {
        self.shared.memory.reserved() as u64
    }

    /// How often a query has needed a thread. Most statements by key need none.
    pub(crate) fn query_tasks(&self) -> u64 {
        self.shared.query_tasks.load(Ordering::Relaxed)
    }

    /// Makes CREATE SOURCE and CREATE SINK refuse all other brokers. The frontend must not have been cloned.
    pub(crate) fn with_brokers(mut self, names: Vec<String>) -> Frontend {
        Arc::get_mut(&mut self.shared).expect("the frontend is new").brokers = Some(names);
        self
    }

    /// A new session that may do everything. It costs nothing until it writes.
    pub fn session(&self) -> Session {
        Session::new(self, None)
    }

    /// Sends `request` to the current leader of `region`, following moved replicas. Times out after `within`.
    pub async fn ask_leader(&self, region: &RegionDef, request: &Request, within: Duration) -> Result<Response> {
        self.routes().region(region, request, Deadline::after(within)).await.result
    }

    /// Sends `request` to the leader of meta. Times out after `within`.
    pub async fn ask_meta(&self, request: MetaRequest, within: Duration) -> Result<MetaAnswer> {
        self.routes().meta(request, Deadline::after(within)).await.result
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.shared.admission
    }

    fn routes(&self) -> &Routes {
        &self.shared.routes
    }

    fn planner(&self) -> &Planner {
        &self.shared.planner
    }

    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }
}

impl fmt::Debug for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frontend").finish_non_exhaustive()
    }
}
