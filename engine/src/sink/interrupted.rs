//! Decides what a pass does with a marked key that has neither a row nor a claim. Pure.
//!
//! Usually no message of it was sent. But an earlier attempt may have sent a value without logging its claim. So the
//! key keeps its mark until an audit has read what the partition has got since the last complete pass.

use std::collections::BTreeMap;

use crate::protocol::sink::{Due, Ledger, Tail};

/// The search for the batches of earlier attempts. It ends with the first complete pass.
pub(super) struct Interrupted {
    /// By partition: no such batch lies before this offset.
    settled: BTreeMap<u32, u64>,
    /// The partitions that needed an audit, and whether it has ended.
    audits: BTreeMap<u32, bool>,
}

impl Interrupted {
    pub fn since(settled: BTreeMap<u32, u64>) -> Interrupted {
        Interrupted { settled, audits: BTreeMap::new() }
    }

    /// Whether the partition has had no such key yet.
    pub fn is_new(&self, partition: u32) -> bool {
        !self.audits.contains_key(&partition)
    }

    /// Whether such a key must keep its mark. The first one of a partition adds the audit to `ledger`.
    pub fn holds(&mut self, partition: u32, ledger: &mut Ledger) -> bool {
        let has_ended = self.audits.entry(partition).or_insert_with(|| {
            ledger.doubt(partition, Due::After(self.settled.get(&partition).copied().unwrap_or(0)));
            // Without a row that fences it, the batch may also arrive after the audit.
            ledger.tails.entry(partition).or_insert(Tail::at(0, None, false)).is_fenced = false;
            false
        });
        !*has_ended
    }

    /// The offset from which a held key needs the partition to be read. None: no key waits for it.
    pub fn needs(&self, partition: u32) -> Option<u64> {
        (self.audits.get(&partition) == Some(&false)).then(|| self.settled.get(&partition).copied().unwrap_or(0))
    }

    pub fn record_audit(&mut self, partition: u32) {
        self.audits.entry(partition).and_modify(|has_ended| *has_ended = true);
    }
}
