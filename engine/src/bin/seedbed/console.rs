//! Standard output has a command's results. Standard error has everything else.

use std::ffi::OsStr;
use std::fmt::Display;
use std::io::Write;

use engine::error::{Error, Result};

/// Writes to standard output, without adding a line end.
pub fn print(text: impl Display) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.to_string().as_bytes()).and_then(|()| out.flush()).map_err(|err| Error::io(&err, "print"))
}

/// Writes to standard error, without adding a line end. A failure to do so stops no command.
pub fn print_aside(text: impl Display) {
    let _ = std::io::stderr().write_all(text.to_string().as_bytes());
}

pub fn note(text: impl Display) {
    print_aside(format!("seedbed: {text}\n"));
}

pub fn warn(text: impl Display) {
    note(format!("warning: {text}"));
}

/// `word` as one word of a shell command.
pub fn shell_word(word: impl AsRef<OsStr>) -> String {
    let text = word.as_ref().to_string_lossy();
    if text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// "1 node", "3 nodes"
pub fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}
