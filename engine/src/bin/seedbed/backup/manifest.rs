//! The file `manifest.json` of a backup. It is written last, so a folder without it is not a complete backup.

use std::path::{Component, Path};

use engine::error::{Error, Invalid, Result};
use serde::{Deserialize, Serialize};

use super::intake::{Ingested, Topic};
use crate::{files, text};

const FILE: &str = "manifest.json";

/// This program reads all formats up to this one.
pub const FORMAT: u64 = 3;

#[derive(Serialize, Deserialize)]
pub struct Manifest {
    pub format: u64,
    /// The cluster that was copied.
    pub cluster: String,
    /// When the backup began, in UTC.
    pub started_at: String,
    pub tables: Vec<Table>,
    /// Each view comes after the views that it reads.
    pub views: Vec<Definition>,
    /// From format 2 on. Their statements create them paused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sinks: Vec<Definition>,
    pub indexes: Vec<Index>,
    /// Admins come first.
    pub users: Vec<Definition>,
}

#[derive(Serialize, Deserialize)]
pub struct Definition {
    pub name: String,
    /// Its CREATE statement.
    pub statement: String,
    /// Present if it did not have the default number of replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placed: Option<Placed>,
    /// Of a view. Backups of store format 20 and earlier lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan_version: Option<u32>,
}

#[derive(Serialize, Deserialize)]
pub struct Placed {
    pub replicas: usize,
    /// The CREATE statement with that number.
    pub statement: String,
}

#[derive(Serialize, Deserialize)]
pub struct Table {
    #[serde(flatten)]
    pub definition: Definition,
    /// One for each region, in order. A source has none before format 3.
    pub files: Vec<RowsFile>,
    /// Whether it is a source that was paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

#[derive(Serialize, Deserialize)]
pub struct RowsFile {
    /// Its name in the backup's folder.
    pub name: String,
    pub rows: u64,
    pub bytes: u64,
    pub crc32: u32,
    /// In a source: the offsets that belong to these rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<Topic>,
    /// From format 3 on: the files that the region had ingested, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ingested: Vec<Ingested>,
}

#[derive(Serialize, Deserialize)]
pub struct Index {
    pub name: String,
    pub table: String,
    pub statement: String,
}

impl Manifest {
    pub fn write(&self, folder: &Path) -> Result<()> {
        // The names of the other files must be durable before the manifest's is.
        let path = folder.join(FILE);
        files::sync_parent(&path)?;
        files::write(&path, &(serde_json::to_string_pretty(self).expect("plain data has JSON") + "\n"))
    }

    pub fn read(folder: &Path) -> Result<Manifest> {
        /// The field that every format has.
        #[derive(Deserialize)]
        struct Numbered {
            format: u64,
        }

        let path = folder.join(FILE);
        if folder.is_dir() && !path.exists() {
            let message =
                format!("{} has no {FILE}: it is not a backup, or the backup did not finish", folder.display());
            return Err(Error::invalid(Invalid::Option, message));
        }
        let text = text::read(&path)?;
        let damaged = |message: String| Error::Damaged { file: path.display().to_string(), message };
        let Numbered { format } = serde_json::from_str(&text).map_err(|err| damaged(err.to_string()))?;
        if format > FORMAT {
            let message = format!("the backup has format {format}, and this program reads formats up to {FORMAT}");
            return Err(Error::invalid(Invalid::Mismatch, message));
        }
        let mut manifest: Manifest = serde_json::from_str(&text).map_err(|err| damaged(err.to_string()))?;
        for Table { definition, .. } in manifest.tables.iter_mut().filter(|_| format < 3) {
            let placed = definition.placed.iter_mut().map(|placed| &mut placed.statement);
            placed
                .chain([&mut definition.statement])
                .for_each(|statement| *statement = engine::sql::with_real_for_float(statement));
        }
        let is_inside = |name: &str| Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
        if let Some(file) = manifest.files().find(|file| !is_inside(&file.name)) {
            return Err(damaged(format!("the file {:?} is outside the backup", file.name)));
        }
        Ok(manifest)
    }

    pub fn files(&self) -> impl Iterator<Item = &RowsFile> {
        self.tables.iter().flat_map(|table| &table.files)
    }

    /// The tables, the views and the sinks.
    pub fn relations(&self) -> impl Iterator<Item = &Definition> {
        self.tables.iter().map(|table| &table.definition).chain(&self.views).chain(&self.sinks)
    }

    /// "2 tables with 30 rows, 1 view, 0 indexes and 2 users"
    pub fn summary(&self) -> String {
        use crate::console::count;
        let rows: u64 = self.files().map(|file| file.rows).sum();
        let indexes =
            if self.indexes.len() == 1 { "1 index".into() } else { format!("{} indexes", self.indexes.len()) };
        let (tables, views) = (count(self.tables.len(), "table"), count(self.views.len(), "view"));
        let sinks =
            if self.sinks.is_empty() { String::new() } else { format!(" {},", count(self.sinks.len(), "sink")) };
        format!(
            "{tables} with {}, {views},{sinks} {indexes} and {}",
            count(rows, "row"),
            count(self.users.len(), "user")
        )
    }
}
