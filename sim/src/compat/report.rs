//! The released functions of reports. Each converts its arguments, and calls its successor.

use std::path::{Path, PathBuf};

use super::plan::Plan;
use super::scenario::Scenario;
use super::working;
use crate::outcome::full::FullReport;
use crate::outcome::report::SeedReport;
use crate::report::directory::{Repro, RunFile, write_seed_files};
use crate::report::index::write_index;
use crate::report::junit::junit_xml;
use crate::report::markdown::summary_page;
use crate::report::snapshot::{Kind, Snapshot, required_files, to_compare};
use crate::report::summary::{Done, Summary};

/// Writes the page of a sweep to `page`. Its files are in the run directories `parts`.
pub fn write(page: &Path, parts: &[&Path], run: &RunFile, summary: &Summary, wall_ms: u64) -> Result<(), String> {
    write_index(page, parts, run, &summary.clone().into(), wall_ms)
}

/// The report. Its times are those of processors: seeds run side by side.
pub fn report(summary: &Summary, run: &RunFile) -> String {
    junit_xml(&summary.clone().into(), run)
}

/// The page of a sweep that took `wall_ms`.
pub fn page(summary: &Summary, run: &RunFile, wall_ms: u64) -> String {
    summary_page(&summary.clone().into(), run, wall_ms)
}

/// Writes what is known of a seed into its directory, and the pictures; events and log are there already.
pub fn write_seed(directory: &Path, repro: &Repro, plan: &Plan) -> Result<(), String> {
    write_seed_files(directory, &repro.clone().convert(), &plan.into())
}

/// The snapshots of a run. A scenario that must fail has none.
///
/// If a fill snapshot was reviewed and the run has none, it is here with an empty text, so that it differs. A snapshot
/// that agrees with a file of an earlier release has that file's text.
pub fn of_run(snapshots: &Path, scenario: &Scenario, seed: u64, report: &SeedReport) -> Vec<Snapshot> {
    to_compare(snapshots, &scenario.into(), seed, &report.clone().into())
}

/// The files that a scenario needs whichever seeds run: its result, the story of each pinned seed, and the fill snapshot
/// of each cell that asks for one.
pub fn required(snapshots: &Path, scenario: &Scenario) -> Vec<PathBuf> {
    required_files(snapshots, &scenario.into())
}

impl Kind {
    /// A run's text of this kind.
    pub fn text(self, report: &SeedReport) -> String {
        self.text_of(&report.clone().into())
    }

    /// The reviewed file in or below `snapshots`. None if the seed cannot have a snapshot of this kind.
    ///
    /// Only a run shows whether it has a fill snapshot: see [`of_run`].
    pub fn file(self, snapshots: &Path, scenario: &Scenario, seed: u64) -> Option<PathBuf> {
        self.path(snapshots, &scenario.into(), seed)
    }
}

impl Summary {
    /// Nothing yet, of a sweep over `scenarios`.
    pub fn of(scenarios: &[Scenario]) -> Summary {
        Summary::of_scenarios(&Vec::from_iter(scenarios.iter().map(working::Scenario::from)))
    }
}

impl Done {
    /// The line of `--format json`.
    pub fn json(&self) -> Result<String, serde_json::Error> {
        self.clone().convert::<FullReport>().json_line()
    }
}
