//! Every event. The doc comments are the rows of `docs/events.md`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::declare::events;
use super::field::Field;
use crate::types::{
    FeederLeg, FillPosition, Incarnation, IndexId, Key, LogId, NodeId, RegionId, ReplicaId, Sequence, Vote,
};

events! {
    /// The node started and accepts connections. It opens its store next.
    NodeStarted {
        /// How many times the node has started on this store.
        incarnation: Incarnation,
    }
    /// The node stopped: it was shut down, or it found damage that it must not work around.
    NodeStopped {
        /// The reason, as text.
        reason: String,
    }
    /// The node's log was read while the store was opened.
    LogOpened {
        /// Number of segments found.
        segments: u64,
        /// Bytes of an incomplete last batch that were discarded.
        torn_bytes: u64,
        /// Number of damaged entries found.
        rotten: u64,
    }
    /// A vote became durable.
    VoteSaved {
        /// The replica that voted.
        replica: ReplicaId,
        /// The term, and the replica that it voted for.
        vote: Vote,
    }
    /// Entries were appended to the replica's log. They can be read, but are not yet durable.
    Appended {
        /// The replica.
        replica: ReplicaId,
        /// The log id of each entry, and a digest of its payload.
        entries: Vec<(LogId, u64)>,
    }
    /// The replica's log became durable up to an entry.
    Durable {
        /// The replica.
        replica: ReplicaId,
        /// The last durable entry.
        upto: LogId,
    }
    /// A conflicting suffix was removed from the replica's log. The removal becomes durable before any later append.
    Truncated {
        /// The replica.
        replica: ReplicaId,
        /// The last entry that remains.
        last: Option<LogId>,
    }
    /// A prefix of the replica's log was purged.
    Purged {
        /// The replica.
        replica: ReplicaId,
        /// The last entry that was purged.
        upto: LogId,
    }
    /// The replica learned that its log is committed up to an entry.
    Committed {
        /// The replica.
        replica: ReplicaId,
        /// The last committed entry.
        upto: LogId,
    }
    /// The replica won an election.
    BecameLeader {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// The term that it leads.
        term: u64,
    }
    /// A membership entry was appended to the replica's log. It takes effect at once, before it is committed.
    MembershipEffective {
        /// The replica.
        replica: ReplicaId,
        /// The membership entry.
        log_id: LogId,
        /// The sets of voters. There are two during a membership change.
        voters: Vec<Vec<ReplicaId>>,
    }
    /// A replica was opened from its manifest; its log is replayed next.
    ReplicaOpened {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The last flushed entry.
        flushed: Option<LogId>,
        /// The sequence of the last flushed row.
        flushed_sequence: Sequence,
    }
    /// The replica applied a committed entry.
    Applied {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The node's incarnation.
        incarnation: Incarnation,
        /// The entry.
        log_id: LogId,
        /// The entry's payload, an encoded `region::Command` or `meta::Command`. Empty for raft's own entries.
        command: Bytes,
        /// The encoded result, which is the same on every replica.
        outcome: Bytes,
        /// The sequence of the newest row after the entry.
        sequence: Sequence,
        /// A digest of the replica's logical content after the entry, which is the same on every replica.
        digest: u64,
    }
    /// A flush started and froze the memtable.
    FlushStarted {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The last entry that the flush covers.
        upto: LogId,
        /// Number of row versions to write, with those of indexes.
        rows: u64,
    }
    /// A flush finished. Its files and its manifest edit are durable.
    FlushFinished {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The last flushed entry.
        upto: LogId,
        /// The sequence of the last flushed row.
        sequence: Sequence,
        /// Number of row versions written, with those of indexes.
        rows: u64,
        /// Duration in milliseconds.
        took_ms: u64,
    }
    /// A flush failed. Its rows stay in memory and in the log.
    FlushFailed {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The reason, as text.
        reason: String,
    }
    /// A compaction picked files to merge.
    CompactionStarted {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of input files.
        inputs: u64,
        /// Number of row versions in the input files.
        rows: u64,
    }
    /// A compaction finished. A durable manifest edit replaced its input files with its output files.
    CompactionFinished {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of input files.
        inputs: u64,
        /// Number of output files.
        outputs: u64,
        /// Number of row versions written.
        rows: u64,
        /// Number of row versions discarded because no read can see them.
        dropped: u64,
        /// Duration in milliseconds.
        took_ms: u64,
    }
    /// A compaction failed. Its input files are unchanged.
    CompactionFailed {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The reason, as text.
        reason: String,
    }
    /// A manifest edit became durable.
    ManifestEdited {
        /// The replica.
        replica: ReplicaId,
        /// The number of the edit.
        version: u64,
    }
    /// A manifest checkpoint became durable. Older edits are no longer needed.
    ManifestCheckpointed {
        /// The replica.
        replica: ReplicaId,
        /// The last edit that the checkpoint contains.
        version: u64,
    }
    /// The replica published a new version for reads, with different memtables, files, columns or rows.
    VersionSwapped {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The cause: `open`, `flush`, `compaction`, `install`, `alter`, `truncate` or `expiry`.
        why: String,
    }
    /// A leader started to send a snapshot to another replica.
    SnapshotSending {
        /// The region.
        region: RegionId,
        /// The receiving replica.
        to: ReplicaId,
        /// The last entry that the snapshot contains.
        last: LogId,
    }
    /// A replica replaced its state with the leader's snapshot.
    SnapshotInstalled {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The last entry that the snapshot contains.
        last: LogId,
    }
    /// A replica was created on this node.
    ReplicaCreated {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// A replica is being dropped. Its tombstone is durable, and its log is discarded next.
    ReplicaDropping {
        /// The region. It is unknown, and shown as `meta`, when a drop is completed after a restart.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// A replica was dropped from this node, with its files and its log.
    ReplicaDropped {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// A replica found that one of its files is damaged or unreadable.
    FileDamaged {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The damaged file.
        file: String,
    }
    /// The node abandoned all its replicas because its log is damaged. They are rebuilt under new ids.
    NodeRejoined {
        /// The damaged file.
        file: String,
        /// The lowest id of a replica on this node from now on.
        first: ReplicaId,
    }
    /// A replica cannot be opened because its manifest or catalog is damaged. Meta replaces it with a new replica.
    ReplicaLost {
        /// The replica.
        replica: ReplicaId,
        /// The damaged file.
        file: String,
    }
    /// A damaged replica was repaired with a snapshot from a peer.
    ReplicaMended {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The node that sent the snapshot.
        from: NodeId,
        /// The last entry that the snapshot contains.
        last: LogId,
    }
    /// A replica stopped after a failed write, a failed apply or a damaged file, and is being reopened.
    ReplicaReopening {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The reason, as text.
        reason: String,
    }
    /// A replica was closed on request. It does not run until it is opened again.
    ReplicaClosed {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// A leader's appends have not become durable for longer than an election timeout. The leader transfers leadership
    /// if another replica can take it.
    LogStalled {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// Number of overdue appends.
        late: u64,
    }
    /// A leader found that a follower has lost entries which it had acknowledged. The leader sends them again.
    LogReverted {
        /// The region.
        region: RegionId,
        /// The follower.
        replica: ReplicaId,
        /// An entry that the follower acknowledged and no longer has.
        missing: LogId,
    }
    /// A leader started to transfer leadership.
    TransferStarted {
        /// The region.
        region: RegionId,
        /// The current leader.
        from: ReplicaId,
        /// The replica that is asked to start an election.
        to: ReplicaId,
    }
    /// A flush was requested to free memory.
    BufferFlush {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Size of the memtables.
        bytes: u64,
        /// The budget that was exceeded: `node` or `region`.
        reason: String,
    }
    /// A replica returned one page of a scan.
    PageRead {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of rows on the page.
        rows: u64,
        /// Duration of the read in microseconds.
        took_us: u64,
    }
    /// A follower served a read that allows stale data.
    FollowerRead {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The staleness of the data in milliseconds, by the follower's own timers.
        age_ms: u64,
    }
    /// A follower refused a stale read: it could not learn the commit index, or could not catch up with it.
    FollowerReadRefused {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The reason, as text.
        reason: String,
    }
    /// A write started to wait for memory.
    WriteStalled {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// Size of the write.
        bytes: u64,
        /// The limit that was reached: `node` or `region`.
        scope: String,
    }
    /// A stalled write continued.
    WriteResumed {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// Size of the write.
        bytes: u64,
        /// Duration of the stall in milliseconds.
        waited_ms: u64,
    }
    /// A write was rejected for lack of memory, at once or after a stall.
    WriteRejected {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// Size of the write.
        bytes: u64,
        /// The reason, as text.
        reason: String,
    }
    /// The delay changed that writes get so that a fill can catch up.
    WritesSlowed {
        /// The feeder region whose writes are delayed.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// The delay of each write in milliseconds. 0 means that writes are no longer delayed.
        delay_ms: u64,
    }
    /// The leader proposed a write. Its outcome is not yet known.
    WriteProposed {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// Number of rows in the write.
        rows: u64,
        /// Size of the write as it was sent.
        bytes: u64,
    }
    /// A proposed write ended, with success or with an error.
    WriteAnswered {
        /// The region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// Number of rows in the write.
        rows: u64,
    }
    /// A replica recognized a resent write. It returned the remembered result and did not apply the write again.
    WriteRepeated {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// A write was refused when it was applied, because its rows had changed since they were read.
    WriteConflict {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of rows that had changed.
        rows: u64,
    }
    /// A leader granted or extended a lock. It holds other writes back while an UPDATE or DELETE tries again.
    RowsLocked {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Whether the lock covers all rows of the region.
        is_whole: bool,
    }
    /// A write was refused when it was applied, because the table had been altered since the write was prepared.
    WriteOutdated {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The schema version that the write was prepared for.
        version: u64,
    }
    /// A round of a view's fill started in a feeder region.
    RoundStarted {
        /// The feeder region.
        region: RegionId,
        /// The replica that applied the entry.
        replica: ReplicaId,
        /// The view's name.
        view: String,
        /// The number of the leg: which scan of the view's query it is, from 0.
        leg: u32,
        /// The number of the round, from 1.
        round: u64,
        /// The sequence at which the round ends.
        upto: Sequence,
    }
    /// A leg finished its rounds and went live. From now on it follows the writes.
    LegLive {
        /// The feeder region.
        region: RegionId,
        /// The replica that applied the entry.
        replica: ReplicaId,
        /// The view's name.
        view: String,
        /// The number of the leg: which scan of the view's query it is, from 0.
        leg: u32,
        /// Number of rounds that it took.
        rounds: u64,
    }
    /// A leg was resumed under a new epoch, by a new leader or by the same leader after an interruption.
    FillResumed {
        /// The feeder region.
        region: RegionId,
        /// The replica that applied the entry.
        replica: ReplicaId,
        /// The view's name.
        view: String,
        /// The number of the leg: which scan of the view's query it is, from 0.
        leg: u32,
        /// The current round.
        round: u64,
        /// Whether the leg is live.
        is_live: bool,
    }
    /// A leg failed permanently.
    LegFailed {
        /// The feeder region.
        region: RegionId,
        /// The replica that applied the entry.
        replica: ReplicaId,
        /// The view's name.
        view: String,
        /// The number of the leg: which scan of the view's query it is, from 0.
        leg: u32,
        /// The reason, as text.
        reason: String,
    }
    /// A feeder's leader sent a batch to a region of the view.
    BatchSent {
        /// The feeder region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// The view's name.
        view: String,
        /// The region of the view.
        destination: RegionId,
        /// Number of rows in the batch.
        rows: u64,
    }
    /// A region of the view acknowledged a batch to the feeder's leader.
    BatchAcknowledged {
        /// The feeder region.
        region: RegionId,
        /// The leader.
        replica: ReplicaId,
        /// The view's name.
        view: String,
        /// The region of the view.
        destination: RegionId,
        /// Number of rows in the batch.
        rows: u64,
    }
    /// A replica of a view's region applied a batch: its rows and its position.
    BatchAbsorbed {
        /// The region of the view.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The feeder region.
        feeder: RegionId,
        /// Number of rows in the batch.
        rows: u64,
        /// The region's new position for this source.
        position: String,
    }
    /// A replica of a view's region wrote the rows that result from an entry.
    ViewWritten {
        /// The region of the view.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The entry.
        log_id: LogId,
        /// The whole rows, encoded by [`encode_batch`](crate::types::encode_batch).
        rows: Bytes,
        /// One byte for each row, see [`Op`](crate::types::Op).
        ops: Bytes,
        /// The sequence of the region's newest row after the entry.
        sequence: Sequence,
    }
    /// A replica of a view's region did not apply a batch. For example, the batch was a duplicate, out of order, or
    /// from an old epoch.
    BatchRefused {
        /// The region of the view.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The feeder region.
        feeder: RegionId,
        /// The answer to the sender.
        answer: String,
    }
    /// A region of a view became readable.
    ViewReady {
        /// The region.
        region: RegionId,
        /// The replica that applied the entry.
        replica: ReplicaId,
    }
    /// A region of a view failed and can no longer be read.
    ViewFailed {
        /// The region.
        region: RegionId,
        /// The replica that applied the entry.
        replica: ReplicaId,
        /// The reason, as text.
        reason: String,
    }
    /// A replica applied a chunk of an index backfill.
    IndexBackfilled {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
        /// Number of rows that were read for the chunk.
        rows: u64,
    }
    /// A replica completed the backfill of an index.
    IndexComplete {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
    }
    /// A replica used an index to read a page of a scan.
    IndexUsed {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
        /// Number of keys that the index found.
        keys: u64,
    }
    /// The reader of a source began to fetch a partition.
    SourceResumed {
        /// Region 0 of the source.
        region: RegionId,
        /// The partition.
        partition: u64,
        /// The least offset that the regions have stored.
        offset: u64,
    }
    /// The reader of a source met an error, and will try again.
    SourceRetried {
        /// Region 0 of the source.
        region: RegionId,
        /// The error.
        reason: String,
    }
    /// An error stopped a source.
    SourceStopped {
        /// Region 0 of the source.
        region: RegionId,
        /// The partition.
        partition: u64,
        /// The offset that could not be read.
        offset: u64,
        /// The error.
        reason: String,
    }
    /// A replica of a source stored rows of a topic with their offsets.
    DeliveryStored {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of rows.
        rows: u64,
        /// Number of messages that could not be decoded.
        skipped: u64,
    }
    /// A replica of a source refused rows that did not start at its stored offsets.
    DeliveryRefused {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// A procedure of meta completed a step and logged it.
    ProcedureStep {
        /// The procedure.
        procedure: u64,
        /// `create_table`, `drop_table`, `truncate_table`, `alter_table`, `create_index`, `move_replica`,
        /// `add_replica`, `remove_replica`, `fill_view`, `control_view`, `fail_view`, `drop_view`, `replace_view`.
        kind: String,
        /// The completed step.
        step: String,
    }
    /// Meta's leader declared a node dead, or the number of replicas on a dead node changed.
    NodeDead {
        /// The node.
        node: NodeId,
        /// Time for which the node has not been usable, in milliseconds.
        silent_ms: u64,
        /// Number of replicas that the catalog still places on the node. They are rebuilt elsewhere where possible.
        replicas: u64,
        /// Number of those replicas that no usable node has room for.
        without_place: u64,
    }
    /// A frontend sent a request to another node because a region's route had changed.
    RouteRefreshed {
        /// The region whose leader had moved.
        region: RegionId,
    }
    /// A connection to a peer was established.
    PeerConnected {
        /// The peer.
        peer: NodeId,
    }
    /// A connection to a peer was lost.
    PeerLost {
        /// The peer.
        peer: NodeId,
        /// Number of requests whose outcome is now unknown.
        unanswered: u64,
    }
    /// CHECK INDEX found that an index differs from its table.
    IndexDiffers {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
        /// The first entries that the index lacks, with their sequences.
        missing: Vec<(Key, Sequence)>,
        /// The first entries that belong to no row, with their sequences.
        stray: Vec<(Key, Sequence)>,
    }
    /// The errors of a view's region changed. It can be read while both numbers are zero.
    ViewErrors {
        /// The region of the view.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of rows and groups that cannot be computed.
        errors: u64,
        /// Number of sources that are views and lack rows themselves.
        sources: u64,
        /// The reason that readers get, or nothing.
        reason: String,
    }
    /// A replica of a view's region stored work of a batch in its backlog: pairs or rows of a join, or changes of many
    /// groups.
    BatchDeferred {
        /// The region of the view.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of chunks in the backlog now.
        chunks: u64,
    }
    /// A replica of a view's region did a part of its backlog.
    BacklogSettled {
        /// The region of the view.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of rows written, including hidden ones.
        rows: u64,
        /// Number of chunks that are left.
        chunks: u64,
    }

    /// A feeder's leader sent a batch again, within one attempt.
    BatchResent {
        /// The feeder region and the leg.
        source: FeederLeg,
        /// The region of the view.
        destination: RegionId,
        /// Where the batch starts.
        from: FillPosition,
        /// Where it ends.
        to: FillPosition,
        /// The destination had refused it. Otherwise the request had failed.
        was_refused: bool,
    }
    /// A leader read rows of its region for a view or an index.
    FillPageRead {
        /// The region.
        region: RegionId,
        /// The number of rows, or of their changes.
        rows: u64,
    }
    /// A replica of a view applied a request to close or reopen its region.
    ViewGated {
        /// The region.
        region: RegionId,
        /// The entry.
        log_id: LogId,
        /// Whether it now refuses new reads.
        is_closed: bool,
    }
    /// `ADMIN RECOVER` is about to make a replica its region's only voter. The entries that its log lacks are lost.
    RegionRecovered {
        /// The region.
        region: RegionId,
        /// The survivor, or a new and empty replica.
        replica: ReplicaId,
    }
    /// A scrub, a shrink or `ADMIN CHECKSUM` found a damaged file that needs no peer. The node replaces it from its
    /// memory.
    FileRewritten {
        /// The path in the node's folder. For a manifest, that of its folder.
        file: String,
    }
    /// The background scrub has read all files of the node.
    ScrubFinished {
        /// The replicas with a file that is not repaired yet, or could not be read. The shared files count as one.
        failed: u64,
        /// The duration of the pass.
        took_ms: u64,
    }
    /// A replica has replaced its damaged log entries with copies from its peers' logs.
    LogRestored {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The number of replaced entries.
        entries: u64,
    }
    /// A region's leader took a step of a cut, for a consistent read or `ADMIN CHECK`.
    CutStep {
        /// The region.
        region: RegionId,
        /// `pause`, `hold` or `release` in a table, `verify` in a view, and `drain` when the region's readers have
        /// caught up.
        step: String,
    }
    /// A frontend took a cut, to read views or several regions at one moment.
    CutTaken {
        /// The sequence of each region: of the tables and views that were asked for, and of all that they read.
        sequences: Vec<(RegionId, Sequence)>,
    }
    /// A frontend found that a region had moved during a cut, and starts again.
    CutRetried {
        /// The region.
        region: RegionId,
        /// The condition that failed: `moment` in a table, and `progress`, `position`, `epoch` or `backlog` in a view.
        reason: String,
    }
    /// A view's leader got a batch that it had proposed already, and answered without logging it again.
    BatchRepeated {
        /// The region of the view.
        region: RegionId,
        /// The feeder region and the leg.
        source: FeederLeg,
    }
    /// A sink's leader has logged a new producer epoch, and continues with the marked keys.
    SinkResumed {
        /// The sink's region.
        region: RegionId,
        /// Kafka's id of the producer.
        producer: u64,
        /// The epoch.
        epoch: u64,
        /// The region's sequence at that entry.
        sequence: Sequence,
    }
    /// A sink's leader has read a page of marked keys at a cut, and starts to send it.
    SinkSending {
        /// The sink's region.
        region: RegionId,
        /// The number of keys.
        keys: u64,
    }
    /// The brokers have stored a page of a sink. Its marks are not removed yet.
    SinkAcknowledged {
        /// The sink's region.
        region: RegionId,
        /// The number of keys.
        keys: u64,
    }
    /// A sink has met an error, and tries again after a backoff.
    SinkRetried {
        /// The sink's region.
        region: RegionId,
        /// The error, as `sys.sinks` shows it.
        error: String,
    }
    /// A sink has stopped for good, because its topic was deleted and created again.
    SinkStopped {
        /// The sink's region.
        region: RegionId,
    }
    /// A replica that has left its region goes to the node's trash. `ReplicaDropping` and `ReplicaDropped` follow.
    ReplicaSetAside {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
    }
    /// The node begins to delete a replica from its trash.
    TrashEmptied {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Whether its time is over. Otherwise the disk needs the room.
        is_expired: bool,
    }
    /// The node has stored a roster, and refuses the tables and procedures that had ended by then.
    RosterStored {
        /// A later roster has a greater version.
        version: u64,
    }
    /// A recovery gives up the end of its survivor's log, which may never have been committed. `RegionRecovered`
    /// follows.
    EntriesDoubted {
        /// The region, which is meta.
        region: RegionId,
        /// The survivor.
        replica: ReplicaId,
        /// The first entry that is given up.
        first: LogId,
    }
    /// A sink has found that a partition has lost its last messages, and will audit it.
    SinkLossFound {
        /// The sink's region.
        region: RegionId,
        /// The partition.
        partition: u64,
    }
    /// A sink has counted the live keys that retention has removed from a partition.
    SinkKeysExpired {
        /// The sink's region.
        region: RegionId,
        /// The partition.
        partition: u64,
        /// The number of keys.
        keys: u64,
    }
    /// Compaction has read the keys of a table or an index, to find the versions that it can drop.
    FilesSurveyed {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// Number of row versions in the files.
        rows: u64,
        /// Number of those that a full merge would drop.
        garbage: u64,
    }
    /// The node's lease has ended, because it reaches neither meta nor most nodes. It stops serving.
    LeaseLost {
        /// The time since its last renewal, or since the node opened its store.
        age_ms: u64,
    }
    /// The node has a lease again, and serves.
    LeaseRegained {
        /// The time since that renewal.
        age_ms: u64,
    }
    /// The node was asked to stop cleanly. It takes no new client, and starts to hand over.
    DrainStarted {
        /// The number of groups that it leads.
        leaders: u64,
    }
    /// The node has drained, and closes its store. `NodeStopped` follows.
    DrainFinished {
        /// The number of groups that it still leads.
        leaders: u64,
        /// Duration of the drain.
        took_ms: u64,
    }
    /// The node's log has a new segment. Its name and its first batch are durable.
    SegmentCreated {
        /// The number of the segment.
        segment: u64,
    }
    /// The node's log no longer needs its oldest segments. A durable batch repeats the state that only they held.
    SegmentsTrimmed {
        /// The last of these segments.
        upto: u64,
    }
    /// The node's log has removed the file of a segment. It syncs the folder next.
    SegmentRemoved {
        /// The number of the segment.
        segment: u64,
    }
    /// All entries of a replica were copied to the end of the node's log. The copies are not yet durable.
    EntriesCopied {
        /// The replica.
        replica: ReplicaId,
        /// The number of entries.
        entries: u64,
    }
    /// The node's log has forgotten the entries and the vote of a replica. That is not yet durable.
    LogForgotten {
        /// The replica.
        replica: ReplicaId,
    }
    /// A replica applied a step of a split.
    SplitStep {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// In a parent: `copy`, `seal`, `unseal`, `shed` or `abort`. In a sibling: `adopt`, `inherit` or `open`.
        step: String,
    }
    /// A replica applied a step of the check that ends the fill of a unique index.
    UniqueChecked {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
        /// Whether the region has passed the check with this step.
        is_last: bool,
    }
    /// The check of a unique index found two rows with one value, so its fill fails.
    DuplicateFound {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
    }
    /// A write was refused when it was applied, because two rows would have one value of a unique index.
    DuplicateRefused {
        /// The region.
        region: RegionId,
        /// The replica.
        replica: ReplicaId,
        /// The index.
        index: IndexId,
    }
}
