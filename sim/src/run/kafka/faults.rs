//! What each effect of the `broker` fault does.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use engine::net::{Listener, Net, Stream};

use super::log::Log;
use super::{Kafka, Partition, State, address, host};
use crate::oracle::SourceOracle;
use crate::run::exposure::{Exposure, Spot};
use crate::run::hub::now;
use crate::scenario::fault::properties::Meets;
use crate::scenario::kafka::{BrokerEffect, BrokerFault, Transaction};

const USUAL_THROTTLE: Duration = Duration::from_secs(1);

/// Called each time that a fault has an effect.
pub(in crate::run) type Credit = Arc<dyn Fn() + Send + Sync>;

/// A fault that waits for answers.
pub(super) struct Spoiler {
    effect: BrokerEffect,
    left: u64,
    credit: Credit,
}

impl Kafka {
    /// Injects `fault`. Returns the brokers or topics that it has changed, which a request has yet to meet.
    pub(in crate::run) fn inject(&self, fault: &BrokerFault, credit: Credit) -> Vec<Spot> {
        let BrokerFault { effect, lasts, .. } = *fault;
        let lasts = lasts.map(|lasts| lasts.duration());
        let is_meant = |name: &&String| fault.topic.as_ref().is_none_or(|topic| topic == *name);
        let topics: Vec<String> = self.state().topics.keys().filter(is_meant).cloned().collect();
        let mut changed = Vec::new();
        match effect {
            BrokerEffect::LoseAnswers | BrokerEffect::CutAnswers => {
                let left = fault.times.unwrap_or(1).max(1);
                self.state().spoilers.push_back(Spoiler { effect, left, credit });
                return changed;
            }
            BrokerEffect::Throttle => {
                self.state().throttle = Some((lasts.unwrap_or(USUAL_THROTTLE), credit));
                return changed;
            }
            BrokerEffect::Down | BrokerEffect::Silent | BrokerEffect::Stale => {
                for broker in (1..=self.0.brokers).filter(|broker| fault.number.is_none_or(|one| one == *broker)) {
                    if !self.impair(broker, effect, lasts) {
                        continue;
                    }
                    changed.push(Spot::Broker(broker));
                    let is_busy = self.state().in_flight.get(&broker).is_some_and(|count| *count > 0);
                    if effect == BrokerEffect::Down && is_busy {
                        credit();
                    }
                }
            }
            _ => changed.extend(topics.into_iter().filter(|topic| self.change(topic, fault)).map(Spot::Topic)),
        }
        self.0.changed.send_replace(());
        changed
    }

    /// Whether a broker is down, silent or stale, or refuses large batches.
    pub(in crate::run) fn is_impaired(&self) -> bool {
        let state = self.state();
        let is_limited = state.size_limit.as_ref().is_some_and(|limit| now() < limit.until);
        state.up.len() < self.0.brokers as usize || !state.silent.is_empty() || !state.stale.is_empty() || is_limited
    }

    /// Ends all faults that last.
    pub(in crate::run) fn calm(&self) {
        (1..=self.0.brokers).for_each(|broker| self.boot(broker));
        let mut state = self.state();
        state.spoilers.clear();
        state.silent.clear();
        state.stale.clear();
        state.throttle = None;
        state.mishaps.clear();
        state.size_limit = None;
        self.0.calms.send_replace(());
        state
            .topics
            .values_mut()
            .flat_map(|topic| &mut topic.partitions)
            .for_each(|one| one.elected_at = Duration::ZERO);
    }

    /// What happens to the answer that a broker is about to send. None: nothing.
    pub(super) fn next_spoiler(&self) -> Option<BrokerEffect> {
        let (effect, credit) = {
            let spoilers = &mut self.state().spoilers;
            let spoiler = spoilers.front_mut()?;
            spoiler.left -= 1;
            let next = (spoiler.effect, spoiler.credit.clone());
            spoilers.retain(|spoiler| spoiler.left > 0);
            next
        };
        credit();
        Some(effect)
    }

    /// Makes a broker down, silent or stale. Returns false if it already was.
    fn impair(&self, broker: u32, effect: BrokerEffect, lasts: Option<Duration>) -> bool {
        let is_new = match effect {
            BrokerEffect::Silent => self.state().silent.insert(broker),
            BrokerEffect::Stale => self.depose(broker),
            _ => self.state().up.remove(&broker),
        };
        if is_new && effect == BrokerEffect::Down {
            self.0.net.crash(host(broker));
            self.raise_epochs(broker);
        }
        if let Some(lasts) = lasts {
            let kafka = self.clone();
            madsim::task::spawn(async move {
                madsim::time::sleep(lasts).await;
                match effect {
                    BrokerEffect::Silent => _ = kafka.state().silent.remove(&broker),
                    BrokerEffect::Stale => _ = kafka.state().stale.remove(&broker),
                    _ => kafka.boot(broker),
                }
            });
        }
        is_new
    }

    /// A partition gets one epoch when it loses its leader, and another one when that leader returns.
    fn raise_epochs(&self, broker: u32) {
        for (name, topic) in &mut self.state().topics {
            for (number, Partition { log, .. }) in
                (0..).zip(&mut topic.partitions).filter(|(_, one)| one.leader == broker)
            {
                for _ in 0..2 {
                    log.elect(0);
                    self.0.hub.state().oracles.sources.elected(name, number, log.end(), log.stable());
                }
            }
        }
    }

    /// Gives the broker's partitions to the next broker, without telling it.
    fn depose(&self, broker: u32) -> bool {
        let State { topics, stale, .. } = &mut *self.state();
        if stale.contains_key(&broker) {
            return false;
        }
        stale.insert(broker, topics.clone());
        let oracle = &mut self.0.hub.state().oracles.sources;
        for (name, topic) in topics {
            oracle.copied(name);
            for (number, partition) in (0..).zip(&mut topic.partitions).filter(|(_, one)| one.leader == broker) {
                self.elect(oracle, name, number, partition, 0);
            }
        }
        true
    }

    fn elect(&self, oracle: &mut SourceOracle, topic: &str, number: u32, partition: &mut Partition, lost: u64) {
        partition.leader = partition.leader % self.0.brokers + 1;
        partition.log.elect(lost as usize);
        oracle.elected(topic, number, partition.log.end(), partition.log.stable());
    }

    /// Returns whether the topic has changed.
    fn change(&self, name: &str, fault: &BrokerFault) -> bool {
        let effect = fault.effect;
        if effect == BrokerEffect::AddPartition {
            self.add_partition(name);
            return true;
        }
        let State { topics, stale, .. } = &mut *self.state();
        let mut hub = self.0.hub.state();
        let topic = topics.get_mut(name).expect("the caller has the name from the state");
        if matches!(effect, BrokerEffect::ChangeId | BrokerEffect::Recreate) {
            // A deletion waits for all replicas.
            stale.clear();
            topic.id += 1 << 64;
            hub.oracles.sources.created(name, topic.id);
            hub.oracles.sinks.record_topic(name);
        } else if matches!(effect, BrokerEffect::UncleanElection | BrokerEffect::Compact) {
            hub.oracles.sources.keep_version(name);
        }

        let mut has_changed = false;
        for (number, partition) in (0..).zip(&mut topic.partitions) {
            let log = &mut partition.log;
            let old_end = log.end();
            has_changed |= match effect {
                BrokerEffect::MoveLeaders | BrokerEffect::UncleanElection => {
                    let lost = if effect == BrokerEffect::MoveLeaders { 0 } else { fault.times.unwrap_or(1) };
                    self.elect(&mut hub.oracles.sources, name, number, partition, lost);
                    partition.elected_at = now() + fault.lasts.map(|lasts| lasts.duration()).unwrap_or_default();
                    true
                }
                BrokerEffect::Recreate => {
                    *log = Log::new();
                    hub.oracles.sources.emptied(name, number);
                    true
                }
                BrokerEffect::Compact => {
                    let removed = log.compact();
                    hub.oracles.sources.compacted(name, number, &removed);
                    !removed.is_empty()
                }
                BrokerEffect::CommitOpen | BrokerEffect::AbortOpen => {
                    let was_open = log.stable() < log.end();
                    let end = if effect == BrokerEffect::CommitOpen { Transaction::Commit } else { Transaction::Abort };
                    hub.oracles.sources.produced(name, number, log.close_all(end), log.stable());
                    was_open
                }
                BrokerEffect::Expire | BrokerEffect::ExpireAll => {
                    let unread = hub
                        .relations()
                        .first_unread(&hub.oracles.sources, name, number)
                        .filter(|_| effect == BrokerEffect::Expire);
                    let start = unread.unwrap_or(u64::MAX).min(log.stable()).max(log.start);
                    hub.oracles.sources.expired(name, number, start);
                    start > std::mem::replace(&mut log.start, start)
                }
                _ => effect == BrokerEffect::ChangeId,
            };
            hub.oracles.sinks.record_bounds(
                now(),
                name,
                number,
                [partition.log.start, partition.log.end(), old_end],
                !stale.is_empty(),
            );
        }
        has_changed
    }
}

/// A node's way to the brokers. It reports each attempt to connect, which a stopped broker cannot see.
#[derive(Debug)]
pub(super) struct ReportingNet {
    pub net: Arc<dyn Net>,
    pub brokers: u32,
    pub exposure: Exposure,
}

#[async_trait]
impl Net for ReportingNet {
    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(addr).await
    }

    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Stream>> {
        if let Some(broker) = (1..=self.brokers).find(|broker| address(*broker) == addr) {
            self.exposure.report(Meets::BrokerRequest, || Spot::Broker(broker));
        }
        self.net.connect(addr).await
    }
}
