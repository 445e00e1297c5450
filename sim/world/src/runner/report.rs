//! The results of a check, and their text.

use std::fmt;

use super::launch::{Ended, Tail, Tally};
use super::program::Program;

/// The number of failing seeds that a report names.
const SEEDS_SHOWN: usize = 8;

/// A check that has passed. It displays as the number of seeds, and the effects of the faults.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Passed {
    headline: String,
    tally: Tally,
}

/// A check that has failed. It displays as the report.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failed(pub(super) String);

impl Passed {
    pub(super) fn new(headline: String) -> Passed {
        Passed { headline, tally: Tally::default() }
    }

    pub(super) fn of_sweep(runs: u64, tally: Tally) -> Passed {
        let losses = tally.faults.get("PowerLoss").map(|(losses, _)| format!(", with {losses} power losses"));
        Passed { headline: format!("all {runs} seeds pass{}", losses.unwrap_or_default()), tally }
    }

    /// How many faults of a kind took effect in the sweep. `kind` is the name of a variant, such as `"PowerLoss"`.
    pub fn effects(&self, kind: &str) -> u64 {
        self.tally.faults.get(kind).map_or(0, |(_, effective)| *effective)
    }
}

impl fmt::Display for Passed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.headline)?;
        for (kind, (injected, effective)) in &self.tally.faults {
            write!(f, "\n  {}: {effective} of {injected} took effect", in_words(kind))?;
        }
        self.tally.warnings.iter().try_for_each(|warning| write!(f, "\nwarning: {warning}"))
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

// `unwrap` prints this, and the report has to stay readable.
impl fmt::Debug for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failed {}

/// One kind of failure. `account` describes the shrinking, and `seeds` are all that failed in this way.
pub(super) fn failure(program: &Program, ended: &Ended, account: &str, seeds: &[u64], runs: u64) -> String {
    let told = &ended.told;
    let mut lines = vec![format!("seed {} fails: {}", ended.recipe.seed, told.failure.as_deref().unwrap_or_default())];
    lines.extend(ended.place().map(|place| format!("at {place}")));
    lines.extend(told.context.lines().map(String::from));
    lines.extend(warnings(ended));

    lines.push(account.to_string());
    lines.extend(indented(&told.notes));
    if !told.printed.lines.is_empty() {
        lines.push("it printed".to_string());
        lines.extend(indented(&told.printed));
    }

    let shown: Vec<String> = seeds.iter().take(SEEDS_SHOWN).map(u64::to_string).collect();
    let more = if seeds.len() > SEEDS_SHOWN { ", ..." } else { "" };
    lines.push(format!("{} of {runs} seeds fail in this way: {}{more}", seeds.len(), shown.join(", ")));
    lines.extend(told.fingerprint.iter().map(|fingerprint| format!("fingerprint {fingerprint}")));
    lines.push(program.replay(&ended.recipe));
    section(&lines)
}

/// Two runs of one recipe that differ.
pub(super) fn difference(program: &Program, one: &Ended, other: &Ended) -> String {
    let same = one.told.events.iter().zip(&other.told.events).take_while(|(one, other)| one == other).count();
    let next = |run: &Ended| match (run.told.events.get(same), &run.told.failure) {
        (Some(event), _) => format!("event {} is: {event}", same + 1),
        (None, Some(failure)) => format!("the test fails: {failure}"),
        (None, None) => {
            format!("the test passes with fingerprint {}", run.told.fingerprint.as_deref().unwrap_or_default())
        }
    };
    let mut lines = vec![
        format!("seed {} does not repeat", one.recipe.seed),
        format!("in one run, {}", next(one)),
        format!("in another, {}", next(other)),
        "The usual causes are threads, the real time, /dev/urandom, and hash maps with seeds from addresses."
            .to_string(),
        "`Case::world` simulates tasks and the time. `Check::allow_unrepeatable` accepts such runs.".to_string(),
    ];
    lines.extend(warnings(one));
    lines.push(program.replay(&one.recipe));
    section(&lines)
}

/// The goals that no run has reached, if there are any.
pub(super) fn missed_goals(tally: &Tally, runs: u64) -> Option<String> {
    let missed = tally.goals.iter().filter(|(_, is_reached)| !**is_reached);
    let missed: Vec<String> = missed.map(|(goal, _)| format!("never true: {goal}")).collect();
    if missed.is_empty() {
        return None;
    }
    let advice = "Check that the tested code uses the simulated disk and network, or run more seeds and steps.";
    Some(section(&[
        format!("the test is vacuous, although all {runs} seeds pass"),
        missed.join("\n"),
        advice.to_string(),
    ]))
}

fn warnings(ended: &Ended) -> impl Iterator<Item = String> {
    ended.told.tally.warnings.iter().map(|warning| format!("warning: {warning}"))
}

fn indented(tail: &Tail) -> impl Iterator<Item = String> {
    let dropped = (tail.dropped > 0).then(|| format!("  (the replay shows {} earlier lines)", tail.dropped));
    dropped.into_iter().chain(tail.lines.iter().map(|line| format!("  {line}")))
}

/// Indents all lines but the first.
fn section(lines: &[String]) -> String {
    lines.join("\n").replace('\n', "\n  ")
}

/// `PowerLoss` as `power loss`.
fn in_words(variant: &str) -> String {
    let mut words = String::new();
    for letter in variant.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
