//! Reads a [`Cause`] from a signature, for the files that have nothing else: old reports, and lists of known failures.

use crate::oracle::ClientOracle;
use crate::outcome::Outcome;
use crate::outcome::cause::{CHECK_FAILED, Cause, Part};
use crate::outcome::line::Line;

/// The outcome that a signature begins with. None if it begins with the name of an oracle.
pub(crate) fn outcome(signature: &str) -> Option<Outcome> {
    signature.split(": ").next()?.parse().ok()
}

/// The cause that a signature stands for. Its texts have `#` for each number. A broken claim is quoted in `what`.
pub(crate) fn cause(signature: &str, what: &str) -> Cause {
    let (finder, words) = signature.split_once(": ").unwrap_or((signature, ""));
    let Some(outcome) = outcome(signature) else { return Cause::Oracle(finder.to_string(), words.to_string()) };
    if words == CHECK_FAILED {
        return Cause::Oracle(ClientOracle::NAME.to_string(), words.to_string());
    }
    if words.starts_with("`happened` of ") {
        let quoted = what.strip_prefix('"').and_then(|rest| rest.split_once("\" does not hold"));
        return Cause::Claim(quoted.map_or("", |(claim, _)| claim).to_string());
    }

    let between = |start: &str, end: char| words.strip_prefix(start)?.split(end).next().map(str::to_string);
    let nth =
        words.split_once(" of ").and_then(|(place, _)| place.split_once(" (query ")?.1.strip_suffix(')')?.parse().ok());
    let parts = [Part::Catalog, Part::Replicas, Part::Tables].map(Cause::Convergence);
    (parts.into_iter().chain([Cause::Branch]).find(|cause| cause.signature(outcome, "") == signature))
        .or_else(|| line_at_start_of(words).map(|line| Cause::on_line(line.number(), nth.unwrap_or(1))))
        .or_else(|| between("the rule \"", '"').map(Cause::Rule))
        .or_else(|| between("the budget of ", ' ').map(Cause::Budget))
        .unwrap_or_else(|| Cause::Other(words.to_string()))
}

/// Reads the line at the start of a signature's words.
fn line_at_start_of(text: &str) -> Option<Line> {
    let below = |word: &str, end: u32| word.parse().ok().filter(|number| *number < end);
    match text.split(' ').collect::<Vec<_>>()[..] {
        ["line", line, "in", "SQL", "file", file, ..] => {
            Some(Line::Shared { file: below(file, Line::FILES_MAX + 1)?, name: None, line: below(line, Line::RANGE)? })
        }
        ["line", line, "(implied", "wait)", ..] => below(line, Line::RANGE).map(|rule| Line::Wait { rule }),
        ["line", line, ..] => line.parse().ok().map(Line::Own),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_signatures_are_written_and_read() {
        for (cause, signature) in [
            (Cause::Oracle("raft".into(), "line 3".into()), "raft: line 3"),
            (Cause::Step(12), "liveness: line 12 of x"),
            (Cause::on_line(12, 2), "liveness: line 12 (query 2) of x"),
            (Cause::Step(20_000_003), "liveness: line 3 in SQL file 2 of x"),
            (Cause::Step(990_000_007), "liveness: line 7 (implied wait) of x"),
            (Cause::Rule("after the faults".into()), "liveness: the rule \"after the faults\""),
            (Cause::Claim("x: 1".into()), "liveness: `happened` of x"),
            (Cause::Branch, "liveness: branch #"),
            (Cause::Budget("#m".into()), "liveness: the budget of #m of virtual time is used up"),
            (Cause::Convergence(Part::Tables), "liveness: the tables cannot be read after the faults are over"),
            (Cause::Other("client w/#, statement #".into()), "liveness: client w/#, statement #"),
        ] {
            assert_eq!(cause.signature(Outcome::Liveness, "x"), signature);
            assert_eq!(super::cause(signature, "\"x: 1\" does not hold"), cause);
        }
    }
}
