//! `sim planted --refresh`: rewrites the patches that no longer apply to the working tree.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::Bug;
use super::carry::{Sources, carry};
use crate::cli::{Ended, Failure, say};
use crate::outcome::Outcome;
use crate::report::directory::write;
use crate::sweep::project::Project;

pub(super) fn refresh(project: &Project, bugs: &[Bug]) -> Ended {
    let sources = sources(project).map_err(Failure::harness)?;
    let applies = |bug: &&Bug| project.git(&["apply", "--check", &bug.path.display().to_string()]).is_ok();
    let (mut refreshed, mut stuck) = (0, 0);
    for bug in bugs.iter().filter(|bug| !applies(bug)) {
        let patch = fs::read_to_string(&bug.path).map_err(Failure::harness)?;
        match carry(&patch, &sources) {
            Ok(patched) => {
                let header: String = patch.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
                let diff = diff(&sources, &patched).map_err(Failure::harness)?;
                write(&bug.path, &(header + &diff)).map_err(Failure::harness)?;
                say(format!("{}: refreshed, in {}", bug.name, patched.into_keys().collect::<Vec<_>>().join(", ")));
                refreshed += 1;
            }
            Err(why) => {
                say(format!("{}: not refreshed: {why}", bug.name));
                stuck += 1;
            }
        }
    }
    say(format!("{} planted, {refreshed} refreshed, {stuck} to edit or delete by hand", bugs.len()));
    Ok(if stuck > 0 { Outcome::Harness } else { Outcome::Pass })
}

/// The Rust files of the working tree, also those that are not committed yet.
fn sources(project: &Project) -> Result<Sources, String> {
    let listed = project.git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", "*.rs"])?;
    let files = listed.split('\0').filter(|file| project.root.join(file).is_file());
    let read = |file: &str| fs::read_to_string(project.root.join(file)).map_err(|err| format!("{file}: {err}"));
    files.map(|file| Ok((file.to_string(), read(file)?))).collect()
}

/// The unified diff from `sources` to `patched`.
fn diff(sources: &Sources, patched: &Sources) -> Result<String, String> {
    let scratch = tempfile::tempdir().map_err(|err| err.to_string())?;
    for (file, text) in patched {
        for (side, text) in [("a", &sources[file]), ("b", text)] {
            let path = scratch.path().join(side).join(file);
            fs::create_dir_all(path.parent().unwrap_or(Path::new("."))).map_err(|err| err.to_string())?;
            write(&path, text)?;
        }
    }
    let arguments = ["diff", "--no-index", "--no-prefix", "--no-color", "--no-ext-diff", "--unified=3", "a", "b"];
    let output = Command::new("git").args(arguments).current_dir(scratch.path()).output();
    let output = output.map_err(|err| format!("git cannot be started: {err}"))?;
    // 1: the two sides differ.
    if output.status.code() != Some(1) {
        return Err(format!("git diff found no change: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.split_inclusive('\n').filter(|line| !line.starts_with("index ")).collect())
}
