//! Arithmetic on DECIMALs whose result is rounded.
//!
//! PostgreSQL gives each value its own scale. Here the scale belongs to the type, and a type has 38 digits. So a
//! quotient gets the decimals that 16 significant digits need, within [`PLACES`].

use std::ops::RangeInclusive;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Int64Array};
use arrow::compute::{cast, try_binary};
use arrow::datatypes::{DataType, Decimal128Type, DecimalType, Int64Type, i256};
use arrow::error::ArrowError;
use datafusion::error::Result;
use datafusion::logical_expr::Operator;

use super::convert::strictly;

pub(in crate::sql) const DIGITS: i32 = 38;

/// The decimals of a rounded result. The fewest leave room for any BIGINT, and the most for 10^14.
pub(in crate::sql) const PLACES: RangeInclusive<i32> = 19..=24;

/// The significant digits of a quotient in PostgreSQL.
const SIGNIFICANT: i32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Rounding {
    /// A half of a DECIMAL goes away from zero.
    Nearest,
    ToZero,
    Down,
    Up,
}

/// The digits of an exact number before and after its point. Together they may exceed a DECIMAL's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sql) struct Size {
    pub whole: i32,
    pub places: i32,
}

impl Size {
    /// None: `of` is no integer and no DECIMAL.
    pub(in crate::sql) fn of(of: &DataType) -> Option<Size> {
        let (digits, places) = match *of {
            DataType::Decimal128(digits, places) => (digits.into(), places.into()),
            DataType::Null => (1, 0),
            DataType::Int8 | DataType::UInt8 => (3, 0),
            DataType::Int16 | DataType::UInt16 => (5, 0),
            DataType::Int32 | DataType::UInt32 => (10, 0),
            DataType::Int64 => (19, 0),
            DataType::UInt64 => (20, 0),
            _ => return None,
        };
        Some(Size { whole: digits - places, places })
    }

    /// The size of `self op other`.
    pub(in crate::sql) fn with(self, op: Operator, other: Size) -> Size {
        match op {
            Operator::Multiply => Size { whole: self.whole + other.whole, places: self.places + other.places },
            Operator::Divide => {
                let whole = self.whole + other.places;
                let wanted = (SIGNIFICANT + self.places + other.whole).min(DIGITS - whole);
                Size { whole, places: wanted.clamp(*PLACES.start(), *PLACES.end()).max(self.places) }
            }
            _ => Size { whole: self.whole.max(other.whole) + 1, places: self.places.max(other.places) },
        }
    }

    /// The size of an average of such numbers.
    pub(in crate::sql) fn averaged(self) -> Size {
        Size { places: (DIGITS - self.whole).clamp(*PLACES.start(), *PLACES.start() + 1).max(self.places), ..self }
    }

    pub(in crate::sql) fn fits(self) -> bool {
        self.whole + self.places <= DIGITS
    }

    /// Gives up decimals for whole digits, down to the fewest of a rounded result.
    pub(in crate::sql) fn rounded(self) -> Size {
        Size { places: self.places.min((DIGITS - self.whole).max(*PLACES.start())), ..self }
    }

    /// The type that has all its decimals. It may lack whole digits.
    pub(in crate::sql) fn data_type(self) -> DataType {
        DataType::Decimal128((self.whole + self.places).clamp(1, DIGITS) as u8, self.places.min(DIGITS) as i8)
    }
}

/// `left op right`, rounded to the scale of `to`.
pub(super) fn arithmetic(left: &ArrayRef, op: Operator, right: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let (left, right) = (decimals(left)?, decimals(right)?);
    let (of_left, of_right) = (i32::from(left.scale()), i32::from(right.scale()));
    let places = Size::of(to).map_or(0, |size| size.places);

    // The result is `(a * scales[0]) op (b * scales[1])`, and then divided by `10^excess`.
    let (scales, excess) = match op {
        Operator::Divide => ([places - of_left + of_right, 0], 0),
        Operator::Multiply => ([0, 0], of_left + of_right - places),
        _ => {
            let common = of_left.max(of_right);
            ([common - of_left, common - of_right], common - places)
        }
    };
    let ([for_left, for_right], excess) = (scales.map(power), power(excess));
    let one = |a: i128, b: i128| {
        let (a, b) = (i256::from_i128(a).checked_mul(for_left)?, i256::from_i128(b).checked_mul(for_right)?);
        let (dividend, divisor) = match op {
            Operator::Divide => (a, b),
            Operator::Multiply => (a.checked_mul(b)?, excess),
            Operator::Minus => (a.checked_sub(b)?, excess),
            _ => (a.checked_add(b)?, excess),
        };
        divided(dividend, divisor, Rounding::Nearest)
    };
    let results = try_binary(&left, &right, |a, b| match b {
        0 if op == Operator::Divide => Err(ArrowError::DivideByZero),
        _ => fitting(one(a, b), to),
    })?;
    Ok(typed(results, to))
}

/// `values` rounded to `places` decimals, or to none.
pub(super) fn round(values: &ArrayRef, places: Option<&ArrayRef>, how: Rounding, to: &DataType) -> Result<ArrayRef> {
    let values = decimals(values)?;
    let (from, scale) = (i32::from(values.scale()), Size::of(to).map_or(0, |size| size.places));
    let results = try_binary(&values, &counts(places, values.len())?, |value, places| {
        let places = places.clamp((from - 2 * DIGITS).into(), from.into()) as i32;
        let kept = divided(i256::from_i128(value), power(from - places), how);
        fitting(kept.and_then(|kept| i256::from_i128(kept).checked_mul(power(scale - places))?.to_i128()), to)
    })?;
    Ok(typed(results, to))
}

/// The second argument of `round`, which is 0 by default.
pub(super) fn counts(places: Option<&ArrayRef>, rows: usize) -> Result<Int64Array> {
    Ok(match places {
        Some(places) => strictly(places, &DataType::Int64)?.as_primitive::<Int64Type>().clone(),
        None => Int64Array::from_value(0, rows),
    })
}

/// None: the quotient has more than 128 bits.
pub(crate) fn divided(dividend: i256, divisor: i256, how: Rounding) -> Option<i128> {
    // A division of 256 bits takes several times as long.
    let quotient = match dividend.to_i128().zip(divisor.to_i128()) {
        Some((dividend, divisor)) => dividend.checked_div(divisor)?,
        None => dividend.checked_div(divisor)?.to_i128()?,
    };
    let rest = dividend.wrapping_sub(divisor.wrapping_mul(i256::from_i128(quotient))).wrapping_abs();
    let is_negative = dividend.is_negative() != divisor.is_negative();
    let goes_away = match how {
        _ if rest == i256::ZERO => false,
        Rounding::Nearest => rest >= divisor.wrapping_abs().wrapping_sub(rest),
        Rounding::ToZero => false,
        Rounding::Down => is_negative,
        Rounding::Up => !is_negative,
    };
    quotient.checked_add(i128::from(goes_away) * if is_negative { -1 } else { 1 })
}

/// 10 to the power of `exponent`, which is cut to the range of 0 to 76.
fn power(exponent: i32) -> i256 {
    i256::from_i128(10).wrapping_pow(exponent.clamp(0, 2 * DIGITS).unsigned_abs())
}

fn decimals(numbers: &ArrayRef) -> Result<Decimal128Array> {
    let to = match numbers.data_type() {
        own @ DataType::Decimal128(..) => own,
        _ => &DataType::Decimal128(DIGITS as u8, 0),
    };
    Ok(cast(numbers, to)?.as_primitive::<Decimal128Type>().clone())
}

fn fitting(result: Option<i128>, to: &DataType) -> Result<i128, ArrowError> {
    let &DataType::Decimal128(digits, places) = to else { unreachable!("the result is a DECIMAL") };
    result.filter(|result| Decimal128Type::is_valid_decimal_precision(*result, digits)).ok_or_else(|| {
        let message = format!("a result is out of the range of DECIMAL({digits}, {places}); CAST an operand to DOUBLE");
        ArrowError::ArithmeticOverflow(message)
    })
}

fn typed(results: Decimal128Array, to: &DataType) -> ArrayRef {
    Arc::new(results.with_data_type(to.clone()))
}
