//! Which sink has last used each producer id in each topic. The record outlives the sink.
//!
//! A batch of a dropped sink may still be on its way. Kafka refuses it only after a batch with the same producer id and
//! a higher epoch. So the topic's next sink *inherits* that id.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::types::Tenure;

/// The tenures of so many dropped sinks are kept.
const ENDED_MAX: usize = 1_000;

/// One tenure for each topic and producer id. The one with the latest attempt comes last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::meta) struct Tenures(Vec<Tenure>);

impl Tenures {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn of_topic<'a>(&'a self, topic: &'a str) -> impl DoubleEndedIterator<Item = &'a Tenure> {
        self.0.iter().filter(move |tenure| tenure.topic == topic)
    }

    /// The tenures that the new sink `name` may inherit: first those of its name, and then the latest.
    pub(super) fn ended(&self, topic: &str, name: &str, is_held: impl Fn(&Tenure) -> bool) -> Vec<Tenure> {
        let mut ended = Vec::from_iter(self.of_topic(topic).rev().filter(|tenure| !is_held(tenure)).cloned());
        ended.sort_by_key(|tenure| Reverse(tenure.sink == name));
        ended
    }

    /// Records the attempt in `new`, which `inherits` its producer id or goes on with its own. Returns false, and
    /// changes nothing, if another sink has inherited the id first.
    pub(super) fn record(&mut self, mut new: Tenure, inherits: bool, is_held: impl Fn(&Tenure) -> bool) -> bool {
        let at = self.0.iter().position(|old| old.topic == new.topic && old.attempt.producer == new.attempt.producer);
        new.first_epoch = match at.map(|at| &self.0[at]) {
            Some(old) if inherits && (is_held(old) || old.attempt.epoch >= new.attempt.epoch) => return false,
            _ if inherits => new.attempt.epoch,
            // A rebuilt cluster may give out the id again, from epoch 0.
            Some(old) if old.sink == new.sink => old.first_epoch.min(new.attempt.epoch),
            _ => 0,
        };
        if let Some(at) = at {
            self.0.remove(at);
        }

        let mut excess = self.0.iter().filter(|old| !is_held(old)).count().saturating_sub(ENDED_MAX);
        self.0.retain(|old| {
            let is_forgotten = excess > 0 && !is_held(old);
            excess -= usize::from(is_forgotten);
            !is_forgotten
        });
        self.0.push(new);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Attempt;

    fn tenure(sink: &str, producer: i64, epoch: i16) -> Tenure {
        let attempt = Attempt { producer, epoch, topic_id: 1, partitions: 1 };
        Tenure { sink: sink.into(), topic: "out".into(), cluster: None, attempt, first_epoch: 0 }
    }

    #[test]
    fn only_one_sink_inherits_an_id_and_keeps_its_first_epoch() {
        let mut tenures = Tenures::default();
        assert!(tenures.record(tenure("old", 7, 3), false, |_| true));
        assert!(!tenures.record(tenure("new", 7, 4), true, |_| true), "the old sink still has it");
        assert!(tenures.record(tenure("new", 7, 4), true, |_| false));
        assert!(!tenures.record(tenure("rival", 7, 4), true, |_| false), "that epoch is taken");
        assert!(tenures.record(tenure("new", 7, 5), false, |_| true));
        assert_eq!(tenures.0, [Tenure { first_epoch: 4, ..tenure("new", 7, 5) }]);
    }

    #[test]
    fn only_the_oldest_ended_tenures_are_forgotten() {
        let (mut tenures, is_held) = (Tenures::default(), |one: &Tenure| one.sink == "live");
        tenures.record(tenure("live", 0, 0), false, is_held);
        for producer in 1..=ENDED_MAX as i64 + 2 {
            tenures.record(tenure("gone", producer, 0), false, is_held);
        }
        assert_eq!(tenures.0[..2], [tenure("live", 0, 0), tenure("gone", 2, 0)]);
    }
}
