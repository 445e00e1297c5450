//! The list of a sweep's failures, which `sim run --failed` repeats. It also has the failures without a run directory.

use std::borrow::Cow;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::batch::Snapshots;
use super::project::{Project, absolute};
use super::{Case, Sweep, inputs};
use crate::outcome::Outcome;
use crate::plan::{Origin, Plan};
use crate::report::directory::{PLAN, RunFile, read_repro, read_run, read_summary, write};
use crate::report::policy::Policy;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::folders::SCENARIOS;
use crate::search::generate;
use crate::text::near;

/// The list in a sweep's directory, with one [`Failed`] in each line.
const LIST: &str = "failed.jsonl";
/// The file of a project that names the directory of its last sweep.
const LAST: &str = "target/sim-last";

/// A run that did not pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failed {
    pub scenario: String,
    pub seed: u64,
    pub profile: Profile,
    /// It ran under `--vary`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub varied: bool,
    /// It ran under `--allow slow`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_slow: bool,
    outcome: Outcome,
    /// The scenario's file, relative to the project. None if it is generated.
    source: Option<String>,
    /// See [`Case::variant`].
    variant: Option<String>,
    /// Its run directory, relative to the sweep's.
    directory: Option<String>,
}

/// Where the plan of a repeated failure comes from.
#[derive(Debug)]
pub(crate) enum Repeat {
    /// The project's scenario file, as it is now.
    File(PathBuf),
    Generated,
    /// The run directory: the plan is a variant, or its scenario is gone.
    Kept(PathBuf),
}

impl Sweep<'_> {
    /// The `run.json` of this sweep before it begins. `command` repeats it.
    pub(crate) fn run_file(&self, command: String) -> RunFile {
        RunFile::new(command, self.build.clone(), self.commit.clone())
    }

    /// Prepares the sweep's directory, and makes this the project's last sweep.
    pub(crate) fn begin(&self, run: &RunFile) -> Result<(), String> {
        self.directory.clear()?;
        self.directory.write_run(run)?;
        write(&self.directory.path.join(LIST), "")?;

        // With --out, a sweep also works in a read-only project, and leaves nothing in a folder that is no project.
        let root = &self.project.root;
        if root.join(SCENARIOS).is_dir() {
            let _ = fs::create_dir_all(root.join("target"));
        }
        let _ = fs::write(root.join(LAST), self.project.relative(&absolute(&self.directory.path)));
        Ok(())
    }

    /// Adds a failure to the list.
    pub(crate) fn list(&self, failed: &Failed) -> Result<(), String> {
        let path = self.directory.path.join(LIST);
        let line = serde_json::to_string(failed).map_err(|err| err.to_string())? + "\n";
        let file = OpenOptions::new().create(true).append(true).open(&path);
        let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
        written.map_err(|err| format!("{} cannot be written: {err}", path.display()))
    }

    /// The case that repeats a failure. The sweep must have the scenario of a [`Repeat::File`].
    pub(crate) fn repeat(&self, failed: &Failed, repeat: &Repeat) -> Result<Case<'_>, String> {
        let directory = match repeat {
            Repeat::Generated => return self.generate(failed.seed),
            Repeat::File(file) => {
                let scenario = self.scenarios.iter().find(|scenario| scenario.name == failed.scenario);
                let scenario = scenario.ok_or_else(|| format!("{} is not {}", near(file), failed.scenario))?;
                if failed.varied {
                    return Ok(self.varied_case(scenario, failed.seed));
                }
                return Ok(self.case(scenario, failed.seed, Snapshots::Compare));
            }
            Repeat::Kept(directory) => directory,
        };

        let plan = Plan::open(&directory.join(PLAN)).map_err(|problems| problems.to_string())?;
        let found = inputs::find(self.project, directory, &read_repro(directory)?, &plan)?;
        let snapshots = if found.scenario.is_some() { Snapshots::Compare } else { Snapshots::Ignore };
        let scenario = found.scenario.unwrap_or_else(|| Scenario {
            name: plan.scenario.clone(),
            directory: found.data,
            expect: plan.expect.clone(),
            ..Scenario::blank(1)
        });
        Ok(Case {
            scenario: Cow::Owned(scenario),
            is_generated: false,
            plan,
            variant: failed.variant.clone(),
            snapshots,
        })
    }
}

impl Failed {
    pub(super) fn of(project: &Project, case: &Case<'_>, outcome: Outcome, directory: Option<&Path>) -> Failed {
        Failed {
            scenario: case.scenario.name.clone(),
            seed: case.plan.seed,
            profile: case.plan.profile,
            varied: case.plan.origin == Origin::Varied,
            allows_slow: case.plan.allows_slow,
            outcome,
            source: (!case.is_generated).then(|| project.relative(&case.scenario.file())),
            variant: case.variant.clone(),
            directory: directory.and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned()),
        }
    }

    /// The warning that another program than `build` recorded this failure. Empty if it did not, or kept no record.
    pub(crate) fn advice(&self, build: &str) -> Vec<String> {
        let advise = |directory: &Path| Some(read_repro(directory).ok()?.advice(directory, build));
        self.directory.as_deref().map(Path::new).and_then(advise).unwrap_or_default()
    }

    /// The source of this failure's plan. None if it needs a run directory and has none.
    pub(crate) fn repeat(&self, project: &Project) -> Option<Repeat> {
        let by_seed = match &self.source {
            _ if self.variant.is_some() => None,
            Some(source) => Some(project.locate(source)).filter(|file| file.is_file()).map(Repeat::File),
            None => (self.scenario == generate::NAME).then_some(Repeat::Generated),
        };
        by_seed.or_else(|| self.directory.as_ref().map(PathBuf::from).filter(|path| path.is_dir()).map(Repeat::Kept))
    }
}

/// The directory of the project's last sweep.
pub(crate) fn last_sweep(project: &Project) -> Option<PathBuf> {
    Some(project.root.join(fs::read_to_string(project.root.join(LAST)).ok()?))
}

/// The failures of the sweep in `directory`, sorted by scenario and seed. Allowed vacuous seeds are left out.
pub(crate) fn read(directory: &Path) -> Result<Vec<Failed>, String> {
    let path = directory.join(LIST);
    let text = fs::read_to_string(&path).map_err(|err| {
        format!("{} cannot be read: {err}; name the directory of a sweep, or use `replay` for one seed", near(&path))
    })?;
    let mut all = Vec::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let failed: Failed = serde_json::from_str(line).map_err(|err| format!("{}:{number}: {err}", near(&path)))?;
        let kept = failed.directory.as_ref().map(|name| absolute(&directory.join(name)).display().to_string());
        all.push(Failed { directory: kept, ..failed });
    }

    let allow_vacuous = read_run(directory).is_some_and(|run| run.part().is_ok_and(|part| part.allows_vacuous));
    let policy = Policy { allow_vacuous, ..Policy::default() };
    let totals = read_summary(directory).map(|(summary, _)| summary.all().scenarios).unwrap_or_default();
    let allows = |scenario: &str| totals.get(scenario).map_or(allow_vacuous, |totals| policy.allows_vacuous(totals));
    all.retain(|failed| failed.outcome != Outcome::Vacuous || !allows(&failed.scenario));
    all.sort_by(|a, b| (&a.scenario, a.seed, &a.variant).cmp(&(&b.scenario, b.seed, &b.variant)));
    Ok(all)
}
