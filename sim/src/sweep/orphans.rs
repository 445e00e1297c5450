//! Finds the files that no run uses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::project::{Project, absolute, files_below};
use crate::report::snapshot::{Kind, Stored, cost_file, is_of, is_pending_of};
use crate::scenario::Scenario;
use crate::text::command;

/// A warning for each TOML file that is no scenario.
pub(crate) fn skipped(project: &Project) -> Vec<String> {
    let (_, mut others) = project.toml_files().unwrap_or_default();
    others.sort();
    let warning =
        |file: &PathBuf| format!("warning: {} is skipped, because it has no key of a scenario", project.shown(file));
    others.iter().map(warning).collect()
}

/// A message for each unused snapshot, by its file.
pub(crate) fn messages(project: &Project, scenarios: &[Scenario]) -> BTreeMap<String, String> {
    let remove = command(&["review", "--unused"]);
    let with_message = |(file, why): (PathBuf, String)| {
        let file = project.shown(&file);
        let message = format!("the snapshot {file} {why}; rename it, move it, or remove it with `{remove}`");
        (file, message)
    };
    snapshots(project, &Vec::from_iter(scenarios)).into_iter().map(with_message).collect()
}

/// Each unused snapshot of the simulator, with the reason: its scenario does not exist, or is one of `scenarios` and does not use it.
pub(crate) fn snapshots(project: &Project, scenarios: &[&Scenario]) -> Vec<(PathBuf, String)> {
    let why = |source: Option<PathBuf>| {
        source.map_or("has no scenario".to_string(), |source| format!("is not used by {}", project.shown(&source)))
    };
    unused(project, scenarios).into_iter().map(|(file, source)| (file, why(source))).collect()
}

/// The same snapshots, each with its scenario's file.
pub(crate) fn unused(project: &Project, scenarios: &[&Scenario]) -> Vec<(PathBuf, Option<PathBuf>)> {
    let folder = project.snapshots();
    let (Ok(mut snapshots), Ok(sources)) = (files_below(&folder, "snap"), project.files()) else { return Vec::new() };
    snapshots.sort();

    let mut used = BTreeSet::new();
    for scenario in scenarios {
        used.insert(cost_file(&folder, scenario));
        for seed in scenario.seeds_of_cells().chain(scenario.seeds.iter().copied()) {
            used.extend(Kind::ALL.into_iter().filter_map(|kind| kind.path(&folder, scenario, seed)));
        }
    }
    let read: BTreeSet<PathBuf> = scenarios.iter().map(|scenario| scenario.file()).collect();
    let sources: Vec<(&str, &PathBuf)> = sources.iter().map(|file| (stem(file), file)).collect();

    let mut unused = Vec::new();
    for file in snapshots.iter().filter(|file| !used.contains(*file)) {
        let name = stem(file);
        let source = match sources.iter().filter(|source| is_of(name, source.0)).max_by_key(|source| source.0.len()) {
            None => None,
            Some((_, source)) if read.contains(*source) => Some((*source).clone()),
            Some(_) => continue,
        };
        if !is_foreign(file, source.is_some()) {
            unused.push((file.clone(), source));
        }
    }
    unused
}

/// Whether the simulator wrote this pending snapshot, for a scenario that its project no longer has.
pub(crate) fn has_lost_its_scenario(pending: &Path) -> bool {
    let pending = absolute(pending);
    let sources = pending.parent().and_then(|folder| Project::find(folder).ok()?.files().ok());
    let name = pending.file_name().unwrap_or_default().to_string_lossy();
    let is_gone = sources.is_some_and(|sources| !sources.iter().any(|source| is_pending_of(&name, stem(source))));
    is_gone && !is_foreign(&pending, false)
}

/// Whether another tool wrote the file. Of a file with a scenario's name, only its header can show that.
fn is_foreign(file: &Path, has_scenario: bool) -> bool {
    let Ok(Some(stored)) = Stored::read(file) else { return false };
    let is_blank = stored.header.is_empty() && stored.text.trim().is_empty();
    let is_of_a_test = stored.value("expression").is_some();
    !is_blank && !stored.names_the_simulator() && (is_of_a_test || !has_scenario)
}

fn stem(file: &Path) -> &str {
    file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default()
}
