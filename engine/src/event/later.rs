//! The successor of [`Event`](super::Event), whose variants are frozen.

use serde::{Deserialize, Serialize};

use crate::types::{FillPosition, LogId, RegionId, Source};

/// An event that was added later. It reaches [`Listen::on_later_event`](super::Listen::on_later_event) and the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LaterEvent {
    /// A feeder's leader sent a batch again, within one attempt.
    #[non_exhaustive]
    BatchResent {
        /// The feeder region and the leg.
        source: Source,
        /// The region of the view.
        destination: RegionId,
        /// Where the batch starts.
        from: FillPosition,
        /// Where it ends.
        to: FillPosition,
        /// The destination had logged and refused it. Otherwise the request had failed.
        was_refused: bool,
    },
    /// A leader read rows of its region for a view or an index.
    #[non_exhaustive]
    FillPageRead {
        /// The region.
        region: RegionId,
        /// The number of rows, or of their changes.
        rows: u64,
    },
    /// A replica of a view applied a request to close or reopen its region.
    #[non_exhaustive]
    ViewGated {
        /// The region.
        region: RegionId,
        /// The entry.
        log_id: LogId,
        /// Whether it now refuses new reads.
        is_closed: bool,
    },
}
