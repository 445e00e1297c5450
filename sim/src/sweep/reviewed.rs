//! Reads a scenario of a project, with the batch size that its reviewed fill snapshot was made with.
//!
//! A snapshot with the size of an earlier release keeps passing, until `--update-snapshots` records it with today's.

use std::path::Path;

use crate::report::snapshot::{Kind, Stored};
use crate::scenario::file::{Cells, Check};
use crate::scenario::model::Scenario;
use crate::scenario::position::Problems;

impl Scenario {
    /// Reads the scenario at `path`, and checks it as [`Scenario::dry_run`] does. Messages name the file `shown`.
    pub fn read(path: &Path, shown: &str) -> Result<Scenario, Problems> {
        Scenario::read_cells(path, shown, Check::DryRun, Cells::All)
    }

    /// Reads the scenario at `path`, and only parses its SQL.
    pub fn read_quickly(path: &Path, shown: &str) -> Result<Scenario, Problems> {
        Scenario::read_cells(path, shown, Check::Syntax, Cells::All)
    }

    /// Reads these cells of the scenario at `path`. A mistake in another cell is not noticed.
    pub(crate) fn read_cells(path: &Path, shown: &str, check: Check, cells: Cells<'_>) -> Result<Scenario, Problems> {
        Scenario::of_file(path, shown, check, cells).map(Scenario::with_reviewed_batches)
    }

    /// The scenario as if it had no reviewed snapshot. One that bounds its resumes keeps the size that the bounds suit.
    pub(crate) fn afresh(self, shown: &str) -> Result<Scenario, Problems> {
        let has_bounds = self.expect.happened.iter().any(|claim| claim.limit().is_some());
        if self.has_former_batches() && !has_bounds {
            Scenario::of_file(&self.file(), shown, Check::Syntax, Cells::All)
        } else {
            Ok(self)
        }
    }

    fn with_reviewed_batches(mut self) -> Scenario {
        let project = if self.has_former_batches() { self.project() } else { None };
        let Some(project) = project else { return self };

        for seed in self.seeds_of_cells() {
            let file = Kind::Fill.path(&project.snapshots(), &self, seed);
            if let Some(reviewed) = file.and_then(|file| Stored::read(&file).ok().flatten()) {
                self.use_reviewed_batches(seed, &Vec::from_iter(batch_sizes(&reviewed.text)));
            }
        }
        self
    }
}

/// The name and the size in each heading of a fill snapshot, such as `view v <- t/0: 80 rows, batches of at most 4`.
fn batch_sizes(snapshot: &str) -> impl Iterator<Item = (&str, u64)> {
    snapshot.lines().filter_map(|line| {
        let (title, facts) = line.split_once(" <- ")?;
        let rows = facts.rsplit_once("batches of ")?.1.split_whitespace().last()?.parse().ok()?;
        Some((title.split_once(' ')?.1, rows))
    })
}
