//! Sinks: a Kafka topic follows a table or a view. Each key's newest value arrives, and no key goes back.
//!
//! A sink is a view with one region: the top-1 of its feeder by the key of its messages. So it is filled and resumed as
//! any view is. The entry that changes a key's row also writes a *mark* for that key. The region's leader ships:
//!
//! 1. It logs an *attempt*: Kafka's producer id with a higher epoch. A partition that has seen this epoch refuses older ones.
//! 2. It takes a cut, at which the sink equals its query over the tables.
//! 3. It reads a page of marks and their rows at the cut. It gives up if a later attempt is in the log by then.
//! 4. It produces the page, and resends each batch until its partition has it.
//! 5. It logs the removal of the page's marks. A mark stays if its key has changed since the cut.
//!
//! A *pass* repeats steps 3 to 5 for all marks, in key order.
//!
//! # Invariants
//!
//! * For each key without a mark, the topic's last value is the sink's row.
//! * An attempt reads only values from before the next attempt. So its late batch is either refused, or overwritten.
//! * No write, fill or FLUSH waits for a broker. An outage costs one mark for each changed key.
//!
//! | module | job |
//! |---|---|
//! | `shipper` | the five steps |
//! | `topic` | the requests to the topic's brokers |
//! | `json` | the bytes of a key and a value; pure |
//!
//! Not here: the statements (`frontend::sink`), and the stored state (`region::sink`).

mod json;
mod shipper;
mod topic;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};

use self::shipper::Shipper;
use self::topic::Topic;
use crate::clock::Clock;
use crate::error::{Error, Invalid};
use crate::event::{Events, LaterEvent};
use crate::frontend::Frontend;
use crate::kafka::Brokers;
use crate::options::FullOptions;
use crate::protocol::sink::SinkStatus;
use crate::raft::Group;
use crate::region::Region;
use crate::source::survey::{Subject, Survey};
use crate::types::{RegionId, SinkDef};

/// What the sinks of one node share.
pub(crate) struct Sinks {
    brokers: Brokers,
    options: FullOptions,
    frontend: Frontend,
    events: Events,
    clock: Arc<dyn Clock>,
    /// The error that each sink is retrying.
    errors: Mutex<BTreeMap<RegionId, String>>,
}

/// Removes a sink's error from the status when its shipper ends.
struct Reported<'a>(&'a Sinks, RegionId);

impl Sinks {
    pub fn new(
        brokers: Brokers,
        options: FullOptions,
        frontend: Frontend,
        events: Events,
        clock: Arc<dyn Clock>,
    ) -> Sinks {
        Sinks { brokers, options, frontend, events, clock, errors: Mutex::default() }
    }

    /// Ships the marked keys of `region` for as long as `group` leads.
    pub async fn run_as_leader(&self, group: &Group, region: &Region) {
        let table = region.applied_table();
        let Some(sink) = table.schema.sink() else { return pending().await };
        let is_halted = || {
            let shipping = region.shipping();
            shipping.is_paused(sink) || shipping.is_stopped || region.failure().is_some()
        };
        let shipping = async {
            // A new leader may not have applied the last attempt or PAUSE yet.
            while group.read_index().await.is_ok() {
                until(region, || !is_halted()).await;
                tokio::select! {
                    biased;
                    () = until(region, &is_halted) => {}
                    () = self.ship(group, region, sink) => return,
                }
            }
        };
        tokio::select! {
            biased;
            () = group.deposed() => {}
            () = shipping => {}
        }
    }

    pub fn status(&self, region: &Region) -> SinkStatus {
        SinkStatus { shipping: region.shipping(), error: self.errors().get(&region.region()).cloned() }
    }

    /// The gauge of a sink's region that is not replicated.
    pub fn gauge(&self, region: &Region) -> Option<(&'static str, u64)> {
        region.applied_table().schema.sink()?;
        Some(("seedbed_sink_retrying", self.errors().contains_key(&region.region()).into()))
    }

    async fn ship(&self, group: &Group, region: &Region, sink: &SinkDef) {
        let _reported = Reported(self, region.region());
        let Some(broker) = self.brokers.get(&sink.broker) else {
            let message = format!("the configuration of node {} has no [brokers.{}]", self.events.node(), sink.broker);
            self.report(region.region(), &Error::invalid(Invalid::Option, message));
            return pending().await;
        };
        let survey = Survey::default();
        let topic = Topic::new(broker, &sink.topic, &self.options, &survey);
        tokio::select! {
            biased;
            () = survey.run(Subject { broker, topic: &sink.topic, region, options: &self.options }) => {}
            () = Shipper::new(self, group, region, sink, topic).run() => {}
        }
    }

    fn report(&self, region: RegionId, err: &Error) {
        let error = err.to_string();
        if self.errors().insert(region, error.clone()).is_none() {
            tracing::warn!(%region, %error, "a sink retries");
        }
        self.events.emit_later(LaterEvent::SinkRetried { region, error });
    }

    fn errors(&self) -> MutexGuard<'_, BTreeMap<RegionId, String>> {
        self.errors.lock().expect("no panic holds the lock")
    }
}

impl Drop for Reported<'_> {
    fn drop(&mut self) {
        self.0.errors().remove(&self.1);
    }
}

/// Waits for the entry after which `holds` is true.
async fn until(region: &Region, holds: impl Fn() -> bool) {
    let mut entries = region.watch_visible();
    while !holds() && entries.changed().await.is_ok() {}
}
