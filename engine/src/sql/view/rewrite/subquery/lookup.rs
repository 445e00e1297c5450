//! Rewrites a *lookup*: a scalar subquery with outer columns and without an aggregate.
//!
//! A view must prove that the lookup has at most one row, and joins that row. A query joins the first row of each group,
//! and fails if an outer row finds more than one.

use std::mem::take;
use std::sync::Arc;

use arrow::array::BooleanArray;
use arrow::datatypes::DataType;
use datafusion::common::cast::as_int64_array;
use datafusion::error::{DataFusionError, Result};
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::logical_expr::{
    ColumnarValue, Expr, JoinType, LogicalPlan, SortExpr, Volatility, binary_expr, create_udf, lit, when,
};

use super::{Outer, many_rows};
use crate::sql::view::plan::column;
use crate::sql::view::rewrite::correlation::{
    Duplicates, Separated, below_projections, is_correlated, resolved, substituted,
};
use crate::sql::view::rewrite::unique::row_limit;
use crate::sql::view::rewrite::{columns, joined, projected};

impl Outer<'_> {
    /// The value of a view's lookup, which computes `selected` from `rows`.
    pub(super) fn unique_row(&mut self, rows: &LogicalPlan, selected: Expr) -> Result<Expr> {
        if !self.rewrite.keys.is_single(rows) || matches!(rows, LogicalPlan::Limit(_)) && is_correlated(rows)? {
            return Err(many_rows());
        }
        let mut inner = Separated::new(rows, columns(rows.schema()), self.rows.schema(), Duplicates::Ignore)?;
        let name = self.name_for(&inner.rows)?;
        let (mut outputs, on) = self.join_keys(&mut inner, &name)?;
        let mut output = |value: Expr| {
            let name = format!("{name}_value{}", outputs.len());
            outputs.push(value.alias(&name));
            column(&name)
        };

        // The equalities alone find the row, so the inequalities can wait until after the join.
        let mut is_found = output(lit(true));
        for link in inner.inequalities {
            is_found = is_found.and(binary_expr(link.outer, link.op, output(link.inner)));
        }
        let values: Vec<Expr> = inner.values.into_iter().map(output).collect();
        self.rows = joined(take(&mut self.rows), projected(inner.rows, outputs)?, JoinType::Left, on)?;
        when(is_found, resolved(substituted(selected, rows.schema(), &values)?, self.rows.schema())?).end()
    }

    /// The value of a query's lookup, which computes `selected` from `rows`.
    pub(super) fn first_row(&mut self, mut rows: &LogicalPlan, selected: Expr) -> Result<Expr> {
        // LIMIT 1 allows several rows, and its ORDER BY chooses among them.
        let mut values = vec![selected];
        let mut order: Vec<SortExpr> = Vec::new();
        let is_limited =
            matches!(rows, LogicalPlan::Limit(limit) if row_limit(limit) == Some(1)) && is_correlated(rows)?;
        if is_limited {
            (rows, values) = below_projections(rows.inputs()[0], values)?;
        }
        if let LogicalPlan::Sort(sort) = rows {
            values.extend(sort.expr.iter().map(|key| key.expr.clone()));
            (rows, values) = below_projections(&sort.input, values)?;
            order = sort.expr.iter().zip(values.split_off(1)).map(|(key, expr)| key.with_expr(expr)).collect();
        }

        let firsts = columns(rows.schema()).into_iter().map(|column| first_value(column, order.clone()));
        let calls = [count(lit(1_i64))].into_iter().chain(firsts).collect();
        let mut inner = Separated::new(rows, calls, self.rows.schema(), Duplicates::Count)?;
        if !inner.inequalities.is_empty() {
            return Err(many_rows());
        }
        let calls = take(&mut inner.values);
        let mut results = self.join_groups(inner, calls)?;
        let found = results.remove(0);
        let is_found = if is_limited { found.is_not_null() } else { is_one(found) };
        when(is_found, resolved(substituted(values.remove(0), rows.schema(), &results)?, self.rows.schema())?).end()
    }
}

/// Whether `rows` is 1. It fails if there are more.
fn is_one(rows: Expr) -> Expr {
    let check = |arguments: &[ColumnarValue]| -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(arguments)?;
        let counts = as_int64_array(&columns[0])?;
        if counts.iter().any(|count| count > Some(1)) {
            return Err(DataFusionError::Execution("a scalar subquery has more than one row".to_string()));
        }
        let found: BooleanArray = counts.iter().map(|count| Some(count == Some(1))).collect();
        Ok(ColumnarValue::Array(Arc::new(found)))
    };
    create_udf("is_one_row", vec![DataType::Int64], DataType::Boolean, Volatility::Immutable, Arc::new(check))
        .call(vec![rows])
}
