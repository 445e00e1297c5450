//! Durations as people write them. SQL, scenario files and both command lines share this one grammar.

/// Each unit and its milliseconds.
const UNITS: [(&str, u64); 7] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// It is not a sum of numbers with units.
    #[error("expected a time like \"300ms\", \"1.5s\" or \"1h 30m\" (units: ms, s, m, min, h, d, w)")]
    Syntax,
    /// It has a fraction of a millisecond.
    #[error("expected a time in whole milliseconds")]
    TooFine,
    /// Its milliseconds do not fit 64 bits.
    #[error("expected a shorter time")]
    TooLong,
}

/// The milliseconds of a sum of numbers with units: `300ms`, `1.5s`, `500 ms`, `2min`, `1m30s`, `1d 12h`.
pub fn parse_duration_ms(text: &str) -> Result<u64, DurationError> {
    let mut rest = text.trim();
    let mut sum = 0_u64;
    loop {
        let (number, after) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after) = split_while(after.trim_start(), |c| c.is_ascii_alphabetic());
        let (_, unit_ms) = UNITS.iter().find(|(name, _)| *name == unit).ok_or(DurationError::Syntax)?;
        sum = sum.checked_add(scaled(number, *unit_ms)?).ok_or(DurationError::TooLong)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(sum);
        }
    }
}

fn split_while(text: &str, is_part: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()))
}

/// The decimal `number` times `unit_ms`, exactly.
fn scaled(number: &str, unit_ms: u64) -> Result<u64, DurationError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.is_empty() || fraction.contains('.') {
        return Err(DurationError::Syntax);
    }
    let fraction = fraction.trim_end_matches('0');
    let scale = u32::try_from(fraction.len()).ok().and_then(|digits| 10_u64.checked_pow(digits));
    let scale = u128::from(scale.ok_or(DurationError::TooFine)?);
    let digits = format!("{whole}{fraction}").parse::<u128>().ok();
    let product = digits.and_then(|digits| digits.checked_mul(unit_ms.into())).ok_or(DurationError::TooLong)?;
    if product % scale != 0 {
        return Err(DurationError::TooFine);
    }
    u64::try_from(product / scale).map_err(|_| DurationError::TooLong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_spaces_fractions_and_sums_are_read() {
        for (text, ms) in [
            ("0ms", 0),
            ("500 ms", 500),
            (" 1.5s ", 1_500),
            ("0.5m", 30_000),
            ("2min", 120_000),
            ("1m30s", 90_000),
            ("2h", 7_200_000),
            ("1 h 30 min", 5_400_000),
            ("7d", 604_800_000),
            ("1w 1ms", 604_800_001),
            ("1.00000000000000000000000s", 1_000),
        ] {
            assert_eq!(parse_duration_ms(text), Ok(ms), "{text}");
        }
    }

    #[test]
    fn other_text_is_refused_with_its_cause() {
        for text in ["", "5", "s", "1.s", ".5s", "-1s", "1.0.0s", "1 2s", "1m30", "1y", "1M", "1,5s", "1s,", "1é"] {
            assert_eq!(parse_duration_ms(text), Err(DurationError::Syntax), "{text}");
        }
        for text in ["1.2345s", "0.5ms", "0.00000000000000000000001w"] {
            assert_eq!(parse_duration_ms(text), Err(DurationError::TooFine), "{text}");
        }
        for text in ["99999999999999999999s", &format!("{}ms 1ms", u64::MAX), &format!("{}d", "9".repeat(50))] {
            assert_eq!(parse_duration_ms(text), Err(DurationError::TooLong), "{text}");
        }
    }
}
