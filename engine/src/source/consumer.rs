//! Fetches some partitions from the broker that leads them, and delivers their messages to the regions.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::chunk::{Chunk, Rows};
use super::decode::Decoder;
use super::reader::Reader;
use crate::catalog::RegionDef;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::kafka::{Connection, Edge, Fetched, Messages};
use crate::protocol::source::{Feed, Offsets, Stopped};
use crate::types::OnError;

struct Consumer<'a> {
    reader: &'a Reader<'a>,
    decoder: Decoder<'a>,
    /// The offsets of each region. Those of this consumer's partitions may be out of date only if another reader is running.
    stored: Vec<Offsets>,
    chunk: Chunk,
}

/// Why a partition's messages were not all taken.
enum Interrupted {
    /// The others can continue.
    Partition(Error),
    Stop(Stopped),
}

/// Consumes `partitions` until each has failed and was released to the reader, or until an error stops the source.
pub(super) async fn consume<'a>(reader: &'a Reader<'a>, leader: String, mut partitions: Vec<u32>) -> Option<Stopped> {
    let (decoder, chunk) = (Decoder::new(&reader.table, reader.options), Chunk::new(&reader.table.schema));
    let mut consumer = Consumer { reader, decoder, stored: Vec::new(), chunk };
    consumer.run(&leader, &mut partitions).await.unwrap_or_else(|err| {
        reader.release(&partitions, &err);
        None
    })
}

impl Consumer<'_> {
    async fn run(&mut self, leader: &str, partitions: &mut Vec<u32>) -> Result<Option<Stopped>> {
        let Reader { sources, options, broker, source, .. } = *self.reader;
        let mut connection = Connection::open(broker, leader, options).await?;
        self.read_offsets().await?;
        for (partition, offset) in self.positions(partitions)? {
            let (region, partition) = (self.reader.id(), partition.into());
            sources.events.emit(|| Event::SourceResumed { region, partition, offset });
        }
        while !partitions.is_empty() {
            let (from, asked) = (self.positions(partitions)?, Instant::now());
            let answers = connection.fetch(&source.topic, &from, options).await?;
            for (&(partition, offset), fetched) in from.iter().zip(answers) {
                let interrupted = match fetched {
                    Fetched::Messages(messages) => self.take(partition, offset, messages).await?,
                    Fetched::OutOfRange => Some(self.out_of_range(&mut connection, partition, offset).await?),
                    Fetched::Failed(err) => Some(Interrupted::Partition(err)),
                };
                // The next consumer of the partition starts at what is stored.
                if interrupted.is_some() {
                    self.deliver().await?;
                }
                match interrupted {
                    None => {}
                    Some(Interrupted::Stop(stopped)) => return Ok(Some(stopped)),
                    Some(Interrupted::Partition(err)) => {
                        partitions.retain(|kept| *kept != partition);
                        self.reader.release(&[partition], &err);
                    }
                }
            }
            self.deliver().await?;
            partitions.iter().for_each(|partition| self.reader.recovered(*partition));
            // A broker that answers at once without messages must not cause a busy loop.
            if self.positions(partitions)? == from && asked.elapsed().as_millis() < u128::from(options.retry_min_ms) {
                sleep(Duration::from_millis(options.retry_min_ms)).await;
            }
            // The first partition gets the room in the next answer, so they take turns.
            let turn = partitions.len().min(1);
            partitions.rotate_left(turn);
        }
        Ok(None)
    }

    async fn read_offsets(&mut self) -> Result<()> {
        let reader = self.reader;
        self.stored = try_join_all(reader.table.regions.iter().map(|region| reader.offsets(region))).await?;
        Ok(())
    }

    /// The least offset of the regions, for each partition.
    fn positions(&self, partitions: &[u32]) -> Result<Vec<(u32, u64)>> {
        let position = |partition: &u32| match Offsets::least(&self.stored, *partition) {
            Some(offset) => Ok((*partition, offset)),
            None => Err(Error::Busy { what: format!("a region has no offset of partition {partition} yet") }),
        };
        partitions.iter().map(position).collect()
    }

    /// Decodes the messages that were fetched from `offset`, and delivers each chunk that fills up.
    async fn take(&mut self, partition: u32, mut offset: u64, mut messages: Messages) -> Result<Option<Interrupted>> {
        loop {
            let (batch, end) = match messages.next_batch() {
                Ok(Some(batch)) => batch,
                Ok(None) => return Ok(None),
                Err(err) => return Ok(Some(Interrupted::Partition(err))),
            };
            for message in batch {
                match self.decoder.decode(partition, &message) {
                    Ok(row) => self.chunk.push(partition, message.offset, row),
                    Err(cause) if self.reader.source.on_error == OnError::Skip => {
                        self.chunk.skip(partition, message.offset, &cause);
                    }
                    Err(cause) => {
                        self.chunk.cover(partition, offset..message.offset);
                        return Ok(Some(Interrupted::Stop(self.reader.stopped(partition, message.offset, &cause))));
                    }
                }
                self.chunk.cover(partition, offset..message.offset + 1);
                offset = message.offset + 1;
                if self.chunk.is_full(self.reader.options) {
                    self.deliver().await?;
                }
            }
            self.chunk.cover(partition, offset..end);
            offset = end;
        }
    }

    /// Stops the source, unless the offset is in range by now or another reader has passed it.
    async fn out_of_range(&mut self, connection: &mut Connection, partition: u32, offset: u64) -> Result<Interrupted> {
        let topic = &self.reader.source.topic;
        let start = connection.offsets(topic, &[partition], Edge::Start).await?[0];
        let end = connection.offsets(topic, &[partition], Edge::End).await?[0];
        self.read_offsets().await?;
        if (start..=end).contains(&offset) || Offsets::least(&self.stored, partition) != Some(offset) {
            let what = format!("offset {offset} of partition {partition} was out of range for a moment");
            return Ok(Interrupted::Partition(Error::Busy { what }));
        }
        let cause = match offset < start {
            true => format!("the broker has deleted the messages before offset {start}"),
            false => format!("the partition ends at offset {end}, so the broker has lost messages that were read"),
        };
        Ok(Interrupted::Stop(self.reader.stopped(partition, offset, &cause)))
    }

    /// Returns when every region has stored its share of the chunk.
    async fn deliver(&mut self) -> Result<()> {
        let (reader, table) = (self.reader, &self.reader.table);
        let Some(rows) = self.chunk.take(table)? else { return Ok(()) };
        let mut sent = Vec::new();
        for (region, stored) in table.regions.iter().zip(&mut self.stored) {
            sent.push(deliver_to(reader, region, stored, &rows));
        }
        try_join_all(sent).await.map(drop)
    }
}

async fn deliver_to(reader: &Reader<'_>, region: &RegionDef, stored: &mut Offsets, rows: &Rows) -> Result<()> {
    while let Some(delivery) = rows.share(region.id, stored)? {
        let spans = delivery.spans.clone();
        match reader.send(region, Feed::Rows(delivery)).await {
            Ok(()) => stored.advance(&spans),
            // An earlier copy of this delivery was applied, or one of another reader.
            Err(Error::Conflict { .. }) => *stored = reader.offsets(region).await?,
            Err(err) => return Err(err),
        }
    }
    Ok(())
}
