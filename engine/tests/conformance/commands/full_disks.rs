//! Nodes on small file systems. The test runs itself again in a mount namespace, where it can mount them.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::process::Command;

use super::{Local, until};

/// Set for the run inside the namespace.
const INSIDE: &str = "SEEDBED_TEST_HAS_MOUNTS";

const DISK_BYTES: u64 = 16 << 20;
const RESERVE_BYTES: u64 = DISK_BYTES / 16;
/// Three tables fit a disk, and four do not.
const TABLE_BYTES: u64 = DISK_BYTES / 4;

const OPTIONS: &str = "
[options]
memtable_rows = 10
raft_keep_entries = 1
log_segment_bytes = 65536
compaction_active_runs = 64
compaction_small_files = 64
node_dead_ms = 5000
";

#[test]
fn a_repair_leaves_the_reserve_and_full_disks_still_serve_reads() {
    with_mounts("a_repair_leaves_the_reserve_and_full_disks_still_serve_reads", repair_and_fill_the_disks);
}

#[test]
fn a_follower_without_room_for_a_snapshot_does_not_stay_behind() {
    with_mounts("a_follower_without_room_for_a_snapshot_does_not_stay_behind", leave_a_follower_behind);
}

/// Runs the test of this name again in a namespace, where it calls `test`. Without a namespace, only CI fails.
fn with_mounts(name: &str, test: fn()) {
    if std::env::var_os(INSIDE).is_some() {
        return test();
    }
    let name = format!("commands::full_disks::{name}");
    let in_namespace = || {
        let mut command = Command::new("unshare");
        command.arg("-Urm");
        command
    };
    let folder = tempfile::tempdir().unwrap();
    let probe = in_namespace().args(["mount", "-t", "tmpfs", "tmpfs"]).arg(folder.path()).output();
    if !probe.as_ref().is_ok_and(|probe| probe.status.success()) {
        let why = format!("`unshare -Urm` cannot mount a tmpfs: {probe:?}");
        assert!(std::env::var_os("CI").is_none_or(|ci| ci != "true"), "{why}");

        // The harness hides what `eprintln!` prints in a test that passes.
        let mut stderr = std::io::stderr();
        return writeln!(stderr, "SKIPPED {name}: {why}").unwrap();
    }

    // The inner run cannot delete its mount points.
    let mut inner = in_namespace();
    inner.arg(std::env::current_exe().unwrap()).args(["--exact", &name]).env(INSIDE, "1").env("TMPDIR", folder.path());
    let ran = inner.output().unwrap();
    let out = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && out.contains("1 passed"), "{out}{}", String::from_utf8_lossy(&ran.stderr));
}

fn four_small_disks() -> Local {
    let mut local = Local::started(4);
    assert_eq!(local.stop(), Some(0));
    (1..=4).for_each(|node| move_to_small_disk(&local, node));
    local.start(&[]);
    local
}

fn create_table(local: &Local, table: &str, bytes: u64) {
    local.csv(&format!("CREATE TABLE {table} (k BIGINT, s STRING)"));
    let size = format!("SELECT max(sst_bytes) FROM sys.regions WHERE table_name = '{table}'");
    let rows = "SELECT value % 10, string_agg(CAST(random() AS STRING), '') FROM generate_series(1, 15000) GROUP BY 1";
    while number(local, &size) < bytes {
        local.csv(&format!("INSERT INTO {table} {rows}; ADMIN FLUSH TABLE {table}"));
    }
}

fn leave_a_follower_behind() {
    let local = four_small_disks();
    create_table(&local, "t", TABLE_BYTES);
    let follower = number(&local, "SELECT min(node) FROM sys.regions WHERE table_name = 't' AND NOT is_leader");

    // The node keeps twice its reserve, so meta finds no trouble with it. A second copy of the table does not fit.
    let free = number(&local, &format!("SELECT free_bytes FROM sys.nodes WHERE node = {follower}"));
    let filler = vec![1; (free - 2 * RESERVE_BYTES) as usize];
    local.write(&format!("seedbed-data/data{follower}/filler"), filler);

    // The others purge the entries that it misses.
    local.csv(&format!("ADMIN CLOSE REPLICA OF TABLE t ON NODE {follower}"));
    for _ in 0..30 {
        local.csv("INSERT INTO t SELECT value, 'a' FROM generate_series(1, 10)");
    }
    local.csv(&format!("ADMIN OPEN REPLICA OF TABLE t ON NODE {follower}"));

    // It is rebuilt on the free node, unless the leader still had its entries.
    let replicas = "SELECT node, applied FROM sys.regions WHERE table_name = 't' ORDER BY node";
    let current = "SELECT count(applied) FROM sys.regions WHERE table_name = 't' GROUP BY applied ORDER BY 1 DESC";
    // The outer run shows this after a failure.
    let mut stderr = std::io::stderr();
    until("three replicas have the same entry", || {
        writeln!(stderr, "{:?}", local.csv(replicas)).unwrap();
        (number(&local, current) == 3).then_some(())
    });
}

fn repair_and_fill_the_disks() {
    let mut local = four_small_disks();

    // Each node gets three of the four tables.
    for table in ["t", "u", "v", "w"] {
        create_table(&local, table, TABLE_BYTES);
    }
    let rows = number(&local, "SELECT count(*) FROM t");

    // The replicas of a dead node fit nowhere.
    local.kill_node(4);
    let waiting = "SELECT count(*) FROM sys.nodes WHERE node = 4 AND waits_for LIKE 'free disk space%'";
    until("the repair waits for room", || (number(&local, waiting) == 1).then_some(()));
    assert_eq!(number(&local, "SELECT replicas FROM sys.nodes WHERE node = 4"), 3);
    assert!(number(&local, "SELECT min(free_bytes) FROM sys.nodes") >= RESERVE_BYTES);
    local.csv("INSERT INTO t VALUES (1, 'a')");

    // Some of them fit after a drop.
    local.csv("DROP TABLE w");
    let left = "SELECT replicas FROM sys.nodes WHERE node = 4";
    until("a replica is rebuilt", || (number(&local, left) < 2).then_some(()));

    // Another program takes the last byte of every disk.
    assert_eq!(local.stop(), Some(0));
    fill_the_disks(&local);
    local.start(&[]);
    assert_eq!(number(&local, "SELECT count(*) FROM t"), rows + 1);

    // A node that was stopped during a drop or a copy deletes those files after its start, which gives it room again.
    let refused = until("a write is refused", || {
        fill_the_disks(&local);
        Some(local.run(&["sql", "INSERT INTO t VALUES (2, 'a')"])).filter(|ran| ran.code != Some(0))
    });
    refused.fails(&["storage_full"]);
}

fn fill_the_disks(local: &Local) {
    for node in 1..=4 {
        let path = local.path(format!("seedbed-data/data{node}/filler"));
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        let full = std::iter::repeat_with(|| file.write_all(&[1; 4096])).find_map(Result::err).unwrap();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
    }
}

/// Puts the store of a stopped node on a tmpfs, and gives the node options that suit its size.
fn move_to_small_disk(local: &Local, node: usize) {
    let (data, config) = (format!("seedbed-data/data{node}"), format!("seedbed-data/node{node}.toml"));
    let old = format!("old{node}");
    fs::rename(local.path(&data), local.path(&old)).unwrap();
    fs::create_dir(local.path(&data)).unwrap();
    let options = format!("size={DISK_BYTES},mode=700");
    assert!(local.command("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs", &data]).status().unwrap().success());
    assert!(local.command("cp").args(["-a", &format!("{old}/."), &data]).status().unwrap().success());
    local.write(&config, local.read(&config) + OPTIONS);
}

/// The one value that a query returns.
#[track_caller]
fn number(local: &Local, query: &str) -> u64 {
    let csv = local.csv(query);
    csv.lines().nth(1).and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("{query}: {csv}"))
}
