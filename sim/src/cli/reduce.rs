//! The options and the first step of commands that run variations of a failed seed.

use std::path::Path;
use std::time::Duration;

use clap::Args;

use super::{Failure, note, stop_on_signals};
use crate::reduce::Kept;
use crate::reduce::trials::Trials;
use crate::scenario::period::Period;
use crate::sweep::inputs::{self, Inputs};
use crate::sweep::process::Workers;
use crate::sweep::project::Project;

#[derive(Debug, Args)]
pub(super) struct Limits {
    /// Stop searching after this much real time, and report the best result so far.
    #[arg(long = "for", value_name = "TIME")]
    pub(super) time: Option<Period>,
    /// Workers at a time [default: one per core].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    jobs: Option<u64>,
    /// Real time after which a worker is killed.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    wall: Period,
    /// Memory limit of a worker.
    #[arg(long, value_name = "MB", default_value_t = 4096, value_parser = clap::value_parser!(u64).range(64..))]
    memory_mb: u64,
}

impl Limits {
    /// Workers within these limits, stopped by Ctrl-C. `default_time` applies without `--for`.
    pub(super) fn trials(&self, default_time: Option<Duration>) -> Result<Trials, Failure> {
        let program = std::env::current_exe().map_err(Failure::harness)?;
        let jobs = self.jobs.map_or_else(super::cores, |jobs| jobs as usize);
        let time = self.time.map(Period::duration).or(default_time);
        Ok(Trials::new(Workers::new(program, self.wall.duration()), jobs, self.memory_mb, time, stop_on_signals()?))
    }
}

/// Reads a failed seed. Warns if its files have changed, or if another program recorded it.
pub(super) fn open(project: &Project, path: &Path) -> Result<(Kept, Inputs), Failure> {
    let kept = Kept::open(project, path).map_err(Failure::usage)?;
    let inputs = inputs::find(project, &kept.directory, &kept.repro, &kept.plan).map_err(Failure::usage)?;
    kept.repro.advice(&kept.directory, &project.build()).iter().chain(&inputs.changed).for_each(note);
    Ok((kept, inputs))
}
