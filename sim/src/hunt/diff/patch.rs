//! Reads a unified diff, and finds its hunks in today's text. Pure.

use std::collections::BTreeMap;

/// The hunks by the path of their file.
pub(crate) type Patch = BTreeMap<String, Vec<Hunk>>;

#[derive(Debug)]
pub(crate) struct Hunk {
    /// Its first line in the new file, from 0.
    pub start: usize,
    /// `+`, `-` or a space, and the text without its indentation.
    pub lines: Vec<(char, String)>,
}

/// A changed line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Edit<'a> {
    /// Where it is or would be, from 0.
    pub line: usize,
    pub text: &'a str,
    /// Whether today's text has it.
    pub is_present: bool,
}

/// Text around the diffs, such as a commit message, is ignored. So are colours.
pub(crate) fn parse(text: &str) -> Result<Patch, String> {
    let text = console::strip_ansi_codes(text);
    let mut patch = Patch::new();
    let mut old_name = "";
    let mut path = None;
    let mut lines = (1_usize..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        if let Some(header) = line.strip_prefix("--- ") {
            old_name = file_name(header);
        } else if let Some(header) = line.strip_prefix("+++ ") {
            path = Some(without_prefix(old_name, file_name(header)));
        }
        let Some(path) = path.filter(|_| line.starts_with("@@")) else { continue };
        let ((_, mut old), (start, mut new)) =
            ranges(line).ok_or_else(|| format!("line {number}: expected a header such as @@ -1,2 +1,3 @@"))?;

        // An empty range names the line before it.
        let mut hunk = Hunk { start: start.saturating_sub(u32::from(new > 0)) as usize, lines: Vec::new() };
        while old > 0 || new > 0 {
            let short = || format!("line {number}: the hunk has fewer lines than its header says");
            let mut rest = lines.next().ok_or_else(short)?.1.chars();
            let sign = match rest.next().unwrap_or(' ') {
                '\\' => continue,
                sign @ ('+' | '-' | ' ') => sign,
                _ => return Err(short()),
            };
            old = old.saturating_sub(u32::from(sign != '+'));
            new = new.saturating_sub(u32::from(sign != '-'));
            hunk.lines.push((sign, rest.as_str().trim().to_string()));
        }
        patch.entry(path.to_string()).or_default().push(hunk);
    }

    // A diff of renamed or binary files has no hunk.
    let has_only_headers = text.lines().any(|line| line.starts_with("diff --git ")) && !text.contains("@@ -");
    if patch.is_empty() && !text.trim().is_empty() && !has_only_headers {
        return Err("expected a unified diff, as from `git diff`".to_string());
    }
    Ok(patch)
}

fn file_name(header: &str) -> &str {
    header.split('\t').next().unwrap_or(header).trim().trim_matches('"')
}

/// The `new` name without its prefix: one of git's, or a first folder in which alone the two names differ.
fn without_prefix<'a>(old: &str, new: &'a str) -> &'a str {
    let Some((prefix, path)) = new.split_once('/') else { return new };
    let is_of_git = matches!(prefix, "a" | "b" | "c" | "i" | "o" | "w" | "1" | "2");
    let is_same_below = old.split_once('/').is_some_and(|(_, old_path)| old_path == path);
    if old != new && (is_of_git || is_same_below) { path } else { new }
}

/// The start and the length of both sides.
fn ranges(header: &str) -> Option<((u32, u32), (u32, u32))> {
    let range = |text: &str| {
        let (start, length) = text.split_once(',').unwrap_or((text, "1"));
        Some((start.parse().ok()?, length.parse().ok()?))
    };
    let (old, new) = header.strip_prefix("@@ -")?.split_once(" @@")?.0.split_once(" +")?;
    range(old).zip(range(new))
}

impl Hunk {
    /// Its edits in `file`, and whether it is applied there. If neither side is found, the header's numbers count.
    pub(crate) fn locate(&self, file: &[&str]) -> (Vec<Edit<'_>>, bool) {
        let find = |absent: char| {
            let side = self.lines.iter().filter(|(sign, _)| *sign != absent);
            let side: Vec<&str> = side.map(|(_, text)| text.as_str()).collect();
            let starts = (0..=file.len()).filter(|start| file[*start..].starts_with(&side));
            Some((starts.min_by_key(|start| start.abs_diff(self.start))?, absent))
        };
        let found = find('-').into_iter().chain(find('+')).min_by_key(|(start, _)| start.abs_diff(self.start));
        let (mut line, absent) = found.unwrap_or((self.start, '-'));

        let mut edits = Vec::new();
        for (sign, text) in &self.lines {
            if *sign != ' ' {
                edits.push(Edit { line, text, is_present: *sign != absent });
            }
            line += usize::from(*sign != absent);
        }
        (edits, matches!(found, Some((_, '-'))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &str =
        "# why\r\n--- a/f\r\n+++ b/f\t2026\r\n@@ -1,3 +1,3 @@ fn\r\n a\r\n-old\r\n+++ new\r\n\r\n-- \r\n";

    #[test]
    fn a_hunk_is_found_where_it_has_moved_whether_it_is_applied_or_not() {
        let patch = parse(PATCH).unwrap();
        let edit = |line, text, is_present| Edit { line, text, is_present };
        let applied = vec![edit(2, "old", false), edit(2, "++ new", true)];
        assert_eq!(patch["f"][0].locate(&["x", "a", "++ new", ""]), (applied, true));
        let unapplied = vec![edit(1, "old", true), edit(2, "++ new", false)];
        assert_eq!(patch["f"][0].locate(&["a", "old", ""]), (unapplied, false));
    }

    #[test]
    fn prefixes_and_colours_do_not_change_the_path() {
        for (old, new) in [("i/d/f", "w/d/f"), ("/dev/null", "i/d/f"), ("old/d/f", "new/d/f"), ("d/f", "d/f")] {
            let plain = format!("diff --git {old} {new}\n--- {old}\n+++ {new}\n@@ -0,0 +1 @@\n+a\n");
            for text in [plain.replace('\n', "\x1b[m\n\x1b[1m"), plain.clone()] {
                assert_eq!(Vec::from_iter(parse(&text).unwrap().into_keys()), ["d/f"], "{text}");
            }
            assert!(parse(&plain.replace('\n', "\n> ")).is_err());
        }
    }

    #[test]
    fn a_broken_patch_is_refused_with_its_line() {
        assert!(parse(&PATCH.replace("+1,3", "+1,9")).unwrap_err().starts_with("line 4: the hunk has fewer"));
        assert!(parse(&PATCH.replace("+1,3", "+x")).unwrap_err().starts_with("line 4: expected a header"));
        assert!(parse("prose").is_err() && parse("\n").unwrap().is_empty());
    }
}
