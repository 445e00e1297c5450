//! What a client can learn without reading rows: DESCRIBE, SHOW CREATE, and the types of a prepared statement.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::BooleanArray;
use arrow::datatypes::SchemaRef;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;

use super::{batch, texts};
use crate::access::Role;
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::frontend::deadline::Deadline;
use crate::frontend::read::scan::{RegionTable, grouped};
use crate::frontend::{Frontend, Output, Session};
use crate::sql::{
    Change, Insert, ParameterTypes, Planner, Source, Statement, TARGET, Tables, create_index_statements,
    create_statement, default_text, restated, shown_columns,
};
use crate::types::Column;

impl Frontend {
    /// DESCRIBE: one row for each column.
    pub(in crate::frontend) async fn describe(&self, name: &str, deadline: Deadline) -> Result<Output> {
        let table = self.routes().table_now(name, deadline).await?;
        let schema = &table.schema;
        let columns: Vec<&Column> = shown_columns(schema).collect();
        let key = |column: &Column| {
            let (at, _) = schema.column(&column.name).filter(|_| table.view.is_none())?;
            let is_time = schema.time_index() == Some(at);
            schema.is_key(at).then(|| if is_time { "TIME INDEX" } else { "PRIMARY KEY" }.to_string())
        };
        let nullable: BooleanArray = columns.iter().map(|column| Some(column.nullable)).collect();
        let (schema, rows) = batch(vec![
            ("column_name", false, texts(columns.iter().map(|column| Some(column.name.clone())))),
            ("data_type", false, texts(columns.iter().map(|column| Some(column.column_type.to_string())))),
            ("is_nullable", false, Arc::new(nullable)),
            ("key", true, texts(columns.iter().map(|column| key(column)))),
            ("column_default", true, texts(columns.iter().map(|column| default_text(column)))),
        ])?;
        Ok(Output::Rows { schema, batches: vec![rows] })
    }

    /// SHOW CREATE: one row for the relation, then one for each of its indexes.
    pub(in crate::frontend) async fn show_create(
        &self,
        name: &str,
        is_view: bool,
        deadline: Deadline,
    ) -> Result<Output> {
        let mut table = self.routes().table_now(name, deadline).await?;
        if table.view.is_some() {
            table = restated(&table, &self.routes().tables(deadline).await?)?.into();
        }
        if is_view && table.view.is_none() {
            let message = format!("{name} is a table, not a materialized view; use SHOW CREATE TABLE");
            return Err(Error::invalid(Invalid::UnknownTable, message));
        }
        let indexes = table.schema.indexes().iter().map(|index| index.name.clone());
        let statements = [create_statement(&table, None)].into_iter().chain(create_index_statements(&table));
        let (schema, rows) = batch(vec![
            ("name", false, texts([table.name.clone()].into_iter().chain(indexes).map(Some))),
            ("statement", false, texts(statements.map(Some))),
        ])?;
        Ok(Output::Rows { schema, batches: vec![rows] })
    }

    async fn parameter_types(&self, statement: &Statement, deadline: Deadline) -> Result<ParameterTypes> {
        let mut types = ParameterTypes::default();
        let statement = if let Statement::Explain(inner) = statement { inner.as_ref() } else { statement };
        match statement {
            Statement::Query(query) => self.infer_in_query(query, Tables::new(), &mut types, deadline).await?,
            Statement::Insert(insert) => self.infer_in_insert(insert, &mut types, deadline).await?,
            Statement::Change(change) => self.infer_in_change(change, &mut types, deadline).await?,
            _ => {}
        }
        Ok(types)
    }

    async fn infer_in_query(
        &self,
        query: &ast::Query,
        tables: Tables,
        types: &mut ParameterTypes,
        deadline: Deadline,
    ) -> Result<()> {
        types.note_written(query);
        if tables.is_empty() && self.describe_lookup(query, types, deadline).await?.is_some() {
            return Ok(());
        }
        let snapshot = self.snapshot();
        let tables = self.tables(query, tables, &snapshot, Duration::ZERO, deadline).await?;
        let state = self.planner().at(snapshot.now());
        match self.planner().plan_as_written(
            &state,
            &grouped(query, &tables, self.planner()),
            &tables,
            &deadline.budget(),
        ) {
            Ok(plan) => types.note_planned(&plan),
            // The cached definition may be out of date.
            Err(err @ Error::Invalid { code: Invalid::UnknownColumn, .. }) => return Err(err),
            // Some queries cannot be planned without values. If the query is wrong, it fails when it has them.
            Err(_) => {}
        }
        Ok(())
    }

    async fn infer_in_insert(&self, insert: &Insert, types: &mut ParameterTypes, deadline: Deadline) -> Result<()> {
        let table = self.routes().table(&insert.table, deadline).await?;
        let columns: Vec<&Column> = match &insert.columns {
            Some(names) => names.iter().map(|name| column(&table, name)).collect::<Result<_>>()?,
            None => shown_columns(&table.schema).collect(),
        };
        match &insert.source {
            Source::Values(values) => {
                for (cell, column) in values.cells().flat_map(|row| row.iter().zip(&columns)) {
                    types.note_written(cell);
                    types.note_operands(cell, column.column_type);
                }
            }
            Source::Query(query) => {
                self.infer_in_query(query, Tables::new(), types, deadline).await?;
                let ast::SetExpr::Select(select) = query.body.as_ref() else { return Ok(()) };
                for (item, column) in select.projection.iter().zip(&columns) {
                    if let ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } = item {
                        types.note(expr, column.column_type);
                    }
                }
            }
        }
        Ok(())
    }

    async fn infer_in_change(&self, change: &Change, types: &mut ParameterTypes, deadline: Deadline) -> Result<()> {
        let resolved = self.resolve(change, deadline).await?;
        for (name, value) in change.set.iter().flatten() {
            types.note(value, column(&resolved.table, name)?.column_type);
        }
        let target = RegionTable::target(self.clone(), resolved.table.clone(), None, self.snapshot(), deadline);
        let mut tables = Tables::new();
        tables.insert(TARGET.to_string(), Arc::new(target));
        self.infer_in_query(&resolved.query, tables, types, deadline).await
    }
}

impl Session {
    /// The types that the parameters of `statement` get from their context.
    pub(crate) fn parameter_types<'a>(
        &'a self,
        statement: &'a Statement,
        within: Duration,
    ) -> BoxFuture<'a, Result<ParameterTypes>> {
        let deadline = Deadline::after(within);
        Box::pin(self.again_if_changed(deadline, move || async move {
            self.authorize(statement, deadline).await?;
            self.frontend().parameter_types(statement, deadline).await
        }))
    }

    /// The columns that `query` would return. It is planned and not run.
    pub fn columns<'a>(&'a self, query: &'a ast::Query, within: Duration) -> BoxFuture<'a, Result<SchemaRef>> {
        let deadline = Deadline::after(within);
        Box::pin(self.again_if_changed(deadline, move || async move {
            self.frontend().require(Role::ReadOnly, "SELECT", deadline).await?;
            let frontend = self.frontend();
            // No region is asked, so nothing else would notice a changed table.
            Planner::tables(query)?.iter().for_each(|name| frontend.routes().forget(name));
            let mut types = ParameterTypes::default();
            if let Some(columns) = frontend.describe_lookup(query, &mut types, deadline).await? {
                return Ok(columns);
            }
            frontend.query_columns(query, deadline).await
        }))
    }

    /// The current definition of the table or view called `name`.
    pub async fn definition(&self, name: &str, within: Duration) -> Result<Arc<TableDef>> {
        let deadline = Deadline::after(within);
        self.frontend().require(Role::ReadOnly, "DESCRIBE", deadline).await?;
        self.frontend().routes().table_now(name, deadline).await
    }

    /// The current definitions of all tables and views, ordered by name.
    pub async fn definitions(&self, within: Duration) -> Result<Vec<TableDef>> {
        let deadline = Deadline::after(within);
        self.frontend().require(Role::ReadOnly, "SHOW", deadline).await?;
        self.frontend().public_tables(deadline).await
    }
}

fn column<'a>(table: &'a TableDef, name: &str) -> Result<&'a Column> {
    let message = || format!("table {} has no column {name:?}", table.name);
    let (_, column) = table.schema.column(name).ok_or_else(|| Error::invalid(Invalid::UnknownColumn, message()))?;
    Ok(column)
}

#[cfg(test)]
mod tests {
    use datafusion::sql::sqlparser::keywords::ALL_KEYWORDS;

    use super::*;
    use crate::frontend::testing::Cluster;

    /// Runs `sql`, which creates the table `t`, and then the statement that SHOW CREATE gives for it.
    async fn assert_is_recreated(sql: &str) {
        let (first, second, within) = (Cluster::new().session(), Cluster::new().session(), Duration::from_secs(1));
        first.execute(sql).await.unwrap_or_else(|err| panic!("{sql}: {err}"));
        let created = first.definition("t", within).await.unwrap();
        let shown = create_statement(&created, None);
        second.execute(&shown).await.unwrap_or_else(|err| panic!("{shown}: {err}"));
        assert_eq!(second.definition("t", within).await.unwrap(), created, "{shown}");
    }

    #[tokio::test]
    async fn a_shown_statement_creates_the_same_table() {
        for sql in [
            "CREATE TABLE t (\"a \"\"b\" INT UNSIGNED, ts TIMESTAMP(9) DEFAULT now(), TIME INDEX (ts)) \
             WITH (regions = 3, merge_mode = 'append', ttl = '36h', memtable_rows = 5)",
            "CREATE TABLE t (k INT PRIMARY KEY, a DOUBLE DEFAULT 'NaN', b REAL DEFAULT '-inf', c REAL DEFAULT 0.1, \
             d DECIMAL(38, 20) DEFAULT -0.12345678901234567891, e BINARY DEFAULT x'00ff', f STRING DEFAULT '\\''\n', \
             g DATE DEFAULT '2013-01-31', h TIMESTAMP(6) DEFAULT '9999-12-31 23:59:59.5', i BOOLEAN DEFAULT true, \
             j BIGINT UNSIGNED DEFAULT 18446744073709551615, l DOUBLE DEFAULT 1e300)",
            "CREATE TABLE t (n INT) WITH (regions = 2)",
            "CREATE TABLE t (\"Day\" DATE, s STRING, PRIMARY KEY (s, \"Day\")) PARTITION ON COLUMNS (\"Day\", s) \
             (\"Day\" < '2013-02-01' AND (s = 'a''b' OR s = 'c'), \"Day\" < '2013-02-01' AND s <> 'a''b' AND s <> 'c', \
             \"Day\" >= '2013-02-01')",
        ] {
            assert_is_recreated(sql).await;
        }
    }

    #[test]
    fn a_shown_source_has_its_topic_and_its_selectors() {
        let planner = Planner::new();
        let resolve = |sql: &str| match crate::sql::parse(sql) {
            Ok(Statement::CreateTable(table)) => table.resolve(&planner.evaluator(crate::types::Timestamp(0))).unwrap(),
            other => panic!("{sql}: {other:?}"),
        };
        let sql = "CREATE SOURCE s (k INT FROM KEY PRIMARY KEY, a STRING FROM '$.x[0]' DEFAULT '-') \
            WITH (broker = 'main', topic = 't', on_error = 'skip')";
        let crate::catalog::CreateTable { name, schema, partition, .. } = resolve(sql);
        let (id, regions, indexes) = (crate::types::TableId(1), Vec::new(), Default::default());
        let table = TableDef { id, name, schema, partition, regions, view: None, indexes };
        assert_eq!(resolve(&create_statement(&table, None)), resolve(sql));
    }

    #[test]
    fn a_keyword_is_quoted_where_it_cannot_be_a_name() {
        let is_plain = |word: &&&str| word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        let is_misread = |word: &&&str| {
            let name = crate::sql::quote_name(&word.to_lowercase());
            let sql = format!(
                "CREATE TABLE {name} ({name} INT, PRIMARY KEY ({name})) PARTITION ON COLUMNS ({name}) ({name} < 1)"
            );
            let Ok(Statement::CreateTable(table)) = crate::sql::parse(&sql) else { return true };
            let condition = &table.partition.as_ref().unwrap().expressions[0];
            !matches!(condition, ast::Expr::BinaryOp { left, .. } if matches!(**left, ast::Expr::Identifier(_)))
        };
        assert_eq!(ALL_KEYWORDS.iter().filter(is_plain).filter(is_misread).collect::<Vec<_>>(), Vec::<&&str>::new());
    }
}
