//! Decides which partitions the next audit takes. Pure.
//!
//! An audit that cannot settle a partition is repeated at a slow pace, and the other partitions do not wait for that.

use std::collections::BTreeMap;

use seedbed_io::runtime::Instant;

use super::audit::Task;
use crate::error::Error;
use crate::protocol::sink::{Due, Retained};
use crate::types::Sequence;

#[derive(Default)]
pub(super) struct Agenda {
    /// When each partition's last count or failed audit may be repeated.
    rests_until: BTreeMap<u32, Instant>,
    /// Why the last audit has not settled these partitions.
    stuck: BTreeMap<u32, Error>,
}

impl Agenda {
    /// `done`: the topic has every change up to this sequence.
    pub(crate) fn tasks(
        &self,
        due: &BTreeMap<u32, Due>,
        retained: &BTreeMap<u32, Retained>,
        done: Sequence,
        now: Instant,
    ) -> BTreeMap<u32, Task> {
        let is_rested = |partition: &u32| self.rests_until.get(partition).is_none_or(|until| *until <= now);
        let mut tasks = BTreeMap::from_iter(due.iter().map(|(partition, due)| (*partition, Task::Repair(*due))));
        for (partition, found) in retained {
            let may_have_healed = found.expired_keys > 0 && found.done < done && is_rested(partition);
            if (found.is_passed || may_have_healed) && !due.get(partition).is_some_and(|due| due.is_whole()) {
                tasks.insert(*partition, Task::Count);
            }
        }
        tasks.retain(|partition, _| !self.stuck.contains_key(partition) || is_rested(partition));
        tasks
    }

    /// An audit has ended its `tasks`, except in the `stuck` partitions.
    pub(crate) fn record(&mut self, tasks: &BTreeMap<u32, Task>, stuck: BTreeMap<u32, Error>, rest_until: Instant) {
        for (partition, task) in tasks {
            self.stuck.remove(partition);
            if *task == Task::Count || stuck.contains_key(partition) {
                self.rests_until.insert(*partition, rest_until);
            }
        }
        self.stuck.extend(stuck);
    }

    pub(crate) fn error(&self) -> Option<&Error> {
        self.stuck.values().next()
    }
}
