//! Chooses the name under which a table remembers a file, so that one file is written once, whatever path leads to it.
//!
//! 1. A new file gets its canonical path.
//! 2. If a remembered name leads to the file, the file keeps that name. That covers hard links, and the relative paths
//!    that earlier releases stored.
//! 3. A file that was moved or copied has only its checksum left. That cannot tell it from another file with the same
//!    rows, so the user decides.
#![expect(clippy::disallowed_methods, reason = "a user's files are not in a store")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use engine::error::{Error, Invalid, Result};

use super::files::{FileId, Found};
use crate::args::SameRows;

/// The names that a table remembers.
pub struct Names {
    /// The checksum of each.
    known: BTreeMap<String, u32>,
    /// The name of each file that has one.
    of_file: BTreeMap<FileId, String>,
    /// The names that this command has given out. Links in two partition folders have different checksums.
    given: BTreeMap<(FileId, u32), String>,
    /// The known names that this command has given to a copy. Two files that one command loads are two files.
    taken: BTreeSet<String>,
    /// None: a file with the rows of another is refused.
    same_rows: Option<SameRows>,
}

impl Names {
    /// For a command that ingests `found`.
    pub fn new(known: BTreeMap<String, u32>, found: &[Found], same_rows: Option<SameRows>) -> Names {
        let wanted = BTreeSet::from_iter(found.iter().filter_map(|file| file.id));
        let mut of_file = BTreeMap::new();
        for name in known.keys() {
            let id = std::fs::metadata(name).ok().and_then(|metadata| FileId::of(&metadata));
            if let Some(id) = id.filter(|id| wanted.contains(id)) {
                of_file.entry(id).or_insert_with(|| name.clone());
            }
        }
        Names { known, of_file, given: BTreeMap::new(), taken: BTreeSet::new(), same_rows }
    }

    /// The name of `file`, whose rows have `checksum`.
    pub fn choose(&mut self, file: &Found, checksum: u32) -> Result<String> {
        let own = file.canonical.display().to_string();
        let name = match file.id.and_then(|id| self.given.get(&(id, checksum)).or(self.of_file.get(&id))) {
            _ if self.known.contains_key(&own) => own,
            Some(name) => name.clone(),
            None => self.twin(file, checksum)?.inspect(|twin| _ = self.taken.insert(twin.clone())).unwrap_or(own),
        };
        self.given.extend(file.id.map(|id| ((id, checksum), name.clone())));
        Ok(name)
    }

    /// The name of a file with the same rows, if `file` counts as that file.
    fn twin(&self, file: &Found, checksum: u32) -> Result<Option<String>> {
        let twins = self.known.iter().filter(|(name, known)| **known == checksum && !self.taken.contains(*name));
        let shared = |name: &&String| {
            let parts = Path::new(name).iter().rev().zip(file.canonical.iter().rev());
            parts.take_while(|(one, other)| one == other).count()
        };
        let Some(twin) = twins.map(|(name, _)| name).max_by_key(shared) else { return Ok(None) };

        match self.same_rows {
            Some(SameRows::Skip) => Ok(Some(twin.clone())),
            Some(SameRows::Write) => Ok(None),
            None => {
                let message = format!(
                    "file {:?} has the same rows as {twin:?}, which was ingested before; pass --same-rows skip if it is that \
                     file or a copy, or --same-rows write to add its rows again",
                    file.path.display().to_string()
                );
                Err(Error::invalid(Invalid::DuplicateFile, message))
            }
        }
    }
}
