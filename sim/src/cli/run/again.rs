//! `sim run --failed`: chooses the failures of an earlier sweep.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::cli::show;
use crate::outcome::Outcome;
use crate::report::directory::{read_outcome, read_run, read_summary};
use crate::sweep::failed::{self, Failed, Repeat};
use crate::sweep::project::Project;
use crate::text::near;

/// The failures that run again.
pub(super) struct Again {
    /// The directory of the earlier sweep.
    pub(super) sweep: PathBuf,
    pub(super) failures: Vec<(Failed, Repeat)>,
    /// The number of failures whose plan is neither in a run directory nor given by a scenario.
    pub(super) lost: u64,
}

impl Again {
    /// The failures of the `named` sweep, or of the last one. The new sweep will clear the directory `out`.
    pub(super) fn read(project: &Project, named: Option<&str>, out: Option<&Path>) -> Result<Again, String> {
        let sweep = match named {
            Some(_) => show::directory(project, named)?,
            None => failed::last_sweep(project).ok_or("no sweep has run here yet; name the directory of one")?,
        };
        let all = failed::read(&sweep)?;
        let fault = match read_outcome(&sweep) {
            Some(Outcome::Pass) => None,
            Some(outcome) => Some(format!("failed as a whole ({outcome})")),
            // It was killed, or its disk was full. The list may then lack a failure.
            None => read_summary(&sweep).is_err().then(|| "has not ended".to_string()),
        };
        if let Some(fault) = fault.filter(|_| all.is_empty()) {
            let command = read_run(&sweep).map(|run| format!(": {}", run.command)).unwrap_or_default();
            let sweep = near(&sweep);
            return Err(format!("{sweep} {fault}, and has no seed to repeat; run it again{command}"));
        }
        let failures: Vec<_> = all.iter().filter_map(|one| Some((one.clone(), one.repeat(project)?))).collect();

        let out = out.and_then(|out| fs::canonicalize(out).ok());
        for (_, repeat) in &failures {
            if let (Repeat::Kept(kept), Some(out)) = (repeat, &out)
                && fs::canonicalize(kept).is_ok_and(|kept| kept.parent() == Some(out.as_path()))
            {
                return Err(format!("--out would remove {}, the only copy of its plan", near(kept)));
            }
        }
        Ok(Again { sweep, lost: (all.len() - failures.len()) as u64, failures })
    }

    /// The scenario files that the failures need.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let files = self.failures.iter().filter_map(|(_, repeat)| match repeat {
            Repeat::File(file) => Some(file.clone()),
            Repeat::Generated | Repeat::Kept(_) => None,
        });
        Vec::from_iter(BTreeSet::from_iter(files))
    }
}
