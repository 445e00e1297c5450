//! Carries the edits of a patch over code that has moved. Pure: no files, no git.
//!
//! An edit is found again by the lines that it removes and the lines around them, in any file and at any indentation.
//! An edit that fits two places equally well is refused. So is an edit whose own lines have changed.

use std::collections::BTreeMap;

/// The text of source files, by path.
pub(super) type Sources = BTreeMap<String, String>;

/// One run of removed and added lines.
#[derive(Debug, Default)]
struct Edit<'a> {
    file: &'a str,
    /// The unpatched lines of its hunk before it.
    before: Vec<&'a str>,
    removed: Vec<&'a str>,
    added: Vec<&'a str>,
    /// The unpatched lines of its hunk after it.
    after: Vec<&'a str>,
}

/// The new text of each file that `patch` changes, wherever in `sources` its edits belong now.
pub(super) fn carry(patch: &str, sources: &Sources) -> Result<Sources, String> {
    let mut placed: BTreeMap<&str, Vec<(usize, Edit<'_>)>> = BTreeMap::new();
    for edit in edits(patch) {
        let (file, at) = edit.place(sources)?;
        placed.entry(file).or_default().push((at, edit));
    }
    if placed.is_empty() {
        return Err("it changes no line".to_string());
    }
    let mut patched = Sources::new();
    for (file, mut edits) in placed {
        let old: Vec<&str> = sources[file].lines().collect();
        edits.sort_by_key(|(at, _)| *at);
        let mut new: Vec<String> = Vec::new();
        let mut copied = 0;
        for (at, edit) in edits {
            let between = old.get(copied..at).ok_or_else(|| format!("two edits overlap at {file}:{}", at + 1))?;
            new.extend(between.iter().map(ToString::to_string));
            new.extend(edit.added_at(&old, at));
            copied = at + edit.removed.len();
        }
        new.extend(old[copied..].iter().map(ToString::to_string));
        patched.insert(file.to_string(), new.join("\n") + "\n");
    }
    Ok(patched)
}

fn edits(patch: &str) -> Vec<Edit<'_>> {
    let mut edits = Vec::new();
    for part in patch.split("\n+++ b/").skip(1) {
        let file = part.lines().next().unwrap_or_default().trim_end();
        for hunk in part.split("\n@@ ").skip(1) {
            let lines =
                hunk.lines().skip(1).take_while(|line| !line.starts_with("diff ") && !line.starts_with("--- a/"));
            let lines: Vec<&str> = lines.filter(|line| !line.starts_with('\\')).collect();
            let is_change = |line: &str| line.starts_with(['+', '-']);
            let mut at = 0;
            for run in lines.chunk_by(|a, b| is_change(a) == is_change(b)) {
                if is_change(run[0]) {
                    let (before, after) = (side(&lines[..at], '+'), side(&lines[at + run.len()..], '+'));
                    edits.push(Edit { file, before, removed: side(run, '+'), added: side(run, '-'), after });
                }
                at += run.len();
            }
        }
    }
    edits
}

/// The lines of a hunk that do not begin with `other`, without their first column.
fn side<'a>(lines: &[&'a str], other: char) -> Vec<&'a str> {
    lines.iter().filter(|line| !line.starts_with(other)).map(|line| line.get(1..).unwrap_or_default()).collect()
}

impl Edit<'_> {
    /// The file and the line, from 0, where the edit belongs.
    fn place<'s>(&self, sources: &'s Sources) -> Result<(&'s str, usize), String> {
        let mut fits = Vec::new();
        for (file, text) in sources {
            let lines: Vec<&str> = text.lines().collect();
            let context = |at| Some(((self.context_at(&lines, at)?, file == self.file), file.as_str(), at));
            fits.extend((0..=lines.len()).filter_map(context));
        }
        // Without any context, only lines that stand nowhere else are evidence.
        let is_unique = fits.len() == 1 && self.removed.iter().any(|line| is_telling(line));
        let best = fits.iter().map(|(rank, ..)| *rank).max().filter(|(context, _)| *context > 0 || is_unique);
        fits.retain(|(rank, ..)| Some(*rank) == best);
        let line = self.removed.iter().chain(&self.added).find(|line| is_telling(line)).map_or("", |line| line.trim());
        match fits[..] {
            [(_, file, at)] => Ok((file, at)),
            [] => Err(format!("the code around `{line}` in {} has changed or is gone", self.file)),
            [(_, one, at), (_, other, other_at), ..] => {
                Err(format!("`{line}` fits both {one}:{} and {other}:{}", at + 1, other_at + 1))
            }
        }
    }

    /// How many telling lines of context adjoin line `at`. `None` if the removed lines do not begin there.
    fn context_at(&self, lines: &[&str], at: usize) -> Option<usize> {
        let is_same = |(a, b): &(&&str, &&str)| a.trim() == b.trim();
        let end = at + self.removed.len();
        if !lines.get(at..end)?.iter().zip(&self.removed).all(|pair| is_same(&pair)) {
            return None;
        }
        let before = lines[..at].iter().rev().zip(self.before.iter().rev()).take_while(is_same);
        let after = lines[end..].iter().zip(&self.after).take_while(is_same);
        Some(before.chain(after).filter(|(line, _)| is_telling(line)).count())
    }

    /// The added lines, moved sideways as far as the code at line `at` has moved.
    fn added_at(&self, lines: &[&str], at: usize) -> Vec<String> {
        let forward = self.removed.iter().chain(&self.after).zip(&lines[at..]);
        let backward = self.before.iter().rev().zip(lines[..at].iter().rev());
        let same = forward.chain(backward).find(|(was, is)| !was.trim().is_empty() && was.trim() == is.trim());
        let (was, is) = same.map_or((0, 0), |(was, is)| (indent(was), indent(is)));
        let moved = |line: &&str| " ".repeat((indent(line) + is).saturating_sub(was)) + line.trim_start();
        self.added.iter().map(moved).map(|line| line.trim_end().to_string()).collect()
    }
}

/// Whether a line has more than punctuation.
fn is_telling(line: &str) -> bool {
    line.contains(char::is_alphanumeric)
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &str = "# what: no sync\n--- a/log.rs\n+++ b/log.rs\n@@ -1,4 +1,4 @@\n fn append() {\n     write();\n\
        -    sync();\n+    skip();\n }\n";

    fn carried(patch: &str, files: &[(&str, &str)]) -> Result<Vec<(String, String)>, String> {
        let sources = files.iter().map(|(file, text)| (file.to_string(), text.to_string())).collect();
        carry(patch, &sources).map(|patched| patched.into_iter().collect())
    }

    #[test]
    fn an_edit_follows_its_code_to_another_file_and_indentation() {
        let moved = "impl Log {\n    fn add(&self) {\n        write();\n        sync();\n    }\n}\n";
        let patched = carried(PATCH, &[("log.rs", "fn close() {\n    sync();\n}\n"), ("writer.rs", moved)]);
        assert_eq!(patched, Ok(vec![("writer.rs".to_string(), moved.replace("sync", "skip"))]));
    }

    #[test]
    fn an_insertion_and_a_removal_in_one_hunk_are_carried_one_by_one() {
        let patch = "--- a/a.rs\n+++ b/a.rs\n@@ -1,4 +1,4 @@\n one();\n+early();\n two();\n-late();\n three();\n";
        let patched = carried(patch, &[("a.rs", "zero();\n  one();\n  two();\n  more();\n  late();\n  three();\n")]);
        assert_eq!(patched.unwrap()[0].1, "zero();\n  one();\n  early();\n  two();\n  more();\n  three();\n");
    }

    #[test]
    fn an_edit_without_one_clear_place_is_refused() {
        let twice = "write();\nsync();\n";
        for (files, why) in [
            (&[("log.rs", "fn append() {\n    write();\n    sync(all);\n}\n")][..], "has changed or is gone"),
            (&[("log.rs", "sync();\n"), ("other.rs", "sync();\n")], "has changed or is gone"),
            (&[("a.rs", twice), ("b.rs", twice)], "`sync();` fits both a.rs:2 and b.rs:2"),
        ] {
            let refused = carried(PATCH, files).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
        assert_eq!(carried("# what: nothing\n", &[]), Err("it changes no line".to_string()));
    }
}
