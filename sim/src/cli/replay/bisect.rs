//! `sim replay --bisect`: tests the checked-out commit for `git bisect run`.
//!
//! This program does not run the seed. It builds the commit's own `sim` and calls its `replay`, with options that older
//! commits have too. So a copy of this program can test commits that do not build or do not know `--bisect`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use serde::Deserialize;

use super::super::{Format, note, project, say, say_error};
use super::Replay;
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::report::directory::{PLAN, only_seed, read_repro};
use crate::sweep::pool;
use crate::text::{counted, without_numbers, without_program};

/// The exit code that makes `git bisect run` stop: the command is wrong for every commit.
const ABORT: u8 = 128;

#[derive(Debug, Args)]
pub(super) struct Bisect {
    /// Build and test the checked-out commit for `git bisect run`. Exits with 0 (good), 1 (bad) or 125 (cannot tell). Call a
    /// copy of `sim` from outside the checkout, because `cargo sim` exits with 101 where the build fails.
    #[arg(long = "bisect", conflicts_with_all = ["until", "trace", "disks", "points", "out"])]
    is_asked: bool,
    /// With --bisect: the schedules that must pass, because another build schedules a seed differently [default: 10].
    #[arg(long, value_name = "N", requires = "is_asked", value_parser = clap::value_parser!(u64).range(1..))]
    schedules: Option<u64>,
    /// With --bisect: only a signature that contains this text is bad [default: the run directory's signature, else any].
    #[arg(long, value_name = "TEXT", requires = "is_asked")]
    signature: Option<String>,
    /// With --bisect: the command that builds and starts the commit's `sim` [default: `cargo sim` in a checkout, else this program].
    #[arg(long, value_name = "COMMAND", requires = "is_asked")]
    with: Option<String>,
}

/// The failure that makes a commit bad.
#[derive(Debug)]
enum Wanted {
    Any,
    Containing(String),
    Recorded(String),
}

/// The fields of a seed's line of JSON that matter here.
#[derive(Clone, Debug, Deserialize)]
struct Seed {
    outcome: Outcome,
    #[serde(default)]
    signature: String,
}

/// The result of one schedule, or the reason why there is none.
type Tried = Result<Seed, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Good,
    Bad,
    Skip,
    Interrupted,
}

/// What is run at each commit.
struct Test {
    /// The command that starts the commit's `sim`.
    program: Vec<String>,
    /// The arguments that name the run. A later entry is used if the commit cannot read an earlier one.
    subjects: Vec<Vec<String>>,
    wanted: Wanted,
}

impl Replay {
    pub(in crate::cli) fn bisects(&self) -> bool {
        self.bisect.is_asked
    }

    /// Tests the checked-out commit, and returns the exit code.
    pub(in crate::cli) fn bisect(&self) -> u8 {
        let test = match self.test() {
            Ok(test) => test,
            Err(message) => {
                say_error(message);
                return ABORT;
            }
        };
        let (verdict, reason) = match test.command().arg("--version").stdout(Stdio::null()).status() {
            Ok(status) if status.success() => match self.try_schedules(&test) {
                Ok(tried) => decide(&tried, &test.wanted),
                Err(err) => {
                    say_error(format!("no temporary directory can be made: {err}"));
                    return ABORT;
                }
            },
            Ok(status) => (Verdict::Skip, format!("`{}` does not build or start ({status})", test.program.join(" "))),
            Err(err) => {
                say_error(format!("{} cannot be started: {err}", test.program[0]));
                return ABORT;
            }
        };
        let (word, code) = match verdict {
            Verdict::Good => ("good", 0),
            Verdict::Bad => ("bad", 1),
            Verdict::Skip => ("skip", 125),
            Verdict::Interrupted => ("interrupted", Outcome::Interrupted.exit_code()),
        };
        match self.work.format {
            Format::Json => say(serde_json::json!({ "v": 1, "type": "bisect", "verdict": word, "reason": reason })),
            Format::Human | Format::Github => say(format!("{word}: {reason}")),
        }
        code
    }

    fn test(&self) -> Result<Test, String> {
        let program = match &self.bisect.with {
            Some(with) => shlex::split(with).filter(|words| !words.is_empty()).ok_or("--with: expected a command")?,
            None if project().is_ok_and(|project| project.root.join("sim/Cargo.toml").is_file()) => {
                words(&["cargo", "sim"])
            }
            None => vec![std::env::current_exe().map_err(|err| err.to_string())?.display().to_string()],
        };
        let path = Path::new(&self.what);
        let vary = Vec::from_iter(self.vary.then(|| "--vary".to_string()));
        let (subjects, recorded) = match self.seed {
            Some(seed) => (
                vec![
                    [
                        words(&[&self.what, "--seed", &seed.to_string(), "--profile", &self.work.profile.to_string()]),
                        vary,
                    ]
                    .concat(),
                ],
                None,
            ),
            None if path.is_dir() => of_directory(path).map(|(subjects, signature)| (subjects, Some(signature)))?,
            None if path.is_file() => {
                Plan::open(path).map_err(|problems| format!("{problems}\nA scenario needs --seed S"))?;
                (vec![words(&[&self.what])], None)
            }
            None => return Err(format!("there is no run directory or plan {}. A scenario needs --seed S", self.what)),
        };
        let wanted = match (&self.bisect.signature, recorded) {
            (Some(text), _) => Wanted::Containing(text.clone()),
            (None, Some(signature)) if !signature.is_empty() => Wanted::Recorded(signature),
            (None, _) => Wanted::Any,
        };
        Ok(Test { program, subjects, wanted })
    }

    /// Runs schedules until one fails as wanted.
    fn try_schedules(&self, test: &Test) -> std::io::Result<Vec<Tried>> {
        let scratch = tempfile::tempdir()?;
        let run = |subject: &[String], schedule: u64| {
            let mut command = test.command();
            command.arg("replay").args(subject).args(["--format", "json", "--out"]);
            command.arg(scratch.path().join(schedule.to_string()));
            command.args(["--wall", &self.work.wall.to_string(), "--memory-mb", &self.work.memory_mb.to_string()]);
            if self.stir.is_some() || schedule > 0 {
                command.args(["--stir", &self.stir.unwrap_or(0).saturating_add(schedule).to_string()]);
            }
            let tried = replay(&mut command);
            // A recorded run can take hundreds of megabytes. The scratch directory is removed in any case.
            let _ = std::fs::remove_dir_all(scratch.path().join(schedule.to_string()));
            tried
        };
        let mut unread = Vec::new();
        for subject in &test.subjects {
            let first = run(subject, 0);
            if let Err(reason) = &first {
                note(format!("this commit cannot run {}: {reason}", subject.join(" ")));
                unread = vec![first];
                continue;
            }
            let is_decided = AtomicBool::new(test.wanted.is_decided_by(&first));
            let rest = (1..self.bisect.schedules.unwrap_or(10)).take_while(|_| !is_decided.load(Ordering::Relaxed));
            let work = |schedule| {
                let tried = run(subject, schedule);
                is_decided.fetch_or(test.wanted.is_decided_by(&tried), Ordering::Relaxed);
                tried
            };
            let mut tried = vec![first];
            pool::each(self.work.jobs(), rest, work, |one| tried.push(one));
            return Ok(tried);
        }
        Ok(unread)
    }
}

impl Test {
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).stdin(Stdio::null());
        command
    }
}

impl Wanted {
    fn is_met_by(&self, seed: &Seed) -> bool {
        match self {
            _ if matches!(seed.outcome, Outcome::Pass | Outcome::Interrupted) => false,
            Wanted::Any => !matches!(seed.outcome, Outcome::Vacuous | Outcome::Harness),
            Wanted::Containing(text) => seed.signature.contains(text),
            // A panic's signature has a line number, which moves from commit to commit.
            Wanted::Recorded(recorded) if seed.outcome == Outcome::Panic => {
                without_numbers(&seed.signature) == without_numbers(recorded)
            }
            Wanted::Recorded(recorded) => seed.signature == *recorded,
        }
    }

    fn is_decided_by(&self, tried: &Tried) -> bool {
        tried.as_ref().is_ok_and(|seed| self.is_met_by(seed) || seed.outcome == Outcome::Interrupted)
    }
}

/// A commit is good only if nothing else went wrong: another failure may hide the wanted one.
fn decide(tried: &[Tried], wanted: &Wanted) -> (Verdict, String) {
    let seeds = || tried.iter().flatten();
    if let Some(seed) = seeds().find(|seed| wanted.is_met_by(seed)) {
        return (Verdict::Bad, seed.signature.clone());
    }
    if seeds().any(|seed| seed.outcome == Outcome::Interrupted) {
        return (Verdict::Interrupted, "the commit was not tested".to_string());
    }
    if let Some(Err(reason)) = tried.iter().find(|tried| tried.is_err()) {
        return (Verdict::Skip, format!("this commit cannot run it: {}", reason.lines().last().unwrap_or_default()));
    }
    if let Some(seed) = seeds().find(|seed| !matches!(seed.outcome, Outcome::Pass | Outcome::Vacuous)) {
        return (Verdict::Skip, format!("this commit ends in another way: {}", seed.signature));
    }
    let schedules = counted(tried.len() as u64, "schedule");
    match seeds().filter(|seed| seed.outcome == Outcome::Pass).count() {
        0 => (Verdict::Skip, format!("the run is vacuous under {schedules}")),
        passed => (Verdict::Good, format!("{passed} of {schedules} passed, and none failed")),
    }
}

/// The ways to name the run in a run directory, and its signature.
fn of_directory(path: &Path) -> Result<(Vec<Vec<String>>, String), String> {
    let directory = only_seed(path)?;
    let repro = read_repro(&directory)?;
    let kept = vec![directory.join(PLAN).display().to_string()];
    // A commit with other options or keys refuses the plan, but may have the scenario.
    let recorded = shlex::split(without_program(&repro.command)).unwrap_or_default();
    // It may have it in another folder, so a scenario of the project goes by its file's name.
    let file = repro.source.strip_prefix("scenarios/").and_then(|below| below.rsplit('/').next());
    let mut by_seed = words(&[file.unwrap_or(&repro.source)]);
    for option in recorded.windows(2).filter(|option| matches!(option[0].as_str(), "--seed" | "--profile")) {
        by_seed.extend_from_slice(option);
    }
    by_seed.extend(recorded.iter().find(|word| *word == "--vary").cloned());
    let subjects = match repro.report.outcome {
        _ if by_seed.len() == 1 => vec![kept],
        // Snapshots are compared only with the commit's own scenario.
        Outcome::Snapshot => vec![by_seed],
        _ => vec![kept, by_seed],
    };
    Ok((subjects, repro.report.signature))
}

/// Runs a `sim replay --format json`. Its first line is about the seed.
fn replay(command: &mut Command) -> Tried {
    let output = command.output().map_err(|err| err.to_string())?;
    if output.status.code() == Some(i32::from(Outcome::Interrupted.exit_code())) {
        return Ok(Seed { outcome: Outcome::Interrupted, signature: String::new() });
    }
    let seed = String::from_utf8_lossy(&output.stdout).lines().find_map(|line| serde_json::from_str(line).ok());
    seed.ok_or_else(|| match String::from_utf8_lossy(&output.stderr).trim() {
        "" => output.status.to_string(),
        message => message.to_string(),
    })
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(outcome: Outcome, signature: &str) -> Tried {
        Ok(Seed { outcome, signature: signature.to_string() })
    }

    #[test]
    fn only_the_wanted_failure_is_bad_and_only_a_clean_pass_is_good() {
        let wanted = Wanted::Recorded("panic: engine/src/a.rs:10:5: lost".to_string());
        let (pass, vacuous) = (ended(Outcome::Pass, ""), ended(Outcome::Vacuous, "vacuous: x"));
        let moved = ended(Outcome::Panic, "panic: engine/src/a.rs:123:9: lost");
        let (other, harness) =
            (ended(Outcome::Safety, "raft: two leaders"), ended(Outcome::Harness, "harness: wall limit"));
        for (tried, by_signature, by_any) in [
            (vec![pass.clone(), vacuous.clone()], Verdict::Good, Verdict::Good),
            (vec![pass.clone(), other.clone(), moved], Verdict::Bad, Verdict::Bad),
            (vec![pass.clone(), other], Verdict::Skip, Verdict::Bad),
            (vec![pass.clone(), harness], Verdict::Skip, Verdict::Skip),
            (vec![vacuous], Verdict::Skip, Verdict::Skip),
            (vec![Err("unknown key".to_string())], Verdict::Skip, Verdict::Skip),
            (vec![pass, ended(Outcome::Interrupted, "")], Verdict::Interrupted, Verdict::Interrupted),
        ] {
            assert_eq!(
                (decide(&tried, &wanted).0, decide(&tried, &Wanted::Any).0),
                (by_signature, by_any),
                "{tried:?}"
            );
        }
    }
}
