//! A flipped bit in the files of a running node.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{Local, until};

const ROWS: &str =
    "CREATE TABLE t (k INT PRIMARY KEY, n INT); INSERT INTO t SELECT value, value % 2 FROM generate_series(1, 40)";

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// Flips a bit in each of the node's files whose name ends in one of `kinds`. Returns them with their damaged content.
fn flip(local: &Local, node: usize, kinds: &[&str]) -> Vec<(PathBuf, Vec<u8>)> {
    let all = files_below(&local.path(format!("seedbed-data/data{node}")));
    let mut flipped = Vec::new();
    for kind in kinds {
        let path = all
            .iter()
            .find(|path| path.to_str().unwrap().ends_with(kind))
            .unwrap_or_else(|| panic!("no {kind} in {all:?}"));
        let mut content = fs::read(path).unwrap();
        // In a segment, this byte is in the first header.
        content[9] ^= 1;
        fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(&content[9..10], 9).unwrap();
        content.truncate(64);
        flipped.push((path.clone(), content));
    }
    flipped
}

fn restart_and_read(local: &mut Local) {
    assert_eq!(local.stop(), Some(0));
    local.start(&["--port", "0"]);
    assert_eq!(local.csv("SELECT sum(n) AS n FROM t"), "n\n20\n");
}

#[test]
fn the_last_replica_of_a_shrink_opens_after_a_restart() {
    let mut local = Local::started(3);
    local.csv(&format!("{ROWS}; ADMIN FLUSH TABLE t"));
    // Whichever replica stays, it has a damaged manifest and a damaged log.
    for node in 1..=3 {
        flip(&local, node, &[".delta", ".seg"]);
    }
    local.csv("ADMIN CHECKSUM TABLE t");
    for node in 1..=3 {
        flip(&local, node, &[".checkpoint"]);
    }
    local.csv("ALTER TABLE t SET (replicas = 1); WAIT FOR CLUSTER");
    restart_and_read(&mut local);
}

#[test]
fn the_scrub_repairs_each_kind_of_file() {
    let mut local = Local::started(3);
    local.csv(&format!("{ROWS}; ADMIN FLUSH TABLE t"));
    assert_eq!(local.stop(), Some(0));
    local.write(
        "seedbed-data/node1.toml",
        local.read("seedbed-data/node1.toml") + "\n[options]\nscrub_period_ms = 1000\n",
    );
    local.start(&["--port", "0"]);
    local.csv("ADMIN CHECKSUM TABLE t");

    for (path, damaged) in flip(&local, 1, &["identity", ".seg", ".delta", ".parquet"]) {
        until(&format!("{} is repaired", path.display()), || {
            (!fs::read(&path).is_ok_and(|content| content.starts_with(&damaged))).then_some(())
        });
    }
    restart_and_read(&mut local);
}
