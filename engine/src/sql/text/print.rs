//! PostgreSQL's text forms of values, for its port and for a CAST to text.
//!
//! Each function appends to `out`. None: the value is beyond the calendar.

use std::fmt::{Display, LowerExp, Write};

use arrow::datatypes::IntervalMonthDayNano;
use chrono::{Datelike, NaiveDate};

use crate::sql::compat::buckets::DAY;

/// The shortest text that reads back as `value`, with an exponent from `digits` digits on.
pub(crate) fn float<T: LowerExp + Display>(value: T, digits: i32, out: &mut String) -> Option<()> {
    let scientific = format!("{value:e}");
    let parts = scientific.split_once('e').and_then(|(mantissa, exponent)| Some((mantissa, exponent.parse().ok()?)));
    let written = match parts {
        None => out.write_str(&scientific.replace("inf", "Infinity")),
        Some((_, exponent)) if (-4..digits).contains(&exponent) => write!(out, "{value}"),
        Some((mantissa, exponent)) => write!(out, "{mantissa}e{exponent:+03}"),
    };
    written.ok()
}

/// The date `days` after 1970-01-01, then `time`, then the era.
pub(crate) fn date(days: i64, time: &str, out: &mut String) -> Option<()> {
    let date = NaiveDate::from_epoch_days(days.try_into().ok()?)?;
    let (is_common_era, year) = date.year_ce();
    let era = if is_common_era { "" } else { " BC" };
    write!(out, "{year:04}-{:02}-{:02}{time}{era}", date.month(), date.day()).ok()
}

/// The time `nanos` after 1970-01-01.
pub(crate) fn timestamp(nanos: i128, zone: &str, out: &mut String) -> Option<()> {
    date(nanos.div_euclid(DAY).try_into().ok()?, &format!(" {}{zone}", time(nanos.rem_euclid(DAY) as u64)), out)
}

pub(crate) fn time(nanos: u64) -> String {
    let (seconds, fraction) = (nanos / 1_000_000_000, format!(".{:09}", nanos % 1_000_000_000));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{:02}:{:02}:{:02}{fraction}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// A positive part after a negative one has a plus sign.
pub(crate) fn interval(span: IntervalMonthDayNano, out: &mut String) -> Option<()> {
    let (mut parts, mut plus) = (Vec::new(), "");
    for (count, unit) in [(span.months / 12, "year"), (span.months % 12, "mon"), (span.days, "day")] {
        if count != 0 {
            parts.push(format!(
                "{}{count} {unit}{}",
                if count > 0 { plus } else { "" },
                if count == 1 { "" } else { "s" }
            ));
            plus = if count < 0 { "+" } else { "" };
        }
    }
    if span.nanoseconds != 0 || parts.is_empty() {
        parts.push(format!(
            "{}{}",
            if span.nanoseconds < 0 { "-" } else { plus },
            time(span.nanoseconds.unsigned_abs())
        ));
    }
    out.write_str(&parts.join(" ")).ok()
}
