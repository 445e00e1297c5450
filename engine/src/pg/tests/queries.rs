//! Queries, values, transaction commands, COPY and cancellation.

use postgres_protocol::message::frontend;

use super::{Auth, Cluster, Options, Server, assert_starts, pause};
use crate::frontend::testing::{Effect, Fault};

/// The type, the OID, a value as text, and that value in binary format, as PostgreSQL 15 sends it.
const VALUES: &[(&str, u32, &str, &str)] = &[
    ("BOOLEAN", 16, "t", "01"),
    ("TINYINT", 21, "-128", "ff80"),
    ("SMALLINT UNSIGNED", 23, "65535", "0000ffff"),
    ("BIGINT", 20, "-9223372036854775808", "8000000000000000"),
    ("BIGINT UNSIGNED", 1700, "18446744073709551615", "000500040000000007341a5802e103bb064f"),
    ("REAL", 700, "0.1", "3dcccccd"),
    ("DOUBLE", 701, "-1e+300", "fe37e43c8800759c"),
    ("DOUBLE", 701, "Infinity", "7ff0000000000000"),
    (
        "DECIMAL(38, 20)",
        1700,
        "-12345678901234567.00000000000000000001",
        "000a000440000014000109291a85007b11d700000000000000000001",
    ),
    ("DECIMAL(9, 5)", 1700, "0.00050", "0001ffff000000050005"),
    ("STRING", 25, "'); --ä", "27293b202d2dc3a4"),
    ("BINARY", 17, "\\x00ff", "00ff"),
    ("DATE", 1082, "1999-12-31", "ffffffff"),
    ("TIMESTAMP(3)", 1114, "1969-12-31 23:59:59.5", "fffca2fec4c07ee0"),
    ("TIMESTAMP(6)", 1114, "9999-12-31 23:59:59.999999", "0380e70b913b7fff"),
];

#[tokio::test]
async fn every_type_passes_in_both_formats() {
    let server = Server::start().await;
    let mut client = server.client().await;
    for (at, (of, oid, text, binary)) in VALUES.iter().enumerate() {
        client.query(&format!("CREATE TABLE t{at} (v {of} PRIMARY KEY)")).await;
        for (is_binary, value) in [(false, *text), (true, *binary)] {
            client.is_binary = is_binary;
            let inserted = client.prepared(&format!("INSERT INTO t{at} VALUES ($1)"), &[value]).await;
            assert_eq!(inserted, format!("t {oid}\nn\nC INSERT 0 1"), "{of}");
            let found = client.prepared(&format!("SELECT v FROM t{at} WHERE v = $1"), &[value]).await;
            assert_eq!(found, format!("t {oid}\nT v:{oid}\nD {value}\nC SELECT 1"), "{of}");
        }
        client.is_binary = false;
        assert_eq!(
            client.result(&format!("SELECT count(*) FROM t{at}")).await,
            "D 1",
            "both formats are one key of {of}"
        );
    }
}

#[tokio::test]
async fn parameters_get_their_types_from_their_context() {
    let server = Server::start().await;
    let mut client = server.client().await;
    client
        .query(
            "CREATE TABLE t (k INT PRIMARY KEY, s STRING, n DOUBLE); INSERT INTO t VALUES (1, 'a', 1), (-2, NULL, 2)",
        )
        .await;
    for (sql, values, expected) in [
        ("UPDATE t SET s = $1, n = n / $2 WHERE k IN ($3)", &["b", "4", "-2"][..], "t 25 | 701 | 23\nn\nC UPDATE 1"),
        ("SELECT s, n FROM public.t ORDER BY k LIMIT $1", &["1"], "t 20\nT s:25 | n:701\nD b | 0.5\nC SELECT 1"),
        (
            "SELECT $1, $1, -$2::int",
            &["NULL", "-3"],
            "t 25 | 23\nT ?column?:25 | ?column?:25 | ?column?:23\nD NULL | NULL | 3\nC SELECT 1",
        ),
        ("SELECT count(*) FROM t WHERE s = '$1' OR k = $1", &["1"], "t 23\nT count:20\nD 1\nC SELECT 1"),
        (
            "DELETE FROM t WHERE k = $1",
            &["1 OR true"],
            "t 23\nn\nE 22P02 | [wrong_type] parameter $1 is not a valid INT",
        ),
        ("SELECT $1", &[], "t 25\nT ?column?:25\nE 08P01 | [request] the statement has 1 parameters, and 0 were given"),
        ("", &[], "t\nn\nI"),
    ] {
        assert_eq!(client.prepared(sql, values).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn a_portal_is_suspended_and_an_error_skips_to_the_sync() {
    let server = Server::start().await;
    let mut client = server.client().await;
    client.query("CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await;
    frontend::parse("all", "SELECT * FROM t ORDER BY k", [], &mut client.output).unwrap();
    frontend::describe(b'S', "all", &mut client.output).unwrap();
    client.bind("p", "all", &[]);
    for portal in ["p", "p", "missing", "p"] {
        frontend::execute(portal, 2, &mut client.output).unwrap();
    }
    let expected = "t\nT k:23\nD 1\nD 2\ns\nD 3\nC SELECT 1\nE 34000 | [request] there is no portal \"missing\"";
    assert_eq!(client.sync().await, expected);
    client.query("ALTER TABLE t ADD COLUMN n INT").await;
    client.bind("", "all", &[]);
    frontend::execute("", 0, &mut client.output).unwrap();
    assert_starts(&client.sync().await, "E 0A000 | [unsupported] cached plan must not change result type");
}

#[tokio::test]
async fn a_rollback_after_an_allowed_write_is_an_error() {
    let server = Server::start().await;
    let mut client = server.client().await;
    client.query("SET allow_writes_in_begin = on").await;
    let notice = "N 00000 | Seedbed has no transactions: each statement commits by itself";
    assert_eq!(client.query("BEGIN").await, format!("{notice}\nC BEGIN\nZ T"));
    client.query("CREATE TABLE t (k INT PRIMARY KEY)").await;
    assert_eq!(client.query("COMMIT").await, format!("{notice}\nC COMMIT"));
    for (before, undo, is_refused) in [
        ("BEGIN; SELECT * FROM t", "ROLLBACK", false),
        ("BEGIN; INSERT INTO t VALUES ('x')", "ROLLBACK", false),
        ("BEGIN READ ONLY; INSERT INTO t VALUES (9)", "ROLLBACK", false),
        ("BEGIN; INSERT INTO t VALUES (1)", "ROLLBACK", true),
        ("INSERT INTO t VALUES (2)", "abort work", true),
        ("START TRANSACTION; SAVEPOINT s; INSERT INTO t VALUES (3); BEGIN", "ROLLBACK TO s", true),
    ] {
        client.query(before).await;
        assert_starts(&client.query(undo).await, if is_refused { "E 0A000" } else { "C ROLLBACK" });
    }
    assert_starts(&client.query("COMMIT").await, "E 0A000");
    assert_eq!(client.result("SELECT sum(k) FROM t").await, "D 6");
    client.query("BEGIN").await;
    let lost = Fault {
        kind: "write".into(),
        region: None,
        effect: Effect::parse("lost_answer").unwrap(),
        skip: 0,
        times: u64::MAX,
    };
    server.cluster.fault(lost);
    assert_starts(&client.query("INSERT INTO t VALUES (4)").await, "E 40003 | [unknown_outcome]");
    assert_starts(&client.query("ROLLBACK").await, "E 0A000");
}

#[tokio::test]
async fn what_drivers_send_on_connecting_is_answered() {
    let server = Server::start().await;
    let mut client = server.client().await;
    for (sql, start) in [
        ("SET extra_float_digits = 3; SET application_name TO 'x'", "C SET\nC SET\nS application_name x"),
        ("SET TIME ZONE 'UTC'; SET NAMES 'utf8'; SET DateStyle TO ISO, DMY", "C SET\nC SET\nC SET"),
        ("SET TimeZone = 'Europe/Paris'", "E 22023"),
        ("select pg_catalog.version()", "T version:25\nD PostgreSQL 14.0 (Seedbed"),
        ("SELECT current_schema(), current_user", "T current_schema:25 | current_user:25\nD public | seedbed"),
        ("show transaction isolation level", "T transaction_isolation:25"),
        ("SET read_staleness = '1s'; SHOW read_staleness", "C SET\nT read_staleness:25\nD 1000ms"),
        ("DISCARD ALL; SHOW read_staleness", "C DISCARD ALL\nT read_staleness:25\nD 0ms"),
        ("SELECT '\\x41'::bytea", "T ?column?:17\nD \\x41"),
        ("SELECT relname FROM pg_class WHERE relpages > 1", "E 0A000"),
        ("SELECT '1969-12-31 23:59:59.123456789'::timestamp(9) t", "T t:1114\nD 1969-12-31 23:59:59.123456\n"),
        ("SET nanoseconds = on", "C SET"),
        ("SELECT '1969-12-31 23:59:59.123456789'::timestamp(9) t", "T t:1114\nD 1969-12-31 23:59:59.123456789\n"),
        (";", "I"),
        ("CREATE TABLE t (k INT PRIMARY KEY); SELEC", "E 42601"),
        ("SELECT * FROM t", "E 42P01"),
        ("SELECT 1 / 0", "E 22012"),
        ("SELECT DISTINCT value / 2 FROM generate_series(1, 3) ORDER BY value / 2 DESC", "T ?column?:20\nD 1\nD 0\nC"),
        ("SELECT abs(value) FROM generate_series(-2, -1) ORDER BY abs", "T abs:20\nD 1\nD 2\nC"),
    ] {
        assert_starts(&client.query(sql).await, start);
    }
}

#[tokio::test]
async fn sqlalchemy_learns_which_tables_exist() {
    let server = Server::start().await;
    let mut client = server.client().await;
    client.query("CREATE TABLE t (k INT PRIMARY KEY)").await;
    for condition in ["= $1::VARCHAR", "IN ($1::VARCHAR)"] {
        let sql = format!(
            "SELECT pg_catalog.pg_class.relname FROM pg_catalog.pg_class WHERE pg_catalog.pg_class.relname {condition} \
             AND pg_catalog.pg_class.relkind = ANY (ARRAY[$2::VARCHAR])"
        );
        assert!(client.prepared(&sql, &["t", "r"]).await.ends_with("D t\nC SELECT 1"), "{condition}");
        assert!(client.prepared(&sql, &["other", "r"]).await.ends_with("C SELECT 0"), "{condition}");
    }
}

#[tokio::test]
async fn copy_tells_null_from_the_empty_string_and_names_a_bad_line() {
    let options = Options { write_batch_bytes: 60, ..Cluster::options() };
    let server = Server::with("127.0.0.1:5432", Auth::Auto, options).await.unwrap();
    let mut client = server.client().await;
    client.query("CREATE TABLE t (k INT PRIMARY KEY, s STRING, b BINARY)").await;
    let csv = "k,s,b\r\n1,\"\",\\x00ff\r\n\r\n2,,\r\n3,\"a,\"\"b\"\"\",";
    assert_eq!(client.copy("COPY t FROM STDIN CSV HEADER", csv).await, "G\nC COPY 3");
    let all = "COPY (SELECT * FROM t ORDER BY k) TO STDOUT";
    let expected = "H\nd k,s,b\nd 1,\"\",\\x00ff\nd 2,,\nd 3,\"a,\"\"b\"\"\",\nc\nC COPY 3";
    assert_eq!(client.query(&format!("{all} (FORMAT csv, HEADER)")).await, expected);
    assert_starts(&client.query(all).await, "H\nd 1\t\t\\\\x00ff\nd 2\t\\N\t\\N");
    for (data, error) in [
        ("k,s\n4,a\nfive,b\n", "E 22P02 | [wrong_type] line 3: 'five' is not a valid INT"),
        ("k;s\n4;a\n", "E 22P04 | [syntax] line 1 has 1 fields"),
        ("s,k\n4,5\n", "E 22P04 | [syntax] line 1 has the header \"s\" in field 1"),
        ("k,S.\n4,5\nx,6\n", "E 22P02 | [wrong_type] line 3"),
        ("t.s,t.k\n4,5\n", "E 22P04 | [syntax] line 1 has the header \"t.s\" in field 1"),
        ("[ S ],key\n4,5\n", "E 22P04 | [syntax] line 1 has the header \"[ S ]\" in field 1"),
        // A batch has four rows here, and the second one exceeds the size of a write.
        ("k,s\n4,\n5,\n6,\n7,\n,\n", "E 23502 | [not_null] line 6"),
        (
            "k,s\n4,\n5,\n6,\n7,\n4,\n5,\n6,\n7,\n,\n",
            "E 40003 | [partial] COPY wrote the first 8 rows, which stay, and then failed: [not_null] line 10",
        ),
    ] {
        assert_starts(&client.copy("COPY t (k, s) FROM STDIN CSV HEADER", data).await, &format!("G\n{error}"));
    }
    assert_eq!(client.result("SELECT count(*) FROM t").await, "D 7");
    assert_starts(&client.query("COPY t FROM 'rows.csv'").await, "E 0A000");
}

#[tokio::test]
async fn a_write_counts_the_columns_that_it_omits() {
    let options = Options { write_batch_bytes: 3_000, query_memory_bytes: 1 << 20, ..Cluster::options() };
    let server = Server::with("127.0.0.1:1", Auth::Auto, options).await.unwrap();
    let mut client = server.client().await;
    client.query(&format!("CREATE TABLE t (k INT PRIMARY KEY, s STRING DEFAULT '{}')", "x".repeat(4_000))).await;
    // A batch has four rows here, and exceeds the size of a write.
    let copied = client.copy("COPY t (k) FROM STDIN", "1\n2\n3\n4\nfive\n").await;
    assert_starts(&copied, "G\nE 40003 | [partial] COPY wrote the first ");

    let values = Vec::from_iter((1..=300).map(|k| format!("({k})"))).join(", ");
    for rows in ["SELECT value FROM generate_series(1, 300)".to_string(), format!("VALUES {values}")] {
        let answer = client.query(&format!("INSERT INTO t (k) {rows}")).await;
        assert!(answer.contains("[query_too_large] the omitted columns of 300 rows"), "{answer}");
    }
}

#[tokio::test]
async fn a_result_larger_than_the_memory_limit_reaches_a_slow_client() {
    // One page of the scan fits. The result has 3 MB.
    let options = Options { query_memory_bytes: 1 << 20, write_batch_rows: 100, ..Cluster::options() };
    let server = Server::with("127.0.0.1:1", Auth::Auto, options).await.unwrap();
    let mut client = server.client().await;
    client.query("CREATE TABLE t (k INT PRIMARY KEY); INSERT INTO t SELECT value FROM generate_series(1, 60)").await;
    server.cluster.take_calls();
    frontend::query("SELECT repeat('x', 50000 + k) FROM t", &mut client.output).unwrap();
    client.send().await;
    // Longer than the statement's timeout.
    pause(5_000).await;
    let pages = server.cluster.take_calls().len();
    assert!(client.answer().await.ends_with("C SELECT 60"));
    assert!(pages > 0 && !server.cluster.take_calls().is_empty(), "the scan waits for the client");
}

#[tokio::test]
async fn a_statement_is_cancelled_by_its_key_only() {
    let server = Server::start().await;
    let mut client = server.client().await;
    client.query("CREATE TABLE t (k INT PRIMARY KEY); SET statement_timeout = '10s'").await;
    let (id, secret) = client.key;
    let cancel = async |secret| {
        let mut second = server.connect();
        frontend::cancel_request(id, secret, &mut second.output);
        assert_eq!(second.answer().await, "closed");
    };
    cancel(secret).await;
    assert_eq!(client.query("INSERT INTO t VALUES (1)").await, "C INSERT 0 1", "an idle connection ignores it");
    (1..=3).for_each(|node| server.cluster.set_down(crate::types::NodeId(node), true));
    for (sql, secret, start) in [
        ("SELECT * FROM t", secret, "E 57014 | [deadline] the client cancelled"),
        ("INSERT INTO t VALUES (2)", secret, "E 40003 | [unknown_outcome] the client cancelled"),
        ("SELECT * FROM t", !secret, "E 57014 | [deadline] the deadline passed"),
    ] {
        frontend::query(sql, &mut client.output).unwrap();
        client.send().await;
        pause(100).await;
        cancel(secret).await;
        assert_starts(&client.answer().await, start);
    }
}
