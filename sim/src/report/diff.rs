//! The difference between two texts, line by line. Trailing spaces, trailing blank lines and CRLF do not count.

use std::time::Duration;

use similar::{ChangeTag, DiffOp, TextDiff};

use crate::text::{counted, printable};

/// After this time the search for the shortest diff ends. The diff is then longer, and still correct.
const SEARCH: Duration = Duration::from_secs(2);

/// Whether the texts are the same.
pub(crate) fn is_same(old: &str, new: &str) -> bool {
    lines(old) == lines(new)
}

/// Every line that differs, as `- old` or `+ new`, with `context` unchanged lines around it. Empty if none differs.
///
/// Each group opens with its line number and its section: the last line above it that is not indented.
/// The padding of a table's rows counts only if nothing else differs.
pub(crate) fn diff(old: &str, new: &str, context: usize) -> Vec<String> {
    let (old, new) = (lines(old), lines(new));
    let keys = [unpadded(&old), unpadded(&new)];
    let [old_keys, new_keys] = keys.each_ref().map(|keys| Vec::from_iter(keys.iter().map(String::as_str)));
    let (old_keys, new_keys) = if old_keys == new_keys { (&old, &new) } else { (&old_keys, &new_keys) };
    let diff = TextDiff::configure().timeout(SEARCH).diff_slices(old_keys, new_keys);

    let is_heading = |line: &str| line.starts_with(|c: char| !c.is_whitespace());
    let mut shown = Vec::new();
    for group in diff.grouped_ops(context) {
        let at = group.first().map_or(0, |op| op.old_range().start);
        let section = old.iter().take(at + 1).rposition(|line| is_heading(line)).filter(|heading| *heading < at);
        let section = section.map_or(String::new(), |heading| format!(", under: {}", old[heading]));
        shown.push(printable(&format!("line {}{section}", at + 1)));
        for change in group.iter().flat_map(|op| diff.iter_changes(op)) {
            let line = change.new_index().map(|at| new[at]).or(change.old_index().map(|at| old[at]));
            shown.push(printable(format!("{} {}", change.tag(), line.unwrap_or_default()).trim_end()));
        }
    }
    shown
}

/// The lines without the padding of their tables. A table has a rule of dashes below its head, and ends at a blank line.
fn unpadded(lines: &[&str]) -> Vec<String> {
    let is_rule = |line: &str| line.starts_with("  -") && line.chars().all(|c| c == '-' || c == ' ');
    let mut keys = Vec::new();
    for section in lines.split_inclusive(|line| line.is_empty()) {
        let rule = section.iter().position(|line| is_rule(line));
        keys.extend(section.iter().enumerate().map(|(at, line)| match rule {
            Some(rule) if at == rule => "-".repeat(line.split_whitespace().count()),
            Some(rule) if at + 1 >= rule && !line.is_empty() => cells(line, section[rule]).join("\n"),
            _ => (*line).to_string(),
        }));
    }
    keys
}

/// Cuts a row at the start of each column of `rule`. A value may have spaces, so only the rule shows where it ends.
fn cells(row: &str, rule: &str) -> Vec<String> {
    let mut rest = row.chars();
    let mut cells = Vec::new();
    let mut start = 0;
    for end in rule.match_indices(" -").map(|(at, _)| at + 1).chain([usize::MAX]) {
        let cell: String = rest.by_ref().take(end - start).collect();
        cells.push(cell.trim_end().to_string());
        start = end;
    }
    cells
}

/// A [`diff`] for a terminal: old lines are red, new lines are green, and changed words are inverted.
pub(crate) fn coloured(diff: &[String]) -> Vec<String> {
    let is_change = |line: &String| line.starts_with(['-', '+']);
    let mut shown = Vec::new();
    for block in diff.chunk_by(|a, b| is_change(a) == is_change(b)) {
        if !is_change(&block[0]) {
            shown.extend_from_slice(block);
            continue;
        }

        // An empty text has no word, and its line would be lost.
        let side = |sign| block.iter().filter_map(move |line| line.strip_prefix(sign));
        let [old, new] =
            ['-', '+'].map(|sign| Vec::from_iter(side(sign).map(|text| if text.is_empty() { " " } else { text })));
        let whole = DiffOp::Replace { old_index: 0, old_len: old.len(), new_index: 0, new_len: new.len() };
        let words = TextDiff::configure().timeout(SEARCH).diff_slices(&old, &new);
        for line in words.iter_inline_changes(&whole) {
            let colour = if line.tag() == ChangeTag::Delete { 31 } else { 32 };
            let parts = line.values().iter().map(|(is_changed, part)| match part.trim() {
                word if *is_changed && !word.is_empty() => part.replacen(word, &format!("\x1b[7m{word}\x1b[27m"), 1),
                _ => (*part).to_string(),
            });
            shown.push(format!("\x1b[{colour}m{}{}\x1b[0m", line.tag(), parts.collect::<String>()));
        }
    }
    shown
}

/// The first `most` lines of a diff, then a line that counts the rest.
pub(crate) fn bounded(mut diff: Vec<String>, most: usize) -> Vec<String> {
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
    fn a_wider_value_marks_one_word_of_one_row() {
        let old = "q\n  k  v   zone\n  -  --  ----\n  1  5   west\n  2  99  east\n";
        let new = "q\n  k  v    zone\n  -  ---  ----\n  1  5    west\n  2  100  east\n";
        let marked =
            ["\x1b[31m-   2  \x1b[7m99\x1b[27m  east\x1b[0m", "\x1b[32m+   2  \x1b[7m100\x1b[27m  east\x1b[0m"];
        assert_eq!(coloured(&diff(old, new, 0))[1..], marked);

        // Spaces within a value count, and so does padding alone.
        assert_eq!(diff(&old.replace("west", "'a  b'"), &new.replace("west", "'a   b'"), 0).len(), 5);
        assert!(!diff(old, &new.replace("100", "99 "), 0).is_empty());
    }

    #[test]
    fn line_ends_do_not_count() {
        let (old, new) = ("a \r\n  b\r\n\r\n", "a\n  b");
        assert!(is_same(old, new) && diff(old, new, 3).is_empty());
        assert!(!is_same("a\n  b", "a\nb"));
    }
}
