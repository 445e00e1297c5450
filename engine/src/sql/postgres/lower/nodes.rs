//! Applies the rewrite to a node of a plan, and keeps the node's columns in step with its expressions.

use std::mem::take;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Metadata};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::expr_rewriter::{NamePreserver, coerce_plan_expr_for_schema};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Projection, RecursiveQuery};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::prelude::ident;

use super::origin::{inputs_of, is_instant};
use super::{Lowering, Purpose, text};
use crate::catalog::PlanVersion;
use crate::sql::budget::Budget;
use crate::sql::compat::exact::{unsupported, with_all_casts};
use crate::sql::scalar::decimal::Size;
use crate::sql::tree::{PlanTree, Tree};

/// The nodes below `node` must be lowered already.
pub(in crate::sql) fn lowered_node(
    node: LogicalPlan,
    simplifier: &ExprSimplifier,
    version: PlanVersion,
    budget: &Budget,
) -> Result<Transformed<LogicalPlan>> {
    let (schema, inputs) = (merge_schema(&node.inputs()), inputs_of(&node));
    let lowering = Lowering { schema: &schema, inputs: &inputs, simplifier, version };
    let node = match node {
        LogicalPlan::Values(values) => return lowering.rows(values.values).map(Transformed::yes),
        LogicalPlan::RecursiveQuery(query) => {
            return lowering.with_lengths(Transformed::yes(with_planned_types(query)?));
        }
        node => node,
    };

    let names = NamePreserver::new(&node);
    let has_outputs = matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_));
    let named = |expr: Expr| {
        if matches!(expr, Expr::Column(_)) {
            return Ok(Transformed::no(expr));
        }
        let in_time = |part: Expr| budget.check_time().and_then(|()| lowering.part(part));
        let mut lowered = expr.clone().transform_up(in_time)?.data;
        if has_outputs {
            lowering.narrow(vec![match &mut lowered {
                Expr::Alias(alias) => alias.expr.as_mut(),
                output => output,
            }]);
        }
        Ok(if lowered == expr { Transformed::no(expr) } else { Transformed::yes(names.save(&expr).restore(lowered)) })
    };
    let lowered = node.rewrite_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(named),
        // DataFusion looks for its arguments among the members of the grouping sets.
        Expr::AggregateFunction(ref call) if call.func.name() == "grouping" => expr.map_children(named),
        expr => named(expr),
    })?;
    let lowered = lowering.with_lengths(lowered)?.transform_data(|node| lowering.with_common_keys(node))?;
    if lowered.transformed { lowered.map_data(LogicalPlan::recompute_schema) } else { Ok(lowered) }
}

/// The inputs of a UNION, with PostgreSQL's common type for times, floats and string constants.
pub(in crate::sql) fn unified_inputs(
    inputs: Vec<Arc<LogicalPlan>>,
    simplifier: &ExprSimplifier,
    version: PlanVersion,
) -> Result<Vec<Arc<LogicalPlan>>> {
    let mut outputs = vec![Vec::new(); inputs.len()];
    for at in 0..inputs.first().map_or(0, |first| first.schema().fields().len()) {
        // `unify` takes the columns of one schema, so each input's column is named by the input's number.
        let types = Vec::from_iter(inputs.iter().map(|input| input.schema().field(at).data_type()));
        let fields = types.iter().enumerate().map(|(number, of)| Field::new(number.to_string(), (*of).clone(), true));
        let schema = DFSchema::from_unqualified_fields(fields.collect(), Metadata::default())?;
        let value = |(number, input): (usize, &Arc<LogicalPlan>)| {
            string_constant(input, at).unwrap_or_else(|| ident(number.to_string()))
        };
        let mut values = Vec::from_iter(inputs.iter().enumerate().map(value));
        let lowering = Lowering { schema: &schema, inputs: &[], simplifier, version };
        for (value, input) in values.iter_mut().zip(&inputs) {
            if version.keeps_instants() && is_instant(input, at) {
                *value = lowering.with_zone(take(value));
            }
        }

        let typed = types.iter().zip(&values).filter(|(of, value)| !of.is_null() && text(value).is_none());
        let typed = Vec::from_iter(typed.map(|(of, _)| *of));
        let all = |is: fn(&DataType) -> bool| !typed.is_empty() && typed.iter().all(|of| is(of));
        let is_exact = types.iter().all(|of| Size::of(of).is_some());
        if !is_exact && (all(DataType::is_numeric) || all(DataType::is_temporal)) {
            lowering.unify(values.iter_mut().collect(), Purpose::Chosen);
        }

        for ((value, input), outputs) in values.into_iter().zip(&inputs).zip(&mut outputs) {
            let (table, field) = input.schema().qualified_field(at);
            let column = Expr::Column(Column::from((table, field)));
            outputs.push(if matches!(value, Expr::Column(_)) || text(&value).is_some() {
                column
            } else {
                let own = |part: Expr| {
                    Ok(Transformed::yes(if matches!(part, Expr::Column(_)) { column.clone() } else { part }))
                };
                value.transform_up(own)?.data.alias_qualified(table.cloned(), field.name())
            });
        }
    }
    let converted = |(input, outputs): (Arc<LogicalPlan>, Vec<Expr>)| {
        if outputs.iter().all(|output| matches!(output, Expr::Column(_))) {
            return Ok(input);
        }
        with_all_casts(LogicalPlan::Projection(Projection::try_new(outputs, input)?)).map(Arc::new)
    };
    inputs.into_iter().zip(outputs).map(converted).collect()
}

fn string_constant(plan: &LogicalPlan, at: usize) -> Option<Expr> {
    let LogicalPlan::Projection(projection) = plan else { return None };
    Some(projection.expr[at].clone().unalias()).filter(|value| text(value).is_some())
}

/// For an expression without columns.
pub(in crate::sql) fn lowered_constant(expr: Expr, simplifier: &ExprSimplifier) -> Result<Expr> {
    Lowering { schema: &DFSchema::empty(), inputs: &[], simplifier, version: PlanVersion::CURRENT }.lowered(expr)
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
        let types = pairs.map(|(is, was)| (is.data_type(), was.data_type()));
        let other = Vec::from_iter(types.filter(|(is, was)| is != was));
        if other.iter().any(|(is, _)| matches!(is, DataType::Decimal128(_, 1..))) {
            return Err(growing());
        }
        if other.iter().any(|(is, was)| is.is_decimal() && !was.is_decimal()) {
            let instead = "CAST it to BIGINT or to one DECIMAL(p, s) in both parts";
            return Err(unsupported("a NUMERIC such as a sum of BIGINTs in WITH RECURSIVE", instead));
        }
        if other.iter().any(|(is, was)| is.is_floating() && **was != DataType::Float64) {
            return Err(unsupported("a float whose type changes in WITH RECURSIVE", "CAST it to DOUBLE in both parts"));
        }
        if other.iter().any(|(is, _)| matches!(is, DataType::Interval(_) | DataType::Timestamp(_, Some(_)))) {
            let instead = "CAST it to INTERVAL or to TIMESTAMPTZ in both parts";
            return Err(unsupported("a time whose type changes in WITH RECURSIVE", instead));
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
