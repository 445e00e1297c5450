//! The live keys of a topic that an audit has in memory, each with a digest of its value. Pure.
//!
//! A slice is a range of partitions and keys. It gives up its last keys when it is full, and the next slice starts there.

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
    /// Another producer, whose keys the sink deletes.
    Intruder,
    /// Another producer, whose keys stay.
    Neighbour,
}

pub(super) struct Slice {
    after: Option<Place>,
    /// None: the slice reaches the end of the topic.
    upto: Option<Place>,
    /// The keys that the sink must delete unless it has their rows. No digest: another producer wrote the last message.
    live: BTreeMap<Place, Option<Digest>>,
    bytes: usize,
    bytes_max: usize,
}

impl Slice {
    pub fn first(bytes_max: usize) -> Slice {
        Slice { after: None, upto: None, live: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// None: this is the last slice.
    pub fn next(&self) -> Option<Slice> {
        Some(Slice { after: Some(self.upto.clone()?), ..Slice::first(self.bytes_max) })
    }

    pub fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    pub fn touches(&self, partition: u32) -> bool {
        self.after.as_ref().is_none_or(|(first, _)| *first <= partition)
            && self.upto.as_ref().is_none_or(|(last, _)| partition <= *last)
    }

    /// Follows the next message of a partition.
    pub fn record(&mut self, place: Place, value: Option<&[u8]>, author: Author) {
        if !self.covers(&place) {
            return;
        }
        // The message of another producer may be aborted, so it never proves that a key is gone or right.
        match (author, value) {
            (Author::Sink, None) => _ = self.remove(&place),
            (Author::Sink, Some(value)) => self.insert(place, Some(digest_of(value))),
            (Author::Intruder, Some(_)) => self.insert(place, None),
            _ => _ = self.live.entry(place).and_modify(|digest| *digest = None),
        }
    }

    /// Whether the sink must send this row. `is_whole`: its partition was read from the start.
    pub fn take_row(&mut self, place: &Place, value: &[u8], is_whole: bool) -> bool {
        match self.remove(place) {
            Some(found) => found != Some(digest_of(value)),
            None => is_whole && self.covers(place),
        }
    }

    /// A key that no row has claimed.
    pub fn take_leftover(&mut self) -> Option<Place> {
        let place = self.live.keys().next()?.clone();
        self.remove(&place);
        Some(place)
    }

    fn covers(&self, place: &Place) -> bool {
        self.after.as_ref().is_none_or(|after| after < place) && self.upto.as_ref().is_none_or(|upto| place <= upto)
    }

    fn insert(&mut self, (partition, key): Place, digest: Option<Digest>) {
        // A copy, because the key is a part of a whole answer.
        if self.live.insert((partition, Bytes::copy_from_slice(&key)), digest).is_none() {
            self.bytes += key.len() + KEY_OVERHEAD;
        }
        while self.bytes > self.bytes_max && self.live.len() > 1 {
            let ((_, last), _) = self.live.pop_last().expect("it has keys");
            self.bytes -= last.len() + KEY_OVERHEAD;
            self.upto = self.live.keys().next_back().cloned();
        }
    }

    fn remove(&mut self, place: &Place) -> Option<Option<Digest>> {
        let digest = self.live.remove(place)?;
        self.bytes -= place.1.len() + KEY_OVERHEAD;
        Some(digest)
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
                    slice.record(place(partition, key), value.map(str::as_bytes), author);
                }
                sent.extend(rows.iter().filter(|row| slice.take_row(row, b"new", true)).cloned());
                deleted.extend(std::iter::from_fn(|| slice.take_leftover()));
                next = slice.next();
            }
            assert_eq!(sent, [place(0, "lost"), place(0, "stale"), place(1, "overwritten")], "{bytes_max}");
            assert_eq!(deleted, [place(0, "gone"), place(1, "junk"), place(1, "right")], "{bytes_max}");
        }
    }
}
