//! Numbers as people write them: `1234.5`, `1,234.5`, `1.234,5`, `1 234,5`, `1.2345E3`.

use super::DecimalMark;

/// The number in Rust's spelling, if `text` is one under `mark`. Thousands come in groups of three.
pub(super) fn plain(text: &str, mark: DecimalMark) -> Option<String> {
    let (decimal, thousands) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
    let (sign, text) = match text.strip_prefix(['-', '\u{2212}']) {
        Some(rest) => ("-", rest),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent.parse::<i16>().ok()?)),
        None => (text, None),
    };
    let (whole, fraction) = mantissa.split_once(decimal).unwrap_or((mantissa, ""));
    let groups: Vec<&str> = whole.split([thousands, ' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}']).collect();
    if let [first, others @ ..] = groups.as_slice()
        && !others.is_empty()
    {
        let begins_well = (1..=3).contains(&first.len()) && !first.starts_with('0');
        if !begins_well || exponent.is_some() || others.iter().any(|group| group.len() != 3) {
            return None;
        }
    }
    let whole = groups.concat();
    let are_digits = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
    let has_digits = !whole.is_empty() || !fraction.is_empty();
    (are_digits && has_digits).then(|| format!("{sign}0{whole}.{fraction}e{}", exponent.unwrap_or(0)))
}

/// Why a number is not an integer of 128 bits.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unfit {
    Fraction,
    Range,
}

/// A number from [`plain`] times ten to the power of `scale`, exactly.
pub(super) fn scaled(plain: &str, scale: i8) -> Result<i128, Unfit> {
    let (mantissa, exponent) = plain.split_once('e').unwrap_or((plain, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{}{fraction}", whole.trim_start_matches('-'));
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Ok(0);
    }
    let exponent: i64 = exponent.parse().map_err(|_| Unfit::Range)?;
    let zeros = exponent + i64::from(scale) - fraction.len() as i64 + (digits.len() - significant.len()) as i64;
    let zeros = u32::try_from(zeros).map_err(|_| Unfit::Fraction)?;
    let number = significant.parse::<i128>().ok().and_then(|number| number.checked_mul(10i128.checked_pow(zeros)?));
    number.map(|number| if whole.starts_with('-') { -number } else { number }).ok_or(Unfit::Range)
}
