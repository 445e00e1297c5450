//! Seedbed's engine: tables are split into regions, and each region is a raft group with its own LSM tree. Materialized
//! views are filled from the tables and kept up to date through failures.
//!
//! This program runs a cluster of one node, and fills a view:
//!
//! ```standalone_crate
//! use std::{sync::Arc, time::Duration};
//!
//! use engine::server::{Node, NodeConfig, Seams};
//! use engine::types::NodeId;
//! use engine::{clock::OsClock, disk::OsDisk, event::Events, frontend::Output, net::OsNet};
//! use seedbed_io::runtime::os::runtime::Builder;
//!
//! let (id, listen) = (NodeId(1), "127.0.0.1:0".to_string());
//! let nodes = [(id, listen.clone())].into();
//! let config = NodeConfig { cluster: "example".into(), node: id, listen, nodes, options: Default::default() };
//! let folder = tempfile::tempdir()?;
//! let disk = Arc::new(OsDisk::new(folder.path()));
//! let seams = Seams { disk, net: Arc::new(OsNet), clock: Arc::new(OsClock), events: Events::of(id) };
//!
//! let runtime = Builder::new_multi_thread().thread_stack_size(16 << 20).enable_all().build()?;
//! runtime.block_on(async {
//!     // As `seedbed init`, `serve` and `bootstrap`.
//!     Node::init(&config, seams.disk.as_ref()).await?;
//!     let (started, node) = tokio::sync::oneshot::channel();
//!     let running = runtime.spawn(Node::run(config, seams, |node| drop(started.send(node))));
//!     let node = node.await?;
//!     node.bootstrap(Duration::from_secs(30)).await?;
//!
//!     let session = node.frontend().session();
//!     session.execute("CREATE TABLE t (k INT PRIMARY KEY)").await?;
//!     session.execute("INSERT INTO t VALUES (1), (2), (3)").await?;
//!     session.execute("CREATE MATERIALIZED VIEW v AS SELECT sum(k) AS total FROM t").await?;
//!     session.execute("WAIT FOR MATERIALIZED VIEW v").await?;
//!     let Output::Rows { batches, .. } = session.execute("SELECT total FROM v").await? else { unreachable!() };
//!     assert_eq!(arrow::util::display::array_value_to_string(batches[0].column(0), 0)?, "6");
//!
//!     node.stop();
//!     running.await??;
//!     Ok::<(), Box<dyn std::error::Error>>(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | To | Use |
//! |---|---|
//! | Run a node | [`server::Node`], with its [`options`] |
//! | Run SQL | [`frontend::Session`]; an [`Error`] says whether to retry |
//! | Give a node its files, network and time | [`disk`], [`net`], [`clock`] |
//! | Observe a node | [`event`] |
//! | Serve PostgreSQL clients, encrypt, or reach brokers | [`pg`], [`tls`], [`kafka`] |
//! | Test the engine under faults | The crate `sim` |
//!
//! The other modules are hidden from this documentation. They are public only for the simulator, and may change at any
//! time.
//!
//! # A tour of the sources
//!
//! This tour follows five statements through the code. Names without a link are internal. The header of `fill/mod.rs`
//! has the protocol that fills a view.
//!
//! ## A node
//!
//! Every node runs every role. Each table is split into regions. Each region is a raft group, and each of its replicas
//! is an LSM tree. DataFusion runs the SQL. The regions follow GreptimeDB's mito engine, and its issue
//! [1869](https://github.com/GreptimeTeam/greptimedb/issues/1869): a node's `server::region_server::RegionServer`
//! answers each `protocol::RegionRequest`, and its `region::RegionEngine` opens the regions.
//!
//! ```text
//!                  SQL
//!                   |
//!    +--------------v--------------- node ------------------------------+
//!    | frontend     parses, plans, splits rows by region, finds leaders |
//!    |    |                                                             |
//!    | rpc  <----------------------------------------------------------------> other nodes
//!    |    |                                                             |
//!    |    +--> meta         raft group 0: catalog and procedures        |
//!    |    +--> flights/0    raft group: memtable, SSTs, manifest --+    |
//!    |    +--> flights/1    raft group: memtable, SSTs, manifest   |    |
//!    |    +--> delays/0     raft group of a view <------ fill -----+    |
//!    |                                                                  |
//!    | log          one write-ahead log for all groups, group commit    |
//!    +------------------------------------------------------------------+
//! ```
//!
//! ## A write
//!
//! `INSERT INTO flights VALUES (..)`, from the client to the files.
//!
//! 1. [`Session::execute`](frontend::Session::execute) parses the text with `sql::parse` and sets the deadline.
//!    `Session::run` dispatches the `sql::Statement`. If a cached table definition
//!    turns out to be stale, `Session::again_if_changed` restarts the statement, provided that it has written nothing.
//! 2. `Session::insert_statement` looks up the table with `Routes::table`. On a cache miss it asks the leader of meta,
//!    which answers in `meta::Service::handle` after a ReadIndex.
//! 3. `sql::Values::column` evaluates and casts the values. `insert::complete` adds the defaults
//!    (`sql::Evaluator::default`) and checks NOT NULL.
//! 4. `Session::begin` numbers the statement within its session, so that regions can recognize a resent write.
//!    `partition::split` assigns each row to its region. `Frontend::write` sends to all regions concurrently, in pieces
//!    that fit in a frame.
//! 5. `Routes::region` sends each piece to the region's last known leader. It follows hints, tries the other replicas
//!    and backs off, until it has a final answer or the deadline passes.
//! 6. `rpc::router::Router::call` calls its own node directly. For another node, `rpc::Peers::call` sends a checksummed
//!    frame on the connection of the request's `rpc::Lane`. There `rpc::serve` reads the
//!    [`Request`](protocol::Request), and `Shared::answer` (in `server::node::requests`) passes its `protocol::RegionRequest` to `RegionServer::handle`.
//! 7. `RegionServer::write` (in `server::region_server::handlers`) refuses the write unless the replica leads.
//!    `server::lease::Lease::admit` waits for the node's lease, and refuses a replica that meta has ended.
//!    `region::Region::admit` waits for memory in the node's `region::Buffer` and for a slot among the writes in
//!    flight. `region::Region::validate` checks the rows and builds a `region::command::Command`.
//!    `raft::Group::propose` gives it to raft.
//! 8. openraft appends the entry through `raft::store::Store::append`. `log::ReplicaLog::append` adds it to the node's
//!    shared log, where it is readable at once. `log::writer::write` writes the pending records of all groups as one
//!    batch with one fsync. Then `log::Flushed` resolves and notifies raft.
//! 9. Meanwhile `raft::network::Link::append_entries` sends the entry to the followers. `raft::Group::answer`
//!    acknowledges it when it is durable there, and a majority commits it. `log::ReplicaLog::save_committed` records
//!    the commit without an extra fsync. A leader whose own log stalls transfers leadership
//!    (`raft::Group::hand_over_when_stalled`).
//! 10. On each replica, `raft::machine::Driver::apply` calls `raft::Machine::apply` of the `region::Region` in log
//!     order. `Region::judge` answers a duplicate from `region::sessions`. It refuses a write for another schema
//!     version, and one whose rows have changed since they were read.
//! 11. `Region::finish` makes all changes in one step. `State::write` gives each row a [`Sequence`](types::Sequence)
//!     and adds it to the `storage::memtable::Memtable`, and the session records the outcome. Then the region publishes
//!     the sequence, which makes the rows visible, and emits [`Event::Applied`](event::Event::Applied). Raft returns
//!     the outcome to `Group::propose`, and the answer travels back to the client.
//!
//! Later, independently on each replica:
//!
//! 12. `region::flush::work` wakes when the memtable is full or the flush interval has passed. `region::Region::flush`
//!     freezes the memtable together with the replicated metadata (`region::side`). `storage::sst::write` writes the
//!     rows to a Parquet file, which nothing refers to yet.
//! 13. `storage::manifest::Manifest::commit` records the file, the flushed entry and the metadata in one durable edit.
//!     `Region::publish` swaps the `storage::version::Version` that reads see.
//! 14. `server::region_server::supervise` watches for flushes (`region::Region::watch_flushed`) and reports them to
//!     raft (`raft::Group::flushed`). The flushed state is raft's snapshot (`region::snapshot`). openraft purges the
//!     flushed entries (`log::ReplicaLog::purge`), and `log::writer::delete` removes the segments that no replica
//!     needs.
//! 15. `region::compact::work` wakes too. `storage::compaction` chooses files, and `storage::merge::Merge::retained`
//!     drops the versions that no read can see. One manifest edit replaces the inputs with the outputs. An input is
//!     deleted when its last reader ends.
//!
//! A reader that finds damaged bytes calls `region::Region::noticed`. `server::repair` then fetches a peer's snapshot,
//! and `region::repair` installs it in place of the damaged files.
//!
//! ## A query
//!
//! `SELECT .. FROM flights WHERE ..`
//!
//! 16. `Frontend::query` plans it with `sql::Planner::plan` and `sql::Planner::physical`. `RegionTable::scan` pushes
//!     down the conditions that regions understand, and skips the regions that cannot match. `with_short_scans` adds an
//!     order or the keys of a join. `RegionScan::page` requests the first page of each region, as in steps 5 and 6.
//! 17. `RegionServer::scan` checks the node's lease for the first page, as in step 7. It waits with
//!     `raft::Group::read_index` until the replica has applied every acknowledged write. `region::Region::scan` takes
//!     the visible sequence, then the version, and reads one page through `storage::version::Version::columns`. Where a
//!     file overlaps no other data, it reads only the requested columns. Elsewhere a `storage::merge::Merge` of
//!     memtables and files yields each row's newest version at or below the sequence. Later pages use the same
//!     sequence. At the frontend, DataFusion filters again, joins, sorts and aggregates. After `SET read_staleness`, a
//!     session reads from the nearest replica, which may be a follower (`server::follower`).
//!
//! ## A replica move
//!
//! `ADMIN MOVE REPLICA OF TABLE flights REGION 0 FROM NODE 2 TO NODE 4`. The replicas of a dead node move in the same
//! way, without a statement (`meta::planner`).
//!
//! 18. `meta::MetaState` allocates a new replica id and starts a `meta::Procedure` of kind `move_replica`. Each step is
//!     a state in meta's log, and `meta::Runner` sends its requests to the nodes.
//! 19. `RegionServer::create_replica` creates the new replica. The region's leader sends it the log, or a snapshot if
//!     the log was purged (`raft::Group::add_learner`). When it has nearly caught up, it replaces the old replica as a
//!     voter through joint consensus (`raft::Group::change_members`).
//! 20. Only then does the catalog list the new replica, and the statement returns. Frontends with the old route refresh
//!     it in `Routes::places`. When the old replica's node is reachable, `RegionServer::set_aside` moves that replica
//!     to the node's trash, and leaves a tombstone for its id.
//!
//! ## A materialized view
//!
//! `CREATE MATERIALIZED VIEW delays AS SELECT carrier, avg(dep_delay) FROM flights GROUP BY carrier`
//!
//! 21. `sql::CreateView::resolve` splits the query into legs (its scans) and a fold (its aggregation), and lays out the
//!     view's rows. A view is a table with a `catalog::ViewDef`, and meta creates it like a table. The entry that makes
//!     it visible starts the fill's procedure (`meta::view`). That procedure sends
//!     [`ViewChange::Begin`](protocol::region::ViewChange::Begin) to the view's regions, then
//!     [`ViewChange::Attach`](protocol::region::ViewChange::Attach) to the regions that the view reads.
//! 22. The leader of each such region now runs a `fill::executor::FillExecutor` for each leg. `FillExecutor::resume`
//!     logs an epoch for the leg, then fences each region of the view with that epoch. Their answers are their stored
//!     positions (`region::fill::progress`). `fill::plan::next` chooses the next window of sequences and the regions
//!     that need it.
//! 23. `region::Region::leg_page` reads a page of the window's changes (`storage::version::Version::changes`).
//!     `view::Leg::run` filters, projects and pre-aggregates them. [`frontend::split`] divides the result among the
//!     view's regions.
//! 24. Each share arrives as `region::command::Command::Absorb`. `Region::apply_absorb` accepts it if it starts at the
//!     region's position. It updates the groups (`view::Fold::fold`), and writes rows and position in one entry.
//! 25. When all regions have the window, the leader logs the end of the round. The next round starts, or the leg goes
//!     live and follows the writes. When all legs are live, [`ViewChange::Ready`](protocol::region::ViewChange::Ready)
//!     makes the view's regions readable, and the catalog marks the view as ready. The view fails if a group cannot be
//!     computed.
//!
//! ## An index
//!
//! `CREATE INDEX by_dest ON flights (dest)`
//!
//! 26. The statement is an ALTER that adds a [`types::IndexDef`] to the schema, with one entry in each region. From
//!     then on, `Region::judge` (step 10) looks up the rows that a write replaces. `State::write` writes the index
//!     entries with the rows, into a separate tree (`storage::version::Version::indexes`, `region::index`).
//! 27. The region's leader logs the existing rows in chunks (`fill::backfill`), each with the cursor that follows it.
//!     Applying a chunk skips the rows that have changed since it was read. A procedure of meta waits until all regions
//!     are complete, and then marks the index as ready.
//! 28. A query can then name the index in its scans (`frontend::ddl::index`). Regions look up keys in it, and read
//!     those rows as in step 17.
//!
//! ## Design decisions
//!
//! * **The raft log is the write-ahead log, and all groups of a node share it.** Two logs would need two truncation
//!   rules. One log lets all regions share an fsync.
//! * **A flush is raft's snapshot.** The SSTs and the manifest already have the state. They are streamed as files.
//! * **Sequences are assigned at apply, one for each row, and SSTs store them per row.** All replicas agree on them,
//!   and a fill can read the exact changes between two sequences.
//! * **Every change of logical content is a log entry. Flush and compaction are local.** Replicas may have different
//!   files, but they have equal rows at each log index.
//! * **Pins are replicated state.** A pin in the leader's memory would be lost with the leader, along with the versions
//!   that a fill needs.
//! * **The initial fill, catch-up, failover and live maintenance are one loop.** Four mechanisms would have to agree at
//!   every transition.
//! * **A view's region stores its position in the same entry as the rows.** A new sender can end its batches anywhere,
//!   and no batch counter can go wrong.
//! * **Aggregates run when the view's region applies a batch. Their state is stored as rows.** State and input have one
//!   order, and there is no cache on the leader to go stale.
//! * **An index lives in the region of its rows.** One entry updates the row and the index, so no switchover is needed.
//! * **A lock of an UPDATE is only a lease in the leader's memory.** Each write names the versions that it replaces, so
//!   a lost lock costs only another attempt.
//! * **A node serves only under a lease.** Meta can then drop a table whose nodes are silent, and reuse its name.
//! * **The catalog is raft group 0 of the same cluster.** The cluster needs no external service.
//! * **Ids of tables, views, indexes and replicas are never reused.** A late message cannot affect a newer object. A
//!   rebuilt replica is not bound by its predecessor's votes.
//! * **A replica that leaves its region goes to a trash.** Damage can come between any check and a deletion.
//! * **Raft handles failover. Meta handles placement, replica replacement and DDL.** Electing a region's leader does
//!   not depend on meta.
//! * **Two nodes exchange one heartbeat for all their groups.** An idle group then runs no task. The first write after
//!   a pause needs one more round trip.
//! * **A leader hands over only to a better node.** A fixed limit would depose every leader of a cluster that is slow
//!   as a whole.
//! * **Meta has one view of health, and logs only its lasting changes. A pure planner decides from it.** Repairs and
//!   placement cannot disagree about a node, a new leader goes on counting, and an idle cluster writes nothing.
//! * **Consensus is openraft 0.10, pinned to one release.** It has leader transfer, pre-vote and asynchronous log
//!   flushes, which 0.9 lacks.
//! * **Nodes exchange checksummed frames over `Net`, without gRPC.** The simulator carries the same bytes as
//!   production, so it tests the encoding too.
//!
//! ## Modules, bottom up
//!
//! A module uses only modules that come earlier in this list. The test `directions` checks that.
//!
//! * [`types`], [`error`], [`event`], [`options`]: plain data that all layers share. `metrics` counts events.
//! * `format`: the store's format number, and how readers treat bytes of another format.
//! * [`disk`], [`net`], [`clock`]: the three interfaces to the outside world. A simulation replaces these.
//! * [`tls`]: certificates and encrypted streams, for the real server only.
//! * `log`: the node's raft log, which all its groups share.
//! * `storage`: the LSM tree of a replica.
//! * `access`, `catalog`: users and their roles; the definitions of tables and views.
//! * [`protocol`]: the messages between nodes.
//! * `rpc`: connections, frames and calls.
//! * `raft`: raft groups. It is the only module that names openraft.
//! * `sql`: the meaning of a statement; pure. `sql::compat` has the workarounds for DataFusion.
//! * `view`: how a materialized view turns changes into rows; pure.
//! * `region`: a replica of a region: applying entries, flushes, scans, snapshots and repair.
//! * `meta`: the state machine of group 0: the catalog, and the procedures that change it.
//! * `command_kind`: names for the commands of both, which a listener can use.
//! * [`frontend`]: runs clients' statements against the regions.
//! * [`pg`]: the PostgreSQL port.
//! * `fill`: fills views and indexes, and keeps views up to date.
//! * [`kafka`]: a Kafka client.
//! * `source`: reads a topic into the regions of a table, each message once.
//! * `sink`: sends the changed rows of a table or view to a topic.
//! * [`server`]: the node, which assembles all of these.
#![warn(missing_docs, unreachable_pub)]

// A plain `doc(hidden)` would also turn `missing_docs` off.
#[cfg_attr(doc, doc(hidden))]
pub mod access;
#[cfg_attr(doc, doc(hidden))]
pub mod catalog;
pub mod clock;
#[cfg_attr(doc, doc(hidden))]
pub mod command_kind;
pub mod disk;
pub mod error;
pub mod event;
mod fill;
#[cfg_attr(doc, doc(hidden))]
pub mod format;
pub mod frontend;
pub mod kafka;
#[cfg_attr(doc, doc(hidden))]
pub mod log;
#[cfg_attr(doc, doc(hidden))]
pub mod meta;
#[cfg_attr(doc, doc(hidden))]
pub mod metrics;
pub mod net;
pub mod options;
pub mod pg;
#[doc(hidden)]
pub mod protocol;
#[cfg_attr(doc, doc(hidden))]
pub mod raft;
#[cfg_attr(doc, doc(hidden))]
pub mod region;
#[cfg_attr(doc, doc(hidden))]
pub mod rpc;
pub mod server;
mod sink;
#[cfg_attr(doc, doc(hidden))]
pub mod source;
#[cfg_attr(doc, doc(hidden))]
pub mod sql;
mod state_lock;
#[cfg_attr(doc, doc(hidden))]
pub mod storage;
mod task;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod testscripts;
pub mod tls;
pub mod types;
mod view;

pub use error::{Error, Result};
