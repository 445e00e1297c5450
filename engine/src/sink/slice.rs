//! The live keys of a topic that an audit has in memory, each with a digest of its value. Pure.
//!
//! A slice is a range of partitions and keys. It gives up its last keys when it is full, and the next slice starts
//! there.
//!
//! An audit needs several slices if the topic's keys exceed half of `fill_buffer_bytes`.

use std::collections::BTreeMap;

use bytes::Bytes;
use ring::digest::{SHA256, digest};

/// About the memory that a key takes besides its bytes.
const KEY_OVERHEAD: usize = 96;

/// A partition and a key.
pub(super) type Place = (u32, Bytes);

type Digest = [u8; 16];

/// Who has written a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    Sink,
    /// The sink, in a batch that may be late. Its deletions may be wrong too.
    LateSink,
    /// Another producer, whose keys the sink deletes.
    Intruder,
    /// Another producer, whose keys stay.
    Neighbour,
}

pub(super) struct Slice {
    after: Option<Place>,
    /// None: the slice reaches the end of the topic.
    upto: Option<Place>,
    /// The keys that the sink must compare with its rows.
    live: BTreeMap<Place, Found>,
    bytes: usize,
    bytes_max: usize,
}

/// The last message of a key.
pub(super) struct Found {
    pub offset: u64,
    /// Of its value. None: it has none, or another producer has written it.
    digest: Option<Digest>,
    /// The sink has deleted the key already.
    is_deleted: bool,
}

impl Found {
    pub(crate) fn has(&self, value: &[u8]) -> bool {
        self.digest == Some(digest_of(value))
    }
}

impl Slice {
    pub(crate) fn first(bytes_max: usize) -> Slice {
        Slice { after: None, upto: None, live: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// None: this is the last slice.
    pub(crate) fn next(&self) -> Option<Slice> {
        Some(Slice { after: Some(self.upto.clone()?), ..Slice::first(self.bytes_max) })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    pub(crate) fn touches(&self, partition: u32) -> bool {
        self.after.as_ref().is_none_or(|(first, _)| *first <= partition)
            && self.upto.as_ref().is_none_or(|(last, _)| partition <= *last)
    }

    /// Follows the next message of a partition.
    pub(crate) fn record(&mut self, place: Place, offset: u64, value: Option<&[u8]>, author: Author) {
        if !self.covers(&place) {
            return;
        }
        // The message of another producer may be aborted, so it never proves that a key is gone or right.
        match (author, value) {
            (Author::Sink, None) => _ = self.remove(&place),
            (Author::Sink | Author::LateSink, _) => {
                self.insert(place, Found { offset, digest: value.map(digest_of), is_deleted: value.is_none() });
            }
            (Author::Intruder, Some(_)) => self.insert(place, Found { offset, digest: None, is_deleted: false }),
            _ => _ = self.live.entry(place).and_modify(|found| found.digest = None),
        }
    }

    pub(crate) fn contains(&self, place: &Place) -> bool {
        self.live.contains_key(place)
    }

    /// A key with a value, once those of all rows are removed.
    pub(crate) fn take_leftover(&mut self) -> Option<Place> {
        loop {
            let place = self.live.keys().next()?.clone();
            if self.remove(&place).is_some_and(|found| !found.is_deleted) {
                return Some(place);
            }
        }
    }

    pub(crate) fn covers(&self, place: &Place) -> bool {
        self.after.as_ref().is_none_or(|after| after < place) && self.upto.as_ref().is_none_or(|upto| place <= upto)
    }

    fn insert(&mut self, (partition, key): Place, found: Found) {
        // A copy, because the key is a part of a whole answer.
        if self.live.insert((partition, Bytes::copy_from_slice(&key)), found).is_none() {
            self.bytes += key.len() + KEY_OVERHEAD;
        }
        while self.bytes > self.bytes_max && self.live.len() > 1 {
            let ((_, last), _) = self.live.pop_last().expect("it has keys");
            self.bytes -= last.len() + KEY_OVERHEAD;
            self.upto = self.live.keys().next_back().cloned();
        }
    }

    pub(crate) fn remove(&mut self, place: &Place) -> Option<Found> {
        let found = self.live.remove(place)?;
        self.bytes -= place.1.len() + KEY_OVERHEAD;
        Some(found)
    }
}

fn digest_of(value: &[u8]) -> Digest {
    *digest(&SHA256, value).as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_of_any_size_find_the_same_corrections() {
        use Author::*;
        let place = |partition, key: &'static str| (partition, Bytes::from(key));
        let log = [
            (0, "right", Some("old"), Sink),
            (0, "stale", Some("old"), Sink),
            (0, "gone", Some("1"), Sink),
            (0, "deleted", Some("1"), Sink),
            (0, "deleted", None, Sink),
            (0, "right", Some("new"), Sink),
            (0, "theirs", None, LateSink),
            (0, "theirs", Some("1"), Neighbour),
            (1, "junk", Some("1"), Intruder),
            (1, "right", Some("new"), Sink),
            (1, "overwritten", Some("new"), Sink),
            (1, "overwritten", Some("new"), Neighbour),
        ];
        let rows = [place(0, "lost"), place(0, "right"), place(0, "stale"), place(1, "overwritten")];

        for bytes_max in [0, 250, usize::MAX] {
            let (mut sent, mut deleted) = (Vec::new(), Vec::new());
            let mut next = Some(Slice::first(bytes_max));
            while let Some(mut slice) = next {
                for (partition, key, value, author) in log {
                    slice.record(place(partition, key), 0, value.map(str::as_bytes), author);
                }
                sent.extend(
                    rows.iter()
                        .filter(|row| slice.covers(row) && !slice.remove(row).is_some_and(|found| found.has(b"new")))
                        .cloned(),
                );
                deleted.extend(std::iter::from_fn(|| slice.take_leftover()));
                next = slice.next();
            }
            assert_eq!(sent, [place(0, "lost"), place(0, "stale"), place(1, "overwritten")], "{bytes_max}");
            assert_eq!(deleted, [place(0, "gone"), place(1, "junk"), place(1, "right")], "{bytes_max}");
        }
    }
}
