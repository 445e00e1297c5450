//! `time AT TIME ZONE zone`, which is `timezone(zone, time)`, as PostgreSQL computes it in a session in UTC.
//!
//! A TIMESTAMP is read as a local time of the zone, and gives an *instant*. An instant gives the zone's local time, as a
//! TIMESTAMP. An instant has the zone [`UTC`], so its casts and its fields agree with each other.

use std::sync::Arc;

use arrow::array::timezone::Tz;
use arrow::array::{AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use chrono::{DateTime, LocalResult, NaiveDateTime, Offset, TimeZone};
use datafusion::common::plan_err;
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use crate::error::Invalid;
use crate::sql::compat::buckets::counts;
use crate::sql::compat::exact::refused;

pub(super) const TIMEZONE: &str = "timezone";

/// The zone in the type of an instant.
pub(in crate::sql) const UTC: &str = "+00:00";

const SECOND: i128 = 1_000_000_000;

pub(in crate::sql) fn is_utc(name: &str) -> bool {
    [UTC, "UTC", "Etc/UTC", "GMT", "Z"].iter().any(|utc| utc.eq_ignore_ascii_case(name))
}

/// A time zone. Its times are nanoseconds since 1970. None: the calendar does not reach that far.
pub(super) struct Zone(Tz);

impl Zone {
    pub(crate) fn named(name: &str) -> Result<Zone> {
        let parsed = if is_utc(name) { UTC } else { name }.parse();
        parsed.map(Zone).map_err(|_| {
            let message =
                format!("there is no time zone {name:?}; write a name like 'Europe/Berlin', with its capitals");
            refused(Invalid::Evaluation, message)
        })
    }

    pub(crate) fn local(&self, instant: i128) -> Option<i128> {
        Some(instant + nanoseconds(self.0.offset_from_utc_datetime(&calendar(instant)?)))
    }

    /// A local time that occurs twice is the later instant. One that is skipped has the offset before the change.
    pub(crate) fn instant(&self, local: i128) -> Option<i128> {
        let offset = match self.0.offset_from_local_datetime(&calendar(local)?) {
            LocalResult::Single(offset) | LocalResult::Ambiguous(_, offset) => offset,
            LocalResult::None => self.0.offset_from_utc_datetime(&calendar(local - 86_400 * SECOND)?),
        };
        Some(local - nanoseconds(offset))
    }
}

fn calendar(time: i128) -> Option<NaiveDateTime> {
    Some(DateTime::from_timestamp(time.div_euclid(SECOND).try_into().ok()?, 0)?.naive_utc())
}

fn nanoseconds(offset: impl Offset) -> i128 {
    i128::from(offset.fix().local_minus_utc()) * SECOND
}

pub(super) fn out_of_range(function: &str) -> DataFusionError {
    refused(Invalid::OutOfRange, format!("the result of {function} is out of range for its type"))
}

pub(in crate::sql) fn timezone() -> Arc<ScalarUDF> {
    Arc::new(ScalarUDF::from(AtTimeZone(Signature::user_defined(Volatility::Immutable))))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AtTimeZone(Signature);

impl ScalarUDFImpl for AtTimeZone {
    fn name(&self) -> &str {
        TIMEZONE
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn coerce_types(&self, given: &[DataType]) -> Result<Vec<DataType>> {
        let time = match given {
            [_, time @ DataType::Timestamp(TimeUnit::Nanosecond, _)] => time.clone(),
            [_, DataType::Timestamp(_, zone)] => DataType::Timestamp(TimeUnit::Microsecond, zone.clone()),
            [_, count] if count.is_numeric() => DataType::Timestamp(TimeUnit::Nanosecond, None),
            [_, _] => DataType::Timestamp(TimeUnit::Microsecond, None),
            _ => return plan_err!("timezone takes a zone and a time"),
        };
        Ok(vec![DataType::Utf8, time])
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match &self.coerce_types(types)?[1] {
            DataType::Timestamp(unit, zone) => Ok(DataType::Timestamp(*unit, zone.is_none().then(|| UTC.into()))),
            other => plan_err!("timezone takes a time, not {other}"),
        }
    }

    /// Refuses an unknown zone before a view is created with it.
    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let name = args.scalar_arguments.first().and_then(|zone| zone.as_ref()?.try_as_str()?);
        name.map(Zone::named).transpose()?;
        let types = Vec::from_iter(args.arg_fields.iter().map(|field| field.data_type().clone()));
        Ok(Arc::new(Field::new(TIMEZONE, self.return_type(&types)?, true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let names = args.args[0].to_array(args.number_rows)?;
        let times = counts(&args.args[1].to_array(args.number_rows)?)?;
        let of = args.args[1].data_type();
        let unit = if matches!(of, DataType::Timestamp(TimeUnit::Nanosecond, _)) { 1 } else { 1_000 };
        let convert = if matches!(of, DataType::Timestamp(_, None)) { Zone::instant } else { Zone::local };

        let converted = |(name, time): (Option<&str>, Option<i64>)| {
            let Some((name, time)) = name.zip(time) else { return Ok(None) };
            let time = convert(&Zone::named(name)?, i128::from(time) * unit);
            time.and_then(|time| i64::try_from(time / unit).ok()).map(Some).ok_or_else(|| out_of_range("AT TIME ZONE"))
        };
        let times = names.as_string::<i32>().iter().zip(&times).map(converted).collect::<Result<Int64Array>>()?;
        Ok(ColumnarValue::Array(cast(&times, args.return_type())?))
    }
}
