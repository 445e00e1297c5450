//! The upgrade promise: the golden store of each format opens with its answers, and a store of a later format is left alone.
//!
//! `scenarios/data/store-vN.tar.gz` holds a one-node and a three-node cluster, `queries.sql`, and the answers in `expected.txt`.
//! Faults during the upgrade are the scenario `stores_of_format_1_upgrade_through_a_power_loss`.
//!
//! With the variable `ONLY_QUICK`, which `cargo test-quick` sets, only the first and the current format run on three nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::catalog::{PlanVersion, TableDef};
use engine::disk::{read_whole, write_atomically};
use engine::event::Events;
use engine::format::STORE_FORMAT;
use engine::options::Options;
use engine::protocol::{Request, Response};
use engine::server::{Node, NodeConfig, Seams, print_rows};
use engine::storage::manifest::Manifest;
use engine::types::NodeId;
use libtest_mimic::{Arguments, Trial};
use madsim::runtime::Runtime;
use madsim::time::sleep;
use sim::internal::{Archive, Cluster, Plan, SimDisk};

const N1: NodeId = NodeId(1);

fn main() {
    let is_quick = std::env::var_os("ONLY_QUICK").is_some();
    let mut tests = Vec::new();
    for format in 1..=STORE_FORMAT {
        let name = format!("the_golden_store_of_format_{format}_opens_resumes_and_takes_writes");
        tests.push(trial(format!("{name}_on_one_node"), move || simulate(gives_its_answers(format, 1))));
        if !is_quick || format == 1 || format == STORE_FORMAT {
            tests.push(trial(format!("{name}_on_three_nodes"), move || simulate(gives_its_answers(format, 3))));
        }
    }
    tests.extend([
        trial("each_view_of_the_golden_stores_encodes_to_its_old_bytes", views_encode_to_their_old_bytes),
        trial("a_store_of_a_newer_format_is_refused_and_no_byte_of_it_changes", || simulate(newer_store_is_refused())),
        trial("a_file_of_a_later_version_stops_the_node_and_costs_no_replica", later_file_stops_the_node),
    ]);
    libtest_mimic::run(&Arguments::from_args(), tests).exit();
}

/// The test gets a thread of its own, because `RUST_MIN_STACK` does not apply to the main thread.
fn trial(name: impl Into<String>, test: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(name, move || match std::thread::spawn(test).join() {
        Ok(()) => Ok(()),
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

fn simulate<T>(test: impl Future<Output = T>) -> T {
    Runtime::new().block_on(test)
}

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/data")
}

/// A cluster on a golden store. Its nodes run from the caller's next `await` on.
async fn start(format: u32, nodes: u32) -> Cluster {
    let folder = if nodes == 1 { "one" } else { "three" };
    let text = format!(
        "# A golden store.\ntitle = \"it opens\"\n[cluster]\nnodes = {nodes}\noptions = {{ fill_stale_ms = 0 }}\n\
         store = {{ file = \"store-v{format}.tar.gz\", folder = \"store-v{format}/{folder}\" }}\n[expect]\nholds = [\"SELECT 1\"]"
    );
    let scenario =
        sim::internal::Scenario::parse(&text, "store.toml", "store", &data()).unwrap_or_else(|err| panic!("{err}"));
    let plan = Plan::resolve(&scenario, 1);
    Cluster::start_alone(&plan, &data()).await.unwrap()
}

/// The answer as `seedbed sql` prints it.
async fn sql(cluster: &Cluster, sql: &str) -> engine::Result<String> {
    let request = Request::Sql { session: 0, sql: sql.to_string() };
    let Response::Sql(answer) = cluster.call(N1, request, Duration::from_secs(90)).await? else { panic!("{sql}") };
    match (answer.rows, answer.affected) {
        (Some(rows), _) => print_rows(&rows),
        (None, Some(rows)) => Ok(format!("{rows} rows")),
        (None, None) => Ok("done".to_string()),
    }
}

/// The first cell of the answer.
async fn cell(cluster: &Cluster, query: &str) -> String {
    sql(cluster, query).await.unwrap().lines().nth(3).unwrap().replace(['|', ' '], "")
}

/// Replaces `@name` with the newest job of that view or index.
async fn with_job(cluster: &Cluster, line: &str) -> String {
    let Some(view) = line.split(' ').find_map(|word| word.strip_prefix('@')) else { return line.to_string() };
    line.replace(
        &format!("@{view}"),
        &cell(cluster, &format!("SELECT max(job_id) FROM sys.fills WHERE split_part(object, ' ', 1) = '{view}'")).await,
    )
}

/// Waits until no ready view lags, twice in a row: a view on a view begins to lag when the other one has caught up.
async fn settle(cluster: &Cluster) {
    let lagging = "SELECT count(*) FROM sys.fills WHERE kind <> 'index' AND state = 'ready' AND coalesce(lag, 1) > 0";
    let mut level = 0;
    for _ in 0..150 {
        level = if cell(cluster, lagging).await == "0" { level + 1 } else { 0 };
        if level == 2 {
            return;
        }
        sleep(Duration::from_millis(200)).await;
    }
    panic!("the views still lag");
}

/// The cells of an answer. The program that wrote an old store called a REAL a FLOAT.
fn cells(answer: &str) -> Vec<String> {
    let rows = answer.lines().filter(|line| !line.starts_with("+-"));
    rows.flat_map(|row| row.split('|')).map(|cell| cell.trim().replace(" FLOAT", " REAL")).collect()
}

async fn gives_its_answers(format: u32, nodes: u32) {
    let archive = Archive::read(&data().join(format!("store-v{format}.tar.gz"))).unwrap();
    let text = |name| String::from_utf8(archive.file(&format!("store-v{format}/{name}")).unwrap().to_vec()).unwrap();
    let cluster = start(format, nodes).await;
    // Every region elects a leader.
    sleep(Duration::from_secs(15)).await;
    let mut found = Vec::new();
    for line in text("queries.sql").lines() {
        if line == "-- settle" {
            settle(&cluster).await;
        } else if !line.starts_with("--") {
            let answer = sql(&cluster, &with_job(&cluster, line).await).await.unwrap_or_else(|err| err.to_string());
            found.push(format!("{line}\n{answer}"));
        }
    }
    let expected = format!("\n{}", text("expected.txt").trim_end());
    let expected: Vec<&str> = expected.split("\n> ").skip(1).collect();
    for (found, expected) in found.iter().zip(&expected) {
        assert!(
            cells(found) == cells(expected),
            "format {format}, {nodes} nodes: found\n{found}\nexpected\n{expected}"
        );
    }
    assert_eq!(found.len(), expected.len());
    cluster.assert_no_violation();
    for node in cluster.ids() {
        assert_eq!(files(cluster.disk(node)).await["format"], format!("{STORE_FORMAT}\n"));
    }
}

/// A view's version and stages are fields in memory, and a comment before its query on disk.
fn views_encode_to_their_old_bytes() {
    let views = (1..=STORE_FORMAT).flat_map(|format| simulate(stored_views(format)));
    let mut found = Vec::new();
    for (table, bytes) in views {
        assert!(postcard::to_vec(&table).unwrap() == bytes, "view {} has other bytes", table.name);
        found.extend(table.view);
    }
    assert!(found.iter().any(|view| view.version == PlanVersion::FIRST));
    assert!(found.iter().any(|view| view.heals && view.stage.is_some()));
}

/// The definitions of views in the manifests of a golden store, each with its bytes.
async fn stored_views(format: u32) -> Vec<(TableDef, Bytes)> {
    let cluster = start(format, 1).await;
    let (files, disk) = (cluster.disk(N1).files(), cluster.disk(N1).copy().mount());
    let mut views = Vec::new();
    for folder in files.iter().filter_map(|file| file.path.strip_suffix("/manifest/CURRENT")) {
        let manifest = Manifest::open(disk.clone(), folder, &Options::default(), Events::of(N1)).await.unwrap();
        let bytes = manifest.expect("it has the file CURRENT").state().past.definition.clone();
        let table: TableDef = postcard::from_bytes(&bytes).unwrap();
        if table.view.is_some() {
            views.push((table, bytes));
        }
    }
    views
}

async fn files(disk: &SimDisk) -> BTreeMap<String, Bytes> {
    let (mounted, mut files) = (disk.copy().mount(), BTreeMap::new());
    for file in disk.files() {
        files.insert(file.path.clone(), read_whole(mounted.as_ref(), &file.path).await.unwrap());
    }
    files
}

/// The three nodes of format 1, after `change` gave a file of n1 other content and n1 was started on it.
async fn start_changed(path: &str, change: impl FnOnce(&mut Vec<u8>)) -> (Cluster, BTreeMap<String, Bytes>) {
    let cluster = start(1, 3).await;
    cluster.kill(N1, false);
    let mut bytes = files(cluster.disk(N1)).await.remove(path).unwrap_or_default().to_vec();
    change(&mut bytes);
    write_atomically(cluster.disk(N1).mount().as_ref(), path, bytes.into()).await.unwrap();
    let before = files(cluster.disk(N1)).await;
    cluster.boot(N1);
    sleep(Duration::from_secs(20)).await;
    (cluster, before)
}

async fn newer_store_is_refused() {
    let newer = STORE_FORMAT + 1;
    let (cluster, before) = start_changed("format", |bytes| *bytes = format!("{newer}\n").into()).await;
    let [(N1, stop)] = &cluster.stopped()[..] else { panic!("n1 runs") };
    let told = format!("[mismatch] the store has format {newer}, and this program reads formats up to {STORE_FORMAT}");
    assert!(stop.0.to_string().starts_with(&told), "{stop}");

    let nodes = cluster.ids().into_iter().map(|node| (node, format!("{node}:7000"))).collect();
    let options = cluster.options().clone();
    let config = NodeConfig { cluster: "store-three".into(), node: N1, listen: "n1:7000".into(), nodes, options };
    let (disk, clock) = (cluster.disk(N1).mount(), Arc::new(cluster.clock(N1).clone()));
    assert_eq!(Node::init(&config, disk.as_ref()).await, Err(stop.0.clone()));
    let seams = Seams { disk, net: cluster.net().boot(N1), clock, events: Events::of(N1) };
    assert_eq!(Node::join(&config, &seams, Duration::from_secs(10)).await, Err(stop.0.clone()));
    assert!(files(cluster.disk(N1)).await == before, "a file has changed");
}

fn later_file_stops_the_node() {
    fn next_catalog(bytes: &mut Vec<u8>) {
        bytes.truncate(bytes.len() - 4);
        let (_, machine) =
            postcard::take_from_bytes::<(Option<engine::types::LogId>, engine::raft::Membership, usize)>(bytes)
                .unwrap();
        let version = bytes.len() - machine.len();
        bytes[version] += 1;
        bytes.extend(crc32fast::hash(bytes).to_le_bytes());
    }
    let next_magic: fn(&mut Vec<u8>) = |bytes| bytes[3] += 1;
    for (path, change) in [
        ("replicas/8/manifest/CURRENT", next_magic),
        ("replicas/8/manifest/00000000000000000002.delta", next_magic),
        ("replicas/1/catalog", next_catalog as fn(&mut Vec<u8>)),
    ] {
        simulate(async {
            let (cluster, before) = start_changed(path, change).await;
            let [(N1, stop)] = &cluster.stopped()[..] else { panic!("n1 runs with another version of {path}") };
            assert!(stop.0.code() == "mismatch" && stop.0.to_string().contains("is of another format"), "{stop}");
            cluster.assert_no_violation();
            assert_eq!(files(cluster.disk(N1)).await[path], before[path]);
        });
    }
}
