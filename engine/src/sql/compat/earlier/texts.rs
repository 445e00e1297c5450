//! Texts that Arrow 59 could not read as a time or a DECIMAL, and that later releases can.

use arrow::array::timezone::Tz;
use arrow::compute::kernels::cast_utils::string_to_datetime;
use arrow::datatypes::DataType;
use chrono::{FixedOffset, NaiveDateTime, TimeZone, Utc};

/// Whether Arrow's cast of `text` to `to` has failed, although it may succeed now.
pub(super) fn was_unreadable(text: &str, to: &DataType) -> bool {
    let lacks_seconds = text.as_bytes().get(13) == Some(&b':') && text.as_bytes().get(16) != Some(&b':');
    match to {
        DataType::Timestamp(_, zone) => {
            lacks_seconds || has_signed_year(text) || zone.as_deref().is_some_and(|zone| is_ambiguous_text(text, zone))
        }
        DataType::Date32 => lacks_seconds || text.trim() != text,
        DataType::Decimal128(..) => text.contains(['e', 'E']),
        _ => false,
    }
}

pub(super) fn has_signed_year(text: &str) -> bool {
    text.trim_start().starts_with(['+', '-'])
}

/// Whether `zone` skips or repeats the time `local`.
pub(super) fn is_ambiguous(local: &NaiveDateTime, zone: &Tz) -> bool {
    zone.offset_from_local_datetime(local).single().is_none()
}

fn is_ambiguous_text(text: &str, zone: &str) -> bool {
    let elsewhere = FixedOffset::east_opt(3_600).expect("an hour is an offset");
    match (string_to_datetime(&Utc, text), string_to_datetime(&elsewhere, text), zone.parse()) {
        // A text with an offset is the same instant in each zone.
        (Ok(here), Ok(there), Ok(zone)) => here != there && is_ambiguous(&here.naive_utc(), &zone),
        _ => false,
    }
}
