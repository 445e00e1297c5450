//! Numbers in scientific notation. Python, Java and spreadsheets write some decimals that way, and the engine reads such a number as a
//! DOUBLE, or not at all.

/// `1.25E+3` as `1250`, with all its digits. None: `text` is no such number, or its exponent is far beyond that of any DECIMAL.
pub(super) fn without_exponent(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E'])?;
    let exponent: i8 = exponent.parse().ok()?;
    let sign = if mantissa.starts_with('-') { "-" } else { "" };
    let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let zeros = "0".repeat(usize::from(exponent.unsigned_abs()));
    let (padded, point) = match exponent < 0 {
        true => (format!("{zeros}{digits}"), whole.len()),
        false => (format!("{digits}{zeros}"), whole.len() + zeros.len()),
    };
    let (whole, fraction) = (padded[..point].trim_start_matches('0'), padded[point..].trim_end_matches('0'));
    let whole = if whole.is_empty() { "0" } else { whole };
    Some(if fraction.is_empty() { format!("{sign}{whole}") } else { format!("{sign}{whole}.{fraction}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exponent_moves_the_point() {
        for (text, plain) in
            [("1.25E+3", "1250"), ("-1.25e1", "-12.5"), ("+12.5E-4", "0.00125"), (".5e0", "0.5"), ("0E-10", "0")]
        {
            assert_eq!(without_exponent(text).as_deref(), Some(plain));
        }
        for text in ["12.5", "e1", "1e", "1.2.3e1", "--1e1", "äe1", "1e999"] {
            assert_eq!(without_exponent(text), None, "{text}");
        }
    }
}
