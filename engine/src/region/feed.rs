//! The receiving side of a source: a region stores each partition's offset in the same entry as its rows.
//!
//! A delivery applies only if it starts at the stored offsets. That one check makes resent deliveries, and those of a
//! deposed reader, harmless. So a source needs neither sessions nor fences.
//!
//! Not here: how messages are fetched and decoded (`source`).

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;

use super::apply::Verdict;
use super::command::{Command, encode_outcome};
use super::validate::check_rows;
use super::{Region, State};
use crate::catalog::TableDef;
use crate::error::{Error, Invalid, Result};
use crate::event::Event;
use crate::protocol::region::WriteAnswer;
use crate::protocol::source::{Delivery, Epoch, Feed, Offsets, Progress};
use crate::types::LogId;

impl Region {
    /// The table as of the last applied entry, if this region's leader reads a topic. That is region 0 of a source.
    pub(crate) fn source_table(&self) -> Option<Arc<TableDef>> {
        let state = self.state.lock();
        (self.id.number() == 0 && state.table.schema.source().is_some()).then(|| state.table.clone())
    }

    /// How far the region is with its topic.
    pub fn offsets(&self) -> Offsets {
        self.state.lock().side.source.clone()
    }

    pub(crate) fn progress(&self) -> Progress {
        self.state.lock().with_progress(|progress| progress.clone())
    }

    /// The command to propose for `feed`.
    pub(crate) fn validate_feed(&self, feed: Feed) -> Result<Bytes> {
        let schema = self.version().schema().clone();
        if let Feed::Restore(intake) = &feed {
            if let Some(file) = intake.files.iter().find(|file| file.name.contains('\0')) {
                return Err(Error::invalid(Invalid::Request, format!("{:?} is not the name of a file", file.name)));
            }
        } else if schema.source().is_none() {
            return Err(Error::invalid(Invalid::Request, format!("region {} does not belong to a source", self.id)));
        }
        match feed.delivery() {
            Some(Delivery { write, .. }) if write.schema_version != schema.version => {
                return Err(Error::SchemaChanged { region: self.id, version: schema.version });
            }
            Some(Delivery { write, .. }) if !write.rows.is_empty() => _ = check_rows(&schema, write)?,
            _ => {}
        }
        Ok(Command::Feed(feed).encode())
    }

    /// Applies the entry `id`.
    pub(super) async fn apply_feed(&self, id: LogId, command: Bytes, feed: Feed) -> Result<Bytes> {
        Ok(match feed {
            Feed::Begin { .. } | Feed::Rows(_) => self.replay_feed(id, command, feed),
            Feed::Read { delivery, epochs } => return self.apply_delivery(id, command, delivery, epochs).await,
            Feed::Topic { id: topic_id, partitions } => self.finish(id, command, |state| {
                let start = state.table.schema.source().map(|source| source.start).unwrap_or_default();
                state.with_progress(|progress| progress.learn(topic_id, partitions, start));
                encode_outcome(&Ok(state.no_rows()))
            }),
            Feed::Seek { schema_version, seeks } => self.finish(id, command, |state| {
                let version = state.table.schema.version;
                if schema_version != version {
                    return encode_outcome(&Err(Error::SchemaChanged { region: self.id, version }));
                }
                state.with_progress(|progress| seeks.into_iter().for_each(|seek| progress.seek(seek)));
                encode_outcome(&Ok(state.no_rows()))
            }),
            Feed::Restore(intake) => self.apply_restore(id, command, *intake),
            Feed::Stop(stopped) => self.finish(id, command, |state| {
                state.side.source.stopped = Some(stopped);
                encode_outcome(&Ok(state.no_rows()))
            }),
        })
    }

    async fn apply_delivery(
        &self,
        id: LogId,
        command: Bytes,
        Delivery { spans, write }: Delivery,
        epochs: BTreeMap<u32, Epoch>,
    ) -> Result<Bytes> {
        let (region, replica) = (self.id, self.spec.replica);
        let version = self.version().schema().version;
        let conflicts = self.state.lock().side.source.conflicts(&spans);
        let verdict = if write.schema_version != version {
            Some(Verdict::Decided(Err(Error::SchemaChanged { region, version })))
        } else if !conflicts.is_empty() {
            self.engine.events.emit(|| Event::DeliveryRefused { region, replica });
            Some(Verdict::Decided(Err(Error::Conflict { region, rows: conflicts })))
        } else if write.rows.is_empty() {
            None
        } else {
            Some(self.judge(&write).await?)
        };
        let mut stored = None;
        let outcome = self.finish(id, command, |state| {
            let answer = match verdict {
                Some(Verdict::Decided(outcome)) => return encode_outcome(&outcome),
                Some(Verdict::Write { rows, ops, entries }) => {
                    let answer = state.write(rows, &ops, entries);
                    state.keep_offsets();
                    // Only a restore names a file. Its rows come without spans.
                    if let Some(file) = write.file {
                        state.record_file(file, answer, 1);
                    }
                    answer
                }
                None => state.no_rows(),
            };
            state.with_progress(|progress| progress.advance(&spans, &epochs));
            stored = Some(answer.rows);
            encode_outcome(&Ok(answer))
        });
        if let Some(rows) = stored {
            let skipped = spans.iter().map(|span| span.skipped).sum();
            self.engine.events.emit(|| Event::DeliveryStored { region, replica, rows, skipped });
        }
        Ok(outcome)
    }
}

impl State {
    /// Lends the offsets and the tracks, which are stored apart, as one value.
    fn with_progress<T>(&mut self, change: impl FnOnce(&mut Progress) -> T) -> T {
        let mut progress = Progress { offsets: take(&mut self.side.source), tracks: take(&mut self.side.tracks) };
        let result = change(&mut progress);
        self.side.source = progress.offsets;
        self.side.tracks = progress.tracks;
        result
    }

    pub(super) fn no_rows(&self) -> WriteAnswer {
        WriteAnswer { rows: 0, sequence: self.side.sequence }
    }
}
