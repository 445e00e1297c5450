//! The files that `--diff` names as changed. A hunt prefers the scenarios among them.

use std::fs;
use std::io::Read;
use std::path::Path;

use super::patch;
use crate::sweep::project::Project;

const PATCH_BYTES_MAX: u64 = 64 << 20;

/// Reads a patch file, or compares the working tree with a git revision.
pub(crate) fn changed_files(argument: &str, project: &Project) -> Result<Vec<String>, String> {
    let path = Path::new(argument);
    if path.exists() && !path.is_dir() { of_file(path) } else { of_git(argument, project) }
}

fn of_file(path: &Path) -> Result<Vec<String>, String> {
    let mut bytes = Vec::new();
    let read = fs::File::open(path).and_then(|file| file.take(PATCH_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|err| format!("it cannot be read: {err}"))? as u64 > PATCH_BYTES_MAX {
        return Err(format!("the limit for a patch is {} MiB", PATCH_BYTES_MAX >> 20));
    }
    patch::files(&encoding_rs::UTF_8.decode(&bytes).0)
}

/// The changes since the branch left `base`, with those that are not committed.
fn of_git(base: &str, project: &Project) -> Result<Vec<String>, String> {
    let commit = project.git(&["rev-parse", "--verify", "--end-of-options", &format!("{base}^{{commit}}")]);
    let commit = commit.map_err(|err| format!("expected a patch file or a commit that this clone has ({err})"))?;
    // A shallow clone may lack the common ancestor.
    let from = project.git(&["merge-base", commit.trim(), "HEAD"]).unwrap_or(commit);

    let changed = project.git(&["diff", "--relative", "--name-only", "-z", from.trim(), "--"])?;
    let untracked = project.git(&["ls-files", "--others", "--exclude-standard", "-z", "--", "scenarios"])?;
    Ok(changed.split_terminator('\0').chain(untracked.split_terminator('\0')).map(str::to_string).collect())
}
