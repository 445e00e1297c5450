//! The command line. Each command is a file; what they share (formats, the way to fail, Ctrl-C) is here.

mod check;
mod diff;
mod doctor;
mod explore;
mod fuzz;
mod help;
mod hunt;
mod init;
mod keep;
mod manual;
mod merge;
mod reduce;
mod removed;
mod replay;
mod review;
mod run;
mod search;
mod show;
mod shrink;
mod snapshots;
mod summary;
mod upgrade;
mod why;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use self::summary::{Detail, Verdict};
use crate::outcome::Outcome;
use crate::report::directory::{RunDirectory, RunFile};
use crate::report::index::{self, INDEX};
use crate::report::policy::{Policy, Scope};
use crate::report::summary::Summary;
use crate::report::totals::Totals;
use crate::report::{junit, known};
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::file::Cells;
use crate::scenario::period::Period;
use crate::sweep::Sweep;
use crate::sweep::batch::SelfTests;
use crate::sweep::process::Workers;
use crate::sweep::project::{Project, absolute, is_path};
use crate::text::{command, printable};

/// A usage error: a bad option, a bad scenario file.
const USAGE: u8 = 2;

#[derive(Debug, Parser)]
#[command(
    name = "sim",
    disable_help_subcommand = true,
    version = crate::report::program::version(),
    about = "Simulates a database cluster under faults. The same seed gives the same run."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a project: an example scenario with its data and snapshots, an editor schema and GitHub workflows.
    Init(init::Init),
    /// Run scenarios, and compare them with their snapshots.
    Run(run::Run),
    /// Show the diff of each pending snapshot, and accept or reject it.
    Review(review::Review),
    /// Run generated scenarios: each seed generates another one.
    Fuzz(fuzz::Fuzz),
    /// Crash a node, cut its power and move a leader at every point of a scenario's fills.
    Explore(explore::Explore),
    /// Begin each run with the simulator of an earlier release, and finish its fills with this one.
    Upgrade(upgrade::Upgrade),
    /// Search for bugs for a given time in generated, written, varied and explored runs, and shrink what fails.
    Hunt(hunt::Hunt),
    /// Run one seed again, and record everything.
    Replay(replay::Replay),
    /// Show what failed in an earlier run, and how to replay it.
    Show(show::Show),
    /// Keep a failed seed as a regression test.
    Keep(keep::Keep),
    /// Reduce a failed seed to a small scenario with the same failure.
    Shrink(shrink::Shrink),
    /// Show what went wrong first in a failed seed, and on request the faults that it needs.
    Why(why::Why),
    /// Compare two runs: the first difference of one seed, or the faults, leaders and fills of two.
    Diff(diff::Diff),
    /// Check that runs are deterministic: run each seed twice, and name the calls that leave the simulation.
    Doctor(doctor::Doctor),
    /// Add up the shards of a sweep that ran on several machines.
    Merge(merge::Merge),
    /// List the scenarios; on a terminal, with their titles.
    List(check::List),
    /// Check scenario files without running them.
    Check(check::Check),
    /// Print the JSON schema of scenario files, for editors.
    Schema,
    /// Print a page of the manual, or the help of a command.
    Help(manual::Help),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Text, with a progress bar on a terminal.
    Human,
    /// One JSON object per line, and nothing else on the standard output.
    Json,
    /// Text, with annotations that GitHub shows at the scenario.
    Github,
}

/// How workers are run.
#[derive(Debug, Args)]
struct Work {
    /// Seeds that run at a time [default: one per core].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1024))]
    jobs: Option<u64>,
    /// Directory for the reports and the files of failing seeds [default: target/sim/<number>].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Format of the standard output.
    #[arg(long, value_enum, default_value_t = Format::Human)]
    format: Format,
    /// List every scenario and check, the speed, and what the runs reached in the engine. index.html always has them.
    #[arg(long, short)]
    verbose: bool,
    /// Real time after which a worker is killed.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    wall: Period,
    /// Memory limit of each worker. macOS does not enforce it.
    #[arg(long, value_name = "MB", default_value_t = 4096, value_parser = clap::value_parser!(u64).range(64..))]
    memory_mb: u64,
    /// How much damage storms do. default: only what replicas can repair. unbounded: any damage; only wrong answers and
    /// states fail, not refused or late ones. lying: disks also acknowledge syncs that they did not do.
    #[arg(long, value_name = "NAME", default_value = "default")]
    profile: Profile,
    /// Makes some seeds try the harness instead: TEST@SEED,..
    #[arg(long, hide = true)]
    self_test: Option<SelfTests>,
}

/// What fails a sweep.
#[derive(Debug, Args)]
struct Strictness {
    /// Fail on something that is only a note by default.
    #[arg(long, value_enum, value_name = "WHAT")]
    deny: Vec<Denied>,
    /// Only warn about something that fails by default.
    #[arg(long, value_enum, value_name = "WHAT")]
    allow: Vec<Allowed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Denied {
    /// A scenario lacks a reviewed snapshot, also one that only other seeds have: exit code 15.
    Unreviewed,
    /// A failure is listed in known-failures.toml: the exit code of its outcome.
    Known,
    /// The seeds leave out a cell of a matrix or a pinned story: exit code 14.
    Unchecked,
    /// A snapshot file has no scenario, also in a sweep of only some scenarios: exit code 15.
    Unused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Allowed {
    /// A seed is vacuous. A scenario still fails if it is vacuous at a pinned seed, or if no seed checks one of its demands.
    Vacuous,
    /// No seed checks a demand. With `vacuous`, this suits a smoke test of fewer than five seeds.
    Unchecked,
    /// A run has no reviewed snapshot to be compared with.
    Unreviewed,
    /// No scenario uses a snapshot file, as after a scenario was renamed or lost.
    Unused,
    /// A generated or varied run stalls or misses a bound on work, and meets the demand within ten times that bound more.
    /// Too many such runs still fail, and so does a bound that a scenario sets.
    Slow,
}

/// The only value of `--allow` for a search or a replay.
#[derive(Debug, Args)]
struct AllowSlow {
    /// Let a generated or varied run that stalls or misses a bound on work go on, for ten times that bound. If it then meets
    /// the demand, it is only listed as slow.
    #[arg(long, value_name = "WHAT", value_parser = ["slow"])]
    allow: Option<String>,
}

impl AllowSlow {
    fn is_set(&self) -> bool {
        self.allow.is_some()
    }
}

impl Strictness {
    /// `--deny` wins over `--allow`.
    fn scope(&self, denied: Denied, allowed: Allowed) -> Scope {
        match (self.deny.contains(&denied), self.allow.contains(&allowed)) {
            (true, _) => Scope::All,
            (false, true) => Scope::Nothing,
            (false, false) => Scope::Selected,
        }
    }

    fn unchecked(&self) -> Scope {
        self.scope(Denied::Unchecked, Allowed::Unchecked)
    }

    fn unused(&self) -> Scope {
        self.scope(Denied::Unused, Allowed::Unused)
    }

    fn allows_slow(&self) -> bool {
        self.allow.contains(&Allowed::Slow)
    }

    fn denies_known(&self) -> bool {
        self.deny.contains(&Denied::Known)
    }

    fn policy(&self) -> Policy {
        Policy {
            allow_vacuous: self.allow.contains(&Allowed::Vacuous),
            unreviewed: self.scope(Denied::Unreviewed, Allowed::Unreviewed),
        }
    }

    /// The arguments that repeat it.
    fn arguments(&self) -> Vec<String> {
        [repeated("--deny", &self.deny), repeated("--allow", &self.allow)].concat()
    }
}

/// `flag` with each of the `given` values, once each and in a fixed order.
fn repeated<T: ValueEnum + PartialEq>(flag: &str, given: &[T]) -> Vec<String> {
    let values = T::value_variants().iter().filter(|value| given.contains(*value)).filter_map(T::to_possible_value);
    values.flat_map(|value| [flag.to_string(), value.get_name().to_string()]).collect()
}

/// The arguments that make known failures fail.
const DENY_KNOWN: [&str; 2] = ["--deny", "known"];
const ALLOW_SLOW: [&str; 2] = ["--allow", "slow"];

/// The summary of a sweep that has not begun, with the project's list of known failures.
fn empty_summary(project: &Project, scenarios: &[Scenario], denies_known: bool) -> Result<Summary, Failure> {
    let entries = known::read(&project.root).map_err(Failure::usage)?;
    Ok(Summary::new(Totals::of(scenarios), entries, &known::today(), denies_known))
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

/// The command line of `sim`. `pages` has the path and the text of each page that `sim help` prints.
pub fn main(pages: &[(&str, &str)]) -> ExitCode {
    let cli = match grammar().try_get_matches().and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        // clap repeats the argument that it refuses, and a shell may have taken that from a file's name.
        Err(err) if err.use_stderr() && has_control_characters() => return exit(Err(Failure::usage(err))),
        Err(err) => match removed::advice(&err) {
            Some(advice) => return exit(Err(Failure::usage(advice))),
            None => err.exit(),
        },
    };
    let ended = match cli.command {
        Command::Init(init) => init.run(),
        Command::Run(run) => run.run(),
        Command::Review(review) => review.run(),
        Command::Fuzz(fuzz) => fuzz.run(),
        Command::Explore(explore) => explore.run(),
        Command::Upgrade(upgrade) => upgrade.run(),
        Command::Hunt(hunt) => hunt.run(),
        Command::Replay(replay) if replay.bisects() => return ExitCode::from(replay.bisect()),
        Command::Replay(replay) => replay.run(),
        Command::Show(show) => show.run(),
        Command::Keep(keep) => keep.run(),
        Command::Shrink(shrink) => shrink.run(),
        Command::Why(why) => why.run(),
        Command::Diff(diff) => return exit(diff.run()),
        Command::Doctor(doctor) => doctor.run(),
        Command::Merge(merge) => merge.run(),
        Command::List(list) => list.run(),
        Command::Check(check) => check.run(),
        Command::Schema => check::schema(),
        Command::Help(help) => help.run(pages),
    };
    exit(ended.map(Outcome::exit_code))
}

/// The grammar of the command line, to check a command without running it.
pub fn grammar() -> clap::Command {
    help::complete(Cli::command())
}

fn has_control_characters() -> bool {
    std::env::args_os().any(|argument| printable(&argument.to_string_lossy()) != argument.to_string_lossy())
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

/// A line on the standard output, without control characters. A reader that went away (`| head`) is no failure.
fn say(line: impl Display) {
    let _ = writeln!(io::stdout(), "{}", printable(&line.to_string()));
}

/// A line on the standard error, without control characters.
fn note(line: impl Display) {
    let _ = writeln!(io::stderr(), "{}", printable(&line.to_string()));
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

/// A failure also becomes a gap, so that the verdict is no pass.
fn write_junit(file: Option<File>, summary: &mut Summary, run: &RunFile) -> Result<(), Failure> {
    let written = file.map_or(Ok(()), |mut file| file.write_all(junit::xml(summary, run).as_bytes()));
    if written.is_err() {
        summary.totals.gaps.push("the JUnit report".to_string());
    }
    written.map_err(|err| Failure::harness(format!("--junit: the report cannot be written: {err}")))
}

fn project() -> Result<Project, Failure> {
    let here = std::env::current_dir().map_err(Failure::harness)?;
    let hint = |err| Failure::usage(format!("{err}; to create a project: {}", command(&["init", "DIR"])));
    Project::find(&here).map_err(hint)
}

/// The working directory in the place of a project: a scenario file or a run directory needs none.
fn here() -> Result<Project, Failure> {
    Ok(Project { root: std::env::current_dir().map_err(Failure::harness)? })
}

/// The project for arguments that may be paths. The first of these that exists: the project that a run directory came
/// from, that of the working directory, and the one around a path.
fn project_for(named: &[String]) -> Result<Project, Failure> {
    let is_file = |name: &&String| is_path(name) || Path::new(name).exists();
    let paths: Vec<PathBuf> = named.iter().filter(is_file).map(|name| absolute(Path::new(name))).collect();
    if let Some(project) = paths.iter().find_map(|path| Project::of_run(path)) {
        return Ok(project);
    }
    project().or_else(|none| match paths.iter().find_map(|path| Project::find(path).ok()) {
        Some(project) => Ok(project),
        None if paths.is_empty() => Err(none),
        None => here(),
    })
}

/// The one scenario that `name` means.
fn scenario(project: &Project, name: &str) -> Result<Scenario, Failure> {
    cells_of_scenario(project, name, Cells::All)
}

fn cells_of_scenario(project: &Project, name: &str, cells: Cells<'_>) -> Result<Scenario, Failure> {
    let files = scenario_files(project, &[name.to_string()], &[]);
    let files = files.map_err(|none| if name == removed::LONG { removed::long_generator() } else { none })?;
    if files.len() > 1 {
        let (many, first) = (files.len(), files[0].file_stem().unwrap_or_default().display());
        return Err(Failure::usage(format!("\"{name}\" matches {many} scenarios, such as {first}: name one")));
    }
    Ok(project.read_cells(&[(&files[0], cells)], 1).map_err(Failure::usage)?.remove(0))
}

fn scenarios(project: &Project, named: &[String]) -> Result<Vec<Scenario>, Failure> {
    scenarios_without(project, named, &[], cores())
}

/// An excluded scenario is not read, so it may have mistakes.
fn scenarios_without(
    project: &Project,
    named: &[String],
    excluded: &[String],
    jobs: usize,
) -> Result<Vec<Scenario>, Failure> {
    project.read_scenarios(&scenario_files(project, named, excluded)?, jobs).map_err(Failure::usage)
}

/// At least one file.
fn scenario_files(project: &Project, named: &[String], excluded: &[String]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = project.select(named).map_err(Failure::usage)?;
    if !excluded.is_empty() {
        let excluded = project.select(excluded).map_err(|err| Failure::usage(format!("--exclude: {err}")))?;
        let excluded = std::collections::BTreeSet::from_iter(excluded.iter().map(|file| file.file_stem()));
        files.retain(|file| !excluded.contains(&file.file_stem()));
        if files.is_empty() {
            return Err(Failure::usage("--exclude leaves no scenario to run"));
        }
    }
    if files.is_empty() {
        return Err(Failure::usage(format!("there is no scenario in {}", project.root.join("scenarios").display())));
    }
    Ok(files)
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

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl Work {
    fn jobs(&self) -> usize {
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
            scenarios: scenarios.into(),
            generated: false,
            workers: Workers::new(program, Duration::from_millis(self.wall.ms)),
            host: None,
            jobs: self.jobs(),
            memory_mb: self.memory_mb,
            self_tests: self.self_test.clone().unwrap_or_default(),
            profile: self.profile,
            allows_slow: false,
            directory,
            build: project.build(),
            commit: project.commit().unwrap_or_else(|_| "unknown".to_string()),
        })
    }

    fn directory(&self, project: &Project) -> Result<RunDirectory, Failure> {
        let created = RunDirectory::create(&project.root, self.out.as_deref());
        created.map_err(|err| Failure::harness(format!("{err}; name another place with --out")))
    }

    /// All seeds are over: the sum, then the failures, the one that names the exit code last.
    fn end(
        &self,
        summary: &Summary,
        run: &RunFile,
        directory: &RunDirectory,
        wall: Duration,
    ) -> Result<Verdict, Failure> {
        self.close(summary, run, directory, Some(wall))
    }

    /// As [`Work::end`]; without a time there was one seed, of which nothing is summed up.
    fn close(
        &self,
        summary: &Summary,
        run: &RunFile,
        directory: &RunDirectory,
        wall: Option<Duration>,
    ) -> Result<Verdict, Failure> {
        let json = summary.json(&run.build, &run.command).map_err(Failure::harness)?;
        let value = serde_json::from_str(&json).map_err(Failure::harness)?;
        let wall_ms = wall.map(|wall| u64::try_from(wall.as_millis()).unwrap_or(u64::MAX));
        let page = directory.path.join(INDEX);
        let mut written = directory.write_run(&RunFile { summary: Some(value), ..run.clone() });
        if let Some(wall_ms) = wall_ms {
            written = written.and_then(|()| directory.write_summary(summary, wall_ms));
            written = written.and_then(|()| index::write_page(&page, &[&directory.path], run, summary, wall_ms));
        }
        let detail = Detail { is_verbose: self.verbose, page: written.is_ok().then_some(page.as_path()) };
        let verdict = self.format.tell(summary, run, &json, wall_ms, detail);
        // Said last: a full disk hides nothing of what was found.
        written.map(|()| verdict).map_err(Failure::harness)
    }
}
