//! What a statement reads: each region as it was at one moment, however often the statement names its table; and what time it is.
//!
//! The moment of a region is that at which its first page is read. Where several scans of the statement read it, as a subquery beside
//! the rows that are to be deleted, it is asked for before any of them begins: otherwise the one would see what was written after the
//! other, and the statement do what it does at no moment. UPDATE and DELETE read rows that others changed once more, as they are by
//! then; all else they read is [kept](Snapshot::kept), for some of what they write is there already.
//!
//! Not here: several regions at the same moment. There is none. Nor rows that [may be old](super::scan): each scan takes what it gets.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::deadline::Deadline;
use super::route::Routes;
use crate::catalog::RegionDef;
use crate::error::Result;
use crate::task::try_join_all;
use crate::types::{RegionId, Sequence, TableId, Timestamp};

/// See the module.
#[derive(Debug)]
pub(super) struct Snapshot {
    now: Timestamp,
    is_kept: bool,
    regions: Mutex<BTreeMap<RegionId, Reading>>,
    /// What the names in its queries stand for.
    tables: Mutex<BTreeMap<String, TableId>>,
}

/// How a region is read.
#[derive(Debug, Default)]
struct Reading {
    /// The scans that read it, as far as they are planned.
    scans: usize,
    /// Where it is, if there are any.
    def: Option<RegionDef>,
    /// Once that is known.
    upto: Option<Sequence>,
}

impl Snapshot {
    /// Of a statement that begins now.
    pub fn new(now: Timestamp) -> Snapshot {
        Snapshot { now, is_kept: false, regions: Mutex::default(), tables: Mutex::default() }
    }

    /// What was there at these sequences, and nothing else.
    pub fn as_of(now: Timestamp, upto: BTreeMap<RegionId, Sequence>) -> Snapshot {
        let reading = |(region, upto)| (region, Reading { upto: Some(upto), ..Reading::default() });
        let regions = Mutex::new(upto.into_iter().map(reading).collect());
        Snapshot { now, is_kept: true, regions, tables: Mutex::default() }
    }

    /// The same for whoever reads again, also when some of it is gone: that is an error then.
    pub fn kept(&self) -> Snapshot {
        let known = self.regions().iter().filter_map(|(region, reading)| Some((*region, reading.upto?))).collect();
        let tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Snapshot { tables: Mutex::new(tables), ..Snapshot::as_of(self.now, known) }
    }

    /// The statement reads that table by this name. Not if it read another one before, and keeps to that.
    pub fn reads(&self, name: &str, table: TableId) -> bool {
        let mut tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        let before = tables.insert(name.to_string(), table);
        !self.is_kept || before.is_none_or(|before| before == table)
    }

    /// What `now()` is in the statement.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Whether it is one of before.
    pub fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// A scan of `region` was planned.
    pub fn planned(&self, region: &RegionDef) {
        let mut regions = self.regions();
        let reading = regions.entry(region.id).or_default();
        reading.scans += 1;
        reading.def.get_or_insert_with(|| region.clone());
    }

    /// Fixes the moments of the regions that several scans read.
    pub async fn settle(&self, routes: &Routes, deadline: Deadline) -> Result<()> {
        let is_open = |reading: &&Reading| reading.scans > 1 && reading.upto.is_none();
        let open: Vec<RegionDef> =
            self.regions().values().filter(is_open).filter_map(|reading| reading.def.clone()).collect();
        let asked = open.iter().map(|region| routes.moment(region, deadline));
        for (region, moment) in open.iter().zip(try_join_all(asked).await?) {
            self.note(region.id, moment.sequence);
        }
        Ok(())
    }

    /// At which sequence the region is read; none: as it is now.
    pub fn upto(&self, region: RegionId) -> Option<Sequence> {
        self.regions().get(&region).and_then(|reading| reading.upto)
    }

    /// The region was read at that sequence.
    pub fn note(&self, region: RegionId, sequence: Sequence) {
        self.regions().entry(region).or_default().upto.get_or_insert(sequence);
    }

    /// Whether a scan read what the region does not have any more: it can be read from `oldest` on.
    pub fn lacks(&self, region: RegionId, oldest: Sequence) -> bool {
        self.regions().get(&region).is_some_and(|reading| reading.scans > 0 && reading.upto < Some(oldest))
    }

    /// What was read is gone: everything is read anew, unless it is kept. Says whether it is.
    pub fn try_begin_anew(&self) -> bool {
        if !self.is_kept {
            self.regions().clear();
        }
        !self.is_kept
    }

    fn regions(&self) -> MutexGuard<'_, BTreeMap<RegionId, Reading>> {
        self.regions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
