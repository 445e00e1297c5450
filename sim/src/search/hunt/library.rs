//! The written scenarios of a hunt. A file is read at its first turn: reading hundreds would take seconds.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

use crate::scenario::Scenario;
use crate::sweep::project::Project;

#[derive(Debug, Default)]
pub(crate) struct Library(BTreeMap<String, Written>);

#[derive(Debug, Default)]
struct Written {
    file: PathBuf,
    shown: String,
    scenario: OnceLock<Result<Scenario, String>>,
}

impl Library {
    pub(crate) fn of_files(project: &Project, files: &[PathBuf]) -> Library {
        let unread = |file: &PathBuf| {
            let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            (name, Written { file: file.clone(), shown: project.shown(file), scenario: OnceLock::new() })
        };
        Library(files.iter().map(unread).collect())
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Its SQL is only parsed, without a dry run.
    pub(crate) fn get(&self, name: &str) -> Result<&Scenario, String> {
        let Written { file, shown, scenario } =
            self.0.get(name).ok_or_else(|| format!("there is no scenario {name}"))?;
        scenario
            .get_or_init(|| Scenario::read_quickly(file, shown).map_err(|err| err.to_string()))
            .as_ref()
            .map_err(String::clone)
    }

    pub(crate) fn read_all(&self) {
        self.0.keys().for_each(|name| _ = self.get(name));
    }

    /// The checks that variations of the scenarios read so far go without.
    pub(crate) fn dropped_checks(&self) -> Vec<String> {
        self.0
            .values()
            .filter_map(|written| written.scenario.get()?.as_ref().ok())
            .flat_map(crate::plan::relax::dropped_checks)
            .collect()
    }

    /// The mistakes in the files that were read so far.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.0.values().filter_map(|written| written.scenario.get()?.as_ref().err().cloned()).collect()
    }

    /// The scenarios that are among the `changed` files, or name one of them as their data.
    pub(crate) fn affected_by(&self, changed: &[String]) -> Vec<String> {
        let is_affected = |written: &Written| {
            let text = std::fs::read_to_string(&written.file).unwrap_or_default();
            let names = |name: &str| text.contains(&format!("{name}\"")) || text.contains(&format!("{name}'"));
            let is_data = |name: &str| name.contains('.') && !name.ends_with(".rs") && names(name);
            changed.iter().any(|path| written.file.ends_with(path) || path.rsplit('/').next().is_some_and(is_data))
        };
        self.0.iter().filter(|(_, written)| is_affected(written)).map(|(name, _)| name.clone()).collect()
    }
}
