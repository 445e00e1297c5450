//! `cargo sim-planted`: breaks the engine on purpose, and reports which oracle notices.
//!
//! A patch of `sim/planted/` opens with lines that say what it breaks and what must find it. `oracle` is optional:
//!
//! ```text
//! # what: acknowledges a write before the log is synced
//! # scenarios: all_nodes_power_loss_after_ack, torn_log_tail
//! # oracle: clients
//! ```
//!
//! A patch is applied to a copy of the committed tree, which has its own target folder.

mod carry;
mod refresh;

use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, value_parser};
use serde_json::Value;

use crate::{build, files};

/// The outcomes that count as a finding.
const FAILURES: [&str; 5] = ["safety", "liveness", "panic", "nondeterminism", "snapshot"];

#[derive(Args)]
pub struct Planted {
    /// Patches, by file name without `.patch` [default: all].
    names: Vec<String>,
    /// The most seeds to run of each scenario.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u64).range(1..1_000_000))]
    seeds: u64,
    /// The time limit for each patch, without its build.
    #[arg(long = "for", value_name = "TIME", default_value = "3m")]
    time: String,
    /// Try one part of the patches, such as 1/4.
    #[arg(long, value_name = "k/n", value_parser = shard)]
    shard: Option<(usize, usize)>,
    /// Only check that each patch has a valid header, and applies to the working tree.
    #[arg(long)]
    check: bool,
    /// Rewrite the patches that no longer apply, where their code has only moved. Builds nothing.
    #[arg(long, conflicts_with = "check")]
    refresh: bool,
    /// The folder for the copy and its build, outside the repository [default: in the folder for temporary files].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Debug)]
struct Bug {
    name: String,
    path: PathBuf,
    what: String,
    scenarios: Vec<String>,
    /// The oracle that must find it. None: any failure counts.
    oracle: Option<String>,
}

/// The runs of a bug's scenarios, up to the first failure.
#[derive(Debug, Default, PartialEq, Eq)]
struct Found {
    signature: Option<String>,
    seeds: u64,
    cpu_ms: u64,
}

impl Planted {
    /// Returns whether every patch applies, or was found.
    pub fn run(&self, root: &Path) -> Result<bool> {
        let bugs = self.bugs(root)?;
        if self.refresh {
            return refresh::refresh(root, &bugs);
        }
        if self.check {
            let stale = Vec::from_iter(bugs.iter().filter(|bug| !bug.applies(root)).map(|bug| bug.name.as_str()));
            ensure!(
                stale.is_empty(),
                "these patches no longer apply: {}\ntry `cargo sim-planted --refresh`",
                stale.join(", ")
            );
            writeln!(io::stdout(), "{} patches apply", bugs.len())?;
            return Ok(true);
        }

        let out = build::scratch_folder(root, self.out.as_deref())?;
        let (tree, target) = (out.join("planted"), out.join("target"));
        build::warn_of_uncommitted_changes(root)?;
        build::check_out(root, "HEAD", &tree)?;
        build::copy_dependencies(root, &target)?;
        // Else git takes a repository above the copy for the root of the patch's paths.
        files::output(Command::new("git").args(["init", "--quiet"]).current_dir(&tree))?;

        let mut missed = 0;
        for bug in &bugs {
            eprintln!("{}: {}", bug.name, bug.what);
            bug.apply(&tree, &[])?;
            let found = self.search(bug, &tree, &target).with_context(|| bug.name.clone())?;
            bug.apply(&tree, &["--reverse"])?;

            let verdict = match &found.signature {
                Some(signature) if bug.is_meant_by(signature) => format!("found by {signature}"),
                Some(signature) => format!("MISSED by its oracle, found by {signature}"),
                None => "MISSED".to_string(),
            };
            missed += usize::from(!found.signature.is_some_and(|signature| bug.is_meant_by(&signature)));
            let cpu_s = found.cpu_ms as f64 / 1000.0;
            writeln!(io::stdout(), "{}: {verdict} ({} seeds, {cpu_s:.1} CPU s)", bug.name, found.seeds)?;
        }
        writeln!(io::stdout(), "{} planted, {missed} missed", bugs.len())?;
        Ok(missed == 0)
    }

    fn bugs(&self, root: &Path) -> Result<Vec<Bug>> {
        let folder = root.join("sim/planted");
        let mut bugs = Vec::new();
        for entry in folder.read_dir().with_context(|| format!("{} cannot be read", folder.display()))? {
            let path = entry?.path();
            let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
            if !is_hidden && path.extension().is_some_and(|extension| extension == "patch") {
                bugs.push(Bug::read(&path, &files::read(&path)?).with_context(|| path.display().to_string())?);
            }
        }
        bugs.sort_by(|a, b| a.name.cmp(&b.name));

        for name in &self.names {
            ensure!(bugs.iter().any(|bug| bug.name == *name), "there is no patch {name} in sim/planted");
        }
        bugs.retain(|bug| self.names.is_empty() || self.names.contains(&bug.name));
        let (part, of) = self.shard.unwrap_or((1, 1));
        let bugs = Vec::from_iter(bugs.into_iter().skip(part - 1).step_by(of));
        ensure!(!bugs.is_empty(), "there is no patch to try");
        Ok(bugs)
    }

    /// Builds the patched tree, and runs the bug's scenarios until one fails.
    fn search(&self, bug: &Bug, tree: &Path, target: &Path) -> Result<Found> {
        let built =
            build::cargo(tree).args(["build", "--quiet", "--package", "sim", "--target-dir"]).arg(target).status()?;
        ensure!(built.success(), "the patched tree does not build");

        // With a time, the scenarios take turns.
        let mut command = Command::new(target.join("debug/sim"));
        command.arg("run").args(&bug.scenarios).args(["--seeds", &format!("1..{}", self.seeds), "--for", &self.time]);
        let mut run = command.args(["--format", "json"]).current_dir(tree).stdout(Stdio::piped()).spawn()?;
        let mut found = Found::default();
        for line in BufReader::new(run.stdout.take().expect("it is piped")).lines() {
            found.add(&serde_json::from_str(&line?)?);
            if found.signature.is_some() {
                run.kill()?;
                break;
            }
        }
        ensure!(run.wait()?.code() != Some(2), "its scenarios cannot be run");
        Ok(found)
    }
}

fn shard(text: &str) -> Result<(usize, usize)> {
    let (part, of) = text.split_once('/').context("expected a part such as 1/4")?;
    let (part, of) = (part.parse()?, of.parse()?);
    ensure!((1..=of).contains(&part), "expected a part from 1 to {of}");
    Ok((part, of))
}

impl Bug {
    fn read(path: &Path, text: &str) -> Result<Bug> {
        let (mut what, mut scenarios, mut oracle) = (None, None, None);
        for line in text.lines().map_while(|line| line.strip_prefix('#')) {
            let (key, value) =
                line.split_once(':').with_context(|| format!("expected \"# KEY: VALUE\", found \"#{line}\""))?;
            let (key, value) = (key.trim(), value.trim());
            let field = match key {
                "what" => &mut what,
                "scenarios" => &mut scenarios,
                "oracle" => &mut oracle,
                _ => bail!("expected the key what, scenarios or oracle, found \"{key}\""),
            };
            ensure!(!value.is_empty(), "`{key}` has no value");
            ensure!(field.replace(value.to_string()).is_none(), "expected one line `{key}:`");
        }

        let what = what.context("expected a line \"# what: ..\" that says what it breaks")?;
        let scenarios = scenarios.context("expected a line \"# scenarios: a, b\"")?;
        let scenarios = scenarios.split(',').map(|name| name.trim().to_string()).collect();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Bug { name, path: path.to_path_buf(), what, scenarios, oracle })
    }

    /// Whether the failure comes from the bug's oracle. A signature begins with its oracle.
    fn is_meant_by(&self, signature: &str) -> bool {
        self.oracle.as_deref().is_none_or(|oracle| signature.split(':').next() == Some(oracle))
    }

    fn applies(&self, tree: &Path) -> bool {
        self.apply(tree, &["--check"]).is_ok()
    }

    fn apply(&self, tree: &Path, flags: &[&str]) -> Result<()> {
        let mut git = Command::new("git");
        files::output(git.args(["apply", "--whitespace=nowarn"]).args(flags).arg(&self.path).current_dir(tree))
            .map(drop)
    }
}

impl Found {
    /// Adds a line of `sim run --format json`.
    fn add(&mut self, line: &Value) {
        if line["type"] != "seed" {
            return;
        }
        self.seeds += 1;
        self.cpu_ms += line["cpu_ms"].as_u64().unwrap_or(0);
        if FAILURES.iter().any(|outcome| line["outcome"] == *outcome) {
            self.signature = line["signature"].as_str().map(str::to_string);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_patch_says_what_it_breaks_and_what_must_find_it() {
        let read = |text: &str| Bug::read(Path::new("sim/planted/early_ack.patch"), text);
        let bug = read("# what: early\n# scenarios: a, b\n# oracle: clients\n--- a/x\n").unwrap();
        assert_eq!((bug.name.as_str(), &bug.scenarios[..]), ("early_ack", &["a", "b"].map(String::from)[..]));
        let by = |signature| bug.is_meant_by(signature);
        assert!(by("clients: a row is lost") && by("clients") && !by("clients_of: x") && !by("raft: x"));
        for (text, hint) in [
            ("--- a/x\n", "what"),
            ("# what: x\n", "scenarios"),
            ("# what: x\n# scenarios: a\n# scenarios: b\n", "one line"),
            ("# waht: x\n", "found \"waht\""),
            ("# what:\n", "no value"),
            ("# what it does\n", "KEY: VALUE"),
        ] {
            let message = read(text).unwrap_err().to_string();
            assert!(message.contains(hint), "{text}: {message}");
        }
    }

    #[test]
    fn a_vacuous_run_is_no_finding() {
        let mut found = Found::default();
        for (outcome, signature) in [("pass", None), ("vacuous", None), ("safety", Some("safety"))] {
            found.add(&json!({ "type": "seed", "outcome": outcome, "signature": outcome, "cpu_ms": 10 }));
            assert_eq!(found.signature.as_deref(), signature);
        }
        assert_eq!((found.seeds, found.cpu_ms), (3, 30));
    }
}
