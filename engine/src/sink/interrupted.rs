//! Decides what a pass does with a marked key that has neither a row nor a claim. Pure.
//!
//! Usually no message of it was sent. But an earlier attempt may have sent a value without logging its claim. So the
//! key keeps its mark until an audit has read what the partition has got since the last complete pass.
//!
//! That value may also be on its way still. A batch of the new epoch fences it: another row, or else the deletion of a
//! held key that no other producer has.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::protocol::sink::{Due, Ledger, Tail};

/// So many held keys of a partition are candidates for its fence.
const CANDIDATES_MAX: usize = 64;

/// The search for the batches of earlier attempts. It ends with the first complete pass.
pub(super) struct Interrupted {
    /// By partition: no such batch lies before this offset.
    settled: BTreeMap<u32, u64>,
    /// The partitions that needed an audit, and whether it has ended.
    audits: BTreeMap<u32, bool>,
    /// By partition: the shortest held keys, with their lengths. A longer one may be too large for the topic.
    candidates: BTreeMap<u32, BTreeSet<(usize, Bytes)>>,
}

/// What the held keys of a partition need from its audit.
pub(super) struct Held {
    /// It must read from this offset on.
    pub since: u64,
    /// It may delete one of these keys to fence the partition.
    pub candidates: BTreeSet<Bytes>,
}

impl Interrupted {
    pub(crate) fn since(settled: BTreeMap<u32, u64>) -> Interrupted {
        Interrupted { settled, audits: BTreeMap::new(), candidates: BTreeMap::new() }
    }

    /// Whether the partition has had no such key yet.
    pub(crate) fn is_new(&self, partition: u32) -> bool {
        !self.audits.contains_key(&partition)
    }

    /// Whether such a key must keep its mark. The first one of a partition adds the audit to `ledger`.
    pub(crate) fn holds(&mut self, partition: u32, key: &Bytes, ledger: &mut Ledger) -> bool {
        let candidates = self.candidates.entry(partition).or_default();
        candidates.insert((key.len(), key.clone()));
        if candidates.len() > CANDIDATES_MAX {
            candidates.pop_last();
        }

        let has_ended = self.audits.entry(partition).or_insert_with(|| {
            ledger.doubt(partition, Due::After(self.settled.get(&partition).copied().unwrap_or(0)));
            // Without a row that fences it, the batch may also arrive after the audit.
            ledger.tails.entry(partition).or_insert(Tail::at(0, None, false)).is_fenced = false;
            false
        });
        !*has_ended
    }

    /// The offset from which a held key needs the partition to be read. None: no key waits for it.
    pub(crate) fn needs(&self, partition: u32) -> Option<u64> {
        (self.audits.get(&partition) == Some(&false)).then(|| self.settled.get(&partition).copied().unwrap_or(0))
    }

    /// The partitions whose keys wait for an audit.
    pub(crate) fn held(&self) -> BTreeMap<u32, Held> {
        let held = |(partition, keys): (&u32, &BTreeSet<(usize, Bytes)>)| {
            let candidates = keys.iter().map(|(_, key)| key.clone()).collect();
            Some((*partition, Held { since: self.needs(*partition)?, candidates }))
        };
        self.candidates.iter().filter_map(held).collect()
    }

    pub(crate) fn record_audit(&mut self, partition: u32) {
        self.audits.entry(partition).and_modify(|has_ended| *has_ended = true);
    }
}
