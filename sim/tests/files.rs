//! Cuts the power under the code that the simulator replaces or never runs: `OsDisk`, the server's own files and a backup.
//!
//! The server is a program, so this test compiles those of its modules that write files.
#![cfg(target_os = "linux")]

#[expect(dead_code, reason = "the server uses the rest")]
#[allow(unfulfilled_lint_expectations, reason = "only the engine forbids real files")]
#[path = "../../engine/src/bin/seedbed"]
mod server {
    pub mod console;
    pub mod files;
    #[path = "backup/intake.rs"]
    pub mod intake;
    #[path = "backup/manifest.rs"]
    pub mod manifest;
    #[path = "backup/rows.rs"]
    pub mod rows;
    pub mod text;
}

use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use seedbed_world::Check;
use seedbed_world::crash::{CrashTest, Outcome};
use seedbed_world::io::disk::{Disk, Open, OsDisk, write_atomically};
use seedbed_world::io::runtime::os;

use self::server::manifest::{Definition, FORMAT, Manifest, Table};
use self::server::{console, files, rows, text};

/// Each step calls `write` with a folder and a new text. That must be atomic and durable.
fn crash_test<V: Debug + PartialEq>(write: fn(&Path, &str) -> Outcome<()>, read: fn(&Path) -> Outcome<V>) {
    let test = CrashTest::path(
        |path| Ok(path.to_path_buf()),
        |step| format!("{:016x}", step.u64("text")),
        |path, text| write(path, text),
        |path| read(path),
    );
    Check::new().seeds(1..=4).timeout(Duration::from_secs(600)).run(|case| test.crash_creation().run(case, 3));
}

/// The text of the file `value`. A missing file and one of zeros hold none.
fn value(folder: &Path) -> Outcome<String> {
    let path = folder.join("value");
    Ok(if path.exists() { fs::read_to_string(path)?.trim_matches('\0').into() } else { String::new() })
}

fn on_disk(folder: &Path, work: impl AsyncFnOnce(&OsDisk) -> std::io::Result<()>) -> Outcome<()> {
    Ok(os::runtime::Builder::new_current_thread().build()?.block_on(work(&OsDisk::new(folder)))?)
}

#[test]
fn the_real_disk_replaces_a_file_durably() {
    crash_test(
        |folder, text| on_disk(folder, async |disk| write_atomically(disk, "value", text.to_owned().into()).await),
        value,
    );
}

#[test]
fn a_synced_write_of_the_real_disk_is_durable() {
    // The text fits into the smallest sector.
    let write = |folder: &Path, text: &str| {
        on_disk(folder, async |disk| {
            let how = if disk.list("").await?.is_empty() { Open::Create } else { Open::Write };
            let file = disk.open("value", how).await?;
            disk.sync_dir("").await?;
            file.write_synced(0, text.to_owned().into()).await
        })
    };
    crash_test(write, value);
}

fn write_in_private_folder(root: &Path, text: &str) -> Outcome<()> {
    files::make_private_folder(&root.join("cluster/certs"))?;
    Ok(files::write(&root.join("cluster/certs/value"), text)?)
}

#[test]
fn a_file_of_the_server_is_durable_in_a_new_folder() {
    crash_test(write_in_private_folder, |root| value(&root.join("cluster/certs")));
}

/// An operator's `mkdir -p` leaves such folders, and so does an attempt that was killed.
#[test]
fn a_file_of_the_server_is_durable_in_a_folder_that_was_never_synced() {
    let write = |root: &Path, text: &str| {
        fs::create_dir_all(root.join("cluster/certs"))?;
        write_in_private_folder(root, text)
    };
    crash_test(write, |root| value(&root.join("cluster/certs")));
}

/// Writes the files of a backup in the order of `seedbed backup`.
fn save(root: &Path, name: &str) -> Outcome<()> {
    let folder = root.join(name);
    files::make_private_folder(&folder)?;

    let batch = RecordBatch::try_from_iter([("v", Arc::new(StringArray::from(vec![name])) as ArrayRef)])?;
    let mut files = Vec::new();
    for region in 0..2 {
        let mut writer = rows::Writer::create(&folder, format!("t-1-{region}.parquet"), batch.schema())?;
        writer.write(&batch)?;
        files.push(writer.finish()?);
    }

    let definition =
        Definition { name: "t".into(), statement: "CREATE TABLE t (v TEXT)".into(), placed: None, plan_version: None };
    let manifest = Manifest {
        format: FORMAT,
        cluster: name.into(),
        started_at: String::new(),
        tables: vec![Table { definition, files, is_paused: false }],
        views: Vec::new(),
        sinks: Vec::new(),
        indexes: Vec::new(),
        users: Vec::new(),
    };
    Ok(manifest.write(&folder)?)
}

/// The backups that have a manifest. Each must pass the checks of `seedbed restore`.
fn complete_backups(root: &Path) -> Outcome<Vec<String>> {
    let mut names = files::names(root)?;
    names.retain(|name| root.join(name).join("manifest.json").exists());
    for folder in names.iter().map(|name| root.join(name)) {
        Manifest::read(&folder)?.files().try_for_each(|file| rows::verify(&folder, file))?;
    }
    Ok(names)
}

#[test]
fn a_backup_with_a_manifest_is_complete_and_durable() {
    crash_test(save, complete_backups);
}
