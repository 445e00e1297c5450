//! Times from text and from seconds, their fields, and their zones. A time is counted in nanoseconds since 1970 here.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, Int64Array, StringArray};
use arrow::compute::cast;
use arrow::compute::kernels::cast_utils::string_to_datetime;
use arrow::datatypes::{DataType, IntervalMonthDayNanoType, TimeUnit};
use chrono::format::{Parsed, StrftimeItems};
use chrono::{NaiveDateTime, Utc};
use datafusion::error::{DataFusionError, Result};

use super::convert::strictly;
use super::decimal::Size;
use super::{float, out_of_range};
use crate::error::Invalid;
use crate::sql::compat::buckets::{DAY, counts};
use crate::sql::compat::exact::refused;
use crate::sql::postgres::zone::{Rules, UTC, Zone};
use crate::sql::text::{DateTime, rewritten};

const MICROSECOND: i128 = 1_000;
const SECOND: i128 = 1_000_000_000;
const MINUTE: i128 = 60 * SECOND;
const HOUR: i128 = 60 * MINUTE;

/// 1 January 2000, a Saturday. PostgreSQL rounds a half away from it.
pub(in crate::sql) const YEAR_2000: i128 = 10_957 * DAY;

/// A field that DataFusion lacks, or computes without its fraction. The last five are those of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::sql) enum Field {
    Epoch,
    Second,
    Millisecond,
    Microsecond,
    IsoDow,
    Minute,
    Hour,
    Day,
    Month,
    Year,
}

impl Field {
    /// Its digits in a time of the type `of`.
    pub(in crate::sql) fn size(self, of: &DataType) -> Size {
        let finer = if matches!(of, DataType::Timestamp(TimeUnit::Nanosecond, _)) { 3 } else { 0 };
        let (whole, places) = match self {
            Field::Epoch if *of == DataType::Date32 => (16, 0),
            Field::Epoch => (16, 6 + finer),
            Field::Second => (2, 6 + finer),
            Field::Millisecond => (5, 3 + finer),
            Field::Microsecond => (8, finer),
            _ => (10, 0),
        };
        Size { whole, places }
    }
}

/// PostgreSQL's `timestamptz`.
pub(in crate::sql) fn instant(unit: TimeUnit) -> DataType {
    DataType::Timestamp(unit, Some(UTC.into()))
}

/// The length of one unit of a date, a time or a difference of times.
pub(in crate::sql) fn nanoseconds(of: &DataType) -> i128 {
    use DataType::{Duration, Time32, Time64, Timestamp};
    let (Timestamp(unit, _) | Duration(unit) | Time32(unit) | Time64(unit)) = of else { return DAY };
    match unit {
        TimeUnit::Second => SECOND,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => MICROSECOND,
        TimeUnit::Nanosecond => 1,
    }
}

/// The same times, rounded to the unit of `to`.
pub(super) fn in_unit(times: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let (from, unit) = (nanoseconds(times.data_type()), nanoseconds(to));
    let mut counts = counts(times)?;
    if from != unit {
        counts = counts.try_unary(|count| rounded(i128::from(count) * from, unit))?;
    }
    Ok(cast(&counts, to)?)
}

pub(super) fn of_texts(texts: &StringArray, to: &DataType) -> Result<ArrayRef> {
    let unit = nanoseconds(to);
    let time = |text: &str| {
        // Arrow has older rules for a zone's name.
        let has_name = text.trim_end().ends_with(|last: char| last.is_alphabetic() && !last.eq_ignore_ascii_case(&'z'));
        let time = match DateTime::parse(if has_name || text.contains('/') { text } else { "" }) {
            Some(written) if !written.zone.is_empty() => {
                let local = of_calendar(string_to_datetime(&Utc, &written.local())?.naive_utc());
                Zone::named(written.zone, Rules::Current)?.instant(local).ok_or_else(beyond_calendar)?
            }
            _ => of_calendar(string_to_datetime(&Utc, &rewritten(text, to))?.naive_utc()),
        };
        rounded(time, unit)
    };
    Ok(cast(&texts.iter().map(|text| text.map(time).transpose()).collect::<Result<Int64Array>>()?, to)?)
}

/// `to_timestamp(seconds)`
pub(super) fn from_epoch(seconds: &ArrayRef) -> Result<ArrayRef> {
    // PostgreSQL computes it in this order, which decides the last digit.
    let time = |seconds: f64| {
        let since_2000 = ((seconds - (YEAR_2000 / SECOND) as f64) * 1e6).round_ties_even();
        let time = (since_2000.abs() < 8e18).then(|| since_2000 as i64 + (YEAR_2000 / MICROSECOND) as i64);
        time.ok_or_else(beyond_calendar)
    };
    let times: Int64Array = float::doubles(seconds)?.try_unary(time)?;
    Ok(cast(&times, &instant(TimeUnit::Microsecond))?)
}

/// Reads each text by its pattern. A field that the pattern lacks has its first value. A DATE ignores the offset.
pub(super) fn parse(texts: &ArrayRef, patterns: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let read = |text: &str, pattern: &str| {
        let mut fields = Parsed::new();
        chrono::format::parse(&mut fields, text, StrftimeItems::new(pattern))?;
        // A field that is set already refuses another value.
        if fields.timestamp().is_none() {
            let _ = (fields.set_ampm(false), fields.set_hour12(12), fields.set_minute(0));
            if fields.to_naive_date().is_err() {
                let _ = (fields.set_month(1), fields.set_day(1));
            }
        }
        let offset = fields.offset().unwrap_or(0);
        let local = of_calendar(fields.to_naive_datetime_with_offset(offset)?);
        Ok::<_, chrono::ParseError>(if *to == DataType::Date32 { local } else { local - i128::from(offset) * SECOND })
    };
    let time = |text: &str, pattern: &str| match read(text, pattern) {
        _ if pattern.contains("%Z") => {
            Err(refused(Invalid::Unsupported, "%Z is not supported; write %z, or AT TIME ZONE".into()))
        }
        Ok(time) => rounded(time, MICROSECOND),
        Err(err) => {
            Err(refused(Invalid::Evaluation, format!("'{text:.60}' is no time of the form '{pattern:.60}': {err}")))
        }
    };
    let (texts, patterns) = (strictly(texts, &DataType::Utf8)?, strictly(patterns, &DataType::Utf8)?);
    let pairs = texts.as_string::<i32>().iter().zip(patterns.as_string::<i32>());
    let times = pairs.map(|(text, pattern)| text.zip(pattern).map(|(text, pattern)| time(text, pattern)).transpose());
    Ok(cast(&times.collect::<Result<Int64Array>>()?, &DataType::Timestamp(TimeUnit::Microsecond, None))?)
}

/// The instants of local `times` if `to` is the type of an instant. Otherwise the local times of instants.
pub(super) fn at_zone(names: &ArrayRef, times: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let convert = if matches!(to, DataType::Timestamp(_, Some(_))) { Zone::instant } else { Zone::local };
    let (from, unit) = (nanoseconds(times.data_type()), nanoseconds(to));
    let (names, times) = (strictly(names, &DataType::Utf8)?, counts(times)?);
    let mut last: Option<(&str, Zone)> = None;
    let mut converted = Vec::with_capacity(times.len());
    for (name, time) in names.as_string::<i32>().iter().zip(&times) {
        if let Some(name) = name.filter(|name| last.as_ref().is_none_or(|(last, _)| last != name)) {
            last = Some((name, Zone::named(name, Rules::Current)?));
        }
        converted.push(match (name, &last, time) {
            (Some(_), Some((_, zone)), Some(time)) => {
                Some(rounded(convert(zone, i128::from(time) * from).ok_or_else(beyond_calendar)?, unit)?)
            }
            _ => None,
        });
    }
    Ok(cast(&Int64Array::from(converted), to)?)
}

pub(super) fn field(times: &ArrayRef, field: Field, to: &DataType) -> Result<ArrayRef> {
    let places = 10_i128.pow(Size::of(to).map_or(0, |size| size.places.unsigned_abs()));
    let value = |months: i128, days: i128, rest: i128| match field {
        // A year has 365.25 days, and a month has 30.
        Field::Epoch => (months / 12 * 1_461 * (DAY / 4) + (months % 12 * 30 + days) * DAY + rest) / (SECOND / places),
        Field::Second => rest % MINUTE * places / SECOND,
        Field::Millisecond => rest % MINUTE * places / 1_000_000,
        Field::Microsecond => rest % MINUTE * places / MICROSECOND,
        Field::IsoDow => (days + 3).rem_euclid(7) + 1,
        Field::Minute => rest % HOUR / MINUTE,
        Field::Hour => rest / HOUR,
        Field::Day => days,
        Field::Month => months % 12,
        Field::Year => months / 12,
    };
    let unit = nanoseconds(times.data_type());
    let values: Decimal128Array = match (times.as_primitive_opt::<IntervalMonthDayNanoType>(), times.data_type()) {
        (Some(spans), _) => spans.unary(|span| value(span.months.into(), span.days.into(), span.nanoseconds.into())),
        (None, DataType::Duration(_)) => {
            counts(times)?.unary(|count| value(0, i128::from(count) * unit / DAY, i128::from(count) * unit % DAY))
        }
        (None, _) => {
            let a_day = (DAY / unit) as i64;
            counts(times)?
                .unary(|count| value(0, count.div_euclid(a_day).into(), i128::from(count.rem_euclid(a_day)) * unit))
        }
    };
    Ok(Arc::new(values.with_data_type(to.clone())))
}

/// `time` as a count of `unit`. PostgreSQL has microseconds, and rounds those again to a coarser unit.
fn rounded(mut time: i128, unit: i128) -> Result<i64> {
    if time % unit != 0 {
        let is_odd = time.div_euclid(MICROSECOND) % 2 != 0;
        time = (time + MICROSECOND / 2 - i128::from(!is_odd)).div_euclid(MICROSECOND) * MICROSECOND;
        time += unit / 2 - i128::from(time < YEAR_2000);
    }
    i64::try_from(time.div_euclid(unit)).map_err(|_| beyond_calendar())
}

fn of_calendar(time: NaiveDateTime) -> i128 {
    i128::from(time.and_utc().timestamp()) * SECOND + i128::from(time.and_utc().timestamp_subsec_nanos())
}

fn beyond_calendar() -> DataFusionError {
    out_of_range("a time is out of the range of its TIMESTAMP type")
}
