//! `sim show`

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;

use super::{Ended, Failure, here, project_for, say};
use crate::outcome::Outcome;
use crate::report::directory::{REPRO, RunFile, read_outcome, read_repro, read_run, seed_directories};
use crate::report::index::INDEX;
use crate::report::text::{FailureScreen, outcomes, seconds};
use crate::report::timeline::TIMELINE;
use crate::run::invariant;
use crate::search::generate;
use crate::sweep::project::{Project, absolute};
use crate::text::{command, near, recalled, without_program};

#[derive(Debug, Args)]
pub(super) struct Show {
    /// A run directory, or the number of a run in target/sim [default: the last run].
    run: Option<String>,
}

impl Show {
    pub(super) fn run(self) -> Ended {
        let project = project_for(self.run.as_slice()).or_else(|_| here())?;
        let path = directory(&project, self.run.as_deref()).map_err(Failure::usage)?;
        let seeds = seed_directories(&path).map_err(Failure::usage)?;
        if let Some(run) = read_run(&path) {
            tell_run(&project.shown(&path), &run, read_outcome(&path));
            if path.join(INDEX).is_file() {
                say(format!("  page        {}/{INDEX}", project.shown(&path)));
            }
        }
        if seeds.is_empty() {
            say("no seed has failed, so none has files");
            return Ok(Outcome::Pass);
        }
        let mut repros = Vec::new();
        for directory in seeds {
            repros.push((read_repro(&directory).map_err(Failure::usage)?, directory));
        }
        let worst = Outcome::worst(repros.iter().map(|(repro, _)| repro.report.outcome));
        repros.sort_by_key(|(repro, _)| repro.report.outcome == worst);
        if let Some(((last, directory), others)) = repros.split_last() {
            for (repro, directory) in others {
                let (at, report) = (project.shown(directory), &repro.report);
                say(format!("{} with seed {}: {} ({at})", repro.scenario, repro.seed, report.outcome));
            }
            let (shown, replay) = (project.shown(directory), replay(&last.command, &last.scenario, directory));
            if last.report.outcome == Outcome::Pass {
                say(format!(
                    "{} with seed {}: pass after {} of virtual time, fingerprint {}",
                    last.scenario,
                    last.seed,
                    seconds(last.report.virtual_ms),
                    last.report.fingerprint,
                ));
                say(format!("  files       {shown}"));
                if directory.join(TIMELINE).is_file() {
                    say(format!("  timeline    {shown}/{TIMELINE}"));
                }
                say(format!("  replay      {replay}"));
            } else {
                let screen = FailureScreen {
                    scenario: &last.scenario,
                    seed: last.seed,
                    cell: last.cell.as_deref(),
                    report: &last.report,
                    directory: Some(&shown),
                    replay: if invariant::has_failed(&last.report) { &last.command } else { &replay },
                    alike: 1,
                };
                screen.lines().iter().for_each(say);
            }
        }
        Ok(Outcome::Pass)
    }
}

/// The command that replays a kept seed from the working directory: the `stored` one if it works here.
pub(super) fn replay(stored: &str, scenario: &str, directory: &Path) -> String {
    let words = shlex::split(without_program(stored)).unwrap_or_default();
    let is_at_home = || Project::of_run(directory).is_some_and(|project| project.is_current());
    let works = |what: &String| {
        let is_known = what == scenario && what != super::removed::LONG || Path::new(what).exists();
        what == generate::NAME || is_known && is_at_home()
    };
    match words.get(1).is_some_and(works) {
        true => recalled(stored),
        false => command(&["replay", &near(&absolute(directory))]),
    }
}

/// What the sweep was, and how it ended.
fn tell_run(at: &str, run: &RunFile, worst: Option<Outcome>) {
    let ended = match &run.summary {
        None => "it is still running, or was killed".to_string(),
        Some(summary) => {
            let counts: BTreeMap<Outcome, u64> =
                serde_json::from_value(summary["outcomes"].clone()).unwrap_or_default();
            let verdict = match worst {
                _ if run.interrupted => "; interrupted".to_string(),
                Some(Outcome::Pass) if counts.keys().any(|it| *it != Outcome::Pass) => "; the sweep passed".to_string(),
                Some(worst) if worst != Outcome::Pass && !counts.contains_key(&worst) => {
                    format!("; the sweep failed ({worst})")
                }
                _ => String::new(),
            };
            outcomes(&counts) + &verdict
        }
    };
    say(format!("{at}: {ended}\n  command     {}\n  build       {}", recalled(&run.command), run.build));
}

/// The directory that the user means.
pub(super) fn directory(project: &Project, named: Option<&str>) -> Result<PathBuf, String> {
    let runs = project.root.join("target").join("sim");
    let Some(named) = named else {
        let none = || format!("there is no run in {} yet", near(&runs));
        let entries = std::fs::read_dir(&runs).map_err(|_| none())?;
        let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u64>().ok());
        let last = numbers.max().ok_or_else(none)?;
        return Ok(runs.join(last.to_string()));
    };
    // A file of a kept seed, such as its plan or its timeline, stands for its directory.
    let given = Path::new(named);
    let folder = absolute(given)
        .parent()
        .filter(|folder| given.is_file() && folder.join(REPRO).is_file())
        .map(Path::to_path_buf);
    [folder.unwrap_or_else(|| given.to_path_buf()), runs.join(named), project.root.join(named)]
        .into_iter()
        .find(|path| path.is_dir())
        .ok_or_else(|| format!("there is no run {named}, neither as a directory nor in {}", runs.display()))
}
