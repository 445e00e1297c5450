//! TimescaleDB's `time_bucket(width, time [, origin | offset | zone])`.
//!
//! It is `date_bin` with another origin: Monday, 3 January 2000, or 1 January 2000 for a width in months. The time may
//! also be a DATE. With an integer width it is an integer, and the origin is 0.

use std::sync::Arc;

use arrow::array::Int64Array;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, TimeUnit};
use chrono::{Datelike, NaiveDate};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::scalar::ScalarValue;

use super::zone::{Rules, UTC, Zone, out_of_range};
use crate::error::Invalid;
use crate::sql::compat::buckets::{Bins, DAY, Stride, counts};
use crate::sql::compat::exact::{refused, unit};
use crate::sql::scalar::time::YEAR_2000;

const NAME: &str = "time_bucket";

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const MICROSECONDS: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

pub(in crate::sql) fn time_bucket(rules: Rules) -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::from(TimeBucket(Signature::user_defined(Volatility::Immutable), rules)))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct TimeBucket(Signature, Rules);

impl ScalarUDFImpl for TimeBucket {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    /// It accepts any types, because DataFusion would garble a refusal. [`Self::return_type`] refuses them.
    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        Ok(coerced(given).unwrap_or_else(|| given.to_vec()))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(result_type(&coerced(types).ok_or_else(misuse)?))
    }

    /// Refuses wrong constants before a view is created with them.
    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let given = Vec::from_iter(args.arg_fields.iter().map(|field| field.data_type().clone()));
        let types = coerced(&given).ok_or_else(misuse)?;
        if let Some(width) = args.scalar_arguments[0] {
            Buckets::new(&width.cast_to(&types[0])?, None, self.1)?;
        }
        let zone = args.scalar_arguments.get(2).and_then(|zone| zone.as_ref()?.try_as_str()?);
        zone.map(|name| Zone::named(name, self.1)).transpose()?;
        Ok(Arc::new(Field::new(NAME, result_type(&types), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let constant = |argument: &ColumnarValue| match argument {
            ColumnarValue::Scalar(value) => Ok(value.clone()),
            ColumnarValue::Array(_) => Err(misuse()),
        };
        let buckets = Buckets::new(&constant(&args.args[0])?, args.args.get(2).map(constant).transpose()?, self.1)?;

        let of = args.return_type();
        let unit = unit_of(of);
        let start = |time: i64| i64::try_from(buckets.start(i128::from(time) * unit)?.div_euclid(unit)).ok();
        let times = counts(&args.args[1].to_array(args.number_rows)?)?;
        let starts: Int64Array = times.try_unary(|time| start(time).ok_or_else(|| out_of_range(NAME)))?;
        Ok(ColumnarValue::Array(cast(&starts, of)?))
    }
}

fn coerced(given: &[DataType]) -> Option<Vec<DataType>> {
    use DataType::{Date32, Int64, Interval, Null, Timestamp, Utf8};
    let ([width, time] | [width, time, _]) = given else { return None };
    if given.iter().all(DataType::is_integer) {
        return Some(vec![Int64; given.len()]);
    }
    let mut types = match (width, time) {
        (Interval(_) | Utf8, Timestamp(..) | Date32) => vec![INTERVAL, time.clone()],
        (Interval(_) | Utf8, Utf8 | Null) => vec![INTERVAL, MICROSECONDS],
        _ => return None,
    };
    match given.get(2) {
        None => {}
        Some(Interval(_)) => types.push(INTERVAL),
        Some(Timestamp(..) | Date32) => types.push(MICROSECONDS),
        Some(Utf8) => types.push(Utf8),
        Some(_) => return None,
    }
    Some(types)
}

/// With a zone, the result is an instant.
fn result_type(coerced: &[DataType]) -> DataType {
    match coerced {
        [_, DataType::Timestamp(unit, _), DataType::Utf8] => DataType::Timestamp(*unit, Some(UTC.into())),
        _ => coerced[1].clone(),
    }
}

/// The nanoseconds in one unit of a time. An integer counts as nanoseconds.
fn unit_of(of: &DataType) -> i128 {
    match of {
        DataType::Timestamp(counted, _) => unit(&DataType::Timestamp(*counted, None)),
        of => unit(of),
    }
    .unwrap_or(1)
}

fn misuse() -> DataFusionError {
    let message = "time_bucket takes a constant positive width, either in months or in shorter units, and a time; then \
                   at most one constant: a TIMESTAMP as the origin, an INTERVAL without months as the offset, or a zone";
    refused(Invalid::WrongType, message.to_string())
}

/// Times are nanoseconds since 1970.
struct Buckets {
    bins: Bins,
    offset: i128,
    /// With a zone, the time is an instant, and the buckets follow the local time.
    zone: Option<Zone>,
}

impl Buckets {
    fn new(width: &ScalarValue, third: Option<ScalarValue>, rules: Rules) -> Result<Buckets> {
        let (stride, origin) = match (width, Stride::of(width)) {
            (ScalarValue::Int64(Some(width @ 1..)), _) => (Stride::Nanoseconds((*width).into()), 0),
            (_, Some(months @ Stride::Months(_))) => (months, YEAR_2000),
            (_, Some(length)) => (length, YEAR_2000 + 2 * DAY),
            _ => return Err(misuse()),
        };
        let mut buckets = Buckets { bins: Bins { stride, origin }, offset: 0, zone: None };
        match third {
            None => {}
            Some(ScalarValue::Int64(Some(offset))) => buckets.offset = offset.into(),
            Some(ScalarValue::IntervalMonthDayNano(Some(offset))) if offset.months == 0 => {
                buckets.offset = i128::from(offset.days) * DAY + i128::from(offset.nanoseconds);
            }
            Some(ScalarValue::TimestampMicrosecond(Some(origin), _)) => {
                let origin = i128::from(origin) * 1_000;
                buckets.bins.origin = match buckets.bins.stride {
                    Stride::Months(_) => first_of_month(origin).ok_or_else(|| out_of_range(NAME))?,
                    Stride::Nanoseconds(_) => origin,
                };
            }
            Some(ScalarValue::Utf8(Some(zone))) => buckets.zone = Some(Zone::named(&zone, rules)?),
            Some(_) => return Err(misuse()),
        }
        Ok(buckets)
    }

    fn start(&self, time: i128) -> Option<i128> {
        match &self.zone {
            Some(zone @ Zone::Of2025(_)) => zone.instant(self.bins.start(zone.local(time)?)?),
            // A local start may occur twice, or never. TimescaleDB then goes back by whole widths.
            Some(zone) => {
                let local = zone.local(time)?;
                let first = self.bins.start(local)?;
                let start = zone.instant(first)?;
                Some(match self.bins.stride {
                    _ if start <= time => start,
                    Stride::Nanoseconds(width) if width < DAY => time - (time - start).rem_euclid(width),
                    _ => time - (local - first),
                })
            }
            None => Some(self.bins.start(time - self.offset)? + self.offset),
        }
    }
}

fn first_of_month(time: i128) -> Option<i128> {
    let day = time.div_euclid(DAY);
    Some((day - i128::from(NaiveDate::from_epoch_days(day.try_into().ok()?)?.day0())) * DAY)
}
