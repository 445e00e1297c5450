//! Spans of virtual time as people write them: `300ms`, `1.5s`, `1h 30m`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use engine::types::parse_duration_ms;

pub(crate) use crate::text::as_text;

/// A span of virtual time, whole milliseconds: no timer of the simulation is finer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Period {
    /// Its length.
    pub ms: u64,
}

/// A span that may point backwards: what a clock is wrong by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset {
    /// Its length; negative: behind.
    pub ms: i64,
}

impl Period {
    /// `ms` milliseconds.
    pub(crate) const fn ms(ms: u64) -> Period {
        Period { ms }
    }

    /// For timers.
    pub(crate) const fn duration(self) -> Duration {
        Duration::from_millis(self.ms)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::text::period(self.ms))
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.ms < 0 {
            f.write_str("-")?;
        }
        Period::ms(self.ms.unsigned_abs()).fmt(f)
    }
}

impl FromStr for Period {
    type Err = String;

    fn from_str(text: &str) -> Result<Period, String> {
        parse_duration_ms(text).map(Period::ms).map_err(|err| format!("{err}, found \"{text}\""))
    }
}

impl FromStr for Offset {
    type Err = String;

    fn from_str(text: &str) -> Result<Offset, String> {
        let (sign, rest) = match text.strip_prefix('-') {
            Some(rest) => (-1, rest),
            None => (1, text),
        };
        let ms = i64::try_from(rest.parse::<Period>()?.ms).map_err(|_| format!("{text} is too long a time"))?;
        Ok(Offset { ms: sign * ms })
    }
}

as_text!(Period, Offset);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_is_read_again() {
        for text in ["0ms", "300ms", "1s", "1.5s", "59s", "2m", "1234ms"] {
            assert_eq!(text.parse::<Period>().unwrap().to_string(), text);
        }
        assert_eq!("1.25s".parse(), Ok(Period::ms(1250)));
        assert_eq!("0.5m".parse(), Ok(Period::ms(30_000)));
        assert_eq!("2h".parse(), Ok(Period::ms(7_200_000)));
        assert_eq!("-1 min 30s".parse(), Ok(Offset { ms: -90_000 }));
        assert_eq!("-2.5s".parse::<Offset>().unwrap().to_string(), "-2.5s");
    }

    #[test]
    fn anything_else_is_refused() {
        for text in ["", "5", "s", "1.s", ".5s", "-1s", "1y", "1.2345s", "99999999999999999999s", "1 2s", "1.0.0s"] {
            assert!(text.parse::<Period>().is_err(), "{text}");
        }
        assert!(format!("{}m", u64::MAX).parse::<Period>().is_err());
        assert!("--1s".parse::<Offset>().is_err());
    }
}
