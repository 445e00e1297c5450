//! What each effect of the `broker` fault does.

use std::sync::Arc;
use std::time::Duration;

use super::{Kafka, host};
use crate::run::hub::now;
use crate::scenario::kafka::{BrokerEffect, BrokerFault};

/// Called each time that a fault has an effect.
pub(in crate::run) type Credit = Arc<dyn Fn() + Send + Sync>;

/// A fault that waits for answers.
pub(super) struct Spoiler {
    effect: BrokerEffect,
    left: u64,
    credit: Credit,
}

impl Kafka {
    /// Injects `fault`.
    pub(in crate::run) fn inject(&self, fault: &BrokerFault, credit: Credit) {
        let BrokerFault { effect, lasts, .. } = *fault;
        let lasts = lasts.map(|lasts| lasts.duration());
        let is_meant = |name: &&String| fault.topic.as_ref().is_none_or(|topic| topic == *name);
        let topics: Vec<String> = self.state().topics.keys().filter(is_meant).cloned().collect();
        let mut has_effect = false;
        match effect {
            BrokerEffect::LoseAnswers | BrokerEffect::CutAnswers => {
                let left = fault.times.unwrap_or(1).max(1);
                return self.state().spoilers.push_back(Spoiler { effect, left, credit });
            }
            BrokerEffect::Down => {
                for broker in (1..=self.0.brokers).filter(|broker| fault.number.is_none_or(|one| one == *broker)) {
                    has_effect |= self.stop(broker, lasts);
                }
            }
            _ => topics.iter().for_each(|topic| has_effect |= self.change(topic, effect, lasts)),
        }
        self.0.changed.send_replace(());
        if has_effect {
            credit();
        }
    }

    /// Ends all faults that last.
    pub(in crate::run) fn calm(&self) {
        (1..=self.0.brokers).for_each(|broker| self.boot(broker));
        let mut state = self.state();
        state.spoilers.clear();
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

    /// Returns whether the broker was running.
    fn stop(&self, broker: u32, lasts: Option<Duration>) -> bool {
        let was_up = self.state().up.remove(&broker);
        if was_up {
            self.0.net.crash(host(broker));
        }
        if let Some(lasts) = lasts {
            let kafka = self.clone();
            madsim::task::spawn(async move {
                madsim::time::sleep(lasts).await;
                kafka.boot(broker);
            });
        }
        was_up
    }

    /// Returns whether the topic has changed.
    fn change(&self, name: &str, effect: BrokerEffect, lasts: Option<Duration>) -> bool {
        if effect == BrokerEffect::AddPartition {
            self.add_partition(name);
            return true;
        }
        let (mut state, mut hub) = (self.state(), self.0.hub.state());
        let topic = state.topics.get_mut(name).expect("the caller has the name from the state");
        match effect {
            BrokerEffect::MoveLeaders => {
                for partition in &mut topic.partitions {
                    partition.leader = partition.leader % self.0.brokers + 1;
                    partition.elected_at = now() + lasts.unwrap_or_default();
                }
                self.0.brokers > 1 || lasts.is_some()
            }
            BrokerEffect::ChangeId => {
                topic.id += 1 << 64;
                hub.sources.id_changed(name);
                true
            }
            _ => {
                let mut has_deleted = false;
                for (number, partition) in (0..).zip(&mut topic.partitions) {
                    let unread = hub.first_unread(name, number).filter(|_| effect == BrokerEffect::Expire);
                    let start = unread.unwrap_or(partition.log.end()).max(partition.log.start);
                    has_deleted |= start > std::mem::replace(&mut partition.log.start, start);
                    hub.sources.expired(name, number, start);
                }
                has_deleted
            }
        }
    }
}
