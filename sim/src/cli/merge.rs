//! `sim merge`: one sum of what several machines ran, from copies of their run directories.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use super::{Detail, Ended, Failure, Format, Strictness, note, report_file, show, write_junit};
use crate::outcome::Outcome;
use crate::report::directory::{RUN, RunFile, read_run, read_summary};
use crate::report::index;
use crate::report::program::Program;
use crate::report::summary::Summary;
use crate::report::totals::Totals;
use crate::sweep::seeds::Shard;
use crate::text::recalled;

#[derive(Debug, Args)]
pub(super) struct Merge {
    /// Run directories, or folders that contain them.
    #[arg(required = true, value_name = "RUN-DIR")]
    runs: Vec<PathBuf>,
    /// Accept runs of different commits, of the project or of Seedbed.
    #[arg(long)]
    any_build: bool,
    /// Also write a JUnit report, with a test case for each scenario.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Also write a summary page. It links the timelines in the run directories.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    strictness: Strictness,
    /// Format of the standard output.
    #[arg(long, value_enum, default_value_t = Format::Human)]
    format: Format,
    /// List every check, the speed, and what the runs reached in the engine. The page of --html always has them.
    #[arg(long, short)]
    verbose: bool,
}

/// One machine's run.
#[derive(Debug)]
struct Part {
    path: PathBuf,
    run: RunFile,
    program: Program,
    /// Its command without `--shard`, `--allow` and `--deny`, and with the present name of the program.
    /// It is the same for all parts of a sweep.
    whole: String,
    shard: Shard,
}

impl Merge {
    pub(super) fn run(self) -> Ended {
        let mut parts = Vec::new();
        for path in run_directories(&self.runs).map_err(Failure::usage)? {
            parts.push(Part::read(path).map_err(Failure::usage)?);
        }
        if !self.any_build {
            same_code(&parts).map_err(Failure::usage)?;
        }
        let mut summary = Summary::default();
        summary.totals.gaps = gaps(&parts).map_err(Failure::usage)?;
        summary.denies_known = self.strictness.denies_known();
        summary.unused_scope = self.strictness.unused();
        summary.denies_slow = !self.strictness.allows_slow();
        summary.unchecked = self.strictness.unchecked();
        let revisions: BTreeSet<String> = parts.iter().map(|part| part.program.revision()).collect();
        summary.seedbed = Vec::from_iter(revisions).join(", ");

        let junit = report_file("--junit", self.junit.as_deref())?;
        report_file("--html", self.html.as_deref())?;
        let mut wall_ms = 0;
        for part in parts.iter().filter(|part| part.run.summary.is_some()) {
            let (mut sum, own_ms) = read_summary(&part.path).map_err(Failure::usage)?;
            wall_ms = wall_ms.max(own_ms);
            for runs in sum.parts_mut() {
                *runs = found_again(std::mem::take(runs), &part.path);
            }
            for run in sum.slow.listed.iter_mut().chain(&mut sum.cut_off.listed) {
                relocate(&run.scenario, &mut run.run_dir, &mut run.replay, &part.path);
            }
            summary.merge(sum);
        }
        summary.totals.apply(self.strictness.policy());
        let of = |what: fn(&Part) -> &str| {
            let all: BTreeSet<&str> = parts.iter().map(what).collect();
            all.into_iter().collect::<Vec<_>>()
        };
        let run = RunFile {
            v: 1,
            part: None,
            command: of(|part| &part.whole).join(" && "),
            build: of(|part| &part.run.build).join(", "),
            commit: of(|part| &part.run.commit).join(", "),
            interrupted: parts.iter().any(|part| part.run.interrupted),
            summary: None,
        };
        let written = write_junit(junit, &mut summary, &run);
        if self.format == Format::Json {
            for (done, _) in summary.totals.failures.values().chain(summary.met().map(|(_, failure)| failure)) {
                self.format.seed(done)?;
            }
            summary.totals.gaps.iter().for_each(|gap| note(format!("missing: {gap}")));
        }
        let json = summary.json(&run.build, &run.command).map_err(Failure::harness)?;
        let detail = Detail { is_verbose: self.verbose, page: self.html.as_deref() };
        self.format.tell(&summary, &run, &json, Some(wall_ms), detail);
        how_to_accept(&summary.totals).iter().for_each(note);
        written?;
        if let Some(page) = &self.html {
            let parts: Vec<&Path> = parts.iter().map(|part| part.path.as_path()).collect();
            index::write_page(page, &parts, &run, &summary, wall_ms).map_err(Failure::harness)?;
        }
        Ok(if run.interrupted { Outcome::Interrupted } else { summary.worst() })
    }
}

impl Part {
    fn read(path: PathBuf) -> Result<Part, String> {
        let file = path.join(RUN);
        let run = read_run(&path).ok_or_else(|| format!("{} is not the report of a run", file.display()))?;
        let part = run.part().map_err(|err| format!("{}: {err}", file.display()))?;
        let (whole, shard) = (recalled(&part.whole), part.shard);
        Ok(Part { path, run, program: Program::that_wrote(&file).unwrap_or_default(), whole, shard })
    }

    /// The commit; none: nobody can tell from it what was run.
    fn clean_commit(&self) -> Option<&str> {
        let changed = self.run.build.contains('+');
        (!changed && self.run.commit != "unknown").then_some(self.run.commit.as_str())
    }
}

/// The pending snapshots are on the machines of the shards, so a review needs a local run first.
fn how_to_accept(summary: &Totals) -> Option<String> {
    let changed = summary.failures.values().filter(|(done, _)| done.report.outcome == Outcome::Snapshot);
    let scenarios: BTreeSet<&str> = changed.map(|(done, _)| done.scenario.as_str()).collect();
    let run = crate::text::command(&Vec::from_iter(["run"].into_iter().chain(scenarios.iter().copied())));
    let review = crate::text::command(&["review"]);
    (!scenarios.is_empty()).then(|| format!("to accept or reject the changed snapshots: {run}, and then {review}"))
}

/// The run directories that are meant, each once.
fn run_directories(named: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut found: Vec<PathBuf> = Vec::new();
    let mut seen = BTreeSet::new();
    for path in named {
        let mut of_path = vec![path.clone()];
        if !path.join(RUN).is_file() {
            let entries = fs::read_dir(path).map_err(|err| format!("{} cannot be read: {err}", path.display()))?;
            of_path = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
            of_path.retain(|directory| directory.join(RUN).is_file());
            of_path.sort();
        }
        if of_path.is_empty() {
            return Err(format!(
                "{} is not a run directory and contains none: expected a directory with {RUN}",
                path.display()
            ));
        }
        let is_new = |path: &PathBuf| seen.insert(fs::canonicalize(path).unwrap_or_else(|_| path.clone()));
        found.extend(of_path.into_iter().filter(is_new));
    }
    Ok(found)
}

/// Checks that all parts ran the same sources of Seedbed on the same project. Compiler, target and profile may differ.
fn same_code(parts: &[Part]) -> Result<(), String> {
    let Some(first) = parts.first() else { return Ok(()) };
    let same = |part: &&Part| {
        let is_same_commit = part.clean_commit().is_some_and(|commit| first.clean_commit() == Some(commit));
        part.program.sources == first.program.sources && (part.run.build == first.run.build || is_same_commit)
    };
    let Some(other) = parts.iter().find(|part| !same(part)) else { return Ok(()) };
    let told = |part: &Part| {
        let RunFile { build, commit, .. } = &part.run;
        format!("  {}: build {build}, commit {commit}, Seedbed at {}", part.path.display(), part.program.revision())
    };
    Err(format!(
        "these shards may have run different code (`+` marks uncommitted changes):\n{}\n{}\n\
         to merge them anyway, add --any-build",
        told(first),
        told(other)
    ))
}

/// What belongs to the sweeps and is not there: parts that nobody gave, and those that did not come to their end.
fn gaps(parts: &[Part]) -> Result<Vec<String>, String> {
    let mut sweeps: BTreeMap<(&str, u64), BTreeMap<u64, &Path>> = BTreeMap::new();
    let mut gaps = Vec::new();
    for part in parts {
        let there = sweeps.entry((&part.whole, part.shard.of)).or_default();
        if let Some(other) = there.insert(part.shard.part, &part.path) {
            let (one, two) = (other.display(), part.path.display());
            return Err(format!("{one} and {two} are the same seeds, which would count twice: {}", part.run.command));
        }
        if part.run.summary.is_none() {
            gaps.push(format!(
                "{} has no end: it is still running, or was killed ({})",
                part.path.display(),
                part.run.command
            ));
        }
    }
    let names: Vec<&(&str, u64)> = sweeps.keys().collect();
    if let Some(two) = names.windows(2).find(|two| two[0].0 == two[1].0) {
        let ((whole, one), (_, other)) = (two[0], two[1]);
        return Err(format!("{whole} was split in {one} parts and in {other}: its seeds would count twice"));
    }
    for ((whole, of), there) in &sweeps {
        let missing: Vec<String> =
            (1..=*of).filter(|part| !there.contains_key(part)).map(|part| format!("{part}/{of}")).collect();
        if !missing.is_empty() {
            gaps.push(format!("part {} of {whole}", missing.join(", ")));
        }
    }
    Ok(gaps)
}

/// The summary with the present place of the run directory, and the present name of the program.
fn found_again(mut summary: Totals, run: &Path) -> Totals {
    for (done, _) in summary.failures.values_mut().chain(summary.allowed.values_mut()) {
        relocate(&done.scenario, &mut done.directory, &mut done.replay, run);
    }
    for totals in summary.scenarios.values_mut() {
        for example in totals.examples.values_mut().chain(&mut totals.vacuous_pinned) {
            example.replay = recalled(&example.replay);
        }
    }
    summary
}

/// The same for one run of the sweep in `run`.
fn relocate(scenario: &str, directory: &mut Option<PathBuf>, replay: &mut String, run: &Path) {
    *replay = recalled(replay);
    let name = directory.as_deref().and_then(Path::file_name);
    *directory = name.map(|name| run.join(name)).filter(|path| path.is_dir());
    // The plan of an exploration is only in its directory.
    if let Some(directory) = directory {
        *replay = match replay.contains(" --seed ") {
            true => show::replay(replay, scenario, directory),
            false => crate::text::command(&["replay", &crate::text::near(directory)]),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(path: &str, command: &str, build: &str) -> Part {
        let directory = tempfile::tempdir().unwrap();
        let commit = build.split(['+', '-']).next().unwrap().to_string();
        let summary = Some(serde_json::Value::Null);
        let run = RunFile { summary, ..RunFile::new(command.into(), build.into(), commit) };
        fs::write(directory.path().join(RUN), serde_json::to_string(&run).unwrap()).unwrap();
        let read = Part::read(directory.path().to_path_buf()).unwrap();
        // A summary that is null is none.
        Part { path: path.into(), run, ..read }
    }

    #[test]
    fn parts_belong_together_by_their_command() {
        let one = part("a", "/opt/sim run x --seeds 1..9 --shard 2/3 --allow vacuous --self-test panic@2", "c-1");
        assert_eq!(one.whole, recalled("sim run x --seeds 1..9 --self-test panic@2"));
        assert_eq!(one.shard, Shard { part: 2, of: 3 });
        let others = |of: &[&str]| {
            let parts: Vec<Part> = of.iter().map(|shard| part(shard, &format!("sim run{shard}"), "c-1")).collect();
            gaps(&parts)
        };
        assert_eq!(others(&[" --shard 1/2", " --shard 2/2"]), Ok(vec![]));
        assert_eq!(others(&[""]), Ok(vec![]));
        assert_eq!(others(&[" --shard 2/4"]), Ok(vec![format!("part 1/4, 3/4, 4/4 of {}", recalled("sim run"))]));
        let twice = others(&[" --shard 2/4", " --shard 2/4"]).unwrap_err();
        assert!(twice.contains("would count twice"), "{twice}");
        let twice = others(&["", " --shard 1/2", " --shard 2/2"]).unwrap_err();
        assert!(twice.contains("in 1 parts and in 2"), "{twice}");
    }

    #[test]
    fn the_same_code_is_the_same_build_or_a_commit_without_changes() {
        let same = |a: &str, b: &str| same_code(&[part("a", "run", a), part("b", "run", b)]).is_ok();
        assert!(same("c-1", "c-1") && same("c-1", "c-2") && same("c+-1", "c+-1") && same("unknown-1", "unknown-1"));
        assert!(
            !same("c-1", "d-1") && !same("c-1", "c+-1") && !same("c+-1", "c+-2") && !same("unknown-1", "unknown-2")
        );
        let program = Program { sources: "other".into(), commit: "abc".into(), ..Program::default() };
        let refused = same_code(&[part("a", "run", "c-1"), Part { program, ..part("b", "run", "c-2") }]).unwrap_err();
        assert!(refused.contains("Seedbed at commit abc"), "{refused}");
    }
}
