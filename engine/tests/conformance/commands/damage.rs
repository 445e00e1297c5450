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

#[test]
fn a_move_keeps_the_old_replica_while_its_copy_is_damaged() {
    let mut local = Local::started(2);
    assert_eq!(local.stop(), Some(0));
    for node in 1..=2 {
        let config = format!("seedbed-data/node{node}.toml");
        let options = "raft_keep_entries = 1\nsnapshot_chunk_bytes = 64\ncompaction_active_runs = 64";
        local.write(&config, format!("{}\n[options]\n{options}\ncompaction_small_files = 64\n", local.read(&config)));
    }
    local.start(&["--port", "0"]);
    local.csv("CREATE TABLE t (k INT PRIMARY KEY, n INT) WITH (replicas = 1)");
    for first in (0..8).map(|file| 100 * file) {
        local
            .csv(&format!("INSERT INTO t SELECT value + {first}, 1 FROM generate_series(1, 100); ADMIN FLUSH TABLE t"));
    }

    // A move may end before the bit flips. The replica then moves back.
    until("a bit flips in the copy", || {
        let place = local.csv("SELECT node FROM sys.regions WHERE table_name = 't'");
        let (from, to) = if place == "node\n1\n" { (1, 2) } else { (2, 1) };
        let statement = format!("ADMIN MOVE REPLICA OF TABLE t REGION 0 FROM NODE {from} TO NODE {to}");
        std::thread::scope(|scope| {
            let moving = scope.spawn(|| local.run(&["sql", &statement]));
            let mut attempts = std::iter::from_fn(|| (!moving.is_finished()).then(|| flip_received_file(&local, to)));
            attempts.find(|flipped| flipped.is_some()).flatten()
        })
    });
    assert_eq!(local.csv("SELECT sum(n) AS n FROM t"), "n\n800\n");
    local.csv("ADMIN CHECKSUM TABLE t");
}

/// Flips a bit in the first file of a snapshot, after the node has verified its checksum and gone on to the next.
fn flip_received_file(local: &Local, node: usize) -> Option<()> {
    std::thread::sleep(std::time::Duration::from_millis(1));
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut folders = entries(local.path(format!("seedbed-data/data{node}/replicas"))).flat_map(entries);
    let is_incoming = |folder: &Path| folder.file_name().unwrap().to_str().unwrap().starts_with("incoming");
    let incoming = folders.find(|folder| is_incoming(folder) && folder.join("1").exists())?;
    let file = fs::OpenOptions::new().read(true).write(true).open(incoming.join("0")).ok()?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, 9).ok()?;
    file.write_all_at(&[byte[0] ^ 1], 9).ok()
}
