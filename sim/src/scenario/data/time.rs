//! Dates and times as people write them. A time without an offset is UTC.

use chrono::format::{Parsed, StrftimeItems};
use chrono::{NaiveDate, NaiveDateTime, NaiveTime};

use super::{DateFormat, DecimalMark, number};

pub(super) const SECOND_NS: i128 = 1_000_000_000;
pub(super) const DAY_NS: i128 = 86_400 * SECOND_NS;

const YEAR_FIRST: &[&str] = &["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%Y-%B-%d"];
const MONTH_NAMED: &[&str] =
    &["%d %B %Y", "%d-%B-%Y", "%d/%B/%Y", "%d. %B %Y", "%B %d, %Y", "%B %d %Y", "%A, %d %B %Y", "%A, %B %d, %Y"];
const DAY_FIRST: &[&str] = &["%d/%m/%Y", "%d.%m.%Y", "%d-%m-%Y"];
const MONTH_FIRST: &[&str] = &["%m/%d/%Y", "%m.%d.%Y", "%m-%d-%Y"];
const TIMES: &[&str] = &["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M", "%H%M%S"];

/// Nanoseconds since 1970, if `text` is a time in `format` or in a spelling that has only one meaning.
pub(super) fn nanoseconds(text: &str, format: &DateFormat) -> Option<i128> {
    let count = |scale: i8| number::scaled(&number::plain(text, DecimalMark::Point)?, scale).ok();
    let in_format = match format {
        DateFormat::DayFirst => year_last(text, DAY_FIRST),
        DateFormat::MonthFirst => year_last(text, MONTH_FIRST),
        DateFormat::UnixSeconds => count(9),
        DateFormat::UnixMilliseconds => count(6),
        DateFormat::Spreadsheet => spreadsheet(text),
        DateFormat::Pattern(pattern) => by_pattern(text, pattern),
    };
    // The years 1 to 9999. A count beyond them is in another unit.
    let years = -719_162 * DAY_NS..2_932_897 * DAY_NS;
    in_format.or_else(|| year_first(text)).or_else(|| year_last(text, MONTH_NAMED)).filter(|time| years.contains(time))
}

/// The days are a float, so the time is rounded to the millisecond, as a spreadsheet shows it.
fn spreadsheet(text: &str) -> Option<i128> {
    let days: f64 = text.replace(',', ".").parse().ok()?;
    // Spreadsheets count a 29 February 1900, so they disagree about the days before it.
    (61.0..3e6).contains(&days).then(|| ((days - 25_569.0) * 86_400_000.0).round() as i128 * 1_000_000)
}

fn by_pattern(text: &str, pattern: &str) -> Option<i128> {
    let mut parsed = Parsed::new();
    let rest = chrono::format::parse_and_remainder(&mut parsed, text, StrftimeItems::new(pattern)).ok()?;
    let offset = parsed.offset().unwrap_or(0);
    match parsed.to_naive_datetime_with_offset(offset) {
        Ok(time) if rest.is_empty() => Some(since_1970(time) - i128::from(offset) * SECOND_NS),
        Err(_) if parsed.hour_mod_12().is_none() => with_time(parsed.to_naive_date().ok()?, rest),
        _ => None,
    }
}

fn year_first(text: &str) -> Option<i128> {
    let patterns = match text.bytes().take_while(u8::is_ascii_digit).count() {
        4 => YEAR_FIRST,
        8 => &["%Y%m%d"],
        _ => return None,
    };
    let (date, rest) = patterns.iter().find_map(|pattern| NaiveDate::parse_and_remainder(text, pattern).ok())?;
    with_time(date, rest)
}

/// A year of two digits has no century, and is refused.
fn year_last(text: &str, patterns: &[&str]) -> Option<i128> {
    let (date, rest) = patterns.iter().find_map(|pattern| NaiveDate::parse_and_remainder(text, pattern).ok())?;
    let digits = text[..text.len() - rest.len()].bytes().rev().take_while(u8::is_ascii_digit).count();
    with_time(date, rest).filter(|_| digits == 4)
}

/// `rest` follows the date: nothing, or a time of day with or without an offset.
fn with_time(date: NaiveDate, rest: &str) -> Option<i128> {
    if rest.is_empty() {
        return Some(since_1970(date.and_time(NaiveTime::MIN)));
    }
    let rest = rest.strip_prefix(['T', 't', ' ', ','])?.trim_start().replace(',', ".");
    let (time, zone) = TIMES.iter().find_map(|pattern| NaiveTime::parse_and_remainder(&rest, pattern).ok())?;
    let zone = zone.trim_start().to_uppercase();
    let offset = match zone.trim_start_matches("UTC").trim_start_matches("GMT").trim_end_matches(" UTC") {
        "" | "Z" => 0,
        offset => {
            let mut parsed = Parsed::new();
            chrono::format::parse(&mut parsed, offset, StrftimeItems::new("%#z")).ok()?;
            parsed.to_fixed_offset().ok()?.local_minus_utc()
        }
    };
    Some(since_1970(date.and_time(time)) - i128::from(offset) * SECOND_NS)
}

fn since_1970(time: NaiveDateTime) -> i128 {
    let time = time.and_utc();
    i128::from(time.timestamp()) * SECOND_NS + i128::from(time.timestamp_subsec_nanos())
}
