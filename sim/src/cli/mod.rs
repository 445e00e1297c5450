//! The command line. Each command is a file; what they share (formats, the way to fail, Ctrl-C) is here.

mod check;
mod diff;
mod doctor;
mod fuzz;
mod merge;
mod planted;
mod replay;
mod run;
mod show;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};

use crate::outcome::Outcome;
use crate::report::directory::{RunDirectory, RunFile, SumFile};
use crate::report::index::{self, INDEX};
use crate::report::summary::{Done, Summary};
use crate::report::text::github;
use crate::report::{junit, markdown};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::sweep::batch::{SelfTests, Sweep};
use crate::sweep::process::Workers;
use crate::sweep::project::Project;

/// A usage error: a bad option, a bad scenario file.
const USAGE: u8 = 2;

#[derive(Debug, Parser)]
#[command(name = "sim", version, about = "Runs whole clusters in one thread: a seed decides everything that happens.")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run scenarios; without arguments all of them, at their pinned seeds and a few fresh ones.
    Run(run::Run),
    /// Run generated scenarios: each seed is another one.
    Fuzz(fuzz::Fuzz),
    /// Run one seed again with everything recorded.
    Replay(replay::Replay),
    /// Show on one screen what failed, when, and how to run it again.
    Show(show::Show),
    /// Find the first event in which two runs differ (same build), or how their results differ (two builds). Exits with 1 if they do.
    Diff(diff::Diff),
    /// Run the same seeds under different conditions: none may change anything.
    Doctor(doctor::Doctor),
    /// Add up sweeps that ran as parts on several machines.
    Merge(merge::Merge),
    /// List the scenarios.
    List,
    /// Check scenario files without running them.
    Check(check::Check),
    /// Print the JSON schema of scenario files, for editors.
    Schema,
    /// Break the code on purpose, one patch of sim/planted at a time, and see who finds it.
    Planted(planted::Planted),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Text, a progress bar on a terminal.
    Human,
    /// One JSON object a line on the standard output and nothing else there.
    Json,
    /// Text, with annotations that GitHub shows at the scenario.
    Github,
}

/// How workers are run.
#[derive(Debug, Args)]
struct Work {
    /// Workers at a time [default: one per core].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    jobs: Option<u64>,
    /// Directory for what is kept [default: target/sim/<number>].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Output on the standard output.
    #[arg(long, value_enum, default_value_t = Format::Human)]
    format: Format,
    /// List every scenario, and the counts of oracles, effects, marks and cells. index.html always has them.
    #[arg(long, short)]
    verbose: bool,
    /// Real time after which a worker is killed.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    wall: Period,
    /// Memory that a worker may have.
    #[arg(long, value_name = "MB", default_value_t = 4096, value_parser = clap::value_parser!(u64).range(64..))]
    memory_mb: u64,
    /// How far storms go. default: replicas can repair all damage; unbounded: damage anywhere, and only what is found to be
    /// wrong counts, not what is refused, missing or late; lying: disks say that they have synced what they have not.
    #[arg(long, value_name = "NAME", default_value = "default")]
    profile: Profile,
    /// Makes some seeds try the harness instead: TEST@SEED,..
    #[arg(long, hide = true)]
    self_test: Option<SelfTests>,
}

/// How a command ends when it does not end well.
#[derive(Debug)]
enum Failure {
    /// The user can help: exit code 2.
    Usage(String),
    /// The harness cannot: exit code 16.
    Harness(String),
}

type Ended = Result<Outcome, Failure>;

/// The command line of `sim`.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    let ended = match cli.command {
        Command::Run(run) => run.run(),
        Command::Fuzz(fuzz) => fuzz.run(),
        Command::Replay(replay) => replay.run(),
        Command::Show(show) => show.run(),
        Command::Diff(diff) => return exit(diff.run()),
        Command::Doctor(doctor) => doctor.run(),
        Command::Merge(merge) => merge.run(),
        Command::List => check::list(),
        Command::Check(check) => check.run(),
        Command::Schema => check::schema(),
        Command::Planted(planted) => planted.run(),
    };
    exit(ended.map(Outcome::exit_code))
}

/// The grammar of the command line, to check a command without running it.
pub fn grammar() -> clap::Command {
    Cli::command()
}

fn exit(ended: Result<u8, Failure>) -> ExitCode {
    ExitCode::from(match ended {
        Ok(code) => code,
        Err(Failure::Usage(message)) => {
            say_error(message);
            USAGE
        }
        Err(Failure::Harness(message)) => {
            say_error(message);
            Outcome::Harness.exit_code()
        }
    })
}

impl Failure {
    fn usage(message: impl Display) -> Failure {
        Failure::Usage(message.to_string())
    }

    fn harness(message: impl Display) -> Failure {
        Failure::Harness(message.to_string())
    }
}

/// A line on the standard output. A reader that went away (`| head`) is no failure.
fn say(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// A line on the standard error.
fn note(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}

fn say_error(message: impl Display) {
    let text = message.to_string();
    let several = text.lines().count() > 1;
    note(if several { text } else { format!("error: {text}") });
}

/// Adds to the page that GitHub shows of a step, if this is one.
fn add_step_summary(text: &str) {
    let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY").filter(|path| !path.is_empty()) else { return };
    let added = std::fs::OpenOptions::new().create(true).append(true).open(&path);
    if let Err(err) = added.and_then(|mut file| file.write_all(text.as_bytes())) {
        note(format!("the step summary is left out: {} cannot be written: {err}", path.display()));
    }
}

/// The file that `option` wants written. Made at once: who learns of a wrong path after hours has lost them.
fn report_file(option: &str, path: Option<&Path>) -> Result<Option<File>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let file = folder.map_or(Ok(()), std::fs::create_dir_all).and_then(|()| File::create(path));
    file.map(Some).map_err(|err| Failure::usage(format!("{option}: {} cannot be written: {err}", path.display())))
}

fn write_junit(file: Option<File>, summary: &Summary, run: &RunFile) -> Result<(), Failure> {
    let written = file.map_or(Ok(()), |mut file| file.write_all(junit::report(summary, run).as_bytes()));
    written.map_err(|err| Failure::harness(format!("--junit: the report cannot be written: {err}")))
}

fn project() -> Result<Project, Failure> {
    let here = std::env::current_dir().map_err(Failure::harness)?;
    Project::find(&here).map_err(Failure::usage)
}

fn scenarios(project: &Project, named: &[String]) -> Result<Vec<Scenario>, Failure> {
    let files = project.select(named).map_err(Failure::usage)?;
    let scenarios = project.read(&files).map_err(Failure::usage)?;
    if scenarios.is_empty() {
        return Err(Failure::usage(format!("there is no scenario in {}", project.root.join("scenarios").display())));
    }
    Ok(scenarios)
}

/// Set by Ctrl-C or a polite kill; the second one ends the process at once.
fn stop_on_signals() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        let code = i32::from(Outcome::Interrupted.exit_code());
        signal_hook::flag::register_conditional_shutdown(signal, code, stop.clone()).map_err(Failure::harness)?;
        signal_hook::flag::register(signal, stop.clone()).map_err(Failure::harness)?;
    }
    Ok(stop)
}

impl Work {
    fn jobs(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        self.jobs.map_or_else(cores, |jobs| jobs as usize)
    }

    fn sweep<'a>(
        &self,
        project: &'a Project,
        scenarios: &'a [Scenario],
        directory: &'a RunDirectory,
    ) -> Result<Sweep<'a>, Failure> {
        let program = std::env::current_exe().map_err(Failure::harness)?;
        Ok(Sweep {
            project,
            scenarios,
            generated: false,
            workers: Workers::new(program, Duration::from_millis(self.wall.ms)),
            jobs: self.jobs(),
            memory_mb: self.memory_mb,
            self_tests: self.self_test.clone().unwrap_or_default(),
            profile: self.profile,
            directory,
            build: project.build(),
            commit: project.commit().unwrap_or_else(|_| "unknown".to_string()),
        })
    }

    fn directory(&self, project: &Project) -> Result<RunDirectory, Failure> {
        RunDirectory::create(&project.root, self.out.as_deref()).map_err(Failure::harness)
    }

    /// All seeds are over: the sum, then the failures, the one that names the exit code last.
    fn end(&self, summary: &Summary, run: &RunFile, directory: &RunDirectory, wall: Duration) -> Result<(), Failure> {
        self.close(summary, run, directory, Some(wall))
    }

    /// As [`Work::end`]; without a time there was one seed, of which nothing is summed up.
    fn close(
        &self,
        summary: &Summary,
        run: &RunFile,
        directory: &RunDirectory,
        wall: Option<Duration>,
    ) -> Result<(), Failure> {
        let json = summary.json(&run.build, &run.command).map_err(Failure::harness)?;
        let value = serde_json::from_str(&json).map_err(Failure::harness)?;
        let wall_ms = wall.map(|wall| u64::try_from(wall.as_millis()).unwrap_or(u64::MAX));
        let page = directory.path.join(INDEX);
        let mut written = directory.write_run(&RunFile { summary: Some(value), ..run.clone() });
        if let Some(wall_ms) = wall_ms {
            let sum = SumFile { v: 1, wall_ms, summary: summary.clone() };
            written = written.and_then(|()| directory.write_sum(&sum));
            written = written.and_then(|()| index::write(&page, &[&directory.path], run, summary, wall_ms));
        }
        let detail = Detail::new(self.verbose, written.is_ok().then_some(&page));
        self.format.tell(summary, run, &json, wall_ms, detail);
        // Said last: a full disk hides nothing of what was found.
        written.map_err(Failure::harness)
    }
}

/// How much of a summary is printed.
#[derive(Clone, Copy, Debug)]
enum Detail<'a> {
    All,
    /// One screen, and the page that has the rest, if there is one.
    Brief(Option<&'a Path>),
}

impl<'a> Detail<'a> {
    fn new(verbose: bool, page: Option<&'a Path>) -> Detail<'a> {
        if verbose { Detail::All } else { Detail::Brief(page) }
    }

    fn lines(self, summary: &Summary, wall_ms: u64) -> Vec<String> {
        let Detail::Brief(page) = self else { return summary.lines(wall_ms) };
        let here = std::env::current_dir().unwrap_or_default();
        let page = page.map(|page| format!(" or open {}", page.strip_prefix(&here).unwrap_or(page).display()));
        let rest = format!("for oracles, effects, marks and cells, add --verbose{}", page.unwrap_or_default());
        [summary.brief_lines(wall_ms), vec![rest]].concat()
    }
}

impl Format {
    /// A seed is over.
    fn seed(self, done: &Done) -> Result<(), Failure> {
        if self == Format::Json {
            say(done.json().map_err(Failure::harness)?);
        }
        Ok(())
    }

    /// Says the sum and the failures.
    fn tell(self, summary: &Summary, run: &RunFile, json: &str, wall_ms: Option<u64>, detail: Detail<'_>) {
        if self == Format::Json {
            return say(json);
        }
        if let Some(wall_ms) = wall_ms {
            detail.lines(summary, wall_ms).iter().for_each(say);
            if self == Format::Github {
                add_step_summary(&markdown::page(summary, run, wall_ms));
            }
        }
        if summary.unlisted > 0 {
            say(format!("{} failures of further signatures are not listed", summary.unlisted));
        }
        let mut failures: Vec<&(Done, u64)> = summary.failures.values().collect();
        let worst = summary.failures.keys().map(|(outcome, _)| *outcome);
        let worst = Outcome::worst(worst);
        failures.sort_by_key(|(done, count)| (done.report.outcome == worst, *count));
        for (at, (done, count)) in failures.iter().enumerate() {
            let screen = done.screen(*count);
            if self == Format::Github {
                say(github(&done.scenario, &done.file, &screen));
            } else if at + 1 < failures.len() {
                let Done { scenario, seed, report, .. } = done;
                let more = if *count > 1 { format!(" and {} more", count - 1) } else { String::new() };
                say(format!("FAILED {scenario} with seed {seed}{more}: {}", report.signature));
                say(format!("       {}", done.replay));
            } else {
                say("");
                screen.lines().iter().for_each(say);
            }
        }
    }

    fn is_quiet(self) -> bool {
        self == Format::Json && !io::stderr().is_terminal()
    }
}
