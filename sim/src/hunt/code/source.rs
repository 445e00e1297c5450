//! Names for the lines of a source file that survive edits elsewhere in it. Pure.
//!
//! A name is `FILE FUNCTION HASH`, with a hash of the line's text. Functions are found by rustfmt's indentation.

use std::collections::HashMap;
use std::ops::Range;

/// The engine's sources in a checkout.
pub(crate) const ENGINE: &str = "engine/src/";

/// The start of the names of openraft's lines. Its generic code is compiled into the engine, so it has counters.
pub(crate) const OPENRAFT: &str = "openraft/";

/// The name of a source file of the engine or of openraft. None: the file belongs to another crate.
pub(crate) fn name_of_file(path: &str) -> Option<String> {
    let (folder, below) = path.rsplit_once("/src/")?;
    let folder = folder.rsplit('/').next()?;
    // A registry appends the version to the name.
    match folder.trim_end_matches(|letter: char| letter.is_ascii_digit() || ".-".contains(letter)) {
        "engine" => Some(below.to_string()),
        "openraft" => Some(format!("{OPENRAFT}{below}")),
        _ => None,
    }
}

/// A file of the engine without its unit tests. Lines are counted from 0.
#[derive(Debug)]
pub(crate) struct SourceFile {
    /// Below [`ENGINE`].
    pub path: String,
    /// Without their indentation.
    pub lines: Vec<String>,
    /// The outermost functions, in order.
    pub functions: Vec<Function>,
}

#[derive(Debug)]
pub(crate) struct Function {
    /// `FILE FUNCTION`.
    pub name: String,
    pub lines: Range<usize>,
}

impl SourceFile {
    pub(crate) fn new(path: &str, text: &str) -> SourceFile {
        let mut file = SourceFile { path: path.to_string(), lines: Vec::new(), functions: Vec::new() };
        let mut open: Option<(&str, usize, usize)> = None;
        for (at, line) in text.lines().take_while(|line| !line.ends_with("mod tests {")).enumerate() {
            let code = line.trim_ascii();
            let indent = line.len() - line.trim_ascii_start().len();
            open = open.or_else(|| Some((declared(code, "fn ")?, at, indent)));
            if let Some((name, start, _)) = open.take_if(|(.., own)| *own == indent && code.ends_with(['}', ';'])) {
                file.functions.push(Function { name: format!("{path} {name}"), lines: start..at + 1 });
            }
            file.lines.push(code.to_string());
        }
        file
    }

    pub(crate) fn function_at(&self, line: usize) -> Option<&Function> {
        self.functions.iter().find(|function| function.lines.contains(&line))
    }

    /// The name of each line that is code in a function.
    pub(crate) fn names(&self) -> Vec<Option<String>> {
        let mut names = vec![None; self.lines.len()];
        let mut repeats: HashMap<(&str, &str), u32> = HashMap::new();
        for function in &self.functions {
            for at in function.lines.clone().filter(|at| is_code(&self.lines[*at])) {
                let earlier = repeats.entry((&function.name, &self.lines[at])).or_default();
                names[at] = Some(function.name_of(&self.lines[at], *earlier));
                *earlier += 1;
            }
        }
        names
    }
}

impl Function {
    /// The name of a line that follows so many `earlier` ones with the same text.
    pub(crate) fn name_of(&self, line: &str, earlier: u32) -> String {
        format!("{} {:05x}", self.name, (crc32fast::hash(line.as_bytes()) ^ earlier) & 0xf_ffff)
    }
}

/// Whether a line without indentation is more than a comment, an attribute or brackets.
pub(crate) fn is_code(line: &str) -> bool {
    !line.starts_with("//") && !line.starts_with('#') && line.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

/// The name that a line declares with this keyword, such as `fn `.
pub(crate) fn declared<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(keyword).filter(|_| is_code(line))?;
    rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().filter(|name| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_of_the_engine_and_of_openraft_have_names() {
        assert_eq!(name_of_file("engine/src/log/mod.rs").unwrap(), "log/mod.rs");
        assert_eq!(name_of_file("/src/x/openraft-0.10.2/src/engine/mod.rs").unwrap(), "openraft/engine/mod.rs");
        assert_eq!(name_of_file("/src/x/openraft-rt-0.10.2/src/lib.rs"), None);
    }

    #[test]
    fn a_line_keeps_its_name_when_it_moves_and_equal_lines_have_two() {
        let text = "trait T {\n    fn a();\n    async fn b(\n    ) {\n        x();\n        x();\n    }\n}\nmod tests {\nfn c() {}";
        let file = SourceFile::new("f.rs", text);
        let functions = Vec::from_iter(file.functions.iter().map(|one| (one.name.as_str(), one.lines.clone())));
        assert_eq!(functions, [("f.rs a", 1..2), ("f.rs b", 2..7)]);

        let names = file.names();
        assert_ne!(names[4], names[5]);
        assert_eq!(SourceFile::new("f.rs", &text.replace(") {\n", ") {\n        y();\n")).names()[5..], names[4..]);
    }
}
