//! An ingested file is written once, and whole if its client is told so, however often it is sent.
//!
//! * A region writes no row of a file twice, unless it was truncated or may have forgotten the file in between.
//! * When an ingest succeeds, the table has had each row of the file at some moment since the ingest began.
//!
//! Does not check: that a resumed ingest restores pieces which a recovery has lost, or which a region got in the middle
//! of a TRUNCATE. The other regions cannot tell that these are missing.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::protocol::load::Piece;
use engine::protocol::region::FileName;
use engine::types::{ProcedureId, RegionId, Sequence, TableId};

use super::NAME;
use super::results::Write;
use crate::oracle::checks::Checked;
use crate::oracle::{Violation, fail};
use crate::outcome::account::Skip;

/// See the module.
#[derive(Default)]
pub(crate) struct Files {
    /// By table and file name, in the order of their writes.
    parts: BTreeMap<(TableId, String), Vec<Part>>,
    regions: BTreeMap<RegionId, Memory>,
    /// When the first region applied each TRUNCATE.
    truncates: BTreeMap<ProcedureId, Duration>,
}

/// What decides whether a region still remembers a file.
struct Memory {
    /// Counts its writes of files.
    writes: u64,
    /// The least `ingested_files` that it has had.
    limit: u64,
}

/// One write of a file to one region.
struct Part {
    write: Write,
    /// Its place among the region's writes of files.
    number: u64,
    checksum: u32,
    is_piece: bool,
    /// When a TRUNCATE or a recovery removed its rows, and the region's sequence then.
    removed: Option<(Duration, Sequence)>,
    /// It is removed, and a resumed ingest need not restore it.
    is_excused: bool,
}

impl Files {
    /// A region that remembers `limit` files has applied `write` for `file`.
    pub(super) fn record_write(&mut self, write: Write, file: &FileName, limit: u64) -> Result<(), Violation> {
        let (region, checksum, piece) = (write.region, file.checksum, Piece::of(file));
        let memory = self.regions.entry(region).or_insert(Memory { writes: 0, limit });
        *memory = Memory { writes: memory.writes + 1, limit: memory.limit.min(limit).max(1) };
        let (number, is_piece) = (memory.writes, piece.is_some());

        let name = piece.as_ref().map_or(&file.name, |piece| &piece.name);
        let parts = self.parts.entry((region.table(), name.clone())).or_default();
        parts.push(Part { write, number, checksum, is_piece, removed: None, is_excused: false });

        let remembered = remembered(parts, &self.regions, checksum);
        let rows: u64 = remembered.iter().map(|part| part.rows()).sum();
        let evidence = match &piece {
            Some(Piece { total, .. }) if rows > *total => {
                format!("file {name} has {total} rows, and {rows} were written")
            }
            None if remembered.iter().filter(|part| part.write.region == region).count() > 1 => {
                format!("region {region} has written file {name} twice")
            }
            _ => return Ok(()),
        };
        fail(NAME, "a write was applied again", [evidence])
    }

    /// The TRUNCATE `by` has emptied `region`, and has taken `sequence`.
    pub(super) fn record_truncate(&mut self, at: Duration, region: RegionId, sequence: Sequence, by: ProcedureId) {
        let began = *self.truncates.entry(by).or_insert(at);
        for part in self.parts_of(region) {
            part.is_excused = part.is_piece && part.write.at > began;
            part.removed.get_or_insert((at, sequence));
        }
    }

    /// A recovery has lost the entries of `region` after `sequence`.
    pub(super) fn rewind(&mut self, at: Duration, region: RegionId, sequence: Sequence) {
        for part in self.parts_of(region) {
            if part.write.after > sequence {
                // No later loss reaches back to this sequence, so none restores the part.
                (part.removed, part.is_excused) = (Some((at, Sequence(0))), part.is_piece);
            } else {
                part.removed.take_if(|(_, removal)| *removal > sequence);
            }
        }
    }

    /// A client was told that the file `name` is ingested with `total` rows. It began at `since`, and the name of its
    /// table may have meant any of `tables`.
    pub(crate) fn check_complete(&self, tables: &[TableId], name: &str, total: u64, since: Duration) -> Checked {
        let parts = tables.iter().filter_map(|table| self.parts.get(&(*table, name.to_string()))).flatten();
        let is_kept = |part: &&Part| part.removed.is_none_or(|(at, _)| at >= since);
        let kept: u64 = parts.clone().filter(is_kept).map(Part::rows).sum();
        let written: u64 = parts.filter(|part| part.is_excused || is_kept(part)).map(Part::rows).sum();
        if written >= total {
            return Ok((kept < total).then_some(Skip::Overtaken));
        }
        let evidence = vec![format!("the ingest of file {name} succeeded with {written} of its {total} rows")];
        fail(NAME, "an acknowledged statement did not write its rows", evidence)
    }

    fn parts_of(&mut self, region: RegionId) -> impl Iterator<Item = &mut Part> {
        self.parts.values_mut().flatten().filter(move |part| part.write.region == region)
    }
}

impl Part {
    fn rows(&self) -> u64 {
        self.write.after.0 - self.write.before.0
    }
}

/// The latest parts of one file in each region, between which that region cannot have forgotten the file.
fn remembered<'a>(parts: &'a [Part], regions: &BTreeMap<RegionId, Memory>, checksum: u32) -> Vec<&'a Part> {
    let mut earliest: BTreeMap<RegionId, u64> = BTreeMap::new();
    let mut remembered = Vec::new();
    for part in parts.iter().rev().filter(|part| part.checksum == checksum && part.removed.is_none()) {
        let later = earliest.entry(part.write.region).or_insert(part.number);
        if *later - part.number <= regions[&part.write.region].limit {
            *later = part.number;
            remembered.push(part);
        }
    }
    remembered
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const TABLE: TableId = TableId(1);

    /// A table whose regions remember two files. Each entry takes one second.
    #[derive(Default)]
    struct Table {
        files: Files,
        now: Duration,
        sequences: [u64; 2],
    }

    impl Table {
        fn advance(&mut self, region: usize, rows: u64) -> Write {
            let before = Sequence(self.sequences[region]);
            self.sequences[region] += rows;
            self.now += Duration::from_secs(1);
            let (at, after) = (self.now, Sequence(self.sequences[region]));
            Write { at, region: RegionId::new(TABLE, region as u32), before, after }
        }

        fn write(&mut self, region: usize, file: FileName, rows: u64) -> bool {
            let write = self.advance(region, rows);
            self.files.record_write(write, &file, 2).is_ok()
        }

        fn truncate(&mut self, region: usize, by: u64) {
            let write = self.advance(region, 1);
            self.files.record_truncate(write.at, write.region, write.after, ProcedureId(by));
        }

        /// Whether an ingest of `a` that begins now may succeed without a write.
        fn has(&self, rows: u64) -> bool {
            self.files.check_complete(&[TABLE], "a", rows, self.now + Duration::from_millis(1)).is_ok()
        }
    }

    fn whole(name: &str) -> FileName {
        FileName { name: name.to_string(), checksum: 5 }
    }

    fn piece(rows: Range<u64>) -> FileName {
        Piece { name: "a".to_string(), alias: "a".to_string(), checksum: 5, rows, total: 4 }.file_name()
    }

    #[test]
    fn a_file_must_be_written_again_after_a_truncate_and_only_then() {
        let mut table = Table::default();
        assert!(table.write(0, whole("a"), 3) && table.has(3) && !table.has(4));
        let began = table.now;
        table.truncate(0, 1);
        assert!(!table.has(3) && table.files.check_complete(&[TABLE], "a", 3, began).is_ok());
        assert!(table.write(0, whole("a"), 3) && table.has(3));
        assert!(table.write(0, whole("b"), 1) && !table.write(0, whole("a"), 3));
    }

    #[test]
    fn a_forgotten_file_may_be_written_again() {
        let mut table = Table::default();
        assert!(["a", "b", "c", "a"].into_iter().all(|name| table.write(0, whole(name), 1)));
    }

    #[test]
    fn only_a_piece_in_the_middle_of_a_truncate_is_excused() {
        let mut table = Table::default();
        table.truncate(0, 1);
        assert!(table.write(0, piece(0..4), 2) && table.write(1, piece(0..4), 2));
        table.truncate(1, 1);
        assert!(table.has(4));
        (0..2).for_each(|region| table.truncate(region, 2));
        assert!(!table.has(1));
        assert!(table.write(0, piece(0..2), 2) && table.write(1, piece(2..4), 2) && !table.write(1, piece(2..4), 2));
    }

    #[test]
    fn a_lost_truncate_brings_the_file_back_and_a_lost_write_takes_it_away() {
        let mut table = Table::default();
        assert!(table.write(0, whole("a"), 3));
        table.truncate(0, 1);
        table.files.rewind(table.now, RegionId::new(TABLE, 0), Sequence(3));
        assert!(table.has(3));
        table.files.rewind(table.now, RegionId::new(TABLE, 0), Sequence(0));
        assert!(!table.has(3));
    }
}
