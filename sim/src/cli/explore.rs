//! `sim explore`

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Instant;

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use serde_json::json;

use super::search::{Deny, Reporter, outcome};
use super::shrink::AfterSweep;
use super::{AllowSlow, Ended, Failure, Work, here, note, project_for, report_file, stop_on_signals};
use crate::outcome::Outcome;
use crate::plan::relax::dropped_checks;
use crate::scenario::Cluster;
use crate::scenario::period::Period;
use crate::search::explore::trial::{Explorer, Settings, TrialFault};
use crate::search::explore::{Exploration, cost, list_points};
use crate::search::generate;
use crate::sweep::Sweep;
use crate::sweep::batch::Snapshots;
use crate::sweep::case::Keeper;
use crate::sweep::seeds::{END, Shard};
use crate::text::counted;

#[derive(Debug, Args)]
#[command(mut_arg("jobs", |arg| arg.help("Runs at a time [default: one per core]")))]
pub(super) struct Explore {
    /// A scenario by name or by path. `swarm` is the generated one.
    #[arg(value_name = "SCENARIO")]
    scenario: String,
    /// The seed whose run is explored [default: the first pinned seed, or 1].
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(..END))]
    seed: Option<u64>,
    /// The faults in one run. With 2, each point of the recovery from a fault gets a second one.
    #[arg(long, value_name = "1 | 2", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=2))]
    depth: u8,
    /// The faults that each point gets, separated by commas. `all` names each one that fits the cluster
    /// [default: power_loss,crash,transfer_leader].
    #[arg(long, value_enum, value_name = "FAULT", value_delimiter = ',')]
    faults: Vec<Named>,
    /// How long a node stays down [default: 300ms or two election timeouts, drawn for each run].
    #[arg(long, value_name = "TIME")]
    restart_after: Option<Period>,
    /// Also explore the points before and after the fills.
    #[arg(long)]
    whole_run: bool,
    /// Start no run after this time. One point of each kind is tried first.
    #[arg(long = "for", value_name = "TIME")]
    time: Option<Period>,
    /// Explore one part of the points, such as 1/4. All parts need the same build.
    #[arg(long, value_name = "k/n")]
    shard: Option<Shard>,
    /// Start each run in a fresh process, instead of forking at its point.
    #[arg(long)]
    no_fork: bool,
    /// Also write a JUnit report.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    #[command(flatten)]
    shrink: AfterSweep,
    #[command(flatten)]
    deny: Deny,
    #[command(flatten)]
    allow: AllowSlow,
    #[command(flatten)]
    work: Work,
}

/// A value of `--faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Named {
    All,
    One(TrialFault),
}

impl ValueEnum for Named {
    fn value_variants<'a>() -> &'a [Named] {
        static ALL: LazyLock<Vec<Named>> =
            LazyLock::new(|| TrialFault::all().iter().copied().map(Named::One).chain([Named::All]).collect());
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.word()))
    }
}

impl Named {
    fn word(self) -> &'static str {
        if let Named::One(fault) = self { fault.verb() } else { "all" }
    }
}

impl Explore {
    pub(super) fn run(self) -> Ended {
        let is_generated = self.scenario == generate::NAME;
        let project = project_for(std::slice::from_ref(&self.scenario));
        let project = project.or_else(|none| if is_generated { here() } else { Err(none) })?;
        let scenarios = if is_generated { Vec::new() } else { vec![super::scenario(&project, &self.scenario)?] };
        if let Some(canary) = scenarios.iter().find(|scenario| scenario.expect.outcome != Outcome::Pass) {
            let (name, expected) = (&canary.name, canary.expect.outcome);
            return Err(Failure::usage(format!(
                "{name} must end as {expected}: only a scenario that passes can be explored"
            )));
        }
        let seed = self.seed.or_else(|| scenarios.first()?.seeds.first().copied()).unwrap_or(1);
        let junit = report_file("--junit", self.junit.as_deref())?;
        let stop = stop_on_signals()?;
        let directory = self.work.directory(&project)?;
        let sweep = Sweep { allows_slow: self.allow.is_set(), ..self.work.sweep(&project, &scenarios, &directory)? };
        let base = match is_generated {
            true => sweep.generate(seed).map_err(Failure::harness)?,
            false => sweep.case(&scenarios[0], seed, Snapshots::Ignore),
        };
        let name = base.scenario.name.clone();
        let faults = self.faults_for(&base.plan.cluster)?;
        if !is_generated {
            dropped_checks(&base.scenario).iter().for_each(|check| note(format!("note: {check}")));
        }
        if base.plan.damages_disks() {
            note(format!(
                "warning: {name} destroys durable data. One more fault may lose data that no replica can restore"
            ));
        }
        let mut reporter = Reporter::open(&self.work, &sweep, self.words(seed), self.shard, junit, &self.deny)?;

        let started = Instant::now();
        let explorer = Explorer::of(base, self.settings(faults)).with_overtime_of(&sweep);
        let base = explorer.case_of(None);
        let (report, points) = list_points(&sweep, &base, &stop);
        let ran = match report.outcome {
            Outcome::Interrupted => Ok(()),
            Outcome::Pass | Outcome::Vacuous => {
                let has_fill = points.iter().any(|point| point.scene.in_fill);
                let scope = match (self.whole_run, has_fill) {
                    (true, _) => "the whole run",
                    (false, true) => "the fills",
                    (false, false) => "the whole run, which has no fill,",
                };
                let exploration = Exploration::new(explorer, &points, self.depth.into(), seed).forking(!self.no_fork);
                let first = exploration.totals()[0];
                let (found, runs) = (counted(first.points_found, "point"), counted(first.runs_planned, "run"));
                let what = format!("{found} in {scope} of {name} with seed {seed}, {runs}");
                reporter.begin(&what, (self.depth == 1).then_some(first.runs_planned));
                reporter.note(&self.estimate(exploration.estimate_ms(&sweep, &report, &points)));
                let may_start = || self.time.is_none_or(|time| started.elapsed() < time.duration());
                let ran = exploration.run(&sweep, &stop, may_start, |trial, done| {
                    reporter.add(done, json!({ "faults": trial.lines() }))
                });
                reporter.summary.totals.explored = exploration.totals();
                // `--for 0s` asks only for the estimate, and other shards may have all the runs.
                let needs_run = self.shard.is_none() && self.time.is_none_or(|time| time.ms > 0);
                if needs_run && reporter.summary.seeds() == 0 {
                    reporter.summary.totals.gaps.push("any result: no run with a further fault has ended".to_string());
                }
                ran
            }
            _ => {
                note(format!("{name} with seed {seed} fails without a further fault, so nothing is explored"));
                let (done, kept) = sweep.conclude(&base, report, &Keeper::new(1, 1), &stop);
                reporter.add(done, json!({ "faults": [] }));
                kept
            }
        };
        let (summary, _verdict) = reporter.close(ran, &stop)?;
        self.shrink.run(&sweep, &summary.decisive(), self.work.format, &stop);
        Ok(outcome(&summary, &stop))
    }

    /// A fault that does not fit the cluster is refused if it is named, and `all` leaves it out with a note.
    fn faults_for(&self, cluster: &Cluster) -> Result<Vec<TrialFault>, Failure> {
        if self.faults.is_empty() {
            return Ok(TrialFault::DEFAULT.to_vec());
        }
        let has_all = self.faults.contains(&Named::All);
        let mut faults = Vec::new();
        for fault in TrialFault::all().iter().copied() {
            let is_named = self.faults.contains(&Named::One(fault));
            let fits = if let TrialFault::Drawn(kind) = fault { kind.check(cluster) } else { Ok(()) };
            match fits {
                Ok(()) if is_named || has_all => faults.push(fault),
                Err(why) if is_named => return Err(Failure::usage(format!("--faults: {why}"))),
                Err(why) if has_all => note(format!("note: not explored: {why}")),
                _ => {}
            }
        }
        Ok(faults)
    }

    /// The line that announces the cost.
    fn estimate(&self, cpu_ms: u64) -> String {
        let deeper =
            if self.depth > 1 { " for the first faults, and hundreds of times that for the second" } else { "" };
        let limit = match self.time {
            Some(time) => format!("no run starts after {time}"),
            None => "--for or --shard explores a part".to_string(),
        };
        format!("estimated cost: {}{deeper}; {limit}", cost::in_words(cpu_ms))
    }

    fn settings(&self, kinds: Vec<TrialFault>) -> Settings {
        Settings { kinds, restart_after: self.restart_after, whole_run: self.whole_run, shard: self.shard }
    }

    /// The arguments that repeat the exploration.
    fn words(&self, seed: u64) -> Vec<String> {
        let faults: Vec<&str> = self.faults.iter().map(|named| named.word()).collect();
        let options = [
            ("--seed", Some(seed.to_string())),
            ("--depth", (self.depth > 1).then(|| self.depth.to_string())),
            ("--faults", (!faults.is_empty()).then(|| faults.join(","))),
            ("--restart-after", self.restart_after.map(|time| time.to_string())),
            ("--for", self.time.map(|time| time.to_string())),
        ];
        let mut words = vec!["explore".to_string(), self.scenario.clone()];
        words.extend(options.into_iter().filter_map(|(name, value)| Some([name.to_string(), value?])).flatten());
        words.extend(self.whole_run.then(|| "--whole-run".to_string()));
        words.extend(self.no_fork.then(|| "--no-fork".to_string()));
        words
    }
}
