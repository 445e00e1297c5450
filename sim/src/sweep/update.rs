//! The snapshots that a sweep's seeds produced, collected until the sweep ends, and then written.
//!
//! Nothing is written for a scenario whose seeds disagree with each other, or that has a failing seed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::judge::EVIDENCE_LINES;
use super::project::Project;
use crate::outcome::Outcome;
use crate::outcome::account::Skip;
use crate::outcome::report::Report;
use crate::report::diff::{bounded, diff, is_same};
use crate::report::policy::Policy;
use crate::report::snapshot::{self, Kind, Snapshot, Stored};
use crate::report::totals::OfScenario;
use crate::scenario::Scenario;

/// The snapshots that the seeds of one scenario produced.
#[derive(Debug)]
pub(crate) struct Produced<'a> {
    /// The scenario.
    pub(crate) scenario: &'a Scenario,
    /// Its own project. A scenario outside `scenarios/` has none, and so no snapshot files.
    pub project: Option<Project>,
    /// By reviewed file: the first seed that produced it.
    first: BTreeMap<PathBuf, (u64, Snapshot)>,
    /// The possible snapshot files of the seeds that ran.
    covered: BTreeSet<PathBuf>,
    /// The first disagreement.
    disagreement: Option<String>,
    /// Whether files of an earlier format are recorded again even if they pass.
    upgrades: bool,
}

/// Where a new or changed snapshot goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// To the reviewed file.
    Reviewed,
    /// To a pending file beside it.
    Pending,
}

/// Two seeds produced different texts for one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Disagreement {
    kind: Kind,
    what: String,
    evidence: Vec<String>,
}

/// A snapshot that is new, or differs from its reviewed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// The run's snapshot.
    pub snapshot: Snapshot,
    /// The content of the reviewed file, if there is one.
    pub reviewed: Option<Stored>,
}

impl<'a> Produced<'a> {
    /// An empty collection. An update of the reviewed files also brings them to the current format.
    pub(crate) fn new(scenario: &'a Scenario, destination: Destination) -> Self {
        Produced {
            scenario,
            project: scenario.project(),
            first: BTreeMap::new(),
            covered: BTreeSet::new(),
            disagreement: None,
            upgrades: destination == Destination::Reviewed,
        }
    }

    /// Adds the snapshots of a seed, if its run passed every other check.
    pub(crate) fn add(&mut self, seed: u64, report: &Report) -> Option<Disagreement> {
        if !matches!(report.outcome, Outcome::Pass | Outcome::Snapshot) {
            return None;
        }
        let folder = self.folder();
        self.covered.extend(Kind::ALL.into_iter().filter_map(|kind| kind.path(&folder, self.scenario, seed)));
        let mut found = None;
        let of_run = if self.upgrades { snapshot::to_record } else { snapshot::to_compare };
        for new in of_run(&folder, self.scenario, seed, report) {
            let (other, first) = self.first.entry(new.file.clone()).or_insert_with(|| (seed, new.clone()));
            if found.is_none() && !is_same(&first.text, &new.text) {
                let what = format!("seeds {other} and {seed} disagree on the {}", new.kind);
                let mut evidence = vec![format!("(- seed {other}, + seed {seed})")];
                evidence.extend(bounded(diff(&first.text, &new.text, 0), EVIDENCE_LINES));
                self.disagreement.get_or_insert_with(|| what.clone());
                found = Some(Disagreement { kind: new.kind, what, evidence });
            }
        }
        found
    }

    /// The files of the fills that the seeds have had, also if the scenario does not ask for them.
    pub(crate) fn fills(&self) -> impl Iterator<Item = &PathBuf> {
        self.first.iter().filter(|(_, (_, one))| one.kind == Kind::Fill && !one.text.is_empty()).map(|(file, _)| file)
    }

    /// The snapshot files that the scenario needs and that do not exist.
    pub(crate) fn missing(&self) -> BTreeSet<PathBuf> {
        let needed = snapshot::required_files(&self.folder(), self.scenario).into_iter().chain(self.fills().cloned());
        needed.filter(|file| self.project.is_none() || !file.exists()).collect()
    }

    /// The snapshots that are new or differ from their files.
    pub(crate) fn changes(&self) -> Result<Vec<Change>, String> {
        let mut changes = Vec::new();
        for (_, snapshot) in self.first.values().filter(|_| self.project.is_some()) {
            let reviewed = Stored::read(&snapshot.file)?;
            let current = reviewed.as_ref().filter(|reviewed| !(self.upgrades && reviewed.is_outdated(snapshot.kind)));
            if !current.is_some_and(|reviewed| is_same(&reviewed.text, &snapshot.text)) {
                changes.push(Change { snapshot: snapshot.clone(), reviewed });
            }
        }
        Ok(changes)
    }

    /// Why nothing may be written for the scenario, whose seeds added up to `totals`.
    pub(crate) fn obstacle(&self, totals: &OfScenario, policy: Policy) -> Option<String> {
        let is_allowed = |outcome: Outcome| match outcome {
            Outcome::Snapshot => true,
            Outcome::Vacuous => policy.allows_vacuous(totals),
            _ => false,
        };
        let failed = totals.examples.iter().find(|(outcome, _)| !is_allowed(**outcome));
        let failed = failed.map(|(outcome, example)| format!("seed {} failed ({outcome})", example.seed));
        failed.or_else(|| self.disagreement.clone())
    }

    /// Whether two seeds produced different texts for one file.
    pub(crate) fn seeds_disagree(&self) -> bool {
        self.disagreement.is_some()
    }

    /// Removes the pending files that earlier runs left for the snapshots of this sweep.
    pub(crate) fn remove_pending(&self) -> Result<(), String> {
        let mut files = self.covered.iter().filter(|_| self.project.is_some());
        files.try_for_each(|file| snapshot::remove(&snapshot::pending(file)))
    }

    /// Writes one of its [changes](Produced::changes).
    pub(crate) fn write(&self, change: &Change, destination: Destination) -> Result<(), String> {
        let Some(project) = &self.project else { return Ok(()) };
        let Change { snapshot, reviewed } = change;
        let stored = snapshot.stored(reviewed.clone(), &project.relative(&self.scenario.file()));
        match destination {
            Destination::Reviewed => stored.accept(&snapshot.file),
            Destination::Pending => stored.write(&snapshot::pending(&snapshot.file)),
        }
    }

    fn folder(&self) -> PathBuf {
        self.project.as_ref().map(Project::snapshots).unwrap_or_default()
    }
}

/// The missing files that a passing run would have been compared with. A scenario outside `scenarios/` can have none.
pub(crate) fn uncompared(scenario: &Scenario, seed: u64, report: &Report) -> Vec<PathBuf> {
    let is_missing = |kind: &Kind| {
        let own = kind.demand(seed);
        report.checks.iter().any(|(demand, entry)| *demand == own && entry.skipped.contains_key(&Skip::Unreviewed))
    };
    if report.outcome != Outcome::Pass {
        return Vec::new();
    }

    let file = |kind: Kind| kind.path(&scenario.project()?.snapshots(), scenario, seed);
    Kind::ALL.into_iter().filter(is_missing).filter_map(file).filter(|file| !file.exists()).collect()
}

impl Disagreement {
    /// The report of the later seed, as a failure.
    pub(crate) fn fail(self, scenario: &str, report: Report) -> Report {
        let signature = format!("snapshot: seeds disagree on the {} of {scenario}", self.kind);
        let what = format!("{}, and its snapshot must hold for every seed", self.what);
        let mut report = report.turned(Outcome::Snapshot, signature, what);
        report.failure.get_or_insert_default().evidence = self.evidence;
        report
    }
}
