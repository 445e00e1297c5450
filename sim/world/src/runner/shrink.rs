//! Leaves out the steps that a failure does not need.

use super::launch::{Ended, Launcher};
use super::recipe::Recipe;
use crate::sweep::chunk_sizes;

/// A longer run is also tried under other schedules, because a removal changes the order of tasks.
const FEW_STEPS: usize = 4;
const OTHER_SCHEDULES: u64 = 3;

/// Returns the smallest run that fails in the same way, and a line that describes the search.
pub(super) fn shrink(launcher: Launcher<'_>, failed: Ended, runs_max: u64) -> Result<(Ended, String), String> {
    let before = failed.told.steps.len();
    let mut search = Search { launcher, best: failed, runs: 0, runs_max, stop: None };

    let mut idle_passes = 0;
    while idle_passes == 0 || (search.len() > FEW_STEPS && idle_passes <= OTHER_SCHEDULES) {
        let len = search.len();
        search.pass(search.best.recipe.schedule.wrapping_add(idle_passes))?;
        idle_passes = if search.len() < len { 0 } else { idle_passes + 1 };
    }

    // The steps after the failure never began.
    search.best.recipe.kept = Some(search.best.told.steps.iter().copied().collect());

    let stop = search.stop.map(|reason| format!(", until {reason}")).unwrap_or_default();
    let account = match search.len() {
        _ if before == 0 => "it fails before any step".to_string(),
        after => format!("shrinking kept {after} of {before} steps{stop}"),
    };
    Ok((search.best, account))
}

struct Search<'a> {
    launcher: Launcher<'a>,
    best: Ended,
    runs: u64,
    runs_max: u64,
    /// Why the search has ended early.
    stop: Option<&'static str>,
}

impl Search<'_> {
    fn len(&self) -> usize {
        self.best.told.steps.len()
    }

    /// Tries to remove each chunk of each size once.
    fn pass(&mut self, schedule: u64) -> Result<(), String> {
        for size in chunk_sizes(self.len()) {
            let mut at = 0;
            while at < self.len() && self.stop.is_none() {
                let mut kept = Vec::from_iter(self.best.told.steps.iter().copied());
                kept.drain(at..kept.len().min(at + size));
                if !self.accepts(Recipe { seed: self.best.recipe.seed, schedule, kept: Some(kept) })? {
                    at += size;
                }
            }
        }
        Ok(())
    }

    fn accepts(&mut self, candidate: Recipe) -> Result<bool, String> {
        if self.runs == self.runs_max {
            self.stop = Some("it reached the limit of SEEDBED_SHRINK");
            return Ok(false);
        }
        self.runs += 1;

        let ended = self.launcher.run(candidate)?;
        if ended.timed_out {
            self.stop = Some("a smaller run did not end");
        }
        let is_same = ended.signature() == self.best.signature();
        if is_same {
            self.best = ended;
        }
        Ok(is_same)
    }
}
