//! How full a node's disk is. The check of stalls, the endings and the other oracles all ask here.

use crate::disk::SimDisk;
use crate::oracle::owed::reserve_of;
use crate::oracle::truth::TRASH;

/// A node has room only with this many bytes beyond its reserve. They are for the log and for a flush.
const MARGIN_BYTES: u64 = 32 << 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// The bytes that the node can write. It empties its trash for them.
    pub free: u64,
    pub reserve: u64,
    /// The bytes of new rows and replicas that it must accept.
    pub room: u64,
}

impl Space {
    pub(super) fn of(disk: &SimDisk) -> Space {
        let files = disk.files();
        let sizes_in =
            |folder: &'static str| files.iter().filter(move |it| it.path.starts_with(folder)).map(|it| it.len);
        let free = disk.free_bytes().saturating_add(sizes_in(TRASH).sum());
        let reserve = reserve_of(disk.total_bytes());
        // A pin adds twice the largest file to the reserve.
        let largest = sizes_in("replicas/").max().unwrap_or(0);
        Space { free, reserve, room: free.saturating_sub(reserve + MARGIN_BYTES + 2 * largest) }
    }

    /// Whether the node must accept more than `bytes`. It lists the files only of a disk that is nearly full.
    pub(super) fn has_room(disk: &SimDisk, bytes: u64) -> bool {
        let needed_at_most = reserve_of(disk.total_bytes()) + MARGIN_BYTES + 2 * disk.used() + bytes;
        disk.free_bytes() > needed_at_most || Space::of(disk).room > bytes
    }

    /// The only definition of a *full* disk: its node may refuse new rows.
    pub(super) fn is_full(disk: &SimDisk) -> bool {
        !Space::has_room(disk, 0)
    }

    /// Whether the node frees what it can, such as its trash, or has had to.
    pub(super) fn is_short(disk: &SimDisk) -> bool {
        disk.free_bytes() < 2 * reserve_of(disk.total_bytes()) || disk.effects().full > 0
    }
}
