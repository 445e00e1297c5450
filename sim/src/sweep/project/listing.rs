//! Finds a project's scenarios by name, pattern or folder. A project is listed once, however many names are looked up.
//!
//! Only its content shows whether a TOML file in a subfolder is a scenario. A listing opens just the files that a
//! caller asks about, so a command for one scenario reads no other.

use std::cell::OnceCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::{Project, files_below};
use crate::scenario::file::is_other_toml;
use crate::scenario::folders::{SCENARIOS, is_flat};

/// The projects that have been listed, by their root.
#[derive(Default)]
pub(crate) struct Listings(BTreeMap<PathBuf, Listing>);

impl Listings {
    /// The listing of `project`.
    pub(crate) fn of(&mut self, project: &Project) -> Result<&Listing, String> {
        Ok(match self.0.entry(project.root.clone()) {
            Entry::Occupied(listed) => listed.into_mut(),
            Entry::Vacant(unlisted) => unlisted.insert(Listing::of(project)?),
        })
    }

    /// The scenarios of `project` that have this name, or else match it as a pattern, or else are in this folder.
    pub(super) fn matching(&mut self, project: &Project, name: &str) -> Result<Vec<PathBuf>, String> {
        let has_scenarios = self.0.contains_key(&project.root) || project.root.join(SCENARIOS).is_dir();
        if name.is_empty() || !has_scenarios {
            return Ok(Vec::new());
        }
        let listing = self.of(project)?;
        listing.matching(name, &|file| listing.is_scenario(file))
    }
}

/// The TOML files in and below a project's `scenarios/`.
pub(crate) struct Listing {
    top: PathBuf,
    /// Sorted by file name.
    files: Vec<(OsString, PathBuf)>,
    /// Each name, with the position of a file that has it.
    ///
    /// A file's names are `x`, `fills/x`, `scenarios/fills/x` and, from before it was sorted into its folder, `scenarios/x`.
    /// Each may end in `.toml`.
    names: OnceCell<BTreeSet<(OsString, usize)>>,
}

impl Listing {
    /// Lists `project`. Two scenarios of one name are an error.
    pub(crate) fn of(project: &Project) -> Result<Listing, String> {
        let top = project.root.join(SCENARIOS);
        let with_name = |file: PathBuf| (file.file_name().unwrap_or_default().to_owned(), file);
        let mut files = Vec::from_iter(files_below(&top, "toml")?.into_iter().map(with_name));
        files.sort();

        let listing = Listing { top, files, names: OnceCell::new() };
        for namesakes in listing.files.chunk_by(|one, other| one.0 == other.0).filter(|files| files.len() > 1) {
            let mut scenarios = namesakes.iter().map(|(_, file)| file).filter(|file| listing.is_scenario(file));
            if let (Some(one), Some(other)) = (scenarios.next(), scenarios.next()) {
                return Err(project.same_name(one, other));
            }
        }
        Ok(listing)
    }

    /// Whether the listed `file` is a scenario. This may read it.
    pub(crate) fn is_scenario(&self, file: &Path) -> bool {
        file.strip_prefix(&self.top).ok().and_then(Path::parent).is_some_and(is_flat) || !is_other_toml(file)
    }

    /// All files, sorted by name.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.iter().map(|(_, file)| file)
    }

    /// The files `STEM.toml`.
    pub(crate) fn with_stem(&self, stem: &str) -> impl Iterator<Item = &PathBuf> + use<'_> {
        let wanted = OsString::from(format!("{stem}.toml"));
        let first = self.files.partition_point(|(name, _)| *name < wanted);
        self.files[first..].iter().take_while(move |(name, _)| *name == wanted).map(|(_, file)| file)
    }

    fn names(&self) -> &BTreeSet<(OsString, usize)> {
        self.names.get_or_init(|| {
            let mut names = BTreeSet::new();
            for (at, (bare, file)) in self.files.iter().enumerate() {
                let below = file.strip_prefix(&self.top).unwrap_or(file);
                let bare = Path::new(bare);
                let unsorted = if below.parent().is_some_and(is_flat) { below } else { bare };
                for name in [bare, below, &Path::new(SCENARIOS).join(below), &Path::new(SCENARIOS).join(unsorted)] {
                    names.extend([(name.into(), at), (name.with_extension("").into(), at)]);
                }
            }
            names
        })
    }

    /// The wanted files that have this name, or else match it as a pattern, or else are in this folder.
    pub(crate) fn matching(&self, name: &str, is_wanted: &dyn Fn(&Path) -> bool) -> Result<Vec<PathBuf>, String> {
        // The usual argument is a bare name, which needs no index.
        if self.with_stem(name).any(|file| self.is_scenario(file)) {
            return Ok(self.with_stem(name).filter(|file| is_wanted(file)).cloned().collect());
        }

        // The wanted files with a name that begins with `prefix` and `matches`. None if there is no such file.
        let beginning_with = |prefix: &str, matches: &dyn Fn(&Path) -> bool| {
            let names = self.names().range((OsString::from(prefix), 0)..);
            let names = names.take_while(|(name, _)| name.as_encoded_bytes().starts_with(prefix.as_bytes()));
            let found = BTreeSet::from_iter(names.filter(|(name, _)| matches(Path::new(name))).map(|(_, at)| *at));
            let found = found.into_iter().map(|at| &self.files[at].1).filter(|file| is_wanted(file));
            Some(Vec::from_iter(found.cloned())).filter(|found| !found.is_empty())
        };

        // Without `.` and doubled or trailing slashes.
        let path = PathBuf::from_iter(Path::new(name).components());
        let path = &*path.to_string_lossy();
        if let Some(exact) = beginning_with(path, &|other| other == Path::new(path)) {
            return Ok(exact);
        }

        let wrong = |err: glob::PatternError| format!("\"{name}\" is not a valid pattern: {}", err.msg);
        let pattern = glob::Pattern::new(name).map_err(wrong)?;
        let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
        let literal = name.split(['*', '?', '[']).next().unwrap_or_default();
        let matched = beginning_with(literal, &|other| pattern.matches_path_with(other, options));
        Ok(matched.or_else(|| beginning_with(&format!("{path}/"), &|_| true)).unwrap_or_default())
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
