//! `sim run`

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;

use super::{Ended, Failure, Format, Work, note, project, report_file, say, scenarios, stop_on_signals, write_junit};
use crate::fuzz;
use crate::outcome::Outcome;
use crate::report::directory::RunFile;
use crate::report::progress::Progress;
use crate::report::summary::Summary;
use crate::report::text::counted;
use crate::scenario::Scenario;
use crate::scenario::period::Period;
use crate::sweep::batch::{self, Sweep};
use crate::sweep::judge::result_file;
use crate::sweep::project::Project;
use crate::sweep::seeds::{self, Seeds, Shard, Wanted};

#[derive(Debug, Args)]
pub(super) struct Run {
    /// Names from `scenarios/`, or paths; none: all.
    pub(super) scenarios: Vec<String>,
    /// Seeds of each scenario: N fresh ones, a..b (b included), or `git`: one from the commit. The pinned ones are then not added.
    #[arg(long, value_name = "N | a..b | git")]
    pub(super) seeds: Option<Wanted>,
    /// The pinned seeds too.
    #[arg(long, requires = "seeds")]
    pub(super) pinned: bool,
    /// Starts no further seed after this time; without --seeds fresh ones until then.
    #[arg(long = "for", value_name = "TIME")]
    pub(super) time: Option<Period>,
    /// Only a part of all seeds, for several machines: 1/4.
    #[arg(long, value_name = "k/n")]
    shard: Option<Shard>,
    /// Writes a report for CI systems too, with a test case for each scenario.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    #[command(flatten)]
    work: Work,
    /// Each seed is a scenario of its own.
    #[arg(skip)]
    pub(super) generated: bool,
}

/// Seeds of one scenario that are listed one by one at most.
const MANY: u64 = 1_000_000;

/// What seeds the user gets, and how to say it.
struct Choice {
    seeds: Vec<Seeds>,
    /// The argument that repeats them.
    argument: String,
    /// They end by time and not by count.
    endless: bool,
}

impl Run {
    pub(super) fn run(self) -> Ended {
        let project = project()?;
        let scenarios = match self.generated {
            // What all of them have in common.
            true => vec![fuzz::scenario(0, &project.root).map_err(Failure::harness)?],
            false => scenarios(&project, &self.scenarios)?,
        };
        let choice = self.choose(&project, &scenarios)?;
        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = Sweep { generated: self.generated, ..self.work.sweep(&project, &scenarios, &directory)? };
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
            let of = match self.generated {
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
        let ran = sweep.run(cases, &stop, |done| {
            // What was cut off in the middle is no seed that ran.
            if done.report.outcome == Outcome::Interrupted {
                return;
            }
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
        if format != Format::Json {
            let listed = if self.work.verbose { summary.by_scenario() } else { summary.by_scenario_briefly() };
            listed.iter().for_each(say);
            let is_new = |one: &&Scenario| {
                project.has(one) && result_file(&project.snapshots(), one).is_some_and(|file| !file.exists())
            };
            for new in scenarios.iter().filter(is_new) {
                say(format!("nobody has reviewed the result of {} yet: `cargo test` writes it down", new.name));
            }
        }
        let run = RunFile { interrupted: stop.load(Ordering::Relaxed), ..run };
        if run.interrupted {
            summary.gaps.push(format!("the rest of {}: it was stopped before its end", run.command));
        }
        let written = write_junit(junit, &summary, &run);
        self.work.end(&summary, &run, &directory, started.elapsed())?;
        written?;
        if stop.load(Ordering::Relaxed) {
            note("interrupted");
            return Ok(Outcome::Interrupted);
        }
        ran.map_err(|err| Failure::harness(format!("{err}; make room, or name another place with --out")))?;
        Ok(summary.worst())
    }

    fn choose(&self, project: &Project, scenarios: &[Scenario]) -> Result<Choice, Failure> {
        if self.shard.is_some() && !matches!(self.seeds, Some(Wanted::Range(..) | Wanted::Git)) {
            return Err(Failure::usage(
                "--shard goes with --seeds a..b or --seeds git: fresh seeds are others on each machine",
            ));
        }
        let all = |seeds: Seeds| vec![seeds; scenarios.len()];
        let with_pinned = |fresh: RangeInclusive<u64>| -> Vec<Seeds> {
            scenarios.iter().map(|one| Seeds::with_pinned(&one.seeds, fresh.clone())).collect()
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
            argument: format!("{from}..{to}{}", if self.pinned { " --pinned" } else { "" }),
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
                    argument: format!("{from}..{}", seeds::END - 1),
                    endless: true,
                }
            }
            None => {
                let fresh = seeds::fresh(seeds::A_FEW);
                let argument = format!("{}..{} --pinned", fresh.start(), fresh.end());
                Choice { seeds: with_pinned(fresh), argument, endless: false }
            }
        })
    }

    /// The command that runs the same seeds.
    fn command(&self, choice: &Choice) -> String {
        let mut command = format!("cargo sim {}", if self.generated { "fuzz" } else { "run" });
        for name in &self.scenarios {
            command += &format!(" {name}");
        }
        command += &format!(" --seeds {}", choice.argument);
        if let Some(time) = self.time {
            command += &format!(" --for {time}");
        }
        if let Some(shard) = self.shard {
            command += &format!(" --shard {}/{}", shard.part, shard.of);
        }
        command += &batch::argument(self.work.profile);
        command + &self.work.self_test.clone().unwrap_or_default().argument()
    }
}
