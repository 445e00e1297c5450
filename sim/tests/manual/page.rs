//! Markdown pages: finding them, separating prose from code, and updating generated text.

use std::fs;
use std::path::{Path, PathBuf};

const GENERATED_START: &str = "<!-- generated from ";
const GENERATED_END: &str = "<!-- end of generated text -->";

pub struct Page {
    /// The path from the repository's root.
    pub name: String,
    pub text: String,
}

/// A fenced code block.
pub struct Block<'a> {
    /// The line of the opening fence, from 1.
    pub line: usize,
    pub language: &'a str,
    /// The line above the opening fence.
    pub above: &'a str,
    pub text: String,
}

impl<'a> Block<'a> {
    /// The parts of `<!-- LABEL: PATH -->` above the block.
    pub fn label(&self) -> Option<(&'a str, &'a str)> {
        self.above.strip_prefix("<!-- ")?.strip_suffix(" -->")?.split_once(": ")
    }

    pub fn is_project_file(&self) -> bool {
        self.label().is_some_and(|(label, _)| label.ends_with("project file"))
    }
}

pub fn without_snapshot_header(text: &str) -> &str {
    text.strip_prefix("---\n").and_then(|rest| rest.split_once("\n---\n")).map_or(text, |(_, body)| body)
}

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Reads a file by its path from the repository's root.
pub fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|err| panic!("{name}: {err}"))
}

/// The files that match a pattern below the repository's root.
pub fn files(pattern: &str) -> Vec<PathBuf> {
    let root = glob::Pattern::escape(root().to_str().unwrap());
    glob::glob(&format!("{root}/{pattern}")).unwrap().map(Result::unwrap).collect()
}

impl Page {
    pub fn read(name: &str) -> Page {
        Page { name: name.to_string(), text: read(name) }
    }

    /// The READMEs of the repository and its crates, and everything in the `docs` folders.
    pub fn all() -> Vec<Page> {
        let patterns = [
            "*.md",
            "engine/*.md",
            "scenarios/*.md",
            "sim/*.md",
            "sim/world/*.md",
            "engine/docs/**/*.md",
            "sim/docs/**/*.md",
        ];
        let paths = patterns.into_iter().flat_map(files);
        paths.map(|path| Page::read(path.strip_prefix(root()).unwrap().to_str().unwrap())).collect()
    }

    /// The lines outside code blocks, with their numbers.
    pub fn prose(&self) -> impl Iterator<Item = (usize, &str)> {
        let mut is_fenced = false;
        (1..).zip(self.text.lines()).filter(move |(_, line)| {
            let is_fence = line.starts_with("```");
            is_fenced ^= is_fence;
            !is_fenced && !is_fence
        })
    }

    pub fn blocks(&self) -> Vec<Block<'_>> {
        let mut blocks = Vec::new();
        let mut lines = (1..).zip(self.text.lines());
        let mut above = "";
        while let Some((line, text)) = lines.next() {
            if let Some(language) = text.strip_prefix("```") {
                let body = lines.by_ref().map(|(_, text)| text).take_while(|text| *text != "```");
                blocks.push(Block { line, language, above, text: body.flat_map(|text| [text, "\n"]).collect() });
            }
            above = text;
        }
        blocks
    }

    /// The text before the generated part, that part, and the text after it.
    pub fn around_generated(&self) -> (&str, &str, &str) {
        let find = |marker| self.text.find(marker).unwrap_or_else(|| panic!("{} lacks `{marker}`", self.name));
        let (start, end) = (find(GENERATED_START), find(GENERATED_END));
        let start = start + self.text[start..].find('\n').unwrap() + 1;
        (&self.text[..start], &self.text[start..end], &self.text[end..])
    }

    /// Fails unless the generated part equals `expected`. With `UPDATE_MANUAL` set, writes it instead.
    pub fn assert_generated(&self, expected: &str) {
        let (before, found, after) = self.around_generated();
        if found == expected {
            return;
        }
        if std::env::var_os("UPDATE_MANUAL").is_some() {
            return fs::write(root().join(&self.name), [before, expected, after].concat()).unwrap();
        }
        panic!(
            "{} is out of date. Run `UPDATE_MANUAL=1 cargo test --workspace --test manual`.\n{}",
            self.name,
            similar::TextDiff::from_lines(found, expected).unified_diff().context_radius(0)
        );
    }
}

/// A Markdown table. Cells must not contain an unescaped `|`; see [`cell`].
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: String = rows.into_iter().map(|row| format!("| {} |\n", row.join(" | "))).collect();
    format!("| {} |\n{}|\n{rows}", header.join(" | "), "|---".repeat(N))
}

/// Escapes text with code spans for a table's cell.
pub fn cell(text: &str) -> String {
    let escape = |(at, part): (usize, &str)| match at % 2 {
        0 => part.replace('*', "\\*").replace('<', "\\<"),
        _ => part.to_string(),
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`").replace('|', "\\|")
}
