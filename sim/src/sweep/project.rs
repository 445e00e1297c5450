//! A project is a folder with `scenarios/` and `snapshots/`. This module finds it, and the scenarios that a user names.

mod listing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{self, Component, Path, PathBuf};
use std::process::Command;

use super::pool;
use crate::report::directory::{REPRO, read_repro, seed_directories};
use crate::report::program;
use crate::scenario::Scenario;
use crate::scenario::file::{Cells, Check, is_other_toml};
use crate::scenario::folders::{SCENARIOS, is_flat};
use crate::scenario::position::{Problems, beside, one_of};
use crate::text::near;
pub(crate) use listing::{Listing, Listings};

/// A directory with `scenarios/`.
#[derive(Clone, Debug)]
pub struct Project {
    /// That directory.
    pub root: PathBuf,
}

impl Project {
    /// The nearest project at or above `from`.
    pub fn find(from: &Path) -> Result<Project, String> {
        let root = from.ancestors().find(|directory| directory.join(SCENARIOS).is_dir());
        match root {
            Some(root) => Ok(Project { root: root.to_path_buf() }),
            None => Err(format!("there is no directory `scenarios` in {} or above it", from.display())),
        }
    }

    /// The project that has this scenario file in `scenarios/` or below it.
    ///
    /// Snapshots are found by name. So a file in a subfolder has no project if another scenario has its name.
    pub(crate) fn of_file(file: &Path) -> Option<Project> {
        let file = absolute(file);
        let owner = |file: &Path| {
            let project = Project::find(file.parent()?).ok()?;
            let top = project.root.join(SCENARIOS);
            let below = file.parent()?.strip_prefix(&top).ok()?;
            let is_namesake = |other: &PathBuf| !is_same(other, file) && !is_other_toml(other);
            (is_flat(below) || !project.files_named_like(file).iter().any(is_namesake)).then_some(project)
        };
        owner(&file).or_else(|| owner(&fs::canonicalize(&file).ok()?))
    }

    /// The project that a run directory, or a file of a kept seed, came from. It must still have the scenario.
    pub(crate) fn of_run(path: &Path) -> Option<Project> {
        let path = absolute(path);
        let seed = if path.is_dir() { seed_directories(&path).ok()?.pop()? } else { path.parent()?.to_path_buf() };
        let repro = read_repro(&seed).ok()?;
        // The project around the directory is first: it may be a copy of the recorded one.
        let recorded = (!repro.project.is_empty()).then(|| Project { root: PathBuf::from(&repro.project) });
        let mut candidates = Project::find(&seed).ok().into_iter().chain(recorded);
        candidates.find(|project| project.root.is_dir() && project.locate(&repro.source).is_file())
    }

    /// The scenario file that a run recorded as `source`. It may have moved to another folder of `scenarios/` since.
    pub(crate) fn locate(&self, source: &str) -> PathBuf {
        let recorded = self.root.join(source);
        if recorded.exists() || !recorded.starts_with(self.root.join(SCENARIOS)) {
            return recorded;
        }
        let is_scenario = |file: &PathBuf| !is_other_toml(file);
        self.files_named_like(&recorded).into_iter().find(is_scenario).unwrap_or(recorded)
    }

    /// The scenario files in `scenarios/` and its subfolders, sorted by name. Two files of one name are an error.
    pub fn files(&self) -> Result<Vec<PathBuf>, String> {
        let listing = Listing::of(self)?;
        Ok(listing.files().filter(|file| listing.is_scenario(file)).cloned().collect())
    }

    /// The files in and below `scenarios/` that have the file name of `file`.
    fn files_named_like(&self, file: &Path) -> Vec<PathBuf> {
        files_where(&self.root.join(SCENARIOS), &|name| Some(name) == file.file_name()).unwrap_or_default()
    }

    /// The files that the user names, each by name, pattern, folder or path; all if none is named.
    pub fn select(&self, named: &[String]) -> Result<Vec<PathBuf>, String> {
        if named.is_empty() {
            return self.files();
        }
        // Reports, run directories and snapshots go by the name.
        let mut selected: BTreeMap<Option<OsString>, PathBuf> = BTreeMap::new();
        let mut listings = Listings::default();
        for name in named {
            for file in self.matching(name, &mut listings)? {
                let other = selected.entry(file.file_stem().map(ToOwned::to_owned)).or_insert_with(|| file.clone());
                if *other != file && !is_same(other, &file) {
                    return Err(self.same_name(other, &file));
                }
            }
        }
        Ok(selected.into_values().collect())
    }

    /// The files that one argument names: at least one.
    fn matching(&self, name: &str, listings: &mut Listings) -> Result<Vec<PathBuf>, String> {
        let path = Path::new(name);
        if is_path(name) && path.is_file() {
            return Ok(vec![absolute(path)]);
        }

        // First the project's own scenarios, then any files, then the project that the path leads into.
        let mut found = listings.matching(self, name)?;
        if found.is_empty() && is_path(name) {
            // A wildcard matches no hidden file or folder.
            let is_named = |part: &Path| path.iter().any(|named| Some(named) == part.file_name());
            let is_visible = |file: &Path| file.ancestors().all(|part| !is_hidden(part) || is_named(part));
            let on_disk = glob::glob(name).into_iter().flatten().flatten();
            found = on_disk.filter(|file| is_toml(file) && is_visible(file)).map(|file| absolute(&file)).collect();
        }
        if found.is_empty()
            && is_path(name)
            && let Ok(other) = Project::find(&absolute(path))
        {
            found = listings.matching(&other, &other.relative(&absolute(path)))?;
        }
        if !found.is_empty() {
            return Ok(found);
        }

        Err(if name.contains(['*', '?', '[']) {
            format!("no scenario matches the pattern \"{name}\"")
        } else if !is_path(name) {
            let files = self.files().unwrap_or_default();
            one_of("a scenario", name, &Vec::from_iter(files.iter().filter_map(|file| file.file_stem()?.to_str())))
        } else if path.is_dir() {
            format!("{name} is a folder: name a file in it, or all with '{}'", path.join("*.toml").display())
        } else {
            format!("there is no file {name}{}", beside(path))
        })
    }

    fn same_name(&self, one: &Path, other: &Path) -> String {
        let (one, other) = (self.shown(one), self.shown(other));
        format!("{one} and {other} have the same name: rename one, because snapshots and reports go by the name")
    }

    /// Reads scenario files, `jobs` at a time. The error has the problems of all of them, each once.
    pub(crate) fn read_scenarios(&self, files: &[PathBuf], jobs: usize) -> Result<Vec<Scenario>, Problems> {
        self.read_cells(&Vec::from_iter(files.iter().map(|file| (file.as_path(), Cells::All))), jobs)
    }

    /// The same for some cells of each file.
    pub(crate) fn read_cells(&self, files: &[(&Path, Cells<'_>)], jobs: usize) -> Result<Vec<Scenario>, Problems> {
        let read =
            |(file, cells): &(&Path, Cells<'_>)| Scenario::read_cells(file, &self.shown(file), Check::DryRun, *cells);
        let mut scenarios = Vec::new();
        let mut problems = Vec::new();
        for result in in_order(files, jobs, &read) {
            match result {
                Ok(scenario) => scenarios.push(scenario),
                Err(Problems(found)) => problems.extend(found),
            }
        }
        // Scenarios that share an SQL file share its mistakes.
        let mut seen = std::collections::BTreeSet::new();
        problems.retain(|problem| seen.insert(problem.to_string()));
        if problems.is_empty() { Ok(scenarios) } else { Err(Problems(problems)) }
    }

    /// A path for display. It is relative to the project if the working directory is inside it.
    pub fn shown(&self, path: &Path) -> String {
        let works_inside = std::env::current_dir().is_ok_and(|here| here.starts_with(&self.root));
        if works_inside { self.relative(path) } else { near(path) }
    }

    /// A path relative to the project, if it is in it.
    pub(crate) fn relative(&self, path: &Path) -> String {
        path.strip_prefix(&self.root).unwrap_or(path).display().to_string()
    }

    /// Whether the scenario's file is in this project.
    pub(crate) fn contains(&self, scenario: &Scenario) -> bool {
        scenario.project().is_some_and(|own| is_same(&self.root, &own.root))
    }

    /// Whether a command in the working directory finds this project.
    pub(crate) fn is_current(&self) -> bool {
        std::env::current_dir()
            .is_ok_and(|here| Project::find(&here).is_ok_and(|found| is_same(&self.root, &found.root)))
    }

    /// The argument that selects the scenario from the working directory: its name, or else its path.
    pub(crate) fn selector(&self, scenario: &Scenario) -> String {
        let (name, file) = (&scenario.name, scenario.file());
        let is_plain = !name.starts_with('-') && name != crate::search::generate::NAME;
        let is_listed = self.files_named_like(&file) == std::slice::from_ref(&file);
        if is_plain && is_listed && self.is_current() { name.clone() } else { near(&file) }
    }

    /// The top folder of the reviewed snapshots.
    pub fn snapshots(&self) -> PathBuf {
        self.root.join("snapshots")
    }

    /// The commit of HEAD, if this is a clone.
    pub fn commit(&self) -> Result<String, String> {
        let output = self.git(&["rev-parse", "HEAD"])?;
        Ok(output.trim().to_string())
    }

    /// The project's commit (`+` with changes), and the digest of the program. A fingerprint belongs to the latter.
    pub fn build(&self) -> String {
        let commit = self.commit().map_or_else(|_| "unknown".to_string(), |commit| commit.chars().take(12).collect());
        let changed = self.git(&["status", "--porcelain", "--untracked-files=no"]).is_ok_and(|out| !out.is_empty());
        format!("{commit}{}-{}", if changed { "+" } else { "" }, program::digest())
    }

    /// Runs git in the project, and returns its standard output.
    pub fn git(&self, arguments: &[&str]) -> Result<String, String> {
        let output = Command::new("git").arg("-C").arg(&self.root).args(arguments).output();
        let output = output.map_err(|err| format!("git cannot be started: {err}"))?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(format!("git {}: {}", arguments.join(" "), said.trim()));
        }
        String::from_utf8(output.stdout).map_err(|err| format!("git {}: {err}", arguments.join(" ")))
    }
}

impl Scenario {
    /// Its file, as an absolute path.
    pub(crate) fn file(&self) -> PathBuf {
        absolute(&self.directory.join(format!("{}.toml", self.name)))
    }

    /// The project whose snapshots it is compared with: see [`Project::of_file`].
    pub(crate) fn project(&self) -> Option<Project> {
        Project::of_file(&self.file())
    }
}

/// The result of `work` for each item, in their order. It runs on up to `jobs` threads.
pub(crate) fn in_order<T: Sync, R: Send>(items: &[T], jobs: usize, work: &(dyn Fn(&T) -> R + Sync)) -> Vec<R> {
    if jobs.min(items.len()) <= 1 {
        return items.iter().map(work).collect();
    }
    let mut results = BTreeMap::new();
    let numbered = |(at, item)| (at, work(item));
    pool::each(jobs.min(items.len()), items.iter().enumerate(), numbered, |done| results.extend([done]));
    results.into_values().collect()
}

/// Whether an argument is written as a path, and not as a name.
pub(crate) fn is_path(argument: &str) -> bool {
    argument.contains('/') || Path::new(argument).extension().is_some()
}

/// The path from the root and without `..`. Symbolic links stay, except before a `..`.
pub(crate) fn absolute(path: &Path) -> PathBuf {
    let whole = path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
    let mut resolved = PathBuf::new();
    for component in whole.components() {
        resolved.push(component);
        if component == Component::ParentDir {
            resolved = fs::canonicalize(&resolved).unwrap_or(resolved);
        }
    }
    resolved
}

/// The files below `top` with this extension, except hidden ones and those in hidden folders and run directories.
pub(crate) fn files_below(top: &Path, extension: &str) -> Result<Vec<PathBuf>, String> {
    files_where(top, &|name| Path::new(name).extension() == Some(extension.as_ref()))
}

/// The same for the files whose name `is_wanted`.
fn files_where(top: &Path, is_wanted: &dyn Fn(&OsStr) -> bool) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    let mut folders = VecDeque::from([top.to_path_buf()]);
    let top = fs::canonicalize(top).unwrap_or_default();
    let mut visited: BTreeSet<PathBuf> = top.ancestors().skip(1).map(Path::to_path_buf).collect();
    while let Some(folder) = folders.pop_front() {
        let unread = |err: std::io::Error| format!("{} cannot be read: {err}", folder.display());
        // A link may lead to a visited folder, or above the top. Links come last, so files keep real paths.
        if !visited.insert(fs::canonicalize(&folder).map_err(unread)?) {
            continue;
        }

        for entry in fs::read_dir(&folder).map_err(unread)? {
            // The folder has the type of each entry, so an ordinary file costs no system call.
            let entry = entry.map_err(unread)?;
            let (name, kind) = (entry.file_name(), entry.file_type().map_err(unread)?);
            if name.as_encoded_bytes().starts_with(b".") || kind.is_file() && !is_wanted(&name) {
                continue;
            }
            let path = entry.path();
            match kind.is_dir() || kind.is_symlink() && path.is_dir() {
                true if path.join(REPRO).exists() => {}
                true if kind.is_symlink() => folders.push_back(path),
                true => folders.push_front(path),
                false => files.extend(is_wanted(&name).then_some(path)),
            }
        }
    }
    Ok(files)
}

fn is_same(one: &Path, other: &Path) -> bool {
    fs::canonicalize(one).ok() == fs::canonicalize(other).ok()
}

/// Editors and macOS keep their own files under such names, as in `.#one.toml` and `._one.toml`.
pub(crate) fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "toml")
}
