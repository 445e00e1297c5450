//! Text for a terminal: commands that can be pasted into a shell, and data without control characters.

use std::fmt::Write;
use std::path::Path;
use std::sync::OnceLock;

/// The program's name under Cargo, by its alias.
const UNDER_CARGO: &str = "cargo sim";

static PROGRAM: OnceLock<String> = OnceLock::new();

/// The program as it was called: `cargo sim` under Cargo, else the first word of its command line, quoted.
pub(crate) fn program() -> &'static str {
    PROGRAM.get_or_init(|| {
        if is_under_cargo() {
            return UNDER_CARGO.to_string();
        }
        let called = std::env::args_os().next().filter(|called| !called.is_empty());
        called.map_or_else(|| "sim".to_string(), |called| quoted(&called.to_string_lossy()))
    })
}

/// Makes commands name `sim`, although the running program is a test.
pub(crate) fn call_program_sim() {
    PROGRAM.get_or_init(|| if is_under_cargo() { UNDER_CARGO } else { "sim" }.to_string());
}

fn is_under_cargo() -> bool {
    let is_own_package = std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == env!("CARGO_PKG_NAME"));
    is_own_package && std::env::var_os("CARGO").is_some()
}

/// What calls this program from another folder, where a relative path or Cargo's alias may not work.
pub(crate) fn called_from(folder: &Path) -> String {
    let called = std::env::args_os().next().unwrap_or_default();
    let is_on_path = program() != UNDER_CARGO && !called.as_encoded_bytes().contains(&b'/');
    let here = std::env::current_dir().unwrap_or_default();
    if is_on_path || folder == here {
        return program().to_string();
    }
    let whole = std::path::absolute(&called).unwrap_or_else(|_| called.into());
    quoted(&whole.to_string_lossy())
}

/// The command that calls this program with `arguments`, ready for a shell.
pub(crate) fn command(arguments: &[impl AsRef<str>]) -> String {
    arguments.iter().fold(program().to_string(), |command, word| format!("{command} {}", quoted(word.as_ref())))
}

/// A command from a run directory, with the program named as it was called now.
pub(crate) fn recalled(stored: &str) -> String {
    format!("{} {}", program(), without_program(stored))
}

/// The arguments of a command that [`command`] made, still quoted.
pub(crate) fn without_program(command: &str) -> &str {
    if let Some(rest) = command.strip_prefix(UNDER_CARGO).and_then(|rest| rest.strip_prefix(' ')) {
        return rest;
    }
    // The first space outside quotes ends the program.
    let end = command.match_indices(' ').find(|(at, _)| shlex::split(&command[..*at]).is_some());
    end.map_or("", |(at, _)| &command[at + 1..])
}

/// One word for a shell. It has quotes only if it needs them.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "+-./:@_,".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_string();
    }
    match shlex::try_quote(word) {
        Ok(quoted) if !word.contains(is_control) => quoted.into_owned(),
        // Only `$'..'` spells a control character without containing it.
        _ => {
            let escape = |byte: u8| match byte {
                b' '..=b'~' if !matches!(byte, b'\'' | b'\\' | b'!') => char::from(byte).to_string(),
                _ => format!("\\{byte:03o}"),
            };
            format!("$'{}'", word.bytes().map(escape).collect::<String>())
        }
    }
}

/// A path that works from the working directory: relative if it is below it.
pub(crate) fn near(path: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    match path.strip_prefix(&here).unwrap_or(path).display().to_string() {
        path if path.is_empty() => ".".to_string(),
        path if path.starts_with('-') => format!("./{path}"),
        path => path,
    }
}

/// The top folder of the git repository around an absolute path.
pub(crate) fn repository_of(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.join(".git").exists())
}

/// A file's path from the top of its repository, as GitHub's annotations need it. `shown` is relative to the working
/// directory or to a folder above it, such as the project.
pub(crate) fn in_repository(shown: &str) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let file = here.ancestors().map(|folder| folder.join(shown)).find(|file| file.is_file());
    let below = file.as_deref().and_then(|file| file.strip_prefix(repository_of(file)?).ok());
    below.map_or_else(|| shown.to_string(), |below| below.display().to_string())
}

/// The text with each control character as an escape such as `\u001b`. Line feeds and tabs stay.
///
/// JSON has the same escapes, so a line of JSON keeps its value.
pub(crate) fn printable(text: &str) -> String {
    escaped(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// [`printable`] for a name or a title, which must stay on one line.
pub(crate) fn printable_line(text: &str) -> String {
    escaped(text, is_control)
}

/// Includes the characters that reverse the direction of text.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, needs_escape: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_word_as_it_was() {
        for word in ["a", "", "a b", "it's", "$(id) `id` \"x\"", "fill_*", "~", "größe", "a\u{1b}[2J'\\\n7\u{9b}ä"] {
            let script = format!("printf '<%s>' {}", quoted(word));
            assert!(!script.contains(is_control), "{script:?}");
            let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("<{word}>"), "{script}");
        }
        assert_eq!(quoted("target/sim/1/x@3"), "target/sim/1/x@3");
    }

    #[test]
    fn the_arguments_of_a_command_do_not_depend_on_the_program() {
        for program in ["cargo sim", "sim", "./bin/sim", "'/my tools/sim'", "\"/it's here/sim\""] {
            assert_eq!(without_program(&format!("{program} run 'a b' --seeds 1..2")), "run 'a b' --seeds 1..2");
        }
    }

    #[test]
    fn control_characters_are_escaped_and_json_keeps_its_value() {
        assert_eq!(printable("a\u{1b}[2J\r\n\tä\u{9b}\u{202e}"), "a\\u001b[2J\\u000d\n\tä\\u009b\\u202e");
        assert_eq!(printable_line("a\nb"), "a\\u000ab");
        let value = serde_json::json!("\\\u{7f}\u{9b}\u{1b}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&printable(&value.to_string())).unwrap(), value);
    }
}
