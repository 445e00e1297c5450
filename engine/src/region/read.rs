//! Serves the pages of a scan. All pages of one scan read at the same sequence.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use bytes::Bytes;

use super::Region;
use crate::catalog::TableDef;
use crate::disk::Disk;
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::protocol::region::{ScanAnswer, ScanRequest};
use crate::raft::{Change, Machine as _};
use crate::storage::merge::{Limit, Page, uncomputable};
use crate::storage::rows::Rows;
use crate::storage::scan::Scan;
use crate::storage::sst::{BlockCache, Sst};
use crate::storage::version::Version;
use crate::types::{LogId, ReadOrder, Sequence, encode_batch};

/// Batches on one page of a scan.
const PAGE_BATCHES: usize = 16;

/// The most bytes that encoding adds for each column, and once more for the batch.
const BESIDE_CELLS: usize = 256;

impl Region {
    /// Reads one page. The caller must have checked that this replica is current enough for the read.
    pub(super) async fn page(&self, request: ScanRequest) -> Result<ScanAnswer> {
        self.check_ready()?;
        // Read the sequence first, so that the version has all rows up to it.
        let visible = self.visible();
        if request.upto.is_none() {
            self.check_open()?;
        }
        // A later page has the sequence of the first. By now that may lie in merged spans of errors.
        if request.after.is_none() || request.upto.is_none() {
            self.check_health(request.upto.unwrap_or(visible).min(visible))?;
        }
        self.page_of(self.version(), visible, request).await
    }

    /// Reads one page of a suspended replica, even of a view that is not ready. It opens the files again on `disk`.
    pub(crate) async fn inspect(&self, request: ScanRequest, disk: &dyn Disk) -> Result<ScanAnswer> {
        let visible = self.visible();
        let mut version = Version::clone(&self.version());
        let blocks = BlockCache::new(0);
        for sst in version.ssts.values_mut() {
            let meta = sst.meta().clone();
            let opened = Sst::open(disk, &self.spec.folder, meta.clone(), &blocks).await;
            *sst = Arc::new(opened.unwrap_or_else(|err| Sst::unreadable(meta, err)));
        }
        self.page_of(Arc::new(version), visible, ScanRequest { index: None, ..request }).await
    }

    /// Applies entries to a closed replica, in memory only. It skips those that it has.
    pub(crate) async fn replay_closed(&self, entries: Vec<(LogId, Option<Bytes>)>) -> Result<()> {
        let damaged = |message| Error::Damaged { file: self.spec.folder.clone(), message };
        for (id, command) in entries {
            let next = self.status().applied.map_or(0, |applied| applied.index + 1);
            if id.index > next {
                return Err(damaged(format!("entry {next} is missing")));
            } else if id.index == next {
                match self.apply(id, command.map_or(Change::Blank, Change::Command)).await {
                    // A closed replica reports damage in this way.
                    Err(Error::Stopped) => return Err(damaged(format!("entry {id} needs a damaged file"))),
                    applied => drop(applied?),
                }
            }
        }
        Ok(())
    }

    /// Reads one page of a closed replica, even of a view that is not ready.
    pub(crate) async fn scan_closed(&self, request: ScanRequest) -> Result<ScanAnswer> {
        self.page_of(self.version(), self.visible(), ScanRequest { index: None, ..request }).await
    }

    /// The table as of the last applied entry.
    pub(crate) fn applied_table(&self) -> Arc<TableDef> {
        self.state.lock().table.clone()
    }

    async fn page_of(&self, version: Arc<Version>, visible: Sequence, mut request: ScanRequest) -> Result<ScanAnswer> {
        let upto = self.sequence_of(&version, visible, &request)?;

        // Half a frame of cells leaves room for what the encoding adds.
        let options = &self.engine.options;
        let bytes = usize::try_from(options.rpc_frame_bytes / 2).unwrap_or(usize::MAX);
        if let ReadOrder::Ascending | ReadOrder::Descending = request.order {
            if let Some(page) = Box::pin(self.ordered_page(&version, &request, upto, bytes)).await? {
                let batches = encoded(page.batches.into_iter().map(|rows| rows.batch).collect(), bytes)?;
                let (rows, next, order) = (page.rows as u64, page.next, request.order);
                return Ok(ScanAnswer { batches, rows, sequence: upto, next, order });
            }
            (request.order, request.after, request.page_rows) = (ReadOrder::Slices, None, 0);
        }

        let rows = match request.page_rows {
            0 => usize::MAX,
            rows => usize::try_from(rows).unwrap_or(usize::MAX),
        };
        let batch_rows = usize::try_from(options.scan_batch_rows).unwrap_or(usize::MAX).min(rows);
        // Bound the latency of a very selective scan.
        let taken = batch_rows.saturating_mul(16);

        // A scan goes on within a time slice only if its first page could not use the index.
        let has_given_up = matches!(request.order, ReadOrder::Within(..));
        let only = match request.index.filter(|_| request.since.is_none() && !request.include_deleted && !has_given_up)
        {
            Some(index) => self.find(&version, index, &request.predicates, upto).await?,
            None => None,
        };
        let scan = Scan {
            columns: request.columns,
            predicates: request.predicates,
            upto,
            after: request.after,
            include_deleted: request.include_deleted,
            only,
        };
        if let Some(since) = request.since {
            return self.scan_changes(&version, since, &scan, Limit { rows: batch_rows, bytes, taken }).await;
        }

        // Each page seeks and fetches whole column chunks, so large pages are cheaper.
        let rows = rows.min(batch_rows.saturating_mul(PAGE_BATCHES));
        let limit = Limit { rows, bytes, taken };
        if !request.with_sequence && !request.include_deleted {
            // An index finds too few rows for time slices to pay off.
            let order =
                if scan.only.is_some() && request.order == ReadOrder::Slices { ReadOrder::Keys } else { request.order };
            let page = version.columns(&scan, order, batch_rows, limit).await?;
            let batches = encoded(page.batches, bytes)?;
            let (rows, next, order) = (page.rows as u64, page.next, page.order);
            return Ok(ScanAnswer { batches, rows, sequence: upto, next, order });
        }

        let page = version.scan(&scan, batch_rows)?.page(limit).await?;
        let versions = |rows: &Rows| rows.with_version_columns(request.with_sequence, request.include_deleted);
        Ok(ScanAnswer {
            batches: encoded(page.batches.iter().map(versions).collect(), bytes)?,
            rows: page.rows as u64,
            sequence: upto,
            next: page.next,
            order: ReadOrder::Keys,
        })
    }

    /// The sequence at which `request` reads. Fails if `version` cannot serve it.
    fn sequence_of(&self, version: &Version, visible: Sequence, request: &ScanRequest) -> Result<Sequence> {
        let upto = request.upto.unwrap_or(visible);
        self.check_version(version, request, upto)?;
        if upto > visible {
            let what = format!("replica {} of region {} has not applied {upto} yet", self.spec.replica, self.id);
            return Err(Error::Busy { what });
        }
        if upto < version.readable() {
            return Err(Error::TooOld { region: self.id, oldest: version.readable() });
        }
        Ok(upto)
    }

    /// One page in the order of the row key or of an index. None: the request needs a scan instead.
    async fn ordered_page(
        &self,
        version: &Version,
        request: &ScanRequest,
        upto: Sequence,
        bytes: usize,
    ) -> Result<Option<Page>> {
        if request.since.is_some() || request.with_sequence || request.include_deleted {
            return Ok(None);
        }
        let options = &self.engine.options;
        let batch_rows = usize::try_from(options.scan_batch_rows).unwrap_or(usize::MAX);
        let most = batch_rows.saturating_mul(PAGE_BATCHES);
        let rows = usize::try_from(request.page_rows).ok().filter(|rows| (1..most).contains(rows)).unwrap_or(most);
        let limit = Limit { rows, bytes, taken: most };
        let is_descending = request.order == ReadOrder::Descending;
        let scan =
            Scan { columns: request.columns.clone(), predicates: request.predicates.clone(), upto, ..Scan::default() };
        let after = request.after.clone();
        let Some(index) = request.index else {
            return version.ordered(&Scan { after, ..scan }, is_descending, batch_rows, limit).await.map(Some);
        };

        // A reader's pages grow while its conditions reject their rows. At some size a scan is cheaper than the
        // lookups.
        let served = self.index_scan(version, index, &request.predicates, upto);
        let Some((tree, of_entries)) = served.filter(|_| request.page_rows <= options.index_keys) else {
            return Ok(None);
        };
        let entries = tree.ordered(&Scan { after, ..of_entries }, is_descending, batch_rows, limit).await?;
        let (region, replica, keys) = (self.id, self.spec.replica, entries.rows as u64);
        self.engine.events.emit(|| Event::IndexUsed { region, replica, index, keys });
        version.rows_of_entries(entries, scan, is_descending, batch_rows, bytes).await.map(Some)
    }

    /// One page of the changes after `since`.
    async fn scan_changes(&self, version: &Version, since: Sequence, scan: &Scan, limit: Limit) -> Result<ScanAnswer> {
        if since > scan.upto {
            let message = format!("the changes after {since} were requested as of the earlier sequence {}", scan.upto);
            return Err(Error::invalid(Invalid::Request, message));
        }
        if since < version.readable() {
            return Err(Error::TooOld { region: self.id, oldest: version.readable() });
        }
        let page = version.changes(Some(since), scan, limit, limit.rows).await?;
        let rows = page.keys.len() as u64;
        let batches = if rows == 0 { Vec::new() } else { vec![encode_batch(&page.batch)] };
        Ok(ScanAnswer { batches, rows, sequence: scan.upto, next: page.next, order: ReadOrder::Keys })
    }
}

/// Encodes a page's batches. `room` is the space for the encoding's overhead.
fn encoded(batches: Vec<RecordBatch>, room: usize) -> Result<Vec<Bytes>> {
    // Each batch adds headers and padding. Combine the batches if that would not fit.
    let beside = |batch: &RecordBatch| BESIDE_CELLS * (1 + batch.num_columns());
    let batches = match batches.first() {
        Some(first) if batches.iter().map(beside).sum::<usize>() > room => {
            vec![concat_batches(&first.schema(), &batches).map_err(uncomputable)?]
        }
        _ => batches,
    };
    Ok(batches.iter().map(encode_batch).collect())
}
