//! `sim hunt`

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;

use super::search::{Deny, Reporter, outcome};
use super::shrink::AfterSweep;
use super::{AllowSlow, Ended, Failure, Work, here, note, project_for, report_file, stop_on_signals};
use crate::outcome::Outcome;
use crate::report::directory::{WHOLE, write};
use crate::report::totals::Totals;
use crate::scenario::period::Period;
use crate::search::hunt::library::Library;
use crate::search::hunt::rotation::{Rotation, Source};
use crate::search::hunt::{self, Limits, News, diff};
use crate::sweep::Sweep;
use crate::sweep::project::Project;
use crate::sweep::seeds::{self, END, Shard};
use crate::text::counted;

/// With less time than this, shrinking one of several failures achieves little.
const SHRINK_MIN: Duration = Duration::from_secs(30);

/// Up to this many scenarios are read and checked before the first run.
const READ_AT_START: usize = 40;
/// A hunt with fewer runs has shown little.
const FEW_RUNS: u64 = 10;

#[derive(Debug, Args)]
#[command(mut_arg("jobs", |arg| arg.help("Runs at a time [default: one per core]")))]
pub(super) struct Hunt {
    /// The written scenarios that take part, by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// How long to search. Shrinking comes after that.
    #[arg(long = "for", value_name = "TIME", default_value = "2m")]
    time: Period,
    /// The number that all runs follow from, or `git` for one derived from the commit [default: a fresh one].
    #[arg(long, value_name = "S | git")]
    seed: Option<Seed>,
    /// Take one part of the runs, such as 1/4. `merge` adds up the parts.
    #[arg(long, value_name = "k/n", requires = "seed")]
    shard: Option<Shard>,
    /// Prefer the scenarios that have changed since this git revision, or in this patch file.
    #[arg(long, value_name = "BASE | PATCH")]
    diff: Option<String>,
    /// The kinds of run, separated by commas [default: all].
    #[arg(long, value_enum, value_name = "SOURCE", value_delimiter = ',')]
    sources: Vec<Source>,
    /// Run only the project's scenarios and their variations, and no generated scenario.
    #[arg(long)]
    no_generated: bool,
    /// Start no run after the first failure.
    #[arg(long)]
    fail_fast: bool,
    /// Real time for shrinking all failures together [default: half of --for, at least 30s].
    #[arg(long, value_name = "TIME")]
    shrink_for: Option<Period>,
    /// Do not shrink the failures.
    #[arg(long, conflicts_with = "shrink_for")]
    no_shrink: bool,
    /// Also write a JUnit report, with a test case for each scenario.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    #[command(flatten)]
    deny: Deny,
    #[command(flatten)]
    allow: AllowSlow,
    #[command(flatten)]
    work: Work,
}

#[derive(Clone, Copy, Debug)]
enum Seed {
    Number(u64),
    Git,
}

impl FromStr for Seed {
    type Err = String;

    fn from_str(text: &str) -> Result<Seed, String> {
        match text.parse() {
            Ok(number @ ..END) => Ok(Seed::Number(number)),
            _ if text == "git" => Ok(Seed::Git),
            _ => Err(format!("expected a number below 2^53 or \"git\", found \"{text}\"")),
        }
    }
}

impl Hunt {
    pub(super) fn run(self) -> Ended {
        if self.time.ms == 0 {
            return Err(Failure::usage("--for: expected a time above zero, such as 2m"));
        }
        if self.no_generated && self.sources.contains(&Source::Swarm) {
            return Err(Failure::usage("--sources swarm needs generated scenarios; remove it or --no-generated"));
        }
        let project =
            project_for(&self.scenarios).or_else(|none| if self.scenarios.is_empty() { here() } else { Err(none) })?;
        let library = self.library(&project)?;
        let changed = self.changed(&project, &library)?;
        let seed = self.seed(&project)?;
        let wanted: &[Source] = if self.sources.is_empty() { &Source::ALL } else { &self.sources };
        let Some(rotation) = Rotation::new(seed, wanted, library.names(), changed.clone(), !self.no_generated) else {
            return Err(Failure::usage(format!(
                "there is no scenario in {}",
                project.root.join("scenarios").display()
            )));
        };

        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = Sweep { allows_slow: self.allow.is_set(), ..self.work.sweep(&project, &[], &directory)? };
        let mut reporter = Reporter::open(&self.work, &sweep, self.words(seed), self.shard, junit, &self.deny)?;
        let totals = &mut reporter.summary.totals;
        totals.scenarios.extend(library.names().into_iter().map(|name| (name, Default::default())));
        totals.has_generated = !self.no_generated;
        reporter.begin(&self.headline(&rotation, &library, &changed), None);

        let limits =
            Limits { time: self.time.duration(), fail_fast: self.fail_fast, excused: reporter.summary.excused() };
        let hunt = hunt::Hunt::new(&sweep, &library, limits, &stop);
        let ran = hunt.search(&rotation, self.shard.unwrap_or(WHOLE), |news| report(news, &library, &mut reporter));
        let listed = self.list_dropped_checks(&library, &sweep, &reporter);
        reporter.summary.totals.hunted = hunt.totals();
        if !stop.load(Ordering::Relaxed) {
            self.check_effort(&mut reporter);
        }

        // A hunt must not pass because an invalid scenario had no turn.
        if outcome(&reporter.summary, &stop) == Outcome::Pass {
            library.read_all();
        }
        let checked = check(&library);
        if checked.is_err() {
            reporter.summary.totals.gaps.push("the rest of the hunt: a scenario is invalid".to_string());
        }
        let (summary, _verdict) = reporter.close(ran, &stop)?;
        checked.and(listed)?;

        if !self.no_shrink {
            self.shrink(&sweep, &summary.decisive(), &stop);
        }
        Ok(outcome(&summary, &stop))
    }

    fn seed(&self, project: &Project) -> Result<u64, Failure> {
        match self.seed {
            None => Ok(*seeds::fresh(1).start()),
            Some(Seed::Number(seed)) => Ok(seed),
            Some(Seed::Git) => {
                let seed = project.commit().and_then(|commit| seeds::of_commit(&commit));
                seed.map_err(|err| Failure::usage(format!("--seed git: {err}")))
            }
        }
    }

    fn headline(&self, rotation: &Rotation, library: &Library, changed: &[String]) -> String {
        let mut names = Vec::from_iter(rotation.sources().map(|source| match source {
            Source::Scenarios => counted(library.names().len() as u64, "scenario"),
            other => other.name().to_string(),
        }));
        if !changed.is_empty() {
            names.push(format!("preferring {}", counted(changed.len() as u64, "changed scenario")));
        }
        format!("hunting for {} with {}", self.time, names.join(", "))
    }

    /// A hunt without a run fails. One that passes after few runs gets a warning.
    fn check_effort(&self, reporter: &mut Reporter<'_>) {
        let runs = reporter.summary.seeds();
        if runs == 0 {
            reporter.summary.totals.gaps.push(format!("any result: no run ended within {}. Raise --for", self.time));
        } else if runs < FEW_RUNS && reporter.summary.worst() == Outcome::Pass {
            let runs = counted(runs, "run");
            reporter.note(&format!("warning: only {runs} ended within {}; raise --for or --jobs", self.time));
        }
    }

    /// The written scenarios that `--diff` affects.
    fn changed(&self, project: &Project, library: &Library) -> Result<Vec<String>, Failure> {
        let Some(base) = &self.diff else { return Ok(Vec::new()) };
        let files =
            diff::changed_files(base, project).map_err(|err| Failure::usage(format!("--diff {base}: {err}")))?;
        let changed = library.affected_by(&files);
        if changed.is_empty() {
            note("note: the diff changes no scenario, so the hunt prefers none");
        }
        Ok(changed)
    }

    fn library(&self, project: &Project) -> Result<Library, Failure> {
        let has_any = !self.scenarios.is_empty() || project.root.join("scenarios").is_dir();
        if !has_any || self.sources == [Source::Swarm] {
            return Ok(Library::default());
        }
        let files = project.select(&self.scenarios).map_err(Failure::usage)?;
        let library = Library::of_files(project, &files);
        if files.len() <= READ_AT_START {
            library.read_all();
        }
        check(&library).map(|()| library)
    }

    /// Writes down the checks that runs with added faults go without.
    fn list_dropped_checks(
        &self,
        library: &Library,
        sweep: &Sweep<'_>,
        reporter: &Reporter<'_>,
    ) -> Result<(), Failure> {
        let dropped = library.dropped_checks();
        if dropped.is_empty() {
            return Ok(());
        }
        if self.work.verbose {
            dropped.iter().for_each(|check| reporter.note(&format!("note: with added faults, {check}")));
        }
        write(&sweep.directory.path.join("dropped-checks.txt"), &(dropped.join("\n") + "\n")).map_err(Failure::harness)
    }

    /// Shrinks the first failure of each signature, the worst first, until the time for that is over.
    fn shrink(&self, sweep: &Sweep<'_>, summary: &Totals, stop: &Arc<AtomicBool>) {
        let time = self.shrink_for.map_or((self.time.duration() / 2).max(SHRINK_MIN), Period::duration);
        let of = |outcome: Outcome| summary.failures.iter().filter(move |((own, _), _)| *own == outcome);
        let failures: Vec<_> = [Outcome::Safety, Outcome::Panic, Outcome::Liveness].into_iter().flat_map(of).collect();
        let started = Instant::now();
        for (at, (key, failure)) in failures.iter().copied().enumerate() {
            let (left, open) = (time.saturating_sub(started.elapsed()), failures.len() - at);
            if left < time / 10 || left.is_zero() {
                let rest = counted(open as u64, "failure");
                return note(format!("note: no time was left to shrink {rest}; raise --shrink-for, or use `shrink`"));
            }
            let own = (left / open as u32).max(SHRINK_MIN).min(left);
            let one = Totals { failures: [(key.clone(), failure.clone())].into(), ..Totals::default() };
            AfterSweep::each_for(Period::ms(own.as_millis() as u64)).run(sweep, &one, self.work.format, stop);
        }
    }

    /// The arguments that repeat the hunt.
    fn words(&self, seed: u64) -> Vec<String> {
        let mut words = vec!["hunt".to_string()];
        words.extend(self.scenarios.iter().cloned());
        words.extend(["--for".to_string(), self.time.to_string(), "--seed".to_string(), seed.to_string()]);
        if !self.sources.is_empty() {
            let names: Vec<&str> = self.sources.iter().map(|source| source.name()).collect();
            words.extend(["--sources".to_string(), names.join(",")]);
        }
        words.extend(self.diff.iter().flat_map(|diff| ["--diff".to_string(), diff.clone()]));
        words.extend(self.no_generated.then(|| "--no-generated".to_string()));
        words.extend(self.fail_fast.then(|| "--fail-fast".to_string()));
        words
    }
}

fn report(news: News, library: &Library, reporter: &mut Reporter<'_>) {
    match news {
        News::Ran { number, source, faults, done } => {
            if let Ok(scenario) = library.get(&done.scenario) {
                reporter.introduce(scenario);
            }
            reporter.add(*done, json!({ "number": number, "source": source.name(), "faults": faults }));
        }
        News::CutOff { after, replay } => {
            reporter
                .note(&format!("warning: a run was stopped after {} s; to run it whole: {replay}", after.as_secs()));
        }
    }
}

/// Refuses the scenarios that were read and are invalid.
fn check(library: &Library) -> Result<(), Failure> {
    let problems = library.problems();
    if problems.is_empty() { Ok(()) } else { Err(Failure::usage(problems.join("\n"))) }
}
