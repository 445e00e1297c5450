//! Splits the text of a date or a timestamp into its parts.

use arrow::array::timezone::Tz;
use arrow::compute::kernels::cast_utils::{Parser, string_to_datetime};
use arrow::datatypes::Date32Type;
use chrono::{NaiveDate, Utc};

/// A valid date, perhaps with a time, perhaps with a zone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DateTime<'a> {
    /// The date as it is written.
    pub day: &'a str,
    date: NaiveDate,
    /// Empty for midnight.
    time: &'a str,
    /// Empty if there is none, or no time.
    pub zone: &'a str,
}

impl DateTime<'_> {
    /// Reads `2024-01-31`, `2024-01-31 +01`, `2024-01-31 10:00`, `2024-01-31T10:00:00.5-03:30` and the like.
    pub(crate) fn parse(text: &str) -> Option<DateTime<'_>> {
        let text = text.trim();
        let length = text.bytes().take(10).take_while(|byte| byte.is_ascii_digit() || *byte == b'-').count();
        let (day, rest) = text.split_at(length);
        let date = NaiveDate::from_epoch_days(Date32Type::parse(day)?)?;

        let (time, zone) = match rest.strip_prefix(['T', 't', ' ']) {
            Some(rest) => rest.split_at(rest.bytes().take_while(|byte| matches!(byte, b'0'..=b':' | b'.')).count()),
            None => ("", rest),
        };
        let zone = zone.trim_start();
        let written = DateTime { day, date, time, zone: if time.is_empty() { "" } else { zone } };
        let is_valid = match time {
            "" => true,
            _ if written.is_short() => string_to_datetime(&Utc, &written.local()).is_ok(),
            _ => string_to_datetime(&Utc, &text[..day.len() + 1 + time.len()]).is_ok(),
        };
        (is_valid && is_zone(zone)).then_some(written)
    }

    /// The date and the time, without the zone.
    pub(crate) fn local(&self) -> String {
        match self.time.len() {
            0 => self.date.to_string(),
            5 => format!("{} {}:00", self.date, self.time),
            _ => format!("{} {}", self.date, self.time),
        }
    }

    /// How many decimals its seconds have.
    pub(crate) fn places(&self) -> usize {
        self.time.split_once('.').map_or(0, |(_, decimals)| decimals.len())
    }

    /// Whether it omits a part that Arrow's timestamps need.
    pub(super) fn is_short(&self) -> bool {
        self.day.len() < 10 || self.time.len() <= 5
    }

    pub(super) fn in_full(&self) -> String {
        self.local() + self.zone
    }
}

fn is_zone(text: &str) -> bool {
    // Before standard time, an offset had seconds: +00:53:28.
    let text = match text.as_bytes() {
        [b'+' | b'-', _, _, b':', _, _, b':', b'0'..=b'5', b'0'..=b'9'] => &text[..6],
        _ => text,
    };
    matches!(text, "" | "Z" | "z") || text.parse::<Tz>().is_ok()
}
