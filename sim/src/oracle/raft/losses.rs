//! Finds the committed entries that a recovery loses, and releases the group from them.

use engine::event::Event;
use engine::types::{LogId, NodeId, RegionId, ReplicaId};

use super::{RaftOracle, Replica};

/// The committed entries that the survivor of a region lacks.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub region: RegionId,
    /// The first of them.
    pub first: LogId,
    /// The replicas that had stored it. Their disks may be gone.
    pub holders: Vec<(NodeId, ReplicaId)>,
}

impl RaftOracle {
    /// The recovery that follows gives up the survivor's entries from `first` on.
    pub(crate) fn doubt(&mut self, node: NodeId, survivor: ReplicaId, first: LogId) {
        self.replica(node, survivor).doubted = Some(first.index);
    }

    /// An operator gives up all replicas of the region but `survivor`. None: it has every committed entry.
    pub(crate) fn accept_loss(&mut self, node: NodeId, region: RegionId, survivor: ReplicaId) -> Option<Loss> {
        let key = *self.group_of.get(&survivor)?;
        let doubted = self.replica(node, survivor).doubted.take().unwrap_or(u64::MAX);
        let is_empty = self.replica(node, survivor).log.is_empty() && self.replicas[&survivor].flushed.is_none();
        let group = self.groups.entry(key).or_default();
        let mut committed = group.committed.iter().map(|(index, term)| LogId { term: *term, index: *index });
        let first = committed.find(|entry| entry.index >= doubted || !self.replicas[&survivor].has_stored(*entry));
        let last = group.committed.last_key_value().map(|(index, term)| LogId { term: *term, index: *index });
        if is_empty {
            // The group begins again, at any term.
            *group = Default::default();
        }

        // A survivor of an earlier recovery may have missed that one's terms, and then uses them again.
        let kept = &self.replicas[&survivor];
        if kept.is_given_up {
            let known = kept.vote.map_or(0, |vote| vote.term).max(kept.flushed.map_or(0, |entry| entry.term));
            group.leaders.retain(|term, _| *term <= known);
            group.memberships.retain(|(_, term), _| *term <= known);
        }

        // A crash may undo this recovery before its term is durable. The next one then uses the same term.
        let after = group.committed.keys().next_back().map_or(0, |index| index + 1);
        group.entries.split_off(&(first.map_or(after, |first| first.index), 0));

        let mut holders = Vec::new();
        for (id, replica) in &mut self.replicas {
            if *id != survivor && self.group_of.get(id) == Some(&key) {
                if !replica.is_lost
                    && !replica.is_given_up
                    && first.is_some_and(|first| first.index < doubted && replica.has_stored(first))
                {
                    holders.push((replica.node, *id));
                }
                replica.is_given_up = true;
                // A group that begins again uses the same ids, and may have a new learner by now.
                let lost = first.zip(last).filter(|(first, _)| !is_empty || replica.has_stored(*first));
                replica.lost_entries.extend(lost.map(|(first, last)| first..=last));
            } else if *id == survivor {
                replica.lost_entries.clear();
            }
        }
        let first = first?;
        group.committed.split_off(&first.index);
        Some(Loss { region, first, holders })
    }

    /// Whether the replica has an entry that an earlier recovery has given up.
    pub(crate) fn has_lost_entries(&self, id: ReplicaId) -> bool {
        self.replicas.get(&id).is_some_and(|one| one.lost_entries.iter().any(|lost| one.has_stored(*lost.start())))
    }

    /// Whether a recovery has given up the replica, and `entry` with it.
    pub(crate) fn is_lost_entry(&self, id: ReplicaId, entry: LogId) -> bool {
        self.replicas.get(&id).is_some_and(|replica| replica.lost_entries.iter().any(|lost| lost.contains(&entry)))
    }

    /// Consumes the event if a kept survivor replays a lost entry, which is no part of the region's history any more.
    pub(crate) fn consume_replay(&mut self, node: NodeId, event: &Event) -> bool {
        match *event {
            Event::Applied { replica, log_id, .. } if self.is_lost_entry(replica, log_id) => {
                self.replica(node, replica).applied = Some(log_id);
                true
            }
            Event::Committed { replica, upto } if self.is_lost_entry(replica, upto) => {
                self.replica(node, replica).committed = Some(upto);
                true
            }
            Event::ViewWritten { replica, log_id, .. } => self.is_lost_entry(replica, log_id),
            _ => false,
        }
    }
}

impl Replica {
    fn has_stored(&self, entry: LogId) -> bool {
        let is_in_log = self.log.get(&entry.index).is_some_and(|stored| stored.term == entry.term);
        let has_survived = !self.unsure || self.durable.is_some_and(|durable| durable.index >= entry.index);
        is_in_log && has_survived || self.flushed.max(self.purged).is_some_and(|upto| upto.index >= entry.index)
    }
}
