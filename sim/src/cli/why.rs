//! `sim why`

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::reduce::{Limits, open};
use super::{Ended, Failure, Format, note, project_for, say};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::reduce::Kept;
use crate::reduce::trials::{Halt, Trials};
use crate::reduce::why::{self, Effort, First, SCHEDULES};
use crate::report::directory::{COMPILER, EVENTS, Repro, RunDirectory, TARGET, write_seed};
use crate::sweep::inputs::seed_directory;
use crate::sweep::project::Project;
use crate::text::{command, near};

/// The time limit without --for.
const TIME: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(super) struct Why {
    /// The run directory of a failed seed.
    #[arg(value_name = "RUN-DIR")]
    directory: PathBuf,
    /// Find the fault and the moment after which the failure was inevitable, with N runs at each reported point. 8 is a good start.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=1000))]
    samples: Option<u64>,
    /// Let every run go to its end. By default a run is stopped a little after the time of the failure.
    #[arg(long, requires = "samples")]
    to_end: bool,
    /// Start each run in a fresh process, instead of forking the failed run.
    #[arg(long, requires = "samples")]
    no_fork: bool,
    /// Output on the standard output.
    #[arg(long, value_enum, default_value_t = Format::Human)]
    format: Format,
    #[command(flatten)]
    limits: Limits,
}

impl Why {
    pub(super) fn run(self) -> Ended {
        let project = project_for(&[self.directory.display().to_string()])?;
        let (kept, _) = open(&project, &self.directory)?;
        let trials = self.limits.trials(Some(TIME))?.forking(!self.no_fork);
        let ended = self.explain(&project, kept, &trials);
        trials.finish();
        ended
    }

    fn explain(&self, project: &Project, kept: Kept, trials: &Trials) -> Ended {
        let scratch = tempfile::tempdir().map_err(Failure::harness)?;
        let events = scratch.path().join(EVENTS);
        let (plan, report) = match why::run_again(&kept, trials, &events) {
            Ok(reproduced) => reproduced,
            Err(Halt::Interrupted) => return Ok(Outcome::Interrupted),
            Err(Halt::OutOfTime) => {
                return Err(Failure::usage("the time ended before the failure was repeated: raise --for"));
            }
            Err(Halt::Broken(message)) => return Err(Failure::harness(message)),
        };
        let also = |message| Failure::usage(format!("{message}. {SCHEDULES} other schedules do not repeat it either"));
        kept.confirm(&report).map_err(also)?;
        let kept = of_this_build(project, kept, plan, report, &events)?;
        let Some(samples) = self.samples else {
            trials.finish();
            let first = First::of(&kept);
            match self.format {
                Format::Json => say(serde_json::to_string(&first).map_err(Failure::harness)?),
                Format::Human | Format::Github => first.lines().iter().for_each(say),
            }
            return Ok(Outcome::Pass);
        };

        let effort = Effort { samples, to_end: self.to_end };
        let (answer, halt) = why::explain_kept(&kept, trials, effort).map_err(Failure::harness)?;
        trials.finish();
        match self.format {
            Format::Json => say(serde_json::to_string(&answer).map_err(Failure::harness)?),
            Format::Human | Format::Github => answer.lines().iter().for_each(say),
        }
        match halt {
            None => Ok(Outcome::Pass),
            Some(Halt::OutOfTime) => {
                note("the time limit ended the search: raise --for");
                Ok(Outcome::Pass)
            }
            Some(Halt::Interrupted) => Ok(Outcome::Interrupted),
            Some(Halt::Broken(message)) => Err(Failure::harness(message)),
        }
    }
}

/// The kept seed if this build repeats its run exactly. Otherwise a new run directory, because the answer names events by number.
fn of_this_build(
    project: &Project,
    mut kept: Kept,
    plan: Plan,
    report: Report,
    events: &Path,
) -> Result<Kept, Failure> {
    let is_same = plan == kept.plan && report.fingerprint == kept.repro.report.fingerprint;
    if is_same && kept.directory.join(EVENTS).is_file() {
        // The watch may have found an earlier state. The screen, the story and the timeline get it too.
        if let Some(failure) = &mut kept.repro.report.failure {
            failure.history = report.failure.and_then(|failure| failure.history);
        }
        write_seed(&kept.directory, &kept.repro, &kept.plan).map_err(Failure::harness)?;
        return Ok(kept);
    }

    (kept.plan, kept.repro.report) = (plan, report);
    let run = RunDirectory::create(&project.root, None).map_err(Failure::harness)?;
    kept.directory = seed_directory(&run, &kept.plan, None, &kept.data, None).map_err(Failure::harness)?;
    kept.repro = Repro {
        build: project.build(),
        commit: project.commit().unwrap_or_else(|_| "unknown".to_string()),
        compiler: COMPILER.to_string(),
        target: TARGET.to_string(),
        command: command(&["replay", &near(&kept.directory)]),
        ..kept.repro
    };
    std::fs::copy(events, kept.directory.join(EVENTS)).map_err(Failure::harness)?;
    write_seed(&kept.directory, &kept.repro, &kept.plan).map_err(Failure::harness)?;
    note(format!("this build fails in the same way but in another run, which is kept in {}", near(&kept.directory)));
    Ok(kept)
}
