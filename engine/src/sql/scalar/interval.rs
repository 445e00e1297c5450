//! The length of an interval, and arithmetic on its parts. A month has 30 days here, and a day 24 hours.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Decimal128Array, IntervalMonthDayNanoArray};
use arrow::datatypes::{DataType, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit};
use datafusion::error::Result;

use super::convert::{Excess, convert};
use super::out_of_range;
use crate::sql::compat::buckets::DAY;

pub(in crate::sql) const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// The type of a length, which counts nanoseconds.
pub(in crate::sql) const LENGTH: DataType = DataType::Decimal128(38, 0);

const MONTH_DAYS: i128 = 30;

/// A sum of intervals, which cannot overflow.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::sql) struct Parts {
    months: i128,
    days: i128,
    nanoseconds: i128,
}

impl Parts {
    pub(in crate::sql) fn add(&mut self, span: IntervalMonthDayNano, sign: i128) {
        self.months += sign * i128::from(span.months);
        self.days += sign * i128::from(span.days);
        self.nanoseconds += sign * i128::from(span.nanoseconds);
    }

    /// The remainder of each part moves to the next smaller one. The time is rounded to the even microsecond.
    pub(in crate::sql) fn divided(self, by: i128) -> Parts {
        let days_of_months = self.months % by * MONTH_DAYS;
        let rest = days_of_months % by + self.days % by;
        let (time, unit) = (self.nanoseconds + rest % by * DAY, by * 1_000);
        let (below, excess) = (time.div_euclid(unit), time.rem_euclid(unit));
        let microseconds = below + i128::from(2 * excess + below.rem_euclid(2) > unit);
        let days = self.days / by + days_of_months / by + rest / by;
        Parts { months: self.months / by, days, nanoseconds: microseconds * 1_000 }
    }

    pub(in crate::sql) fn interval(self) -> Result<IntervalMonthDayNano> {
        match (self.months.try_into(), self.days.try_into(), self.nanoseconds.try_into()) {
            (Ok(months), Ok(days), Ok(nanoseconds)) => Ok(IntervalMonthDayNano::new(months, days, nanoseconds)),
            _ => Err(out_of_range("a sum is out of the range of INTERVAL")),
        }
    }
}

pub(super) fn lengths(spans: &ArrayRef) -> Result<ArrayRef> {
    let lengths: Decimal128Array = intervals(spans)?.unary(length);
    Ok(Arc::new(lengths.with_data_type(LENGTH)))
}

/// The longest or the shortest interval of each row. Of equal ones it is the first.
pub(super) fn extremes(columns: &[ArrayRef], is_longest: bool) -> Result<ArrayRef> {
    let columns = columns.iter().map(intervals).collect::<Result<Vec<_>>>()?;
    let extreme = |row: usize| {
        let spans = columns.iter().filter(|column| column.is_valid(row)).map(|column| column.value(row));
        spans.min_by_key(|span| if is_longest { -length(*span) } else { length(*span) })
    };
    Ok(Arc::new((0..columns.first().map_or(0, Array::len)).map(extreme).collect::<IntervalMonthDayNanoArray>()))
}

fn length(span: IntervalMonthDayNano) -> i128 {
    (i128::from(span.months) * MONTH_DAYS + i128::from(span.days)) * DAY + i128::from(span.nanoseconds)
}

fn intervals(spans: &ArrayRef) -> Result<IntervalMonthDayNanoArray> {
    Ok(convert(spans, &INTERVAL, Excess::Rounded)?.as_primitive::<IntervalMonthDayNanoType>().clone())
}
