//! Finds the files that no run uses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::project::{Listing, Listings, Project, absolute, files_below};
use crate::report::snapshot::{Kind, PENDING, Stored, cost_file, possible_scenarios};
use crate::scenario::Scenario;
use crate::text::command;

/// How a search for unused snapshots treats a snapshot that has the name of a TOML file which was not read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unread {
    /// The file is taken for its scenario. So a command for some scenarios opens no other.
    Trusted,
    /// The file is opened, because it may be no scenario.
    Opened,
}

/// A warning for each TOML file that is no scenario, among those that the arguments `named` select.
pub(crate) fn skipped(project: &Project, named: &[String]) -> Vec<String> {
    let Ok(listing) = Listing::of(project) else { return Vec::new() };
    let is_other = |file: &Path| !listing.is_scenario(file);
    let others: BTreeSet<PathBuf> = match named {
        [] => listing.files().filter(|file| is_other(file)).cloned().collect(),
        _ => named.iter().flat_map(|name| listing.matching(name, &is_other).unwrap_or_default()).collect(),
    };
    let warning =
        |file: &PathBuf| format!("warning: {} is skipped, because it has no key of a scenario", project.shown(file));
    others.iter().map(warning).collect()
}

/// A message for each unused snapshot, by its file.
pub(crate) fn messages(project: &Project, scenarios: &[Scenario], unread: Unread) -> BTreeMap<String, String> {
    let remove = command(&["review", "--unused"]);
    let with_message = |(file, why): (PathBuf, String)| {
        let file = project.shown(&file);
        let message = format!("the snapshot {file} {why}; rename it, move it, or remove it with `{remove}`");
        (file, message)
    };
    snapshots(project, &Vec::from_iter(scenarios), unread).into_iter().map(with_message).collect()
}

/// Each unused snapshot of the simulator, with the reason: its scenario does not exist, or is one of `scenarios` and does not use it.
pub(crate) fn snapshots(project: &Project, scenarios: &[&Scenario], unread: Unread) -> Vec<(PathBuf, String)> {
    let why = |source: Option<PathBuf>| {
        source.map_or("has no scenario".to_string(), |source| format!("is not used by {}", project.shown(&source)))
    };
    unused(project, scenarios, unread).into_iter().map(|(file, source)| (file, why(source))).collect()
}

/// The same snapshots, each with its scenario's file.
pub(crate) fn unused(project: &Project, scenarios: &[&Scenario], unread: Unread) -> Vec<(PathBuf, Option<PathBuf>)> {
    let folder = project.snapshots();
    let (Ok(snapshots), Ok(listing)) = (files_below(&folder, "snap"), Listing::of(project)) else { return Vec::new() };

    let mut used = BTreeSet::new();
    for scenario in scenarios {
        used.insert(cost_file(&folder, scenario));
        for seed in scenario.seeds_of_cells().chain(scenario.seeds.iter().copied()) {
            used.extend(Kind::ALL.into_iter().filter_map(|kind| kind.path(&folder, scenario, seed)));
        }
    }
    let read: BTreeSet<PathBuf> = scenarios.iter().map(|scenario| scenario.file()).collect();
    let is_source = |file: &&PathBuf| unread == Unread::Trusted || read.contains(*file) || listing.is_scenario(file);

    let mut unused = Vec::new();
    for file in snapshots.iter().filter(|file| !used.contains(*file)) {
        let mut sources = possible_scenarios(stem(file)).flat_map(|name| listing.with_stem(name));
        let source = match sources.find(is_source) {
            None => None,
            Some(source) if read.contains(source) => Some(source.clone()),
            Some(_) => continue,
        };
        if !is_foreign(file, source.is_some()) {
            unused.push((file.clone(), source));
        }
    }
    unused.sort();
    unused
}

/// Whether the simulator wrote this pending snapshot, for a scenario that its project no longer has.
pub(crate) fn has_lost_its_scenario(pending: &Path, listings: &mut Listings) -> bool {
    let pending = absolute(pending);
    let listing = pending.parent().and_then(|folder| listings.of(&Project::find(folder).ok()?).ok());
    let name = pending.file_name().unwrap_or_default().to_string_lossy();
    let is_gone = listing.is_some_and(|listing| {
        let names = name.strip_suffix(PENDING).into_iter().flat_map(possible_scenarios);
        !names.flat_map(|name| listing.with_stem(name)).any(|file| listing.is_scenario(file))
    });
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
