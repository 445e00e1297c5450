//! Applies committed entries. Each apply first does its reads, then changes the state in one step ([`Region::finish`]).

use arrow::array::RecordBatch;
use async_trait::async_trait;
use bytes::Bytes;

use super::command::{Command, Outcome, OutputCommand, encode_outcome};
use super::index::Entries;
use super::sessions::Seen;
use super::{Region, State, metadata};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::protocol::region::{ViewChange, WriteAnswer, WriteRequest};
use crate::raft::{Change, Machine, Membership, Snapshot};
use crate::storage::memtable::Sequences;
use crate::types::{Key, LogId, Op, ProcedureId, Sequence, decode_batch, encode_keys};

#[async_trait]
impl Machine for Region {
    fn flushed(&self) -> (Option<LogId>, Membership) {
        // Raft calls this at the start, when the metadata is the manifest's, and for a snapshot's id.
        let state = self.state.lock();
        (state.version.flushed.log_id, state.side.membership.clone())
    }

    async fn apply(&self, id: LogId, change: Change) -> Result<Bytes> {
        self.hold_back().await?;
        let _applying = self.pauses.admit().await;
        match change {
            Change::Blank => Ok(self.finish(id, Bytes::new(), |_| Bytes::new())),
            Change::Membership(membership) => Ok(self.finish(id, Bytes::new(), |state| {
                state.side.membership = membership;
                Bytes::new()
            })),
            Change::Command(command) => self.apply_command(id, command).await,
        }
    }

    async fn snapshot(&self) -> Result<Snapshot> {
        self.build_snapshot().await
    }

    async fn prepare_install(&self) -> Result<String> {
        self.new_incoming().await
    }

    async fn install(&self, snapshot: Snapshot) -> Result<()> {
        self.install_snapshot(snapshot).await
    }

    fn found_damaged(&self, err: Error) {
        self.noticed(err);
    }
}

/// The decision on a write.
pub(super) enum Verdict {
    /// Write these rows and index entries.
    Write { rows: RecordBatch, ops: Vec<Op>, entries: Vec<Entries> },
    /// It writes nothing, and has this outcome.
    Decided(Outcome),
}

impl Region {
    async fn apply_command(&self, id: LogId, command: Bytes) -> Result<Bytes> {
        let (write, sessions, files) = match Command::decode(&command)? {
            // A recovery detaches views by the procedure 0, and nothing may refuse that.
            Command::Expire { .. } | Command::Pin { .. } | Command::View { by: ProcedureId(1..), .. }
                if let Some(refusal) = self.refuse_if_splitting(id, &command) =>
            {
                return Ok(refusal);
            }
            Command::Write { write, sessions, files } => (write, sessions, files),
            Command::Alter { by, schema } => return Ok(self.apply_alter(id, command, by, *schema)),
            Command::Truncate { by } => return Ok(self.apply_truncate(id, command, by)),
            Command::Expire { schema_version, before } => {
                return Ok(self.apply_expire(id, command, schema_version, before));
            }
            Command::Pin { name, at } => return Ok(self.apply_pin(id, command, name, at)),
            Command::Unpin { name } => return Ok(self.apply_unpin(id, command, &name)),
            Command::View { change, by } => return self.apply_view(id, command, change, by).await,
            Command::Leg { leg, epoch, step } => return Ok(self.apply_leg(id, command, leg, epoch, step)),
            Command::Advance { legs, at } => return Ok(self.apply_advance(id, command, legs, at)),
            Command::Fence { source, epoch } => return Ok(self.apply_fence(id, command, source, epoch)),
            Command::Absorb(batch) => return self.apply_absorb(id, command, batch).await,
            Command::Settle { limit } => return self.apply_settle(id, command, limit).await,
            Command::Feed(feed) => return self.apply_feed(id, command, feed).await,
            Command::Backfill(chunk) => return self.apply_backfill(id, command, chunk).await,
            Command::CheckUnique(step) => return self.apply_check(id, command, step).await,
            Command::Split { change, by } => return Ok(self.apply_split(id, command, by, *change)),
            Command::Output(OutputCommand::Gate(gate)) => return Ok(self.apply_gate(id, command, gate)),
            Command::Output(OutputCommand::Ship(ship)) => return self.apply_ship(id, command, ship).await,
        };

        let verdict = self.judge(&write).await?;
        Ok(self.finish(id, command, |state| {
            let outcome = match verdict {
                Verdict::Write { rows, ops, entries } => {
                    let answer = state.write(rows, &ops, entries);
                    if let Some(file) = write.file {
                        state.record_file(file, answer, files);
                    }
                    Ok(answer)
                }
                Verdict::Decided(outcome) => outcome,
            };
            let encoded = encode_outcome(&outcome);
            // A retry is already recorded, and a forgotten session must stay forgotten.
            if let (Some(request), false) = (write.request, matches!(outcome, Err(Error::SessionExpired { .. })))
                && state.side.sessions.look(request) == Seen::New
            {
                state.side.sessions.record(request, write.acknowledged, outcome, sessions);
            }
            encoded
        }))
    }

    async fn apply_view(&self, id: LogId, command: Bytes, change: ViewChange, by: ProcedureId) -> Result<Bytes> {
        Ok(match change {
            ViewChange::Attach { legs, view } => self.apply_attach(id, command, legs, &view),
            ViewChange::Detach { view } => self.apply_detach(id, command, view),
            ViewChange::Control { view, is_paused, rate_limit } => {
                self.apply_control(id, command, by, view, (is_paused, rate_limit))
            }
            ViewChange::Begin => return self.apply_begin(id, command).await,
            ViewChange::Ready => return self.apply_ready(id, command).await,
            ViewChange::Fail { reason } => self.apply_fail(id, command, reason),
        })
    }

    /// Accepts a write unless it is a retry, its conditions fail or it breaks a unique index. The verdict depends only on
    /// the log, so it is the same whichever rows a replica has flushed.
    pub(super) async fn judge(&self, write: &WriteRequest) -> Result<Verdict> {
        let replica = self.spec.replica;
        if let Some(request) = write.request {
            let seen = self.state.lock().side.sessions.look(request);
            match seen {
                Seen::New => {}
                Seen::Answered(outcome) => {
                    self.engine.events.emit(|| Event::WriteRepeated { region: self.id, replica });
                    return Ok(Verdict::Decided(outcome));
                }
                Seen::Forgotten => {
                    return Ok(Verdict::Decided(Err(Error::SessionExpired { session: request.session })));
                }
            }
        }
        // A sender from before a split has the sibling's share of the file too, and this region cannot answer for that.
        if let Some(file) = &write.file
            && self.version().rules.ranges.sheds.last().is_none_or(|shed| shed.version <= write.schema_version)
            && let Some(outcome) = self.state.lock().side.ingested.look(file)
        {
            self.engine.events.emit(|| Event::WriteRepeated { region: self.id, replica });
            return Ok(Verdict::Decided(outcome));
        }

        let schema = self.version().schema().clone();
        // A seal always ends with the next version.
        let needed = schema.version + u64::from(self.is_closed_for_split());
        if write.schema_version != schema.version || needed != schema.version {
            let version = write.schema_version;
            self.engine.events.emit(|| Event::WriteOutdated { region: self.id, replica, version });
            let changed = Error::SchemaChanged { region: self.id, version: needed };
            return Ok(Verdict::Decided(Err(changed)));
        }

        let rows = decode_batch(&write.rows, &schema.to_arrow())
            .map_err(|err| Error::Damaged { file: "log".into(), message: err.to_string() })?;
        let needs_keys = !write.expected.is_empty() || !schema.indexes().is_empty();
        let keys = if needs_keys { encode_keys(&rows, &schema.key()) } else { Vec::new() };
        if !write.expected.is_empty() {
            let changed = self.changed(&keys, &write.expected).await?;
            if !changed.is_empty() {
                let rows = changed.len() as u64;
                self.engine.events.emit(|| Event::WriteConflict { region: self.id, replica, rows });
                return Ok(Verdict::Decided(Err(Error::Conflict { region: self.id, rows: changed })));
            }
        }

        let ops: Vec<Op> = match write.ops.is_empty() {
            true => vec![Op::Put; rows.num_rows()],
            false => {
                write.ops.iter().map(|byte| Op::from_byte(*byte).expect("checked before it was proposed")).collect()
            }
        };
        let entries = match self.entries(&rows, &keys, &ops).await {
            Err(err) => return Err(self.until_repaired(err).await),
            Ok(entries) => entries,
        };
        match self.duplicate_in(&entries).await {
            Err(err) => Err(self.until_repaired(err).await),
            Ok(Some((index, refusal))) => {
                self.engine.events.emit(|| Event::DuplicateRefused { region: self.id, replica, index });
                Ok(Verdict::Decided(Err(refusal)))
            }
            Ok(None) => Ok(Verdict::Write { rows, ops, entries }),
        }
    }

    /// Positions of the rows whose newest version is not the expected one.
    async fn changed(&self, keys: &[Key], expected: &[Sequence]) -> Result<Vec<u32>> {
        let newest = match self.version().newest(keys, Sequence(u64::MAX)).await {
            Err(err) => return Err(self.until_repaired(err).await),
            Ok(newest) => newest,
        };
        // A deleted row counts as absent, as it did for its reader.
        let found = newest.into_iter().map(|newest| match newest {
            Some((sequence, Op::Put)) => sequence,
            Some((_, Op::Delete)) | None => Sequence(0),
        });
        let rows = found.zip(expected).enumerate();
        Ok(rows.filter(|(_, (found, expected))| found != *expected).map(|(row, _)| row as u32).collect())
    }

    /// Applies `change` under the state's lock, so a flush sees all of an entry or none of it. Then publishes the rows,
    /// emits the event, and returns the outcome that `change` encoded.
    #[track_caller]
    pub(super) fn finish(&self, id: LogId, command: Bytes, change: impl FnOnce(&mut State) -> Bytes) -> Bytes {
        let (region, replica, incarnation) = (self.id, self.spec.replica, self.spec.incarnation);
        let (outcome, sequence, digest, is_full, is_unpinned) = {
            let mut state = self.state.lock();
            let before = state.before_entry();
            let pinned = state.side.pinned();
            let outcome = change(&mut state);
            state.assert_after_entry(&before);
            state.side.applied = Some(id);
            state.side.mix(id, &command, &outcome);
            metadata::show(&self.engine.events, region, self.spec.replica, &state.side);
            let sequence = state.side.sequence;
            state.horizon.note(sequence);
            let is_read = !state.side.legs.is_empty();
            state.ends.note(sequence, is_read);
            let memtable = &state.version.mutable;
            let (table, node) = (state.version.schema().options(), &self.engine.options);
            let is_full = memtable.rows() as u64 >= table.memtable_rows.unwrap_or(node.memtable_rows)
                || state.version.mutable_bytes() as u64 >= table.memtable_bytes.unwrap_or(node.memtable_bytes);
            let held_files = pinned.is_some_and(|pinned| pinned < state.version.flushed.sequence);
            let is_unpinned = held_files && state.side.pinned() != pinned;
            (outcome, state.side.sequence, state.side.digest, is_full, is_unpinned)
        };

        self.visible.send_replace(sequence);
        self.note_memory();
        if is_full {
            self.full.notify_one();
        }
        if is_unpinned {
            self.compacting.due.notify_one();
        }
        let told = outcome.clone();
        self.engine.events.detail(|| Event::Applied {
            region,
            replica,
            incarnation,
            log_id: id,
            command,
            outcome: told,
            sequence,
            digest,
        });
        outcome
    }
}

impl State {
    pub(super) fn write(&mut self, rows: RecordBatch, ops: &[Op], entries: Vec<Entries>) -> WriteAnswer {
        let count = rows.num_rows();
        let first = Sequence(self.side.sequence.0 + 1);
        self.index(entries, first);
        self.version.mutable.insert(rows, ops, Sequences::From(first), self.bulk_rows);
        self.side.sequence = Sequence(self.side.sequence.0 + count as u64);
        WriteAnswer { rows: count as u64, sequence: self.side.sequence }
    }
}
