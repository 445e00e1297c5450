//! What `--diff` aims at: the changed lines of the engine, and how close each other line is to them.
//!
//! A hunt prefers the entries that reach rare lines near the change. A changed constant stands for the lines that use
//! it.

mod patch;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io::Read;
use std::path::Path;

use self::patch::{Edit, Hunk, Patch};
use super::code::source::{ENGINE, SourceFile, declared, is_code};
use super::code::split_edge;
use crate::sweep::project::{Project, files_below};

/// The closeness of a changed line.
pub(crate) const CHANGED: f32 = 1.0;
/// That of the next line. It falls with the distance.
const BESIDE: f32 = 0.4;
/// That of any line of a changed function.
pub(crate) const IN_FUNCTION: f32 = 0.02;
/// That of any line of a changed file. It matters when no run reaches the function, or a type has changed.
const IN_FILE: f32 = 0.001;

const PATCH_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Default)]
pub(crate) struct Change {
    /// All changed files, also those outside of the engine.
    pub files: Vec<String>,
    /// The changed lines in functions of the engine, by file and number. Each has its name.
    pub lines: BTreeMap<(String, usize), String>,
    pub warnings: BTreeSet<String>,
    /// By the name of a line, a function or a file.
    closeness: HashMap<String, f32>,
}

impl Change {
    /// Reads a patch file, or compares the working tree with a git revision. `checkout` has the engine's sources.
    pub(crate) fn read(argument: &str, project: &Project, checkout: &Path) -> Result<Change, String> {
        let path = Path::new(argument);
        let patch = if path.exists() && !path.is_dir() { of_file(path)? } else { of_git(argument, project)? };

        let mut change = Change { files: patch.keys().cloned().collect(), ..Change::default() };
        let mut constants = BTreeSet::new();
        let sources = checkout.join(ENGINE);
        for (path, hunks) in patch.iter().filter(|(path, hunks)| is_product(path) && !hunks.is_empty()) {
            let Some((_, below)) = path.split_once(ENGINE) else { continue };
            match fs::read_to_string(sources.join(below)) {
                Ok(text) => constants.extend(change.add_file(below, &text, hunks)),
                Err(err) => {
                    change.warnings.insert(format!("{path} cannot be read, so the hunt aims at all of it: {err}"));
                    change.raise(below, IN_FILE);
                }
            }
        }

        // A constant has no code. The lines that use it stand for it.
        for path in if constants.is_empty() { Vec::new() } else { files_below(&sources, "rs")? } {
            let below = path.strip_prefix(&sources).unwrap_or(&path).to_string_lossy();
            let file = SourceFile::new(&below, &fs::read_to_string(&path).unwrap_or_default());
            for (line, text) in file.lines.iter().enumerate() {
                if text.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| constants.contains(word)) {
                    change.aim(&file, &file.names(), &Edit { line, text, is_present: true });
                }
            }
        }
        Ok(change)
    }

    pub(crate) fn touches_engine(&self) -> bool {
        !self.closeness.is_empty()
    }

    /// How close a feature is to the change, from 0 to [`CHANGED`].
    pub(crate) fn closeness(&self, feature: &str) -> f32 {
        let mut name = split_edge(feature).0;
        loop {
            match (self.closeness.get(name), name.rsplit_once(' ')) {
                (Some(closeness), _) => return *closeness,
                (None, Some((wider, _))) => name = wider,
                (None, None) => return 0.0,
            }
        }
    }

    /// Returns the names of the constants that the hunks change.
    fn add_file(&mut self, below: &str, text: &str, hunks: &[Hunk]) -> Vec<String> {
        let file = SourceFile::new(below, text);
        let names = file.names();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let mut constants = Vec::new();
        for hunk in hunks {
            let (edits, is_applied) = hunk.locate(&lines);
            if !is_applied {
                self.warnings.insert(format!("the patch is not applied to {ENGINE}{below}"));
            }
            for edit in edits.iter().filter(|edit| is_code(edit.text) && edit.line < names.len()) {
                self.aim(&file, &names, edit);
                constants.extend(declared(edit.text, "const ").filter(|name| *name != "fn").map(str::to_string));
                if let Some(name) = names[edit.line].clone().filter(|_| edit.is_present) {
                    self.lines.insert((format!("{ENGINE}{below}"), edit.line + 1), name);
                }
            }
        }
        constants
    }

    fn aim(&mut self, file: &SourceFile, names: &[Option<String>], edit: &Edit<'_>) {
        self.raise(&file.path, IN_FILE);
        let Some(function) = file.function_at(edit.line) else { return };
        self.raise(&function.name, IN_FUNCTION);
        if !edit.is_present {
            // The corpus may still know the line that was removed.
            self.raise(&function.name_of(edit.text, 0), CHANGED);
        }
        for line in function.lines.clone() {
            let Some(name) = &names[line] else { continue };
            let beside = (BESIDE / line.abs_diff(edit.line).max(1) as f32).max(IN_FUNCTION);
            self.raise(name, if line == edit.line { CHANGED } else { beside });
        }
    }

    fn raise(&mut self, name: &str, closeness: f32) {
        let known = self.closeness.entry(name.to_string()).or_default();
        *known = known.max(closeness);
    }
}

/// Whether a file is Rust that is not only for tests.
fn is_product(path: &str) -> bool {
    let is_test = |part: &str| ["tests", "testing", "scripts"].iter().any(|end| part.ends_with(end));
    path.strip_suffix(".rs").is_some_and(|path| !path.rsplit('/').take_while(|part| *part != "src").any(is_test))
}

fn of_file(path: &Path) -> Result<Patch, String> {
    let mut bytes = Vec::new();
    let read = fs::File::open(path).and_then(|file| file.take(PATCH_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|err| format!("it cannot be read: {err}"))? as u64 > PATCH_BYTES_MAX {
        return Err(format!("the limit for a patch is {} MiB", PATCH_BYTES_MAX >> 20));
    }
    patch::parse(&encoding_rs::UTF_8.decode(&bytes).0)
}

/// The changes since the branch left `base`, with those that are not committed. Only the engine's files have hunks.
fn of_git(base: &str, project: &Project) -> Result<Patch, String> {
    let commit = project.git(&["rev-parse", "--verify", "--end-of-options", &format!("{base}^{{commit}}")]);
    let commit = commit.map_err(|err| format!("expected a patch file or a commit that this clone has ({err})"))?;
    // A shallow clone may lack the common ancestor.
    let from = project.git(&["merge-base", commit.trim(), "HEAD"]).unwrap_or(commit);

    let diff = ["diff", "--relative", "--no-color", "--no-ext-diff", "--no-prefix", from.trim()];
    let mut patch = patch::parse(&project.git(&[&diff[..], &["--", ENGINE]].concat())?)?;
    for path in project.git(&[&diff[..], &["--name-only", "-z", "--"]].concat())?.split_terminator('\0') {
        patch.entry(path.to_string()).or_default();
    }
    let untracked = project.git(&["ls-files", "--others", "--exclude-standard", "-z", "--", ENGINE, "scenarios"])?;
    for path in untracked.split_terminator('\0') {
        let text = is_product(path).then(|| fs::read_to_string(project.root.join(path)).unwrap_or_default());
        let lines = text.unwrap_or_default().lines().map(|line| ('+', line.trim().to_string())).collect();
        patch.insert(path.to_string(), vec![Hunk { start: 0, lines }]);
    }
    Ok(patch)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const BEFORE: &str = "fn f() {\n    far();\n    near();\n    old();\n}\nfn g() {}\n";

    /// A change of line 4, and the names of the lines before that change.
    pub(crate) fn change() -> (Change, Vec<String>) {
        let patch = patch::parse("+++ f\n@@ -4 +4 @@\n-    old();\n+    new();\n").unwrap();
        let mut change = Change::default();
        change.add_file("f.rs", &BEFORE.replace("old", "new"), &patch["f"]);
        (change, SourceFile::new("f.rs", BEFORE).names().into_iter().flatten().collect())
    }

    #[test]
    fn coverage_from_before_a_change_is_ranked_by_its_distance() {
        let (change, names) = change();
        let closeness = Vec::from_iter(names[1..].iter().map(|name| change.closeness(&format!("{name}+2"))));
        assert_eq!(closeness, [BESIDE / 2.0, BESIDE, CHANGED, IN_FILE]);
        assert_eq!(["f.rs f 00000", "g.rs f 00000"].map(|name| change.closeness(name)), [IN_FUNCTION, 0.0]);
        assert_eq!(Vec::from_iter(change.lines.into_keys()), [("engine/src/f.rs".to_string(), 4)]);
    }
}
