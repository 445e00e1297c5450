//! Sorts encoded keys. Most comparisons are of one number, and follow no pointer.

use super::entry::Item;
use super::gather::start;

/// One number holds so many bytes of a key, and then its position.
const PREFIX: usize = 12;

/// The positions below `count`, in the order of their keys. Equal keys keep their order.
pub(super) fn key_order<'a>(count: usize, key: impl Fn(usize) -> &'a [u8]) -> Vec<u32> {
    let packed = |at: usize| u128::from_be_bytes(start(key(at))) >> u32::BITS << u32::BITS | at as u128;
    let mut order: Vec<u128> = (0..count).map(packed).collect();
    order.sort_unstable();

    // No key is a prefix of another, so only longer keys can differ after an equal prefix.
    if (0..count).any(|at| key(at).len() > PREFIX) {
        for tied in order.chunk_by_mut(|a, b| a >> u32::BITS == b >> u32::BITS) {
            tied.sort_by_key(|packed| key(*packed as u32 as usize));
        }
    }
    order.into_iter().map(|packed| packed as u32).collect()
}

/// `items` in the order of their groups. Those of one group keep their order.
pub(super) fn sorted<'a>(items: &[Item<'a>]) -> Vec<Item<'a>> {
    key_order(items.len(), |at| items[at].0).into_iter().map(|at| items[at as usize]).collect()
}
