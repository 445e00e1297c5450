//! Applies the expiry of rows whose TTL has passed.
//!
//! The leader proposes a watermark from the clocks of a quorum (`server::expiry`), so no replica uses its own clock.
//! The entry takes a sequence, and hides the older rows whose time is before the watermark ([`RangeTombstones`]). A row
//! that is written later with such a time stays visible until the next expiry. Compaction drops the hidden rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::command::encode_outcome;
use super::{Region, State};
use crate::error::Result;
use crate::event::Event;
use crate::protocol::region::WriteAnswer;
#[cfg(doc)]
use crate::storage::range::RangeTombstones;
use crate::storage::scan::Scan;
use crate::storage::version::Version;
use crate::types::{Condition, LogId, NodeId, Predicate, Sequence, TimeUnit, Value};

/// The input for choosing a region's next watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The age at which rows expire.
    pub ttl_ms: u64,
    /// The unit of the TIME INDEX.
    pub unit: TimeUnit,
    /// The watermark, if rows have expired.
    pub watermark: Option<i64>,
    /// A lower bound of the times of unexpired rows. `None` if there are none.
    pub earliest: Option<i64>,
    /// The schema version that the TTL belongs to.
    pub schema_version: u64,
    /// The sequence of the last expiry, if nothing was written after it.
    pub idle_since: Option<Sequence>,
}

impl Region {
    /// The state of expiry, if the table has a TTL.
    pub fn expiry(&self) -> Option<Expiry> {
        let version = self.version();
        let rules = &version.rules;
        let (ttl_ms, unit) = (rules.schema.options().ttl_ms?, rules.schema.time_unit()?);
        self.check_not_splitting().ok()?;
        let (watermark, schema_version) = (rules.ranges.watermark(), rules.schema.version);
        let idle_since = rules.ranges.last_expiry().filter(|at| *at == self.visible());
        let earliest = self.earliest_times(&version).into_iter().min();
        Some(Expiry { ttl_ms, unit, watermark, earliest, schema_version, idle_since })
    }

    /// A lower bound of the row times at or after `from`. The search stops early at any time up to `enough`.
    pub(crate) async fn next_time(&self, from: i64, enough: i64) -> Result<Option<i64>> {
        let version = self.version();
        let schema = version.schema();
        let Some(time) = schema.time_index().map(|at| schema.columns()[at].name.clone()) else { return Ok(None) };
        // The files and memtables that begin at `from` or later need no scan.
        let mut earliest = self.earliest_times(&version).into_iter().filter(|time| *time >= from).min();
        let conditions =
            [Some(Condition::GtEq(Value::Timestamp(from))), earliest.map(Value::Timestamp).map(Condition::Lt)];
        let predicates =
            conditions.into_iter().flatten().map(|condition| Predicate { column: time.clone(), condition }).collect();
        let scan = Scan { columns: vec![time], predicates, upto: self.visible(), ..Scan::default() };
        let batch_rows = usize::try_from(self.engine.options.scan_batch_rows).unwrap_or(usize::MAX);
        let mut rows = version.scan(&scan, batch_rows)?;
        while let Some(batch) = rows.next().await? {
            let times = (0..batch.len()).filter_map(|row| match Value::of_cell(batch.batch.column(0), row) {
                Value::Timestamp(time) => Some(time),
                _ => None,
            });
            earliest = times.chain(earliest).min();
            if earliest.is_some_and(|earliest| earliest <= enough) {
                break;
            }
        }
        Ok(earliest)
    }

    /// The earliest time of each memtable and file that has unexpired rows. It may be that of an expired row.
    fn earliest_times(&self, version: &Version) -> Vec<i64> {
        let hidden = version.rules.ranges.upto(self.visible());
        let of_memtables = version.memtables().filter_map(|memtable| memtable.earliest(&hidden));
        let files = version.ssts.values().map(|sst| sst.meta()).filter(|file| !hidden.hides_file(file, true));
        of_memtables.chain(files.filter_map(|file| file.times()).map(|(earliest, _)| earliest)).collect()
    }

    /// The nodes of the voters.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let state = self.state.lock();
        let membership = &state.side.membership;
        let voters = membership.voters.iter().flatten();
        voters.filter_map(|replica| membership.replicas.get(replica).copied()).collect()
    }

    pub(super) fn apply_expire(&self, id: LogId, command: Bytes, schema_version: u64, before: i64) -> Bytes {
        let mut is_done = false;
        let outcome = self.finish(id, command, |state| {
            is_done = state.expire(schema_version, before);
            encode_outcome(&Ok(WriteAnswer { rows: 0, sequence: state.side.sequence }))
        });
        if is_done {
            let (region, replica) = (self.id, self.spec.replica);
            self.engine.events.emit(|| Event::VersionSwapped { region, replica, why: "expiry".into() });
        }
        outcome
    }
}

impl State {
    /// Returns false, and does nothing, if the watermark does not advance or the TTL may have changed.
    fn expire(&mut self, schema_version: u64, before: i64) -> bool {
        let schema = self.version.schema();
        if schema.version != schema_version || self.side.ranges.watermark() >= Some(before) {
            return false;
        }
        let sequence = Sequence(self.side.sequence.0 + 1);
        self.side.sequence = sequence;
        let pinned = self.side.pinned();
        self.side.ranges.expire(sequence, before, pinned);
        let rules = self.side.rules(self.version.schema());
        self.version = Arc::new(self.version.with_rules(rules));
        true
    }
}
