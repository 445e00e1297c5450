//! Reads the times of a run's events.

use std::path::Path;

use crate::report::timeline::recorded;

/// The times of a recorded run.
pub(super) struct Times {
    /// The virtual time of each event in microseconds, by its number. Entry 0 is the start.
    pub at_us: Vec<u64>,
    /// Whether the run got to its final checks.
    pub is_calm: bool,
}

impl Times {
    pub(crate) fn read(events: &Path) -> Result<Times, String> {
        let mut times = Times { at_us: vec![0], is_calm: false };
        recorded::each(events, |event| {
            times.at_us.push(event.at);
            times.is_calm |= event.kind == "calm";
        })?;
        Ok(times)
    }

    /// The number of the last event.
    pub(crate) fn end(&self) -> u64 {
        self.at_us.len() as u64 - 1
    }

    pub(crate) fn of(&self, event: u64) -> u64 {
        self.at_us[event.min(self.end()) as usize]
    }
}
