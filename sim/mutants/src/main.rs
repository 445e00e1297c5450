//! `cargo sim-mutants` measures how many mutants of the engine and of openraft the scenarios and `sim hunt` find, and how soon.
//!
//! 1. [`operators`] lists the mutants of each [`subject`], and [`mutant::shuffle`] orders them by seed.
//! 2. [`build`] compiles the first ones as switches into one `sim`.
//! 3. [`hunt`] runs that program. For the scenarios and the shared hunt, [`search`] chooses the runs that [`worker`] repeats.
//! 4. [`report`] counts.
//!
//! This crate links neither the engine nor the simulator, so it can measure an earlier revision. Its subcommand
//! [`planted`] tries the patches of `sim/planted`.
//!
//! # Kinds of hunts
//!
//! | `--hunts` | Method | Cost |
//! |---|---|---|
//! | `own` | A hunt for each mutant, up to its first failure | A whole hunt for each miss |
//! | `shared` | One hunt without mutants. Each run is repeated with the mutants that it reached. | A few hunts in all |
//! | `scenarios` | The written scenarios, repeated in the same way | A few sweeps |
//!
//! `shared` estimates `own`: a mutant's time is the hunt's CPU time up to the run that fails with it.
//!
//! # What counts
//!
//! All mutants are equally likely. A failure does not count if it also occurs without the mutant. `own`
//! cannot check that for a hang or an abort. It keeps a folder for each mutant, with a `sim` that has it switched on.
//!
//! A mutant is *equivalent* if it cannot change an answer, stored data or whether an operation ends. `equivalent.txt`
//! lists those, and only `shared` still tries them. Every other mutant counts, even if no run reaches it.

#![expect(clippy::print_stderr, reason = "progress goes to the terminal")]

mod build;
mod files;
mod hunt;
mod mutant;
mod operators;
mod planted;
mod report;
mod search;
mod subject;
mod worker;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{self, Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum, value_parser};

use self::hunt::Hunts;
use self::mutant::Mutant;
use self::search::Verdict;
use self::subject::{Part, Subject};

const EQUIVALENT: &str = "sim/mutants/equivalent.txt";

/// The name of [`Kind::Scenarios`] in the report.
const SCENARIOS: &str = "scenarios";

/// Measures how many mutants of the engine and of openraft the scenarios and a hunt find. Run it again to resume.
#[derive(Parser)]
#[command(bin_name = "cargo sim-mutants", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    other: Option<Other>,
    #[command(flatten)]
    mutants: Option<Arguments>,
}

#[derive(Subcommand)]
enum Other {
    /// Apply each bug of sim/planted to a copy of the engine, and report what finds it. `cargo sim-planted` is short for this.
    Planted(planted::Planted),
}

#[derive(Args)]
struct Arguments {
    /// The seed of the sample and of the hunts.
    #[arg(long)]
    seed: u32,
    /// The size of the engine's sample.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(0..=10_000))]
    count: u16,
    /// Draw the engine's sample only from these features, separated by commas [default: all mutated modules].
    #[arg(long, value_enum, value_name = "PART", value_delimiter = ',')]
    parts: Vec<Part>,
    /// The size of a second sample, from a temporary copy of openraft's election, replication and log handling.
    #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = value_parser!(u16).range(0..=10_000))]
    openraft: u16,
    /// The commit to measure. The first commit that is measured in --out draws the sample for all.
    #[arg(long, default_value = "HEAD")]
    rev: String,
    /// The kinds of hunts, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "scenarios,shared")]
    hunts: Vec<Kind>,
    /// Run only these written scenarios or folders, separated by commas, and only at --seed [default: all].
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    scenarios: Vec<String>,
    /// The CPU time of a hunt.
    #[arg(long, default_value_t = 120, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// The real time of a hunt. Raise it on a busy machine [default: --seconds].
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..))]
    real_seconds: Option<u32>,
    /// Hunt only for these mutants of the sample, separated by commas.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    only: Vec<String>,
    /// Print all mutants of the commit in the seed's order, and build nothing.
    #[arg(long)]
    list: bool,
    /// The folder for copies and results, outside the repository [default: in the folder for temporary files].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Cargo's target folder [default: in --out, with a copy of the built dependencies].
    #[arg(long, value_name = "DIR")]
    target_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// The written scenarios at their pinned seeds and --seed, repeated with the mutants that they reach. --seconds does not limit them.
    Scenarios,
    /// One hunt without mutants, whose runs are repeated with the mutants that they reach.
    Shared,
    /// A hunt for each mutant.
    Own,
}

fn main() -> ExitCode {
    match Cli::parse().run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(err) => {
            eprintln!("error: {err:#}");
            ExitCode::from(2)
        }
    }
}

impl Cli {
    /// False: a planted bug was missed, or cannot be refreshed.
    fn run(self) -> Result<bool> {
        let root = PathBuf::from(files::output(Command::new("git").args(["rev-parse", "--show-toplevel"]))?);
        match self.other {
            Some(Other::Planted(planted)) => planted.run(&root),
            None => self.mutants.context("--seed is missing")?.run(&root).map(|()| true),
        }
    }
}

impl Arguments {
    fn run(&self, root: &Path) -> Result<()> {
        ensure!(self.count + self.openraft > 0, "--count or --openraft must be at least 1");
        let revision = format!("{}^{{commit}}", self.rev);
        let commit = files::output(Command::new("git").args(["rev-parse", "--verify", "--short=12", &revision]))?;
        if self.rev == "HEAD" {
            build::warn_of_uncommitted_changes(root)?;
        }
        let list = files::read(&root.join(EQUIVALENT))?;
        let equivalent = report::equivalent(&list).context(EQUIVALENT)?;

        let out = build::scratch_folder(root, self.out.as_deref())?;
        let folder = out.join(format!("{commit}-seed-{}", self.label()));
        if self.list {
            let mutants = self.candidates(root, &commit, &folder.join("listed"))?;
            return Ok(mutants.iter().try_for_each(|mutant| writeln!(io::stdout(), "{}", report::describe(mutant)))?);
        }

        let real_seconds = self.real_seconds.unwrap_or(self.seconds);
        let hunts = Hunts {
            program: folder.join("sim"),
            tree: folder.join("tree"),
            folder: folder.join(format!("{}s-within-{real_seconds}s", self.seconds)),
            seed: self.seed.into(),
            budget_ms: u64::from(self.seconds) * 1000,
            real_ms: u64::from(real_seconds) * 1000,
        };
        let sample = files::cached(&folder.join("mutants.json"), || self.build(root, &commit, &out, &hunts))?;
        let count = self.count + self.openraft;
        writeln!(io::stdout(), "{commit} has {} of the {count} mutants of seed {}", sample.len(), self.seed)?;
        self.measure(&hunts, &sample, &equivalent)?;
        eprintln!("used {} CPU s; files: {}", worker::cpu_ms_of_children()? / 1000, hunts.folder.display());
        Ok(())
    }

    /// The size of each sample that is not empty. They are in build order, so that a rejected mutant moves no switch of a finished crate.
    fn sizes(&self) -> Vec<(Subject, usize)> {
        let all = [(Subject::Openraft, self.openraft.into()), (Subject::Engine, self.count.into())];
        all.into_iter().filter(|(_, size)| *size > 0).collect()
    }

    /// Names the files of these samples.
    fn label(&self) -> String {
        let second = if self.openraft > 0 { format!("-and-{}", self.openraft) } else { String::new() };
        let parts = BTreeSet::from_iter(&self.parts).into_iter().map(|part| format!("-{part:?}").to_lowercase());
        format!("{}-of-{}{}{second}", self.seed, self.count, parts.collect::<String>())
    }

    /// Copies the commit to `tree`, and returns its mutants in the seed's order.
    fn candidates(&self, root: &Path, commit: &str, tree: &Path) -> Result<Vec<Mutant>> {
        build::check_out(root, commit, tree)?;
        let mut mutants = Vec::new();
        for (subject, _) in self.sizes() {
            subject.copy_into(tree)?;
            mutants.extend(operators::of_crate(tree, subject)?);
        }
        if !self.parts.is_empty() {
            mutants.retain(|mutant| !Subject::Engine.has(mutant) || self.parts.iter().any(|part| part.has(mutant)));
        }
        mutant::shuffle(&mut mutants, self.seed.into());
        Ok(mutants)
    }

    /// Builds the program of `hunts`, and returns the mutants of the sample that the commit has.
    fn build(&self, root: &Path, commit: &str, out: &Path, hunts: &Hunts) -> Result<Vec<Mutant>> {
        let mut candidates = self.candidates(root, commit, &hunts.tree)?;
        let sample = out.join(format!("sample-{}.txt", self.label()));
        if sample.exists() {
            eprintln!("using the sample in {}", sample.display());
            let drawn = files::read(&sample)?;
            candidates.retain(|mutant| drawn.lines().any(|line| line.starts_with(&mutant.id)));
        }

        let target = path::absolute(self.target_dir.clone().unwrap_or_else(|| out.join("target")))?;
        build::copy_dependencies(root, &target)?;
        let mutants = build::build(&hunts.tree, &target, &hunts.program, candidates, &self.sizes())?;
        if !sample.exists() {
            files::write(&sample, &mutants.iter().map(|mutant| report::describe(mutant) + "\n").collect::<String>())?;
        }
        Ok(mutants)
    }

    /// Runs each kind of hunt, and prints each mutant's outcomes and the totals.
    fn measure(&self, hunts: &Hunts, sample: &[Mutant], equivalent: &BTreeSet<&str>) -> Result<()> {
        for id in &self.only {
            ensure!(sample.iter().any(|mutant| mutant.id == *id), "--only: the sample has no mutant {id}");
        }
        let mutants: Vec<_> = sample.iter().filter(|one| self.only.is_empty() || self.only.contains(&one.id)).collect();
        let is_equivalent = |mutant: &&Mutant| equivalent.contains(mutant.id.as_str());
        // Only the scenarios and the shared hunt try the equivalent mutants, because there they cost little.
        let own = |mutant: &&Mutant| if is_equivalent(mutant) { Ok(Verdict::default()) } else { hunts.own(mutant) };

        let mut results: Vec<(&str, Vec<Verdict>)> = Vec::new();
        let mut totals = Vec::new();
        for kind in &self.hunts {
            match kind {
                Kind::Scenarios => results.push((SCENARIOS, hunts.scenarios(&mutants, &self.scenarios)?)),
                Kind::Shared => results.push(("shared", hunts.shared(&mutants)?)),
                Kind::Own => results.push(("own", mutants.iter().map(own).collect::<Result<_>>()?)),
            }
        }

        let mut entries: Vec<String> = mutants.iter().map(|mutant| report::describe(mutant)).collect();
        let mut add_totals = |name: &str, verdicts: &[Verdict], budget_ms| {
            for (subject, _) in self.sizes() {
                let own = verdicts.iter().zip(&mutants).filter(|(_, mutant)| subject.has(mutant));
                let own = Vec::from_iter(own.map(|(verdict, mutant)| (verdict.clone(), is_equivalent(mutant))));
                let of = if subject == Subject::Engine { "" } else { ", openraft" };
                totals.push(format!("{name}{of}: {}", report::totals(&own, budget_ms)));
            }
        };
        let of_scenarios = results.iter().find(|(name, _)| *name == SCENARIOS).map(|(_, verdicts)| verdicts);
        for (name, verdicts) in &results {
            for ((entry, verdict), mutant) in entries.iter_mut().zip(verdicts).zip(&mutants) {
                *entry += &format!("\n    {name}: {}", report::outcome(verdict, is_equivalent(mutant)));
            }
            add_totals(name, verdicts, (*name != SCENARIOS).then_some(hunts.budget_ms));

            // A project's CI runs both.
            if let Some(of_scenarios) = of_scenarios.filter(|_| *name != SCENARIOS) {
                let both = Vec::from_iter(verdicts.iter().zip(of_scenarios).map(|(one, other)| one.or(other)));
                add_totals(&format!("{SCENARIOS} or {name}"), &both, None);
            }
        }
        Ok(writeln!(io::stdout(), "{}\n\n{}", entries.join("\n"), totals.join("\n"))?)
    }
}
