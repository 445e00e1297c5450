//! The run directory: `target/sim/<run>/` with what a sweep was, and `<scenario>@<seed>/` for each kept seed.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use seedbed_world::sweep::seeds::Shard;
use serde::{Deserialize, Serialize};

use super::program::{self, Program};
use super::snapshot::Kind;
use super::summary::Summary;
use super::text::{columns, story_text};
use super::{faults, stored, timeline};
use crate::outcome::Outcome;
use crate::outcome::report::Report;
use crate::plan::Plan;
use crate::text::{candidates, printable_line, seconds};

/// The largest report or summary that is read.
const JSON_BYTES_MAX: u64 = 256 << 20;

/// The directory of one run.
#[derive(Clone, Debug)]
pub(crate) struct RunDirectory {
    /// Where it is.
    pub path: PathBuf,
}

/// What a sweep was: `run.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunFile {
    /// Version of this form.
    pub v: u32,
    /// The command that repeats it.
    pub command: String,
    /// None: the command is not split into shards, or an earlier release wrote the file. See [`RunFile::part`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<Part>,
    /// What the fingerprints belong to.
    pub build: String,
    /// The commit of the project. The file has Seedbed's under the key `seedbed`.
    pub commit: String,
    /// It was stopped before its end.
    #[serde(default)]
    pub interrupted: bool,
    /// How it ended, once it has: the summary line of `--format json`.
    pub summary: Option<serde_json::Value>,
}

/// The shard of a sweep that is not split.
pub(crate) const WHOLE: Shard = Shard { part: 1, of: 1 };

/// One machine's part of a sweep.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Part {
    /// The command without `--shard`, `--allow` and `--deny`. It is the same for all parts of the sweep.
    pub whole: String,
    #[serde(with = "ShardFields")]
    pub shard: Shard,
    pub allows_vacuous: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Shard")]
struct ShardFields {
    part: u64,
    of: u64,
}

impl RunFile {
    /// The file of a sweep that has not begun.
    pub(crate) fn new(command: String, build: String, commit: String) -> RunFile {
        RunFile { v: 1, command, part: None, build, commit, interrupted: false, summary: None }
    }

    /// Which part of which sweep this is.
    pub(crate) fn part(&self) -> Result<Part, String> {
        self.part.clone().map_or_else(|| super::stored::part_of(&self.command), Ok)
    }
}

/// All that a sweep adds up to, for `sim merge`: `summary.json`.
#[derive(Serialize)]
struct SumFile<'a> {
    /// Version of this form.
    v: u32,
    /// How long it took.
    wall_ms: u64,
    /// The sum, with the known failures apart.
    split: &'a Summary,
    /// What decided the exit code. It also depends on the sweep's flags.
    outcome: Outcome,
}

/// What a kept seed was: `repro.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Repro {
    /// Version of this form.
    pub v: u32,
    /// Name of the scenario.
    pub scenario: String,
    /// The scenario's file; data is looked for beside it.
    pub source: String,
    /// The project's folder, which `source` is relative to. Empty in the files of older programs.
    #[serde(default)]
    pub project: String,
    /// The plan, beside this file.
    pub plan: String,
    /// The seed.
    pub seed: u64,
    /// The cell of the scenario's matrix, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<String>,
    /// What the fingerprint belongs to.
    pub build: String,
    /// The commit of the project. The file has Seedbed's under the key `seedbed`.
    pub commit: String,
    /// The compiler of the program that ran it, see [`COMPILER`]. Empty in the files of older programs.
    #[serde(default)]
    pub compiler: String,
    /// The target of that program, see [`TARGET`]. Empty in the files of older programs.
    #[serde(default)]
    pub target: String,
    /// Runs it again.
    pub command: String,
    /// What came of it.
    pub report: Report,
}

/// A file's fields, and the program that writes it.
#[derive(Serialize)]
struct Stamped<'a, T> {
    seedbed: &'a Program,
    #[serde(flatten)]
    file: &'a T,
}

/// The compiler that built this program, as `rustc --version` prints it.
pub(crate) const COMPILER: &str = env!("SIM_COMPILER");
/// The target triple of this program.
pub const TARGET: &str = env!("SIM_TARGET");

impl Repro {
    /// How the program that ran the seed differs from this one, whose build is `build`. Empty if they are the same.
    pub(crate) fn other_build(&self, build: &str) -> Vec<String> {
        let build = if program::is_same(&self.build, build) { self.build.as_str() } else { build };
        let facts =
            [("build", &self.build, build), ("compiler", &self.compiler, COMPILER), ("target", &self.target, TARGET)];
        let other = facts.into_iter().filter(|(_, recorded, own)| !recorded.is_empty() && recorded != own);
        other.map(|(what, recorded, own)| format!("{what}: recorded with {recorded}, now {own}")).collect()
    }

    /// The warning for a seed in `directory` that another program recorded, with the commands that install that program.
    /// Empty if this program recorded it.
    pub(crate) fn advice(&self, directory: &Path, build: &str) -> Vec<String> {
        let mut lines = self.other_build(build);
        if lines.is_empty() {
            return lines;
        }
        let has_same_tools = self.compiler == COMPILER && self.target == TARGET;
        match Program::that_wrote(&directory.join(REPRO)) {
            Some(recorded) if has_same_tools && recorded.sources == Program::this().sources => {
                lines.push("the sources are equal, so compare `target-cpu` in the RUSTFLAGS of both builds".to_string())
            }
            Some(recorded) => lines.extend(recorded.advice(&self.compiler, Program::this())),
            None => lines.push("that program did not record its commit of Seedbed".to_string()),
        }
        if !self.target.is_empty() && self.target != TARGET {
            lines.push(format!("the run may need its own platform: replay it on {}", self.target));
        }
        let heading = "warning: this seed was recorded by another build, so its schedule and fingerprint may differ";
        [heading.to_string()].into_iter().chain(lines.iter().map(|line| format!("  {line}"))).collect()
    }
}

/// Names of the files of a kept seed.
pub(crate) const REPRO: &str = "repro.json";
/// See [`REPRO`].
pub(crate) const PLAN: &str = "plan.toml";
/// See [`REPRO`].
pub(crate) const EVENTS: &str = "events";
/// The files of each node, if they are kept.
pub(crate) const DISKS: &str = "disks";
/// See [`REPRO`].
pub(crate) const LOG: &str = "log.txt";
/// See [`REPRO`].
pub(crate) const STORY: &str = "story.txt";
/// What a directory has that is one of a run.
pub(crate) const RUN: &str = "run.json";
/// The folder of a sweep with the large data files of its kept seeds.
pub(crate) const LARGE_INPUTS: &str = "large-inputs";
const SUM: &str = "summary.json";

impl RunDirectory {
    /// `out`, or the next free number below `target/sim` of the project.
    pub(crate) fn create(root: &Path, out: Option<&Path>) -> Result<RunDirectory, String> {
        let failed = |path: &Path, err: std::io::Error| format!("{} cannot be created: {err}", path.display());
        if let Some(out) = out {
            fs::create_dir_all(out).map_err(|err| failed(out, err))?;
            return Ok(RunDirectory { path: out.to_path_buf() });
        }
        let runs = root.join("target").join("sim");
        fs::create_dir_all(&runs).map_err(|err| failed(&runs, err))?;
        let names = fs::read_dir(&runs).map_err(|err| failed(&runs, err))?;
        let numbers = names.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u64>().ok());
        let mut number = numbers.max().unwrap_or(0) + 1;
        loop {
            let path = runs.join(number.to_string());
            match fs::create_dir(&path) {
                Ok(()) => return Ok(RunDirectory { path }),
                // Another run was faster.
                Err(err) if err.kind() == std::io::ErrorKind::AlreadyExists => number += 1,
                Err(err) => return Err(failed(&path, err)),
            }
        }
    }

    /// Takes out what an earlier run has left there: its seeds are none of this one's.
    pub(crate) fn clear(&self) -> Result<(), String> {
        let large = Some(self.path.join(LARGE_INPUTS)).filter(|large| large.is_dir() && self.path.join(RUN).is_file());
        for path in seed_directories(&self.path)?.iter().chain(&large).filter(|path| **path != self.path) {
            fs::remove_dir_all(path).map_err(|err| format!("{} cannot be removed: {err}", path.display()))?;
        }
        Ok(())
    }

    /// Says what the run is, or was.
    pub(crate) fn write_run(&self, run: &RunFile) -> Result<(), String> {
        write_json(&self.path.join(RUN), &Stamped { seedbed: Program::this(), file: run })
    }

    /// Says what the run adds up to.
    pub(crate) fn write_summary(&self, summary: &Summary, wall_ms: u64) -> Result<(), String> {
        write_json(&self.path.join(SUM), &SumFile { v: 1, wall_ms, split: summary, outcome: summary.worst() })
    }

    /// Where a seed's files go, if any are kept.
    pub(crate) fn place(&self, scenario: &str, seed: u64) -> PathBuf {
        self.path.join(format!("{scenario}@{seed}"))
    }

    /// Where a seed's files go; it is made, and is empty.
    pub(crate) fn seed(&self, scenario: &str, seed: u64) -> Result<PathBuf, String> {
        self.variant(scenario, seed, None)
    }

    /// As [`RunDirectory::seed`], for one of several plans of that seed.
    pub(crate) fn variant(&self, scenario: &str, seed: u64, variant: Option<&str>) -> Result<PathBuf, String> {
        let path = match variant {
            Some(variant) => self.path.join(format!("{scenario}@{seed}-{variant}")),
            None => self.place(scenario, seed),
        };
        if path.join(REPRO).is_file() {
            fs::remove_dir_all(&path).map_err(|err| format!("{} cannot be removed: {err}", path.display()))?;
        }
        fs::create_dir_all(&path).map_err(|err| format!("{} cannot be created: {err}", path.display()))?;
        Ok(path)
    }
}

/// What the sweep in `directory` was; none if it is none.
pub(crate) fn read_run(directory: &Path) -> Option<RunFile> {
    read_json(&directory.join(RUN)).ok()
}

/// The summary of the sweep in `directory`, and its real time in milliseconds.
pub(crate) fn read_summary(directory: &Path) -> Result<(Summary, u64), String> {
    let file: stored::Sum = read_json(&directory.join(SUM))?;
    file.upgraded().ok_or_else(|| format!("{}: missing field `split`", directory.join(SUM).display()))
}

/// The outcome of the sweep in `directory`. None if the sweep was killed, or if an earlier release ran it.
pub(crate) fn read_outcome(directory: &Path) -> Option<Outcome> {
    #[derive(Deserialize)]
    struct Verdict {
        outcome: Outcome,
    }
    read_json(&directory.join(SUM)).ok().map(|verdict: Verdict| verdict.outcome)
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, String> {
    let bytes = read_within(path, JSON_BYTES_MAX).map_err(|err| format!("{} cannot be read: {err}", path.display()))?;
    serde_json::from_slice(&bytes).map_err(|err| format!("{}: {err}", path.display()))
}

/// The bytes of a file. Fails if it has more than `limit`.
pub(super) fn read_within(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(io::Error::other(format!("it is larger than the limit of {} MiB", limit >> 20)));
    }
    Ok(bytes)
}

/// A heading, and a line for each page that has waited for a rule. Empty if none has.
fn holds(report: &Report) -> String {
    let mut text = String::new();
    for held in report.chronicle.iter().flat_map(|chronicle| &chronicle.holds) {
        let [from, lasted] = [held.from_us, held.until_us.saturating_sub(held.from_us)].map(|us| seconds(us / 1000));
        text += &format!("{from}  n{}: {}, for {lasted}\n", held.node, printable_line(&held.what));
    }
    if text.is_empty() { text } else { format!("breakpoints:\n{text}") }
}

/// Writes what is known of a seed into its directory, and the pictures; events and log are there already.
pub(crate) fn write_seed(directory: &Path, repro: &Repro, plan: &Plan) -> Result<(), String> {
    let around = repro.report.failure.as_ref().map(|failure| failure.around.as_slice()).unwrap_or_default();
    let faults = faults::lines(&repro.report, usize::MAX).join("\n");
    let events = columns(around, usize::MAX).join("\n");
    let history = repro.report.failure.as_ref().and_then(|failure| failure.history.as_ref());
    let history: String =
        history.iter().flat_map(|it| super::history::whole(it)).map(|line| printable_line(&line) + "\n").collect();
    let holds = holds(&repro.report);
    let story = format!(
        "{}\nfaults: {faults}\n{holds}\n{history}{events}\n",
        repro.report.wording.plain(&story_text(&repro.report.story))
    );
    write(&directory.join(PLAN), &plan.to_toml()?)?;
    write(&directory.join(STORY), &story)?;
    for kind in Kind::ALL.into_iter().filter(|kind| *kind != Kind::Fill || !repro.report.fills.is_empty()) {
        write(&directory.join(kind.kept_as()), &kind.text(&repro.report))?;
    }
    timeline::draw(directory, repro)?;
    write_json(&directory.join(REPRO), &Stamped { seedbed: Program::this(), file: repro })
}

/// Reads what is known of the seed in `directory`.
pub fn read_repro(directory: &Path) -> Result<Repro, String> {
    let mut repro: Repro = read_json(&directory.join(REPRO))?;
    stored::upgrade_kept(&mut repro.report, &directory.join(EVENTS));
    Ok(repro)
}

/// The directories of kept seeds at `path`: itself, or those in it, sorted.
pub(crate) fn seed_directories(path: &Path) -> Result<Vec<PathBuf>, String> {
    if path.join(REPRO).is_file() {
        return Ok(vec![path.to_path_buf()]);
    }
    let entries = fs::read_dir(path).map_err(|err| format!("{} cannot be read: {err}", path.display()))?;
    let mut found: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    found.retain(|directory| directory.join(REPRO).is_file());
    found.sort();
    Ok(found)
}

/// The one kept seed at `path`.
pub fn only_seed(path: &Path) -> Result<PathBuf, String> {
    let mut found = seed_directories(path)?;
    match found.len() {
        1 => Ok(found.remove(0)),
        0 => Err(format!("{} has no kept seed (a directory with {REPRO})", path.display())),
        _ => {
            let names: Vec<String> = found.iter().map(|path| path.display().to_string()).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            Err(format!("{} has several kept seeds; name one: {}", path.display(), candidates("", &names)))
        }
    }
}

/// Writes a file of text.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|err| format!("{} cannot be written: {err}", path.display()))
}

fn write_json(path: &Path, value: &impl Serialize) -> Result<(), String> {
    let text = serde_json::to_string_pretty(value).map_err(|err| format!("{}: {err}", path.display()))?;
    write(path, &(text + "\n"))
}
