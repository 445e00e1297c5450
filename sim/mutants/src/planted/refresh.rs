//! `cargo sim-planted --refresh`: rewrites the patches that no longer apply to the working tree.

use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::Bug;
use super::carry::{Sources, carry};
use crate::files;

/// Returns whether all patches apply afterwards.
pub(super) fn refresh(root: &Path, bugs: &[Bug]) -> Result<bool> {
    let sources = sources(root)?;
    let (mut refreshed, mut stuck) = (0, 0);
    for bug in bugs.iter().filter(|bug| !bug.applies(root)) {
        let patch = files::read(&bug.path)?;
        match carry(&patch, &sources) {
            Ok(patched) => {
                let header: String = patch.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
                files::write(&bug.path, &(header + &diff(&sources, &patched)?))?;
                writeln!(
                    io::stdout(),
                    "{}: refreshed, in {}",
                    bug.name,
                    Vec::from_iter(patched.into_keys()).join(", ")
                )?;
                refreshed += 1;
            }
            Err(why) => {
                writeln!(io::stdout(), "{}: not refreshed: {why}", bug.name)?;
                stuck += 1;
            }
        }
    }
    writeln!(io::stdout(), "{} planted, {refreshed} refreshed, {stuck} to edit or delete by hand", bugs.len())?;
    Ok(stuck == 0)
}

/// The Rust files of the working tree, also those that are not committed yet.
fn sources(root: &Path) -> Result<Sources> {
    let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", "*.rs"];
    let listed = files::output(Command::new("git").args(arguments).current_dir(root))?;
    let present = listed.split('\0').filter(|file| root.join(file).is_file());
    present.map(|file| Ok((file.to_string(), files::read(&root.join(file))?))).collect()
}

/// The unified diff from `sources` to `patched`.
fn diff(sources: &Sources, patched: &Sources) -> Result<String> {
    let scratch = tempfile::tempdir()?;
    for (file, text) in patched {
        for (side, text) in [("a", &sources[file]), ("b", text)] {
            files::write(&scratch.path().join(side).join(file), text)?;
        }
    }
    let arguments = ["diff", "--no-index", "--no-prefix", "--no-color", "--no-ext-diff", "--unified=3", "a", "b"];
    let output = Command::new("git").args(arguments).current_dir(scratch.path()).output();
    let output = output.context("git cannot be started")?;
    // 1: the two sides differ.
    ensure!(
        output.status.code() == Some(1),
        "git diff found no change: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.split_inclusive('\n').filter(|line| !line.starts_with("index ")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_follows_its_code_into_another_file_unless_that_code_has_changed() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        files::output(Command::new("git").args(["init", "--quiet"]).current_dir(root)).unwrap();
        files::write(&root.join("log/new.rs"), "fn append() {\n    write();\n    sync();\n    answer();\n}\n").unwrap();
        let header = "# what: no sync\n# scenarios: one\n";
        let bugs = ["sync", "flush"].map(|call| {
            let patch =
                format!("{header}--- a/old.rs\n+++ b/old.rs\n@@ -1,3 +1,2 @@\n write();\n-{call}();\n answer();\n");
            let path = root.join(format!("{call}.patch"));
            files::write(&path, &patch).unwrap();
            Bug::read(&path, &patch).unwrap()
        });

        assert!(!refresh(root, &bugs).unwrap());
        assert_eq!(bugs.each_ref().map(|bug| bug.applies(root)), [true, false]);
        assert!(files::read(&bugs[0].path).unwrap().starts_with(header));
        bugs[0].apply(root, &[]).unwrap();
        assert_eq!(files::read(&root.join("log/new.rs")).unwrap(), "fn append() {\n    write();\n    answer();\n}\n");
    }
}
