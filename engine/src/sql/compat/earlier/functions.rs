//! Functions whose types or values have changed since DataFusion 55.
//!
//! | function | in the plan versions | keeps |
//! |---|---|---|
//! | `nvl` | up to 15 | It takes only booleans, integers, floats and strings, and converts any other argument. |
//! | `to_unixtime`, `to_timestamp_seconds` and so on | up to 15 | A time is rounded toward 1970. |
//! | `floor`, `ceil` | up to 13 | The result has the type of the argument. |
//! | `trunc` | up to 13 | -0.0 gives 0.0. |
//! | `log` | up to 13 | The last argument alone decides the type. |
//! | `log`, `power` | up to 13 | Each undoes the other without computing it. |

use std::sync::Arc;

use arrow::array::{AsArray, Float64Array};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type, TimeUnit};
use datafusion::common::types::NativeType;
use datafusion::error::Result;
use datafusion::logical_expr::preimage::PreimageResult;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    Coercion, ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, TypeSignature, TypeSignatureClass, Volatility, lit,
};

use super::operators::{in_whole, toward_1970};
use crate::catalog::PlanVersion;

/// `function` as a view of `version` knows it.
pub(in crate::sql) fn as_earlier(function: Arc<ScalarUDF>, version: PlanVersion) -> Arc<ScalarUDF> {
    let signature = match function.name() {
        _ if !version.computes_as_datafusion_55() => return function,
        "nvl" => signature_of_nvl(),
        name if rounded_unit(name).is_some() => function.signature().clone(),
        _ if version.has_postgres_values() => return function,
        "log" => signature_of_log(),
        "floor" | "ceil" | "trunc" | "power" => function.signature().clone(),
        _ => return function,
    };
    Arc::new(ScalarUDF::from(Earlier { upstream: function, signature }))
}

fn signature_of_nvl() -> Signature {
    use DataType::*;
    let integers = [UInt8, UInt16, UInt32, UInt64, Int8, Int16, Int32, Int64];
    let types = [&[Boolean][..], &integers, &[Float32, Float64, Utf8View, Utf8, LargeUtf8]].concat();
    Signature::uniform(2, types, Volatility::Immutable)
}

fn signature_of_log() -> Signature {
    let float =
        Coercion::new_implicit(TypeSignatureClass::Float, vec![TypeSignatureClass::Numeric], NativeType::Float64);
    let numbers = [Coercion::new_exact(TypeSignatureClass::Decimal), float.clone()];
    let alone = numbers.clone().map(|number| vec![number]);
    let with_base = numbers.map(|number| vec![float.clone(), number]);
    Signature::one_of(alone.into_iter().chain(with_base).map(TypeSignature::Coercible).collect(), Volatility::Immutable)
}

/// The unit to which the function rounds a time.
fn rounded_unit(name: &str) -> Option<TimeUnit> {
    match name {
        "to_unixtime" | "to_timestamp_seconds" => Some(TimeUnit::Second),
        "to_timestamp_millis" => Some(TimeUnit::Millisecond),
        "to_timestamp_micros" => Some(TimeUnit::Microsecond),
        _ => None,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Earlier {
    upstream: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for Earlier {
    fn name(&self) -> &str {
        self.upstream.name()
    }

    fn aliases(&self) -> &[String] {
        self.upstream.aliases()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        self.upstream.coerce_types(given)
    }

    fn is_strict(&self) -> bool {
        self.upstream.is_strict()
    }

    fn short_circuits(&self) -> bool {
        self.upstream.short_circuits()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.upstream.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let kept = match (self.name(), args.arg_fields) {
            ("floor" | "ceil", [number]) if number.data_type().is_decimal() => Some(number.data_type().clone()),
            _ => None,
        };
        let field = self.upstream.return_field_from_args(args)?;
        Ok(kept.map_or(field.clone(), |kept| Arc::new(Field::clone(&field).with_data_type(kept))))
    }

    fn preimage(&self, args: &[Expr], result: &Expr, context: &SimplifyContext) -> Result<PreimageResult> {
        self.upstream.preimage(args, result, context)
    }

    fn simplify(&self, args: Vec<Expr>, context: &SimplifyContext) -> Result<ExprSimplifyResult> {
        let (base, last) = match (self.name(), &args[..]) {
            ("log" | "power", [base, last]) if !context.nullable(base)? => (base, last),
            _ => return self.upstream.simplify(args, context),
        };
        let inverse = if self.name() == "log" { "power" } else { "log" };
        let simplified = match last {
            Expr::ScalarFunction(call) if call.name() == inverse && call.args.len() == 2 && call.args[0] == *base => {
                call.args[1].clone()
            }
            _ if self.name() == "log" && last == base => lit(1.0),
            _ => return self.upstream.simplify(args, context),
        };
        let returns = self.return_type(&[context.get_data_type(base)?, context.get_data_type(last)?])?;
        Ok(ExprSimplifyResult::Simplified(simplified.cast_to(&returns, context.schema())?))
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let returns = call.return_type().clone();
        match (self.name(), &mut call.args[..]) {
            ("trunc", [ColumnarValue::Array(floats)]) if returns.is_floating() => {
                let doubles = arrow::compute::cast(floats, &DataType::Float64)?;
                let doubles: Float64Array = doubles.as_primitive::<Float64Type>().unary(|double| double + 0.0);
                *floats = arrow::compute::cast(&doubles, &returns)?;
            }
            (name, [times]) if let Some(unit) = rounded_unit(name) => *times = in_whole(unit, times, toward_1970)?,
            _ => {}
        }
        self.upstream.invoke_with_args(call)?.cast_to(&returns, None)
    }
}
