use engine::sql::parse;

use super::*;
use crate::outcome::account::Entry;

const KEYED: &str = "CREATE TABLE t (k INT PRIMARY KEY, n INT)";
const MISSING: Result<(), &str> = Err("an acknowledged row is missing");
const BACK: Result<(), &str> = Err("a deleted row is back");
const STALE: Result<(), &str> = Err("a row lacks an acknowledged write");

/// The clients of one table `t`.
#[derive(Default)]
struct Clients {
    ledger: Ledger,
    planner: Planner,
    schema: Option<Schema>,
    /// A recovery has lost the writes up to here.
    lost: Tick,
    /// A key whose writes it has kept.
    kept: Vec<Value>,
}

impl Clients {
    /// Each statement comes with the count in its answer.
    fn after(create: &str, statements: &[(&str, u64)]) -> Clients {
        let mut clients = Clients::default();
        let Ok(Statement::CreateTable(table)) = parse(create) else { panic!("{create}") };
        clients.schema = Some(table.resolve(&clients.planner.evaluator(engine::types::Timestamp(0))).unwrap().schema);
        statements.iter().for_each(|(sql, rows)| clients.run(sql, *rows).unwrap());
        clients
    }

    fn begin(&mut self, sql: &str) -> Pending {
        self.ledger.begin(sql, parse(sql).unwrap(), &|_| self.schema.clone()).unwrap()
    }

    fn end(&mut self, pending: Pending, answer: Result<u64, Error>) -> Result<(), Violation> {
        self.ledger.answer(pending, answer.map(Output::Affected).as_ref(), &|_| self.schema.clone(), &self.planner)
    }

    fn run(&mut self, sql: &str, rows: u64) -> Result<(), Violation> {
        let pending = self.begin(sql);
        self.end(pending, Ok(rows))
    }

    /// Reads these VALUES, a minute after 1970 began.
    fn read(&mut self, values: &str) -> Result<(), &'static str> {
        let rows = match parse(&format!("INSERT INTO t VALUES {values}")) {
            Ok(Statement::Insert(insert)) => {
                Rows::of_insert(insert, self.schema.as_ref().unwrap(), &self.planner).unwrap()
            }
            _ => Rows::default(),
        };
        let reading = Reading {
            table: "t",
            began: self.ledger.now(),
            schema: self.schema.as_ref(),
            rows,
            clock_ms: Some(60_000),
        };
        let audited =
            self.ledger.audit(&reading, |key, written| (written <= self.lost && key != self.kept).then_some(Ok(())));
        audited.map_err(|violation| &*violation.signature.leak())
    }
}

#[test]
fn a_row_stays_with_its_last_cells() {
    let series = "INSERT INTO t SELECT value, 1 FROM generate_series(1, 2)";
    let mut t = Clients::after(
        KEYED,
        &[(series, 2), ("INSERT INTO t VALUES (1, 2)", 1), ("UPDATE t SET n = 3 WHERE k = 2", 1)],
    );
    let reads = ["(1, 2), (2, 3)", "(1, 2)", "(1, 1), (2, 3)", "(1, 2), (2, 1)"];
    assert_eq!(reads.map(|rows| t.read(rows)), [Ok(()), MISSING, STALE, STALE]);
    assert_eq!(
        t.ledger.checks(&MetaState::new(), &Model::default()).entry(NAME),
        Entry { checked: 3, ..Entry::default() }
    );
}

#[test]
fn a_removal_has_no_effect_after_its_success() {
    for removal in ["TRUNCATE TABLE t", "DROP TABLE t", "DELETE FROM t"] {
        let mut t = Clients::after(KEYED, &[("INSERT INTO t VALUES (1, 1)", 1)]);
        let pending = t.begin(removal);
        t.run("INSERT INTO t VALUES (2, 1)", 1).unwrap();
        t.end(pending, Ok(2)).unwrap();
        assert_eq!(t.read(""), Ok(()));
        t.run("INSERT INTO t VALUES (3, 1)", 1).unwrap();
        assert_eq!(t.read(""), MISSING);
    }
}

#[test]
fn an_unknown_outcome_leaves_a_row_undecided_and_a_refusal_does_not() {
    let mut t = Clients::after(KEYED, &[("INSERT INTO t VALUES (1, 1)", 1)]);
    let refused = t.begin("TRUNCATE TABLE t");
    t.end(refused, Err(Error::invalid(engine::error::Invalid::Unsupported, ""))).unwrap();
    assert_eq!(t.read(""), MISSING);
    let unknown = t.begin("TRUNCATE TABLE t");
    t.end(unknown, Err(Error::Unknown { message: String::new() })).unwrap();
    t.run("INSERT INTO t VALUES (2, 1)", 1).unwrap();
    assert_eq!(
        (t.read(""), t.ledger.checks(&MetaState::new(), &Model::default()).entry(NAME).skipped),
        (Ok(()), [(Skip::NoAnswer, 1)].into())
    );
}

#[test]
fn a_delete_covers_its_keys_or_else_its_count() {
    for (condition, other) in [("k BETWEEN -1 AND 1", BACK), ("k % 3 = 1 OR k IN (7, 8)", BACK), ("n = 1", Ok(()))] {
        let delete = format!("DELETE FROM t WHERE {condition}");
        let mut t = Clients::after(KEYED, &[("INSERT INTO t VALUES (1, 1), (2, 2)", 2), (&delete, 1)]);
        assert_eq!(["(2, 2)", "(1, 1)", ""].map(|rows| t.read(rows)), [Ok(()), other, MISSING], "{condition}");
    }
}

#[test]
fn equal_rows_that_are_added_each_count() {
    for create in ["CREATE TABLE t (k INT, n INT)", &format!("{KEYED} WITH (merge_mode = append)")] {
        let mut t = Clients::after(create, &[("INSERT INTO t VALUES (1, 1)", 1); 2]);
        assert_eq!(["(1, 1), (1, 1)", "(1, 1)"].map(|rows| t.read(rows)), [Ok(()), MISSING]);
    }
}

#[test]
fn a_repeated_file_is_not_owed_in_place_of_a_deleted_row() {
    let statements = [("INSERT INTO t VALUES (1)", 1), ("DELETE FROM t WHERE abs(k) = 1", 1)];
    let mut t = Clients::after("CREATE TABLE t (k INT)", &statements);
    let cells = Value::to_array(&[Value::Int(1), Value::Int(1)], engine::types::ColumnType::Int32);
    let rows = [RecordBatch::try_from_iter([("k", cells)]).unwrap()];
    for _ in 0..2 {
        let pending = t.ledger.begin_load("t", &rows, Some("file"), &|_| t.schema.clone());
        t.end(pending, Ok(2)).unwrap();
    }
    assert_eq!(["(1), (1)", "(1)"].map(|rows| t.read(rows)), [Ok(()), MISSING]);
}

#[test]
fn a_ttl_covers_only_old_rows() {
    let create = "CREATE TABLE t (at TIMESTAMP(3), TIME INDEX (at)) WITH (ttl = '30s')";
    let mut t = Clients::after(create, &[("INSERT INTO t VALUES ('1970-01-01 00:00:29'), ('1970-01-01 00:00:31')", 2)]);
    assert_eq!(["('1970-01-01 00:00:31')", ""].map(|rows| t.read(rows)), [Ok(()), MISSING]);
}

#[test]
fn a_proof_covers_only_earlier_writes() {
    let mut t = Clients::after(KEYED, &[("INSERT INTO t VALUES (1, 1)", 1)]);
    t.lost = t.ledger.now();
    t.run("INSERT INTO t SELECT 2, CAST(random() AS INT)", 1).unwrap();
    assert_eq!(["(2, 7)", ""].map(|rows| t.read(rows)), [Ok(()), MISSING]);
}

#[test]
fn a_table_goes_only_by_a_statement_and_then_takes_no_write() {
    let mut t = Clients::after(KEYED, &[("INSERT INTO t VALUES (1, 1)", 1)]);
    t.schema = None;
    assert_eq!(t.read(""), MISSING);
    t.run("DROP TABLE t", 0).unwrap();
    assert_eq!(t.read(""), Ok(()));
    assert_eq!(t.run("INSERT INTO t VALUES (1, 1)", 1).unwrap_err().signature, "a dropped table acknowledges a write");
}

#[test]
fn an_aggregate_of_chance_is_owed_no_more_rows_than_its_answer_has() {
    let insert = "INSERT INTO t SELECT avg(random()) FROM generate_series(1, 5)";
    assert_eq!(Clients::after("CREATE TABLE t (x DOUBLE)", &[(insert, 1)]).read("(0.5)"), Ok(()));
}

#[test]
fn a_delete_by_count_covers_the_key_that_has_no_proof() {
    for kept in [1, 2] {
        let statements = [("INSERT INTO t VALUES (1, 1), (2, 1)", 2), ("DELETE FROM t WHERE n = 1", 1)];
        for (statements, verdict) in [(&statements[..1], MISSING), (&statements[..], Ok(()))] {
            let mut t = Clients::after(KEYED, statements);
            (t.lost, t.kept) = (t.ledger.now(), vec![Value::Int(kept)]);
            assert_eq!(t.read(""), verdict);
        }
    }
}
