//! The files that a region has ingested, so that none is applied twice, regardless of its sender.
//!
//! A file arrives whole or in [pieces](Piece). A client sends a piece only when all regions have the one before it. So
//! a region remembers one range of rows for each file, however many pieces the file has.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Region;
use super::command::Outcome;
use crate::error::{Error, Invalid};
use crate::protocol::intake::KnownFile;
use crate::protocol::load::{FileProgress, Piece, Pieces};
use crate::protocol::region::{FileName, WriteAnswer};
use crate::types::Sequence;

/// A region's record of its most recently ingested files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ingested {
    /// By file name: the order of its last write, its checksum, and the reply to that write. For a file in pieces, the
    /// key continues with the three numbers of [`Pieces`], each after a NUL.
    files: BTreeMap<String, (u64, u32, WriteAnswer)>,
    count: u64,
}

impl Ingested {
    /// The outcome for a file or a piece that must not be applied. None: it is new, or has been forgotten.
    pub fn look(&self, file: &FileName) -> Option<Outcome> {
        let piece = Piece::of(file);
        let (name, alias) = piece.as_ref().map_or((&file.name, &file.name), |piece| (&piece.name, &piece.alias));
        let (key, FileProgress { checksum, pieces }) = self.find(name, alias)?;
        let problem = match (pieces, &piece) {
            _ if checksum != file.checksum => "was ingested with other rows: give this one another name",
            (None, _) => return Some(Ok(self.files[key].2)),
            (Some(done), Some(piece)) if piece.rows.start >= done.last.end => return None,
            (Some(done), Some(piece)) if piece.rows.start < done.first => {
                "has lost its first rows to a TRUNCATE during its ingest: TRUNCATE the table and ingest it again"
            }
            (Some(done), Some(piece)) if piece.rows.end <= done.last.end => return Some(Ok(self.files[key].2)),
            (Some(_), _) => "was ingested in other pieces: resume it with `seedbed ingest`",
        };
        Some(Err(Error::invalid(Invalid::DuplicateFile, format!("file {name:?} {problem}"))))
    }

    /// Remembers a file or a piece, and forgets the oldest files while there are more than `limit`.
    pub fn record(&mut self, file: FileName, answer: WriteAnswer, limit: u64) {
        let key = match Piece::of(&file) {
            None => file.name,
            Some(piece) if piece.rows == (0..piece.total) => piece.name,
            Some(Piece { name, rows, .. }) => {
                let before = self.find(&name, &name).map(|(key, progress)| (key.clone(), progress.pieces));
                let first = before.and_then(|(key, pieces)| self.files.remove(&key).and(pieces));
                key_of(&name, &Pieces { first: first.map_or(rows.start, |pieces| pieces.first), last: rows })
            }
        };
        self.files.insert(key, (self.count, file.checksum, answer));
        self.count += 1;
        while self.files.len() as u64 > limit.max(1) {
            let oldest = self.files.iter().min_by_key(|(_, (number, ..))| *number).map(|(file, _)| file.clone());
            oldest.and_then(|oldest| self.files.remove(&oldest));
        }
    }

    /// Adds a file of a backup to a region that is at `sequence`, unless the region knows it.
    pub(super) fn restore(&mut self, KnownFile { name, progress, rows }: KnownFile, sequence: Sequence) {
        if self.find(&name, &name).is_some() {
            return;
        }
        let key = progress.pieces.map(|pieces| key_of(&name, &pieces)).unwrap_or(name);
        self.files.insert(key, (self.count, progress.checksum, WriteAnswer { rows, sequence }));
        self.count += 1;
    }

    /// The file of that name.
    pub(super) fn known(&self, name: &str) -> Option<KnownFile> {
        let (key, progress) = self.find(name, name)?;
        Some(KnownFile { name: name.to_string(), progress, rows: self.files[key].2.rows })
    }

    /// All files, the oldest first.
    pub(super) fn all(&self) -> Vec<KnownFile> {
        let mut keys = Vec::from_iter(self.files.iter().map(|(key, (number, ..))| (*number, key)));
        keys.sort_unstable();
        keys.into_iter().filter_map(|(_, key)| self.known(key.split('\0').next()?)).collect()
    }

    /// The key and the progress of a file's entry.
    fn find(&self, name: &str, alias: &str) -> Option<(&String, FileProgress)> {
        if let Some((key, (_, checksum, _))) = [name, alias].into_iter().find_map(|name| self.files.get_key_value(name))
        {
            return Some((key, FileProgress { checksum: *checksum, pieces: None }));
        }
        let prefix = format!("{name}\0");
        let (key, (_, checksum, _)) = self.files.range(prefix.clone()..).next()?;
        let mut numbers = key.strip_prefix(&prefix)?.split('\0').map(|number| number.parse().ok());
        let pieces = Pieces { first: numbers.next()??, last: numbers.next()??..numbers.next()?? };
        Some((key, FileProgress { checksum: *checksum, pieces: Some(pieces) }))
    }
}

/// The key of a file in pieces.
fn key_of(name: &str, Pieces { first, last }: &Pieces) -> String {
    format!("{name}\0{first}\0{}\0{}", last.start, last.end)
}

impl Region {
    /// The progress of the file `name`, which may have been ingested whole as `alias`.
    pub fn ingested(&self, name: &str, alias: &str) -> Option<FileProgress> {
        let state = self.state.lock();
        state.side.ingested.find(name, alias).map(|(_, progress)| progress)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    #[test]
    fn the_files_that_came_last_are_remembered() {
        let mut ingested = Ingested::default();
        let answer = |rows| WriteAnswer { rows, sequence: Sequence(rows) };
        for (number, file) in ["c", "a", "b"].into_iter().enumerate() {
            ingested.record(FileName { name: file.to_string(), checksum: 5 }, answer(number as u64), 2);
        }
        let look = |name: &str, checksum| ingested.look(&FileName { name: name.to_string(), checksum });
        assert_eq!(["c", "a", "b"].map(|file| look(file, 5)), [None, Some(Ok(answer(1))), Some(Ok(answer(2)))]);
        assert_eq!(look("a", 6).unwrap().unwrap_err().code(), "duplicate_file");
    }

    fn piece(name: &str, rows: Range<u64>) -> FileName {
        Piece { name: name.to_string(), alias: format!("./{name}"), checksum: 5, rows, total: 100 }.file_name()
    }

    /// Applies the write as a region does, and says what became of it.
    fn write(ingested: &mut Ingested, file: FileName) -> String {
        match ingested.look(&file) {
            None => {
                ingested.record(file, WriteAnswer { rows: 1, sequence: Sequence(1) }, 2);
                "applied".to_string()
            }
            Some(Ok(_)) => "repeated".to_string(),
            Some(Err(err)) => err.to_string(),
        }
    }

    #[test]
    fn a_file_in_pieces_takes_one_entry_and_no_row_is_applied_twice() {
        let mut ingested = Ingested::default();
        let whole = |name: &str| FileName { name: name.to_string(), checksum: 5 };
        for (file, expected) in [
            (whole("./b"), "applied"),
            (piece("a", 10..20), "applied"),
            (piece("a", 20..30), "applied"),
            (piece("a", 50..60), "applied"),
            (piece("a", 10..20), "repeated"),
            (piece("a", 50..60), "repeated"),
            (piece("a", 55..70), "other pieces"),
            (whole("a"), "other pieces"),
            (piece("a", 0..10), "TRUNCATE"),
            (FileName { checksum: 6, ..piece("a", 60..70) }, "other rows"),
            (piece("b", 60..70), "repeated"),
            (piece("c", 0..100), "applied"),
            (whole("c"), "repeated"),
        ] {
            let outcome = write(&mut ingested, file.clone());
            assert!(outcome.contains(expected), "{file:?}: {outcome}");
        }
        // Logs and manifests store these texts.
        assert_eq!(piece("a", 10..20).name, ["a", "./a", "10", "20", "100"].join("\0"));
        assert_eq!(ingested.files.keys().collect::<Vec<_>>(), [&["a", "10", "50", "60"].join("\0"), "c"]);
    }
}
