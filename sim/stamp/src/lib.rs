//! Writes Seedbed's commit, its git URL and a digest of its sources into the `sim` program.
//!
//! A build script that watched git would make Cargo compile the whole library after every commit. This macro is called
//! in `main.rs`, so a commit only links the program again.

#[path = "../../src/report/program/remote.rs"]
mod remote;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use proc_macro::TokenStream;

/// The files and folders of the workspace that decide how a seed runs.
const SOURCES: [&str; 11] = [
    "Cargo.lock",
    "Cargo.toml",
    "engine/Cargo.toml",
    "engine/io/Cargo.toml",
    "engine/io/src",
    "engine/src",
    "sim/Cargo.toml",
    "sim/src",
    "sim/foldhash",
    "sim/world/Cargo.toml",
    "sim/world/src",
];

/// The longest chain of local clones that is followed to a URL.
const CLONES_MAX: usize = 4;

/// Expands to `(commit, modified, url, sources)`. The commit and the URL are empty where git does not know them.
#[proc_macro]
pub fn stamp(_: TokenStream) -> TokenStream {
    let root = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("Cargo names the package")).join("..");
    let sources = SOURCES.iter().fold(0, |digest, name| add_sources(digest, &root.join(name)));

    // A copy of the sources inside another repository must not take that repository's commit.
    let code = match git(&root, &["rev-parse", "HEAD"]).filter(|_| root.join(".git").exists()) {
        None => format!("(\"\", false, \"\", \"{sources:016x}\")"),
        Some(commit) => {
            let status = [&["status", "--porcelain", "--untracked-files=no", "--"][..], &SOURCES].concat();
            let modified = git(&root, &status).is_none_or(|changes| !changes.is_empty());
            let url = url(&root).unwrap_or_default();
            format!("{{ {} ({commit:?}, {modified}, {url:?}, \"{sources:016x}\") }}", watch(&root))
        }
    };
    code.parse().expect("the stamp is an expression")
}

/// Adds the source files at `path` to an FNV-1a digest.
fn add_sources(digest: u64, path: &Path) -> u64 {
    if let Ok(entries) = fs::read_dir(path) {
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")));
        paths.sort();
        return paths.iter().fold(digest, |digest, path| add_sources(digest, path));
    }
    if !path.extension().is_some_and(|extension| extension == "rs" || extension == "toml" || extension == "lock") {
        return digest;
    }
    let bytes = fs::read(path).unwrap_or_default();
    bytes.iter().fold(digest, |digest, byte| (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Items that make Cargo expand the macro again when HEAD or a remote changes. Their bytes do not reach the program.
fn watch(root: &Path) -> String {
    let branch = git(root, &["symbolic-ref", "HEAD"]);
    let names = ["HEAD", "logs/HEAD", "packed-refs", "reftable/tables.list", "config"].into_iter();
    let files = names.chain(branch.as_deref()).filter_map(|name| git_file(root, name));
    files.filter_map(|file| Some(format!("const _: &[u8] = include_bytes!({:?});", file.to_str()?))).collect()
}

/// The URL that the repository was cloned from.
///
/// `cargo install --git` builds in a clone of Cargo's local mirror. The mirror has no remote, but its last fetch names
/// the URL.
fn url(root: &Path) -> Option<String> {
    let mut repository = root.to_path_buf();
    for _ in 0..CLONES_MAX {
        let origin = git(&repository, &["config", "remote.origin.url"]).or_else(|| {
            let fetched = fs::read_to_string(git_file(&repository, "FETCH_HEAD")?).ok()?;
            let source = fetched.lines().next()?.rsplit('\t').next()?;
            Some(source.split_once("' of ").map_or(source, |(_, url)| url).to_string())
        })?;
        repository = repository.join(origin.strip_prefix("file://").unwrap_or(&origin));
        if !repository.is_dir() {
            return remote::public_url(&origin);
        }
    }
    None
}

/// A file in git's own folder, if it exists.
fn git_file(repository: &Path, name: &str) -> Option<PathBuf> {
    Some(repository.join(git(repository, &["rev-parse", "--git-path", name])?)).filter(|file| file.is_file())
}

fn git(repository: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // A git hook that starts the build sets these for its own repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = git.arg("--no-optional-locks").arg("-C").arg(repository).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
