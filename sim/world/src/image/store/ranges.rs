//! Operations on ranges of a file, which a store on real files needs: holes, `msync` and writes with `O_SYNC`.

use std::ops::Range;

use super::data::drawn_sectors;
use super::{Change, Id, Pending, Store};
use crate::draw::Draws;

impl Store {
    /// The sorted ranges outside of which a file reads as zeros.
    pub(crate) fn extents(&self, id: Id) -> Vec<Range<u64>> {
        self.files[&id].cache.extents()
    }

    /// Whether a failed sync has dropped a sector that was not written again.
    pub(crate) fn has_unwritten(&self) -> bool {
        self.files.values().any(|file| !file.unwritten.is_empty())
    }

    /// Whether a power loss could undo a create, a rename or a remove.
    pub(crate) fn has_unsynced_names(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Makes the sectors of `range` durable, with the length that they need and with each `set_len`.
    pub(crate) fn sync_range(&mut self, id: Id, range: &Range<u64>) {
        assert!(range.start.is_multiple_of(self.sector_bytes) && range.end.is_multiple_of(self.sector_bytes));
        let file = self.files.get_mut(&id).expect("it is open");
        for pending in std::mem::take(&mut file.pending) {
            if let Change::SetLen(len) = pending.change {
                file.durable.set_len(len);
                file.pending = file.pending.iter().filter_map(|earlier| earlier.within(0..len)).collect();
            }
            if let Some(Pending { change: Change::Write { offset, bytes }, .. }) = pending.within(range.clone()) {
                file.durable.write(offset, &bytes);
            }
            file.pending.extend(pending.within(0..range.start));
            file.pending.extend(pending.within(range.end..u64::MAX));
        }
        file.durable.set_len(file.durable.len().max(range.end.min(file.cache.len())));
    }

    /// Like [`Store::fail_sync_drawn`], but it drops only sectors of `range`.
    pub(crate) fn fail_sync_range(&mut self, id: Id, range: &Range<u64>, draws: &Draws, name: &str) {
        let size = self.sector_bytes;
        let reaches = drawn_sectors(draws, name);
        self.fail_sync(id, u64::MAX, |sector| !range.contains(&(sector * size)) || reaches(sector));
    }
}

impl Pending {
    /// The part of a write that lies in `range`.
    fn within(&self, range: Range<u64>) -> Option<Pending> {
        let Change::Write { offset, bytes } = &self.change else { return None };
        let start = range.start.max(*offset);
        let end = range.end.min(offset + bytes.len() as u64);
        if start >= end {
            return None;
        }
        let bytes = bytes.slice((start - offset) as usize..(end - offset) as usize);
        Some(Pending { number: self.number, change: Change::Write { offset: start, bytes } })
    }
}

#[cfg(test)]
mod tests {
    use crate::draw::Draws;
    use crate::image::{Image, Keep};

    #[test]
    fn a_sync_of_a_range_leaves_the_rest_pending() -> std::io::Result<()> {
        let mut image = Image::new();
        image.set_sector_bytes(2)?;
        image.create("f")?;
        image.sync_dir("")?;
        image.write("f", 0, b"abcdefgh")?;
        image.set_len("f", 5)?;
        image.write("f", 6, b"x")?;
        image.0.sync_range(image.0.file("f")?, &(2..4));

        for (keep, expected) in [(Keep::Nothing, &b"\0\0cd\0"[..]), (Keep::Everything, b"abcde\0x")] {
            let mut crashed = image.clone();
            crashed.power_loss(keep, &Draws::new(1), "loss");
            assert_eq!(crashed.read("f", 0, 99)?, expected);
        }
        Ok(())
    }
}
