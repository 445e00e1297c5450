//! Runs a SELECT by key without a plan ([`Lookup`]), also that of an UPDATE or DELETE.
//!
//! The regions get the same requests as from the planned query, except that only equalities are pushed down. If an
//! expression fails, the planner runs the query again, so each error is the planner's own.

mod program;

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, Scalar};
use arrow::compute::filter_record_batch;
use arrow::compute::kernels::cmp;
use arrow::datatypes::{Field, Schema as ArrowSchema, SchemaRef};
use arrow::error::ArrowError;
use datafusion::sql::sqlparser::ast;
use futures::{FutureExt, TryStreamExt};

use self::program::Program;
pub(in crate::frontend) use self::program::Programs;
use super::running::while_client_waits;
use super::scan::{RegionTable, field, sequence_field};
use super::snapshot::Snapshot;
use crate::error::Result;
use crate::frontend::Frontend;
use crate::frontend::deadline::Deadline;
use crate::sql::lookup::{Arguments, Lookup, Resolved, Selected, Shape};
use crate::sql::{ParameterTypes, invalid};
use crate::types::{Condition, Predicate, Schema, Value};

/// A lookup that is ready to read.
struct Reading<'a> {
    table: &'a Schema,
    resolved: Resolved<'a>,
    /// None: it computes nothing.
    program: Option<Arc<Program>>,
    arguments: Arguments,
    /// The positions of the columns to read, ascending.
    read: Vec<usize>,
    /// Those columns.
    asked: SchemaRef,
    /// The columns of the result.
    schema: SchemaRef,
    limit: usize,
}

impl Frontend {
    /// The result of `query`. An UPDATE or DELETE gives its `target`. None: the query needs the planner.
    pub(in crate::frontend) async fn look_up(
        &self,
        query: &ast::Query,
        target: Option<&RegionTable>,
        snapshot: &Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> Result<Option<(SchemaRef, Vec<RecordBatch>)>> {
        let Some(lookup) = self.lookup_of(query) else { return Ok(None) };
        let table = match target {
            Some(target) => target.definition().clone(),
            None => snapshot.bind(&lookup.table, self.routes().table(&lookup.table, deadline).await?)?,
        };
        let Some(resolved) = lookup.resolve(&table.schema) else { return Ok(None) };

        let (program, arguments) = if resolved.computes() {
            let lifted = Shape::of(&lookup, &resolved, &table.schema, self.planner(), snapshot.now());
            let Some((shape, arguments)) = lifted else { return Ok(None) };
            let Some(program) = self.program(shape, &table, deadline).boxed().await? else { return Ok(None) };
            (Some(program), arguments)
        } else {
            (None, Arguments::default())
        };
        let Some(reading) = Reading::new(&lookup, &table.schema, resolved, program, arguments) else { return Ok(None) };

        let source = target.cloned().unwrap_or_else(|| {
            let asked = reading.asked.clone();
            RegionTable::of_columns(self.clone(), table.clone(), asked, snapshot.clone(), staleness, deadline)
        });
        let rows = self.read_by_key(source, &reading, deadline).boxed();
        // An UPDATE that waits for its row must not write long after its client has left.
        let is_watched = target.is_some() || reading.program.is_some();
        let rows = if is_watched { while_client_waits(rows).await?? } else { rows.await? };
        Ok(rows.map(|rows| (reading.schema.clone(), rows)))
    }

    async fn read_by_key(
        &self,
        source: RegionTable,
        reading: &Reading<'_>,
        deadline: Deadline,
    ) -> Result<Option<Vec<RecordBatch>>> {
        let mut batches = source.read(reading.asked.clone(), reading.predicates())?;
        let mut result = self.result();
        let mut left = reading.limit;
        while left > 0
            && let Some(batch) = batches.try_next().await?
        {
            let stored = reading.matching(batch).map_err(|err| invalid(err.into()))?;
            let computed = match &reading.program {
                Some(program) if stored.num_rows() > 0 => {
                    let Some(row) = reading.input(&stored) else { return Ok(None) };
                    let Some(computed) = self.run_program(program.clone(), row, deadline).await? else {
                        return Ok(None);
                    };
                    Some(computed)
                }
                _ => None,
            };
            let computed = computed.as_ref().unwrap_or(&stored);
            let rows = computed.num_rows().min(left);
            if rows > 0 {
                left -= rows;
                result.push(reading.output(&stored, computed, rows).map_err(|err| invalid(err.into()))?)?;
            }
        }
        Ok(Some(result.into_batches()))
    }

    /// The columns of `query`. The types of its parameters are noted in `types`. None: only a plan can tell them.
    pub(in crate::frontend) async fn describe_lookup(
        &self,
        query: &ast::Query,
        types: &mut ParameterTypes,
        deadline: Deadline,
    ) -> Result<Option<SchemaRef>> {
        let Some(lookup) = self.lookup_of(query) else { return Ok(None) };
        let table = self.routes().table(&lookup.table, deadline).await?;
        Ok(lookup
            .describe(&table.schema, types)
            .and_then(|outputs| result_schema(&lookup, &table.schema, &outputs, None)))
    }

    fn lookup_of<'a>(&self, query: &'a ast::Query) -> Option<Lookup<'a>> {
        Lookup::of(query).filter(|lookup| !self.planner().is_table_function(&lookup.table))
    }
}

impl<'a> Reading<'a> {
    fn new(
        lookup: &Lookup,
        table: &'a Schema,
        resolved: Resolved<'a>,
        program: Option<Arc<Program>>,
        arguments: Arguments,
    ) -> Option<Reading<'a>> {
        let schema = result_schema(lookup, table, &resolved.outputs, program.as_deref())?;
        let mut read = arguments.columns.clone();
        read.extend(resolved.equal.iter().map(|(at, _)| *at));
        read.extend(resolved.outputs.iter().filter_map(|output| match output {
            Selected::Stored(at, _) => Some(*at),
            Selected::Computed(_) => None,
        }));
        read.sort_unstable();
        read.dedup();
        let asked = Arc::new(ArrowSchema::new(read.iter().map(|at| field_at(table, *at)).collect::<Vec<_>>()));
        let limit = lookup.limit.unwrap_or(usize::MAX);
        Some(Reading { table, resolved, program, arguments, read, asked, schema, limit })
    }

    fn predicates(&self) -> Vec<Predicate> {
        let predicate = |(at, value): &(usize, Value)| Predicate {
            column: self.table.columns()[*at].name.clone(),
            condition: Condition::Eq(value.clone()),
        };
        self.resolved.equal.iter().map(predicate).collect()
    }

    /// The rows that satisfy the predicates. A region may return others too.
    fn matching(&self, mut batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        for (at, value) in &self.resolved.equal {
            let value = Value::to_array(std::slice::from_ref(value), self.table.columns()[*at].column_type);
            let is_equal = cmp::eq(self.column(&batch, *at), &Scalar::new(value))?;
            if is_equal.true_count() < batch.num_rows() {
                batch = filter_record_batch(&batch, &is_equal)?;
            }
        }
        Ok(batch)
    }

    /// The input of the program. None unless `stored` has one row.
    fn input(&self, stored: &RecordBatch) -> Option<Vec<ArrayRef>> {
        if stored.num_rows() != 1 {
            return None;
        }
        let cells = self.arguments.columns.iter().map(|at| Some(self.column(stored, *at).clone()));
        cells.chain(self.arguments.constants.iter().map(|constant| constant.to_array().ok())).collect()
    }

    /// The first `rows` rows of the result.
    fn output(&self, stored: &RecordBatch, computed: &RecordBatch, rows: usize) -> Result<RecordBatch, ArrowError> {
        let cells = self.resolved.outputs.iter().map(|output| match output {
            Selected::Stored(at, _) => self.column(stored, *at),
            Selected::Computed(at) => computed.column(*at),
        });
        let first = |cells: &ArrayRef| if cells.len() == rows { cells.clone() } else { cells.slice(0, rows) };
        RecordBatch::try_new(self.schema.clone(), cells.map(first).collect())
    }

    fn column<'b>(&self, stored: &'b RecordBatch, at: usize) -> &'b ArrayRef {
        stored.column(self.read.binary_search(&at).expect("each column of the query is read"))
    }
}

/// None: the planner would refuse or change the names.
fn result_schema(
    lookup: &Lookup,
    table: &Schema,
    outputs: &[Selected],
    program: Option<&Program>,
) -> Option<SchemaRef> {
    let fields = outputs.iter().map(|output| match output {
        Selected::Stored(at, name) => Some(Arc::new(field_at(table, *at).with_name(name))),
        Selected::Computed(at) => program?.output.fields().get(*at).cloned(),
    });
    let fields = fields.collect::<Option<Vec<_>>>()?;
    lookup.are_distinct(fields.iter().map(|field| field.name().as_str())).then(|| Arc::new(ArrowSchema::new(fields)))
}

fn field_at(table: &Schema, at: usize) -> Field {
    table.columns().get(at).map_or_else(sequence_field, field)
}

#[cfg(test)]
mod tests {
    use arrow::util::pretty::pretty_format_batches;

    use super::*;
    use crate::frontend::testing::Cluster;
    use crate::frontend::{Output, Session};
    use crate::sql::{Statement, parse};

    /// The columns, the rows and the requests of `sql`, or its error.
    async fn observed(cluster: &Cluster, session: &Session, sql: &str) -> String {
        cluster.take_calls();
        match session.execute(sql).await {
            Ok(Output::Rows { schema, mut batches }) => {
                batches.retain(|batch| batch.num_rows() > 0);
                format!("{schema:?}\n{}\n{:?}", pretty_format_batches(&batches).unwrap(), cluster.take_calls())
            }
            other => format!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_select_by_key_gives_what_the_planner_gives() {
        let cluster = Cluster::new();
        let session = cluster.session();
        for sql in [
            r#"CREATE TABLE t (n INT, k TINYINT PRIMARY KEY, "S" STRING NOT NULL, b BOOLEAN, f DOUBLE) WITH (regions = 3)"#,
            "INSERT INTO t VALUES (1, -128, 'it''s', true, 0), (NULL, 7, '7', false, 1), (3, 0, '', NULL, 2)",
            "CREATE TABLE m (h STRING, u BIGINT UNSIGNED, d DATE, ts TIMESTAMP(3), PRIMARY KEY (h, u), TIME INDEX (ts))",
            "INSERT INTO m VALUES ('a', 18446744073709551615, '2024-02-29', '2024-02-29 12:00:00.120'), \
             ('a', 1, '2024-02-29', '2024-02-29'), ('a', 1, NULL, '2024-02-29 00:00:00.001')",
        ] {
            session.execute(sql).await.unwrap();
        }
        let direct = [
            "SELECT * FROM t WHERE k = 7",
            "SELECT * FROM t WHERE k = 8",
            "SELECT n + 1, k, f * 2 AS g, 'a' AS a FROM t WHERE k = 0",
            "SELECT CASE WHEN x.n > 2 THEN 5 ELSE n END AS c, abs(f) FROM t x WHERE k = 0",
            "SELECT * FROM t WHERE k = 0 AND n + 1 > f",
            r#"SELECT "S", N AS "X", k AS n, n AS y FROM T WHERE -128 = K"#,
            r#"SELECT x.f FROM t x WHERE (x.k = -128 AND (b = true)) AND "S" = 'it''s'"#,
            "SELECT t.k FROM t WHERE k = 7 AND n = 1",
            "SELECT n FROM t WHERE k = -0 LIMIT 5",
            "SELECT ts FROM m WHERE u = 1 AND h = 'a'",
            "SELECT ts FROM m WHERE h = 'a' AND u = 1 LIMIT 1",
            "SELECT d FROM m WHERE h = 'a' AND u = 18446744073709551615 AND ts = '2024-02-29T12:00:00.12'",
            "SELECT u FROM m WHERE h = 'a' AND u = 1 AND ts = '2024-02-29' AND d = '2024-02-29'",
            "SELECT n FROM t WHERE k = (-128)::INTEGER AND \"S\" = 'it''s'::VARCHAR",
            "SELECT u FROM m WHERE h = 'a' AND u = 1 AND ts = CAST('2024-02-29 00:00:00.001' AS TIMESTAMP(6))",
            "SELECT u FROM m WHERE h = 'a' AND u = 1 AND d = CAST('2024-02-29' AS DATE)",
        ];
        let planned = [
            "SELECT * FROM t WHERE k = 128",
            "SELECT * FROM t WHERE k = 7.0",
            "SELECT * FROM t WHERE k = '7'",
            "SELECT * FROM t WHERE k = NULL",
            "SELECT * FROM t WHERE k = 7 AND k = 0",
            "SELECT * FROM t WHERE k = 7 OR k = 0",
            "SELECT n + 1 FROM t WHERE k = 7 AND false",
            "SELECT 1 / (n - 3) FROM t WHERE k = 0",
            "SELECT f + random() FROM t WHERE k = 7",
            "SELECT count(*) FROM t WHERE k = 7",
            "SELECT (SELECT 1) FROM t WHERE k = 7",
            "SELECT u + 1 FROM m WHERE h = 'a' AND u = 1",
            "SELECT now() - ts AS age FROM m WHERE h = 'a' AND u = 1 AND ts = '2024-02-29'",
            "SELECT * FROM t WHERE n = 1",
            "SELECT * FROM t WHERE k = 7 LIMIT 0",
            "SELECT * FROM t WHERE k = 7 LIMIT 1 OFFSET 1",
            "SELECT * EXCEPT (n) FROM t WHERE k = 7",
            "SELECT DISTINCT h FROM m WHERE h = 'a' AND u = 1",
            "SELECT k, k FROM t WHERE k = 7",
            "SELECT s FROM t WHERE k = 7",
            "SELECT t.k FROM t x WHERE k = 7",
            "SELECT u FROM m WHERE h = 'a' AND u = -1",
            "SELECT u FROM m WHERE h = 'a' AND u = 1 AND ts = '2024-02-29 00:00:00.0011'",
            "SELECT u FROM m WHERE h = 'a' AND u = 1 AND ts = '2024-02-30'",
            "SELECT u FROM m WHERE h = 'a' AND u = 1 AND ts = CAST('2024-02-29 00:00:00.001' AS TIMESTAMP(0))",
            "SELECT * FROM t WHERE k = 7 AND n = 70000::SMALLINT",
            "SELECT * FROM t WHERE k = 7::TEXT",
        ];
        for sql in direct.into_iter().chain(planned) {
            let Statement::Query(query) = parse(sql).unwrap() else { panic!("{sql}") };
            let (frontend, deadline) = (session.frontend(), Deadline::after(Duration::from_secs(1)));
            let found = frontend.look_up(&query, None, &frontend.snapshot(), Duration::ZERO, deadline).await.unwrap();
            assert_eq!(found.is_some(), direct.contains(&sql), "{sql}");
            if found.is_some() {
                // In parentheses it is planned.
                let expected = observed(&cluster, &session, &format!("({sql})")).await;
                assert_eq!(observed(&cluster, &session, sql).await, expected, "{sql}");
            }
        }
    }

    #[tokio::test]
    async fn changes_by_key_share_a_shape_if_their_constants_act_like_columns() {
        let session = Cluster::new().session();
        session.execute("CREATE TABLE t (k INT PRIMARY KEY, n INT, s STRING, d DECIMAL(9, 2))").await.unwrap();
        let frontend = session.frontend();
        for (sql, is_shared) in [
            ("UPDATE t SET n = n + @, s = '@' WHERE k = @", true),
            ("UPDATE t SET d = d - 0.@, s = coalesce('@', s) WHERE k = 1 AND n >= -@", true),
            ("DELETE FROM t WHERE k = @ AND s <> '@'", true),
            ("UPDATE t SET d = round(d, @) WHERE k = 1", false),
            ("DELETE FROM t WHERE k = 1 AND d > 0.@", true),
        ] {
            let mut shapes = Vec::new();
            for digit in ["1", "2"] {
                let Statement::Change(change) = parse(&sql.replace('@', digit)).unwrap() else { panic!("{sql}") };
                let change = frontend.resolve(&change, Deadline::after(Duration::from_secs(1))).await.unwrap();
                let (lookup, schema) = (Lookup::of(&change.query).expect(sql), &change.table.schema);
                let resolved = lookup.resolve(schema).expect(sql);
                let now = frontend.snapshot().now();
                shapes.push(Shape::of(&lookup, &resolved, schema, frontend.planner(), now).expect(sql).0);
            }
            assert_eq!(shapes[0] == shapes[1], is_shared, "{sql}");
        }
    }

    #[tokio::test]
    async fn a_prepared_select_by_key_is_described_as_the_planner_describes_it() {
        let (session, within) = (Cluster::new().session(), Duration::from_secs(1));
        session
            .execute("CREATE TABLE t (k INT PRIMARY KEY, s STRING, d DECIMAL(9, 2), ts TIMESTAMP(6))")
            .await
            .unwrap();
        let prepared = |sql: &str| crate::sql::parse_prepared(crate::sql::tokenize(sql).unwrap()).unwrap();
        let query = |sql: &str| match prepared(sql) {
            Statement::Query(query) => query,
            other => panic!("{other:?}"),
        };
        for (sql, is_direct) in [
            ("SELECT * FROM t WHERE k = $1", true),
            ("SELECT s AS x, k FROM t WHERE $2 = d AND ts = ($1) AND k = $3::BIGINT", true),
            ("SELECT k FROM t WHERE k = $1 + $2", false),
            ("SELECT k + $2 FROM t WHERE k = $1", false),
        ] {
            let (mut types, deadline) = (ParameterTypes::default(), Deadline::after(within));
            let described = session.frontend().describe_lookup(&query(sql), &mut types, deadline).await.unwrap();
            assert_eq!(described.is_some(), is_direct, "{sql}");
            let Some(columns) = described else { continue };
            // In parentheses it is planned.
            let planned = format!("({sql})");
            let direct = session.parameter_types(&prepared(sql), within).await.unwrap();
            let expected = session.parameter_types(&prepared(&planned), within).await.unwrap();
            assert_eq!(format!("{direct:?}"), format!("{expected:?}"), "{sql}");
            let without_parameters = query(&planned.replace("$1", "NULL").replace("$2", "NULL").replace("$3", "NULL"));
            assert_eq!(columns, session.columns(&without_parameters, within).await.unwrap(), "{sql}");
        }
    }
}
