//! A place in a fill at which a rule fires: `fill = "revenue"`, `progress = "50%"`.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::target::Region;
use crate::text::nearest;

/// The number of values that a seed can draw for a place.
const DRAWS: u64 = 1_000_000;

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
    /// A batch that the seed draws, between two shares of the round. It is never the round's last one.
    Drawn {
        /// In percent.
        from: u64,
        /// In percent.
        to: u64,
        /// Counts from 1.
        round: u64,
        /// Which of those batches, below [`DRAWS`]. Only a plan has it.
        draw: Option<u64>,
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
            Progress::Percent { round, .. }
            | Progress::Rows { round, .. }
            | Progress::Drawn { round, .. }
            | Progress::EndOfRound(round) => Some(round),
            Progress::GoingLive => None,
        }
    }

    /// With the draw of `seed`, for the rule at `index`. Irrational steps spread consecutive seeds evenly over the
    /// batches. Neighbouring rules have different steps, so that their distance varies too.
    pub(crate) fn for_seed(mut self, seed: u64, index: usize) -> Progress {
        if let Progress::Drawn { draw, .. } = &mut self {
            let step = [618_033, 414_213, 732_051, 645_751][index % 4];
            draw.get_or_insert((seed % DRAWS + index as u64) * step % DRAWS);
        }
        self
    }

    /// The numbers of the batches that a drawn place can have, in a round of `rows`. They count from 1.
    pub(crate) fn batches(self, rows: u64, batch_rows: u64) -> Option<RangeInclusive<u64>> {
        let Progress::Drawn { from, to, .. } = self else { return None };
        let last = rows.div_ceil(batch_rows).saturating_sub(1).max(1);
        let batch_at = |percent| share_of(rows, percent).div_ceil(batch_rows).clamp(1, last);
        Some(batch_at(from)..=batch_at(to))
    }

    /// The same place without a draw, in a round of `rows`.
    pub(crate) fn within(self, rows: u64, batch_rows: u64) -> Progress {
        let (Progress::Drawn { round, draw, .. }, Some(batches)) = (self, self.batches(rows, batch_rows)) else {
            return self;
        };
        let batch = batches.start() + draw.unwrap_or(0) * (batches.end() - batches.start() + 1) / DRAWS;
        Progress::Rows { rows: batch.saturating_mul(batch_rows).min(rows).max(1), round }
    }
}

/// The rows that `percent` of a round of `rows` stands for. Only 100 % includes the last row, unless that is the only one.
pub(crate) fn share_of(rows: u64, percent: u64) -> u64 {
    let share = rows.saturating_mul(percent).div_ceil(100);
    if percent < 100 && rows > 1 { share.min(rows - 1) } else { share }
}

const EXAMPLES: &[&str] =
    &["50%", "128 rows", "first batch", "any", "20%..80%", "50% of round 2", "end of round 1", "going live"];

impl FromStr for Progress {
    type Err = String;

    fn from_str(text: &str) -> Result<Progress, String> {
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
        if let Some((place, number)) = words.split_once(", draw ") {
            return match (place.parse()?, number.parse()) {
                (Progress::Drawn { from, to, round, .. }, Ok(draw @ ..DRAWS)) => {
                    Ok(Progress::Drawn { from, to, round, draw: Some(draw) })
                }
                _ => Err(format!("expected a range and a draw below {DRAWS}, found \"{text}\"")),
            };
        }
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
        if amount == "any" {
            return Ok(Progress::Drawn { from: 0, to: 100, round, draw: None });
        }
        let ends = ["..", " to ", "-"].into_iter().find_map(|between| amount.split_once(between));
        if let Some((from, to)) = ends.filter(|(from, _)| from.starts_with(|first: char| first.is_ascii_digit())) {
            let share = |end: &str| end.trim().trim_end_matches('%').trim().parse::<u64>().ok();
            return match (share(from), share(to)) {
                (Some(from), Some(to)) if from <= to && to <= 100 && amount.ends_with('%') => {
                    Ok(Progress::Drawn { from, to, round, draw: None })
                }
                _ => Err(format!(
                    "expected a rising range of whole shares up to 100%, like \"20%..80%\", found \"{text}\""
                )),
            };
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
            Progress::Drawn { from: 0, to: 100, .. } => f.write_str("any")?,
            Progress::Drawn { from, to, .. } => write!(f, "{from}%..{to}%")?,
        }
        if let Some(round @ 2..) = self.round() {
            write!(f, " of round {round}")?;
        }
        match self {
            Progress::Drawn { draw: Some(draw), .. } => write!(f, ", draw {draw}"),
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
        for progress in
            EXAMPLES.iter().chain(&["0%", "first batch of round 3", "7 rows of round 2", "any of round 2, draw 7"])
        {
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
    fn fifty_seeds_draw_every_batch_of_the_range_but_never_the_last() {
        let drawn = |text: &str| {
            let progress: Progress = text.parse().unwrap();
            let rows = |seed| match progress.for_seed(seed, 0).within(412, 16) {
                Progress::Rows { rows, .. } => rows,
                other => panic!("{other}"),
            };
            Vec::from_iter(std::collections::BTreeSet::from_iter((1..=50).map(rows)))
        };
        assert_eq!(drawn("any"), Vec::from_iter((1..=25).map(|batch| 16 * batch)));
        assert_eq!(drawn("25%..50%"), Vec::from_iter((7..=13).map(|batch| 16 * batch)));
    }

    #[test]
    fn a_mistake_is_named() {
        let error = |text: &str| text.parse::<Progress>().unwrap_err();
        assert_eq!(error("150%"), "expected a whole share from \"0%\" to \"100%\", found \"150%\"");
        assert_eq!(error("end of round 0"), "expected a round from 1, found \"0\"");
        assert!(error("going-live").ends_with("did you mean \"going live\"?"));
        assert!(error("going life").ends_with("did you mean \"going live\"?"));
    }
}
