//! `sim run`

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;

use super::snapshots::Collector;
use super::{
    Ended, Failure, Format, Strictness, Work, here, note, project_for, report_file, say, scenarios, stop_on_signals,
    write_junit,
};
use crate::fuzz;
use crate::outcome::Outcome;
use crate::report::directory::RunFile;
use crate::report::progress::Progress;
use crate::report::summary::Summary;
use crate::report::text::counted;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::sweep::batch::{self, Snapshots, Sweep};
use crate::sweep::project::Project;
use crate::sweep::seeds::{self, Seeds, Shard, Wanted};
use crate::sweep::update::Destination;
use crate::text::command;

#[derive(Debug, Args)]
pub(super) struct Run {
    /// Scenarios by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    pub(super) scenarios: Vec<String>,
    /// Seeds of each scenario: N fresh ones, the range a..b (b included), or `git` for one derived from the commit
    /// [default: the pinned seeds and two fresh ones].
    #[arg(long, value_name = "N | a..b | git")]
    pub(super) seeds: Option<Wanted>,
    /// Run the pinned seeds in addition to --seeds.
    #[arg(long, requires = "seeds")]
    pub(super) pinned: bool,
    /// Start no seed after this time. Without --seeds, run fresh seeds until then.
    #[arg(long = "for", value_name = "TIME")]
    pub(super) time: Option<Period>,
    /// Run one part of the seeds, such as 1/4. `merge` adds up the parts.
    #[arg(long, value_name = "k/n")]
    shard: Option<Shard>,
    /// Also write a JUnit report, with a test case for each scenario.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the new and changed snapshots, in place of comparing. A scenario's files are written only if all its seeds pass
    /// and agree.
    #[arg(long, conflicts_with = "shard")]
    pub(super) update_snapshots: bool,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    shrink: super::shrink::AfterSweep,
    #[command(flatten)]
    work: Work,
    /// Each seed is a scenario of its own.
    #[arg(skip)]
    pub(super) generator: Option<fuzz::Generator>,
}

/// Seeds of one scenario that are listed one by one at most.
const MANY: u64 = 1_000_000;

/// What seeds the user gets, and how to say it.
struct Choice {
    seeds: Vec<Seeds>,
    /// The range that repeats them.
    range: String,
    /// Whether the pinned seeds are added to it.
    pinned: bool,
    /// They end by time and not by count.
    endless: bool,
}

impl Run {
    pub(super) fn run(self) -> Ended {
        let project =
            project_for(&self.scenarios).or_else(|none| if self.generator.is_some() { here() } else { Err(none) })?;
        let scenarios = match self.generator {
            // What all of them have in common.
            Some(generator) => vec![generator.scenario(0, &project.root).map_err(Failure::harness)?],
            None => scenarios(&project, &self.scenarios)?,
        };
        let choice = self.choose(&project, &scenarios)?;
        if self.update_snapshots && self.work.profile != Profile::Default {
            return Err(Failure::usage("--update-snapshots goes with the default profile: snapshots must hold for it"));
        }
        let (snapshots, destination) = match self.update_snapshots {
            true => (Snapshots::Ignore, Destination::Reviewed),
            false => (Snapshots::Compare, Destination::Pending),
        };
        let mut collector =
            Collector::new(&project, if self.generator.is_some() { &[] } else { &scenarios }, destination);
        collector.check().map_err(Failure::usage)?;
        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = Sweep { generated: self.generator.is_some(), ..self.work.sweep(&project, &scenarios, &directory)? };
        let run = RunFile {
            v: 1,
            command: self.command(&choice),
            build: sweep.build.clone(),
            commit: sweep.commit.clone(),
            interrupted: false,
            summary: None,
        };
        directory.clear().map_err(Failure::harness)?;
        directory.write_run(&run).map_err(Failure::harness)?;
        let format = self.work.format;
        let total = (!choice.endless).then(|| seeds::count(&choice.seeds, self.shard));
        if format != Format::Json {
            let count = total.map_or_else(|| "seeds".to_string(), |total| counted(total, "seed"));
            let of = match self.generator.is_some() {
                true => "generated scenarios".to_string(),
                false => counted(scenarios.len() as u64, "scenario"),
            };
            say(format!("{count} of {of}; to repeat: {}", run.command));
        }

        let started = Instant::now();
        let deadline = self.time.map(|time| started + Duration::from_millis(time.ms));
        let cases = seeds::cases(&choice.seeds, self.shard, self.time.is_some());
        let cases = cases.take_while(move |_| deadline.is_none_or(|deadline| Instant::now() < deadline));
        let mut summary = Summary::of(&scenarios);
        let mut progress = Progress::new(total, format.is_quiet());
        let mut said = Ok(());
        let ran = sweep.run_with(snapshots, cases, &stop, |done| {
            // What was cut off in the middle is no seed that ran.
            if done.report.outcome == Outcome::Interrupted {
                return;
            }
            let done = collector.add(done);
            if said.is_ok() {
                said = format.seed(&done);
            }
            summary.add(done);
            progress.tick(summary.seeds, summary.failed());
        });
        progress.finish();
        if let Err(err) = &ran {
            // Whoever reads the files, or merges them, is to know it too.
            summary.gaps.push(err.clone());
        }
        summary.unrun = total.map_or(0, |total| total.saturating_sub(summary.seeds));
        said?;
        let run = RunFile { interrupted: stop.load(Ordering::Relaxed), ..run };
        let policy = self.strictness.policy();
        let may_write = !run.interrupted && ran.is_ok() && self.work.profile == Profile::Default;
        let files = collector.finish(&mut summary, policy, may_write);
        summary.apply(policy);
        if format == Format::Json {
            files.lines.iter().for_each(note);
        } else {
            let listed = if self.work.verbose { summary.by_scenario() } else { summary.by_scenario_briefly() };
            listed.iter().chain(&files.lines).for_each(say);
        }
        if run.interrupted {
            summary.gaps.push(format!("the rest of {}: it was interrupted", run.command));
        }
        let written = write_junit(junit, &summary, &run);
        self.work.end(&summary, &run, &directory, started.elapsed())?;
        written?;
        self.shrink.run(&sweep, &summary, format, &stop);
        if stop.load(Ordering::Relaxed) {
            note("interrupted");
            return Ok(Outcome::Interrupted);
        }
        ran.map_err(|err| Failure::harness(format!("{err}; make room, or name another place with --out")))?;
        if !files.errors.is_empty() {
            return Err(Failure::harness(files.errors.join("\n")));
        }
        files.next.iter().for_each(note);
        Ok(summary.worst())
    }

    fn choose(&self, project: &Project, scenarios: &[Scenario]) -> Result<Choice, Failure> {
        if self.shard.is_some() && !matches!(self.seeds, Some(Wanted::Range(..) | Wanted::Git)) {
            return Err(Failure::usage(
                "--shard goes with --seeds a..b or --seeds git: each machine would draw other fresh seeds",
            ));
        }
        let all = |seeds: Seeds| vec![seeds; scenarios.len()];
        let with_pinned = |fresh: RangeInclusive<u64>| -> Vec<Seeds> {
            // An update runs every cell of a matrix: each has its own fill snapshot, and all must agree on the result.
            let cells = |one: &Scenario| (1..=one.cells.len() as u64).filter(|_| self.update_snapshots);
            let pinned = |one: &Scenario| one.seeds.iter().copied().chain(cells(one)).collect::<Vec<_>>();
            scenarios.iter().map(|one| Seeds::with_pinned(&pinned(one), fresh.clone())).collect()
        };
        let many = match &self.seeds {
            Some(Wanted::Range(from, to)) => to - from > MANY,
            Some(Wanted::Fresh(count)) => *count > MANY,
            Some(Wanted::Git) | None => false,
        };
        if self.pinned && many {
            return Err(Failure::usage(format!("--pinned goes with at most {MANY} other seeds")));
        }
        let of_range = |from: u64, to: u64| Choice {
            seeds: if self.pinned { with_pinned(from..=to) } else { all(Seeds::Range(from..=to)) },
            range: format!("{from}..{to}"),
            pinned: self.pinned,
            endless: false,
        };
        Ok(match &self.seeds {
            Some(Wanted::Range(from, to)) => of_range(*from, *to),
            Some(Wanted::Fresh(count)) => {
                let range = seeds::fresh(*count);
                of_range(*range.start(), *range.end())
            }
            Some(Wanted::Git) => {
                let commit = project.commit().map_err(|err| Failure::usage(format!("--seeds git: {err}")))?;
                let seed = seeds::of_commit(&commit).map_err(Failure::usage)?;
                of_range(seed, seed)
            }
            None if self.time.is_some() => {
                let from = *seeds::fresh(1).start();
                Choice {
                    seeds: all(Seeds::Range(from..=seeds::END - 1)),
                    range: format!("{from}..{}", seeds::END - 1),
                    pinned: false,
                    endless: true,
                }
            }
            None => {
                let fresh = seeds::fresh(seeds::A_FEW);
                let range = format!("{}..{}", fresh.start(), fresh.end());
                Choice { seeds: with_pinned(fresh), range, pinned: true, endless: false }
            }
        })
    }

    /// The command that runs the same seeds.
    fn command(&self, choice: &Choice) -> String {
        let mut words = Vec::from_iter(
            self.generator.map_or(&["run"][..], fuzz::Generator::command).iter().map(ToString::to_string),
        );
        words.extend(self.scenarios.iter().cloned());
        words.extend(["--seeds".to_string(), choice.range.clone()]);
        words.extend(choice.pinned.then(|| "--pinned".to_string()));
        words.extend(self.time.iter().flat_map(|time| ["--for".to_string(), time.to_string()]));
        words.extend(
            self.shard.iter().flat_map(|shard| ["--shard".to_string(), format!("{}/{}", shard.part, shard.of)]),
        );
        words.extend(self.update_snapshots.then(|| "--update-snapshots".to_string()));
        words.extend(self.strictness.policy().arguments().into_iter().map(str::to_string));
        command(&words)
            + &batch::argument(self.work.profile)
            + &self.work.self_test.clone().unwrap_or_default().argument()
    }
}
