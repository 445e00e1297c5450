//! A quotient of DECIMALs fails only if the result does not fit.
//!
//! Arrow first multiplies the dividend by a power of ten, in 128 bits. Here that product has 256 bits. The type and the
//! digits of the result are Arrow's.

use std::sync::Arc;

use arrow::array::{AsArray, Decimal128Array};
use arrow::compute::try_binary;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, DecimalType, Field, FieldRef, i256};
use arrow::error::ArrowError;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};

use crate::sql::scalar::DIVIDE;

pub(super) fn is_division(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::Divide, .. }))
}

/// Replaces `expr` if it is such a division. Its types must be coerced.
pub(super) fn widened(expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    // A smaller precision is that of the product.
    let may_overflow =
        is_division(&expr) && matches!(expr.get_type(schema), Ok(DataType::Decimal128(DECIMAL128_MAX_PRECISION, _)));
    let has_scale = |side: &Expr| matches!(side.get_type(schema), Ok(DataType::Decimal128(_, 0..)));
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, right, .. }) if may_overflow && has_scale(&left) && has_scale(&right) => {
            let function = ScalarUDF::from(Divide(Signature::any(2, Volatility::Immutable)));
            Transformed::yes(function.call(vec![*left, *right]))
        }
        expr => Transformed::no(expr),
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Divide(Signature);

impl ScalarUDFImpl for Divide {
    fn name(&self) -> &str {
        DIVIDE
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        BinaryTypeCoercer::new(&types[0], &Operator::Divide, &types[1]).get_result_type()
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let types: Vec<DataType> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let is_nullable = args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(DIVIDE, self.return_type(&types)?, is_nullable)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let dividends = args.args[0].to_array(args.number_rows)?;
        let divisors = args.args[1].to_array(args.number_rows)?;
        let (Some(dividends), Some(divisors), &DataType::Decimal128(precision, scale)) = (
            dividends.as_primitive_opt::<Decimal128Type>(),
            divisors.as_primitive_opt::<Decimal128Type>(),
            args.return_type(),
        ) else {
            return Err(ArrowError::InvalidArgumentError("a division expects two DECIMALs".into()).into());
        };

        let shift = scale - dividends.scale() + divisors.scale();
        let factor = i256::from_i128(10).wrapping_pow(shift.unsigned_abs().into());
        let quotients: Decimal128Array = try_binary(dividends, divisors, |dividend, divisor| {
            if divisor == 0 {
                return Err(ArrowError::DivideByZero);
            }
            let product = i256::from_i128(dividend).checked_mul(factor);
            match product.and_then(|product| product.checked_div(i256::from_i128(divisor))?.to_i128()) {
                Some(quotient) if Decimal128Type::is_valid_decimal_precision(quotient, precision) => Ok(quotient),
                _ => Err(ArrowError::ArithmeticOverflow(format!(
                    "a quotient is out of the range of DECIMAL({precision}, {scale}); CAST its dividend to a smaller scale"
                ))),
            }
        })?;
        Ok(ColumnarValue::Array(Arc::new(quotients.with_precision_and_scale(precision, scale)?)))
    }
}
