//! The reader of one source under one definition. It keeps a consumer running for every partition that has a leader.

use std::collections::BTreeSet;
use std::future::pending;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures::future::try_join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::Sources;
use super::consumer::consume;
use super::topic::{Lookup, by_leader, no_leader};
use crate::catalog::{RegionDef, TableDef};
use crate::error::{Error, Result};
use crate::event::Event;
use crate::kafka::{Broker, Edge, Topic};
use crate::options::{Options, Pauses};
use crate::protocol::meta::{MetaAnswer, MetaRequest};
use crate::protocol::source::{Feed, Offsets, Stopped};
use crate::protocol::{Request, Response};
use crate::raft::Group;
use crate::region::Region;
use crate::region::command::Command;
use crate::types::{RegionId, SourceDef, StartAt};

/// The reader looks for new partitions once in this many times `source_poll_ms`.
const POLLS_PER_LOOKUP: u32 = 10;

/// See the module.
pub(super) struct Reader<'a> {
    pub sources: &'a Sources,
    pub options: &'a Options,
    pub broker: &'a Broker,
    pub source: &'a SourceDef,
    /// The table with all its regions.
    pub table: TableDef,
    /// The partitions that have a consumer.
    consumed: Mutex<BTreeSet<u32>>,
    /// Notified when a consumer gives a partition up.
    released: Notify,
}

/// Removes a reader's errors from the status when the reader ends.
struct Reported<'a>(&'a Sources, RegionId);

impl Reader<'_> {
    /// Reads the topic of `table`, whose region 0 is led here. It returns only if it cannot log the error that stops the source.
    pub async fn run(sources: &Sources, group: &Group, region: &Region, table: &TableDef) {
        let id = region.region();
        let source = table.schema.source().filter(|source| !source.is_paused);
        let Some(source) = source.filter(|source| region.offsets().stop_of(source).is_none()) else {
            return pending().await;
        };
        let _reported = Reported(sources, id);
        let broker = match sources.broker(source) {
            Ok(broker) => broker,
            Err(err) => {
                report(sources, id, &[None], &err);
                return pending().await;
            }
        };
        let table = placed(sources, id, table).await;
        let (consumed, released) = (Mutex::default(), Notify::new());
        let reader = Reader { sources, options: &sources.options, broker, source, table, consumed, released };
        let stopped = reader.supervise().await;
        // Proposed here and not routed, so that a deposed reader cannot stop its successor.
        if group.propose(Command::Feed(Feed::Stop(stopped.clone())).encode()).await.is_ok() {
            let Stopped { partition, offset, reason, .. } = stopped;
            tracing::warn!(source = %reader.table.name, %reason, "the source has stopped");
            sources.events.emit(|| Event::SourceStopped { region: id, partition: partition.into(), offset, reason });
            pending().await
        }
    }

    /// Starts consumers until an error stops the source.
    async fn supervise(&self) -> Stopped {
        let mut lookup = Lookup::new(self.broker, &self.source.topic, self.options);
        let mut consumers = FuturesUnordered::new();
        let mut backoff = self.options.pauses();
        let mut begun = Offsets::default();
        let mut is_first = true;
        loop {
            let found = {
                let mut finding = pin!(async {
                    if !std::mem::take(&mut is_first) {
                        self.until_lookup_is_due(&mut backoff).await;
                    }
                    let topic = lookup.topic().await?;
                    let outcome = self.begin(&mut lookup, &topic, &mut begun).await;
                    Ok::<_, Error>((topic, outcome))
                });
                loop {
                    tokio::select! {
                        biased;
                        Some(ended) = consumers.next() => if let Some(stopped) = ended { return stopped },
                        found = &mut finding => break found,
                    }
                }
            };
            let topic = match found {
                Ok((topic, Ok(()))) => {
                    self.sources.errors().remove(&(self.id(), None));
                    topic
                }
                // The partitions that are begun can be read without the new ones.
                Ok((topic, Err(err))) => {
                    self.retry(&[None], &err);
                    topic
                }
                Err(err) => {
                    self.retry(&[None], &err);
                    continue;
                }
            };
            if let Some(stopped) = self.replaced(&topic, &begun).await {
                return stopped;
            }
            let is_idle = |partition| begun.next(partition).is_some() && !self.consumed().contains(&partition);
            for (leader, partitions) in by_leader(&topic, is_idle) {
                let Some(leader) = leader else {
                    partitions.iter().for_each(|partition| self.release(&[*partition], &no_leader(*partition)));
                    continue;
                };
                self.consumed().extend(&partitions);
                consumers.push(consume(self, leader, partitions));
            }
        }
    }

    async fn until_lookup_is_due(&self, backoff: &mut Pauses) {
        let interval = Duration::from_millis(self.options.source_poll_ms).saturating_mul(POLLS_PER_LOOKUP);
        match timeout(interval, self.released.notified()).await {
            Ok(()) => sleep(backoff.next_pause()).await,
            Err(_) => *backoff = self.options.pauses(),
        }
    }

    /// Logs the first offset of each new partition in all regions. Then `begun` has region 0's offsets.
    async fn begin(&self, lookup: &mut Lookup<'_>, topic: &Topic, begun: &mut Offsets) -> Result<()> {
        if begun.partitions.is_empty() {
            *begun = self.spread_starts().await?;
        }
        let first = begun.partitions.len();
        if first >= topic.leaders.len() {
            return Ok(());
        }
        // All messages of a partition that is added later are newer than the source.
        let edge = if first == 0 && self.source.start == StartAt::Latest { Edge::End } else { Edge::Start };
        let mut starts = vec![None; topic.leaders.len()];
        lookup.offsets(topic, first as u32, edge, &mut starts).await?;
        let starts = starts.into_iter().flatten().collect();
        self.send(&self.table.regions[0], Feed::Begin { topic_id: topic.id, first: first as u32, starts }).await?;
        *begun = self.spread_starts().await?;
        Ok(())
    }

    /// Copies region 0's partitions to the regions that lack some, and returns region 0's offsets.
    async fn spread_starts(&self) -> Result<Offsets> {
        let decided = self.offsets(&self.table.regions[0]).await?;
        try_join_all(self.table.regions[1..].iter().map(|region| self.copy_starts(&decided, region))).await?;
        Ok(decided)
    }

    async fn copy_starts(&self, decided: &Offsets, region: &RegionDef) -> Result<()> {
        loop {
            let first = self.offsets(region).await?.partitions.len();
            if first >= decided.partitions.len() {
                return Ok(());
            }
            let starts = decided.partitions[first..].iter().map(|partition| partition.start).collect();
            self.send(region, Feed::Begin { topic_id: decided.topic_id, first: first as u32, starts }).await?;
        }
    }

    /// The stop for a topic that was deleted and created again. Its offsets then name other messages.
    async fn replaced(&self, topic: &Topic, begun: &Offsets) -> Option<Stopped> {
        if topic.id == 0 || begun.topic_id == 0 || topic.id == begun.topic_id {
            return None;
        }
        let offset = self.offsets(&self.table.regions[0]).await.as_ref().unwrap_or(begun).next(0)?;
        let cause = "the topic was deleted and created again; DROP the source and CREATE it again";
        Some(self.stopped(0, offset, cause))
    }

    /// The stored offsets of a region.
    pub async fn offsets(&self, region: &RegionDef) -> Result<Offsets> {
        match self.ask(region, Request::Offsets { region: region.id, with_ends: false }).await? {
            Response::Offsets(status) => Ok(status.offsets),
            _ => Err(Error::Unknown { message: format!("region {} did not answer with its offsets", region.id) }),
        }
    }

    /// Returns when `feed` is durable on a quorum of the region, and applied.
    pub async fn send(&self, region: &RegionDef, feed: Feed) -> Result<()> {
        self.ask(region, Request::Feed { region: region.id, feed }).await.map(drop)
    }

    async fn ask(&self, region: &RegionDef, request: Request) -> Result<Response> {
        let within = Duration::from_millis(self.options.statement_timeout_ms);
        self.sources.frontend.ask_leader(region, &request, within).await
    }

    pub fn stopped(&self, partition: u32, offset: u64, cause: &str) -> Stopped {
        let reason = format!("partition {partition}, offset {offset}: {cause}");
        Stopped { resumes: self.source.resumes, partition, offset, reason }
    }

    /// A consumer gives `partitions` up because of `err`. They get another one after a backoff.
    pub fn release(&self, partitions: &[u32], err: &Error) {
        self.consumed().retain(|partition| !partitions.contains(partition));
        self.retry(&partitions.iter().copied().map(Some).collect::<Vec<_>>(), err);
    }

    /// A fetch of `partition` has succeeded, and its messages are stored.
    pub fn recovered(&self, partition: u32) {
        self.sources.errors().remove(&(self.id(), Some(partition)));
    }

    /// Region 0.
    pub fn id(&self) -> RegionId {
        self.table.regions[0].id
    }

    fn retry(&self, partitions: &[Option<u32>], err: &Error) {
        report(self.sources, self.id(), partitions, err);
        self.released.notify_one();
    }

    fn consumed(&self) -> MutexGuard<'_, BTreeSet<u32>> {
        self.consumed.lock().expect("no panic holds the lock")
    }
}

/// `table` with all its regions. A replica knows only its own, so meta is asked.
async fn placed(sources: &Sources, region: RegionId, table: &TableDef) -> TableDef {
    let (mut backoff, within) = (sources.options.pauses(), Duration::from_millis(sources.options.statement_timeout_ms));
    loop {
        match sources.frontend.ask_meta(MetaRequest::Table { name: table.name.clone() }, within).await {
            Ok(MetaAnswer::Table(Some(found)))
                if (found.id, found.schema.version) == (table.id, table.schema.version) =>
            {
                return found;
            }
            // A CREATE, an ALTER or a DROP is in flight.
            Ok(_) => {}
            Err(err) => report(sources, region, &[None], &err),
        }
        sleep(backoff.next_pause()).await;
    }
}

fn report(sources: &Sources, region: RegionId, partitions: &[Option<u32>], err: &Error) {
    let reason = err.to_string();
    let mut is_new = false;
    for partition in partitions {
        is_new |= sources.errors().insert((region, *partition), reason.clone()).is_none();
    }
    if is_new {
        tracing::warn!(%region, %reason, "a source cannot be read; retrying");
    }
    sources.events.emit(|| Event::SourceRetried { region, reason });
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        if let Ok(mut errors) = self.0.errors.lock() {
            errors.retain(|(region, _), _| *region != self.1);
        }
    }
}
