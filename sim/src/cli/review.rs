//! `sim review`: shows the diff of each pending snapshot, and accepts, rejects or skips it. It also removes unused ones.

mod answers;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use self::answers::{Answer, Answers};
use super::{Ended, Failure, note, project, project_for, say, scenarios};
use crate::outcome::Outcome;
use crate::report::diff::{coloured, diff};
use crate::report::snapshot::{self, PENDING, Stored, is_pending_of};
use crate::sweep::orphans::{self, Unread};
use crate::sweep::project::{Listings, Project, absolute, files_below};
use crate::text::{command, near, printable_line};

/// Unchanged lines around each difference.
const CONTEXT: usize = 3;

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
    /// Review the snapshots that no scenario uses, instead of the pending ones. Accepting removes the file.
    #[arg(long, conflicts_with_all = ["scenarios", "reject"])]
    unused: bool,
}

impl Review {
    pub(super) fn run(self) -> Ended {
        if self.unused { self.remove_unused() } else { self.review_pending() }
    }

    fn review_pending(&self) -> Ended {
        let files = self.pending()?;
        if files.is_empty() {
            let (run, update) = (command(&["run"]), command(&["run", "--update-snapshots"]));
            say(format!(
                "no snapshot is pending; `{run}` finds those that changed, and `{update}` writes them at once"
            ));
            return Ok(Outcome::Pass);
        }
        let mut answers = self.answers();
        let mut listings = Listings::default();
        let (mut accepted, mut rejected, mut orphaned) = (0, 0, 0);
        for (at, pending) in files.iter().enumerate() {
            let file = pending.with_extension("");
            let Some(new) = Stored::read(pending).map_err(Failure::harness)? else { continue };
            let old = Stored::read(&file).map_err(Failure::harness)?;
            let state = if old.is_some() { "changed (- reviewed, + pending)" } else { "new" };
            say(format!("[{}/{}] {}: {state}", at + 1, files.len(), printable_line(&near(&file))));
            show(&diff(&old.unwrap_or_default().text, &new.text, CONTEXT));
            match answers.ask("[a]ccept, [r]eject, [s]kip, accept [A]ll or [q]uit? ")? {
                Answer::Accept | Answer::AcceptAll if orphans::has_lost_its_scenario(pending, &mut listings) => {
                    say(format!("not accepted: it has no scenario; `{}` removes it", command(&["review", "--reject"])));
                    orphaned += 1;
                }
                Answer::Accept | Answer::AcceptAll => {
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
        if left > orphaned && (self.show || !io::stdin().is_terminal()) {
            let words = [vec!["review".to_string()], self.scenarios.clone(), vec!["--accept".to_string()]].concat();
            note(format!("to accept without a terminal: {} (or --reject)", command(&words)));
        }
        Ok(Outcome::Snapshot)
    }

    fn remove_unused(&self) -> Ended {
        // An invalid scenario is an error, because its snapshots are unknown.
        let project = project()?;
        let scenarios = scenarios(&project, &[])?;
        let files = orphans::snapshots(&project, &Vec::from_iter(&scenarios), Unread::Opened);

        let mut answers = self.answers();
        let mut removed = 0;
        for (at, (file, why)) in files.iter().enumerate() {
            say(printable_line(&format!("[{}/{}] {} {why}", at + 1, files.len(), near(file))));
            match answers.ask("remove it? [y]es, [n]o, [A]ll or [q]uit? ")? {
                Answer::Accept | Answer::AcceptAll => {
                    snapshot::remove(file).map_err(Failure::harness)?;
                    snapshot::remove(&snapshot::pending(file)).map_err(Failure::harness)?;
                    removed += 1;
                }
                Answer::Reject | Answer::Skip => {}
                Answer::Quit => break,
            }
        }
        say(format!("{removed} removed, {} still unused", files.len() - removed));
        Ok(if removed == files.len() { Outcome::Pass } else { Outcome::Snapshot })
    }

    /// The pending files that the arguments name, sorted.
    fn pending(&self) -> Result<Vec<PathBuf>, Failure> {
        let project = project_for(&self.scenarios)?;
        if self.scenarios.is_empty() {
            return Ok(pending_in(&project)?.into_iter().collect());
        }
        let mut found = BTreeSet::new();
        let mut named = Vec::new();
        for name in &self.scenarios {
            let path = absolute(Path::new(name));
            let file = if name.ends_with(".snap") { snapshot::pending(&path) } else { path };
            if file.to_string_lossy().ends_with(PENDING) {
                found.insert(
                    file.is_file().then_some(file).ok_or_else(|| Failure::usage(format!("{name} is not pending")))?,
                );
                continue;
            }
            named.push(name.clone());
        }

        // Each project's pending files are listed once.
        let mut listed: BTreeMap<PathBuf, BTreeSet<PathBuf>> = BTreeMap::new();
        let files = if named.is_empty() { Vec::new() } else { project.select(&named).map_err(Failure::usage)? };
        for file in files {
            let Some(own) = Project::of_file(&file) else { continue };
            let all = match listed.entry(own.root.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(pending_in(&own)?),
            };
            let scenario = file.file_stem().unwrap_or_default().to_string_lossy();
            let is_its = |pending: &&PathBuf| {
                is_pending_of(&pending.file_name().unwrap_or_default().to_string_lossy(), &scenario)
            };
            found.extend(all.iter().filter(is_its).cloned());
        }
        Ok(found.into_iter().collect())
    }

    fn answers(&self) -> Answers {
        let flags = [(self.accept, Answer::Accept), (self.reject, Answer::Reject), (self.show, Answer::Skip)];
        if let Some((_, answer)) = flags.into_iter().find(|(is_set, _)| *is_set) {
            return Answers::Always(answer);
        }
        Answers::of_input()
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
    if is_coloured {
        let _ = writeln!(io::stdout(), "{}", coloured(diff).join("\n"));
    } else {
        diff.iter().for_each(say);
    }
}
