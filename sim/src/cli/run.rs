//! `sim run`

mod again;
mod costs;
mod demands;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;

use self::again::Again;
use super::snapshots::Collector;
use super::{
    Allowed, Ended, Failure, Format, Strictness, Work, empty_summary, here, note, project_for, report_file, say,
    scenarios_without, stop_on_signals, write_junit,
};
use crate::outcome::Outcome;
use crate::plan::Plan;
use crate::plan::relax::dropped_checks;
use crate::report::directory::{Part, RunFile, WHOLE};
use crate::report::known;
use crate::report::progress::Progress;
use crate::report::summary::Summary;
use crate::report::text::counted;
use crate::report::totals::Done;
use crate::scenario::Scenario;
use crate::scenario::fault::Profile;
use crate::scenario::period::Period;
use crate::search::{generate, vary};
use crate::sweep::batch::{self, Snapshots};
use crate::sweep::mode::Mode;
use crate::sweep::process::total_cpu_ms;
use crate::sweep::project::{Project, absolute};
use crate::sweep::seeds::{self, Seeds, Shard, Wanted};
use crate::sweep::update::{Destination, uncompared};
use crate::sweep::{Sweep, orphans};
use crate::text::{command, near};

#[derive(Debug, Args)]
pub(super) struct Run {
    /// Scenarios by name, by pattern ('fill_*') or by path [default: all].
    #[arg(value_name = "SCENARIO")]
    pub(super) scenarios: Vec<String>,
    /// Leave out these scenarios, by name, pattern, folder or path. Repeat the flag for more.
    #[arg(long, value_name = "SCENARIO")]
    pub(super) exclude: Vec<String>,
    /// Seeds of each scenario: N fresh ones, the range a..b (b included), a list like 3,7,10..12, or `git` for one derived
    /// from the commit [default: the pinned seeds, one for each cell of a matrix, and two fresh ones].
    #[arg(long, value_name = "N | a..b | a,b | git", group = "chosen")]
    pub(super) seeds: Option<Wanted>,
    /// Run exactly this seed. Repeat the flag, or give a list, for more.
    #[arg(long, value_name = "S", group = "chosen")]
    pub(super) seed: Vec<String>,
    /// Run the pinned seeds in addition to --seeds.
    #[arg(long, requires = "chosen")]
    pub(super) pinned: bool,
    /// Run every cell of a matrix in addition to --seeds. A matrix of n cells gets the seeds 1..n.
    #[arg(long, requires = "chosen")]
    cells: bool,
    /// Let each seed also draw what the file leaves open: the storage's options and the first leaders. Expectations that
    /// depend on them are skipped.
    #[arg(long, conflicts_with_all = ["failed", "update_snapshots", "real", "stir_costs"])]
    pub(super) vary: bool,
    /// Start no seed after this time. Without --seeds, run fresh seeds until then.
    #[arg(long = "for", value_name = "TIME")]
    pub(super) time: Option<Period>,
    /// Run one part of the seeds, such as 1/4. `merge` adds up the parts.
    #[arg(long, value_name = "k/n")]
    shard: Option<Shard>,
    /// Repeat the failures of a sweep, given by its directory or number [default: the last sweep].
    #[arg(long, value_name = "RUN")]
    #[arg(conflicts_with_all = ["scenarios", "exclude", "seed", "seeds", "pinned", "cells", "shard", "update_snapshots", "profile"])]
    failed: Option<Option<String>>,
    /// Start no seed after the first failure.
    #[arg(long, conflicts_with = "update_snapshots")]
    fail_fast: bool,
    /// Measure the cost snapshots under another schedule, as `replay --stir` does.
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true, value_parser = clap::value_parser!(u64).range(..=1_000_000))]
    stir_costs: u64,
    /// Also write a JUnit report, with a test case for each scenario.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the new and changed snapshots, in place of comparing. A scenario's files are written only if all its seeds pass
    /// and agree.
    #[arg(long, conflicts_with = "shard")]
    pub(super) update_snapshots: bool,
    /// Run the nodes as processes of this `seedbed` program, in real time. Result and fill snapshots still apply.
    #[arg(long, value_name = "SEEDBED", conflicts_with_all = ["failed", "update_snapshots", "shrink", "profile"])]
    pub(super) real: Option<PathBuf>,
    #[arg(skip)]
    pub(super) mode: Mode,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    shrink: super::shrink::AfterSweep,
    #[command(flatten)]
    work: Work,
    /// Each seed is a scenario of its own.
    #[arg(skip)]
    pub(super) is_generated: bool,
}

/// Seeds of one scenario that are listed one by one at most.
const MANY: u64 = seeds::LIST_MAX;

/// What seeds the user gets, and how to say it.
struct Choice {
    seeds: Vec<Seeds>,
    /// The option that repeats them, and its value.
    option: (&'static str, String),
    /// Whether the pinned seeds are added to it.
    pinned: bool,
    /// The same for the cells.
    cells: bool,
    /// They end by time and not by count.
    endless: bool,
}

impl Run {
    pub(super) fn run(mut self) -> Ended {
        if !self.seed.is_empty() {
            self.seeds = Some(Wanted::of_seed(&self.seed).map_err(|err| Failure::usage(format!("--seed: {err}")))?);
        }
        if let Some(server) = &self.real {
            self.mode = Mode::Real(program("--real", server)?);
        }
        if let Some(named) = self.failed.clone() {
            return self.repeat(named);
        }
        let project =
            project_for(&self.scenarios).or_else(|none| if self.is_generated { here() } else { Err(none) })?;
        let scenarios = if self.is_generated {
            // What all of them have in common.
            vec![generate::generate(0, &project.root, self.work.profile).map_err(Failure::harness)?.0]
        } else {
            self.runnable(scenarios_without(&project, &self.scenarios, &self.exclude, self.work.jobs())?)?
        };
        let choice = self.choose(&project, &scenarios)?;
        self.sweep(project, scenarios, &choice, None)
    }

    /// Skips the scenarios that the mode refuses. It is an error if the user named one, or if none is left.
    fn runnable(&self, scenarios: Vec<Scenario>) -> Result<Vec<Scenario>, Failure> {
        let mut runnable = Vec::new();
        for scenario in scenarios {
            let is_named = self
                .scenarios
                .iter()
                .any(|name| Path::new(name).file_stem().is_some_and(|stem| *stem == *scenario.name));
            match self.mode.refusal(&scenario) {
                Some(refusal) if is_named => return Err(Failure::usage(refusal)),
                Some(refusal) => note(format!("skipped: {refusal}")),
                None => runnable.push(scenario),
            }
        }
        if runnable.is_empty() {
            return Err(Failure::usage("every scenario was skipped"));
        }
        self.mode.caveat().inspect(|caveat| note(format!("note: {caveat}")));
        if matches!(self.mode, Mode::Upgrade(_)) {
            runnable.iter().flat_map(dropped_checks).for_each(|check| note(format!("note: {check}")));
        }
        if self.strictness.allows_slow() && !self.vary {
            note("note: --allow slow changes nothing without --vary: a scenario that runs as written keeps all bounds");
        }
        if self.vary {
            for scenario in &runnable {
                if let Some(why) =
                    scenario.seeds_of_cells().find_map(|seed| vary::obstacle(&Plan::resolve(scenario, seed)))
                {
                    note(format!("warning: {} runs as written: {why}", scenario.name));
                }
            }
        }
        Ok(runnable)
    }

    /// Repeats the failures of the `named` sweep, or of the last one.
    fn repeat(mut self, named: Option<String>) -> Ended {
        let project = super::project().or_else(|_| project_for(named.as_slice())).or_else(|_| here())?;
        let again = Again::read(&project, named.as_deref(), self.work.out.as_deref());
        let again = again.map_err(|err| Failure::usage(format!("--failed: {err}")))?;
        let sweep = near(&again.sweep);
        let lost = format!("{} of {sweep} cannot be repeated: no plan was kept", counted(again.lost, "failure"));
        match (again.failures.is_empty(), again.lost) {
            (true, 0) => note(format!("no seed of {sweep} failed")),
            (true, _) => return Err(Failure::usage(lost)),
            (false, 0) => {}
            (false, _) => note(format!("warning: {lost}")),
        }

        self.is_generated = false;
        self.vary = again.failures.iter().any(|(failed, _)| failed.varied);
        if again.failures.iter().any(|(failed, _)| failed.allows_slow) {
            self.strictness.allow.push(Allowed::Slow);
        }
        self.work.profile = again.failures.first().map_or(Profile::Default, |(failed, _)| failed.profile);
        let scenarios = project.read_scenarios(&again.files(), self.work.jobs()).map_err(Failure::usage)?;
        let seeds = again.failures.iter().map(|(failed, _)| Seeds::List(vec![failed.seed])).collect();
        let choice = Choice { seeds, option: ("--failed", sweep), pinned: false, cells: false, endless: false };

        // A seed that passes in another program does not show that its failure is fixed.
        let build = project.build();
        let mut warnings = again.failures.iter().map(|(failed, _)| failed.advice(&build));
        let other_build = warnings.find(|lines| !lines.is_empty()).unwrap_or_default();
        let outcome = self.sweep(project, scenarios, &choice, Some(&again))?;
        if outcome == Outcome::Pass && !other_build.is_empty() {
            note("the recorded failures did not repeat");
            other_build.iter().for_each(note);
        }
        Ok(outcome)
    }

    /// Runs the seeds of `choice`. It has an entry for each failure of `again`, or else for each scenario.
    fn sweep(&self, project: Project, scenarios: Vec<Scenario>, choice: &Choice, again: Option<&Again>) -> Ended {
        let mut picked: Vec<String> = Vec::new();
        if self.work.verbose || scenarios.len() == 1 {
            picked.extend(scenarios.iter().flat_map(Scenario::picked_options).map(|line| format!("  {line}")));
        }

        if self.update_snapshots && self.work.profile != Profile::Default {
            return Err(Failure::usage("--update-snapshots goes with the default profile: snapshots must hold for it"));
        }
        let (snapshots, destination) = match self.update_snapshots {
            true => (Snapshots::Ignore, Destination::Reviewed),
            false => (Snapshots::Compare, Destination::Pending),
        };
        let writes_snapshots = !self.is_generated && matches!(self.mode, Mode::Simulated);
        let mut collector = Collector::new(&project, if writes_snapshots { &scenarios } else { &[] }, destination);
        collector.check().map_err(Failure::usage)?;
        // An update must not pass without the snapshots of a scenario that failed.
        let mut summary = empty_summary(&project, &scenarios, self.strictness.denies_known() || self.update_snapshots)?;
        self.list_demands(&scenarios, &mut summary);
        let excused = summary.excused();
        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = Sweep {
            generated: self.is_generated,
            allows_slow: self.strictness.allows_slow(),
            ..self.work.sweep(&project, &scenarios, &directory)?
        };
        let whole = self.command(choice, None, &[]);
        let part =
            Part { whole, shard: self.shard.unwrap_or(WHOLE), allows_vacuous: self.strictness.policy().allow_vacuous };
        let run = RunFile {
            part: Some(part),
            ..sweep.run_file(self.command(choice, self.shard, &self.strictness.arguments()))
        };
        sweep.begin(&run).map_err(Failure::harness)?;
        let format = self.work.format;
        let total = (!choice.endless).then(|| seeds::count(&choice.seeds, self.shard));
        if format != Format::Json {
            let count = total.map_or_else(|| "seeds".to_string(), |total| counted(total, "seed"));
            let of = match again {
                Some(again) => near(&again.sweep),
                None if self.is_generated => "generated scenarios".to_string(),
                None => counted(scenarios.len() as u64, "scenario"),
            };
            say(format!("{count} of {of}; to repeat: {}", run.command));
        }

        let started = Instant::now();
        let deadline = self.time.map(|time| started + Duration::from_millis(time.ms));
        let cases = seeds::cases(&choice.seeds, self.shard, self.time.is_some());
        let mut cases = cases.take_while(move |_| deadline.is_none_or(|deadline| Instant::now() < deadline));
        let case = |index: usize, seed: u64| match again.map(|again| &again.failures[index]) {
            Some((failed, repeat)) => sweep.repeat(failed, repeat),
            None if self.vary => Ok(sweep.varied_case(&scenarios[index], seed)),
            None => sweep.case_at(index, seed, snapshots),
        };
        let has_run: Vec<AtomicBool> = choice.seeds.iter().map(|_| AtomicBool::new(false)).collect();
        let goes_on = |index: usize, done: &Done| {
            has_run[index].store(done.report.outcome != Outcome::Interrupted, Ordering::Relaxed);
            let is_excused = known::cover(&excused, &done.scenario, &done.report);
            !self.fail_fast || is_excused || !self.fails(done, &scenarios)
        };

        let is_upgrade = matches!(self.mode, Mode::Upgrade(_));
        let cpu_ms_before = total_cpu_ms();
        let mut progress = Progress::new(total, format.is_quiet());
        let mut said = Ok(());
        let ran = sweep.run_cases(&mut cases, &self.mode, &case, &goes_on, &stop, &mut |done: Done| {
            // An interrupted seed does not count.
            if done.report.outcome == Outcome::Interrupted {
                return;
            }
            // A run that was cut off has no outcome.
            if done.report.is_cut_off {
                return summary.add(done);
            }
            let done = collector.add(done);
            if !self.is_generated
                && let Some(scenario) = scenarios.iter().find(|scenario| scenario.name == done.scenario)
            {
                let files = uncompared(scenario, done.seed, &done.report);
                let totals = summary.totals.scenarios.entry(done.scenario.clone()).or_default();
                totals.add_uncompared(files.iter().map(|file| project.shown(file)));
            }
            if said.is_ok() {
                said = format.seed(&done);
            }
            summary.add(done);
            progress.tick(summary.seeds(), summary.totals.failed());
        });
        progress.finish();
        if is_upgrade {
            // A seed reports only the cost of its second half.
            summary.totals.cpu_ms += (total_cpu_ms() - cpu_ms_before).saturating_sub(summary.all().cpu_ms);
        }

        // A failure that did not run again stays on the list.
        let repeated = again.iter().flat_map(|again| &again.failures).zip(&has_run);
        let mut unrun = repeated.filter(|(_, has_run)| !has_run.load(Ordering::Relaxed));
        let ran = ran.and(unrun.try_for_each(|((failed, _), _)| sweep.list(failed)));
        if let Err(err) = &ran {
            // The reports and a later merge must show the error too.
            summary.totals.gaps.push(err.clone());
        }
        summary.totals.unrun = total.map_or(0, |total| total.saturating_sub(summary.seeds() + summary.cut_off.runs));
        if let Some(time) = self.time.filter(|_| choice.endless && summary.seeds() + summary.cut_off.runs == 0) {
            summary.totals.gaps.push(format!("any result: no run ended within {time}. Raise --for"));
        }
        said?;
        let run = RunFile { interrupted: stop.load(Ordering::Relaxed), ..run };
        let policy = self.strictness.policy();
        let may_write = !run.interrupted && ran.is_ok() && self.work.profile == Profile::Default && !self.vary;
        let mut files = collector.finish(&mut summary, policy, may_write);
        files.lines =
            [picked, collector.remarks(&summary.resumes, &self.scenarios, self.work.verbose), files.lines].concat();
        if !self.is_generated && (writes_snapshots || summary.denies_unused()) {
            let is_whole = self.scenarios.is_empty() || summary.denies_unused();
            let unread = if is_whole { orphans::Unread::Opened } else { orphans::Unread::Trusted };
            summary.unused = orphans::messages(&project, &scenarios, unread);
        }
        let has_stopped = self.fail_fast && summary.decisive().failed() > 0;
        if writes_snapshots && may_write && !has_stopped && self.shard.is_none_or(|shard| shard.part == 1) {
            for (index, scenario) in scenarios.iter().enumerate() {
                self.check_costs(&sweep, (index, collector.project_of(scenario)), &stop, &mut summary, &mut files)?;
            }
        }
        let run = RunFile { interrupted: stop.load(Ordering::Relaxed), ..run };
        summary.totals.apply(policy);
        if format == Format::Json {
            files.lines.iter().for_each(note);
        } else {
            let all = summary.all();
            let listed = if self.work.verbose { all.by_scenario() } else { all.by_scenario_briefly() };
            listed.iter().chain(&files.lines).for_each(say);
        }
        if run.interrupted {
            summary.totals.gaps.push(format!("the rest of {}: it was interrupted", run.command));
        }
        summary.totals.gaps.extend(files.errors.iter().cloned());
        let written = write_junit(junit, &mut summary, &run);
        let _verdict = self.work.end(&summary, &run, &directory, started.elapsed())?;
        written?;
        self.shrink.run(&sweep, &summary.decisive(), format, &stop);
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

    /// Whether this seed alone fails the sweep.
    fn fails(&self, done: &Done, scenarios: &[Scenario]) -> bool {
        let pins = |scenario: &Scenario| scenario.name == done.scenario && scenario.seeds.contains(&done.seed);
        match done.report.outcome {
            Outcome::Pass => false,
            Outcome::Vacuous => !self.strictness.policy().allow_vacuous || scenarios.iter().any(pins),
            _ => true,
        }
    }

    fn choose(&self, project: &Project, scenarios: &[Scenario]) -> Result<Choice, Failure> {
        if self.shard.is_some() && matches!(self.seeds, None | Some(Wanted::Fresh(_))) {
            return Err(Failure::usage(
                "--shard goes with --seeds a..b, a list or `git`: each machine would draw other fresh seeds",
            ));
        }
        let all = |seeds: Seeds| vec![seeds; scenarios.len()];
        let with_pinned = |others: BTreeSet<u64>| -> Vec<Seeds> {
            // An update runs every cell of a matrix: each has its own fill snapshot, and all must agree on the result.
            let added = |one: &Scenario| {
                let mut seeds = if self.pinned || self.seeds.is_none() { one.seeds.clone() } else { BTreeSet::new() };
                if self.cells || self.seeds.is_none() || self.update_snapshots && self.pinned {
                    seeds.extend(1..=one.cells.len() as u64);
                }
                seeds
            };
            scenarios.iter().map(|one| Seeds::List(added(one).union(&others).copied().collect())).collect()
        };
        let many = match &self.seeds {
            Some(Wanted::Range(from, to)) => to - from > MANY,
            Some(Wanted::Fresh(count)) => *count > MANY,
            _ => false,
        };
        if (self.pinned || self.cells) && many {
            let flag = if self.pinned { "--pinned" } else { "--cells" };
            return Err(Failure::usage(format!("{flag} goes with at most {MANY} other seeds")));
        }
        let of_range = |from: u64, to: u64| Choice {
            seeds: if self.pinned || self.cells {
                with_pinned((from..=to).collect())
            } else {
                all(Seeds::Range(from..=to))
            },
            option: ("--seeds", format!("{from}..{to}")),
            pinned: self.pinned,
            cells: self.cells,
            endless: false,
        };
        Ok(match &self.seeds {
            Some(Wanted::Range(from, to)) => of_range(*from, *to),
            Some(Wanted::Fresh(count)) => {
                let range = seeds::fresh(*count);
                of_range(*range.start(), *range.end())
            }
            Some(Wanted::List(list)) => Choice {
                seeds: with_pinned(list.clone()),
                option: ("--seed", seeds::list_text(list)),
                pinned: self.pinned,
                cells: self.cells,
                endless: false,
            },
            Some(Wanted::Git) => {
                let commit = project.commit().map_err(|err| Failure::usage(format!("--seeds git: {err}")))?;
                let seed = seeds::of_commit(&commit).map_err(Failure::usage)?;
                of_range(seed, seed)
            }
            None if self.time.is_some() => {
                let from = *seeds::fresh(1).start();
                Choice {
                    seeds: all(Seeds::Range(from..=seeds::END - 1)),
                    option: ("--seeds", format!("{from}..{}", seeds::END - 1)),
                    pinned: false,
                    cells: false,
                    endless: true,
                }
            }
            None => {
                let fresh = seeds::fresh(seeds::A_FEW);
                let range = format!("{}..{}", fresh.start(), fresh.end());
                let cells = scenarios.iter().any(|one| !one.cells.is_empty());
                Choice {
                    seeds: with_pinned(fresh.collect()),
                    option: ("--seeds", range),
                    pinned: true,
                    cells,
                    endless: false,
                }
            }
        })
    }

    /// The command that runs the same seeds.
    fn command(&self, choice: &Choice, shard: Option<Shard>, strictness: &[String]) -> String {
        let mut words = if self.is_generated { vec!["fuzz".to_string()] } else { self.mode.words() };
        words.extend(self.scenarios.iter().cloned());
        words.extend(self.exclude.iter().flat_map(|name| ["--exclude".to_string(), name.clone()]));
        words.extend([choice.option.0.to_string(), choice.option.1.clone()]);
        words.extend(choice.pinned.then(|| "--pinned".to_string()));
        words.extend(choice.cells.then(|| "--cells".to_string()));
        words.extend((self.vary && self.failed.is_none()).then(|| "--vary".to_string()));
        words.extend(self.time.iter().flat_map(|time| ["--for".to_string(), time.to_string()]));
        words.extend(shard.iter().flat_map(|shard| ["--shard".to_string(), format!("{}/{}", shard.part, shard.of)]));
        words.extend((self.stir_costs > 0).then(|| format!("--stir-costs={}", self.stir_costs)));
        words.extend(self.fail_fast.then(|| "--fail-fast".to_string()));
        words.extend(self.update_snapshots.then(|| "--update-snapshots".to_string()));
        words.extend_from_slice(strictness);
        // The failures of a sweep bring their profile.
        let profile = if self.failed.is_some() { Profile::Default } else { self.work.profile };
        command(&words) + &batch::argument(profile) + &self.work.self_test.clone().unwrap_or_default().argument()
    }
}

/// The absolute path of the program that `option` names. A bare name may also be on the PATH.
pub(super) fn program(option: &str, named: &Path) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").filter(|_| named.components().count() == 1).unwrap_or_default();
    let mut places =
        [named.to_path_buf()].into_iter().chain(std::env::split_paths(&path).map(|folder| folder.join(named)));
    let found = places.find(|place| place.is_file()).map(|place| absolute(&place));
    found.ok_or_else(|| Failure::usage(format!("{option}: there is no program {}", named.display())))
}
