//! Decides which real I/O a test may do.

use std::env;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// These store nothing.
const HARMLESS: &[&str] = &["/dev/null", "/dev/tty", "/dev/stdin", "/dev/stdout", "/dev/stderr", "/proc"];
/// `cargo insta` names its own files in these variables.
const INSTA_FILES: &[&str] = &["INSTA_SNAPSHOT_REFERENCES_FILE", "INSTA_WARNINGS_FILE"];
const SNAPSHOT_HEADER: &[u8] = b"---\nsource: ";

/// A call that has opened a real file for writing, or has used a real socket.
pub(super) struct Escape {
    /// Its description.
    pub call: String,
    pub path: Option<PathBuf>,
}

impl Escape {
    /// Call it after the run, because it reads what the run has written.
    pub fn is_allowed(&self, allowed: &[String]) -> bool {
        let is_harmless = |path: &Path| HARMLESS.iter().any(|start| path.starts_with(start)) || is_of_insta(path);
        allowed.iter().any(|text| self.call.contains(text)) || self.path.as_deref().is_some_and(is_harmless)
    }
}

fn is_of_insta(path: &Path) -> bool {
    let is_named = INSTA_FILES.iter().filter_map(env::var_os).any(|named| named == path);
    let is_inline = has_extension(path, "pending-snap") && has_extension(&path.with_extension(""), "rs");
    let is_for_diff_tool = env::var_os("INSTA_DIFF_TOOL").is_some()
        && path.starts_with(env::temp_dir())
        && has_extension(path, "snap")
        && ["old", "new"].iter().any(|side| has_extension(&path.with_extension(""), side));

    // The data of a binary snapshot has the snapshot's name, with more extensions.
    let mut stems =
        std::iter::successors(Some(path.to_path_buf()), |path| path.extension().map(|_| path.with_extension("")));
    is_named || is_inline || is_for_diff_tool || stems.any(|stem| is_snapshot(&stem))
}

/// The name is not enough, because raft stores use `.snap` too.
fn is_snapshot(path: &Path) -> bool {
    let accepted = if has_extension(path, "new") { &path.with_extension("") } else { path };
    let mut header = [0; SNAPSHOT_HEADER.len()];
    has_extension(accepted, "snap")
        && File::open(path).and_then(|mut file| file.read_exact(&mut header)).is_ok()
        && header == SNAPSHOT_HEADER
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}
