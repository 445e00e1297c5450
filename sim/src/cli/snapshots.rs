//! What `sim run` does with the snapshots that its seeds produced, and what it prints about them.

use std::collections::BTreeMap;

use crate::report::policy::{Policy, Scope, unreviewed};
use crate::report::resumes::Resumes;
use crate::report::summary::Summary;
use crate::report::totals::{Done, OfScenario};
use crate::scenario::Scenario;
use crate::sweep::orphans;
use crate::sweep::project::Project;
use crate::sweep::update::{Destination, Produced};
use crate::text::{command, counted, near};

/// The most ranges of resumes that a sweep of several scenarios prints without --verbose.
const LISTED_RESUMES: usize = 12;
/// The same for one scenario, whose matrix may have hundreds.
const LISTED_RESUMES_OF_ONE: usize = 40;

/// The snapshots of a sweep.
#[derive(Debug)]
pub(super) struct Collector<'a> {
    /// The project of the working directory.
    project: &'a Project,
    destination: Destination,
    scenarios: BTreeMap<&'a str, Produced<'a>>,
}

/// What was done at the end of a sweep.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// Lines for the summary.
    pub(super) lines: Vec<String>,
    /// What the user can do next.
    pub(super) next: Vec<String>,
    /// Why `--update-snapshots` could not write a file.
    pub(super) errors: Vec<String>,
}

impl<'a> Collector<'a> {
    pub(super) fn new(project: &'a Project, scenarios: &'a [Scenario], destination: Destination) -> Collector<'a> {
        let scenarios = scenarios.iter().map(|one| (one.name.as_str(), Produced::new(one, destination))).collect();
        Collector { project, destination, scenarios }
    }

    /// The project that has the scenario's snapshots.
    pub(super) fn project_of(&self, scenario: &Scenario) -> Option<&Project> {
        self.scenarios.get(scenario.name.as_str())?.project.as_ref()
    }

    /// Refuses to update a scenario that has no folder for its snapshots.
    pub(super) fn check(&self) -> Result<(), String> {
        match self.scenarios.values().find(|one| one.project.is_none()) {
            Some(one) if self.destination == Destination::Reviewed => {
                Err(format!("--update-snapshots: {}", outside(one)))
            }
            _ => Ok(()),
        }
    }

    /// Adds a seed. In an update, a seed fails if it disagrees with an earlier one.
    pub(super) fn add(&mut self, done: Done) -> Done {
        let produced = self.scenarios.get_mut(done.scenario.as_str());
        match produced.and_then(|produced| produced.add(done.seed, &done.report)) {
            Some(disagreement) if self.destination == Destination::Reviewed => {
                Done { report: disagreement.fail(&done.scenario, done.report), ..done }
            }
            _ => done,
        }
    }

    /// The ranges of the resumes, and the files among the `named` ones that are no scenarios.
    pub(super) fn remarks(&self, resumes: &Resumes, named: &[String], verbose: bool) -> Vec<String> {
        let mut lines = resumes.lines();
        let most = if self.scenarios.len() > 1 { LISTED_RESUMES } else { LISTED_RESUMES_OF_ONE };
        if !verbose && lines.len() > most {
            lines = vec![format!("  fills resumed at {} places; --verbose lists their ranges", lines.len())];
        }

        if !self.scenarios.is_empty() {
            lines.extend(orphans::skipped(self.project, named));
        }
        lines
    }

    /// Writes the new and changed snapshots if `may_write`, and records in `summary` which files are missing.
    pub(super) fn finish(&self, summary: &mut Summary, policy: Policy, may_write: bool) -> Written {
        let mut written = Written::default();
        let (mut pending, mut to_review, mut to_update) = (0, Vec::new(), Vec::new());
        let mut decisive = summary.decisive();
        for (name, produced) in &self.scenarios {
            let ran = decisive.scenarios.remove(*name).unwrap_or_default();
            let totals = summary.totals.scenarios.entry((*name).to_string()).or_default();
            let count = match may_write.then(|| self.write(produced, &ran, policy, &mut written.lines)) {
                None => 0,
                Some(Ok(count)) => count,
                Some(Err(err)) => {
                    match self.destination {
                        Destination::Reviewed => written.errors.push(err),
                        Destination::Pending => written.lines.push(format!("warning: {err}")),
                    }
                    0
                }
            };
            totals.file = self.project.shown(&produced.scenario.file());
            totals.unreviewed.extend(produced.missing().iter().map(|file| self.project.shown(file)));
            if may_write && self.destination == Destination::Pending && produced.project.is_some() {
                totals.add_uncompared(
                    produced.fills().filter(|file| !file.exists()).map(|file| self.project.shown(file)),
                );
            }
            let is_missing = !totals.unreviewed.is_empty();
            if is_missing && produced.project.is_none() {
                written.lines.push(format!("warning: {}", outside(produced)));
            } else if is_missing && policy.denied_files(totals).is_none() {
                written.lines.push(format!("warning: {}", unreviewed(name, &totals.unreviewed)));
            }
            if self.destination == Destination::Pending && count > 0 {
                pending += count;
                to_review.push(produced.scenario);
            } else if is_missing && produced.project.is_some() && produced.obstacle(&ran, policy).is_none() {
                to_update.push(self.project.selector(produced.scenario));
            }
        }
        if !to_update.is_empty() {
            let words = [vec!["run".to_string()], to_update, vec!["--update-snapshots".to_string()]].concat();
            written.next.push(format!("to write the missing snapshots: {}", command(&words)));
        }
        if pending > 0 {
            let mut words = vec!["review".to_string()];
            if !self.project.is_current() || !to_review.iter().all(|one| self.project.contains(one)) {
                words.extend(to_review.iter().map(|one| self.project.selector(one)));
            }
            written.next.push(format!(
                "to accept or reject {}: {}",
                counted(pending, "pending snapshot"),
                command(&words)
            ));
        }
        written
    }

    /// Writes the changes of one scenario. Returns how many files it wrote.
    fn write(
        &self,
        produced: &Produced<'_>,
        totals: &OfScenario,
        policy: Policy,
        lines: &mut Vec<String>,
    ) -> Result<u64, String> {
        let Some(own) = &produced.project else { return Ok(0) };
        let is_update = self.destination == Destination::Reviewed;
        produced.remove_pending()?;
        let changes = produced.changes()?;
        // A pending file changes nothing until it is accepted, so a seed that was vacuous by chance does not prevent it.
        let policy = Policy { allow_vacuous: policy.allow_vacuous || !is_update, ..policy };
        if let Some(obstacle) = produced.obstacle(totals, policy) {
            if is_update || !changes.is_empty() || produced.seeds_disagree() {
                lines.push(format!("warning: no snapshot of {} was written: {obstacle}", produced.scenario.name));
            }
            return Ok(0);
        }
        // `--allow unreviewed` adds no folder to a project.
        if !is_update && policy.unreviewed == Scope::Nothing && !own.snapshots().is_dir() {
            return Ok(0);
        }
        for change in &changes {
            produced.write(change, self.destination)?;
            if is_update {
                let file = &change.snapshot.file;
                let verb = match (&change.reviewed, file.exists()) {
                    (None, _) => "created",
                    (Some(_), true) => "updated",
                    (Some(_), false) => "removed",
                };
                lines.push(format!("  {verb} {}", self.project.shown(file)));
            }
        }
        Ok(changes.len() as u64)
    }
}

fn outside(produced: &Produced<'_>) -> String {
    let file = near(&produced.scenario.file());
    format!("{file} has no snapshots: it must be in a folder `scenarios`, under a name that no other scenario has")
}
