//! `date_trunc` and `date_bin` for every time that a column can hold.
//!
//! DataFusion truncates in 64 bits of nanoseconds, which span the years 1677 to 2262, and takes an origin only within them.
//! It also casts a DATE or a text to nanoseconds first. Here such an argument is cast to microseconds, and
//! the bucket is computed in 128 bits. Times with a zone, times of day and invalid arguments are left to DataFusion.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Field, FieldRef, Int64Type, TimeUnit};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::scalar::ScalarValue;

use super::exact::{refused, unit};
use crate::error::Invalid;

/// Nanoseconds of a day.
pub(in crate::sql) const DAY: i128 = 86_400_000_000_000;
/// The calendar repeats after 400 years, weekdays included. These are their nanoseconds and their months.
pub(in crate::sql) const CYCLE: i128 = 146_097 * DAY;
const CYCLE_MONTHS: i128 = 4_800;

const NANOSECONDS: DataType = DataType::Timestamp(TimeUnit::Nanosecond, None);
const MICROSECONDS: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// Replaces DataFusion's `date_trunc` and `date_bin`; returns any other function as it is.
pub(in crate::sql) fn widened(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    if !matches!(function.name(), "date_trunc" | "date_bin") {
        return function;
    }
    Arc::new(ScalarUDF::from(Bucket { upstream: function, signature: Signature::user_defined(Volatility::Immutable) }))
}

/// One of the two functions. The time is the second argument of both.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Bucket {
    upstream: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for Bucket {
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
        let fields: Vec<FieldRef> = given.iter().map(|of| Arc::new(Field::new("", of.clone(), true))).collect();
        let coerced = fields_with_udf(&fields, self.upstream.as_ref())?;
        let mut coerced: Vec<DataType> = coerced.iter().map(|field| field.data_type().clone()).collect();
        if given.get(1).is_some_and(|time| *time != NANOSECONDS && *time != DataType::Null) {
            for (to, from) in coerced.iter_mut().zip(given) {
                if *to == NANOSECONDS && *from != NANOSECONDS {
                    *to = MICROSECONDS;
                }
            }
        }
        Ok(coerced)
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        self.upstream.return_type(arg_types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.upstream.return_field_from_args(args)
    }

    fn output_ordering(&self, inputs: &[ExprProperties]) -> Result<SortProperties> {
        self.upstream.output_ordering(inputs)
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let of = args.args[1].data_type();
        let Some(unit) = unit(&of) else { return self.upstream.invoke_with_args(args) };
        let is_scalar = matches!(args.args[1], ColumnarValue::Scalar(_));
        let times = counts(&args.args[1].to_array(1)?)?;
        let buckets = if self.name() == "date_trunc" {
            self.truncated(&times, &of, unit, args)?
        } else if let Some(bins) = Bins::new(&args.args) {
            let start = |time: i64| i64::try_from(bins.start(i128::from(time) * unit)? / unit).ok();
            times.try_unary(|time| start(time).ok_or_else(|| self.out_of_range()))?
        } else {
            if let Some(origin) = args.args.get_mut(2) {
                *origin = origin.cast_to(&NANOSECONDS, None)?;
            }
            return self.upstream.invoke_with_args(args);
        };
        let buckets = cast(&buckets, &of)?;
        Ok(match is_scalar {
            true => ColumnarValue::Scalar(ScalarValue::try_from_array(&buckets, 0)?),
            false => ColumnarValue::Array(buckets),
        })
    }
}

impl Bucket {
    /// Moves each time by whole cycles to within 200 years of 1970, has DataFusion truncate it there, and moves it back.
    fn truncated(
        &self,
        times: &Int64Array,
        of: &DataType,
        unit: i128,
        mut args: ScalarFunctionArgs,
    ) -> Result<Int64Array> {
        let cycle = CYCLE / unit;
        let near = |time: i64| match time.unsigned_abs() < (cycle / 2) as u64 {
            true => time,
            false => ((i128::from(time) + cycle / 2).rem_euclid(cycle) - cycle / 2) as i64,
        };
        let moved: Int64Array = times.unary(near);
        args.args[1] = ColumnarValue::Array(cast(&moved, of)?);
        args.number_rows = times.len();
        let starts = counts(&self.upstream.invoke_with_args(args)?.into_array(times.len())?)?;
        let back = |row: usize, time: i64| {
            time.checked_sub(moved.value(row) - starts.value(row)).ok_or_else(|| self.out_of_range())
        };
        times.iter().enumerate().map(|(row, time)| time.map(|time| back(row, time)).transpose()).collect()
    }

    fn out_of_range(&self) -> DataFusionError {
        refused(Invalid::OutOfRange, format!("the result of {} is out of range for its TIMESTAMP type", self.name()))
    }
}

/// The times as integer counts of their unit.
pub(in crate::sql) fn counts(times: &ArrayRef) -> Result<Int64Array> {
    Ok(cast(times, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}

/// The buckets of `date_bin`. Times are nanoseconds since 1970.
pub(in crate::sql) struct Bins {
    pub stride: Stride,
    pub origin: i128,
}

pub(in crate::sql) enum Stride {
    Nanoseconds(i128),
    Months(i128),
}

impl Stride {
    /// None unless `interval` is positive, and has either months or shorter units.
    pub(crate) fn of(interval: &ScalarValue) -> Option<Stride> {
        let (months, days, nanoseconds) = match interval {
            ScalarValue::IntervalMonthDayNano(Some(of)) => (of.months, of.days, of.nanoseconds),
            ScalarValue::IntervalDayTime(Some(of)) => (0, of.days, i64::from(of.milliseconds) * 1_000_000),
            _ => return None,
        };
        match (months, i128::from(days) * DAY + i128::from(nanoseconds)) {
            (0, length @ 1..) => Some(Stride::Nanoseconds(length)),
            (1.., _) if (days, nanoseconds) == (0, 0) => Some(Stride::Months(months.into())),
            _ => None,
        }
    }
}

impl Bins {
    /// None unless the stride and the origin are constants, and the stride is positive.
    fn new(args: &[ColumnarValue]) -> Option<Bins> {
        let ColumnarValue::Scalar(stride) = &args[0] else { return None };
        let stride = Stride::of(stride)?;
        let origin = match args.get(2) {
            None => 0,
            Some(ColumnarValue::Scalar(origin)) => {
                let count = counts(&origin.to_array().ok()?).ok()?.iter().next()??;
                i128::from(count) * unit(&origin.data_type())?
            }
            Some(ColumnarValue::Array(_)) => return None,
        };
        Some(Bins { stride, origin })
    }

    /// The start of the bucket that holds `time`. None: the calendar does not reach that far.
    pub(crate) fn start(&self, time: i128) -> Option<i128> {
        let months = match self.stride {
            Stride::Nanoseconds(length) => return Some(time - (time - self.origin).rem_euclid(length)),
            Stride::Months(months) => months,
        };
        // An estimate by the mean length of a month is off by one bucket at most.
        let estimate = (time - self.origin).div_euclid(months * (CYCLE / CYCLE_MONTHS));
        let starts = [estimate + 1, estimate, estimate - 1].into_iter().map(|bucket| self.after(bucket * months));
        starts.flatten().find(|start| *start <= time)
    }

    /// The time so many months after the origin.
    fn after(&self, months: i128) -> Option<i128> {
        let day = i32::try_from(self.origin.div_euclid(DAY)).ok()?;
        let day = Date32Type::add_year_months_opt(day, months.rem_euclid(CYCLE_MONTHS) as i32)?;
        Some(months.div_euclid(CYCLE_MONTHS) * CYCLE + i128::from(day) * DAY + self.origin.rem_euclid(DAY))
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::IntervalMonthDayNano;
    use datafusion::functions::datetime::{date_bin, date_trunc};
    use proptest::prelude::*;

    use super::*;

    /// 9999-12-31, in milliseconds.
    const LAST_DAY: i64 = 253_402_214_400_000;
    /// Nanoseconds reach this far from 1970, with room for a bucket and an origin.
    const NEAR: i64 = 7_500_000_000_000;

    fn call(function: &ScalarUDF, first: ScalarValue, time: i64, origin: Option<i64>) -> Result<ScalarValue> {
        let time = ScalarValue::TimestampMillisecond(Some(time), None);
        let return_field = Arc::new(Field::new("", time.data_type(), true));
        let origin = origin.map(|origin| ScalarValue::TimestampNanosecond(Some(origin * 1_000_000), None));
        let mut args = vec![ColumnarValue::Scalar(first), ColumnarValue::Array(time.to_array()?)];
        args.extend(origin.map(ColumnarValue::Scalar));
        let config_options = Arc::default();
        let args = ScalarFunctionArgs { args, arg_fields: Vec::new(), number_rows: 1, return_field, config_options };
        ScalarValue::try_from_array(&function.inner().invoke_with_args(args)?.into_array(1)?, 0)
    }

    fn interval(months: i32, days: i32, nanoseconds: i64) -> ScalarValue {
        ScalarValue::IntervalMonthDayNano(Some(IntervalMonthDayNano::new(months, days, nanoseconds)))
    }

    #[test]
    fn datafusion_still_computes_buckets_in_nanoseconds() {
        let fixed = "DataFusion has a bucket for the year 9999 now: keep only the coercion of this function";
        assert!(call(&date_trunc(), "month".into(), LAST_DAY, None).is_err(), "{fixed}");
        let date = [DataType::Utf8, DataType::Date32].map(|of| Arc::new(Field::new("", of, true)));
        assert_eq!(*fields_with_udf(&date, date_trunc().as_ref()).unwrap()[1].data_type(), NANOSECONDS);
    }

    proptest! {
        /// Stored views rely on it: a row is retracted from the bucket that DataFusion's function put it into.
        #[test]
        fn date_trunc_is_datafusions_where_that_has_a_result(
            time in -NEAR..NEAR,
            part in prop::sample::select(vec!["year", "quarter", "month", "week", "day", "hour", "second"]),
        ) {
            let of = |function: &ScalarUDF| call(function, part.into(), time, None).unwrap();
            let (ours, theirs) = (widened(date_trunc()), date_trunc());
            prop_assert_eq!(of(&ours), of(&theirs));
        }

        #[test]
        fn date_bin_is_datafusions_where_that_has_a_result(
            time in -NEAR..NEAR,
            origin in prop::option::of(0..NEAR / 5),
            stride in prop_oneof![
                (1..40).prop_map(|months| interval(months, 0, 0)),
                (0..40, 1..DAY as i64).prop_map(|(days, nanoseconds)| interval(0, days, nanoseconds)),
            ],
        ) {
            let of = |function: &ScalarUDF| call(function, stride.clone(), time, origin).unwrap();
            let (ours, theirs) = (widened(date_bin()), date_bin());
            prop_assert_eq!(of(&ours), of(&theirs));
        }
    }
}
