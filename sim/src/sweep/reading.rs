//! Reads a scenario, and gives it the batch size that suits its rows.

use std::path::Path;

use crate::run::census::Census;
use crate::scenario::Scenario;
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
        Ok(Scenario::of_file(path, shown, check, cells)?.with_batches())
    }

    /// Counts the rows of each cell that has a script or needs a batch size, and picks that size.
    pub(crate) fn with_batches(mut self) -> Scenario {
        let mut census = Census::default();
        self.change_cells(|cell| {
            cell.send_every_page_if_drawn();
            let has_script = cell.depends_on_batches() && cell.rules.iter().any(|drawn| drawn.rule.is_script());
            if !cell.needs_batches() && !has_script {
                return;
            }
            match (table_rows(cell) <= COUNTED_ROWS_MAX).then(|| census.of(cell)).flatten() {
                sources if !cell.needs_batches() => cell.sources = sources.unwrap_or_default(),
                Some(sources) => {
                    cell.sources = sources;
                    cell.pick_batches();
                }
                None => cell.pick_largest_batches(),
            }
        });
        self
    }

    /// Changes the options of each decoded cell.
    fn change_cells(&mut self, mut change: impl FnMut(&mut Scenario)) {
        if self.cells.is_empty() {
            return change(self);
        }
        for (_, cell) in self.cells.iter_mut().filter(|(_, cell)| !cell.is_skipped) {
            change(cell);
        }
        self.cluster.options = self.cells[0].1.cluster.options.clone();
        self.picked = self.cells.iter().flat_map(|(_, cell)| cell.picked.clone()).collect();
    }
}
