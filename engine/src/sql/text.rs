//! Converts text to values, for INSERT, CAST, comparisons, COPY, parameters and sources alike.
//!
//! Arrow's cast does the parsing. [`castable`] first rewrites the values that Arrow would refuse or change:
//!
//! | target | rule |
//! |---|---|
//! | DECIMAL | A number may have an exponent. A float counts as the shortest digits that identify it. |
//! | DATE | The day is the one that is written, whatever time and offset follow it. |
//! | TIMESTAMP | The seconds, or the whole time, may be missing. An offset converts the time to UTC. |
//! | BINARY | `\x` starts hex digits. Any other text gives its UTF-8 bytes. |
//!
//! A change to these rules changes what views compute, and needs a new [`PlanVersion`](crate::catalog::PlanVersion).

mod number;
pub(crate) mod print;
mod time;

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;

pub(crate) use self::number::Number;
pub(crate) use self::time::DateTime;

/// The type that [`castable`] returns for a cast from `from` to `to`. None: it returns its input.
pub(super) fn castable_type(from: &DataType, to: &DataType) -> Option<DataType> {
    use DataType::*;
    match (from, to) {
        (Dictionary(_, values), _) => castable_type(values, to),
        (Utf8 | LargeUtf8 | Utf8View, Binary) => Some(Binary),
        (Utf8 | LargeUtf8 | Utf8View, Date32 | Timestamp(..) | Decimal128(..)) => Some(Utf8),
        (Float32 | Float64, Decimal128(..)) => Some(Utf8),
        _ => None,
    }
}

/// `array` in a form that Arrow casts correctly to `to`. Invalid hex digits are an error if `may_fail`, and otherwise
/// NULL. Other invalid values are left for Arrow to refuse.
pub(super) fn castable(array: &ArrayRef, to: &DataType, may_fail: bool) -> Result<ArrayRef, ArrowError> {
    if castable_type(array.data_type(), to).is_none() {
        return Ok(array.clone());
    }
    let texts = cast(array, &DataType::Utf8)?;
    let texts = texts.as_string::<i32>().iter();
    if *to != DataType::Binary {
        return Ok(Arc::new(texts.map(|text| text.map(|text| rewritten(text, to))).collect::<StringArray>()));
    }

    let cells = texts.map(|text| match text {
        Some(text) if text.starts_with("\\x") => match parse_bytea(text) {
            None if may_fail => Err(ArrowError::CastError(format!("'{text:.60}' needs pairs of hex digits after \\x"))),
            bytes => Ok(bytes.map(Cow::Owned)),
        },
        text => Ok(text.map(|text| Cow::Borrowed(text.as_bytes()))),
    });
    Ok(Arc::new(cells.collect::<Result<BinaryArray, _>>()?))
}

pub(super) fn rewritten<'a>(text: &'a str, to: &DataType) -> Cow<'a, str> {
    let rewritten = match *to {
        DataType::Decimal128(precision, scale) if text.len() > precision.into() || text.contains(['e', 'E']) => {
            // One more digit than the scale decides the rounding.
            Number::parse(text).map(|number| match number.plain(i64::from(scale).max(0) + 1) {
                Some(plain) => plain.into(),
                // Arrow refuses an exponent, but may wrap a long number around.
                None => number.to_string().into(),
            })
        }
        // The usual forms are not parsed twice.
        DataType::Date32 if text.len() <= 10 => None,
        DataType::Timestamp(..) if matches!(text.as_bytes().get(13..17), Some([b':', _, _, b':'])) => None,
        DataType::Date32 => DateTime::parse(text).map(|written| written.day.into()),
        DataType::Timestamp(..) => DateTime::parse(text).filter(DateTime::is_short).map(|time| time.in_full().into()),
        _ => None,
    };
    rewritten.unwrap_or(text.trim().into())
}

/// The text of an interval in the form that Arrow reads. A bare number counts seconds, and `hh:mm[:ss]` gets its units.
pub(crate) fn interval_with_units(written: &str) -> String {
    let written = written.trim();
    let (days, clock) = written.rsplit_once(' ').unwrap_or(("", written));
    let sign = if clock.starts_with('-') { "-" } else { "" };
    let counts = Vec::from_iter(clock.trim_start_matches(['-', '+']).split(':'));
    if !matches!(counts.len(), 2 | 3) {
        return if Number::parse(clock).is_some() { format!("{written} seconds") } else { written.to_string() };
    }
    // PostgreSQL reads `01:30.5` as minutes and seconds.
    let units = ["hours", "minutes", "seconds"].into_iter().skip(usize::from(counts.len() == 2 && clock.contains('.')));
    let parts = counts.iter().zip(units).map(|(count, unit)| format!(" {sign}{count} {unit}"));
    format!("{days}{}", String::from_iter(parts)).trim_start().to_string()
}

/// The bytes of a bytea's text form: `\x` and hex digits, or text with `\\` and `\ooo`.
pub(crate) fn parse_bytea(text: &str) -> Option<Vec<u8>> {
    let number = |digits: &[u8], radix: u32| {
        let sum = digits.iter().try_fold(0, |sum, digit| Some(sum * radix + char::from(*digit).to_digit(radix)?))?;
        u8::try_from(sum).ok()
    };
    if let Some(digits) = text.strip_prefix("\\x") {
        return digits.as_bytes().chunks(2).map(|pair| number(pair, 16).filter(|_| pair.len() == 2)).collect();
    }
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    loop {
        let (byte, length) = match rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', after @ ..] => (number(after.get(..3)?, 8)?, 4),
            [byte, ..] => (*byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

/// Two hex digits for each byte.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0x0f]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
