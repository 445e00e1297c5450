//! What protects a node from its clients, and its store from other users.

use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::{Local, postgres};

#[test]
fn a_node_stops_runaway_queries_and_keeps_its_store_private() {
    let local = Local::started(1);
    let run = |sql: &str| postgres::run(TcpStream::connect(local.addr("postgres", 1)).unwrap(), "seedbed", "", sql);

    // This join never awaits, so only a query on another thread can time out.
    let join = "SELECT 1 FROM generate_series(1, 900000) a JOIN generate_series(1, 900000) b ON a.value + b.value < 0";
    assert_eq!(run(&format!("SET statement_timeout = 200; {join}")), "57014");

    // Only a real runtime sorts in spawned tasks.
    let sort = "SELECT value FROM generate_series(1, 100000) ORDER BY repeat(value::text, 1000000000)";
    local.run(&["sql", sort]).fails(&["query_too_large", "query_memory_bytes"]);

    assert_private(&local.path("seedbed-data/data1"));
}

fn assert_private(path: &Path) {
    // The running node may have renamed a temporary file.
    let Ok(found) = path.metadata() else { return assert!(path.extension().is_some(), "{}", path.display()) };
    assert_eq!(found.permissions().mode() & 0o077, 0, "{}", path.display());
    if found.is_dir() {
        path.read_dir().unwrap().for_each(|entry| assert_private(&entry.unwrap().path()));
    }
}
