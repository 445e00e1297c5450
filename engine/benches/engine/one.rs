//! A node and its session. It runs alone, or with two peers in the same process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use engine::catalog::TableDef;
use engine::clock::{Clock, OsClock};
use engine::disk::OsDisk;
use engine::event::Events;
use engine::frontend::{Output, Session};
use engine::net::OsNet;
use engine::options::Options;
use engine::protocol::meta::{MetaAnswer, MetaRequest, ViewPhase};
use engine::protocol::{RegionRequest, Request, Response};
use engine::server::{Node, NodeConfig, Seams};
use engine::types::{NodeId, RegionId};
use seedbed_io::runtime::os::runtime::Runtime;
use tempfile::TempDir;

/// Its number.
pub const NODE: NodeId = NodeId(1);
/// A statement that takes longer than that fails the bench.
pub const WITHIN: Duration = Duration::from_secs(120);

/// Options under which what is loaded becomes one file for each region when it is flushed, and not before.
pub fn one_file() -> Options {
    Options { memtable_bytes: 200 << 20, ..Options::default() }
}

/// The node, its disk, and a session.
pub struct One {
    pub node: Node,
    pub session: Session,
    peers: Vec<Node>,
    // (It ends before its folder goes.)
    runtime: Runtime,
    folder: PathBuf,
    /// Removes the folder, if it is the node's own.
    _own: Option<TempDir>,
}

impl One {
    /// Starts it on an empty disk.
    pub fn start(options: Options, events: Events) -> One {
        let folder = tempfile::tempdir().unwrap();
        let mut one = One::start_in(folder.path(), options, events);
        one._own = Some(folder);
        one
    }

    /// Starts it on an empty disk, with another clock than the system's.
    pub fn with_clock(options: Options, clock: Arc<dyn Clock>) -> One {
        let folder = tempfile::tempdir().unwrap();
        let mut one = One::of(folder.path(), options, Events::of(NODE), clock);
        one._own = Some(folder);
        one
    }

    /// Starts it in `folder`, which is empty or holds the store of an earlier start.
    pub fn start_in(folder: &Path, options: Options, events: Events) -> One {
        One::of(folder, options, events, Arc::new(OsClock))
    }

    fn of(folder: &Path, options: Options, events: Events, clock: Arc<dyn Clock>) -> One {
        let runtime = Runtime::new().unwrap();
        // It calls only itself.
        let nodes = BTreeMap::from([(NODE, "127.0.0.1:1".to_string())]);
        let config = NodeConfig { cluster: "bench".into(), node: NODE, listen: "127.0.0.1:0".into(), nodes, options };
        let node = runtime.block_on(node(folder, config, events, clock));
        let session = node.frontend().session();
        One { node, session, peers: Vec::new(), runtime, folder: folder.to_path_buf(), _own: None }
    }

    /// Starts it with two peers on loopback.
    pub fn of_three(options: &Options) -> One {
        let runtime = Runtime::new().unwrap();
        let own = tempfile::tempdir().unwrap();
        let ports = [1, 2, 3].map(|id| (NodeId(id), std::net::TcpListener::bind("127.0.0.1:0").unwrap()));
        let nodes = BTreeMap::from(ports.map(|(id, port)| (id, port.local_addr().unwrap().to_string())));
        let start = |(&id, listen): (&NodeId, &String)| {
            let folder = own.path().join(id.to_string());
            std::fs::create_dir(&folder).unwrap();
            let config = NodeConfig {
                cluster: "bench".into(),
                node: id,
                listen: listen.clone(),
                nodes: nodes.clone(),
                options: options.clone(),
            };
            runtime.block_on(node(&folder, config, Events::of(id), Arc::new(OsClock)))
        };
        // The first node bootstraps the cluster, so it starts last.
        let mut peers: Vec<Node> = nodes.iter().rev().map(start).collect();
        let node = peers.pop().unwrap();
        let session = node.frontend().session();
        One { node, session, peers, runtime, folder: own.path().to_path_buf(), _own: Some(own) }
    }

    /// Runs `work` to its end.
    pub fn wait<F: Future>(&self, work: F) -> F::Output {
        self.runtime.block_on(work)
    }

    /// Runs a statement; the rows that it gives.
    pub fn sql(&self, sql: &str) -> Vec<RecordBatch> {
        match self.wait(self.session.execute_within(sql, WITHIN)) {
            Ok(Output::Rows { batches, .. }) => batches,
            Ok(_) => Vec::new(),
            Err(err) => panic!("{sql}: {err}"),
        }
    }

    /// Inserts `rows` by one call.
    pub fn load(&self, table: &str, rows: &RecordBatch) {
        let written = self.wait(self.session.insert_within(table, rows.clone(), WITHIN)).unwrap();
        assert_eq!(written, rows.num_rows() as u64);
    }

    /// Its folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// All files of rows.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut folders = vec![self.folder().to_path_buf()];
        let mut files = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension().is_some_and(|extension| extension == "parquet") {
                    files.push(path);
                }
            }
        }
        files.sort_unstable();
        files
    }

    /// The table or view of that name.
    pub fn table(&self, name: &str) -> TableDef {
        let tables = self.wait(self.node.frontend().ask_meta(MetaRequest::Tables, WITHIN)).unwrap();
        let MetaAnswer::Tables(tables) = tables else { panic!("another answer than to the request: {tables:?}") };
        tables.into_iter().find(|table| table.name == name).unwrap()
    }

    /// Makes a view; how long it takes until it may be read.
    pub fn fill(&self, create: &str, view: &str) -> Duration {
        let begun = Instant::now();
        self.sql(create);
        // As WAIT does, which asks ever less often.
        self.wait(async {
            loop {
                let answer = self.node.frontend().ask_meta(MetaRequest::Views, WITHIN).await.unwrap();
                let MetaAnswer::Views(views) = answer else { panic!("another answer than to the request: {answer:?}") };
                let status = views.into_iter().find(|status| status.view.name == view).unwrap();
                if status.state == ViewPhase::Ready {
                    break;
                }
                assert!(status.state == ViewPhase::Filling && begun.elapsed() < WITHIN, "{status:?}");
                seedbed_io::runtime::sleep(Duration::from_millis(1)).await;
            }
        });
        begun.elapsed()
    }

    /// Waits until all that is in `feeder` now is in its `views`. Each must get something of the last rows.
    pub fn follow(&self, feeder: RegionId, views: &[RegionId]) {
        let begun = Instant::now();
        self.wait(async {
            let status = self.node.handle(NodeId(0), Request::Status { region: Some(feeder) }, WITHIN).await.unwrap();
            let Response::Status(status) = status else { panic!("another answer than to the request: {status:?}") };
            let newest = status[0].sequence;
            for view in views {
                loop {
                    let asked = self.node.handle(NodeId(0), RegionRequest::Positions.to(*view), WITHIN).await.unwrap();
                    let Response::Positions(found) = asked else {
                        panic!("another answer than to the request: {asked:?}")
                    };
                    if found.iter().any(|one| one.source.feeder == feeder && one.position.done >= Some(newest)) {
                        break;
                    }
                    assert!(begun.elapsed() < WITHIN, "region {view} does not get to {newest}: {found:?}");
                    seedbed_io::runtime::sleep(Duration::from_millis(1)).await;
                }
            }
        });
    }
}

impl Drop for One {
    fn drop(&mut self) {
        self.node.stop();
        self.peers.iter().for_each(Node::stop);
    }
}

async fn node(folder: &Path, config: NodeConfig, events: Events, clock: Arc<dyn Clock>) -> Node {
    let is_new = folder.read_dir().unwrap().next().is_none();
    let disk = Arc::new(OsDisk::new(folder));
    let bootstraps = is_new && config.node == NODE;
    if is_new {
        Node::init(&config, &*disk).await.unwrap();
    }
    let seams = Seams { disk, net: Arc::new(OsNet), clock, events };
    let (started, node) = tokio::sync::oneshot::channel();
    let members = Node::meta_members(&config);
    seedbed_io::runtime::spawn(Node::run(config, seams, |node| {
        let _ = started.send(node);
    }));
    let node: Node = node.await.unwrap();
    let within = Duration::from_secs(10);
    while bootstraps
        && node
            .handle(NodeId(0), RegionRequest::InitGroup { members: members.clone() }.to(RegionId::META), within)
            .await
            .is_err()
    {
        seedbed_io::runtime::sleep(Duration::from_millis(10)).await;
    }
    node
}
