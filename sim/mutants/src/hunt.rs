//! Runs `sim hunt` with the switched program, for a budget of CPU time. Also runs the written scenarios with it.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::files;
use crate::mutant::{Mutant, hash};
use crate::search::{Run, Verdict, search};
use crate::worker::{Recorded, has_passed};

/// The real time for repeating a run without mutants.
const CONTROL_MS: u64 = 120_000;

/// The hunts of one measurement.
pub struct Hunts {
    pub program: PathBuf,
    /// The project in which they run.
    pub tree: PathBuf,
    /// Each hunt gets a folder in this one.
    pub folder: PathBuf,
    pub seed: u64,
    pub budget_ms: u64,
    /// The hunt's `--for`.
    pub real_ms: u64,
}

/// The hunt without mutants.
#[derive(Default, Serialize, Deserialize)]
struct Baseline {
    runs: Vec<Run>,
    /// The number of other runs: forks, and those that did not pass.
    skipped: u64,
    failures: Vec<String>,
    cpu_ms: u64,
}

/// A hunt that is running. Dropping it stops the hunt.
struct Running(Child);

impl Hunts {
    /// Records one hunt without mutants, and repeats its runs with the mutants that they reach.
    pub fn shared(&self, mutants: &[&Mutant]) -> Result<Vec<Verdict>> {
        let folder = self.folder.join("shared");
        self.repeat_runs(&folder, mutants, self.budget_ms, &|| self.hunt(&folder, ""))
    }

    /// The same for the written scenarios of these `names`, at the seed of the sample. Without names, for all of them,
    /// and also at their pinned seeds.
    pub fn scenarios(&self, mutants: &[&Mutant], names: &[String]) -> Result<Vec<Verdict>> {
        let seeds = format!("{0}..{0}", self.seed);
        let mut words = vec!["run", "--seeds", &seeds];
        let folder = if names.is_empty() {
            words.push("--pinned");
            self.folder.with_file_name("scenarios")
        } else {
            words.extend(names.iter().map(String::as_str));
            self.folder.with_file_name(format!("scenarios-{:016x}", hash(&names.join(","))))
        };
        self.repeat_runs(&folder, mutants, u64::MAX, &|| self.prepare(&folder, "", &words))
    }

    /// Records the runs of `sweep` in `folder`, unless it has them, and repeats them with the mutants that they reach.
    fn repeat_runs(
        &self,
        folder: &Path,
        mutants: &[&Mutant],
        budget_ms: u64,
        sweep: &dyn Fn() -> Result<Command>,
    ) -> Result<Vec<Verdict>> {
        let mut baseline: Baseline =
            files::cached(&folder.join("baseline.json"), || self.baseline(sweep()?, folder, budget_ms))?;
        // Without a budget the order decides nothing, and most mutants fail a cheap run.
        if budget_ms == u64::MAX {
            baseline.runs.sort_by_key(|run| run.cpu_ms);
        }
        let Baseline { runs, skipped, failures, cpu_ms } = &baseline;
        eprintln!(
            "without mutants, the runs took {} CPU s; runs to repeat: {}, others: {skipped}",
            cpu_ms / 1000,
            runs.len()
        );
        for failure in failures {
            eprintln!("warning: a run fails without any mutant: {failure}");
        }

        let ids: Vec<&str> = mutants.iter().map(|mutant| mutant.id.as_str()).collect();
        search(&ids, runs, budget_ms, &mut |run, group| {
            let recorded = recorded(folder, run.number);
            files::cached(&recorded.0.join(format!("{:016x}.json", hash(&group.join(",")))), || {
                let trial = recorded.trial(&self.program, run, group)?;
                if let ([id], Some(failure)) = (group, &trial.failure) {
                    eprintln!("{id} fails the run at {} s: {failure}", run.start_ms / 1000);
                }
                Ok(trial)
            })
        })
    }

    /// Hunts for one mutant until the first failure that the mutant causes.
    pub fn own(&self, mutant: &Mutant) -> Result<Verdict> {
        let folder = self.folder.join("own").join(&mutant.id);
        files::cached(&folder.with_extension("json"), || {
            eprintln!("hunting for {}", mutant.id);
            let command = self.hunt(&folder, &mutant.id)?;

            let mut found = None;
            self.follow(command, &folder, self.budget_ms, &mut |line, cpu_ms| {
                if !has_passed(line) && self.is_caused_by(mutant, &folder, line)? {
                    found = Some((cpu_ms, line["signature"].as_str().unwrap_or_default().to_string()));
                }
                Ok(found.is_none())
            })?;
            let runs = all_recorded(&folder).filter(|run| run.reached().contains(&mutant.id)).count() as u64;
            files::clear(&folder.join("runs"))?;
            Ok(Verdict { found, runs })
        })
    }

    fn baseline(&self, sweep: Command, folder: &Path, budget_ms: u64) -> Result<Baseline> {
        eprintln!("running without mutants");
        let mut lines = Vec::new();
        self.follow(sweep, folder, budget_ms, &mut |line, cpu_ms| {
            lines.push((line.clone(), cpu_ms));
            Ok(true)
        })?;

        let fingerprint =
            |run: Recorded| run.job().map(|_| run.report()).filter(has_passed)?.get("fingerprint").cloned();
        let fingerprints: Vec<Option<Value>> = all_recorded(folder).map(fingerprint).collect();
        let mut baseline = Baseline::default();
        for (line, end_ms) in lines {
            baseline.cpu_ms = end_ms;
            baseline.failures.extend(line["signature"].as_str().map(str::to_string));
            let number = fingerprints.iter().position(|one| one.as_ref() == Some(&line["fingerprint"]));
            let Some(number) = number.filter(|_| has_passed(&line)) else {
                baseline.skipped += 1;
                continue;
            };
            let cpu_ms = line["cpu_ms"].as_u64().unwrap_or_default();
            let checks = recorded(folder, number).checks(&line);
            let reached = recorded(folder, number).reached();
            baseline.runs.push(Run { number, checks, start_ms: end_ms - cpu_ms, cpu_ms, reached });
        }

        // If repeating a run changed it, every mutant could seem to be found.
        let first = baseline.runs.first().with_context(|| format!("no run passed in {}", folder.display()))?;
        let first = recorded(folder, first.number);
        let again = first.repeat(&self.program, &[], CONTROL_MS)?;
        ensure!(again["fingerprint"] == first.report()["fingerprint"], "{} does not repeat", first.0.display());
        Ok(baseline)
    }

    /// Whether the failed run of `line` has reached the mutant, and ends differently without it.
    fn is_caused_by(&self, mutant: &Mutant, folder: &Path, line: &Value) -> Result<bool> {
        let has_reached = |run: &Recorded| run.reached().contains(&mutant.id);
        let is_it = |run: &Recorded| run.report()["fingerprint"] == line["fingerprint"] && run.job().is_some();
        // A run that hung or aborted has no fingerprint, so it cannot be looked up.
        let Some(run) = all_recorded(folder).find(is_it).filter(|_| line["fingerprint"] != "") else {
            return Ok(all_recorded(folder).any(|run| has_reached(&run)));
        };
        let ending = |mut report: Value| ["signature", "result", "fills"].map(|part| report[part].take());
        Ok(has_reached(&run) && ending(run.repeat(&self.program, &[], CONTROL_MS)?) != ending(run.report()))
    }

    fn hunt(&self, folder: &Path, switches: &str) -> Result<Command> {
        let (seed, time) = (self.seed.to_string(), format!("{}ms", self.real_ms));
        self.prepare(folder, switches, &["hunt", "--no-shrink", "--seed", &seed, "--for", &time])
    }

    /// Puts a program into `folder` whose workers have these `switches` on, and returns its command with these `words`.
    fn prepare(&self, folder: &Path, switches: &str, words: &[&str]) -> Result<Command> {
        files::clear(folder)?;
        files::clear(&folder.join("runs"))?;
        files::write(&folder.join("switches"), switches)?;
        fs::hard_link(&self.program, folder.join("sim")).context("the switched program cannot be linked")?;

        let mut command = Command::new(folder.join("sim"));
        command.args(words).args(["--format", "json", "--jobs", "1", "--out"]).arg(folder.join("out"));
        command.current_dir(&self.tree).stdout(Stdio::piped()).stderr(File::create(folder.join("log"))?);
        Ok(command)
    }

    /// Gives `hear` each run's line and the CPU time so far, until it returns false or the budget is spent.
    fn follow(
        &self,
        mut command: Command,
        folder: &Path,
        budget_ms: u64,
        hear: &mut dyn FnMut(&Value, u64) -> Result<bool>,
    ) -> Result<()> {
        let mut hunt = Running(command.spawn().context("the hunt cannot be started")?);
        let mut of_runs_ms = 0;
        for line in BufReader::new(hunt.0.stdout.take().expect("it is piped")).lines() {
            let line: Value = serde_json::from_str(&line?).context("the hunt printed a line that is not JSON")?;
            if line["type"] == "seed" {
                of_runs_ms += line["cpu_ms"].as_u64().unwrap_or_default();
                let cpu_ms = hunt.cpu_ms().unwrap_or_default().max(of_runs_ms);
                if cpu_ms > budget_ms || !hear(&line, cpu_ms)? {
                    return Ok(());
                }
            }
        }

        let cpu_ms = hunt.cpu_ms().unwrap_or(of_runs_ms);
        let status = hunt.0.wait()?;
        ensure!(matches!(status.code(), Some(0 | 10..=16)), "the hunt failed ({status}); see {}/log", folder.display());
        if budget_ms != u64::MAX && cpu_ms < budget_ms * 9 / 10 {
            eprintln!("warning: the hunt got only {} CPU s; on a busy machine, raise --real-seconds", cpu_ms / 1000);
        }
        Ok(())
    }
}

impl Running {
    /// On Linux, the CPU time of the hunt and of its finished workers.
    fn cpu_ms(&self) -> Option<u64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id())).ok()?;
        // Fields 14 to 17 are the user and system time of the process and of its children, in hundredths of a second.
        let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(4);
        times.map(|ticks| Some(ticks.parse::<u64>().ok()? * 10)).sum()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // On this signal the hunt ends its workers.
        if matches!(self.0.try_wait(), Ok(None)) && kill(Pid::from_raw(self.0.id() as i32), Signal::SIGTERM).is_ok() {
            let _ = self.0.wait();
        }
    }
}

fn recorded(folder: &Path, number: usize) -> Recorded {
    Recorded(folder.join("runs").join(number.to_string()))
}

fn all_recorded(folder: &Path) -> impl Iterator<Item = Recorded> {
    (0..).map(|number| recorded(folder, number)).take_while(|run| run.0.exists())
}
