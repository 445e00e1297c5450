//! Plans a read of all columns of a wide table in linear time.
//!
//! DataFusion compares each selected column with all earlier ones (`push_projection_dedupl`), and each rule searches the schema
//! once for each column. Only the projection costs that much, and one of all columns does nothing. So DataFusion plans the query
//! with one constant in its place, and optimizes it without the projection. Both steps give the plans that DataFusion would.
//!
//! Any other select list still takes quadratic time, which [`Budget`](crate::sql::Budget) bounds.

use std::sync::Arc;

use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, Limit, LogicalPlan, Projection, Sort};
use datafusion::sql::sqlparser::ast::{
    self, GroupByExpr, Ident, OrderByKind, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableFactor,
    TableWithJoins, WildcardAdditionalOptions,
};

use crate::sql::Tables;
use crate::sql::parser::fold;
use crate::sql::tree::Tree;
use crate::sql::visit::folded_name;

/// A table with fewer columns is planned quickly anyway.
const WIDE: usize = 100;

/// The name of the constant. No column can have it.
const CONSTANT: &str = "__all";

/// The plan that `plan` makes of `query`.
pub(in crate::sql) fn planned(
    query: ast::Query,
    tables: &Tables,
    plan: &dyn Fn(ast::Query) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    // An error comes from the query as written.
    match narrowed(&query, tables).and_then(|narrow| widened(&plan(narrow).ok()?)) {
        Some(plan) => Ok(plan),
        None => plan(query),
    }
}

/// `plan` without its last projection, if that passes on all columns of a wide input.
pub(super) fn without_projection(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Limit(_) | LogicalPlan::Sort(_) => plan.map_children(without_projection),
        LogicalPlan::Projection(all)
            if all.expr.len() >= WIDE
                && all.schema == *all.input.schema()
                && all.expr.iter().all(|expr| matches!(expr, Expr::Column(_))) =>
        {
            Ok(Transformed::yes(Arc::unwrap_or_clone(all.input)))
        }
        _ => Ok(Transformed::no(plan)),
    }
}

/// `query` with the constant for its select list. None unless it only filters, sorts and limits the rows of one wide table.
fn narrowed(query: &ast::Query, tables: &Tables) -> Option<ast::Query> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    let [TableWithJoins { relation: TableFactor::Table { name, alias, args: None, .. }, joins }] = &select.from[..]
    else {
        return None;
    };
    let name = folded_name(name);
    let schema = Some(tables.get(&name)?.schema()).filter(|schema| schema.fields().len() >= WIDE)?;

    let name = alias.as_ref().map_or(name, |alias| fold(&alias.name));
    let is_bare = |options: &WildcardAdditionalOptions| *options == WildcardAdditionalOptions::default();
    let selects_all = match &select.projection[..] {
        [SelectItem::Wildcard(options)] => is_bare(options),
        [SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options)] => {
            table.0.len() == 1 && folded_name(table) == name && is_bare(options)
        }
        items => {
            let named = items.iter().map(|item| match item {
                SelectItem::UnnamedExpr(expr) => column(expr, &name),
                _ => None,
            });
            named.eq(schema.fields().iter().map(|field| Some(field.name().clone())))
        }
    };
    let sorts_by_columns = query.order_by.as_ref().is_none_or(|order| match &order.kind {
        OrderByKind::Expressions(keys) => {
            keys.iter().all(|key| column(&key.expr, &name).is_some_and(|column| column != CONSTANT))
        }
        OrderByKind::All(_) => false,
    });
    let has_more = query.with.is_some()
        || !query.pipe_operators.is_empty()
        || !joins.is_empty()
        || alias.as_ref().is_some_and(|alias| !alias.columns.is_empty())
        || select.distinct.is_some()
        || !matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
        || select.having.is_some()
        || select.qualify.is_some();
    if !selects_all || !sorts_by_columns || has_more {
        return None;
    }

    let constant = SelectItem::ExprWithAlias { expr: ast::Expr::value(ast::Value::Null), alias: Ident::new(CONSTANT) };
    let select = ast::Select { projection: vec![constant], ..ast::Select::clone(select) };
    Some(ast::Query { body: Box::new(SetExpr::Select(Box::new(select))), ..query.clone() })
}

/// The name of the column of `table` that `expr` is.
fn column(expr: &ast::Expr, table: &str) -> Option<String> {
    match expr {
        ast::Expr::Identifier(name) => Some(fold(name)),
        ast::Expr::CompoundIdentifier(parts) => match &parts[..] {
            [of, name] if fold(of) == table => Some(fold(name)),
            _ => None,
        },
        _ => None,
    }
}

/// The plan of a [`narrowed`] query, with all columns for the constant.
fn widened(narrow: &LogicalPlan) -> Option<LogicalPlan> {
    Some(match narrow {
        LogicalPlan::Limit(limit) => {
            LogicalPlan::Limit(Limit { input: Arc::new(widened(&limit.input)?), ..limit.clone() })
        }
        LogicalPlan::Sort(sort) => LogicalPlan::Sort(Sort { input: Arc::new(widened(&sort.input)?), ..sort.clone() }),
        // This one drops the sort keys again.
        LogicalPlan::Projection(upper) if matches!(*upper.input, LogicalPlan::Sort(_)) => widened(&upper.input)?,
        LogicalPlan::Projection(Projection { input, .. }) => {
            LogicalPlan::Projection(Projection::new_from_schema(input.clone(), input.schema().clone()))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::datasource::empty::EmptyTable;

    use super::*;
    use crate::sql::{Budget, Planner, Statement, parse};
    use crate::types::Timestamp;

    #[test]
    fn a_read_of_all_columns_has_the_plan_that_datafusion_makes() {
        let names = Vec::from_iter((0..WIDE).map(|at| format!("c{at}")));
        let fields = Vec::from_iter(names.iter().map(|name| Field::new(name, DataType::Int32, true)));
        let tables = Tables::from([("w".to_string(), Arc::new(EmptyTable::new(Arc::new(Schema::new(fields)))) as _)]);
        let planner = Planner::new();
        let state = planner.at(Timestamp(0));
        let query = |sql: &str| match parse(sql) {
            Ok(Statement::Query(query)) => query,
            other => panic!("{sql}: {other:?}"),
        };
        let plan = |sql: &str| planner.plan_as_written(&state, &query(sql), &tables, &Budget::default()).unwrap();

        let listed = format!("SELECT {} FROM w", names.join(", "));
        for sql in [
            "SELECT * FROM w",
            "SELECT x.* FROM w x WHERE c1 IN (SELECT c2 FROM w WHERE c3 = x.c3) LIMIT 3",
            "SELECT * FROM w WHERE c1 > 2 ORDER BY w.c7 DESC, C2 LIMIT 3 OFFSET 1",
            &format!("{listed} ORDER BY c1"),
        ] {
            assert!(narrowed(&query(sql), &tables).is_some(), "{sql}");
            // A WITH keeps the query from being narrowed.
            assert_eq!(plan(sql), plan(&format!("WITH unused AS (SELECT 1) {sql}")), "{sql}");
            assert!(without_projection(plan(sql)).unwrap().transformed, "{sql}");
        }
        for sql in [
            "SELECT * EXCEPT (c1) FROM w",
            "SELECT * REPLACE (c2 AS c1) FROM w",
            "SELECT DISTINCT * FROM w",
            &listed.replace("c1, c2,", "c2, c1,"),
        ] {
            assert!(narrowed(&query(sql), &tables).is_none(), "{sql}");
            assert!(!without_projection(plan(sql)).unwrap().transformed, "{sql}");
        }
        for sql in ["SELECT * FROM w ORDER BY 2", "SELECT * FROM w ORDER BY count(*)", "SELECT * FROM w GROUP BY c1"] {
            assert!(narrowed(&query(sql), &tables).is_none(), "{sql}");
        }
    }
}
