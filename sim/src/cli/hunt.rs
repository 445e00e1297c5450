//! `sim hunt`

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use serde_json::json;

use super::search::{Reporter, outcome};
use super::shrink::AfterSweep;
use super::{Ended, Failure, Work, here, note, project_for, report_file, stop_on_signals};
use crate::hunt::schedule::Source;
use crate::hunt::{self, News, Settings};
use crate::outcome::Outcome;
use crate::report::summary::Summary;
use crate::scenario::period::Period;
use crate::scenario::position::Problems;
use crate::scenario::{Scenario, read_quickly};
use crate::sweep::batch::Sweep;
use crate::sweep::project::Project;
use crate::sweep::seeds::{self, END, Shard};
use crate::text::counted;

const EXAMPLES: &str = "\
Examples:
  sim hunt --for 2m                                     # on your machine
  sim hunt --for 2m --seed git --format github          # in CI
  sim hunt --for 1h --seed 7 --shard 1/4 --out part-1   # on one of four machines; `merge` adds up the parts
  sim hunt --sources swarm,explore --fail-fast          # two strategies, until the first failure";

/// With less time than this, shrinking one of several failures achieves little.
const SHRINK_MIN: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("jobs", |arg| arg.help("Runs at a time [default: one per core]")))]
pub(super) struct Hunt {
    /// The written scenarios that take part, by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// How long to search. Shrinking comes after that.
    #[arg(long = "for", value_name = "TIME", default_value = "2m")]
    time: Period,
    /// The number that all seeds follow from, or `git` for one derived from the commit [default: a fresh one].
    #[arg(long, value_name = "S | git")]
    seed: Option<Seed>,
    /// Run one part of the seeds, such as 1/4. `merge` adds up the parts.
    #[arg(long, value_name = "k/n", requires = "seed")]
    shard: Option<Shard>,
    /// The strategies to use, separated by commas [default: all].
    #[arg(long, value_enum, value_name = "SOURCE", value_delimiter = ',')]
    sources: Vec<Source>,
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
        &Source::ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let help = match self {
            Source::Swarm => "Short generated scenarios",
            Source::Scenarios => "The project's scenarios, at fresh seeds",
            Source::Explore => "Further faults at single points of a run",
            Source::Fuzz => "Long generated scenarios",
        };
        Some(PossibleValue::new(self.name()).help(help))
    }
}

impl Hunt {
    pub(super) fn run(self) -> Ended {
        if self.time.ms == 0 {
            return Err(Failure::usage("--for: expected a time above zero, such as 2m"));
        }
        let project =
            project_for(&self.scenarios).or_else(|none| if self.scenarios.is_empty() { here() } else { Err(none) })?;
        let scenarios = self.read(&project)?;
        let seed = match self.seed {
            None => *seeds::fresh(1).start(),
            Some(Seed::Number(seed)) => seed,
            Some(Seed::Git) => {
                let seed = project.commit().and_then(|commit| seeds::of_commit(&commit));
                seed.map_err(|err| Failure::usage(format!("--seed git: {err}")))?
            }
        };
        let is_possible = |source: &Source| *source != Source::Scenarios || !scenarios.is_empty();
        let sources: Vec<Source> =
            Source::ALL.into_iter().filter(|source| self.uses(*source)).filter(is_possible).collect();
        if sources.is_empty() {
            return Err(Failure::usage(format!(
                "there is no scenario in {}",
                project.root.join("scenarios").display()
            )));
        }
        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = self.work.sweep(&project, &scenarios, &directory)?;
        let mut reporter = Reporter::open(&self.work, &sweep, self.words(seed), self.shard, junit)?;
        let names: Vec<String> = (sources.iter())
            .map(|source| match source {
                Source::Scenarios => counted(scenarios.len() as u64, "scenario"),
                other => other.name().to_string(),
            })
            .collect();
        reporter.begin(&format!("hunting for {} with {}", self.time, names.join(", ")), None);

        let settings =
            Settings { time: self.time.duration(), seed, shard: self.shard, sources, fail_fast: self.fail_fast };
        let hunt = hunt::Hunt::new(&sweep, settings, &stop);
        let ran = hunt.run(|news| match news {
            News::Ran { source, faults, done } => {
                reporter.add(*done, json!({ "source": source.name(), "faults": faults }))
            }
            News::CutOff { after, replay } => {
                reporter
                    .note(&format!("note: a run was cut off after {} s; to run it whole: {replay}", after.as_secs()));
            }
        });
        reporter.summary.hunted = hunt.totals();
        if reporter.summary.seeds == 0 && !stop.load(Ordering::Relaxed) {
            reporter.summary.gaps.push(format!("any result: no run ended within {}. Raise --for", self.time));
        }
        let summary = reporter.close(ran, &stop)?;
        if !self.no_shrink {
            self.shrink(&sweep, &summary, &stop);
        }
        Ok(outcome(&summary, &stop))
    }

    fn uses(&self, source: Source) -> bool {
        self.sources.is_empty() || self.sources.contains(&source)
    }

    /// The written scenarios. Their SQL is only parsed: a dry run of all of them would take much of a short hunt's time.
    fn read(&self, project: &Project) -> Result<Vec<Scenario>, Failure> {
        let has_any = !self.scenarios.is_empty() || project.root.join("scenarios").is_dir();
        if !has_any || !(self.uses(Source::Scenarios) || self.uses(Source::Explore)) {
            return Ok(Vec::new());
        }
        let (mut scenarios, mut problems) = (Vec::new(), Vec::new());
        for file in project.select(&self.scenarios).map_err(Failure::usage)? {
            match read_quickly(&file, &project.shown(&file)) {
                Ok(scenario) => scenarios.push(scenario),
                Err(Problems(found)) => problems.extend(found),
            }
        }
        if problems.is_empty() { Ok(scenarios) } else { Err(Failure::usage(Problems(problems))) }
    }

    /// Shrinks the first failure of each signature, the worst first, until the time for that is over.
    fn shrink(&self, sweep: &Sweep<'_>, summary: &Summary, stop: &Arc<AtomicBool>) {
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
            let one = Summary { failures: [(key.clone(), failure.clone())].into(), ..Summary::default() };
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
        words.extend(self.fail_fast.then(|| "--fail-fast".to_string()));
        words
    }
}
