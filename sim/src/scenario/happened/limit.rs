//! Claims that bound every resume of a fill: its row, the rows resent, or its time.

use crate::outcome::resumed::Resumed;
use crate::scenario::period::Period;

const START: &str = "fills resumed ";

pub(super) const FORMS: [&str; 3] = [
    "fills resumed within TIME [after RULE]",
    "fills resumed with at most NUMBER rows resent [after RULE]",
    "fills resumed between rows NUMBER and NUMBER [after RULE]",
];

pub(crate) struct Limit<'a> {
    bound: Bound,
    /// Only the resumes after this rule count.
    pub rule: Option<&'a str>,
}

enum Bound {
    Time(Period),
    Resent(u64),
    Rows(u64, u64),
}

impl<'a> Limit<'a> {
    /// None if the sentence is of another kind.
    pub(super) fn parse(sentence: &'a str) -> Result<Option<Limit<'a>>, String> {
        let Some(rest) = sentence.strip_prefix(START) else { return Ok(None) };
        let (bound, rule) = rest.split_once(" after ").map_or((rest, None), |(bound, rule)| (bound, Some(rule)));
        let wrong = || format!("expected \"{}\", found \"{sentence}\"", FORMS.join("\" or \""));
        let number = |word: &str| word.parse::<u64>().map_err(|_| wrong());
        let words: Vec<&str> = bound.split_whitespace().collect();
        let bound = match words.as_slice() {
            ["within", time @ ..] => Bound::Time(time.concat().parse()?),
            ["with", "at", "most", rows, "row" | "rows", "resent"] => Bound::Resent(number(rows)?),
            ["between", "rows", first, "and", last] => Bound::Rows(number(first)?, number(last)?),
            _ => return Err(wrong()),
        };
        if matches!(bound, Bound::Rows(first, last) if first > last) {
            return Err(format!("expected the lower row first, found \"{sentence}\""));
        }
        Ok(Some(Limit { bound, rule: rule.map(|rule| rule.trim().trim_matches('"')) }))
    }

    pub(super) fn applies_to(&self, resumed: &Resumed) -> bool {
        self.rule.is_none() || self.rule == resumed.rule.as_deref()
    }

    pub(super) fn allows(&self, resumed: &Resumed) -> bool {
        match self.bound {
            Bound::Time(most) => resumed.took_ms <= most.ms,
            Bound::Resent(most) => resumed.rows_resent <= most,
            Bound::Rows(first, last) => (first..=last).contains(&resumed.row),
        }
    }
}
