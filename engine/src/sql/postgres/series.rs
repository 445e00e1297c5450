//! The arguments of `generate_series`. DataFusion takes only BIGINTs, or times of one type.

use arrow::datatypes::{DataType, IntervalUnit, TimeUnit};
use datafusion::common::DFSchema;
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable, cast};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;

use crate::sql::compat::exact::{folded, unsupported};
use crate::sql::scalar::time::instant;

/// Computes the start, the end and the step of a series.
pub(in crate::sql) fn series_arguments(written: Vec<Expr>, simplifier: &ExprSimplifier) -> Result<Vec<Expr>> {
    let schema = DFSchema::empty();
    let computed = |argument: Expr| simplifier.simplify(simplifier.coerce(folded(argument, simplifier)?, &schema)?);
    let arguments = written.into_iter().map(computed).collect::<Result<Vec<_>>>()?;
    let types = arguments.iter().map(|argument| argument.get_type(&schema)).collect::<Result<Vec<_>>>()?;

    // PostgreSQL takes DATEs for instants, unless the other bound is a TIMESTAMP.
    let has = |is: fn(&DataType) -> bool| types.iter().any(is);
    let is_of_times = has(|of| matches!(of, DataType::Date32 | DataType::Timestamp(..)));
    let is_local = has(|of| matches!(of, DataType::Timestamp(_, None)))
        && !has(|of| matches!(of, DataType::Timestamp(_, Some(_))));
    let time = if is_local { DataType::Timestamp(TimeUnit::Nanosecond, None) } else { instant(TimeUnit::Nanosecond) };

    let typed = |(at, (argument, of)): (usize, (Expr, &DataType))| match of {
        DataType::Decimal128(_, 1..) | DataType::Float32 | DataType::Float64 => {
            Err(unsupported("a series of fractions", "divide a series of integers"))
        }
        DataType::Decimal128(..) => Err(unsupported("a series of NUMERICs", "CAST its arguments to BIGINT")),
        DataType::Int16 | DataType::Int32 => computed(cast(argument, DataType::Int64)),
        DataType::Date32 | DataType::Timestamp(..) | DataType::Utf8 if is_of_times && at < 2 => {
            computed(cast(argument, time.clone()))
        }
        DataType::Utf8 if is_of_times => computed(cast(argument, DataType::Interval(IntervalUnit::MonthDayNano))),
        _ => Ok(argument),
    };
    arguments.into_iter().zip(&types).enumerate().map(typed).collect()
}
