use std::path::Path;

use super::{DryRun, Task};
use crate::scenario::Action;

const TABLES: &str = "{ sql = 'CREATE TABLE t (k INT PRIMARY KEY, v INT, s STRING)' },
{ sql = 'CREATE MATERIALIZED VIEW m AS SELECT v, count(*) AS n FROM t GROUP BY v' },";

/// The problems of a scenario whose `steps` begin in line 6, after a table `t` and a view `m`.
fn problems(steps: &str, rest: &str) -> String {
    let text = format!("# .\ntitle = 't'\nstep = [\n{TABLES}\n{steps}\n]\n{rest}\n[expect]\nholds = ['SELECT 1']\n");
    crate::scenario::Scenario::dry_run(&text, "f", "f", Path::new("."))
        .err()
        .map(|problems| problems.to_string())
        .unwrap_or_default()
}

#[test]
fn what_the_engine_will_refuse_is_found_at_its_line() {
    let cases = [
        ("{ sql = 'SELECT * FROM tt' }", "did you mean \"t\""),
        ("{ check = 'SELECT w FROM m' }", "[unknown_column]"),
        ("{ check = 'DELETE FROM t' }", "expected a query"),
        ("{ sql = 'SELECT nope(k) FROM t' }", "[unknown_function]"),
        ("{ sql = 'SELECT sum(s) FROM t' }", "the engine will refuse"),
        ("{ sql = 'CREATE MATERIALIZED VIEW j AS SELECT a.k FROM t a FULL JOIN t b ON a.k = b.v' }", "[unsupported]"),
        ("{ sql = \"INSERT INTO t VALUES (1, 'x', 'y')\" }", "[wrong_type]"),
        ("{ sql = 'INSERT INTO t VALUES (1, 2, 3, 4)' }", "[syntax]"),
        ("{ sql = 'INSERT INTO t (v) VALUES (1)' }", "[missing_key]"),
        ("{ sql = 'INSERT INTO t VALUES (NULL, 1, NULL)' }", "[not_null]"),
        ("{ sql = 'UPDATE t SET k = 1' }", "[key_change]"),
        ("{ sql = 'UPDATE t SET v = w' }", "[unknown_column]"),
        ("{ sql = 'DELETE FROM m' }", "[unsupported]"),
        ("{ sql = 'WAIT FOR INDEX i ON t' }", "[unknown_index]"),
        ("{ sql = 'CREATE INDEX i ON t (w)' }", "[unknown_column]"),
        ("{ sql = 'SELECT k, v FROM t', returns = [[1]] }", "the query returns 2 columns"),
        ("{ sql = 'SELECT k FROM t', returns = [['x']] }", "is INT"),
        ("{ sql = 'SELECT w FROM t', start = 'a' }, { join = 'a' }", "[unknown_column]"),
        ("{ repeat = 2, steps = [{ sql = 'CREATE TABLE r (k INT PRIMARY KEY)' }] }", "[duplicate_table]"),
        ("{ sql = 'ALTER TABLE t DROP COLUMN s' }, { sql = 'SELECT s FROM t' }", "[unknown_column]"),
        ("{ sql = 'CREATE TABLE wide (k INT PRIMARY KEY) WITH (regions = 1025)' }", "1 to 1024 regions"),
        ("{ sql = 'CREATE TABLE safe (k INT PRIMARY KEY) WITH (replicas = 4)' }", "must be 1 to 3"),
        ("{ sql = 'DROP TABLE t' }", "[has_dependants]"),
    ];
    let found = problems(&cases.map(|(step, _)| step).join(",\n"), "");
    let lines: Vec<&str> = found.lines().filter(|line| line.starts_with("f:")).collect();
    assert_eq!(lines.len(), cases.len(), "{found}");
    for ((number, (step, cause)), line) in (6..).zip(cases).zip(lines) {
        assert!(line.starts_with(&format!("f:{number}:")) && line.contains(cause), "{step}: {line}");
    }
    assert!(
        problems("{ sql = 'DROP TABLE t CASCADE' }, { check = 'SELECT * FROM m' }", "").contains("[unknown_table]")
    );
    assert!(
        problems("", "[[on]]\nevent = 'ViewReady'\ndo = { sql = 'TRUNCATE TABLE tt' }").contains("[unknown_table]")
    );
}

#[test]
fn what_may_be_right_is_not_reported() {
    for (steps, rest) in [
        ("{ sql = 'DROP TABLE t', error = 'has_dependants' }, { sql = 'SELECT k FROM t' }", ""),
        ("{ sql = 'SELECT w FROM t', one_of = [{ ok = true }, { error = 'unknown_column' }] }", ""),
        ("{ sql = 'CREATE TABLE u (k INT PRIMARY KEY)', error = 'deadline' }, { sql = 'SELECT k FROM u' }", ""),
        ("{ sql = 'ALTER TABLE t DROP COLUMN s', unknown = 'ignore' }, { sql = 'SELECT s FROM t' }", ""),
        (
            "{ sql = 'SELECT k FROM u', start = 'a' }, { sql = 'CREATE TABLE u (k INT PRIMARY KEY)' }, { join = 'a' }",
            "",
        ),
        (
            "{ sql = 'CANCEL JOB 2' }, { sql = 'CREATE MATERIALIZED VIEW m AS SELECT k FROM t' }, { sql = 'SELECT k FROM m' }",
            "",
        ),
        ("{ sql = 'WITH c AS (SELECT * FROM generate_series(1, 3)) SELECT * FROM c, sys.regions' }", ""),
        ("{ sql = 'SELECT w FROM t' }", "[[on]]\nevent = 'ViewReady'\ndo = { sql = 'ALTER TABLE t ADD COLUMN w INT' }"),
        (
            "{ sql = 'CREATE TABLE u (k INT PRIMARY KEY) WITH (regions = 1025, replicas = 4)' }",
            "[cluster]\nnodes = 4\noptions = { table_regions = 1025 }",
        ),
        ("{ sql = 'SELECT * FROM churn_1' }", "[[workload]]\nkind = 'ddl'\ntable = 'churn'\nops = 9"),
    ] {
        assert_eq!(problems(steps, rest), "", "{steps}");
    }
}

/// The file is gone after its first check, so a second read fails.
#[test]
fn a_data_file_is_read_again_only_for_other_columns() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("d.csv");
    std::fs::write(&file, "k,v\n1,2\n").unwrap();
    let scenario = |columns: &str, query: &str| {
        let text = format!("# .\nsql = \"CREATE TABLE t ({columns}); {query}; COPY t FROM 'd.csv'\"");
        crate::scenario::Scenario::parse(&text, "f", "f", directory.path()).unwrap()
    };
    let cells = [
        scenario("k INT PRIMARY KEY, v INT", "SELECT 1"),
        scenario("k INT PRIMARY KEY, v INT", "CREATE INDEX i ON t (v)"),
        scenario("k INT PRIMARY KEY, v DATE", "SELECT 1"),
    ];

    let mut dry_run = DryRun::new(directory.path());
    let findings = cells.map(|cell| {
        let tasks = cell.steps.iter().filter_map(|step| match &step.action {
            Action::Sql(statement) => Some(Task::Sql(statement.clone())),
            Action::Load(load) => Some(Task::Load(load.clone())),
            _ => None,
        });
        let findings = dry_run.check(tasks.collect(), &cell.cluster);
        let _ = std::fs::remove_file(&file);
        Vec::from_iter(findings.into_values().map(|message| message.contains("there is no file")))
    });
    assert_eq!(findings, [vec![], vec![], vec![true]]);
}
