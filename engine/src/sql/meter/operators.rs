//! Two ways to build a large value without a function: `||`, and the copy of a constant to every row. Both become
//! functions here, so that they can be metered.

use std::sync::Arc;

use arrow::compute::kernels::concat_elements::concat_elements_dyn;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::error::Result;
use datafusion::logical_expr::Operator::StringConcat;
use datafusion::logical_expr::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::Meter;
use super::functions::SMALL_BYTES;
use super::size::value_bytes;

/// `left || right`. The operands must already have the same type.
pub(super) fn concat(left: Expr, right: Expr) -> Expr {
    Operator::call(Kind::Concat, vec![left, right])
}

/// The first of `args`, if there is memory to copy all of them to every row.
pub(super) fn spread(args: Vec<Expr>) -> Expr {
    Operator::call(Kind::Spread, args)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Operator {
    kind: Kind,
    signature: Signature,
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Kind {
    Concat,
    Spread,
}

impl Operator {
    fn call(kind: Kind, args: Vec<Expr>) -> Expr {
        ScalarUDF::from(Operator { kind, signature: Signature::variadic_any(Volatility::Immutable) }).call(args)
    }

    fn compute(&self, call: &ScalarFunctionArgs) -> Result<ColumnarValue> {
        let first = call.args[0].to_array(call.number_rows)?;
        Ok(ColumnarValue::Array(match self.kind {
            Kind::Concat => concat_elements_dyn(&first, &call.args[1].to_array(call.number_rows)?)?,
            Kind::Spread => first,
        }))
    }
}

impl ScalarUDFImpl for Operator {
    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let bytes = call.args.iter().map(|arg| value_bytes(arg, call.number_rows)).sum();
        let Some(meter) = Meter::current().filter(|_| bytes > SMALL_BYTES) else { return self.compute(&call) };
        meter.check()?;
        let result = meter.reserve(bytes).and_then(|_reserved| self.compute(&call))?;
        meter.hold(&result)?;
        Ok(result)
    }

    fn name(&self) -> &str {
        match self.kind {
            Kind::Concat => "||",
            Kind::Spread => "spread",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, args: &[DataType]) -> Result<DataType> {
        match self.kind {
            Kind::Concat => BinaryTypeCoercer::new(&args[0], &StringConcat, &args[1]).get_result_type(),
            Kind::Spread => Ok(args[0].clone()),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        if self.kind == Kind::Spread {
            return Ok(args.arg_fields[0].clone());
        }
        let types: Vec<DataType> = args.arg_fields.iter().map(|arg| arg.data_type().clone()).collect();
        let is_nullable = args.arg_fields.iter().any(|arg| arg.is_nullable());
        Ok(Arc::new(Field::new(self.name(), self.return_type(&types)?, is_nullable)))
    }
}
