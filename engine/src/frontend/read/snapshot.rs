//! The state that one statement reads: one sequence for each region, and one value of `now()`.
//!
//! By default, a statement that scans a view or several regions has all its sequences from a
//! [cut](crate::frontend::cut). Otherwise a region's sequence is that of its first page. If several scans read the
//! region, the sequence is fixed before any of them starts, or a subquery could see a write that the outer scan missed.
//!
//! UPDATE and DELETE read conflicting rows again at the newest sequence. Their other reads [keep](Snapshot::kept) the
//! old sequences, so that they do not see the statement's own writes.
//!
//! A streamed result cannot restart, and a view that is replaced meanwhile refuses new reads. So a stream without a
//! cut [reserves](Snapshot::reserve_views) a sequence in each region of a view that it has not read yet.
//!
//! A [stale read](super::scan) of tables has its own moment for each scan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::catalog::{RegionDef, TableDef};
use crate::error::Result;
use crate::frontend::Frontend;
use crate::frontend::cut::{Cut, LastCut, Taking, Wanted};
use crate::frontend::deadline::Deadline;
use crate::frontend::route::Routes;
use crate::frontend::write::another_table;
use crate::task::try_join_all;
use crate::types::{RegionId, Sequence, Timestamp};

/// The sequences and the time at which a statement reads.
#[derive(Debug)]
pub(in crate::frontend) struct Snapshot {
    now: Timestamp,
    is_kept: bool,
    cutting: Mutex<Cutting>,
    /// Rows have reached the client.
    is_streaming: AtomicBool,
    regions: Mutex<BTreeMap<RegionId, Reading>>,
    /// The table that each name in its queries refers to.
    tables: Mutex<BTreeMap<String, Arc<TableDef>>>,
}

/// Whether a statement reads at a cut.
#[derive(Clone, Debug)]
enum Cutting {
    Never,
    /// It does if its scans need one.
    Open(LastCut),
    Begun(LastCut, Taking),
    Given(Arc<Cut>),
}

/// How a region is read.
#[derive(Debug, Default)]
struct Reading {
    /// The number of scans planned so far.
    scans: usize,
    /// The region's table and its position there, once a scan is planned.
    place: Option<(Arc<TableDef>, usize)>,
    /// The sequence to read at, once it is fixed.
    upto: Option<Sequence>,
    /// The sequence to read at if the view is replaced before the first page. Otherwise it is not used, because it can
    /// expire while the client reads other regions.
    reserved: Option<Sequence>,
}

impl Reading {
    fn is_view(&self) -> bool {
        self.planned().is_some_and(|(table, _)| table.view.is_some())
    }

    fn planned(&self) -> Option<(&TableDef, &RegionDef)> {
        self.place.as_ref().map(|(table, at)| (table.as_ref(), &table.regions[*at]))
    }
}

impl Snapshot {
    /// The snapshot of a statement that reads each region as it is.
    pub(crate) fn new(now: Timestamp) -> Snapshot {
        Snapshot {
            now,
            is_kept: false,
            cutting: Mutex::new(Cutting::Never),
            is_streaming: AtomicBool::new(false),
            regions: Mutex::default(),
            tables: Mutex::default(),
        }
    }

    /// The snapshot of a statement that reads all regions at one moment.
    pub(crate) fn of_one_moment(now: Timestamp, last_cut: LastCut) -> Snapshot {
        Snapshot { cutting: Mutex::new(Cutting::Open(last_cut)), ..Snapshot::new(now) }
    }

    /// The snapshot of a statement that reads at `cut`.
    pub(crate) fn at(now: Timestamp, cut: Arc<Cut>) -> Snapshot {
        Snapshot { cutting: Mutex::new(Cutting::Given(cut)), ..Snapshot::new(now) }
    }

    /// A snapshot that is fixed at these sequences.
    pub(crate) fn as_of(now: Timestamp, upto: BTreeMap<RegionId, Sequence>) -> Snapshot {
        let reading = |(region, upto)| (region, Reading { upto: Some(upto), ..Reading::default() });
        let regions = Mutex::new(upto.into_iter().map(reading).collect());
        Snapshot { is_kept: true, regions, ..Snapshot::new(now) }
    }

    /// A copy that cannot restart. Reading it fails if its versions were dropped.
    pub(crate) fn kept(&self) -> Snapshot {
        let known = self.regions().iter().filter_map(|(region, reading)| Some((*region, reading.upto?))).collect();
        let tables = self.tables.lock().clone();
        let cutting = Mutex::new(self.cut().map_or(Cutting::Never, Cutting::Given));
        Snapshot { tables: Mutex::new(tables), cutting, ..Snapshot::as_of(self.now, known) }
    }

    /// Binds `name` to `table`, and returns the definition to read. A kept snapshot has no sequences for the siblings of a
    /// later split, so it goes on with the regions that it knows. It fails if it has bound the name to another table.
    pub(crate) fn bind(&self, name: &str, table: Arc<TableDef>) -> Result<Arc<TableDef>> {
        let mut tables = self.tables.lock();
        match tables.get(name).filter(|_| self.is_kept) {
            Some(before) if before.id != table.id => Err(another_table(name)),
            Some(before) if before.regions.len() < table.regions.len() => Ok(before.clone()),
            _ => Ok(tables.entry(name.to_string()).insert_entry(table).get().clone()),
        }
    }

    /// The name of the table of `region`, if the snapshot reads it with a schema from before `version`.
    pub(crate) fn outdated_table(&self, region: RegionId, version: u64) -> Option<String> {
        let tables = self.tables.lock();
        let is_outdated = |table: &&Arc<TableDef>| table.id == region.table() && table.schema.version < version;
        tables.values().find(is_outdated).map(|table| table.name.clone())
    }

    /// What `now()` is in the statement.
    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Whether the snapshot is fixed, and cannot restart.
    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// The cut at which it reads, once that is taken.
    pub(crate) fn cut(&self) -> Option<Arc<Cut>> {
        match &*self.cutting() {
            Cutting::Never | Cutting::Open(_) => None,
            Cutting::Begun(_, taking) => taking.cut.peek()?.clone().ok(),
            Cutting::Given(cut) => Some(cut.clone()),
        }
    }

    /// Begins the cut, if the planned scans need one. None: they do not, or the cut was given.
    pub(crate) fn taking(&self, frontend: &Frontend, deadline: Deadline) -> Option<Taking> {
        let mut cutting = self.cutting();
        if let Cutting::Open(last) = &*cutting {
            let regions = self.regions();
            if regions.len() > 1 || regions.values().any(Reading::is_view) {
                let mut wanted = Wanted::default();
                regions.values().filter_map(Reading::planned).for_each(|(table, region)| wanted.add(table, region));
                *cutting = Cutting::Begun(last.clone(), last.begin_next(frontend, wanted, deadline));
            }
        }
        if let Cutting::Begun(_, taking) = &*cutting { Some(taking.clone()) } else { None }
    }

    /// The staleness of its scans, in a session that allows `staleness`. A cut has used that up.
    pub(crate) fn staleness(&self, staleness: Duration) -> Duration {
        if self.cut().is_some() { Duration::ZERO } else { staleness }
    }

    /// Notes that rows go to the client, so that the statement can no longer start again.
    pub(crate) fn start_streaming(&self) {
        self.is_streaming.store(true, Ordering::Relaxed);
    }

    /// Whether the statement can start again without its client noticing.
    pub(crate) fn can_restart(&self) -> bool {
        !self.is_kept && !self.is_streaming.load(Ordering::Relaxed)
    }

    /// A scan was planned of the region at the position `at` of `table`.
    pub(crate) fn planned(&self, table: &Arc<TableDef>, at: usize) {
        let mut regions = self.regions();
        let reading = regions.entry(table.regions[at].id).or_default();
        reading.scans += 1;
        reading.place.get_or_insert_with(|| (table.clone(), at));
    }

    /// Begins the cut, or else fixes the moments of the regions that several scans read.
    pub(crate) async fn settle(&self, frontend: &Frontend, deadline: Deadline) -> Result<()> {
        self.taking(frontend, deadline);
        for (region, sequence) in self.newest(|reading| reading.scans > 1, frontend.routes(), deadline).await? {
            self.note(region, sequence);
        }
        Ok(())
    }

    /// Reserves a sequence in each region of a view that has not been read yet.
    pub(crate) async fn reserve_views(&self, routes: &Routes, deadline: Deadline) -> Result<()> {
        for (region, sequence) in self.newest(Reading::is_view, routes, deadline).await? {
            self.regions().entry(region).or_default().reserved = Some(sequence);
        }
        Ok(())
    }

    /// Fixes the region at its reserved sequence. Returns false if it has none.
    pub(crate) fn use_reserved(&self, region: RegionId) -> bool {
        let reserved = self.regions().get(&region).and_then(|reading| reading.reserved);
        if let Some(sequence) = reserved {
            self.note(region, sequence);
        }
        reserved.is_some()
    }

    /// The newest sequence of each wanted region that is not fixed yet.
    async fn newest(
        &self,
        is_wanted: fn(&Reading) -> bool,
        routes: &Routes,
        deadline: Deadline,
    ) -> Result<Vec<(RegionId, Sequence)>> {
        if matches!(*self.cutting(), Cutting::Begun(..) | Cutting::Given(_)) {
            return Ok(Vec::new());
        }
        let is_open = |reading: &&Reading| is_wanted(reading) && reading.upto.is_none();
        let open: Vec<RegionDef> =
            self.regions().values().filter(is_open).filter_map(|reading| Some(reading.planned()?.1.clone())).collect();
        let moments = try_join_all(open.iter().map(|region| routes.moment(region, deadline))).await?;
        Ok(open.iter().zip(moments).map(|(region, moment)| (region.id, moment.sequence)).collect())
    }

    /// At which sequence the region is read; none: as it is now.
    pub(crate) fn upto(&self, region: RegionId) -> Option<Sequence> {
        let of_cut = self.cut().and_then(|cut| cut.sequences.get(&region).copied());
        of_cut.or_else(|| self.regions().get(&region)?.upto)
    }

    /// The region was read at that sequence.
    pub(crate) fn note(&self, region: RegionId, sequence: Sequence) {
        self.regions().entry(region).or_default().upto.get_or_insert(sequence);
    }

    /// Whether the snapshot needs versions before `oldest`, which the region has dropped.
    pub(crate) fn lacks(&self, region: RegionId, oldest: Sequence) -> bool {
        self.upto(region) < Some(oldest) && self.regions().get(&region).is_some_and(|reading| reading.scans > 0)
    }

    /// Forgets the sequences, so that the statement can restart. Returns false if the snapshot is kept, or was given
    /// its cut.
    pub(crate) fn try_begin_anew(&self) -> bool {
        let mut cutting = self.cutting();
        match &*cutting {
            _ if self.is_kept => return false,
            Cutting::Given(_) => return false,
            Cutting::Begun(last, _) => *cutting = Cutting::Open(last.clone()),
            Cutting::Never | Cutting::Open(_) => {}
        }
        self.regions().clear();
        true
    }

    /// Lock it before `regions`.
    fn cutting(&self) -> MutexGuard<'_, Cutting> {
        self.cutting.lock()
    }

    fn regions(&self) -> MutexGuard<'_, BTreeMap<RegionId, Reading>> {
        self.regions.lock()
    }
}
