use engine::sql::{Statement, parse};
use engine::types::{Column, ColumnId, ColumnType, Value};

use super::*;
use crate::facts::rows::row;

/// Compares `found` with `sql` over `t (k, n)`, which holds (1, 10), (2, 20), (3, 20) and (4, NULL).
fn verdict(sql: &str, found: &[&[i64]]) -> (Result<bool, Skip>, Tally) {
    let column = |id, name: &str| Column {
        id: ColumnId(id),
        name: name.to_string(),
        column_type: ColumnType::Int64,
        nullable: name != "k",
        default: None,
        is_plain: false,
    };
    let schema = Schema::of_view(vec![column(1, "k"), column(2, "n")], &["k".to_string()]);
    let cells = [(1, Value::Int(10)), (2, Value::Int(20)), (3, Value::Int(20)), (4, Value::Null)];
    let table: Vec<Row> = cells.into_iter().map(|(k, n)| row(&schema, [Value::Int(k), n])).collect();
    let Ok(Statement::Query(query)) = parse(sql) else { panic!("{sql} is no query") };
    let (reference, schemas, mut tally) = (Reference::default(), [("t".to_string(), &schema)].into(), Tally::default());
    let found = Found {
        names: vec![String::new(); found.first().map_or(1, |row| row.len())],
        rows: found.iter().map(|row| row.iter().copied().map(Value::Int).collect()).collect(),
        is_ordered: true,
        is_complete: true,
        convert: &|_, cells| arrow::compute::cast(cells, &DataType::Int64).ok(),
    };
    let verdict = reference
        .prepare(&query, &schemas, Sums::Rounded, &mut tally)
        .and_then(|prepared| prepared.check(1, &|_| vec![table.clone(); prepared.scans().len()], &found, &mut tally));
    (verdict.map(|difference| difference.is_none()), tally)
}

#[test]
fn the_plain_plan_runs_each_shape_of_query() {
    let cases: &[(&str, &[&[i64]])] = &[
        ("SELECT count(*), count(DISTINCT n), sum(n) FROM t", &[&[4, 2, 50]]),
        ("SELECT DISTINCT coalesce(n, 0) FROM t", &[&[20], &[0], &[10]]),
        ("SELECT n, count(*) FROM t GROUP BY n HAVING count(*) > 1", &[&[20, 2]]),
        ("SELECT a.k, b.k FROM t a JOIN t b ON a.n = b.n AND a.k < b.k", &[&[2, 3]]),
        ("SELECT k FROM t WHERE k = 1 UNION ALL SELECT n FROM t WHERE k = 2", &[&[20], &[1]]),
        ("SELECT k FROM t WHERE n IN (SELECT max(n) FROM t)", &[&[2], &[3]]),
        ("SELECT k FROM t WHERE n < (SELECT max(n) FROM t)", &[&[1]]),
        ("SELECT k FROM t a WHERE NOT EXISTS (SELECT 1 FROM t b WHERE b.k = a.k + 1)", &[&[4]]),
        ("SELECT k, rank() OVER (ORDER BY n) FROM t WHERE k < 4", &[&[1, 1], &[2, 2], &[3, 2]]),
        ("SELECT value FROM generate_series(1, 2)", &[&[1], &[2]]),
    ];
    for (sql, rows) in cases {
        let (right, tally) = verdict(sql, rows);
        assert_eq!((right, tally.by_engine), (Ok(true), 0), "{sql}");
        assert_eq!(verdict(sql, &rows[1..]).0, Ok(false), "{sql} without its first row");
    }
}

#[test]
fn rows_with_equal_sort_keys_may_come_in_any_order() {
    let sql = "SELECT k FROM t ORDER BY n LIMIT 2";
    for (keys, is_right) in [([1, 2], true), ([1, 3], true), ([2, 1], false), ([1, 4], false), ([1, 1], false)] {
        assert_eq!(verdict(sql, &[&keys[..1], &keys[1..]]).0, Ok(is_right), "{keys:?}");
    }
    assert_eq!(verdict("SELECT k FROM t ORDER BY n LIMIT 1 OFFSET 2", &[&[2]]).0, Ok(true));
    assert_eq!(verdict("SELECT k FROM t LIMIT 1", &[&[4]]).0, Ok(true));
    assert_eq!(verdict("SELECT k FROM t LIMIT 1", &[&[5]]).0, Ok(false));
}

#[test]
fn an_inner_limit_or_rank_is_compared_unless_it_cuts_a_tie() {
    let page = |clause: &str| format!("SELECT sum(k) FROM (SELECT k FROM t ORDER BY {clause}) p");
    let second = |window: &str| format!("SELECT k FROM t QUALIFY row_number() OVER ({window}) = 2");
    for (sql, right) in [
        (page("k LIMIT 2 OFFSET 1"), 5),
        (page("n DESC NULLS LAST OFFSET 2"), 5),
        (page("n LIMIT 3"), 6),
        (second("PARTITION BY n ORDER BY k"), 3),
    ] {
        assert_eq!(verdict(&sql, &[&[right]]).0, Ok(true), "{sql}");
        assert_eq!(verdict(&sql, &[&[99]]).0, Ok(false), "{sql}");
    }
    for sql in [page("n LIMIT 2"), page("n OFFSET 2"), second("ORDER BY n")] {
        assert_eq!(verdict(&sql, &[&[99]]).0, Err(Skip::Unordered), "{sql}");
    }
}

#[test]
fn what_cannot_be_decided_is_skipped() {
    for (sql, skip) in [
        ("SELECT max(k) FROM (SELECT k FROM t LIMIT 1)", Skip::Unordered),
        ("SELECT row_number() OVER (ORDER BY n) FROM t", Skip::Unordered),
        ("SELECT sum(n / 3::DOUBLE) FROM t", Skip::Unordered),
        ("SELECT count(*) FROM generate_series(1, 1000000)", Skip::TooLarge),
        ("SELECT k / 0 FROM t", Skip::Uncomputable),
    ] {
        assert_eq!(verdict(sql, &[&[-1]]).0, Err(skip), "{sql}");
    }
}

#[test]
fn the_engine_is_the_reference_where_it_differs_on_purpose() {
    // DataFusion's NULLIF tells -0.0 from 0.0.
    let sql = "SELECT count(*) FROM t WHERE nullif(-(CAST(k - 1 AS DOUBLE)), CAST(0 AS DOUBLE)) IS NULL";
    let (right, tally) = verdict(sql, &[&[1]]);
    assert_eq!((right, tally.by_engine), (Ok(true), 1));
}
