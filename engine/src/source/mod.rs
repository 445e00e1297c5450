//! Sources: tables that a Kafka topic feeds, each message exactly once.
//!
//! The path of a message:
//!
//! 1. The leader of the table's region 0 runs [`Sources::run_as_leader`]. It asks a broker for the topic's partitions, and logs the
//!    first offset of each new one ([`Feed::Begin`](crate::protocol::source::Feed::Begin)). Region 0 decides, and the others copy.
//! 2. For each broker, a `consumer` reads the offsets of all regions and fetches from the least of them.
//! 3. [`Decoder::decode`] turns a message into a row, or names the cause why it cannot.
//! 4. A `Chunk` collects rows. Each region gets its rows after its own offsets, and the new offsets, as one
//!    [`Delivery`](crate::protocol::source::Delivery). A region without rows gets the offsets alone.
//! 5. The region's leader waits for memory as for a write, and proposes the delivery. Every replica applies it only if it starts at
//!    the stored offsets (`region::feed`).
//! 6. When all regions have stored the chunk, the consumer continues. So a region that stalls also stalls the fetches.
//!
//! Invariants:
//!
//! * A region's rows are those of the messages before its offsets. Nothing is kept in the reader's memory or at the broker.
//! * The reader can be dropped at any point, and two readers can run at once.
//! * An offset is passed over only if its message is a control record, aborted, compacted away, or skipped and counted.
//!
//! Not here: the Kafka protocol ([`kafka`](crate::kafka)), and the statements (`frontend::source`).

mod cell;
mod chunk;
mod consumer;
mod decode;
mod json;
mod reader;
mod topic;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::timeout;

pub use self::decode::{Decoded, Decoder};
use self::reader::Reader;
use self::topic::Lookup;
use crate::error::{Error, Invalid, Result};
use crate::event::Events;
use crate::frontend::Frontend;
use crate::kafka::{Broker, Brokers, Edge};
use crate::options::Options;
use crate::protocol::source::SourceStatus;
use crate::raft::Group;
use crate::region::Region;
use crate::types::{RegionId, SourceDef};

/// The errors that readers are retrying, by region and partition. No partition: the error concerns the whole source.
type Errors = BTreeMap<(RegionId, Option<u32>), String>;

/// What the sources of one node share.
pub struct Sources {
    brokers: Brokers,
    options: Arc<Options>,
    frontend: Frontend,
    events: Events,
    errors: Mutex<Errors>,
}

impl Sources {
    /// Readers reach the regions through `frontend`.
    pub fn new(brokers: Brokers, options: Arc<Options>, frontend: Frontend, events: Events) -> Sources {
        Sources { brokers, options, frontend, events, errors: Mutex::default() }
    }

    /// Reads the topic of `region` for as long as `group` leads. It starts again whenever the table's definition changes.
    pub async fn run_as_leader(&self, group: &Group, region: &Region) {
        let mut changes = region.watch_legs();
        let reading = async {
            // A new leader may not have applied the last PAUSE or stop yet.
            if group.read_index().await.is_err() {
                return;
            }
            while let Some(table) = region.source_table() {
                let version = table.schema.version;
                let is_same = || region.source_table().is_some_and(|now| now.schema.version == version);
                let altered = async { while is_same() && changes.changed().await.is_ok() {} };
                tokio::select! {
                    biased;
                    () = altered => {}
                    () = Reader::run(self, group, region, &table) => return,
                }
            }
        };
        tokio::select! {
            biased;
            () = group.deposed() => {}
            () = reading => {}
        }
    }

    /// The offsets of `region`. With `ends_within`, region 0 also asks the brokers for the end of each partition.
    pub async fn status(&self, region: &Region, ends_within: Option<Duration>) -> SourceStatus {
        let (table, id) = (region.source_table(), region.region());
        let mut status = SourceStatus { offsets: region.offsets(), ..SourceStatus::default() };
        let own = (id, None)..=(id, Some(u32::MAX));
        status.errors = self.errors().range(own).map(|((_, partition), error)| (*partition, error.clone())).collect();
        if let Some((source, within)) = table.as_ref().and_then(|table| table.schema.source()).zip(ends_within) {
            // What is missing after an error or the timeout stays unknown.
            let _ = timeout(within, self.find_ends(source, &mut status.ends)).await;
        }
        status
    }

    async fn find_ends(&self, source: &SourceDef, ends: &mut Vec<Option<u64>>) -> Result<()> {
        let mut lookup = Lookup::new(self.broker(source)?, &source.topic, &self.options);
        let topic = lookup.topic().await?;
        ends.resize(topic.leaders.len(), None);
        lookup.offsets(&topic, 0, Edge::End, ends).await
    }

    fn broker(&self, source: &SourceDef) -> Result<&Broker> {
        self.brokers.get(&source.broker).ok_or_else(|| {
            let (node, name) = (self.events.node(), &source.broker);
            Error::invalid(Invalid::Option, format!("the configuration of node {node} has no [brokers.{name}]"))
        })
    }

    fn errors(&self) -> MutexGuard<'_, Errors> {
        self.errors.lock().expect("no panic holds the lock")
    }
}
