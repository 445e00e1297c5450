//! `sim shrink`, and `--shrink` of a sweep.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;

use super::reduce::{Limits, open};
use super::{Ended, Failure, Format, note, project_for, say};
use crate::outcome::Outcome;
use crate::reduce::Kept;
use crate::reduce::shrink::{Error, Shrunk, Tally, shrink_kept};
use crate::reduce::trials::{Halt, Trials};
use crate::report::totals::Totals;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::file::{Cells, Check};
use crate::scenario::period::Period;
use crate::sweep::Sweep;
use crate::sweep::project::{Project, absolute};
use crate::text::{command, counted, near};

/// The time that `sim shrink` takes at most without `--for`.
const USUAL_TIME: Period = Period::ms(600_000);

const TIME_HELP: &str = "Stop after about this much real time, and write the best result so far [default: 10m]";

#[derive(Debug, Args)]
#[command(mut_arg("time", |arg| arg.help(TIME_HELP)))]
pub(super) struct Shrink {
    /// The run directory of a failed seed.
    #[arg(value_name = "RUN-DIR")]
    pub(super) directory: String,
    /// The scenario file to write. It must not exist [default: shrunk.toml in the run directory].
    #[arg(long, value_name = "FILE")]
    pub(super) out: Option<PathBuf>,
    #[command(flatten)]
    pub(super) limits: Limits,
}

/// The options of a sweep that shrinks its failures.
#[derive(Debug, Args)]
pub(super) struct AfterSweep {
    /// Shrink the first failure of each signature to shrunk.toml in its run directory.
    #[arg(long)]
    shrink: bool,
    /// Real time for shrinking each failure.
    #[arg(long, value_name = "TIME", default_value = "3m", requires = "shrink")]
    shrink_for: Period,
}

impl Shrink {
    pub(super) fn run(self) -> Ended {
        let project = project_for(std::slice::from_ref(&self.directory))?;
        let (mut kept, inputs) = open(&project, Path::new(&self.directory))?;
        // A file that leaves the run directory should not depend on it.
        match inputs.original {
            _ if self.out.is_none() => {}
            Some(original) => kept.data = original,
            None if kept.plan.loads().is_empty() && kept.plan.cluster.store.is_none() => {}
            None => note("note: the project lacks this run's data, so the new file will refer to the run directory"),
        }

        let file = self.out.clone().unwrap_or_else(|| free_name(&kept.directory));
        check_out(&file)?;
        let trials = self.limits.trials(None)?;
        shrink_to(&project, &kept, &trials, self.limits.time.unwrap_or(USUAL_TIME), &file, &|line| say(line))
    }
}

impl AfterSweep {
    /// Shrinks each failure for this time.
    pub(super) fn each_for(time: Period) -> AfterSweep {
        AfterSweep { shrink: true, shrink_for: time }
    }

    /// Shrinks the failures of `summary`, if that is asked for. One that cannot be shrunk does not change the exit code.
    pub(super) fn run(&self, sweep: &Sweep<'_>, summary: &Totals, format: Format, stop: &Arc<AtomicBool>) {
        let tell = |line: String| if format == Format::Json { note(line) } else { say(line) };
        let failures = summary.failures.values().map(|(done, _)| done).filter(|_| self.shrink);
        let failures =
            failures.filter(|done| matches!(done.report.outcome, Outcome::Safety | Outcome::Liveness | Outcome::Panic));
        for done in failures.take_while(|_| !stop.load(Ordering::Relaxed)) {
            tell(String::new());
            let trials = Trials::new(sweep.workers.clone(), sweep.jobs, sweep.memory_mb, None, stop.clone());
            let directory = done.directory.as_ref().ok_or_else(|| "its run directory was not kept".to_string());
            // The path is relative to the project, unless --out named a relative one.
            let directory =
                directory.map(|path| if path.is_dir() { path.clone() } else { sweep.project.root.join(path) });
            let kept = directory.and_then(|directory| Kept::open(sweep.project, &directory)).map_err(Failure::usage);
            let ended = kept.and_then(|kept| {
                shrink_to(sweep.project, &kept, &trials, self.shrink_for, &free_name(&kept.directory), &tell)
            });
            if let Err(Failure::Usage(message) | Failure::Harness(message)) = ended {
                note(format!("warning: {} with seed {} was not shrunk: {message}", done.scenario, done.seed));
            }
        }
    }
}

fn shrink_to(
    project: &Project,
    kept: &Kept,
    trials: &Trials,
    time: Period,
    file: &Path,
    tell: &dyn Fn(String),
) -> Ended {
    tell(format!("shrinking {} with seed {}: {}", kept.repro.scenario, kept.repro.seed, kept.signature()));
    // A generated scenario lies in the run directory, wherever that was copied to.
    let sources = [
        kept.directory.join(format!("{}.toml", kept.plan.scenario)),
        kept.data.join(format!("{}.toml", kept.plan.scenario)),
        project.locate(&kept.repro.source),
    ];
    let cells = Cells::OfSeeds(std::slice::from_ref(&kept.plan.seed));
    let source =
        sources.iter().find_map(|file| Scenario::read_cells(file, &kept.repro.source, Check::Syntax, cells).ok());
    let shrunk = shrink_kept(kept, source.as_ref(), trials, time.duration(), file);
    trials.finish();
    let shrunk = match shrunk {
        Ok(shrunk) => shrunk,
        Err(Error::NotRepeated(message)) => return Err(Failure::usage(message)),
        Err(Error::Halted(Halt::Broken(message))) => return Err(Failure::harness(message)),
        Err(Error::Halted(Halt::Interrupted | Halt::OutOfTime)) => {
            note("interrupted before the failure was repeated: no file was written");
            return Ok(Outcome::Interrupted);
        }
    };
    lines(&shrunk, trials, file).into_iter().for_each(tell);
    match shrunk.halt {
        Some(Halt::Interrupted) => Ok(Outcome::Interrupted),
        Some(Halt::Broken(message)) => Err(Failure::harness(format!("the search was cut short: {message}"))),
        Some(Halt::OutOfTime) | None => Ok(Outcome::Pass),
    }
}

fn lines(shrunk: &Shrunk, trials: &Trials, file: &Path) -> Vec<String> {
    let Tally { runs, failed, failed_differently } = shrunk.tally;
    let schedules = match (runs, failed_differently) {
        (0, _) => "no other schedule was tried".to_string(),
        (_, 0) => format!("fails under {failed} of {runs}"),
        _ => format!("fails under {failed} of {runs}, and in another way under {failed_differently}"),
    };
    let (path, seed, profile) = (near(file), shrunk.seed.to_string(), shrunk.profile.to_string());
    let mut replay = vec!["replay", &path, "--seed", &seed];
    if shrunk.profile != Profile::Default {
        replay.extend(["--profile", &profile]);
    }
    let mut lines = vec![
        ("before", shrunk.before.to_string()),
        ("after", shrunk.after.to_string()),
        ("schedules", schedules),
        ("cost", format!("{}, {:.1} CPU seconds", counted(trials.runs(), "run"), trials.cpu_ms() as f64 / 1000.0)),
        ("file", path.clone()),
        ("replay", command(&replay)),
    ];
    let name = file.file_stem().unwrap_or_default().to_string_lossy();
    let next = match (Project::of_file(file), shrunk.has_data) {
        (Some(_), _) => format!("fix the bug, then: {}", command(&["run", &name, "--update-snapshots"])),
        (None, false) => "move the file to scenarios/regressions/, under a name of your choice".to_string(),
        (None, true) => {
            "move the file to scenarios/regressions/, and adjust each `file`: it is a relative path".to_string()
        }
    };
    lines.push(("next", next));
    match shrunk.halt {
        Some(Halt::OutOfTime) => lines.push(("note", "the time was over: more time may give a smaller result".into())),
        Some(Halt::Interrupted) => {
            lines.push(("note", "interrupted: this is the best result so far, without its last checks".into()))
        }
        Some(Halt::Broken(_)) | None => {}
    }
    lines.extend(shrunk.notes.iter().map(|note| ("note", note.clone())));
    lines.into_iter().map(|(label, text)| format!("  {label:<11} {text}")).collect()
}

/// `shrunk.toml` in the directory, or the first of `shrunk_2.toml` and so on that is not there.
fn free_name(directory: &Path) -> PathBuf {
    let names =
        (1..).map(|number| if number == 1 { "shrunk.toml".to_string() } else { format!("shrunk_{number}.toml") });
    names.map(|name| directory.join(name)).find(|file| file.symlink_metadata().is_err()).unwrap_or_default()
}

/// Refuses a file that cannot be written before the search takes minutes.
fn check_out(file: &Path) -> Result<(), Failure> {
    let shown = file.display();
    if file.is_dir() || file.extension().is_none_or(|extension| extension != "toml") {
        return Err(Failure::usage(format!("--out: expected the name of a file that ends in .toml, found {shown}")));
    }
    if file.symlink_metadata().is_ok() {
        return Err(Failure::usage(format!("--out: {shown} exists. Remove it, or name another file")));
    }
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Two scenarios of one name would stop every command of the project.
    let others = Project::find(&absolute(folder))
        .ok()
        .filter(|project| absolute(folder).starts_with(project.root.join("scenarios")));
    let others = others.and_then(|project| project.files().ok()).unwrap_or_default();
    if let Some(other) = others.iter().find(|other| other.file_name() == file.file_name()) {
        return Err(Failure::usage(format!("--out: the scenario {} has that name already", near(other))));
    }
    let written = std::fs::create_dir_all(folder).and_then(|()| tempfile::tempfile_in(folder));
    written.map(drop).map_err(|err| Failure::usage(format!("{shown} cannot be written: {err}. Name a file with --out")))
}
