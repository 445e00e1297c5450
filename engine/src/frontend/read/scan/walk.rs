//! Reads a region in the order of its row key or of an index, until a sort has enough rows.
//!
//! # Invariants
//!
//! * A walk stops only when enough of the region's *own* rows have passed the filters, and no unread row ties with
//!   them. The first rows of the table are then among those that the regions have returned.
//! * All pages of a region are read at one sequence, and their positions are keys. So any replica can serve the next
//!   one.
//! * A region may answer any page of an index with a scan instead. All its rows are then returned, each of them once.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use futures::StreamExt;
use futures::stream::BoxStream;

use super::RegionScan;
use super::access::Access;
use crate::catalog::RegionDef;
use crate::error::Result;
use crate::protocol::region::{ScanAnswer, ScanRequest};
use crate::types::{IndexId, Key, Position, Predicate, ReadOrder, Sequence, encode_keys};

/// Each page asks for this many times the rows of the one before.
const GROWTH: u64 = 8;

/// An order to read in, and where to stop.
#[derive(Clone, Debug)]
pub(super) struct Walk {
    /// None: the row key.
    pub index: Option<(IndexId, String)>,
    /// The columns of the index's entries.
    pub entry: Vec<String>,
    /// The first column that varies.
    pub column: String,
    pub is_descending: bool,
    /// The rows are read in these parts. Each may have a further predicate.
    pub parts: Vec<Option<Predicate>>,
    /// If the sort has further keys: the positions in the output of those that the walk has.
    pub ties: Vec<usize>,
    /// How many rows must pass.
    pub rows: usize,
}

impl Walk {
    pub(super) fn new(access: &Access, column: &str, is_descending: bool, rows: usize) -> Walk {
        let entry = match access.index {
            Some(_) => access.columns.iter().map(|column| column.name.clone()).collect(),
            None => Vec::new(),
        };
        let (index, column) = (access.named_index(), column.to_string());
        Walk { index, entry, column, is_descending, parts: vec![None], ties: Vec::new(), rows: rows.max(1) }
    }

    /// Turns the request for `all` rows into that for the first page of a part.
    pub(super) fn request(&self, part: usize, mut all: ScanRequest) -> ScanRequest {
        all.predicates.extend(self.parts[part].clone());
        // One more row shows that the last one has no tie.
        let page_rows = (self.rows as u64).saturating_add(u64::from(!self.ties.is_empty()));
        ScanRequest { order: self.order(), index: self.index.as_ref().map(|(index, _)| *index), page_rows, ..all }
    }

    fn order(&self) -> ReadOrder {
        if self.is_descending { ReadOrder::Descending } else { ReadOrder::Ascending }
    }
}

impl fmt::Display for Walk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} by {}", if self.is_descending { "last" } else { "first" }, self.rows, self.column)?;
        self.index.iter().try_for_each(|(_, name)| write!(f, " in index {name}"))
    }
}

/// The rows of the walks of `scan` in the region at the position `at`. `first` is the first page of the first walk.
pub(super) fn walked(scan: Arc<RegionScan>, at: usize, first: ScanAnswer) -> BoxStream<'static, Result<RecordBatch>> {
    let walker = Walker {
        before: scan.passed.load(Ordering::Relaxed),
        scan,
        region: at,
        sequence: first.sequence,
        first: Some(first),
        walk: 0,
        parts: 0,
        part: Part::default(),
    };
    let next = async |mut walker: Walker| Ok(walker.next().await?.map(|rows| (rows, walker)));
    futures::stream::try_unfold(walker, next).boxed()
}

/// The progress in one region.
struct Walker {
    scan: Arc<RegionScan>,
    region: usize,
    sequence: Sequence,
    /// The answer to the first request, which was sent beside those of other regions.
    first: Option<ScanAnswer>,
    /// The position of the current walk.
    walk: usize,
    /// The scan's count of passed rows when that walk began.
    before: usize,
    /// How many of its parts have begun.
    parts: usize,
    part: Part,
}

/// The progress in one part of a walk.
#[derive(Default)]
struct Part {
    /// None: the last page was read.
    next: Option<ScanRequest>,
    /// The rows that were read and not returned yet.
    pieces: VecDeque<Piece>,
    /// The [ties](Walk::ties) of the last returned row.
    last: Key,
    /// The region has changed to a scan, so the rows are in no order.
    is_scanned: bool,
    /// The position in the index up to which the rows were returned before that scan.
    returned: Option<Position>,
}

/// Some consecutive rows, and the [ties](Walk::ties) of the first and the last.
struct Piece {
    rows: RecordBatch,
    first: Key,
    last: Key,
}

impl Walker {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        let scan = self.scan.clone();
        let region = &scan.source.table.regions[self.region];
        while let Some(walk) = scan.walks.get(self.walk) {
            // The operators above have dealt with all earlier rows before they ask for more.
            let passed = scan.passed.load(Ordering::Relaxed);
            let has_enough = passed - self.before >= walk.rows;

            if has_enough && self.part.can_stop(walk) || self.part.is_over() && self.parts == walk.parts.len() {
                (self.walk, self.before, self.parts, self.part) = (self.walk + 1, passed, 0, Part::default());
            } else if let Some(piece) = self.part.pieces.pop_front() {
                self.part.last = piece.last;
                return Ok(Some(piece.rows));
            } else if let Some(request) = self.part.next.take() {
                self.read(walk, region, request).await?;
            } else {
                let all = ScanRequest { upto: Some(self.sequence), ..scan.request(region) };
                self.part = Part { next: Some(walk.request(self.parts, all)), ..Part::default() };
                self.parts += 1;
            }
        }
        Ok(None)
    }

    async fn read(&mut self, walk: &Walk, region: &RegionDef, request: ScanRequest) -> Result<()> {
        let page = match self.first.take() {
            Some(first) => first,
            None => self.scan.send(region, request.clone()).await?,
        };
        let part = &mut self.part;
        if !part.is_scanned && page.order != walk.order() {
            (part.is_scanned, part.returned) = (true, request.after.clone());
        }

        let batches = match &part.returned {
            None => self.scan.rows(&page)?,
            Some(returned) => {
                // No position in an index lies among the versions of an entry.
                let place = |key| Position { key, sequence: Sequence(1) };
                let is_new = |key| if walk.is_descending { place(key) < *returned } else { place(key) > *returned };
                self.scan.rows_where(&page, Some((&walk.entry, &is_new)))?
            }
        };
        let ties = if part.is_scanned { &[][..] } else { &walk.ties[..] };
        part.pieces = batches.iter().flat_map(|batch| pieces(batch, ties)).collect();

        let page_rows = if part.is_scanned { 0 } else { request.page_rows.saturating_mul(GROWTH) };
        part.next = page.next.map(|next| ScanRequest { after: Some(next), order: page.order, page_rows, ..request });
        Ok(())
    }
}

impl Part {
    fn is_over(&self) -> bool {
        self.pieces.is_empty() && self.next.is_none()
    }

    /// Whether the sort can take the returned rows before all others of the region.
    fn can_stop(&self, walk: &Walk) -> bool {
        let has_no_tie = walk.ties.is_empty() || self.pieces.front().is_some_and(|next| next.first != self.last);
        self.is_over() || !self.is_scanned && has_no_tie
    }
}

/// Splits sorted `rows` after the ties of the first row, and before those of the last. The walk can stop at those
/// places.
fn pieces(rows: &RecordBatch, ties: &[usize]) -> Vec<Piece> {
    if ties.is_empty() {
        return vec![Piece { rows: rows.clone(), first: Key::default(), last: Key::default() }];
    }
    let keys = encode_keys(rows, ties);
    let second = keys.partition_point(|key| Some(key) == keys.first());
    let last = keys.partition_point(|key| Some(key) != keys.last()).max(second);
    let piece = |(from, to): (usize, usize)| Piece {
        rows: rows.slice(from, to - from),
        first: keys[from].clone(),
        last: keys[to - 1].clone(),
    };
    [(0, second), (second, last), (last, keys.len())].into_iter().filter(|(from, to)| from < to).map(piece).collect()
}
