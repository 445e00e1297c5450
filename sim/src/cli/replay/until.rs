//! The argument of `--until`, and the event that it names in a recording.

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::str::FromStr;

use crate::report::timeline::recorded::Recorded;
use crate::scenario::period::Period;
use crate::text::{counted, nearest};

/// A moment of a run.
#[derive(Clone, Debug)]
pub(super) struct Until {
    /// As the user wrote it.
    text: String,
    place: Place,
    /// The moment is just before the event, and not just after it.
    is_before: bool,
}

#[derive(Clone, Debug)]
enum Place {
    /// The last event of this millisecond or an earlier one.
    Time(Period),
    /// The `nth` event that has all `words`, or the last such event.
    Event { words: Vec<String>, nth: Option<u64> },
}

/// An event of a recording.
#[derive(Clone, Debug, Default)]
pub(super) struct Found {
    /// From 1. It is 0 before the first event.
    pub number: u64,
    pub line: String,
}

impl Until {
    /// The time, if the moment is given as one.
    pub(crate) fn time(&self) -> Option<Period> {
        match self.place {
            Place::Time(time) => Some(time),
            Place::Event { .. } => None,
        }
    }

    /// The last event up to this moment, among the first `events` lines of the file.
    pub(crate) fn find(&self, file: &Path, events: u64) -> Result<Found, String> {
        let failed = |err: std::io::Error| format!("{} cannot be read: {err}", file.display());
        let mut previous = Found::default();
        let mut found = Found::default();
        let mut count = 0;
        for (number, line) in (1..=events).zip(BufReader::new(File::open(file).map_err(failed)?).lines()) {
            let current = Found { number, line: line.map_err(failed)? };
            match &self.place {
                Place::Time(time) if Recorded::parse(&current.line).is_some_and(|event| event.at / 1_000 > time.ms) => {
                    break;
                }
                Place::Event { words, nth } if words.iter().all(|word| has(&current.line, word)) => {
                    count += 1;
                    found = if self.is_before { previous.clone() } else { current.clone() };
                    if *nth == Some(count) {
                        break;
                    }
                }
                _ => {}
            }
            previous = current;
        }

        match &self.place {
            Place::Time(_) => found = previous,
            Place::Event { words, nth } if count < nth.unwrap_or(1) => return Err(too_few(words, count)),
            Place::Event { .. } => {}
        }
        if found.number == 0 { Err("that is before the first event".to_string()) } else { Ok(found) }
    }
}

/// Whether the line has `wanted` as a word, as the value of a field, or as the table of a region. A node is the
/// event's own.
fn has(line: &str, wanted: &str) -> bool {
    if wanted.strip_prefix('n').is_some_and(|number| number.parse::<u64>().is_ok()) {
        return line.split(' ').nth(1) == Some(wanted);
    }
    line.split(' ').any(|word| {
        let bare = word.trim_matches([',', ':', '(', ')']);
        let value = bare.split_once('=').map_or(bare, |(_, value)| value);
        [word, bare, value].contains(&wanted) || value.rsplit_once('/').is_some_and(|(table, _)| table == wanted)
    })
}

fn too_few(words: &[String], count: u64) -> String {
    let Some(first) = words.first() else { return format!("the run has only {}", counted(count, "event")) };
    if count > 0 {
        return format!("the run has only {}", counted(count, "such event"));
    }
    let kinds: Vec<&str> = engine::event::SCHEMA.iter().map(|(name, _)| *name).collect();
    let near = nearest(first, &kinds).filter(|near| *near != first.as_str());
    format!("the run has no such event{}", near.map(|near| format!("; did you mean \"{near}\"?")).unwrap_or_default())
}

impl FromStr for Until {
    type Err = String;

    fn from_str(text: &str) -> Result<Until, String> {
        const EXPECTED: &str =
            "an event is written like \"event 5120\", \"BecameLeader orders/0 #2\" or \"before fault\"";
        let number = |text: &str| {
            let number = text.parse::<u64>().ok().filter(|number| *number > 0);
            number.ok_or_else(|| format!("expected a number from 1, found \"{text}\""))
        };
        let event = |words: &[&str], nth| Place::Event { words: words.iter().map(ToString::to_string).collect(), nth };

        let words: Vec<&str> = text.split_whitespace().collect();
        let is_before = words.first() == Some(&"before");
        let place = match &words[usize::from(is_before)..] {
            [] => return Err(format!("expected a time or an event; {EXPECTED}")),
            [first, ..] if first.starts_with(|c: char| c.is_ascii_digit()) => {
                Place::Time(text.parse::<Period>().map_err(|err| format!("{err}; {EXPECTED}"))?)
            }
            ["end"] => event(&[], None),
            ["event", nth] => event(&[], Some(number(nth)?)),
            ["last", words @ ..] => event(words, None),
            [words @ .., nth] if nth.starts_with('#') => event(words, Some(number(&nth[1..])?)),
            words => event(words, Some(1)),
        };
        Ok(Until { text: words.join(" "), place, is_before })
    }
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.time() {
            Some(time) => write!(f, "{time}"),
            None => f.write_str(&self.text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_finds_its_event() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let events = "0.100000000 n1 BecameLeader 0 region=orders/0 term=1\n\
                      1.000900000 n0 fault 0 fault rule 1: crash of n1\n\
                      1.001000000 n1 down.begins 0  crash\n\
                      2.000000000 n2 BecameLeader 0 region=orders/0 term=2\n\
                      2.000000000 n2 net.sent 0 after the run\n";
        std::fs::write(file.path(), events).unwrap();
        let find = |text: &str| Ok::<_, String>(text.parse::<Until>()?.find(file.path(), 4)?.number);

        let forms = [
            ("1s", 2),
            ("9s", 4),
            ("end", 4),
            ("event 3", 3),
            ("before crash", 1),
            ("crash n1", 3),
            ("orders #2", 4),
            ("before last orders/0", 3),
            ("term=2", 4),
        ];
        for (text, number) in forms {
            assert_eq!(find(text), Ok(number), "{text}");
        }
        let errors = [
            ("event 5", "only 4 events"),
            ("fault #2", "only 1 such event"),
            ("BecameLeeder", "\"BecameLeader\""),
            ("before event 1", "before the first"),
            ("event 0", "from 1"),
            ("5120", "\"event 5120\""),
        ];
        for (text, error) in errors {
            assert!(find(text).unwrap_err().contains(error), "{text}");
        }
    }
}
