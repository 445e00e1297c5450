//! Recognizes the files of table formats such as Iceberg. They are Parquet files, but only the table's log says which
//! of their rows are current. The others were deleted or replaced.
#![expect(clippy::disallowed_methods, reason = "a user's files are not in a store")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use engine::error::{Error, Invalid, Result};

/// The folders that belong to no table.
#[derive(Default)]
pub struct Lakes(BTreeSet<PathBuf>);

impl Lakes {
    /// Refuses a file or a folder that lies in a table, at any depth. `path` is canonical.
    pub fn check(&mut self, path: &Path) -> Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("ducklake-") && name.ends_with(".parquet") {
            return Err(refusal(path, "a file of a DuckLake table"));
        }
        for folder in path.ancestors().filter(|folder| folder.is_dir()) {
            if self.0.contains(folder) {
                break;
            }
            if let Some(format) = format_of(folder) {
                return Err(refusal(folder, format));
            }
            self.0.insert(folder.to_path_buf());
        }
        Ok(())
    }
}

/// The kind of table whose root is `folder`.
fn format_of(folder: &Path) -> Option<&'static str> {
    let has = |name: &str| folder.join(name).is_dir();
    let has_file = |within: &str, is_wanted: fn(&str) -> bool| {
        let mut entries = std::fs::read_dir(folder.join(within)).into_iter().flatten().flatten();
        entries.any(|entry| is_wanted(&entry.file_name().to_string_lossy()))
    };
    // Like `00002-0a1b.metadata.json`, `v3.gz.metadata.json` and `v3.metadata.json.gz`.
    let is_iceberg = |name: &str| {
        name.trim_start_matches('v').starts_with(|first: char| first.is_ascii_digit())
            && name.contains(".metadata.json")
    };

    if has("_delta_log") {
        Some("a Delta Lake table")
    } else if has(".hoodie") {
        Some("a Hudi table")
    } else if has_file("metadata", is_iceberg) {
        Some("an Iceberg table")
    } else if has("manifest") && has_file("snapshot", |name| name.starts_with("snapshot-")) {
        Some("a Paimon table")
    } else {
        None
    }
}

fn refusal(path: &Path, what: &str) -> Error {
    let message =
        format!("{} is {what}, whose files may hold deleted rows; export it to plain Parquet files", path.display());
    Error::invalid(Invalid::Unsupported, message)
}
