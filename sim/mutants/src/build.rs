//! Builds one `sim` with a switch for each mutant, in a copy of a commit.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::files;
use crate::mutant::{Mutant, hash, switched};
use crate::subject::Subject;

pub const SWITCH: &str = include_str!("../inject/switch.rs");
const RECORDER: &str = include_str!("../inject/recorder.rs");

/// Creates the folder for copies of the repository at `root`: the `named` one, or one for temporary files.
pub fn scratch_folder(root: &Path, named: Option<&Path>) -> Result<PathBuf> {
    let usual = || env::temp_dir().join(format!("mutants-{:08x}", hash(&root.to_string_lossy()) >> 32));
    let out = named.map_or_else(usual, Path::to_path_buf);
    fs::create_dir_all(&out).with_context(|| format!("{} cannot be created", out.display()))?;
    let out = out.canonicalize()?;
    ensure!(!out.starts_with(root), "--out must be outside the repository, or Cargo reads its configuration twice");
    Ok(out)
}

pub fn warn_of_uncommitted_changes(root: &Path) -> Result<()> {
    let status = ["status", "--porcelain", "--untracked-files=no"];
    if !files::output(Command::new("git").args(status).current_dir(root))?.is_empty() {
        eprintln!("note: the copy does not have your uncommitted changes");
    }
    Ok(())
}

/// Copies `commit` of the repository at `root` to `tree`.
pub fn check_out(root: &Path, commit: &str, tree: &Path) -> Result<()> {
    let archive = tree.with_extension("tar");
    files::clear(tree)?;
    files::output(Command::new("git").args(["archive", commit, "--output"]).arg(&archive).current_dir(root))?;
    // With the times of the commit, Cargo would take another tree's build for that of this one.
    files::output(Command::new("tar").arg("-xmf").arg(&archive).current_dir(tree))?;
    fs::remove_file(archive)?;
    keep_times(&root.join("sim/foldhash"), &tree.join("sim/foldhash"))
}

/// Gives unchanged files the times of their originals. A newer stand-in would rebuild DataFusion.
fn keep_times(original: &Path, copy: &Path) -> Result<()> {
    if copy.is_dir() {
        for entry in fs::read_dir(copy)? {
            let name = entry?.file_name();
            keep_times(&original.join(&name), &copy.join(&name))?;
        }
    } else if original.is_file() && fs::read(original).ok() == fs::read(copy).ok() {
        fs::File::open(copy)?.set_modified(fs::metadata(original)?.modified()?)?;
    }
    Ok(())
}

/// Starts a new `target` folder with the dependencies that the repository at `root` has built.
pub fn copy_dependencies(root: &Path, target: &Path) -> Result<()> {
    let built = root.join("target/debug");
    if !target.exists() && built.exists() {
        let draft = target.with_extension("draft");
        files::clear(&draft.join("debug"))?;
        files::output(Command::new("cp").arg("-a").arg(built.join("build")).arg(draft.join("debug")))?;
        fs::rename(draft, target)?;
    }
    Ok(())
}

/// Builds `program` with the first of the `candidates` that compile, up to the size of each sample, and returns those.
///
/// `cargo check` would check all dependencies again. A build reuses them, and it stops as early if a mutant is wrong.
pub fn build(
    tree: &Path,
    target: &Path,
    program: &Path,
    mut candidates: Vec<Mutant>,
    sizes: &[(Subject, usize)],
) -> Result<Vec<Mutant>> {
    sizes.iter().try_for_each(|(subject, _)| add_switches(&tree.join(subject.name())))?;
    add_recorder(tree)?;
    let mut sources = BTreeMap::new();
    for file in BTreeSet::from_iter(candidates.iter().map(|mutant| &mutant.file)) {
        sources.insert(file.clone(), files::read(&tree.join(file))?);
    }

    let mut mutants = Vec::new();
    loop {
        // Spare mutants save a round for each one that is rejected. Their switches stay off.
        for (subject, size) in sizes {
            let missing = size.saturating_sub(mutants.iter().filter(|one| subject.has(one)).count());
            if missing > 0 {
                mutants.extend(candidates.extract_if(.., |one| subject.has(one)).take(missing * 4 / 3 + 5));
            }
        }
        for (file, source) in &sources {
            // An untouched crate is not compiled again.
            let text = switched(file, source, &mutants);
            if text != files::read(&tree.join(file))? {
                files::write(&tree.join(file), &text)?;
            }
        }
        eprintln!("building with {} switches", mutants.len());
        let errors = compile(tree, target)?;
        let Some(first) = errors.first() else { break };
        let rejected: BTreeSet<String> = errors.iter().flat_map(|error| blame(error, &mutants)).collect();
        ensure!(!rejected.is_empty(), "no mutant explains this:\n{}", first["rendered"].as_str().unwrap_or_default());
        eprintln!("mutants that do not compile: {}", rejected.len());
        mutants.retain(|mutant| !rejected.contains(&mutant.id));
    }

    fs::copy(target.join("debug/sim"), program).context("the program cannot be copied")?;
    let samples = sizes.iter().flat_map(|(subject, size)| mutants.iter().filter(|one| subject.has(one)).take(*size));
    Ok(samples.cloned().collect())
}

/// Adds the switches' module to the crate in `folder`.
fn add_switches(folder: &Path) -> Result<()> {
    let library = folder.join("src/lib.rs");
    let allowed = "#![allow(warnings, unused_must_use, unconditional_panic, arithmetic_overflow)]";
    let source = files::read(&library)?.replace("#![deny(", "#![allow(");
    files::write(&library, &format!("{allowed} {source}mod switch;\n"))?;
    files::write(&library.with_file_name("switch.rs"), SWITCH)
}

fn add_recorder(tree: &Path) -> Result<()> {
    let main = tree.join("sim/src/main.rs");
    let renamed = files::read(&main)?.replacen("fn main(", "fn original_main(", 1);
    let entry = "mod recorder;\nfn main() -> std::process::ExitCode { recorder::enter(); original_main() }\n";
    files::write(&main, &(renamed + entry))?;
    files::write(&main.with_file_name("recorder.rs"), RECORDER)
}

/// Cargo, for the copy in `tree`.
pub fn cargo(tree: &Path) -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or("cargo".into()));
    // Each round changes a few switches, so an incremental build pays. CARGO_INCREMENTAL would override the profile.
    cargo.current_dir(tree).env("CARGO_PROFILE_DEV_INCREMENTAL", "true").env_remove("CARGO_INCREMENTAL");
    // `cargo run` has set these for this program. Some build scripts run again when they change.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Builds `sim`, and returns the compiler's errors.
fn compile(tree: &Path, target: &Path) -> Result<Vec<Value>> {
    let mut cargo = cargo(tree);
    cargo.args(["build", "--package", "sim", "--message-format", "json", "--target-dir"]).arg(target);
    let output = cargo.stderr(std::io::stderr()).output().context("cargo cannot be started")?;

    let lines =
        output.stdout.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Value>(line).ok());
    let errors: Vec<_> = lines.map(|mut line| line["message"].take()).filter(|one| one["level"] == "error").collect();
    ensure!(output.status.success() || !errors.is_empty(), "the build in {} failed", tree.display());
    Ok(errors)
}

/// The ids of the mutants on the lines that an error names, or else of those in the functions that it names.
fn blame(error: &Value, mutants: &[Mutant]) -> Vec<String> {
    let notes = error["children"].as_array().into_iter().flatten();
    let spans: Vec<_> = notes.chain([error]).filter_map(|message| message["spans"].as_array()).flatten().collect();
    let suspicion = |mutant: &Mutant| {
        let in_file = spans.iter().filter(|span| span["file_name"] == mutant.file);
        let levels = in_file.filter_map(|span| {
            let line = span["line_start"].as_u64()? as usize;
            let level = (mutant.lines.contains(&line), *mutant.lines.start() == line, span["is_primary"] == true);
            mutant.function_lines.contains(&line).then_some(level)
        });
        levels.max()
    };
    let highest = mutants.iter().filter_map(suspicion).max();
    mutants.iter().filter(|one| highest.is_some() && suspicion(one) == highest).map(|one| one.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::operators::of_file;

    #[test]
    fn an_error_rejects_the_mutants_of_its_line_or_else_those_of_its_function() {
        let (mutants, _) = of_file("a.rs", "fn f() -> ! {\n a();\n b();\n}\nfn g() -> ! { c(); }").unwrap();
        let blamed = |file, line| blame(&json!({ "spans": [{ "file_name": file, "line_start": line }] }), &mutants);
        assert_eq!(blamed("a.rs", 3), [mutants[1].id.as_str()]);
        assert_eq!(blamed("a.rs", 1), [mutants[0].id.as_str(), &mutants[1].id]);
        assert!(blamed("b.rs", 3).is_empty());
    }
}
