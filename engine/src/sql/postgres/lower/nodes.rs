//! Applies the rewrite to a node of a plan, and keeps the node's columns in step with its expressions.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, coerce_plan_expr_for_schema};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, RecursiveQuery};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;

use super::origin::inputs_of;
use super::{Lowering, Purpose};
use crate::sql::compat::exact::unsupported;
use crate::sql::compat::parts::has_node;
use crate::sql::scalar::decimal::Size;
use crate::sql::tree::{PlanTree, Tree};

/// The nodes below `node` must be lowered already.
pub(in crate::sql) fn lowered_node(node: LogicalPlan, simplifier: &ExprSimplifier) -> Result<Transformed<LogicalPlan>> {
    let (schema, inputs) = (merge_schema(&node.inputs()), inputs_of(&node));
    let lowering = Lowering { schema: &schema, inputs: &inputs, simplifier };
    let node = match node {
        LogicalPlan::Values(values) => return lowering.rows(values.values).map(Transformed::yes),
        LogicalPlan::RecursiveQuery(query) => return with_planned_types(query).map(Transformed::yes),
        node => node,
    };

    let names = NamePreserver::new(&node);
    let named = |expr: Expr| {
        if matches!(expr, Expr::Column(_)) {
            return Ok(Transformed::no(expr));
        }
        let lowered = lowering.lowered(expr.clone())?;
        Ok(if lowered == expr { Transformed::no(expr) } else { Transformed::yes(names.save(&expr).restore(lowered)) })
    };
    let lowered = node.rewrite_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(named),
        expr => named(expr),
    })?;
    if lowered.transformed { lowered.map_data(LogicalPlan::recompute_schema) } else { Ok(lowered) }
}

/// For an expression without columns.
pub(in crate::sql) fn lowered_constant(expr: Expr, simplifier: &ExprSimplifier) -> Result<Expr> {
    Lowering { schema: &DFSchema::empty(), inputs: &[], simplifier }.lowered(expr)
}

impl Lowering<'_> {
    /// VALUES. DataFusion has cast each cell to the type that it expected for the column.
    fn rows(&self, rows: Vec<Vec<Expr>>) -> Result<LogicalPlan> {
        let cell = |cell: Expr| match cell {
            Expr::Cast(cast) if cast.field.name().is_empty() && cast.field.data_type().is_numeric() => {
                self.lowered(*cast.expr)
            }
            cell => self.lowered(cell),
        };
        let mut rows =
            rows.into_iter().map(|row| row.into_iter().map(cell).collect()).collect::<Result<Vec<Vec<_>>>>()?;
        for at in 0..rows.first().map_or(0, Vec::len) {
            self.unify(rows.iter_mut().map(|row| &mut row[at]).collect(), Purpose::Chosen);
        }
        LogicalPlanBuilder::values(rows)?.build()
    }
}

/// DataFusion casts the rows of a recursion to the types of its first rows, where PostgreSQL's NUMERIC would grow.
pub(in crate::sql) fn refuse_rounded_recursion(plan: &LogicalPlan) -> Result<()> {
    let places = |of: &DataType| Size::of(of).map(|size| size.places);
    let rounds = has_node(plan, &|node| {
        let LogicalPlan::RecursiveQuery(query) = node else { return Ok(false) };
        let LogicalPlan::Projection(next) = query.recursive_term.as_ref() else { return Ok(false) };
        Ok(next.expr.iter().any(|output| match output.clone().unalias() {
            Expr::Cast(cast) if cast.field.name().is_empty() && cast.field.data_type().is_decimal() => {
                cast.expr.get_type(next.input.schema()).is_ok_and(|from| places(&from) > places(cast.field.data_type()))
            }
            _ => false,
        }))
    })?;
    if rounds { Err(growing()) } else { Ok(()) }
}

/// The recursion reads its own rows in the types that they had before the rewrite.
fn with_planned_types(mut query: RecursiveQuery) -> Result<LogicalPlan> {
    let mut planned = query.static_term.schema().clone();
    query.recursive_term.each_node(|node| {
        if let LogicalPlan::TableScan(scan) = node
            && scan.table_name.table() == query.name
        {
            planned = scan.projected_schema.clone();
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    for term in [&mut query.static_term, &mut query.recursive_term] {
        let pairs = term.schema().fields().iter().zip(planned.fields());
        let other =
            Vec::from_iter(pairs.filter(|(is, was)| is.data_type() != was.data_type()).map(|(is, _)| is.data_type()));
        if other.iter().any(|of| matches!(of, DataType::Decimal128(_, 1..))) {
            return Err(growing());
        }
        if !other.is_empty() {
            *term = Arc::new(coerce_plan_expr_for_schema(LogicalPlan::clone(term), &planned)?);
        }
    }
    Ok(LogicalPlan::RecursiveQuery(query))
}

fn growing() -> DataFusionError {
    unsupported(
        "a DECIMAL whose decimals change in WITH RECURSIVE",
        "CAST it to DOUBLE or to one DECIMAL(p, s) in both parts",
    )
}
