//! Reads a scenario, and gives it a batch size: the one that suits its rows, or that of its reviewed fill snapshot.
//!
//! A snapshot with the size of an earlier release keeps passing, until `--update-snapshots` records it with today's.

use std::path::Path;

use crate::report::snapshot::{Kind, Stored};
use crate::run::census::Census;
use crate::scenario::Scenario;
use crate::scenario::batch_size::Reviewed;
use crate::scenario::file::{Cells, Check};
use crate::scenario::position::Problems;
use crate::scenario::volume::table_rows;

/// More rows are not counted, because the census has no limit on its memory.
const COUNTED_ROWS_MAX: u64 = 2_000_000;

impl Scenario {
    /// Reads the scenario at `path`, and checks it as [`Scenario::dry_run`] does. Messages name the file `shown`.
    pub fn read(path: &Path, shown: &str) -> Result<Scenario, Problems> {
        Scenario::read_cells(path, shown, Check::DryRun, Cells::All)
    }

    /// Reads the scenario at `path`, and does not check its SQL.
    pub fn read_quickly(path: &Path, shown: &str) -> Result<Scenario, Problems> {
        Scenario::read_cells(path, shown, Check::Syntax, Cells::All)
    }

    /// Reads these cells of the scenario at `path`. A mistake in another cell is not noticed.
    pub fn read_cells(path: &Path, shown: &str, check: Check, cells: Cells<'_>) -> Result<Scenario, Problems> {
        Ok(Scenario::of_file(path, shown, check, cells)?.with_batches().with_reviewed_batches())
    }

    /// Counts the rows of each cell that needs a batch size, and picks one.
    pub(crate) fn with_batches(mut self) -> Scenario {
        let mut census = Census::default();
        self.change_cells(|_, cell| {
            if !cell.needs_batches() {
                return;
            }
            match (table_rows(cell) <= COUNTED_ROWS_MAX).then(|| census.of(cell)).flatten() {
                Some(sources) => {
                    cell.sources = sources;
                    cell.pick_batches(&[]);
                }
                None => cell.pick_largest_batches(),
            }
        });
        self
    }

    /// Gives each cell the batch size of its reviewed fill snapshot, while that suits it.
    pub(crate) fn with_reviewed_batches(mut self) -> Scenario {
        let is_counted = |seed: &u64| !self.of_seed(*seed).0.sources.is_empty();
        let seeds = Vec::from_iter(self.seeds_of_cells().filter(is_counted));
        let Some(project) = seeds.first().and_then(|_| self.project()) else { return self };

        let read = |seed: u64| {
            let file = Kind::Fill.path(&project.snapshots(), &self, seed)?;
            Some((seed, Stored::read(&file).ok()??.text))
        };
        let snapshots = Vec::from_iter(seeds.into_iter().filter_map(read));
        self.change_cells(|seed, cell| {
            if let Some((_, text)) = snapshots.iter().find(|(of, _)| *of == seed) {
                cell.pick_batches(&Vec::from_iter(text.lines().filter_map(heading)));
            }
        });
        self
    }

    /// The scenario as if it had no reviewed snapshot. One that bounds its resumes keeps the size that the bounds suit.
    pub(crate) fn afresh(mut self) -> Scenario {
        if self.expect.happened.iter().all(|claim| claim.limit().is_none()) {
            self.change_cells(|_, cell| cell.pick_batches(&[]));
        }
        self
    }

    /// Changes the options of each decoded cell, which comes with its first seed.
    fn change_cells(&mut self, mut change: impl FnMut(u64, &mut Scenario)) {
        if self.cells.is_empty() {
            return change(0, self);
        }
        for (seed, (_, cell)) in (0..).zip(&mut self.cells).filter(|(_, (_, cell))| !cell.is_skipped) {
            change(seed, cell);
        }
        self.cluster.options = self.cells[0].1.cluster.options.clone();
        self.picked = self.cells.iter().flat_map(|(_, cell)| cell.picked.clone()).collect();
    }
}

/// Reads a heading of a fill snapshot, such as `view v <- t/0 (scan 2): 80 rows, batches of at most 4`.
fn heading(line: &str) -> Option<Reviewed<'_>> {
    let (title, rest) = line.split_once(" <- ").filter(|_| !line.starts_with(' '))?;
    let (source, facts) = rest.rsplit_once(": ")?;
    Some(Reviewed {
        fill: title.split_once(' ')?.1,
        region: source.rsplit_once(" (scan ").map_or(source, |(region, _)| region),
        rows: facts.split_once(" row").and_then(|(rows, _)| rows.parse().ok()),
        batch_rows: facts.rsplit_once("batches of ")?.1.split_whitespace().last()?.parse().ok()?,
    })
}
