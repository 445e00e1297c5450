//! Finds a topic's partitions, their leaders and their ends, through any broker that answers.

use std::collections::{BTreeMap, VecDeque};

use futures::stream::{FuturesUnordered, StreamExt};

use crate::error::{Error, Invalid, Result};
use crate::kafka::{Broker, Connection, Edge, Topic};
use crate::options::Options;

/// Asks one Kafka cluster about one topic.
pub(super) struct Lookup<'a> {
    broker: &'a Broker,
    name: &'a str,
    options: &'a Options,
    /// The configured brokers and the leaders seen so far. One that failed moves to the back.
    addresses: VecDeque<String>,
    /// To the first of the addresses.
    connection: Option<Connection>,
}

impl<'a> Lookup<'a> {
    pub fn new(broker: &'a Broker, name: &'a str, options: &'a Options) -> Lookup<'a> {
        Lookup { broker, name, options, addresses: broker.addresses.iter().cloned().collect(), connection: None }
    }

    /// The topic as the first broker that answers describes it.
    pub async fn topic(&mut self) -> Result<Topic> {
        // A broker closes an idle connection, which is not an error of the source.
        if let Some(mut connection) = self.connection.take()
            && let Ok(topic) = connection.topic(self.name).await
        {
            return Ok(self.found(connection, topic));
        }
        let mut last = Error::invalid(Invalid::Option, "the broker has no addresses");
        for _ in 0..self.addresses.len() {
            match Connection::open(self.broker, &self.addresses[0], self.options).await {
                Ok(mut connection) => match connection.topic(self.name).await {
                    Ok(topic) => return Ok(self.found(connection, topic)),
                    Err(err) => last = err,
                },
                Err(err) => last = err,
            }
            self.addresses.rotate_left(1);
        }
        Err(last)
    }

    /// Sets `offsets[p]` to one end of each partition `p` from `first` on, as the answers arrive. Succeeds if all were set.
    pub async fn offsets(&mut self, topic: &Topic, first: u32, edge: Edge, offsets: &mut [Option<u64>]) -> Result<()> {
        let (broker, name, options) = (self.broker, self.name, self.options);
        let mut asked = FuturesUnordered::new();
        for (leader, partitions) in by_leader(topic, |partition| partition >= first) {
            asked.push(async move {
                let leader = leader.ok_or_else(|| no_leader(partitions[0]))?;
                let found = Connection::open(broker, &leader, options).await?.offsets(name, &partitions, edge).await?;
                Ok((partitions, found))
            });
        }
        let mut outcome = Ok(());
        while let Some(answer) = asked.next().await {
            match answer {
                Ok((partitions, found)) => {
                    partitions.iter().zip(found).for_each(|(at, offset)| offsets[*at as usize] = Some(offset));
                }
                Err(err) => outcome = Err(err),
            }
        }
        outcome
    }

    fn found(&mut self, connection: Connection, topic: Topic) -> Topic {
        self.connection = Some(connection);
        for leader in topic.leaders.iter().flatten() {
            if !self.addresses.contains(leader) {
                self.addresses.push_back(leader.clone());
            }
        }
        topic
    }
}

/// The partitions that are `wanted`, by the address of their leader.
pub(super) fn by_leader(topic: &Topic, wanted: impl Fn(u32) -> bool) -> BTreeMap<Option<String>, Vec<u32>> {
    let mut groups: BTreeMap<_, Vec<u32>> = BTreeMap::new();
    for (partition, leader) in (0..).zip(&topic.leaders).filter(|(partition, _)| wanted(*partition)) {
        groups.entry(leader.clone()).or_default().push(partition);
    }
    groups
}

pub(super) fn no_leader(partition: u32) -> Error {
    Error::Busy { what: format!("partition {partition} has no leader") }
}
