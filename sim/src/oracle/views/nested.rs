//! Runs subqueries by their definition: once for each outer row, with its values in place of the outer columns.
//!
//! A view accepts subqueries that DataFusion cannot turn into joins. This slow way checks them without the view's rewrite.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::concat_batches;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::logical_expr::expr::SetQuantifier;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, Volatility, create_udf, lit,
};
use datafusion::physical_expr_common::datum::apply_cmp;
use datafusion::physical_plan::collect;
use engine::sql::Planner;
use engine::types::Timestamp;
use futures::FutureExt;

use super::query::{MEMORY, failed};

/// `plan` with a function call in place of each subquery.
pub(super) fn with_nested_loops(plan: LogicalPlan) -> Result<LogicalPlan> {
    let planner = Arc::new(Planner::new());
    let state = planner.at(Timestamp(0));
    // The analyzer's own check would refuse a lookup by key.
    let plan = state.analyzer().rules.iter().try_fold(plan, |plan, rule| rule.analyze(plan, state.config_options()))?;
    plan.transform_up_with_subqueries(|node| {
        let input = merge_schema(&node.inputs());
        rewrite(node, &|part| as_call(part, &input, &planner))
    })
    .data()
}

/// The arguments of the call are the tested value, and then the outer columns.
fn as_call(expr: Expr, input: &DFSchema, planner: &Arc<Planner>) -> Result<Transformed<Expr>> {
    let (tested, subquery) = match &expr {
        Expr::ScalarSubquery(subquery) => (lit(true), subquery),
        Expr::Exists(test) => (lit(true), &test.subquery),
        Expr::InSubquery(test) => (Expr::clone(&test.expr), &test.subquery),
        Expr::SetComparison(test) => (Expr::clone(&test.expr), &test.subquery),
        _ => return Ok(Transformed::no(expr)),
    };
    let plan = subquery.subquery.clone();
    let mut outer = BTreeSet::new();
    for reference in plan.all_out_ref_exprs() {
        if let Expr::OuterReferenceColumn(_, column) = reference {
            outer.insert(column);
        }
    }
    let arguments: Vec<Expr> = [tested].into_iter().chain(outer.iter().cloned().map(Expr::Column)).collect();
    let types = arguments.iter().map(|argument| argument.get_type(input)).collect::<Result<_>>()?;
    let result_type = expr.get_type(input)?;

    let planner = planner.clone();
    let no_results = arrow::array::new_empty_array(&result_type);
    let call = move |arguments: &[ColumnarValue]| -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(arguments)?;
        let mut results = Vec::new();
        for row in 0..columns[0].len() {
            let cells = columns.iter().map(|column| ScalarValue::try_from_array(column, row));
            let cells = cells.collect::<Result<Vec<_>>>()?;
            let rows = run(&bound(&plan, &outer, &cells[1..])?, &planner)?;
            results.push(value_of(&expr, &cells[0], &rows)?);
        }
        Ok(ColumnarValue::Array(if results.is_empty() {
            no_results.clone()
        } else {
            ScalarValue::iter_to_array(results)?
        }))
    };
    let function = create_udf("subquery", types, result_type, Volatility::Volatile, Arc::new(call));
    Ok(Transformed::yes(function.call(arguments)))
}

/// `plan` with `cells` in place of the `outer` columns.
fn bound(plan: &LogicalPlan, outer: &BTreeSet<Column>, cells: &[ScalarValue]) -> Result<LogicalPlan> {
    let bind = |part: Expr| -> Result<Transformed<Expr>> {
        let Expr::OuterReferenceColumn(_, column) = &part else { return Ok(Transformed::no(part)) };
        let at = outer.iter().position(|one| one == column).expect("each outer column is an argument");
        Ok(Transformed::yes(lit(cells[at].clone())))
    };
    plan.clone().transform_up(|node| rewrite(node, &bind)).data()
}

fn run(plan: &LogicalPlan, planner: &Planner) -> Result<RecordBatch> {
    let mut rows = pin!(async {
        let physical = planner.physical(&planner.at(Timestamp(0)), plan).await.map_err(failed)?;
        let batches = collect(physical.clone(), planner.task(Arc::new(GreedyMemoryPool::new(MEMORY)))).await?;
        concat_batches(&physical.schema(), &batches).map_err(failed)
    });

    // `block_on` cannot be nested. The query waits for nothing: it only yields.
    loop {
        if let Some(rows) = rows.as_mut().now_or_never() {
            return rows;
        }
    }
}

/// The value of `expr` if its subquery has `rows`.
fn value_of(expr: &Expr, tested: &ScalarValue, rows: &RecordBatch) -> Result<ScalarValue> {
    let (op, is_any) = match (expr, rows.num_rows()) {
        (Expr::Exists(test), count) => return Ok(((count > 0) != test.negated).into()),
        (Expr::InSubquery(test), _) if test.negated => (Operator::NotEq, false),
        (Expr::InSubquery(_), _) => (Operator::Eq, true),
        (Expr::SetComparison(test), _) => (test.op, test.quantifier == SetQuantifier::Any),
        (_, 0) => return ScalarValue::try_from(rows.column(0).data_type()),
        (_, 1) => return ScalarValue::try_from_array(rows.column(0), 0),
        _ => return Err(failed("a scalar subquery has several rows")),
    };

    // One true comparison decides ANY, and one false comparison ALL. Otherwise a NULL makes the result unknown.
    let compared =
        apply_cmp(op, &ColumnarValue::Scalar(tested.clone()), &ColumnarValue::Array(rows.column(0).clone()))?;
    let compared = compared.into_array(rows.num_rows())?;
    let is_decided = compared.as_boolean().iter().any(|one| one == Some(is_any));
    Ok(ScalarValue::Boolean(if is_decided { Some(is_any) } else { (compared.null_count() == 0).then_some(!is_any) }))
}

/// Rewrites each part of the expressions of one node. Its columns keep their names.
fn rewrite(node: LogicalPlan, each: &dyn Fn(Expr) -> Result<Transformed<Expr>>) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&node);
    let rewritten = node.map_expressions(|expr| {
        let name = names.save(&expr);
        Ok(expr.transform_up(each)?.update_data(|expr| name.restore(expr)))
    });
    rewritten?.map_data(LogicalPlan::recompute_schema)
}
