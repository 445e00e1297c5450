//! A number with all the digits that were written. Python, Java and spreadsheets write some decimals with an exponent.

use std::fmt;

use datafusion::scalar::ScalarValue;

/// The most digits of a DECIMAL. No integer type has more.
const DIGITS: i64 = 38;

/// `digits` divided by ten to the power of `scale`.
#[derive(Clone, Debug)]
pub(crate) struct Number {
    is_negative: bool,
    /// Without leading zeros, so it is empty for zero.
    digits: String,
    scale: i64,
}

impl Number {
    /// Reads `12`, `-1.50`, `.5` or `1.25E+3`.
    pub(crate) fn parse(text: &str) -> Option<Number> {
        let text = text.trim();
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        Some(Number {
            is_negative: text.starts_with('-'),
            digits: digits.trim_start_matches('0').to_string(),
            scale: fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?),
        })
    }

    /// The number without an exponent, cut off after at most `places` decimals. None: it is too large for any DECIMAL.
    pub(crate) fn plain(&self, places: i64) -> Option<String> {
        if self.whole_digits() > DIGITS {
            return None;
        }
        let point = self.digits.len() as i64 - self.scale;
        let digit = |at: i64| {
            let written = usize::try_from(at).ok().and_then(|at| self.digits.as_bytes().get(at));
            written.map_or('0', |digit| char::from(*digit))
        };

        let mut text = self.sign().to_string();
        text.extend((point - self.whole_digits().max(1)..point).map(digit));
        let places = places.min(self.scale);
        if places > 0 {
            text.push('.');
            text.extend((point..point + places).map(digit));
        }
        Some(text)
    }

    /// The text, precision and scale of the smallest DECIMAL that has all written digits. None: there is none.
    pub(crate) fn decimal(&self) -> Option<(String, u8, i8)> {
        let scale = self.scale.max(0);
        let precision = (self.whole_digits() + scale).max(1);
        if precision > DIGITS {
            return None;
        }
        Some((self.plain(scale)?, precision as u8, scale as i8))
    }

    /// That DECIMAL as a constant.
    pub(crate) fn scalar(&self) -> Option<ScalarValue> {
        let (text, precision, scale) = self.decimal()?;
        Some(ScalarValue::Decimal128(Some(text.replace('.', "").parse().ok()?), precision, scale))
    }

    /// The number without its fraction.
    pub(crate) fn truncated(&self) -> Option<i128> {
        self.plain(0)?.parse().ok()
    }

    /// The nearest integer. A half goes away from zero.
    pub(crate) fn rounded(&self) -> Option<i128> {
        let tenths = Number { scale: self.scale - 1, ..self.clone() }.truncated()?;
        Some((tenths + 5 * tenths.signum()) / 10)
    }

    /// The number, unless it has a fraction.
    pub(crate) fn whole(&self) -> Option<i128> {
        self.truncated().filter(|_| self.places() == 0)
    }

    /// How many decimals it has, without trailing zeros.
    pub(crate) fn places(&self) -> i64 {
        let zeros = (self.digits.len() - self.significant().len()) as i64;
        if self.digits.is_empty() { 0 } else { (self.scale - zeros).max(0) }
    }

    /// Whether the nearest DOUBLE prints with the same digits.
    pub(crate) fn survives_double(&self) -> bool {
        let again = || Number::parse(&format!("{:e}", self.to_string().parse::<f64>().ok()?));
        self.significant().len() <= f64::DIGITS as usize
            || again().is_some_and(|again| again.significant() == self.significant())
    }

    fn significant(&self) -> &str {
        self.digits.trim_end_matches('0')
    }

    fn whole_digits(&self) -> i64 {
        if self.digits.is_empty() { 0 } else { (self.digits.len() as i64 - self.scale).max(0) }
    }

    fn sign(&self) -> &'static str {
        if self.is_negative { "-" } else { "" }
    }
}

/// Always with an exponent.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:0>1}e{}", self.sign(), self.digits, -self.scale)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exponent_moves_the_point() {
        let plain = |text| Number::parse(text)?.plain(5);
        for (text, expected) in [
            ("1.25E+3", "1250"),
            ("-1.25e1", "-12.5"),
            ("+12.59E-4", "0.00125"),
            (".50", "0.50"),
            ("0E+99", "0"),
            ("1e-2147483648", "0.00000"),
        ] {
            assert_eq!(plain(text).as_deref(), Some(expected));
        }
        for text in ["", "e1", "1e", "1.2.3e1", "--1e1", "äe1", "1e38", "1e2147483647"] {
            assert_eq!(plain(text), None, "{text}");
        }
    }
}
