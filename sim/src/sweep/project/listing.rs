//! Finds a project's scenarios by name, pattern or folder. A project is listed once, however many names are looked up.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::Project;
use crate::scenario::folders::{SCENARIOS, is_flat};

/// The projects that have been listed, by their root.
#[derive(Default)]
pub(super) struct Listings(BTreeMap<PathBuf, Listing>);

impl Listings {
    /// The scenarios of `project` that have this name, or else match it as a pattern, or else are in this folder.
    pub(super) fn matching(&mut self, project: &Project, name: &str) -> Result<Vec<PathBuf>, String> {
        if name.is_empty() {
            return Ok(Vec::new());
        }
        match self.0.entry(project.root.clone()) {
            Entry::Occupied(listed) => listed.get().matching(name),
            Entry::Vacant(unlisted) => unlisted.insert(Listing::of(project)?).matching(name),
        }
    }
}

struct Listing {
    files: Vec<PathBuf>,
    /// Each name, with the position of a file that has it.
    ///
    /// A file's names are `x`, `fills/x`, `scenarios/fills/x` and, from before it was sorted into its folder, `scenarios/x`.
    /// Each may end in `.toml`.
    names: BTreeSet<(OsString, usize)>,
}

impl Listing {
    fn of(project: &Project) -> Result<Listing, String> {
        let top = project.root.join(SCENARIOS);
        let files = if top.is_dir() { project.files()? } else { Vec::new() };
        let mut names = BTreeSet::new();
        for (at, file) in files.iter().enumerate() {
            let below = file.strip_prefix(&top).unwrap_or(file);
            let bare = Path::new(file.file_name().unwrap_or_default());
            let unsorted = if below.parent().is_some_and(is_flat) { below } else { bare };
            for name in [bare, below, &Path::new(SCENARIOS).join(below), &Path::new(SCENARIOS).join(unsorted)] {
                names.extend([(name.into(), at), (name.with_extension("").into(), at)]);
            }
        }
        Ok(Listing { files, names })
    }

    fn matching(&self, name: &str) -> Result<Vec<PathBuf>, String> {
        // Without `.` and doubled or trailing slashes.
        let path = PathBuf::from_iter(Path::new(name).components());
        let path = &*path.to_string_lossy();
        if let Some(exact) = self.beginning_with(path, &|other| other == Path::new(path)) {
            return Ok(exact);
        }

        let wrong = |err: glob::PatternError| format!("\"{name}\" is not a valid pattern: {}", err.msg);
        let pattern = glob::Pattern::new(name).map_err(wrong)?;
        let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
        let literal = name.split(['*', '?', '[']).next().unwrap_or_default();
        let matched = self.beginning_with(literal, &|other| pattern.matches_path_with(other, options));
        Ok(matched.or_else(|| self.beginning_with(&format!("{path}/"), &|_| true)).unwrap_or_default())
    }

    /// The files with a name that begins with `prefix` and `matches`, in their order. None if there is no such file.
    fn beginning_with(&self, prefix: &str, matches: &dyn Fn(&Path) -> bool) -> Option<Vec<PathBuf>> {
        let names = self.names.range((OsString::from(prefix), 0)..);
        let names = names.take_while(|(name, _)| name.as_encoded_bytes().starts_with(prefix.as_bytes()));
        let found = BTreeSet::from_iter(names.filter(|(name, _)| matches(Path::new(name))).map(|(_, at)| *at));
        (!found.is_empty()).then(|| found.into_iter().map(|at| self.files[at].clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files are gone after the first name, so a second listing would find none.
    #[test]
    fn one_listing_answers_all_names() {
        let root = tempfile::tempdir().unwrap();
        let top = root.path().join(SCENARIOS);
        for file in ["a/s1.toml", "a/s10.toml", "a-b/s2.toml"].map(|file| top.join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "sql = 'SELECT 1'").unwrap();
        }

        let (project, mut listings) = (Project { root: root.path().to_path_buf() }, Listings::default());
        for (name, expected) in [
            ("s1", "s1"),
            ("scenarios//a/s10.toml", "s10"),
            ("s1*", "s1 s10"),
            ("*/s?", "s1 s2"),
            ("a", "s1 s10"),
            ("scenarios/a-b/", "s2"),
            ("s", ""),
        ] {
            let found = listings.matching(&project, name).unwrap();
            let found = Vec::from_iter(found.iter().map(|file| file.file_stem().unwrap().to_string_lossy()));
            assert_eq!(found.join(" "), expected, "{name}");
            let _ = std::fs::remove_dir_all(&top);
        }
    }
}
