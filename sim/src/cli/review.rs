//! `sim review`: shows the diff of each pending snapshot, and accepts, rejects or skips it.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use clap::Args;

use super::{Ended, Failure, note, project_for, say};
use crate::outcome::Outcome;
use crate::report::diff::diff;
use crate::report::snapshot::{self, PENDING, Stored, is_pending_of};
use crate::sweep::project::{Project, absolute, files_below};
use crate::text::{command, near, printable, printable_line};

/// Unchanged lines around each difference.
const CONTEXT: usize = 3;
/// How long a pipe may take to give an answer. A CI job may leave the standard input open for ever.
const PIPE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct Review {
    /// Scenarios by name, pattern or path, or pending files [default: all pending snapshots of the project].
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Accept each one without asking.
    #[arg(long, group = "answer")]
    accept: bool,
    /// Reject each one without asking: its pending file is deleted.
    #[arg(long, group = "answer")]
    reject: bool,
    /// Only show the diffs.
    #[arg(long, group = "answer")]
    show: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Accept,
    Reject,
    Skip,
    Quit,
}

/// Where the answers come from.
#[derive(Debug)]
enum Answers {
    Always(Answer),
    Terminal,
    /// The lines of a standard input that is no terminal.
    Piped(Receiver<String>),
}

impl Review {
    pub(super) fn run(self) -> Ended {
        let files = self.pending()?;
        if files.is_empty() {
            let (run, update) = (command(&["run"]), command(&["run", "--update-snapshots"]));
            say(format!(
                "no snapshot is pending; `{run}` finds those that changed, and `{update}` writes them at once"
            ));
            return Ok(Outcome::Pass);
        }
        let mut answers = self.answers();
        let (mut accepted, mut rejected) = (0, 0);
        for (at, pending) in files.iter().enumerate() {
            let file = pending.with_extension("");
            let Some(new) = Stored::read(pending).map_err(Failure::harness)? else { continue };
            let old = Stored::read(&file).map_err(Failure::harness)?;
            let state = if old.is_some() { "changed (- reviewed, + pending)" } else { "new" };
            say(format!("[{}/{}] {}: {state}", at + 1, files.len(), printable_line(&near(&file))));
            show(&diff(&old.unwrap_or_default().text, &new.text, CONTEXT));
            match answers.ask()? {
                Answer::Accept => {
                    new.accept(&file).map_err(Failure::harness)?;
                    accepted += 1;
                }
                Answer::Reject => {
                    snapshot::remove(pending).map_err(Failure::harness)?;
                    rejected += 1;
                }
                Answer::Skip => {}
                Answer::Quit => break,
            }
            say("");
        }
        let left = files.len() - accepted - rejected;
        say(format!("{accepted} accepted, {rejected} rejected, {left} still pending"));
        if left == 0 {
            return Ok(Outcome::Pass);
        }
        if !matches!(answers, Answers::Terminal) {
            let words = [vec!["review".to_string()], self.scenarios, vec!["--accept".to_string()]].concat();
            note(format!("to accept without a terminal: {} (or --reject)", command(&words)));
        }
        Ok(Outcome::Snapshot)
    }

    /// The pending files that the arguments name, sorted.
    fn pending(&self) -> Result<Vec<PathBuf>, Failure> {
        let project = project_for(&self.scenarios)?;
        if self.scenarios.is_empty() {
            return Ok(pending_in(&project)?.into_iter().collect());
        }
        let mut found = BTreeSet::new();
        for name in &self.scenarios {
            let path = absolute(Path::new(name));
            let file = if name.ends_with(".snap") { snapshot::pending(&path) } else { path };
            if file.to_string_lossy().ends_with(PENDING) {
                found.insert(
                    file.is_file().then_some(file).ok_or_else(|| Failure::usage(format!("{name} is not pending")))?,
                );
                continue;
            }
            for file in project.select(std::slice::from_ref(name)).map_err(Failure::usage)? {
                let Some(own) = Project::of_file(&file) else { continue };
                let scenario = file.file_stem().unwrap_or_default().to_string_lossy();
                let is_its = |pending: &PathBuf| {
                    is_pending_of(&pending.file_name().unwrap_or_default().to_string_lossy(), &scenario)
                };
                found.extend(pending_in(&own)?.into_iter().filter(is_its));
            }
        }
        Ok(found.into_iter().collect())
    }

    fn answers(&self) -> Answers {
        let flags = [(self.accept, Answer::Accept), (self.reject, Answer::Reject), (self.show, Answer::Skip)];
        if let Some((_, answer)) = flags.into_iter().find(|(is_set, _)| *is_set) {
            return Answers::Always(answer);
        }
        if io::stdin().is_terminal() {
            return Answers::Terminal;
        }
        let (sender, lines) = mpsc::sync_channel(0);
        std::thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Answers::Piped(lines)
    }
}

impl Answers {
    fn ask(&mut self) -> Result<Answer, Failure> {
        match self {
            Answers::Always(answer) => Ok(*answer),
            Answers::Piped(lines) => {
                let Ok(line) = lines.recv_timeout(PIPE_TIMEOUT) else {
                    *self = Answers::Always(Answer::Skip);
                    return Ok(Answer::Skip);
                };
                let wrong = || Failure::usage(format!("expected accept, reject, skip or quit, found \"{line}\""));
                Answer::parse(&line).ok_or_else(wrong)
            }
            Answers::Terminal => loop {
                let _ = write!(io::stderr(), "[a]ccept, [r]eject, [s]kip or [q]uit? ");
                let mut line = String::new();
                if io::stdin().read_line(&mut line).map_err(Failure::harness)? == 0 {
                    note("");
                    return Ok(Answer::Quit);
                }
                if let Some(answer) = Answer::parse(&line) {
                    return Ok(answer);
                }
            },
        }
    }
}

impl Answer {
    fn parse(line: &str) -> Option<Answer> {
        match line.trim().to_lowercase().as_str() {
            "a" | "accept" | "y" | "yes" => Some(Answer::Accept),
            "r" | "reject" | "n" | "no" => Some(Answer::Reject),
            "s" | "skip" => Some(Answer::Skip),
            "q" | "quit" => Some(Answer::Quit),
            _ => None,
        }
    }
}

fn pending_in(project: &Project) -> Result<BTreeSet<PathBuf>, Failure> {
    let folder = project.snapshots();
    let files = if folder.exists() { files_below(&folder, "new").map_err(Failure::harness)? } else { Vec::new() };
    Ok(files.into_iter().filter(|path| path.to_string_lossy().ends_with(PENDING)).collect())
}

/// Prints a diff, in colour on a terminal.
fn show(diff: &[String]) {
    if diff.is_empty() {
        return say("  no line differs");
    }
    let is_coloured = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    for line in diff {
        let colour = match line.chars().next() {
            Some('-') if is_coloured => "31",
            Some('+') if is_coloured => "32",
            _ => {
                say(line);
                continue;
            }
        };
        let _ = writeln!(io::stdout(), "\x1b[{colour}m{}\x1b[0m", printable(line));
    }
}
