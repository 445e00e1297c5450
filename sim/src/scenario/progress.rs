//! A place in a fill at which a rule fires: `fill = "revenue"`, `progress = "50%"`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::target::Region;
use crate::text::nearest;

/// What a rule with `fill` and `progress` waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FillPlace {
    /// The name of a view or an index.
    pub fill: String,
    /// How far its fill must be, in one source region.
    pub progress: Progress,
    /// That region. Without it, the rule's `each` decides; without that, it is the first source region that has rows.
    pub region: Option<Region>,
}

/// How much of one source region is durably stored in a view or an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The first batch that reaches this share of the round's rows. At 0 the round has begun and nothing is stored.
    Percent {
        /// From 0 to 100.
        percent: u64,
        /// Counts from 1.
        round: u64,
    },
    /// The first batch that reaches this many rows of the round.
    Rows {
        /// At least 1.
        rows: u64,
        /// Counts from 1.
        round: u64,
    },
    /// The end of this round is in the source's log.
    EndOfRound(u64),
    /// The end of the last round is in the source's log.
    GoingLive,
}

/// How much a fill snapshot says about positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FillDetail {
    /// Rows and keys. Each round must have the same rows under every schedule.
    Exact,
    /// No rows and no keys, because writes may race with the fill.
    Bounds,
}

impl FillDetail {
    /// The values of `fills` in `[expect]`.
    pub(crate) const WORDS: &[&str] = &["exact", "bounds"];
}

impl FromStr for FillDetail {
    type Err = String;

    fn from_str(text: &str) -> Result<FillDetail, String> {
        match text {
            "exact" => Ok(FillDetail::Exact),
            "bounds" => Ok(FillDetail::Bounds),
            _ => Err(crate::text::one_of("how much the fill snapshot says", text, FillDetail::WORDS)),
        }
    }
}

impl Progress {
    /// The round that it is in; none for the last one, whichever that is.
    pub(crate) fn round(self) -> Option<u64> {
        match self {
            Progress::Percent { round, .. } | Progress::Rows { round, .. } | Progress::EndOfRound(round) => Some(round),
            Progress::GoingLive => None,
        }
    }
}

/// The rows that `percent` of a round of `rows` stands for. Only 100 % includes the last row, unless that is the only one.
pub(crate) fn share_of(rows: u64, percent: u64) -> u64 {
    let share = rows.saturating_mul(percent).div_ceil(100);
    if percent < 100 && rows > 1 { share.min(rows - 1) } else { share }
}

const EXAMPLES: &[&str] = &["50%", "128 rows", "first batch", "50% of round 2", "end of round 1", "going live"];

impl FromStr for Progress {
    type Err = String;

    fn from_str(text: &str) -> Result<Progress, String> {
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
        let (amount, round) = match words.split_once(" of round ") {
            Some((amount, round)) => {
                let number = round.parse().ok().filter(|round| *round > 0);
                (amount, Some(number.ok_or_else(|| format!("expected a round from 1, found \"{round}\""))?))
            }
            None => (words.as_str(), None),
        };
        match (amount, round) {
            ("going live", None) => return Ok(Progress::GoingLive),
            ("end", Some(round)) => return Ok(Progress::EndOfRound(round)),
            _ => {}
        }
        let round = round.unwrap_or(1);
        if amount == "first batch" {
            return Ok(Progress::Rows { rows: 1, round });
        }
        if let Some(percent) = amount.strip_suffix('%') {
            let percent = percent.trim().parse().ok().filter(|percent| *percent <= 100);
            let wrong = || format!("expected a whole share from \"0%\" to \"100%\", found \"{text}\"");
            return Ok(Progress::Percent { percent: percent.ok_or_else(wrong)?, round });
        }
        match amount.trim_end_matches(" rows").trim_end_matches(" row").parse::<u64>() {
            Ok(0) => Ok(Progress::Percent { percent: 0, round }),
            Ok(rows) => Ok(Progress::Rows { rows, round }),
            Err(_) => {
                let near = nearest(&words, EXAMPLES).map(|near| format!("; did you mean \"{near}\"?"));
                let examples = EXAMPLES.join("\", \"");
                Err(format!("expected progress like \"{examples}\", found \"{text}\"{}", near.unwrap_or_default()))
            }
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Progress::GoingLive => return f.write_str("going live"),
            Progress::EndOfRound(round) => return write!(f, "end of round {round}"),
            Progress::Percent { percent, .. } => write!(f, "{percent}%")?,
            Progress::Rows { rows: 1, .. } => f.write_str("first batch")?,
            Progress::Rows { rows, .. } => write!(f, "{rows} rows")?,
        }
        match self.round() {
            Some(round) if round > 1 => write!(f, " of round {round}"),
            _ => Ok(()),
        }
    }
}

impl FillPlace {
    /// How its text in a plan begins.
    pub(super) const PREFIX: &str = "fill of ";
}

/// `fill of revenue at 50%`, `fill of revenue at going live in orders/1`
impl fmt::Display for FillPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{} at {}", FillPlace::PREFIX, self.fill, self.progress)?;
        self.region.iter().try_for_each(|region| write!(f, " in {region}"))
    }
}

impl FromStr for FillPlace {
    type Err = String;

    fn from_str(text: &str) -> Result<FillPlace, String> {
        let parts = text.strip_prefix(FillPlace::PREFIX).and_then(|rest| rest.rsplit_once(" at "));
        let (fill, rest) = parts.ok_or_else(|| format!("expected \"fill of NAME at PROGRESS\", found \"{text}\""))?;
        let (progress, region) = match rest.split_once(" in ") {
            Some((progress, region)) => (progress, Some(region.parse()?)),
            None => (rest, None),
        };
        Ok(FillPlace { fill: fill.to_string(), progress: progress.parse()?, region })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_printed_and_read_again() {
        for progress in EXAMPLES.iter().chain(&["0%", "first batch of round 3", "7 rows of round 2"]) {
            for region in ["", " in orders/1"] {
                let text = format!("fill of look at this at {progress}{region}");
                let place: FillPlace = text.parse().unwrap();
                assert_eq!((place.fill.as_str(), place.to_string()), ("look at this", text));
            }
        }
    }

    #[test]
    fn other_spellings_mean_the_same() {
        for (spelled, usual) in [("50 %", "50%"), ("128", "128 rows"), ("Going  Live", "going live"), ("0", "0%")] {
            assert_eq!(spelled.parse::<Progress>().unwrap().to_string(), usual);
        }
    }

    #[test]
    fn a_mistake_is_named() {
        let error = |text: &str| text.parse::<Progress>().unwrap_err();
        assert_eq!(error("150%"), "expected a whole share from \"0%\" to \"100%\", found \"150%\"");
        assert_eq!(error("end of round 0"), "expected a round from 1, found \"0\"");
        assert!(error("going life").ends_with("did you mean \"going live\"?"));
    }
}
