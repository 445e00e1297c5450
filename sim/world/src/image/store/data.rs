//! File content: reads, writes and syncs, and damage to the medium.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::Pending;
use super::loss::{piece, touched};
use super::{Change, Id, SECTOR, Store, sectors_of};
use crate::draw::Draws;

const ROT_BIT: u8 = 0x10;

impl Store {
    pub(crate) fn read(&self, id: Id, offset: u64, len: usize) -> Vec<u8> {
        self.files[&id].cache.read(offset, len)
    }

    pub(crate) fn write(&mut self, id: Id, offset: u64, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        let size = self.sector_bytes;
        self.recount(id, |file| {
            for sector in sectors_of(offset, bytes.len()) {
                file.unreadable.remove(&sector);
            }
            file.cache.write(offset, &bytes);

            // The kernel writes whole sectors. So this write carries the cached bytes that a failed sync left around it.
            let sectors = touched(size, offset, bytes.len());
            if file.unwritten.extract_if(sectors.clone(), |_| true).count() == 0 {
                return file.wait(Change::Write { offset, bytes });
            }
            let offset = sectors.start * size;
            let bytes = file.cache.read(offset, (sectors.end * size - offset) as usize).into();
            file.wait(Change::Write { offset, bytes });
        });
    }

    pub(crate) fn set_len(&mut self, id: Id, len: u64) {
        self.recount(id, |file| {
            if len != file.cache.len() {
                drop(file.unreadable.split_off(&len.div_ceil(SECTOR)));
                file.cache.set_len(len);
                file.wait(Change::SetLen(len));
            }
        });
    }

    /// Returns a mark and the number of pending bytes. A sync that starts now covers the changes before the mark.
    pub(crate) fn begin_sync(&self, id: Id) -> (u64, u64) {
        let file = &self.files[&id];
        (file.changed, file.unsynced())
    }

    /// Makes the changes before `mark` durable, unless the disk was wiped during the sync.
    pub(crate) fn sync(&mut self, id: Id, mark: u64) {
        let Some(file) = self.files.get_mut(&id) else { return };
        while file.pending.front().is_some_and(|pending| pending.number < mark) {
            match file.pending.pop_front().expect("just seen").change {
                Change::Write { offset, bytes } => file.durable.write(offset, &bytes),
                Change::SetLen(len) => file.durable.set_len(len),
            }
        }
    }

    /// A failed sync on Linux: all pages count as clean, so no later sync writes them. The process still reads the new
    /// content.
    ///
    /// A sector that `reaches` the disk stays pending, because the disk's cache was not flushed. Any other is lost at a
    /// power loss, unless it is written again. A `set_len` changes the inode and no page, so it waits for the next sync.
    pub(crate) fn fail_sync(&mut self, id: Id, mark: u64, reaches: impl Fn(u64) -> bool) {
        let size = self.sector_bytes;
        let file = self.files.get_mut(&id).expect("it is open");

        // A write during the sync has made its sectors dirty again.
        let mut dirty = BTreeSet::new();
        for pending in file.pending.iter().filter(|pending| pending.number >= mark) {
            if let Change::Write { offset, bytes } = &pending.change {
                dirty.extend(touched(size, *offset, bytes.len()));
            }
        }

        for pending in std::mem::take(&mut file.pending) {
            let (Change::Write { offset, bytes }, true) = (&pending.change, pending.number < mark) else {
                file.pending.push_back(pending);
                continue;
            };
            for sector in touched(size, *offset, bytes.len()) {
                if dirty.contains(&sector) || reaches(sector) {
                    let part = piece(size, sector, *offset, bytes.len());
                    let change = Change::Write { offset: offset + part.start as u64, bytes: bytes.slice(part) };
                    file.pending.push_back(Pending { number: pending.number, change });
                } else {
                    file.unwritten.insert(sector);
                }
            }
        }
    }

    /// A failed sync in which the draws under `name` select the sectors that reach the disk.
    pub(crate) fn fail_sync_drawn(&mut self, id: Id, mark: u64, draws: &Draws, name: &str) {
        self.fail_sync(id, mark, drawn_sectors(draws, name));
    }

    // Damage.

    /// Writes `bytes` at `place` instead of `offset`. The range at `offset` keeps its old content, and the file gets
    /// the length that the correct write would give it. Returns false if the result equals that of the correct write.
    pub(crate) fn misdirect(&mut self, id: Id, offset: u64, bytes: Bytes, place: u64) -> bool {
        let mut before = self.read(id, offset, bytes.len());
        before.resize(bytes.len(), 0);
        let end = (offset + bytes.len() as u64).max(self.len(id));
        let fits = bytes.len().min(end.saturating_sub(place) as usize);
        if before == bytes || place == offset {
            self.write(id, offset, bytes);
            return false;
        }
        self.write(id, offset, before.into());
        self.write(id, place, bytes.slice(..fits));
        self.files.get_mut(&id).expect("an open file is there").rotten = true;
        self.harmed.insert(id);
        true
    }

    /// Makes the sector in the middle of the range unreadable. Returns false if the range has no data or the sector is
    /// bad already.
    pub(crate) fn spoil_sector(&mut self, id: Id, offset: u64, len: usize) -> bool {
        let file = self.files.get_mut(&id).expect("an open file is there");
        let end = file.cache.len().min(offset.saturating_add(len as u64));
        self.harmed.insert(id);
        offset < end && file.unreadable.insert((offset + (end - offset) / 2) / SECTOR)
    }

    /// Whether the range has no bad sector.
    pub(crate) fn can_read(&self, id: Id, offset: u64, len: usize) -> bool {
        let unreadable = &self.files[&id].unreadable;
        unreadable.is_empty() || unreadable.range(sectors_of(offset, len)).next().is_none()
    }

    /// Makes all bad sectors readable again.
    pub(crate) fn mend_sectors(&mut self) {
        self.files.values_mut().for_each(|file| file.unreadable.clear());
    }

    /// Corrupts the byte in the middle of the range. A second call does not restore it. Returns false if the range has no data.
    pub(crate) fn decay(&mut self, id: Id, offset: u64, len: usize) -> bool {
        let file = self.files.get_mut(&id).expect("an open file is there");
        let end = file.cache.len().min(offset.saturating_add(len as u64));
        if offset >= end {
            return false;
        }
        let at = offset + (end - offset) / 2;
        let byte = file.cache.read(at, 1)[0];
        if file.decayed.contains(&(at, byte)) {
            return true;
        }
        file.decayed.insert((at, byte ^ ROT_BIT));
        self.rot(id, at)
    }

    /// Flips a bit of the byte `at`. Returns false if the file is shorter.
    pub(crate) fn rot(&mut self, id: Id, at: u64) -> bool {
        let file = self.files.get_mut(&id).expect("an open file is there");
        if at >= file.cache.len() {
            return false;
        }
        file.rotten = true;
        self.harmed.insert(id);
        for content in [&mut file.cache, &mut file.durable] {
            if at < content.len() {
                let byte = content.read(at, 1)[0] ^ ROT_BIT;
                content.write(at, &[byte]);
            }
        }
        true
    }

    /// Flips the bit at `offset` back, if the file is corrupted.
    pub(crate) fn undo_rot(&mut self, id: Id, offset: u64) {
        if self.files[&id].rotten && self.rot(id, offset) {
            self.files.get_mut(&id).expect("an open file is there").rotten = false;
        }
    }
}

/// Whether each sector of a failed sync reaches the disk.
pub(super) fn drawn_sectors(draws: &Draws, name: &str) -> impl Fn(u64) -> bool {
    let share = *draws.pick(name, &[0.0, 0.0, 0.5, 0.9, 1.0]).expect("the list is not empty");
    move |sector| draws.chance(format_args!("{name}/{sector}"), share)
}
