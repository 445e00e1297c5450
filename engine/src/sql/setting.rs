//! `SET name = value`: what a session may choose for itself.

use std::time::Duration;

use super::Statement;
use super::names::suggest_option;
use crate::error::{Error, Invalid, Result};
use crate::types::{ViewReads, parse_duration_ms};

/// A setting of a session with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `read_staleness = '500ms'`: the rows of queries may be those of so long ago, and come from any replica. `'0'` and
    /// DEFAULT: those of now, from the leader. What UPDATE, DELETE and INSERT read is always that.
    ReadStaleness(Duration),
    /// `view_reads = ..`. None stands for DEFAULT: the node's option applies.
    ViewReads(Option<ViewReads>),
}

pub(super) const READ_STALENESS: &str = "read_staleness";
const VIEW_READS: &str = "view_reads";

const NAMES: [&str; 2] = [READ_STALENESS, VIEW_READS];

/// The statement that sets `name` to `value`. None stands for DEFAULT.
pub(super) fn statement(name: &str, value: Option<&str>) -> Result<Statement> {
    match name {
        READ_STALENESS => {
            let staleness = value.map_or(Ok(Duration::ZERO), duration)?;
            Ok(Statement::Set(Setting::ReadStaleness(staleness)))
        }
        VIEW_READS => Ok(Statement::Set(Setting::ViewReads(value.map(view_reads).transpose()?))),
        other => {
            let known = suggest_option(other, NAMES);
            Err(Error::invalid(Invalid::UnknownOption, format!("a session has no setting {other:?}{known}")))
        }
    }
}

fn view_reads(text: &str) -> Result<ViewReads> {
    let wrong = || Error::invalid(Invalid::Option, format!("view_reads must be {}, not {text:?}", ViewReads::LEGAL));
    ViewReads::named(text).ok_or_else(wrong)
}

/// The longest time that makes sense: what is older than that is not what anybody means by a bound.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

/// `500ms`, `1m 30s`, `0`.
pub(super) fn duration(text: &str) -> Result<Duration> {
    let text = text.trim();
    // Zero needs no unit.
    let is_zero = !text.is_empty() && text.bytes().all(|digit| digit == b'0');
    let time = if is_zero { Some(0) } else { parse_duration_ms(text).ok() };
    match time.map(Duration::from_millis).filter(|time| *time <= LONGEST) {
        Some(time) => Ok(time),
        None => {
            let message = format!("{text:?} is not a duration from 0 to 24h, such as '500ms', '2s' or '1m'");
            Err(Error::invalid(Invalid::Option, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_or_a_staleness_takes_every_spelling_of_a_duration() {
        for (text, seconds) in [("0", 0), ("2min", 120), ("1m 30s", 90), ("0.5 h", 1_800), ("1d", 86_400)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
    }
}
