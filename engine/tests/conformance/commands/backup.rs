use std::fs;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{Local, postgres, until};

/// Every type, merge mode and kind of definition. The folder `backup-v1` is a backup of it.
const DEFINE: &str = r#"
    CREATE TABLE types (k INT PRIMARY KEY, b BOOLEAN, i TINYINT, u BIGINT UNSIGNED, f REAL, d DOUBLE, n DECIMAL(38, 10),
        s STRING DEFAULT 'it''s', y BINARY, day DATE, t0 TIMESTAMP(0), t9 TIMESTAMP(9)) PARTITION ON COLUMNS (k) (k < 2, k >= 2);
    INSERT INTO types VALUES (1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL), (2, true, -128,
        18446744073709551615, '-inf', 'NaN', '-1234567890123456789012345678.0123456789', '', X'00ff', '0001-01-01',
        '9999-12-31 23:59:59', '1969-12-31 23:59:59.999999999');
    CREATE TABLE "Log/ü" ("from" STRING PRIMARY KEY, n INT) WITH (merge_mode = 'append', replicas = 1);
    INSERT INTO "Log/ü" VALUES ('a', 1), ('a', 1), ('a', 2);
    CREATE TABLE empty (at TIMESTAMP(3), TIME INDEX (at)) WITH (ttl = '30d');
    CREATE TABLE orders (id INT PRIMARY KEY, amount INT);
    INSERT INTO orders SELECT value, value % 7 FROM generate_series(1, 100);
    DELETE FROM orders WHERE id > 90;
    CREATE INDEX by_amount ON orders (amount);
    CREATE MATERIALIZED VIEW large AS SELECT * FROM orders WHERE amount > 4;
    WAIT FOR MATERIALIZED VIEW large;
    CREATE MATERIALIZED VIEW counted AS SELECT amount, count(*) AS n FROM large GROUP BY amount;
    WAIT FOR MATERIALIZED VIEW counted;
    WAIT FOR INDEX by_amount ON orders;
    ALTER TABLE orders ADD COLUMN note STRING DEFAULT 'old';
    CREATE USER root PASSWORD 'sesame' ROLE admin;
    CREATE USER ann PASSWORD 'lily' ROLE read_only"#;

const READ: &str = r#"
    SELECT * FROM types ORDER BY k; SELECT * FROM "Log/ü" ORDER BY n;
    SELECT count(*) AS n, sum(amount) AS total, min(note) AS note FROM orders;
    SELECT * FROM large ORDER BY id LIMIT 2; SELECT * FROM counted ORDER BY amount;
    SELECT object, state FROM sys.fills ORDER BY 1;
    SELECT table_name, options, regions FROM sys.tables ORDER BY 1"#;

const EXPECTED: &str = r#"k,b,i,u,f,d,n,s,y,day,t0,t9
1,,,,,,,,,,,
2,true,-128,18446744073709551615,-inf,NaN,-1234567890123456789012345678.0123456789,"",\x00ff,0001-01-01,9999-12-31T23:59:59,1969-12-31T23:59:59.999999999
from,n
a,1
a,1
a,2
n,total,note
90,273,old
id,amount
5,5
6,6
amount,n
5,13
6,13
object,state
by_amount on orders,ready
counted,ready
large,ready
table_name,options,regions
Log/ü,merge_mode = append,1
counted,"",1
empty,ttl = 30d,1
large,"",1
orders,"",1
types,"",2
"#;

#[track_caller]
fn check_restored(local: &Local) {
    assert_eq!(local.csv(READ), EXPECTED);
    let connect = || TcpStream::connect(local.addr("postgres", 1)).unwrap();
    assert_eq!(postgres::run(connect(), "ann", "lily", "DROP TABLE empty"), "42501");
    assert_eq!(local.csv("INSERT INTO types (k) VALUES (3); SELECT s FROM types WHERE k = 3"), "s\nit's\n");
}

#[test]
fn a_backup_of_three_nodes_restores_on_one() {
    let source = Local::started(3);
    source.csv(DEFINE);
    let lone = source.csv("SELECT node FROM sys.regions WHERE table_name = 'Log/ü'");
    source.kill_node(if lone == "node\n1\n" { 2 } else { 1 });
    let saved = source.run(&["backup", "copy"]).ok();
    assert!(saved.ends_with("saved 4 tables with 95 rows, 2 views, 1 index and 2 users in copy\n"), "{saved}");
    assert_eq!(source.csv("SELECT pin FROM sys.pins WHERE pin LIKE 'backup%'"), "pin\n");
    assert!(
        source.read("copy/manifest.json").contains("replicas = 1")
            && !source.read("copy/manifest.json").contains("lily")
    );
    source.run(&["backup", "copy"]).fails(&["needs an empty folder"]);

    let (target, copy) = (Local::started(1), source.path("copy"));
    let restore = || target.run(&["restore", copy.to_str().unwrap()]);
    let last = fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path()).max().unwrap();
    let flip = || {
        let mut bytes = fs::read(&last).unwrap();
        bytes[20] ^= 1;
        fs::write(&last, bytes).unwrap();
    };
    flip();
    restore().fails(&["[damaged]", ".parquet"]);
    flip();
    target.csv("CREATE TABLE counted (k INT PRIMARY KEY)");
    restore().fails(&["[duplicate_table] counted already exists"]);
    target.run(&["restore", "."]).fails(&["did not finish"]);
    assert_eq!(target.csv("DROP TABLE counted; SHOW TABLES"), "table_name\n");
    restore().ok();
    check_restored(&target);
}

#[test]
fn a_backup_restores_views_with_stages_and_with_errors() {
    let source = Local::started(1);
    source.csv(
        "CREATE TABLE t (k INT PRIMARY KEY, g INT); INSERT INTO t VALUES (0, 1), (1, 2), (2, 2);
        CREATE MATERIALIZED VIEW most AS
            SELECT b.k, count(*) AS n FROM t a JOIN t b ON a.g = b.k GROUP BY b.k ORDER BY n DESC LIMIT 1;
        CREATE MATERIALIZED VIEW shares WITH (on_error = 'heal') AS SELECT sum(6 / k) AS s FROM t;
        CREATE INDEX by_n ON most (n); CREATE INDEX by_s ON shares (s)",
    );
    assert!(source.run(&["backup", "copy"]).ok().contains("2 views, 2 indexes"));

    let target = Local::started(1);
    target.run(&["restore", source.path("copy").to_str().unwrap()]).ok();
    let read = "DELETE FROM t WHERE k = 0; FLUSH; SELECT * FROM most, shares";
    assert_eq!(target.csv(read), "k,n,s\n2,2,9\n");
    let indexes =
        "SELECT table_name, index_name, is_ready FROM sys.indexes ORDER BY 1; SELECT s FROM shares WHERE s = 9";
    assert_eq!(target.csv(indexes), "table_name,index_name,is_ready\nmost,by_n,true\nshares,by_s,true\ns\n9\n");
}

#[test]
fn a_restored_view_keeps_its_meaning_after_its_tables_have_changed() {
    let source = Local::started(1);
    source.csv(
        "CREATE TABLE a (k INT PRIMARY KEY, spare INT); INSERT INTO a VALUES (1, 0), (3, 0);
        CREATE TABLE b (k INT PRIMARY KEY, name STRING); INSERT INTO b VALUES (1, 'x');
        CREATE MATERIALIZED VIEW ambiguous AS SELECT name FROM a JOIN b ON a.k = b.k;
        CREATE MATERIALIZED VIEW matched AS SELECT count(*) AS pairs FROM a NATURAL JOIN b;
        CREATE MATERIALIZED VIEW dropped AS WITH a AS (SELECT k, spare FROM a) SELECT sum(k) AS total FROM a;
        ALTER TABLE a ADD COLUMN name STRING; ALTER TABLE a DROP COLUMN spare",
    );
    source.run(&["backup", "copy"]).ok();

    let target = Local::started(1);
    target.run(&["restore", source.path("copy").to_str().unwrap()]).ok();
    assert_eq!(target.csv("SELECT * FROM ambiguous, matched, dropped"), "name,pairs,total\nx,1,4\n");
}

#[test]
fn a_restore_that_waits_lifts_the_rate_limits_of_its_own_fills() {
    let local = Local::started(1);
    let define = |table: &str| {
        local.csv(&format!(
            "CREATE TABLE {table} (k INT PRIMARY KEY); INSERT INTO {table} SELECT * FROM generate_series(1, 300);
             CREATE MATERIALIZED VIEW of_{table} WITH (fill_rate_limit = 1) AS SELECT k FROM {table}"
        ))
    };
    let restore = |options: &[&str]| {
        local.csv("DROP MATERIALIZED VIEW of_saved; DROP TABLE saved");
        local.run(&[&["restore", "copy"], options].concat()).ok();
    };
    let jobs = || local.csv("SELECT object, state, rate_limit FROM sys.fills ORDER BY 1");
    let both_limited = "object,state,rate_limit\nof_other,filling,1\nof_saved,filling,1\n";
    define("saved");
    local.run(&["backup", "copy"]).ok();
    define("other");

    restore(&["--no-wait"]);
    assert_eq!(jobs(), both_limited);
    restore(&[]);
    assert_eq!(jobs(), "object,state,rate_limit\nof_other,filling,1\nof_saved,ready,\n");
    local.csv("REFILL MATERIALIZED VIEW of_saved");
    assert_eq!(jobs(), both_limited);
}

#[test]
fn a_backup_of_format_1_restores_and_a_newer_one_is_refused() {
    let local = Local::started(1);
    local.write("manifest.json", r#"{"format": 4}"#);
    local.run(&["restore", "."]).fails(&["[mismatch] the backup has format 4"]);
    local.run(&["restore", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/commands/backup-v1")]).ok();
    check_restored(&local);
}

#[test]
fn a_backup_during_writes_has_each_region_at_one_moment() {
    let mut local = Local::started(1);
    local.stop();
    // Many pages, and no old version is kept for a reader without a pin.
    let options = "[options]\nscan_batch_rows = 2\nversion_keep_ms = 0\nmemtable_rows = 500\n[tls]";
    local.edit("seedbed-data/node1.toml", "seedbed-data/node1.toml", "[tls]", options);
    local.start(&[]);
    local.csv("CREATE TABLE t (k INT PRIMARY KEY, round BIGINT)");
    let (acknowledged, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let before = std::thread::scope(|scope| {
        scope.spawn(|| {
            // A scan passes over the newer versions too, and with such small pages it could not keep up for ever.
            for round in (1..=30).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                local.csv(&format!("INSERT INTO t SELECT value, {round} FROM generate_series(1, 1000)"));
                acknowledged.store(round, Ordering::SeqCst);
            }
        });
        let _ends_the_writer = scopeguard::guard((), |()| is_done.store(true, Ordering::SeqCst));
        let before =
            until("rows were written", || Some(acknowledged.load(Ordering::SeqCst)).filter(|round| *round > 1));
        local.run(&["backup", "copy"]).ok();
        before
    });
    local.csv("DROP TABLE t");
    local.run(&["restore", "copy"]).ok();
    let query = format!("SELECT count(*) AS n, count(DISTINCT round) AS rounds FROM t WHERE round >= {before}");
    assert_eq!(local.csv(&query), "n,rounds\n1000,1\n");
}

#[test]
fn a_restore_creates_the_users_before_any_row() {
    let source = Local::started(1);
    source.csv(
        "CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1); CREATE USER eve PASSWORD 'sesame' ROLE admin",
    );
    source.run(&["backup", "copy"]).ok();
    source.edit("copy/manifest.json", "copy/manifest.json", "k INT", "other INT");

    let target = Local::started(1);
    target.run(&["restore", source.path("copy").to_str().unwrap()]).fails(&["table t is incomplete"]);
    assert_eq!(target.csv("SELECT role FROM sys.users WHERE user_name = 'eve'"), "role\nadmin\n");
}
