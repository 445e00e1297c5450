//! Makes the casts of a query convert [text](crate::sql::text) as an INSERT does.
//!
//! The casts that the query has are rewritten before constants are folded. Those that type coercion adds are rewritten
//! after it.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, ExprSchema};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility, lit,
};
use datafusion::optimizer::{Analyzer, AnalyzerRule};
use datafusion::scalar::ScalarValue;

use super::parts::{has_part, rewrite_parts};
use crate::catalog::PlanVersion;
use crate::sql::text::{castable, castable_type, parse_bytea};
use crate::sql::tree::{PlanTree, Tree};

const CASTABLE: &str = "castable";

/// The rules that give a plan of `version` its types.
pub(in crate::sql) fn analyzer_rules(version: PlanVersion) -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    let mut rules = Analyzer::new().rules;
    if version.casts_like_insert() {
        rules.push(Arc::new(ConvertText));
    }
    rules
}

/// Does to the constant `expr` what [`analyzer_rules`] do after type coercion.
pub(in crate::sql) fn in_constant(expr: Expr) -> Result<Expr> {
    let schema = DFSchema::empty();
    expr.transform_up(|part| Ok(coerced(part, &schema))).data()
}

/// Makes the operand of a cast [`castable`]. Any other expression is unchanged.
pub(super) fn converted(mut cast: Expr, schema: &dyn ExprSchema) -> Transformed<Expr> {
    let (operand, to, may_fail) = match &mut cast {
        Expr::Cast(Cast { expr, field }) => (expr.as_mut(), field.data_type(), true),
        Expr::TryCast(TryCast { expr, field }) => (expr.as_mut(), field.data_type(), false),
        _ => return Transformed::no(cast),
    };
    let is_done = matches!(operand, Expr::ScalarFunction(call) if call.name() == CASTABLE);
    if is_done || !operand.get_type(schema).is_ok_and(|from| castable_type(&from, to).is_some()) {
        return Transformed::no(cast);
    }

    *operand = operand.as_literal().and_then(|value| literal(value, to)).map(lit).unwrap_or_else(|| {
        let function = Castable { to: to.clone(), may_fail, signature: Signature::any(1, Volatility::Immutable) };
        ScalarUDF::from(function).call(vec![std::mem::take(operand)])
    });
    Transformed::yes(cast)
}

fn literal(value: &ScalarValue, to: &DataType) -> Option<ScalarValue> {
    match value.try_as_str().flatten().filter(|_| *to == DataType::Binary).and_then(parse_bytea) {
        Some(bytes) => Some(ScalarValue::Binary(Some(bytes))),
        None => ScalarValue::try_from_array(&castable(&value.to_array().ok()?, to, true).ok()?, 0).ok(),
    }
}

fn coerced(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    match &expr {
        // A function like `encode` gets the bytes of a text column, whatever the text is.
        Expr::Cast(cast) if *cast.field.data_type() == DataType::Binary && cast.expr.as_literal().is_none() => {
            Transformed::no(expr)
        }
        _ => converted(expr, schema),
    }
}

/// Rewrites the casts that type coercion has added.
#[derive(Debug)]
struct ConvertText;

impl AnalyzerRule for ConvertText {
    fn name(&self) -> &str {
        "convert_text"
    }

    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        plan.rewrite_nodes_up(|node| {
            if !has_part(&node, &|part| matches!(part, Expr::Cast(_) | Expr::TryCast(_)))? {
                return Ok(Transformed::no(node));
            }
            let schema = merge_schema(&node.inputs());
            rewrite_parts(node, &|part| Ok(coerced(part, &schema)))
        })
        .data()
    }
}

/// [`castable`] as a function in a plan.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Castable {
    to: DataType,
    may_fail: bool,
    signature: Signature,
}

impl ScalarUDFImpl for Castable {
    fn name(&self) -> &str {
        CASTABLE
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(castable_type(&types[0], &self.to).unwrap_or_else(|| types[0].clone()))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let input = &args.arg_fields[0];
        let data_type = self.return_type(std::slice::from_ref(input.data_type()))?;
        Ok(Arc::new(Field::new(CASTABLE, data_type, input.is_nullable() || !self.may_fail)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(ColumnarValue::Array(castable(&args.args[0].to_array(args.number_rows)?, &self.to, self.may_fail)?))
    }
}
