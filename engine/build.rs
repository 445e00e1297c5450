//! Names the commit for `seedbed --version`.
#![allow(clippy::disallowed_methods, reason = "a build script is not part of a node")]

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Watching HEAD rebuilds the engine after each commit. The default build is for daily work, so it does without.
    let origin = match cfg!(madsim) {
        true => "default build".to_string(),
        false => format!("commit {}", commit().unwrap_or_else(|| "unknown".to_string())),
    };
    println!("cargo::rustc-env=SEEDBED_ORIGIN={origin}");
}

/// HEAD, with `+` if the engine has uncommitted changes. `None` where the sources are not a git checkout.
fn commit() -> Option<String> {
    // Unpacked sources may lie inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    println!("cargo::rerun-if-changed=src");
    println!("cargo::rerun-if-changed=io/src");
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo takes a missing file for one that always changes.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    let is_changed = !git(&["status", "--porcelain", "--untracked-files=no", "src", "io/src"])?.is_empty();
    Some(git(&["rev-parse", "--short=12", "HEAD"])? + if is_changed { "+" } else { "" })
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
