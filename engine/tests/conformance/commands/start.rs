use std::fs;
use std::net::{TcpListener, TcpStream};

use super::{Local, until};

#[test]
fn one_command_creates_a_store_and_reopens_it() {
    let mut local = Local::new();
    assert_eq!(local.run(&["sql", "SELECT 1"]).code, Some(2));
    let banner = local.start(&["--port", "0"]);
    let url = format!("psql postgresql://seedbed@{}/seedbed", local.addr("postgres", 1));
    assert!(banner.contains("(created)") && banner.contains(&url) && url.contains("@127.0.0.1:"), "{banner}");
    local.csv("CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (7)");
    local.run(&["start"]).fails(&["another process"]);
    local.kill();

    local.run(&["start", "--nodes", "3"]).fails(&["holds a cluster of 1 node"]);
    let squatter = TcpListener::bind(local.addr("postgres", 1)).unwrap();
    local.run(&["start"]).fails(&["is in use", "--port"]);
    assert!(local.start(&["--port", "0"]).contains("(reopened)"));
    drop(squatter);
    assert_eq!(local.csv("SELECT * FROM t"), "k\n7\n");
    assert_eq!(local.stop(), Some(0));
    local.assert_quiet_server();

    // A lost store is not replaced by an empty one.
    fs::remove_dir_all(local.path("seedbed-data/data1")).unwrap();
    local.run(&["start"]).fails(&["there is no folder"]);
}

#[test]
fn a_folder_with_other_files_is_left_alone() {
    let local = Local::new();
    local.write("notes.txt", "mine");
    local.run(&["start", "."]).fails(&["notes.txt", "empty folder"]);
    assert_eq!(fs::read_dir(local.path(".")).unwrap().count(), 1);
}

#[test]
fn the_files_of_the_finder_stop_no_start() {
    let mut local = Local::new();
    fs::create_dir(local.path("seedbed-data")).unwrap();
    local.write("seedbed-data/.DS_Store", "");
    assert!(local.start(&["--port", "0"]).contains("(created)"));
    assert_eq!(local.stop(), Some(0));

    local.write("seedbed-data/data1/replicas/.DS_Store", "");
    assert!(local.start(&["--port", "0"]).contains("(reopened)"));
}

#[test]
fn an_interrupted_creation_is_completed() {
    let mut local = Local::new();
    fs::create_dir_all(local.path("half done/certs")).unwrap();
    local.write("half done/new", "local-1-1 1\n");
    local.write("half done/certs/ca.key", "cut off");
    assert!(local.start(&["half done", "--port", "0"]).contains("--config 'half done/node1.toml'"));
    local.run(&["sql", "--config", "half done", "SHOW TABLES"]).ok();
}

#[test]
fn three_nodes_serve_while_one_is_down_and_end_with_their_parent() {
    let mut local = Local::started(3);
    local.csv("CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1)");
    local.kill_node(1);
    until("the death is reported", || local.read("server.err").contains("node 1 ended").then_some(()));
    let moved = local.run(&["sql", "INSERT INTO t VALUES (2)"]);
    assert_eq!(moved.err, "seedbed: node 1 does not answer; using node 2\n");
    assert_eq!(moved.ok(), "1 rows\n");
    local.run(&["sql", "--node", "1", "SELECT 1"]).fails(&["[busy]", "cannot be reached"]);

    // The orphans stop by themselves, and the next start waits for that.
    local.kill();
    assert!(local.start(&[]).contains("3 nodes"));
    assert_eq!(local.csv("SELECT count(*) AS n FROM t"), "n\n2\n");
    assert_eq!(local.stop(), Some(0));
    assert!((1..=3).all(|node| TcpStream::connect(local.addr("nodes", node)).is_err()));
    local.run(&["sql", "SELECT 1"]).fails(&["none of the 3 nodes"]);
}

#[test]
fn a_removed_node_is_neither_launched_nor_offered() {
    let mut local = Local::started(4);
    local.run(&["sql", "--node", "2", "ADMIN REMOVE NODE 1; WAIT FOR CLUSTER TIMEOUT '2m'"]).ok();
    until("the removal is marked", || local.path("seedbed-data/node1.removed").exists().then_some(()));
    assert_eq!(local.stop(), Some(0));

    let banner = local.start(&[]);
    assert!(banner.contains("3 nodes") && !banner.contains(&local.addr("postgres", 1)), "{banner}");
    assert!(!local.path("seedbed-data/node1.pid").exists());
}
