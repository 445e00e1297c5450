//! What a listener sees of the pages that fills read.

use crate::types::{IndexId, LegId, Position, RegionId, Sequence};

/// The place of a [`FillPageRead`](super::Event::FillPageRead).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FillPage<'a> {
    /// The region that was read.
    pub region: RegionId,
    /// The fill.
    pub reader: PageReader,
    /// The page starts after this position. None: at the first row.
    pub after: Option<&'a Position>,
    /// The next page starts after this position. None: this is the last one.
    pub next: Option<&'a Position>,
    /// The number of rows, or of their changes.
    pub rows: u64,
}

/// The fill that read a [`FillPage`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum PageReader {
    /// A leg of a view.
    #[non_exhaustive]
    Leg {
        /// The leg.
        leg: LegId,
        /// The epoch of the attempt.
        epoch: u64,
        /// The start of the window. None in the first round.
        since: Option<Sequence>,
        /// The end of the window.
        upto: Sequence,
    },
    /// The backfill of an index.
    #[non_exhaustive]
    Index {
        /// The index.
        index: IndexId,
        /// The term of the leader.
        term: u64,
    },
}
