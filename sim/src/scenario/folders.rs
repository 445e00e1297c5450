//! The folders of `scenarios/`. A scenario can move between them without a change to its text.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Action, Scenario};

/// A project's folder of scenarios.
pub(crate) const SCENARIOS: &str = "scenarios";
/// The subfolder for shrunk failures.
pub(crate) const REGRESSIONS: &str = "regressions";
/// The file of a [`DataIndex`], beside the copy of a scenario in a run directory.
pub(crate) const DATA_INDEX: &str = "kept-data.json";

/// What a recorded run read, and where the copies are.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct DataIndex {
    /// The digest of `plan.toml`.
    pub plan: String,
    /// By the name that the scenario uses.
    pub files: BTreeMap<String, KeptFile>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeptFile {
    /// Relative to the index.
    pub path: String,
    pub digest: String,
}

impl DataIndex {
    pub(crate) fn read(directory: &Path) -> Option<DataIndex> {
        serde_json::from_str(&std::fs::read_to_string(directory.join(DATA_INDEX)).ok()?).ok()
    }
}

/// The data file that a scenario in `directory` names: relative to the scenario, or else to `scenarios/`.
/// In a run directory, it is the kept copy.
pub(crate) fn data_file(directory: &Path, file: &str) -> PathBuf {
    if let Some(kept) = DataIndex::read(directory).and_then(|mut index| index.files.remove(file)) {
        return directory.join(kept.path);
    }
    let beside = directory.join(file);
    let shared = directory.ancestors().find(|folder| folder.ends_with(SCENARIOS)).map(|top| top.join(file));
    shared.filter(|shared| !beside.exists() && shared.is_file()).unwrap_or(beside)
}

/// Whether a flat project may have this folder, given relative to `scenarios/`: it is the top, or holds regressions.
pub(crate) fn is_flat(below: &Path) -> bool {
    below.as_os_str().is_empty() || below.iter().any(|folder| folder == REGRESSIONS)
}

/// Makes the paths of the data files relative to `folder`.
pub(crate) fn move_to(scenario: &mut Scenario, folder: &Path) -> Result<(), String> {
    let real = |path: &Path| path.canonicalize().map_err(|err| format!("{}: {err}", path.display()));
    let (old, new) = (scenario.directory.clone(), real(folder)?);
    let mut moved = Ok(());
    let mut change = |file: &mut String| {
        // Only the folder is resolved: the file may be a link into a store of large files.
        let path = data_file(&old, file);
        match real(path.parent().unwrap_or(&old)) {
            Ok(parent) => {
                *file = relative(&new, &parent).join(path.file_name().unwrap_or_default()).display().to_string()
            }
            Err(err) => moved = Err(err),
        }
    };
    scenario.each_listed_step(&mut |step| {
        if let Action::Load(load) = &mut step.action
            && load.dialect.content.is_none()
        {
            change(&mut load.file);
        }
    });
    scenario.cluster.store.iter_mut().for_each(|store| change(&mut store.file));
    scenario.directory = new;
    moved
}

/// The way from one absolute path to another.
pub(crate) fn relative(from: &Path, to: &Path) -> PathBuf {
    let common = from.components().zip(to.components()).take_while(|(one, other)| one == other).count();
    from.components().skip(common).map(|_| Component::ParentDir).chain(to.components().skip(common)).collect()
}
