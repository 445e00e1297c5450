//! The folders of `scenarios/`. A scenario can move between them without a change to its text.

use std::path::{Path, PathBuf};

/// A project's folder of scenarios.
pub(crate) const SCENARIOS: &str = "scenarios";
/// The subfolder for shrunk failures.
pub const REGRESSIONS: &str = "regressions";

/// The data file that a scenario in `directory` names: relative to the scenario, or else to `scenarios/`.
pub(crate) fn data_file(directory: &Path, file: &str) -> PathBuf {
    let beside = directory.join(file);
    let shared = directory.ancestors().find(|folder| folder.ends_with(SCENARIOS)).map(|top| top.join(file));
    shared.filter(|shared| !beside.exists() && shared.is_file()).unwrap_or(beside)
}

/// Whether a flat project may have this folder, given relative to `scenarios/`: it is the top, or holds regressions.
pub(crate) fn is_flat(below: &Path) -> bool {
    below.as_os_str().is_empty() || below.iter().any(|folder| folder == REGRESSIONS)
}
