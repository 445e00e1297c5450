//! Casts that DataFusion would remove from a comparison, although they change its result.

use std::sync::Arc;

use arrow::compute::CastOptions;
use arrow::datatypes::DataType;
use datafusion::common::ExprSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::functions::datetime::expr_fn::to_local_time;
use datafusion::logical_expr::expr::{Cast, ScalarFunction, TryCast};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::reads_rows;
use crate::sql::compat::earlier::operators::{in_whole, refuse_ambiguous, toward_1970};
use crate::sql::postgres::zone::is_utc;
use crate::types::{ColumnType, widens};

/// The name of a CAST that is opaque to DataFusion's optimizer.
pub(in crate::sql) const NARROW_CAST: &str = "narrow_cast";

/// Makes a CAST opaque if its type cannot hold every value of its input, or if it changes a time. Other casts are
/// unchanged.
pub(super) fn narrowed(cast: Expr, schema: &dyn ExprSchema) -> Transformed<Expr> {
    let (expr, to, may_fail) = match &cast {
        Expr::Cast(Cast { expr, field }) => (expr, field.data_type(), true),
        Expr::TryCast(TryCast { expr, field }) => (expr, field.data_type(), false),
        _ => return Transformed::no(cast),
    };
    // Treat times as integer counts of their unit.
    let exact = |of: &DataType| match of {
        DataType::Timestamp(..) => Some(ColumnType::Int64),
        DataType::Date32 => Some(ColumnType::Int32),
        of if of.is_integer() || matches!(of, DataType::Decimal128(..)) => ColumnType::from_arrow(of),
        _ => None,
    };
    let narrows = |from: &DataType| match (from, to) {
        (DataType::Timestamp(..), DataType::Timestamp(..)) => from != to,
        (from, to) if from.is_temporal() && to.is_temporal() => false,
        (from, to) => exact(from).zip(exact(to)).is_some_and(|(from, to)| !widens(from, to)) && reads_rows(expr),
    };
    match expr.get_type(schema).is_ok_and(|from| narrows(&from)) {
        true => Transformed::yes(unseen(expr.as_ref().clone(), to.clone(), may_fail)),
        false => Transformed::no(cast),
    }
}

/// Makes a CAST to TIMESTAMP take the local time of a time with a zone, as a CAST to DATE does. Arrow takes UTC.
pub(super) fn localized(mut cast: Expr, schema: &dyn ExprSchema) -> Transformed<Expr> {
    let (Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field })) = &mut cast else {
        return Transformed::no(cast);
    };
    let is_local = matches!(field.data_type(), DataType::Timestamp(_, None))
        && matches!(expr.get_type(schema), Ok(DataType::Timestamp(_, Some(zone))) if !is_utc(&zone));
    if is_local {
        **expr = to_local_time(vec![std::mem::take(expr.as_mut())]);
    }
    Transformed::new_transformed(cast, is_local)
}

pub(super) fn unseen(expr: Expr, to: DataType, may_fail: bool) -> Expr {
    let func = NarrowCast { to, may_fail, signature: Signature::any(1, Volatility::Immutable) };
    Expr::ScalarFunction(ScalarFunction { func: Arc::new(ScalarUDF::from(func)), args: vec![expr] })
}

/// A CAST that is opaque to DataFusion's optimizer.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NarrowCast {
    to: DataType,
    /// If false, a value that does not fit becomes NULL.
    may_fail: bool,
    signature: Signature,
}

impl ScalarUDFImpl for NarrowCast {
    fn name(&self) -> &str {
        NARROW_CAST
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.to.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let options = CastOptions { safe: !self.may_fail, ..CastOptions::default() };
        let mut value = args.args[0].clone();
        if let DataType::Timestamp(unit, _) = self.to {
            refuse_ambiguous(&value, &self.to)?;
            // Arrow rounds down too, but stored views have the next later time for the earliest ones.
            let down = |time: i64, unit| time.checked_sub(time.rem_euclid(unit)).unwrap_or(toward_1970(time, unit));
            value = in_whole(unit, &value, down)?;
        }
        value.cast_to(&self.to, Some(&options))
    }
}
