//! The payloads of requests to a region, and of its answers. Local calls use the same values as remote ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};

use crate::catalog::TableDef;
use crate::event::Event;
use crate::types::{
    FeederLeg, FillPosition, IndexId, LegId, LogId, NodeId, Position, Predicate, ProcedureId, ReadOrder, RegionId,
    ReplicaId, RequestId, Sequence, TableId, Timestamp,
};

/// Rows to put and delete in one region, as one entry: all of them or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// The schema version that `rows` were encoded for.
    pub schema_version: u64,
    /// Whole rows in the order of the table's columns, by [`encode_batch`](crate::types::encode_batch). Of a row to
    /// delete only the key columns count; the others are NULL.
    pub rows: Bytes,
    /// One byte for each row, see [`Op`](crate::types::Op). Empty: all rows are put.
    pub ops: Bytes,
    /// For each row, the sequence of the version that it was computed from, or 0 if there was none. Empty: the write is
    /// unconditional. If any row has a different newest version when the entry is applied, nothing is written.
    pub expected: Vec<Sequence>,
    /// Identifies the request, so that a resent one is applied only once. Without it, a resent request is applied
    /// again.
    pub request: Option<RequestId>,
    /// The client has the answers of all statements of its session below this number. The region may forget them.
    pub acknowledged: u64,
    /// Identifies the rows, regardless of the sender. Rows under a name that was applied before are not written again.
    pub file: Option<FileName>,
}

/// Identifies an ingested file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileName {
    /// Its name.
    pub name: String,
    /// CRC-32 of its values (`frontend::ingest::file_checksum`): another file of the same name is refused.
    pub checksum: u32,
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteAnswer {
    /// Rows put and deleted.
    pub rows: u64,
    /// The sequence of the last of them: a read at it or later sees the write.
    pub sequence: Sequence,
}

/// Which rows to read of one region. The answer is one page; `next` of the answer continues it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRequest {
    /// The schema version that the column names refer to.
    pub schema_version: u64,
    /// Names of the columns to return, in this order. Empty: only the number of rows counts.
    pub columns: Vec<String>,
    /// A conjunction of conditions. The scan may also return rows that fail them.
    pub predicates: Vec<Predicate>,
    /// Reads the changes after this sequence. For each row that differs at `upto`, the scan returns the old and the new
    /// value, with a last column `__sign` (TINYINT: -1, 1). None: reads the rows themselves.
    pub since: Option<Sequence>,
    /// Reads as of this sequence. None: a linearizable read, whose sequence is in the answer.
    pub upto: Option<Sequence>,
    /// Reads only after this position, where the previous page ended.
    pub after: Option<Position>,
    /// The order of the rows. Time slices are only for reads as of `upto` without tombstones and versions.
    pub order: ReadOrder,
    /// Approximate number of rows on the page, limited by the frame size. 0: the node's option applies.
    pub page_rows: u64,
    /// Append the column `__sequence` (UINT64): the version that each row has.
    pub with_sequence: bool,
    /// Return tombstones too, with the column `__op` (UINT8, after `__sequence`).
    pub include_deleted: bool,
    /// Looks up the rows in this index, if it is complete in the region and matches few enough. Otherwise it is
    /// ignored.
    pub index: Option<IndexId>,
    /// Allows data that is stale by this many milliseconds when the request arrives. Any replica may then answer.
    pub stale_ms: Option<u64>,
}

impl ScanRequest {
    /// As `upto`: whatever the asked replica has applied. The caller must find out whether that sequence is recent
    /// enough.
    pub(crate) const APPLIED: Sequence = Sequence(u64::MAX);
}

/// One page of rows, in the order that was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanAnswer {
    /// Batches by [`encode_batch`](crate::types::encode_batch), of the columns asked for.
    pub batches: Vec<Bytes>,
    /// Rows in them.
    pub rows: u64,
    /// The sequence of the read. Further pages must use it.
    pub sequence: Sequence,
    /// Where the next page starts. None: this is the last page.
    pub next: Option<Position>,
    /// The order for the next page's request.
    pub order: ReadOrder,
}

/// The status of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// The region.
    pub region: RegionId,
    /// The replica.
    pub replica: ReplicaId,
    /// The replica's node.
    pub node: NodeId,
    /// Whether it leads, as far as it knows.
    pub is_leader: bool,
    /// The leader, as far as it knows.
    pub leader: Option<(ReplicaId, NodeId)>,
    /// Its term.
    pub term: u64,
    /// The last entry it applied.
    pub applied: Option<LogId>,
    /// The last entry that is in files.
    pub flushed: Option<LogId>,
    /// The newest sequence that can be read.
    pub sequence: Sequence,
    /// The oldest sequence that can be read.
    pub oldest: Sequence,
    /// Versions in memtables.
    pub memtable_rows: u64,
    /// Memory of the memtables.
    pub memtable_bytes: u64,
    /// Number of SSTs.
    pub ssts: u64,
    /// Bytes of SSTs.
    pub sst_bytes: u64,
    /// Version of the schema.
    pub schema_version: u64,
    /// A file that it cannot read, until the file is readable again or the replica is repaired.
    pub damaged: Option<String>,
    /// The members and their nodes, by the newest membership in its log.
    pub members: BTreeMap<ReplicaId, NodeId>,
    /// The voters. There are two sets during a membership change, and a decision needs a majority of each.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// CRC-32 of the replicated metadata: sessions, pins, fills. It is the same on all replicas that have applied the
    /// same entry. Present only if a single region was requested.
    pub side: Option<u32>,
}

/// A pin of a region: see [`Command::Pin`](crate::region::command::Command::Pin).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinStatus {
    /// The region.
    pub region: RegionId,
    /// Its name.
    pub name: String,
    /// Whether a fill holds it, and no statement.
    pub is_of_leg: bool,
    /// This sequence and all later ones stay readable.
    pub sequence: Sequence,
    /// Number of sequences assigned since.
    pub newer: u64,
    /// Approximate bytes written since. These versions, and those that they replaced, are retained for the pin.
    pub bytes: u64,
    /// When it was pinned, by the clock of the leader at that time.
    pub at: Timestamp,
}

/// A change to the state of a view, in a feeder region or in one of its own regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr, VariantNames)]
pub enum ViewChange {
    /// The view starts to read this region. Idempotent. It has no effect after `Detach`.
    Attach {
        /// The scans of its query that read this table.
        legs: Vec<u32>,
        /// The view.
        view: Box<TableDef>,
    },
    /// The view stops reading this region, permanently.
    Detach {
        /// The view.
        view: TableId,
    },
    /// Pauses or resumes the view's legs in this region, and sets their rate limit. It does not override a later
    /// procedure's command.
    Control {
        /// The view.
        view: TableId,
        /// Whether the legs are paused.
        is_paused: bool,
        /// Rows per second. None: no limit.
        rate_limit: Option<u64>,
    },
    /// In a region of the view: the fill starts. Idempotent.
    Begin,
    /// In a region of the view: the view becomes readable. Idempotent. An error if the view has failed, or has groups
    /// that cannot be computed.
    Ready,
    /// In a region of the view: the view has failed.
    Fail {
        /// The reason.
        reason: String,
    },
}

/// A batch for a region of a view: the changes that result from one part of a source's window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absorb {
    /// The source of the changes.
    pub source: FeederLeg,
    /// The epoch of the sender's attempt.
    pub epoch: u64,
    /// The position at which the batch starts. It must be the region's current position.
    pub from: FillPosition,
    /// The position at which the batch ends.
    pub to: FillPosition,
    /// Rows, encoded by [`encode_batch`](crate::types::encode_batch). For a view without aggregates they are whole rows
    /// of the view. Otherwise they are the output of [`Leg::run`](crate::view::Leg::run).
    pub rows: Bytes,
    /// If `rows` are rows of the view: one byte for each, see [`Op`](crate::types::Op). From plan version 5 on, notes
    /// on errors and limits may follow.
    pub ops: Bytes,
    /// Number of rows in `rows`.
    pub changes: u64,
    /// Number of feeder rows read for the window, up to the end of this batch.
    pub read: u64,
    /// How many of those rows all regions of the view have acknowledged.
    pub settled: u64,
}

impl Absorb {
    /// The event for sending this batch to `target` again.
    pub(crate) fn resent_to(&self, target: RegionId, was_refused: bool) -> Event {
        let (source, from, to) = (self.source, self.from.clone(), self.to.clone());
        Event::BatchResent { source, destination: target, from, to, was_refused }
    }
}

/// The answer of a view's region to a fence or a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Taken {
    /// The region's current position, where the next batch must start, and the number of feeder rows read for that part
    /// of the window.
    At(FillPosition, u64),
    /// The sender's epoch is not the current one.
    Deposed {
        /// The current epoch.
        epoch: u64,
    },
    /// The view has failed.
    Failed {
        /// The reason.
        message: String,
    },
    /// The region does not expect batches from this source.
    Gone,
}

/// The progress of a leg in a feeder region, according to the region's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegStatus {
    /// The leg.
    pub leg: LegId,
    /// The feeder region.
    pub feeder: RegionId,
    /// The epoch of the current attempt.
    pub epoch: u64,
    /// How often another leader took it over.
    pub takeovers: u64,
    /// How often the same leader started a new attempt.
    pub retries: u64,
    /// Number of rounds started.
    pub round: u64,
    /// Number of rows read in completed rounds.
    pub read: u64,
    /// All targets have the changes up to this sequence.
    pub done: Option<Sequence>,
    /// The end of the current round.
    pub upto: Option<Sequence>,
    /// Whether the leg is live.
    pub is_live: bool,
    /// Whether the leg has caught up enough for the view to become ready.
    pub is_level: bool,
    /// Whether the leg is paused.
    pub is_paused: bool,
    /// Maximum rows per second that it reads.
    pub rate_limit: Option<u64>,
    /// Why the leg has failed, if it has.
    pub failed: Option<String>,
    /// The newest sequence of the region.
    pub sequence: Sequence,
    /// Approximate number of row versions in the region.
    pub rows: u64,
    /// When `done` or `upto` was set last.
    pub at: Timestamp,
}

/// The progress of one source in a region of a view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PositionStatus {
    /// The region of the view.
    pub region: RegionId,
    /// The source.
    pub source: FeederLeg,
    /// The epoch of the current sender.
    pub epoch: u64,
    /// The stored position.
    pub position: FillPosition,
    /// Number of feeder rows read for the current window, up to the position.
    pub read: u64,
    /// How many of those rows all regions of the view had acknowledged when the last batch was sent.
    pub settled: u64,
}

/// The progress of an index backfill in a region, according to the region's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexStatus {
    /// The region.
    pub region: RegionId,
    /// The index.
    pub index: IndexId,
    /// Whether all rows are in it. A unique index must have passed its check too.
    pub is_complete: bool,
    /// The duplicate that the check of a unique index has found.
    pub failure: Option<crate::error::Error>,
    /// Rows that its backfill has read.
    pub read: u64,
    /// How often another leader resumed the backfill.
    pub takeovers: u64,
    /// Number of chunks that did not start at the backfill's cursor.
    pub retries: u64,
    /// Approximate number of row versions in the region.
    pub rows: u64,
}

/// The result of comparing a replica's index with its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexCheck {
    /// The region.
    pub region: RegionId,
    /// Rows.
    pub rows: u64,
    /// Rows without an entry.
    pub missing: u64,
    /// Entries without a row, and those that the scan of the index has returned twice.
    pub extra: u64,
}

/// A lease on a replica's snapshot, from which a damaged peer is repaired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotLease {
    /// Identifies the lease on its node.
    pub number: u64,
    /// The snapshot's header, which describes the files.
    pub header: Bytes,
    /// Length and CRC-32 of each file.
    pub files: Vec<(u64, u32)>,
}

/// A point in a region's history, at which the checksums of its replicas are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The last entry.
    pub applied: Option<LogId>,
    /// The newest sequence.
    pub sequence: Sequence,
    /// The version of the schema.
    pub schema_version: u64,
}

/// The checksum of a replica's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The replica.
    pub replica: ReplicaId,
    /// The point at which it was computed.
    pub moment: Moment,
    /// How many rows are visible then.
    pub rows: u64,
    /// The checksum of all their cells, in key order.
    pub checksum: u64,
}

/// A file of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SstStatus {
    /// The region.
    pub region: RegionId,
    /// The replica.
    pub replica: ReplicaId,
    /// The replica's node.
    pub node: NodeId,
    /// The file's name.
    pub file: String,
    /// The index whose entries it holds. None: it holds rows.
    pub index: Option<IndexId>,
    /// 0 for a flushed file. Compaction writes other levels.
    pub level: u8,
    /// Versions in it.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    /// The oldest version in it.
    pub first_sequence: Sequence,
    /// The newest version in it.
    pub last_sequence: Sequence,
    /// The earliest and the latest time in it, in the unit of the TIME INDEX, if there is one.
    pub times: Option<(i64, i64)>,
    /// The version of the schema that it was written with.
    pub schema_version: u64,
}

/// Whether a region of a view refuses new reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// The step of the switch that asks for it. A later step has a greater id.
    pub(crate) step: ProcedureId,
    pub(crate) is_closed: bool,
}
