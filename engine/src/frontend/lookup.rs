//! Runs a SELECT by key without a plan ([`Lookup`]). The regions get the same requests as from the planned query.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{RecordBatch, Scalar};
use arrow::compute::filter_record_batch;
use arrow::compute::kernels::cmp;
use arrow::datatypes::{Schema as ArrowSchema, SchemaRef};
use arrow::error::ArrowError;
use datafusion::sql::sqlparser::ast;
use futures::{StreamExt, TryStreamExt};

use super::Frontend;
use super::deadline::Deadline;
use super::scan::{RegionTable, field};
use super::snapshot::Snapshot;
use super::write::another_table;
use crate::error::Result;
use crate::sql::{Lookup, ParameterTypes, invalid};
use crate::types::{Condition, Predicate, Schema, Value};

impl Frontend {
    /// The result of `query`. None: it is no SELECT by key, and nothing was read.
    pub(super) async fn look_up(
        &self,
        query: &ast::Query,
        snapshot: &Arc<Snapshot>,
        staleness: Duration,
        deadline: Deadline,
    ) -> Result<Option<(SchemaRef, Vec<RecordBatch>)>> {
        let Some(lookup) = self.lookup_of(query) else { return Ok(None) };
        let table = self.routes().table(&lookup.table, deadline).await?;
        let Some(resolved) = lookup.resolve(&table.schema) else { return Ok(None) };
        if !snapshot.reads(&lookup.table, table.id) {
            return Err(another_table(&lookup.table));
        }
        let columns = table.schema.columns();
        let mut read: Vec<usize> =
            resolved.outputs.iter().map(|(at, _)| *at).chain(resolved.equal.iter().map(|(at, _)| *at)).collect();
        read.sort_unstable();
        read.dedup();
        let place = |at: &usize| read.binary_search(at).expect("each column of the query is read");
        let schema = result_schema(&table.schema, &resolved.outputs);
        let predicate = |(at, value): &(usize, Value)| Predicate {
            column: columns[*at].name.clone(),
            condition: Condition::Eq(value.clone()),
        };
        let asked = Arc::new(ArrowSchema::new(read.iter().map(|at| field(&columns[*at])).collect::<Vec<_>>()));
        let source = RegionTable::of_columns(self.clone(), table.clone(), asked, snapshot.clone(), staleness, deadline);
        let mut left = lookup.limit.unwrap_or(usize::MAX);
        // A region may return rows that fail its conditions.
        let mut matching = |mut batch: RecordBatch| -> Result<(RecordBatch, bool), ArrowError> {
            for (at, value) in &resolved.equal {
                let value = Scalar::new(Value::to_array(std::slice::from_ref(value), columns[*at].column_type));
                let is_equal = cmp::eq(batch.column(place(at)), &value)?;
                if is_equal.true_count() < batch.num_rows() {
                    batch = filter_record_batch(&batch, &is_equal)?;
                }
            }
            let rows = batch.num_rows().min(left);
            left -= rows;
            let cells = resolved.outputs.iter().map(|(at, _)| batch.column(place(at)).slice(0, rows)).collect();
            Ok((RecordBatch::try_new(schema.clone(), cells)?, left == 0))
        };
        let (mut batches, mut result) =
            (source.read(resolved.equal.iter().map(predicate).collect()).boxed(), self.result());
        while let Some(batch) = batches.try_next().await? {
            let (batch, is_last) = matching(batch).map_err(|err| invalid(err.into()))?;
            if batch.num_rows() > 0 {
                result.push(batch)?;
            }
            if is_last {
                break;
            }
        }
        Ok(Some((schema, result.into_batches())))
    }

    /// The columns of `query`. The types of its parameters are noted in `types`. None: only a plan can tell them.
    pub(super) async fn describe_lookup(
        &self,
        query: &ast::Query,
        types: &mut ParameterTypes,
        deadline: Deadline,
    ) -> Result<Option<SchemaRef>> {
        let Some(lookup) = self.lookup_of(query) else { return Ok(None) };
        let table = self.routes().table(&lookup.table, deadline).await?;
        Ok(lookup.describe(&table.schema, types).map(|outputs| result_schema(&table.schema, &outputs)))
    }

    fn lookup_of<'a>(&self, query: &'a ast::Query) -> Option<Lookup<'a>> {
        Lookup::of(query).filter(|lookup| !self.planner().is_table_function(&lookup.table))
    }
}

fn result_schema(table: &Schema, outputs: &[(usize, String)]) -> SchemaRef {
    let output = |(at, name): &(usize, String)| field(&table.columns()[*at]).with_name(name);
    Arc::new(ArrowSchema::new(outputs.iter().map(output).collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use arrow::util::pretty::pretty_format_batches;

    use super::super::testing::Cluster;
    use super::super::{Output, Session};
    use super::*;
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
            "SELECT * FROM t WHERE k = 7 AND f = 1",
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
            let found = frontend.look_up(&query, &frontend.snapshot(), Duration::ZERO, deadline).await.unwrap();
            assert_eq!(found.is_some(), direct.contains(&sql), "{sql}");
            if found.is_some() {
                // In parentheses it is planned.
                let expected = observed(&cluster, &session, &format!("({sql})")).await;
                assert_eq!(observed(&cluster, &session, sql).await, expected, "{sql}");
            }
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
