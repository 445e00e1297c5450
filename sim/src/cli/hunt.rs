//! `sim hunt`

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use serde_json::json;

use super::search::{Deny, Reporter, outcome};
use super::shrink::AfterSweep;
use super::{
    AllowSlow, Ended, Failure, Format, Work, corpus, here, note, project_for, report_file, say, stop_on_signals,
};
use crate::hunt::corpus::store::Store;
use crate::hunt::diff::Change;
use crate::hunt::library::Library;
use crate::hunt::schedule::Source;
use crate::hunt::{self, News, Settings, Start};
use crate::outcome::Outcome;
use crate::report::directory::write;
use crate::report::totals::Totals;
use crate::scenario::period::Period;
use crate::sweep::Sweep;
use crate::sweep::project::Project;
use crate::sweep::seeds::{self, END, Shard};
use crate::text::counted;

/// With less time than this, shrinking one of several failures achieves little.
const SHRINK_MIN: Duration = Duration::from_secs(30);

/// Shrinking the entries of a corpus that is not saved pays only in a hunt of this length.
const LONG_HUNT: Duration = Duration::from_secs(600);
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
    /// How long to search, from the first run on. Shrinking comes after that.
    #[arg(long = "for", value_name = "TIME", default_value = "2m")]
    time: Period,
    /// The number that all seeds follow from, or `git` for one derived from the commit [default: a fresh one].
    #[arg(long, value_name = "S | git")]
    seed: Option<Seed>,
    /// Run one part of the seeds, such as 1/4. `merge` adds up the parts.
    #[arg(long, value_name = "k/n", requires = "seed")]
    shard: Option<Shard>,
    /// Aim at the changes since this git revision, or in this patch file. List the changed lines that no run reached.
    #[arg(long, value_name = "BASE | PATCH", required_if_eq("sources", "diff"))]
    diff: Option<String>,
    /// Also start from the corpus in this folder, and save the grown corpus there.
    #[arg(long, value_name = "DIR")]
    corpus: Option<PathBuf>,
    /// The strategies to use, separated by commas [default: all].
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
    /// Also write a JUnit report, with a test case for each scenario and each generator.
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

impl ValueEnum for Source {
    fn value_variants<'a>() -> &'a [Source] {
        Source::EVERY
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let help = match self {
            Source::Swarm => "Short generated scenarios",
            Source::Scenarios => "The project's scenarios, at fresh seeds",
            Source::Explore => "Further faults at single points of a run",
            Source::Fuzz => "Long generated scenarios",
            Source::Corpus => "Each entry of the corpus, once",
            Source::Vary => "Those entries with other seeds, options, faults, actions and endings",
            Source::Shrink => "Cheaper versions of those entries",
            Source::Overlap => "Scenarios for the empty cells of the overlap table",
            Source::Diff => "The runs that reach the changes of --diff, and their variations",
        };
        Some(PossibleValue::new(self.name()).help(help))
    }
}

impl Hunt {
    pub(super) fn run(self) -> Ended {
        if self.time.ms == 0 {
            return Err(Failure::usage("--for: expected a time above zero, such as 2m"));
        }
        if let Some(source) = self.sources.iter().find(|source| self.no_generated && needs_generated(**source)) {
            let name = source.name();
            return Err(Failure::usage(format!(
                "--sources {name} needs generated scenarios; remove it or --no-generated"
            )));
        }
        let project =
            project_for(&self.scenarios).or_else(|none| if self.scenarios.is_empty() { here() } else { Err(none) })?;
        let (store, start) = self.start(&project)?;
        let seed = match self.seed {
            None => *seeds::fresh(1).start(),
            Some(Seed::Number(seed)) => seed,
            Some(Seed::Git) => {
                let seed = project.commit().and_then(|commit| seeds::of_commit(&commit));
                seed.map_err(|err| Failure::usage(format!("--seed git: {err}")))?
            }
        };
        let sources: Vec<Source> = Source::EVERY.iter().copied().filter(|source| self.uses(*source, &start)).collect();
        if sources.is_empty() || self.no_generated && start.library.names().is_empty() {
            return Err(Failure::usage(format!(
                "there is no scenario in {}",
                project.root.join("scenarios").display()
            )));
        }

        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = Sweep { allows_slow: self.allow.is_set(), ..self.work.sweep(&project, &[], &directory)? };
        let mut reporter = Reporter::open(&self.work, &sweep, self.words(seed), self.shard, junit, &self.deny)?;
        reporter
            .summary
            .totals
            .scenarios
            .extend(start.library.names().into_iter().map(|name| (name, Default::default())));
        let names: Vec<String> = (sources.iter())
            .map(|source| match source {
                Source::Diff if !start.changed.is_empty() => {
                    format!("diff ({})", counted(start.changed.len() as u64, "changed scenario"))
                }
                Source::Scenarios => counted(start.library.names().len() as u64, "scenario"),
                other => other.name().to_string(),
            })
            .collect();
        reporter.begin(&format!("hunting for {} with {}", self.time, names.join(", ")), None);

        let settings =
            Settings { time: self.time.duration(), seed, shard: self.shard, sources, fail_fast: self.fail_fast };
        let start = Start { excused: reporter.summary.excused(), ..start };
        let hunt = hunt::Hunt::new(start, sweep.clone(), settings, &stop);
        let ran = hunt.search(|news| report(news, &hunt, &mut reporter));
        let named = self.list_dropped_checks(&hunt, &sweep, &reporter);
        let saved = self.conclude(&hunt, &store, &reporter).and(named);
        reporter.summary.totals.hunted = hunt.totals();
        if !stop.load(Ordering::Relaxed) {
            self.check_effort(&mut reporter);
        }
        // A hunt must not pass because an invalid scenario had no turn.
        if outcome(&reporter.summary, &stop) == Outcome::Pass {
            hunt.library.read_all();
        }
        let checked = check(&hunt.library);
        reporter
            .summary
            .totals
            .gaps
            .extend(checked.is_err().then(|| "the rest of the hunt: a scenario is invalid".to_string()));
        let (summary, _verdict) = reporter.close(ran, &stop)?;
        checked.and(saved)?;

        if !self.no_shrink {
            self.shrink(&sweep, &summary.decisive(), &stop);
        }
        Ok(outcome(&summary, &stop))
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

    fn uses(&self, source: Source, start: &Start) -> bool {
        match source {
            Source::Scenarios if start.library.names().is_empty() => false,
            _ if self.no_generated && needs_generated(source) => false,
            _ if self.sources.contains(&source) => true,
            Source::Diff => start.change.touches_engine() || !start.changed.is_empty(),
            _ if !self.sources.is_empty() => false,
            Source::Shrink => self.diff.is_none() && (start.is_saved || self.time.duration() >= LONG_HUNT),
            _ => true,
        }
    }

    /// Reads the scenarios, the change and the corpus.
    fn start(&self, project: &Project) -> Result<(Store, Start), Failure> {
        let library = self.library(project)?;
        let mut start =
            Start { library, is_saved: self.corpus.is_some(), is_written_only: self.no_generated, ..Start::default() };
        if let Some(diff) = &self.diff {
            let checkout = hunt::checkout(project).unwrap_or_else(|| project.root.clone());
            let change = Change::read(diff, project, &checkout);
            start.change = change.map_err(|err| Failure::usage(format!("--diff {diff}: {err}")))?;
            start.changed = start.library.affected_by(&start.change.files);
            if !start.change.touches_engine() && start.changed.is_empty() {
                note("warning: the diff changes neither code of the engine nor a scenario, so the hunt is not aimed");
            }
        }

        if let Some(folder) = &self.corpus {
            let is_missing = !folder.exists();
            corpus::prepare("--corpus", folder)?;
            if is_missing {
                note(format!("warning: --corpus: {} did not exist, so no grown corpus is used", folder.display()));
            }
        }
        // The entries of scenarios that do not take part stay in the corpus.
        let all = Library::of_files(project, &project.files().unwrap_or_default());
        let opened = Store::open(self.corpus.as_slice(), &|name| all.has(name) || start.library.has(name));
        let (store, corpus) = opened.map_err(Failure::usage)?;
        start.change.warnings.iter().chain(&store.warnings).for_each(|warning| note(format!("warning: {warning}")));
        Ok((store, Start { corpus, ..start }))
    }

    fn library(&self, project: &Project) -> Result<Library, Failure> {
        let has_any = !self.scenarios.is_empty() || project.root.join("scenarios").is_dir();
        let is_generator = |source: &Source| matches!(source, Source::Swarm | Source::Fuzz | Source::Overlap);
        if !has_any || (!self.sources.is_empty() && self.sources.iter().all(is_generator) && self.diff.is_none()) {
            return Ok(Library::default());
        }
        let files = project.select(&self.scenarios).map_err(Failure::usage)?;
        let library = Library::of_files(project, &files);
        if files.len() <= READ_AT_START {
            library.read_all();
        }
        check(&library).map(|()| library)
    }

    /// Lists the changed lines, and saves the corpus.
    fn conclude(&self, hunt: &hunt::Hunt<'_>, store: &Store, reporter: &Reporter<'_>) -> Result<(), Failure> {
        if self.diff.is_some() {
            let reach = hunt.reach();
            reporter.suspend(|| match self.work.format {
                Format::Json => say(reach.json()),
                Format::Human => reach.lines().iter().for_each(say),
                Format::Github => reach.lines().iter().chain(&reach.annotations()).for_each(say),
            });
        }
        warn(hunt, reporter);
        if let Some(folder) = &self.corpus {
            let saved = hunt.save(store, folder).map_err(Failure::harness)?;
            // An aimed hunt reports its change instead.
            if self.diff.is_none() || self.work.verbose {
                reporter.note(&saved);
            }
        }
        Ok(())
    }

    /// Writes down the checks that runs with added faults go without.
    fn list_dropped_checks(
        &self,
        hunt: &hunt::Hunt<'_>,
        sweep: &Sweep<'_>,
        reporter: &Reporter<'_>,
    ) -> Result<(), Failure> {
        let dropped = hunt.dropped_checks();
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
        words.extend(self.corpus.iter().flat_map(|folder| ["--corpus".to_string(), folder.display().to_string()]));
        words.extend(self.no_generated.then(|| "--no-generated".to_string()));
        words.extend(self.fail_fast.then(|| "--fail-fast".to_string()));
        words
    }
}

/// Whether the source's runs are generated scenarios, or are made of them.
fn needs_generated(source: Source) -> bool {
    matches!(source, Source::Swarm | Source::Fuzz | Source::Overlap | Source::Shrink)
}

fn report(news: News, hunt: &hunt::Hunt<'_>, reporter: &mut Reporter<'_>) {
    warn(hunt, reporter);
    match news {
        News::Ran { source, faults, done } => {
            if let Ok(scenario) = hunt.library.get(&done.scenario) {
                reporter.introduce(scenario);
            }
            reporter.add(*done, json!({ "source": source.name(), "faults": faults }));
        }
        News::CutOff { after, replay } => {
            reporter
                .note(&format!("warning: a run was stopped after {} s; to run it whole: {replay}", after.as_secs()));
        }
    }
}

fn warn(hunt: &hunt::Hunt<'_>, reporter: &Reporter<'_>) {
    hunt.take_warnings().iter().for_each(|warning| reporter.note(&format!("warning: {warning}")));
}

/// Refuses the scenarios that were read and are invalid.
fn check(library: &Library) -> Result<(), Failure> {
    let problems = library.problems();
    if problems.is_empty() { Ok(()) } else { Err(Failure::usage(problems.join("\n"))) }
}
