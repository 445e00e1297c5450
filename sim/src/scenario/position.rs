//! Errors of a scenario file: where they are and what would be right.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;
use std::path::Path;

use super::matrix::{Edit, original};
use super::period::Offset;
use super::synonyms::meant;
use crate::outcome::line::Line;
pub(crate) use crate::text::nearest;

/// The problems of one file that are listed. The others are counted.
const PROBLEMS_MAX: usize = 200;
/// The positions in the n-th included file begin at n times this.
const FILE_POSITIONS: usize = 1 << 32;

/// Something wrong at a place of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The file, as the user named it.
    pub path: String,
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// `expected ..; did you mean ..`.
    pub message: String,
}

/// Everything that is wrong with a file; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl Problem {
    /// Something wrong with a whole file.
    pub(crate) fn of_file(path: &str, message: String) -> Problem {
        Problem { path: path.to_string(), line: 1, column: 1, message }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}: {}", self.path, self.line, self.column, self.message)
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str("\n")?;
            }
            problem.fmt(f)?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// A file that is being read, and what was found wrong with it so far.
pub(crate) struct Source<'a> {
    /// The file itself, then the SQL files that it includes.
    files: Vec<File<'a>>,
    problems: Vec<Problem>,
    unreported: usize,
}

struct File<'a> {
    path: String,
    text: Cow<'a, str>,
    edits: &'a [Edit],
    /// The offset of each line of `text`.
    line_starts: Vec<usize>,
}

impl<'a> File<'a> {
    fn new(path: &str, text: Cow<'a, str>, edits: &'a [Edit]) -> File<'a> {
        let line_starts = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
        File { path: path.to_string(), text, edits, line_starts }
    }

    fn line(&self, at: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= at)
    }
}

impl<'a> Source<'a> {
    /// `text` is the file as it is; spans are of the text that `edits` made of it.
    pub(crate) fn new(path: &'a str, text: &'a str, edits: &'a [Edit]) -> Source<'a> {
        Source { files: vec![File::new(path, text.into(), edits)], problems: Vec::new(), unreported: 0 }
    }

    /// Adds a file, and returns the position of its first byte.
    pub(super) fn include(&mut self, path: &str, text: &str) -> Result<usize, String> {
        let number = self.files.len();
        if number > Line::FILES_MAX as usize {
            return Err(format!("expected at most {} SQL files", Line::FILES_MAX));
        }
        self.files.push(File::new(path, text.to_string().into(), &[]));
        Ok(number * FILE_POSITIONS)
    }

    /// The file of a position, and the offset in its text.
    fn locate(&self, position: usize) -> (&File<'a>, usize) {
        let file = &self.files[position / FILE_POSITIONS];
        (file, file.text.floor_char_boundary(original(file.edits, position % FILE_POSITIONS)))
    }

    /// Records a problem at the byte where `span` starts.
    pub(crate) fn wrong(&mut self, span: Range<usize>, message: impl Into<String>) {
        if self.problems.len() == PROBLEMS_MAX {
            self.unreported += 1;
            return;
        }
        let (file, at) = self.locate(span.start);
        let line = file.line(at);
        let column = file.text[file.line_starts[line - 1]..at].chars().count() + 1;
        self.problems.push(Problem { path: file.path.clone(), line, column, message: message.into() });
    }

    /// One problem, after which nothing more can be read.
    pub(crate) fn only(mut self, span: Range<usize>, message: String) -> Problems {
        self.wrong(span, message);
        Problems(self.problems)
    }

    /// Whether no problem has been found so far.
    pub(crate) fn is_right(&self) -> bool {
        self.problems.is_empty()
    }

    /// The value, or a problem at `span`.
    pub(crate) fn take<T>(&mut self, span: Range<usize>, value: Result<T, String>) -> Option<T> {
        value.map_err(|message| self.wrong(span, message)).ok()
    }

    /// The place of a character of the string at `span`, by line and column of what it says; the string itself where that
    /// cannot be told from how it is written.
    pub(crate) fn within(&self, span: Range<usize>, value: &str, line: usize, column: usize) -> Range<usize> {
        let (file, start) = self.locate(span.start);
        let written = &file.text[start..];
        let open = opening(written);
        let before: usize = value.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
        let rest = value.get(before..).unwrap_or_default();
        let inside = before + rest.chars().take(column.saturating_sub(1)).map(char::len_utf8).sum::<usize>();
        // Only where it is written as it is read: no escapes, and no word of a matrix.
        if written[open..].starts_with(value) { span.start + open + inside..span.end } else { span }
    }

    /// The line of a position in its file.
    pub(crate) fn line(&self, position: usize) -> u32 {
        let (file, at) = self.locate(position);
        file.line(at) as u32
    }

    /// The message for a key that its table does not have. A key of the top level may have slipped below a header.
    pub(super) fn unknown_key(&self, what: &str, key: &toml::Spanned<impl AsRef<str>>, known: &[&str]) -> String {
        let name = key.get_ref().as_ref();
        let (file, at) = self.locate(key.span().start);
        let (above, indent) = file.text[..at].rsplit_once('\n').unwrap_or_default();
        let is_header =
            |line: &&str| line.starts_with('[') && line.trim_matches(['[', ']']).starts_with(char::is_alphabetic);
        let header =
            above.lines().rev().map(str::trim_start).find(is_header).and_then(|line| line.split_whitespace().next());

        // In a rule, `sql` is more likely meant for `do`.
        let is_of_top = super::language::SCENARIO.names().contains(&name) && (name, header) != ("sql", Some("[[on]]"));
        match header {
            Some(header) if is_of_top && indent.trim().is_empty() => {
                format!(
                    "expected {what}, found \"{name}\", which is below {header}; move it up, above the first header"
                )
            }
            _ => one_of(what, name, known),
        }
    }

    /// The place of the step at a position. `names` are those of the included files.
    pub(super) fn place(&self, position: usize, names: &[String]) -> Line {
        let line = self.line(position);
        match position / FILE_POSITIONS {
            0 => Line::Own(line),
            file => Line::Shared { file: file as u32, name: Some(names[file - 1].clone()), line },
        }
    }

    /// All problems in the order of the file; none: all is well.
    pub(crate) fn finish(mut self) -> Result<(), Problems> {
        if self.problems.is_empty() {
            return Ok(());
        }
        self.problems.sort_by_key(|problem| (problem.line, problem.column));
        if self.unreported > 0 {
            let message = format!("{} more problems are not listed", self.unreported);
            self.problems.push(Problem {
                path: self.files[0].path.clone(),
                line: self.files[0].line_starts.len(),
                column: 1,
                message,
            });
        }
        Err(Problems(self.problems))
    }
}

/// The bytes before the text of the TOML string that `written` begins with.
pub(super) fn opening(written: &str) -> usize {
    let quotes = ["\"\"\"\n", "'''\n", "\"\"\"", "'''", "\"", "'"];
    quotes.into_iter().find(|quotes| written.starts_with(quotes)).map_or(0, str::len)
}

/// `expected WHAT, found "given"`, with the known word that means the same or else the one that is spelled most alike.
pub(crate) fn one_of(what: &str, given: &str, known: &[&str]) -> String {
    match meant(given, known) {
        Some(word) => format!("expected {what}, found \"{given}\"; did you mean \"{word}\"?"),
        None => crate::text::one_of(what, given, known),
    }
}

/// The error of serde or of the TOML parser, in the words of the scenario language.
pub(crate) fn toml_problems(path: &str, text: &str, edits: &[Edit], err: &toml::de::Error) -> Problems {
    fatal_problem(path, text, edits, (err.span().unwrap_or(0..0), err.message().to_string()))
}

pub(super) fn fatal_problem(path: &str, text: &str, edits: &[Edit], (span, error): (Range<usize>, String)) -> Problems {
    let at = original(edits, span.start);
    let message = unquoted_duration(text, at, &error).or_else(|| pasted(text, at, &error));
    Source::new(path, text, edits).only(span, message.unwrap_or_else(|| reworded(&error)))
}

/// Checks that the word is known. The error is that of [`one_of`].
pub(super) fn among(what: &str, given: &str, known: &[&str]) -> Result<(), String> {
    if known.contains(&given) { Ok(()) } else { Err(one_of(what, given, known)) }
}

/// The keys of scenarios and plans whose values are durations.
pub(super) const DURATION_KEYS: &[&str] = &[
    "after",
    "at",
    "back_after",
    "budget",
    "delay",
    "every",
    "for",
    "freeze",
    "from",
    "lasts",
    "late",
    "latency",
    "offset",
    "read_page",
    "round_trip",
    "fsync",
    "cpu_per_row",
    "per_row",
    "restart_after",
    "sleep",
    "staleness",
    "until",
    "within",
];

/// The message for `sleep = 500` or `sleep = 500ms`, if the error at the byte `at` is in such a value.
fn unquoted_duration(text: &str, at: usize, message: &str) -> Option<String> {
    let line = text.get(..at)?.rsplit('\n').next()?;
    let (before, _) = line.rsplit_once('=')?;
    let key = before.trim_end().rsplit([' ', '\t', '{', ',', '.']).next()?;
    let rest = &text[at - line.len() + before.len() + 1..];
    let value = &rest[..rest.find(['\n', ',', '}', '#']).unwrap_or(rest.len())];
    // In `cut`, `from` is a node.
    if !DURATION_KEYS.contains(&key) || line.len() > before.len() + 1 + value.len() || before.contains("cut") {
        return None;
    }
    let value = value.trim();
    if value.parse::<Offset>().is_ok() {
        return Some(format!("expected a duration in quotes: write {key} = \"{value}\""));
    }
    // The value of a matrix is only in the message.
    let number = message
        .strip_prefix("invalid type: integer `")
        .or_else(|| message.strip_prefix("invalid type: floating point `"));
    let (number, _) = number?.split_once('`')?;
    let examples = if number.contains('.') {
        format!("\"500ms\" or \"{number}s\"")
    } else {
        format!("\"{number}ms\" or \"{number}s\"")
    };
    Some(format!("expected a duration in quotes with its unit, like {examples}, found the number {number}"))
}

/// The message for a syntax error at the byte `at`, if its line has something that came along with pasted text.
fn pasted(text: &str, at: usize, message: &str) -> Option<String> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let line = text[start..].lines().next()?;
    if line.trim_start().starts_with("```") {
        return Some("the line is a Markdown code fence; remove it".to_string());
    }
    if ["unknown ", "expected a key", "invalid type", "invalid value", "missing field", "duplicate"]
        .iter()
        .any(|kind| message.starts_with(kind))
    {
        return None;
    }
    let cause = line.chars().find_map(|c| match c {
        '\u{a0}' | '\u{202f}' | '\u{3000}' => Some("a no-break or wide space; use a plain space"),
        '\u{200b}'..='\u{200f}' | '\u{feff}' => Some("an invisible character; type the line again"),
        '\u{2018}'..='\u{201e}' => Some("typographic quotes; use straight quotes"),
        '\\' if message.contains("escape") => Some("a backslash; write paths with /, or put the text in single quotes"),
        _ => None,
    })?;
    Some(format!("{}. The line has {cause}", reworded(message)))
}

fn reworded(message: &str) -> String {
    let message = message.trim().replace('\n', ", ");
    let Some((kind, rest)) = ["unknown field `", "unknown variant `"]
        .iter()
        .find_map(|start| Some((&start[8..start.len() - 2], message.strip_prefix(start)?)))
    else {
        return in_words(message);
    };
    let Some((given, known)) = rest.split_once('`') else { return message };
    let known: Vec<&str> = known.split('`').skip(1).step_by(2).collect();
    one_of(if kind == "field" { "a key" } else { "a word" }, given, &known)
}

/// serde's `invalid type: integer `1`, expected a string` as `expected text in quotes, found the number 1`.
fn in_words(message: String) -> String {
    let parts = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "));
    let Some((found, expected)) = parts.and_then(|parts| parts.rsplit_once(", expected ")) else { return message };
    let expected = match expected {
        "i64" | "u64" | "u32" => "a whole number",
        "a string" => "text in quotes",
        "a boolean" => "true or false",
        "a sequence" if found == "map" => "a list; a section that can repeat has double brackets, like [[step]]",
        "a sequence" => "a list in brackets",
        "a map" => "a table",
        other if other.starts_with("struct ") => "a table",
        other => other,
    };
    const FOUND: &[(&str, &str)] = &[
        ("integer ", "the number "),
        ("floating point ", "the number "),
        ("boolean ", ""),
        ("string ", "the text "),
        ("sequence", "a list"),
        ("map", "a table"),
    ];
    let named = FOUND
        .iter()
        .find_map(|(theirs, ours)| Some(format!("{ours}{}", found.strip_prefix(theirs)?.trim_matches('`'))));
    let found = named.unwrap_or_else(|| found.to_string());
    match expected.split_once("; ") {
        Some((expected, hint)) => format!("expected {expected}, found {found}; {hint}"),
        None => format!("expected {expected}, found {found}"),
    }
}

/// `; did you mean ..?` with the nearest name of those that are in the folder of `path`, which is not there.
pub(crate) fn beside(path: &Path) -> String {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return String::new();
    };
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    let names: Vec<String> = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    nearest(name, &names).map_or(String::new(), |near| format!("; did you mean \"{near}\"?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_counted_in_characters_from_one() {
        let mut source = Source::new("a.toml", "äöü\nx = ß = 1\n", &[]);
        source.wrong(13..14, "here");
        source.wrong(0..1, "first");
        source.wrong(999..1000, "behind");
        let problems = source.finish().unwrap_err();
        assert_eq!(problems.to_string(), "a.toml:1:1: first\na.toml:2:6: here\na.toml:3:1: behind");
    }

    #[test]
    fn the_nearest_name_is_near() {
        assert_eq!(nearest("powerloss", &["pause", "power_loss"]), Some("power_loss"));
        assert_eq!(nearest("pwoer_loss", &["pause", "power_loss"]), Some("power_loss"));
        assert_eq!(nearest("nht", &["name", "nth", "times"]), Some("nth"));
        assert_eq!(nearest("restart_aft", &["start", "restart_after"]), Some("restart_after"));
        assert_eq!(nearest("xyz", &["nth", "on"]), None);
        assert_eq!(nearest("elephant", &["pause", "power_loss"]), None);
        assert_eq!(nearest("", &["pause"]), None);
    }

    #[test]
    fn a_long_list_of_names_is_left_out_where_one_is_near() {
        let names: Vec<String> = (0..crate::text::READABLE + 1).map(|number| format!("story{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        assert_eq!(one_of("a story", "stroy7", &names), "expected a story, found \"stroy7\"; did you mean \"story7\"?");
        assert!(one_of("a story", "elephant", &names).ends_with("story3, story4 and 36 more)"));
        assert!(
            one_of("a story", "stroy7", &names[..9])
                .ends_with("\"story7\"? (story0, story1, story2, story3, story4, story5, story6, story7, story8)")
        );
    }
}
