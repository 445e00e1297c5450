//! The difference between two texts, line by line. Trailing spaces, trailing blank lines and CRLF do not count.

use std::time::Duration;

use similar::{ChangeTag, TextDiff};

use crate::text::{counted, printable};

/// After this time the search for the shortest diff ends. The diff is then longer, and still correct.
const SEARCH: Duration = Duration::from_secs(2);

/// Whether the texts are the same.
pub fn is_same(old: &str, new: &str) -> bool {
    lines(old) == lines(new)
}

/// Every line that differs, as `- old` or `+ new`, with `context` unchanged lines around it. Empty if none differs.
///
/// Each group opens with its line number and its section: the last line above it that is not indented.
pub fn diff(old: &str, new: &str, context: usize) -> Vec<String> {
    let (old, new) = (lines(old), lines(new));
    let diff = TextDiff::configure().timeout(SEARCH).diff_slices(&old, &new);
    let is_heading = |line: &str| line.starts_with(|c: char| !c.is_whitespace());
    let mut shown = Vec::new();
    for group in diff.grouped_ops(context) {
        let at = group.first().map_or(0, |op| op.old_range().start);
        let section = old.iter().take(at + 1).rposition(|line| is_heading(line)).filter(|heading| *heading < at);
        let section = section.map_or(String::new(), |heading| format!(", under: {}", old[heading]));
        shown.push(printable(&format!("line {}{section}", at + 1)));
        for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
            let sign = match change.tag() {
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
                ChangeTag::Equal => ' ',
            };
            shown.push(printable(format!("{sign} {}", change.value()).trim_end()));
        }
    }
    shown
}

/// The first `most` lines of a diff, then a line that counts the rest.
pub fn bounded(mut diff: Vec<String>, most: usize) -> Vec<String> {
    if diff.len() > most {
        let rest = diff.split_off(most).len() as u64;
        diff.push(format!(".. and {} of the diff", counted(rest, "more line")));
    }
    diff
}

fn lines(text: &str) -> Vec<&str> {
    text.trim_end().lines().map(str::trim_end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_that_differs_is_shown_under_its_section() {
        let old = "first\n  a\n  b\n\nsecond\n  c\n  d\n";
        let new = "first\n  new\n  a\n  b\n\nsecond\n  c\n  \u{1b}\n";
        let expected = ["line 2, under: first", "+   new", "line 7, under: second", "-   d", "+   \\u001b"];
        assert_eq!(diff(old, new, 0), expected);
        assert_eq!(bounded(diff(old, new, 0), 2)[2], ".. and 3 more lines of the diff");
        assert_eq!(diff("", "a\n", 3), ["line 1", "+ a"]);
    }

    #[test]
    fn line_ends_do_not_count() {
        let (old, new) = ("a \r\n  b\r\n\r\n", "a\n  b");
        assert!(is_same(old, new) && diff(old, new, 3).is_empty());
        assert!(!is_same("a\n  b", "a\nb"));
    }
}
