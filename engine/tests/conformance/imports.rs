//! Finds the paths that Rust sources name. The tests of import directions in `engine` and `sim` share it.

use std::fs;
use std::path::{Path, PathBuf};

/// A source file.
pub struct Source {
    pub file: PathBuf,
    /// The path of its module.
    pub module: Vec<String>,
    pub text: String,
}

/// A path that a source names, made absolute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Use {
    pub line: usize,
    pub path: Vec<String>,
    /// Whether it begins at the crate; otherwise its first name is (perhaps) a library.
    pub is_inner: bool,
}

/// The modules of the library in `folder`, which is relative to the repository. Programs use a library from outside,
/// and are left out.
#[allow(clippy::disallowed_methods, reason = "reads the sources, is no part of the engine")]
pub fn sources(folder: &str) -> Vec<Source> {
    let shown = Path::new(folder);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(shown);
    let mut folders = vec![PathBuf::new()];
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let path = folder.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() {
                folders.push(path);
                continue;
            }
            if path.extension().is_none_or(|extension| extension != "rs") || path == Path::new("lib.rs") {
                continue;
            }
            let mut module: Vec<String> =
                path.with_extension("").iter().map(|name| name.to_str().unwrap().to_string()).collect();
            module.pop_if(|last| last == "mod");
            if module[0] == "bin" || module[0] == "main" {
                continue;
            }
            let text = String::from_utf8(fs::read(root.join(&path)).unwrap()).unwrap();
            sources.push(Source { file: shown.join(&path), module, text });
        }
    }
    assert!(!sources.is_empty(), "{folder} has no sources");
    sources.sort_by(|a, b| a.file.cmp(&b.file));
    sources
}

/// The paths that `text`, the source of `module`, names: those that begin at the crate, and the first names of all
/// others.
pub fn uses(text: &str, module: &[String]) -> Vec<Use> {
    let tokens = tokens(text);
    let mut found = Vec::new();
    // Modules written inside the file, and how deep in braces they are.
    let mut inner: Vec<(String, usize)> = Vec::new();
    let mut depth = 0;
    let mut at = 0;
    while at < tokens.len() {
        let (line, token) = (tokens[at].0, tokens[at].1.as_str());
        let before = at.checked_sub(1).map_or("", |before| tokens[before].1.as_str());
        let next = |ahead: usize| tokens.get(at + ahead).map_or("", |(_, token)| token.as_str());
        match token {
            "{" => depth += 1,
            "}" => {
                depth -= 1;
                inner.pop_if(|(_, opened)| *opened == depth);
            }
            "mod" if next(2) == "{" => inner.push((next(1).to_string(), depth)),
            "crate" | "super" | "self" if next(1) == "::" && before != "::" => {
                let mut base: Vec<String> = match token {
                    "crate" => Vec::new(),
                    _ => module.iter().cloned().chain(inner.iter().map(|(name, _)| name.clone())).collect(),
                };
                if token == "super" {
                    base.pop();
                }
                let mut rest = at + 2;
                while tokens.get(rest).is_some_and(|(_, token)| token == "super") {
                    base.pop();
                    rest += 2;
                }
                let in_use = before == "use";
                let mut paths = Vec::new();
                at = tree(&tokens, rest, base, in_use, &mut paths);
                found.extend(paths.into_iter().map(|path| Use { line, path, is_inner: true }));
                continue;
            }
            name if is_name(name) && before != "::" && before != "." && (next(1) == "::" || before == "use") => {
                let mut path = vec![name.to_string()];
                if next(1) == "::" && is_name(next(2)) {
                    path.push(next(2).to_string());
                }
                found.push(Use { line, path, is_inner: false });
            }
            _ => {}
        }
        at += 1;
    }
    // A path that only goes up to the crate root names no module.
    found.retain(|named| !named.path.is_empty());
    found
}

/// Reads the rest of a path, in a `use` with groups, from the token `at` on. Returns the position after it.
fn tree(
    tokens: &[(usize, String)],
    mut at: usize,
    base: Vec<String>,
    in_use: bool,
    out: &mut Vec<Vec<String>>,
) -> usize {
    let token = |at: usize| tokens.get(at).map_or("", |(_, token)| token.as_str());
    if in_use && token(at) == "{" {
        at += 1;
        while token(at) != "}" && at < tokens.len() {
            at = tree(tokens, at, base.clone(), in_use, out);
            if token(at) == "as" {
                at += 2;
            }
            if token(at) == "," {
                at += 1;
            }
        }
        return at + 1;
    }
    let mut path = base;
    match token(at) {
        // The module itself, or all that is in it.
        "self" | "*" => {}
        name if is_name(name) => path.push(name.to_string()),
        _ => {
            out.push(path);
            return at;
        }
    }
    at += 1;
    if token(at) == "::" && (is_name(token(at + 1)) || (in_use && ["{", "*"].contains(&token(at + 1)))) {
        return tree(tokens, at + 1, path, in_use, out);
    }
    out.push(path);
    at
}

fn is_name(token: &str) -> bool {
    token.starts_with(|first: char| first.is_alphabetic() || first == '_')
}

/// Names, `::` and single characters with their lines; no comments, no texts, no lifetimes.
fn tokens(text: &str) -> Vec<(usize, String)> {
    let chars: Vec<char> = text.chars().collect();
    let mut tokens = Vec::new();
    let mut line = 1;
    let mut at = 0;
    let starts = |at: usize, what: &str| what.chars().enumerate().all(|(n, c)| chars.get(at + n) == Some(&c));
    while at < chars.len() {
        let from = at;
        let c = chars[at];
        if starts(at, "//") {
            while at < chars.len() && chars[at] != '\n' {
                at += 1;
            }
        } else if starts(at, "/*") {
            let mut open = 0;
            loop {
                match () {
                    () if starts(at, "/*") => (open, at) = (open + 1, at + 2),
                    () if starts(at, "*/") => (open, at) = (open - 1, at + 2),
                    () => at += 1,
                }
                if open == 0 || at >= chars.len() {
                    break;
                }
            }
        } else if c == '"' {
            at += 1;
            while at < chars.len() && chars[at] != '"' {
                at += if chars[at] == '\\' { 2 } else { 1 };
            }
            at += 1;
        } else if c == 'r' && (starts(at, "r\"") || starts(at, "r#\"") || starts(at, "r##\"")) {
            let marks = chars[at + 1..].iter().take_while(|c| **c == '#').count();
            let end = format!("\"{}", "#".repeat(marks));
            at += marks + 2;
            while at < chars.len() && !starts(at, &end) {
                at += 1;
            }
            at += end.len();
        } else if c == '\'' {
            // A character, or a lifetime.
            if chars.get(at + 1) == Some(&'\\') {
                at += 3;
                while at < chars.len() && chars[at] != '\'' {
                    at += 1;
                }
                at += 1;
            } else {
                at += if chars.get(at + 2) == Some(&'\'') { 3 } else { 1 };
            }
        } else if c.is_alphanumeric() || c == '_' {
            while at < chars.len() && (chars[at].is_alphanumeric() || chars[at] == '_') {
                at += 1;
            }
            tokens.push((line, chars[from..at].iter().collect()));
        } else if starts(at, "::") {
            tokens.push((line, "::".to_string()));
            at += 2;
        } else {
            if !c.is_whitespace() {
                tokens.push((line, c.to_string()));
            }
            at += 1;
        }
        line += chars[from..at.min(chars.len())].iter().filter(|c| **c == '\n').count();
    }
    tokens
}
