//! Finds out whether a partition has lost messages that a region has stored (KIP-320).
//!
//! An unclean election truncates the log, and new messages then reuse the offsets. A region stores the leader epoch of
//! its last message. If that epoch ends before the region's offset in the leader's log, the messages between are lost.
//!
//! A truncation goes unnoticed if retention has moved the start of the log exactly to the stored offset. A source from
//! store format 3 has no epoch for a partition until its next message.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::kafka::{Connection, EpochEnd, Led};
use crate::protocol::source::{Epoch, Progress};

/// How a leader's log differs from what a region has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The log was truncated at this offset.
    From(u64),
    /// The region has read a later epoch than the leader's. The leader is deposed, or the topic is a new one.
    EarlierEpoch,
}

/// By region number and partition.
pub(crate) type Losses = BTreeMap<(usize, u32), Loss>;

/// Compares `regions` with the partitions that the broker leads. It sends nothing if all epochs are current.
pub(crate) async fn find_losses(
    connection: &mut Connection,
    topic: &str,
    led: &[Led],
    regions: &[Progress],
) -> Result<Losses> {
    let mut losses = Losses::new();
    let mut ends = BTreeMap::new();
    for (number, region) in regions.iter().enumerate() {
        let mut older = Vec::new();
        for one in led {
            let Some((next, read)) = region.next(one.partition).zip(region.track(one.partition).epoch) else {
                continue;
            };
            match one.epoch {
                Some(current) if current == read.number => {}
                Some(current) if current < read.number => {
                    _ = losses.insert((number, one.partition), Loss::EarlierEpoch)
                }
                _ => older.push((*one, next, read)),
            }
        }

        // A request can name a partition only once, and regions rarely differ.
        let mut asked: Vec<(Led, u32)> = older.iter().map(|(one, _, read)| (*one, read.number)).collect();
        asked.retain(|key| !ends.contains_key(key));
        let found = connection.epoch_ends(topic, &asked).await?;
        ends.extend(asked.into_iter().zip(found));

        for (one, next, read) in older {
            if let Some(offset) = ends[&(one, read.number)].and_then(|end| truncated_at(next, read, end)) {
                losses.insert((number, one.partition), Loss::From(offset));
            }
        }
    }
    Ok(losses)
}

fn truncated_at(next: u64, read: Epoch, end: EpochEnd) -> Option<u64> {
    // A log without the epoch has none of its messages, however long an earlier epoch is there.
    let shared = if end.epoch < read.number { end.offset.min(read.since) } else { end.offset };
    (shared < next).then_some(shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_truncated_where_it_leaves_the_epoch_that_was_read() {
        let at = |since, epoch, offset| truncated_at(6, Epoch { number: 2, since }, EpochEnd { epoch, offset });
        assert_eq!(at(3, 2, 6), None);
        assert_eq!(at(3, 2, 5), Some(5));
        assert_eq!(at(3, 1, 2), Some(2));
        assert_eq!(at(3, 1, 9), Some(3), "a second unclean election has restored a longer log");
        assert_eq!(at(6, 1, 6), None, "a broker forgets an epoch without messages");
    }
}
