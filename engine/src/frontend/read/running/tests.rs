use std::sync::atomic::AtomicU64;

use arrow::util::display::array_value_to_string;
use seedbed_io::runtime::Instant;

use super::*;
use crate::frontend::Output;
use crate::frontend::testing::Cluster;
use crate::options::Options;
use crate::rpc::watch_client;
use crate::sql::{Statement, parse};

const ENDLESS: &str = "SELECT max(value) FROM generate_series(1, 1000000000000)";
const RECURSIVE: &str = "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n FROM r) SELECT max(n) FROM r";

/// Computing takes no simulated time, so these queries are stopped at their 100th check. Each passes fewer batches than
/// that between its operators, or never ends.
#[tokio::test]
async fn every_long_loop_checks_whether_to_stop() {
    let frontend = Cluster::new().frontend_with(Cluster::options());
    let t = "WITH t AS (SELECT value AS n, value / 9999 AS hot FROM generate_series(1, 2000))";
    for sql in [
        ENDLESS.to_string(),
        RECURSIVE.to_string(),
        format!("{t} SELECT sum(a.n * b.n) FROM t a, t b"),
        format!("{t} SELECT a.n FROM t a JOIN t b ON a.n + b.n < 0"),
        format!("{t} SELECT a.n FROM t a FULL JOIN t b ON a.hot = b.hot AND a.n + b.n < 0"),
        format!("{t} SELECT n FROM t WHERE hot IN (SELECT hot FROM t)"),
        format!("{t} SELECT n FROM t WHERE hot NOT IN (SELECT hot FROM t)"),
        format!("{t} SELECT (SELECT max(a.n) FROM t a JOIN t b ON a.n + b.n < 0)"),
        format!("{t} SELECT median(n) OVER (ORDER BY n) FROM t"),
        format!("{t} SELECT levenshtein(repeat(n::text, 3000), repeat('b', 3000)) FROM t WHERE n = 1"),
    ] {
        let checks = AtomicU64::new(0);
        let (mut running, _stop) = frontend.start_query();
        let budget = Budget::until(move || checks.fetch_add(1, Ordering::Relaxed) >= 100);
        Arc::get_mut(&mut running).unwrap().meter = Meter::new(running.memory.clone(), budget);

        let Ok(Statement::Query(query)) = parse(&sql) else { panic!("{sql}") };
        let deadline = Deadline::after(Duration::from_secs(60));
        let plan = frontend.plan_query(&query, &frontend.snapshot(), Duration::ZERO, deadline, &running).await.unwrap();
        let rows: Result<Vec<_>> = futures::TryStreamExt::try_collect(frontend.batches(plan, running)).await;
        assert_eq!(rows.map(drop).map_err(|err| err.code()), Err("deadline"), "{sql}");
    }
}

#[tokio::test]
async fn an_endless_statement_ends_at_its_deadline_or_when_its_client_leaves() {
    let session = Cluster::new().session();
    session.execute("CREATE TABLE t (a INT PRIMARY KEY, n BIGINT)").await.unwrap();
    let insert = session.execute("INSERT INTO t SELECT 1, 1");
    assert_eq!(watch_client(async { Instant::now() }, insert).await, Ok(Output::Affected(1)), "it is short");

    for sql in [format!("INSERT INTO t SELECT 2, ({RECURSIVE})"), format!("UPDATE t SET n = ({RECURSIVE})")] {
        let err = session.execute_within(&sql, Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(err, late(), "{sql}");
    }
    let err = watch_client(async { Instant::now() }, session.execute(RECURSIVE)).await.unwrap_err();
    assert!(err.to_string().contains("client has left"), "{err}");
}

#[tokio::test]
async fn large_values_count_as_query_memory() {
    let session = Cluster::new().frontend_with(Options { query_memory_bytes: 1 << 20, ..Cluster::options() }).session();
    session.execute("CREATE TABLE lengths (n BIGINT)").await.unwrap();
    // A column `s` of 100 kB, and one value `w` of 2 kB.
    let t = "WITH t AS (SELECT value AS n, lpad(value::text, 100, 'x') AS s FROM generate_series(1, 1000)), \
             wide AS (SELECT min(n) AS one, repeat(max(s), 20) AS w FROM t)";
    let longest = |expr: &str| format!("{t} SELECT length(max(v)) FROM (SELECT {expr} AS v FROM t)");
    for sql in [
        longest("repeat(s, 20)"),
        longest("repeat(s, 9223372036854775807)"),
        longest("rpad(s, 2000)"),
        longest("replace(s, 'x', s)"),
        longest("regexp_replace(s, 'x', repeat('y', 20), 'g')"),
        longest("concat(s, repeat('x', 2000))"),
        longest("concat_ws(repeat('x', 500), s, s, s, s)"),
        longest(&["s"; 20].join(" || ")),
        longest("repeat('x', 2000)"),
        longest("CASE WHEN n > 1 THEN repeat('x', 2000) END"),
        longest("(SELECT w FROM wide)"),
        longest("string_agg(n::text, ',') OVER (ORDER BY n)"),
        longest("string_agg(n::text, ',') OVER ()"),
        format!("{t} SELECT n FROM t ORDER BY length({}) + n", ["s"; 20].join(" || ")),
        format!("{t} SELECT max(w), max(n) FROM wide, t"),
        format!("{t} SELECT max(w) FROM wide JOIN t ON one = n / n"),
        format!("{t} SELECT max(w) FROM wide JOIN t ON one <= n"),
        "SELECT max(c) FROM (SELECT count(*) OVER () AS c FROM generate_series(1, 200000))".to_string(),
        "SELECT length(repeat('x', 2000000))".to_string(),
        "VALUES (length(repeat('x', 2000000)))".to_string(),
        "INSERT INTO lengths VALUES (length(repeat('x', 2000000)))".to_string(),
    ] {
        let result = session.execute(&sql).await.map(drop);
        assert_eq!(result.as_ref().map_err(Error::code), Err("query_too_large"), "{sql}: {result:?}");
    }

    // These fit, although an upper bound or the sum of all intermediate values does not.
    for (sql, expected) in [
        (longest("replace(s, '9', repeat('y', 20))"), "157"),
        (longest(&format!("{}s{}", "reverse(".repeat(12), ")".repeat(12))), "100"),
        (longest("s || '-' || substr(s, 2)"), "200"),
        (format!("{t} SELECT length(string_agg(DISTINCT s, repeat('-', 70) ORDER BY s)) FROM t WHERE n < 3"), "270"),
        ("SELECT length(repeat('x', 500000))".to_string(), "500000"),
        ("SELECT max(r) FROM (SELECT row_number() OVER () AS r FROM generate_series(1, 80000))".to_string(), "80000"),
        ("SELECT levenshtein(repeat('ä', 1100) || 'kitten', repeat('ä', 1100) || 'sitting')".to_string(), "3"),
    ] {
        let result = session.execute(&sql).await;
        let Ok(Output::Rows { batches, .. }) = result else { panic!("{sql}: {result:?}") };
        assert_eq!(array_value_to_string(batches[0].column(0), 0).unwrap(), expected, "{sql}");
    }
}
