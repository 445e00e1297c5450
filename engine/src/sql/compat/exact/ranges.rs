//! The key of a RANGE frame with an offset. DataFusion gives the offset the key's type, and so would round it.

use std::mem::take;

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::ExprSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, ExprSchemable, WindowFrameBound, WindowFrameUnits, cast};

use super::unsupported;
use crate::sql::scalar::decimal::DIGITS;
use crate::sql::text::Number;

/// Gives the key a type that holds the offsets.
pub(super) fn with_exact_offsets(mut call: Box<WindowFunction>, schema: &dyn ExprSchema) -> Result<Transformed<Expr>> {
    let frame = &call.params.window_frame;
    let offsets = [&frame.start_bound, &frame.end_bound].into_iter().filter_map(|bound| match bound {
        WindowFrameBound::Preceding(by) | WindowFrameBound::Following(by) => by.try_as_str()?,
        WindowFrameBound::CurrentRow => None,
    });
    let places = offsets.map(|by| Number::parse(by).map_or(0, |by| by.places())).max();
    let (Some(places), WindowFrameUnits::Range, [key]) = (places, frame.units, &mut call.params.order_by[..]) else {
        return Ok(Transformed::no(Expr::WindowFunction(call)));
    };

    let of = key.expr.get_type(schema)?;
    let to = match &of {
        DataType::UInt64 => {
            return Err(unsupported("a RANGE with offsets over a BIGINT UNSIGNED", "CAST it to BIGINT in ORDER BY"));
        }
        // DataFusion treats a type's minimum as unbounded, including the 0 of an UNSIGNED.
        of if of.is_integer() => DataType::Int64,
        DataType::Float32 => DataType::Float64,
        DataType::Decimal128(_, own) if places <= DIGITS.into() => {
            DataType::Decimal128(DIGITS as u8, (*own).max(places as i8))
        }
        DataType::Date32 => DataType::Timestamp(TimeUnit::Microsecond, None),
        DataType::Timestamp(TimeUnit::Second | TimeUnit::Millisecond, zone) => {
            DataType::Timestamp(TimeUnit::Microsecond, zone.clone())
        }
        of => of.clone(),
    };
    if to != of {
        key.expr = cast(take(&mut key.expr), to.clone());
    }
    Ok(Transformed::new_transformed(Expr::WindowFunction(call), to != of))
}
