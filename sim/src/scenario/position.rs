//! Errors of a scenario file: where they are and what would be right.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use super::matrix::{Edit, original};
pub(crate) use crate::text::{nearest, one_of};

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
    pub fn of_file(path: &str, message: String) -> Problem {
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
    path: &'a str,
    text: &'a str,
    edits: &'a [Edit],
    problems: Vec<Problem>,
}

impl<'a> Source<'a> {
    /// `text` is the file as it is; spans are of the text that `edits` made of it.
    pub(crate) fn new(path: &'a str, text: &'a str, edits: &'a [Edit]) -> Source<'a> {
        Source { path, text, edits, problems: Vec::new() }
    }

    /// Puts down a problem at the byte where `span` starts.
    pub(crate) fn wrong(&mut self, span: Range<usize>, message: impl Into<String>) {
        let at = original(self.edits, span.start);
        let before = self.text.get(..at.min(self.text.len())).unwrap_or(self.text);
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or("").chars().count() + 1;
        self.problems.push(Problem { path: self.path.to_string(), line, column, message: message.into() });
    }

    /// The value, or a problem at `span`.
    pub(crate) fn take<T>(&mut self, span: Range<usize>, value: Result<T, String>) -> Option<T> {
        value.map_err(|message| self.wrong(span, message)).ok()
    }

    /// The place of a character of the string at `span`, by line and column of what it says; the string itself where that
    /// cannot be told from how it is written.
    pub(crate) fn within(&self, span: Range<usize>, value: &str, line: usize, column: usize) -> Range<usize> {
        let start = original(self.edits, span.start);
        let written = self.text.get(start..).unwrap_or_default();
        let open = written.len() - written.trim_start_matches('"').len();
        let open = open + usize::from(open == 3 && written[open..].starts_with('\n'));
        let before: usize = value.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
        let rest = value.get(before..).unwrap_or_default();
        let inside = before + rest.chars().take(column.saturating_sub(1)).map(char::len_utf8).sum::<usize>();
        // Only where it is written as it is read: no escapes, and no word of a matrix.
        if open > 0 && written[open..].starts_with(value) { span.start + open + inside..span.end } else { span }
    }

    /// The line of a byte, from 1.
    pub(crate) fn line(&self, at: usize) -> u32 {
        let at = original(self.edits, at);
        let lines = self.text.get(..at.min(self.text.len())).unwrap_or(self.text).matches('\n').count();
        u32::try_from(lines + 1).unwrap_or(u32::MAX)
    }

    /// All problems in the order of the file; none: all is well.
    pub(crate) fn finish(mut self) -> Result<(), Problems> {
        if self.problems.is_empty() {
            return Ok(());
        }
        self.problems.sort_by_key(|problem| (problem.line, problem.column));
        Err(Problems(self.problems))
    }
}

/// The text of a file, or where it is none.
pub(crate) fn text_of(path: &str, bytes: Vec<u8>) -> Result<String, Problems> {
    String::from_utf8(bytes).map_err(|err| {
        let at = err.utf8_error().valid_up_to();
        let byte = err.as_bytes()[at];
        let before = String::from_utf8_lossy(&err.as_bytes()[..at]);
        let mut source = Source::new(path, &before, &[]);
        source.wrong(at..at, format!("expected text in UTF-8, found the byte 0x{byte:02x}"));
        Problems(source.problems)
    })
}

/// What serde or the parser of TOML says, in our form: an unknown key gets its nearest relative.
pub(crate) fn toml_problems(path: &str, text: &str, edits: &[Edit], err: &toml::de::Error) -> Problems {
    let mut source = Source::new(path, text, edits);
    source.wrong(err.span().unwrap_or(0..0), reworded(err.message()));
    Problems(source.problems)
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

/// Types as people call them, not as the parser does.
fn in_words(message: String) -> String {
    const WORDS: &[(&str, &str)] = &[
        ("expected i64", "expected a whole number"),
        ("expected u64", "expected a whole number"),
        ("expected u32", "expected a whole number"),
        ("expected a string", "expected text"),
        ("expected a boolean", "expected true or false"),
        ("expected a sequence", "expected a list"),
        ("expected a map", "expected a table"),
    ];
    let message = WORDS.iter().fold(message, |message, (theirs, ours)| message.replace(theirs, ours));
    // `expected struct Load` names what nobody knows.
    match message.split_once("expected struct ") {
        Some((before, _)) => format!("{before}expected a table"),
        None => message,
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
        assert!(one_of("a story", "elephant", &names).ends_with("story39, story40)"));
        assert!(
            one_of("a story", "stroy7", &names[..9])
                .ends_with("\"story7\"? (story0, story1, story2, story3, story4, story5, story6, story7, story8)")
        );
    }
}
