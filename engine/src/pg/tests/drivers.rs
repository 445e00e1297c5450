//! What JDBC, asyncpg, psycopg and psql rely on, in the messages that they send.

use postgres_protocol::message::frontend;

use super::{Client, Server, assert_starts};

const STALE: &str = "E 0A000 | [unsupported] cached plan must not change result type; prepare the statement again | RevalidateCachedQuery";

async fn with_table(server: &Server) -> Client {
    let mut client = server.client().await;
    client.query("CREATE TABLE t (k INT PRIMARY KEY, n INT, f REAL, s TEXT, day DATE, at TIMESTAMP(6))").await;
    client.query("INSERT INTO t (k, n, f, s) VALUES (1, 7, 0.5, 'abc')").await;
    client
}

impl Client {
    /// Runs the unnamed statement again. JDBC describes only its first portal.
    async fn again(&mut self, values: &[&str], describes: bool) -> String {
        self.bind("", "", values);
        if describes {
            frontend::describe(b'P', "", &mut self.output).unwrap();
        }
        frontend::execute("", 0, &mut self.output).unwrap();
        self.sync().await
    }
}

#[tokio::test]
async fn the_type_of_a_result_does_not_depend_on_the_values() {
    let server = Server::start().await;
    let mut client = with_table(&server).await;
    for (expr, oid, result, runs) in [
        ("n * $1", 1700, 1700, [("1.5", "10.5"), ("2", "14"), ("NULL", "NULL")]),
        (
            "n / $1",
            1700,
            1700,
            [("2", "3.5000000000000000000"), ("-2", "-3.5000000000000000000"), ("2E+1", "0.3500000000000000000")],
        ),
        (
            "$1::numeric",
            0,
            1700,
            [("NULL", "NULL"), ("0.123456789012345", "0.123456789012345"), ("1E-11", "0.00000000001")],
        ),
        ("coalesce($1, n)", 20, 20, [("NULL", "7"), ("5", "5"), ("-5", "-5")]),
        ("coalesce($1, n)", 23, 23, [("NULL", "7"), ("5", "5"), ("-5", "-5")]),
        ("coalesce($1, f)", 700, 700, [("NULL", "0.5"), ("2", "2"), ("NaN", "NaN")]),
    ] {
        frontend::parse("", &format!("SELECT {expr} AS x FROM t"), [oid], &mut client.output).unwrap();
        for (value, cell) in runs {
            assert_eq!(client.again(&[value], true).await, format!("T x:{result}\nD {cell}\nC SELECT 1"), "{expr}");
        }
    }
    frontend::parse("", "SELECT n FROM t WHERE k = $1 LIMIT $1", [1700], &mut client.output).unwrap();
    assert_eq!(client.again(&["1"], false).await, "D 7\nC SELECT 1");
}

#[tokio::test]
async fn rows_have_the_described_types_or_the_statement_is_stale() {
    let server = Server::start().await;
    let mut client = with_table(&server).await;
    let mut other = server.client().await;

    frontend::parse("", "SELECT n FROM t", [], &mut client.output).unwrap();
    assert_starts(&client.again(&[], true).await, "T n:23\nD 7");
    other.query("ALTER TABLE t ALTER COLUMN n TYPE BIGINT").await;
    assert_eq!(client.again(&[], false).await, STALE);
    assert_starts(&client.again(&[], true).await, "T n:20\nD 7");

    assert_starts(&client.prepared("SELECT f, k + $1 AS k FROM t", &["1"]).await, "t 23\nT f:700 | k:23\nD 0.5 | 2");
    other.query("ALTER TABLE t ALTER COLUMN f TYPE DOUBLE").await;
    assert_eq!(client.again(&["1"], false).await, STALE);
}

#[tokio::test]
async fn only_a_timestamptz_parameter_is_moved_by_its_offset() {
    let server = Server::start().await;
    let mut client = with_table(&server).await;
    let update = "UPDATE t SET day = $1, at = coalesce($2, at)";
    for (oid, sent, stored) in [
        (1184, "2024-01-15 00:30:00+01", "D 2024-01-14 | 2024-01-14 23:30:00"),
        (1114, "2024-01-15 23:30:00-08", "D 2024-01-15 | 2024-01-15 23:30:00"),
        (0, "1880-01-01 00:00:00+00:53:28", "D 1880-01-01 | 1880-01-01 00:00:00"),
        (0, "2024-01-15 +01", "D 2024-01-15 | 2024-01-15 00:00:00"),
        (0, "2024-01-15T00:30:00.000+01:00", "D 2024-01-15 | 2024-01-15 00:30:00"),
    ] {
        frontend::parse("", update, [oid, oid], &mut client.output).unwrap();
        assert_eq!(client.again(&[sent, sent], false).await, "C UPDATE 1");
        assert_eq!(client.result("SELECT day, at FROM t").await, stored);
    }
    for condition in
        ["at = $1 OR $1 IS NULL", "$1 BETWEEN at AND at", "day = date_trunc('day', $1)", "at > $1::timestamptz"]
    {
        let found = client.prepared(&format!("SELECT k FROM t WHERE {condition}"), &["2024-01-15 00:30:00+01"]).await;
        assert!(found.ends_with("C SELECT 1"), "{condition}: {found}");
    }

    client.is_binary = true;
    client.prepared(update, &["80000000", "7fffffffffffffff"]).await;
    client.is_binary = false;
    assert_eq!(client.result("SELECT day, at FROM t").await, "D 0001-01-01 | 9999-12-31 23:59:59.999999");
}

#[tokio::test]
async fn a_function_or_a_cast_gives_a_parameter_its_type() {
    let server = Server::start().await;
    let mut client = with_table(&server).await;
    for (expr, oid, value, cell) in [
        ("coalesce($1, f)", 700, "2.5", "2.5"),
        ("substr(s, $1)", 20, "2", "bc"),
        ("sqrt($1)", 701, "6.25", "2.5"),
        ("upper($1)", 25, "a", "A"),
        ("CASE WHEN $1 THEN n END", 16, "t", "7"),
        ("TIMESTAMP '2024-01-02' - $1::interval", 1186, "1 day 01:00:00", "2023-12-31 23:00:00"),
        ("now() < $1", 1184, "2200-01-01 00:00:00+01", "t"),
    ] {
        let answer = client.prepared(&format!("SELECT {expr} FROM t"), &[value]).await;
        assert!(
            answer.starts_with(&format!("t {oid}\n")) && answer.contains(&format!("\nD {cell}\n")),
            "{expr}: {answer}"
        );
    }
}

#[tokio::test]
async fn a_block_runs_nothing_after_an_error() {
    let server = Server::start().await;
    let mut client = with_table(&server).await;
    for mistake in ["INSERT INTO missing VALUES (1)", "SELEC", "SELECT 1 / 0"] {
        frontend::parse("", "DELETE FROM t", [], &mut client.output).unwrap();
        client.query("BEGIN").await;
        assert!(client.query(mistake).await.ends_with("Z E"));
        assert_starts(&client.again(&[], false).await, "E 25P02");
        for sql in ["DELETE FROM t", "COPY t FROM STDIN", "BEGIN", "DISCARD ALL"] {
            assert_starts(&client.query(sql).await, "E 25P02");
        }
        assert_eq!(client.query("COMMIT").await, "C ROLLBACK");
    }

    client.query("SET allow_writes_in_begin = on; BEGIN; UPDATE t SET n = 8; SAVEPOINT s; SELECT 1 / 0").await;
    assert_eq!(client.query("ROLLBACK TO s").await, "C ROLLBACK\nZ T");
    client.query("SELECT 1 / 0").await;
    assert_starts(&client.query("COMMIT").await, "E 0A000 | [unsupported] the block has failed");
    assert_eq!(client.result("SELECT n FROM t").await, "D 8");
}

#[tokio::test]
async fn parameters_that_an_earlier_release_accepted_still_work() {
    let server = Server::start().await;
    let mut client = with_table(&server).await;
    client.query("UPDATE t SET day = '2024-01-31'").await;
    for (expr, oid, value, cell) in [
        ("round(n / 3.0, $1)", 1700, "2", "2.33"),
        ("day + $1", 1700, "-1", "2024-01-30"),
        ("substr(s, $1)", 1700, "2", "bc"),
        ("CASE WHEN n > 9 THEN n ELSE $1 END", 0, "few", "few"),
        ("CASE WHEN n > 9 THEN n ELSE $1 END", 25, "few", "few"),
    ] {
        frontend::parse("", &format!("SELECT {expr} AS x FROM t"), [oid], &mut client.output).unwrap();
        let answer = client.again(&[value], true).await;
        assert!(answer.contains(&format!("D {cell}")), "{expr}: {answer}");
    }
}
