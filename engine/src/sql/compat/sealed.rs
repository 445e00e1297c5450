//! [Checked](super::checked) arithmetic in the places that a rewrite of the physical plan does not reach.
//!
//! A window's expressions cannot be replaced once it is planned, and must equal those of the sort below it. Constants
//! are folded before there is a physical plan. So these expressions, and those of sorts and joins, are *sealed* in the
//! logical plan: each becomes the call of a function that evaluates it with checks.

use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, ident,
};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};

use super::checked::checked_condition;
use super::parts::{has_part, rewrite_parts};
use crate::sql::tree::{PlanTree, Tree};

/// Seals the arithmetic of the sorts, joins and windows of the optimized `plan`.
pub(in crate::sql) fn seal_operators(plan: LogicalPlan) -> Result<LogicalPlan> {
    use LogicalPlan::{Aggregate, Join, Sort, Window};
    plan.rewrite_nodes_up(|node| {
        if !matches!(node, Aggregate(_) | Join(_) | Sort(_) | Window(_)) || !has_part(&node, &is_arithmetic)? {
            return Ok(Transformed::no(node));
        }
        let schema = merge_schema(&node.inputs());
        let is_input = |part: &Expr| matches!(part, Expr::Column(_) | Expr::ScalarSubquery(_));
        let whole = |expr: Expr| match expr.exists(|part| Ok(is_arithmetic(part)))? {
            true => seal(expr, &schema, &is_input).map(Transformed::yes),
            false => Ok(Transformed::no(expr)),
        };
        if matches!(node, Join(_) | Sort(_)) {
            return node.rewrite_expressions(whole);
        }

        rewrite_parts(node, &|part| match part {
            Expr::WindowFunction(_) => part.map_children(whole),
            // With DISTINCT, the keys must equal the arguments, which are checked.
            Expr::AggregateFunction(mut call) if !call.params.distinct && !call.params.order_by.is_empty() => {
                for key in &mut call.params.order_by {
                    key.expr = whole(std::mem::take(&mut key.expr))?.data;
                }
                Ok(Transformed::yes(Expr::AggregateFunction(call)))
            }
            part => Ok(Transformed::no(part)),
        })
    })
    .data()
}

/// Whether `expr` computes an integer from constants. It may have become so when a subquery's columns were inlined.
pub(super) fn is_constant_arithmetic(expr: &Expr) -> bool {
    let is_variable = |part: &Expr| {
        use Expr::{AggregateFunction, Column, OuterReferenceColumn, ScalarSubquery, WindowFunction};
        Ok(matches!(
            part,
            Column(_) | OuterReferenceColumn(..) | ScalarSubquery(_) | AggregateFunction(_) | WindowFunction(_)
        ))
    };
    matches!(expr, Expr::BinaryExpr(binary) if matches!(binary.op, Operator::Plus | Operator::Minus | Operator::Multiply))
        && !expr.exists(is_variable).unwrap_or(true)
        && expr.get_type(&DFSchema::empty()).is_ok_and(|of| of.is_integer())
}

/// Seals the operator of `expr` if it [`is_constant_arithmetic`], so that folding it cannot wrap.
pub(in crate::sql) fn seal_constant(expr: Expr) -> Result<Transformed<Expr>> {
    if !is_constant_arithmetic(&expr) {
        return Ok(Transformed::no(expr));
    }
    seal(expr.clone(), &DFSchema::empty(), &|part| *part != expr).map(Transformed::yes)
}

fn is_arithmetic(expr: &Expr) -> bool {
    matches!(expr, Expr::Negative(_)) || matches!(expr, Expr::BinaryExpr(binary) if binary.op.is_numerical_operators())
}

/// A call that computes `expr`. Its arguments are the outermost parts for which `is_input` holds.
fn seal(expr: Expr, schema: &DFSchema, is_input: &dyn Fn(&Expr) -> bool) -> Result<Expr> {
    let volatility = if expr.is_volatile() { Volatility::Volatile } else { Volatility::Immutable };
    let mut arguments = Vec::new();
    let mut fields = Vec::new();
    let body = expr.transform_down(|part| {
        if !is_input(&part) {
            return Ok(Transformed::no(part));
        }
        let name = format!("${}", arguments.len() + 1);
        fields.push(Field::new(&name, part.get_type(schema)?, true));
        arguments.push(part);
        Ok(Transformed::yes(ident(name)))
    });
    let body = body?.data;

    let input = Arc::new(Schema::new(fields));
    let columns = DFSchema::try_from(input.clone())?;
    let unchecked = create_physical_expr(&body, &columns, &ExecutionProps::new(), &PhysicalPlanningContext::default())?;
    let signature =
        if arguments.is_empty() { Signature::nullary(volatility) } else { Signature::variadic_any(volatility) };
    let function =
        Sealed { name: format!("checked[{body}]"), body: [checked_condition(unchecked, &input)?], input, signature };
    Ok(ScalarUDF::from(function).call(arguments))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Sealed {
    name: String,
    /// In an array, because `PartialEq` cannot be derived for a bare `Arc<dyn _>`.
    body: [Arc<dyn PhysicalExpr>; 1],
    input: SchemaRef,
    signature: Signature,
}

impl ScalarUDFImpl for Sealed {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        self.body[0].data_type(&self.input)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let is_nullable = self.body[0].nullable(&Schema::new(args.arg_fields))?;
        Ok(Arc::new(Field::new(&self.name, self.return_type(&[])?, is_nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = args.number_rows;
        let columns = args.args.into_iter().map(|value| value.into_array(rows)).collect::<Result<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        self.body[0].evaluate(&RecordBatch::try_new_with_options(self.input.clone(), columns, &options)?)
    }
}
