//! Files and commands, with errors that name them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("{} cannot be read", path.display()))
}

/// Writes the whole text or nothing, and creates the file's folder.
pub fn write(path: &Path, text: &str) -> Result<()> {
    let draft = path.with_extension("draft");
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = created.and_then(|()| fs::write(&draft, text)).and_then(|()| fs::rename(&draft, path));
    written.with_context(|| format!("{} cannot be written", path.display()))
}

/// Creates a folder, or empties it.
pub fn clear(folder: &Path) -> Result<()> {
    let removed = if folder.exists() { fs::remove_dir_all(folder) } else { Ok(()) };
    removed.and_then(|()| fs::create_dir_all(folder)).with_context(|| format!("{} cannot be emptied", folder.display()))
}

/// The value in `path`, which `compute` gives if the file does not exist. This is how a measurement resumes.
pub fn cached<T: Serialize + DeserializeOwned>(path: &Path, compute: impl FnOnce() -> Result<T>) -> Result<T> {
    if path.exists() {
        return serde_json::from_str(&read(path)?).with_context(|| format!("{} is damaged; remove it", path.display()));
    }
    let value = compute()?;
    write(path, &serde_json::to_string_pretty(&value)?)?;
    Ok(value)
}

/// The standard output of a command that must succeed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?} cannot be started"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_string())
}
