//! The lifecycle of each replica on this node: one enum in one map.
//!
//! | from | to | when |
//! |---|---|---|
//! | unknown, `Recovering`, `Closed` | `Open` | the replica is created or opened |
//! | `Open` | `Closed` | a request closes it |
//! | `Open` | `Recovering` | it fails, or one of its files is damaged |
//! | unknown, `Closed` | `Recovering` | opening fails, and a retry or a repair may help |
//! | unknown, `Recovering`, `Closed` | `Lost` | opening finds its manifest or catalog damaged |
//! | `Lost` | `Recovering` | its unreadable log entries can be read again |
//! | any | `Dropped` | its id is durably on the list of dropped replicas |
//!
//! A replica that was closed and then lost can still make the transitions of a closed one. `Dropped` is final.
//!
//! A transition here is instantaneous. The disk work around it takes time, and the store's lock `changing` serializes
//! that work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

use super::Replica;
use crate::error::Error;
use crate::types::{RegionId, ReplicaId};

/// The state of a replica on this node.
#[derive(Clone)]
pub(super) enum Lifecycle {
    /// It takes part in its group and serves requests.
    Open(Arc<Replica>),
    /// The supervisor reopens it, after a repair if it needs one.
    Recovering {
        /// Known if the replica was open before, or if its files can be read.
        region: Option<RegionId>,
        /// The damage that was reported last, so that it is reported only once.
        damage: Option<Error>,
    },
    /// A request closed it. Its files, log and vote are kept.
    Closed(RegionId),
    /// It cannot be opened, because its manifest or catalog is damaged. Its files stay until meta has replaced it.
    Lost {
        /// Its region, if it was closed before. A request to open that region then tries again.
        closed: Option<RegionId>,
    },
    /// It must never come back.
    Dropped,
}

impl Lifecycle {
    /// The region whose requests the replica serves, now or after its recovery.
    fn serves(&self) -> Option<RegionId> {
        match self {
            Lifecycle::Open(replica) => Some(replica.group.region()),
            Lifecycle::Recovering { region, .. } => *region,
            Lifecycle::Closed(_) | Lifecycle::Lost { .. } | Lifecycle::Dropped => None,
        }
    }

    fn closed(&self) -> Option<RegionId> {
        match self {
            Lifecycle::Closed(region) => Some(*region),
            Lifecycle::Lost { closed } => *closed,
            Lifecycle::Open(_) | Lifecycle::Recovering { .. } | Lifecycle::Dropped => None,
        }
    }

    pub(crate) fn open(&self) -> Option<&Arc<Replica>> {
        match self {
            Lifecycle::Open(replica) => Some(replica),
            _ => None,
        }
    }
}

/// The replicas that this node knows. Only [`Replicas::set`] writes the fields, and it derives the last two from the
/// first.
#[derive(Default)]
pub(super) struct Replicas {
    states: BTreeMap<ReplicaId, Lifecycle>,
    /// An index for requests, which must not scan all the replicas that were ever dropped.
    serving: BTreeSet<(RegionId, ReplicaId)>,
    /// Publishes the replicas that are [`Lifecycle::Lost`].
    lost: watch::Sender<BTreeSet<ReplicaId>>,
}

impl Replicas {
    /// The state before any replica is opened.
    pub(crate) fn new(dropped: BTreeSet<ReplicaId>) -> Replicas {
        let mut replicas = Replicas::default();
        dropped.into_iter().for_each(|id| drop(replicas.mark_dropped(id)));
        replicas
    }

    pub(crate) fn get(&self, id: ReplicaId) -> Option<&Lifecycle> {
        self.states.get(&id)
    }

    pub(crate) fn is_dropped(&self, id: ReplicaId) -> bool {
        matches!(self.get(id), Some(Lifecycle::Dropped))
    }

    /// The open and recovering replicas of `region`, oldest first.
    pub(crate) fn of_region(&self, region: RegionId) -> impl Iterator<Item = &Lifecycle> {
        self.serving.range((region, ReplicaId(0))..=(region, ReplicaId(u64::MAX))).map(|(_, id)| &self.states[id])
    }

    /// The ids of [`Replicas::of_region`].
    pub(crate) fn ids_of_region(&self, region: RegionId) -> Vec<ReplicaId> {
        self.serving.range((region, ReplicaId(0))..=(region, ReplicaId(u64::MAX))).map(|(_, id)| *id).collect()
    }

    /// The open replicas, in the order of their ids.
    pub(crate) fn open(&self) -> Vec<Arc<Replica>> {
        let ids: BTreeSet<&ReplicaId> = self.serving.iter().map(|(_, id)| id).collect();
        ids.into_iter().filter_map(|id| self.states[id].open()).cloned().collect()
    }

    /// The replicas that a request may open, with their regions.
    pub(crate) fn closed(&self) -> BTreeMap<ReplicaId, RegionId> {
        self.states.iter().filter_map(|(id, state)| Some((*id, state.closed()?))).collect()
    }

    pub(crate) fn recovering(&self) -> BTreeSet<ReplicaId> {
        self.states
            .iter()
            .filter(|(_, state)| matches!(state, Lifecycle::Recovering { .. }))
            .map(|(id, _)| *id)
            .collect()
    }

    pub(crate) fn dropped(&self) -> BTreeSet<ReplicaId> {
        self.states.iter().filter(|(_, state)| matches!(state, Lifecycle::Dropped)).map(|(id, _)| *id).collect()
    }

    pub(crate) fn watch_lost(&self) -> watch::Receiver<BTreeSet<ReplicaId>> {
        self.lost.subscribe()
    }

    pub(crate) fn mark_open(&mut self, replica: Arc<Replica>) {
        self.set(replica.group.replica(), Some(Lifecycle::Open(replica)));
    }

    /// Returns false, and changes nothing, if the replica is not open.
    pub(crate) fn mark_closed(&mut self, id: ReplicaId) -> bool {
        let Some(Lifecycle::Open(replica)) = self.get(id) else { return false };
        self.set(id, Some(Lifecycle::Closed(replica.group.region())));
        true
    }

    /// Keeps the known region and damage of a replica that is recovering already, unless new ones are given. Returns
    /// the damage that was known.
    pub(crate) fn mark_recovering(
        &mut self,
        id: ReplicaId,
        region: Option<RegionId>,
        damage: Option<Error>,
    ) -> Option<Error> {
        let (known_region, known_damage) = match self.get(id) {
            Some(Lifecycle::Recovering { region, damage }) => (*region, damage.clone()),
            _ => (None, None),
        };
        let (region, damage) = (region.or(known_region), damage.or_else(|| known_damage.clone()));
        self.set(id, Some(Lifecycle::Recovering { region, damage }));
        known_damage
    }

    /// The supervisor has finished with the replica. Forgets it, unless it has reached another state.
    pub(crate) fn end_recovery(&mut self, id: ReplicaId) {
        if let Some(Lifecycle::Recovering { .. }) = self.get(id) {
            self.set(id, None);
        }
    }

    /// Returns whether the loss is new.
    pub(crate) fn mark_lost(&mut self, id: ReplicaId) -> bool {
        let closed = self.get(id).and_then(Lifecycle::closed);
        !matches!(self.set(id, Some(Lifecycle::Lost { closed })), Some(Lifecycle::Lost { .. } | Lifecycle::Dropped))
    }

    /// Returns the replica if it was open. The caller closes it.
    pub(crate) fn mark_dropped(&mut self, id: ReplicaId) -> Option<Arc<Replica>> {
        self.set(id, Some(Lifecycle::Dropped))?.open().cloned()
    }

    /// Forgets the open replicas and returns them. The caller closes them.
    pub(crate) fn take_open(&mut self) -> Vec<Arc<Replica>> {
        let open = self.open();
        open.iter().for_each(|replica| drop(self.set(replica.group.replica(), None)));
        open
    }

    /// Changes the state of a replica, unless it is dropped. Returns the previous state.
    fn set(&mut self, id: ReplicaId, next: Option<Lifecycle>) -> Option<Lifecycle> {
        if self.is_dropped(id) {
            return Some(Lifecycle::Dropped);
        }
        let previous = self.states.remove(&id);
        if let Some(region) = previous.as_ref().and_then(Lifecycle::serves) {
            self.serving.remove(&(region, id));
        }
        self.serving.extend(next.as_ref().and_then(Lifecycle::serves).map(|region| (region, id)));
        let is_lost = matches!(next, Some(Lifecycle::Lost { .. }));
        self.states.extend(next.map(|next| (id, next)));
        self.lost.send_if_modified(|lost| if is_lost { lost.insert(id) } else { lost.remove(&id) });
        previous
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ReplicaId = ReplicaId(7);
    const REGION: RegionId = RegionId(3);

    #[test]
    fn a_dropped_replica_never_comes_back() {
        let mut replicas = Replicas::default();
        replicas.mark_recovering(ID, Some(REGION), None);
        assert_eq!(replicas.of_region(REGION).count(), 1);
        replicas.mark_dropped(ID);
        replicas.mark_recovering(ID, Some(REGION), None);
        assert_eq!(replicas.of_region(REGION).count(), 0);
        assert!(!replicas.mark_lost(ID));
        replicas.end_recovery(ID);
        assert_eq!(replicas.dropped(), [ID].into());
    }

    #[test]
    fn a_loss_is_published_once_and_outlasts_the_recovery() {
        let mut replicas = Replicas::default();
        let lost = replicas.watch_lost();
        replicas.mark_recovering(ID, Some(REGION), None);
        assert!(!lost.has_changed().unwrap());
        assert_eq!([replicas.mark_lost(ID), replicas.mark_lost(ID)], [true, false]);
        replicas.end_recovery(ID);
        assert_eq!(*lost.borrow(), [ID].into());
        replicas.mark_recovering(ID, None, None);
        assert!(lost.borrow().is_empty());
    }

    #[test]
    fn a_closed_replica_that_is_lost_can_be_opened_again() {
        let mut replicas = Replicas::default();
        replicas.set(ID, Some(Lifecycle::Closed(REGION)));
        replicas.mark_lost(ID);
        assert_eq!(replicas.closed(), [(ID, REGION)].into());
    }

    #[test]
    fn a_recovery_keeps_the_region_and_damage_that_it_knows() {
        let mut replicas = Replicas::default();
        assert_eq!(replicas.mark_recovering(ID, Some(REGION), Some(Error::Stopped)), None);
        replicas.mark_recovering(ID, None, None);
        assert_eq!(replicas.mark_recovering(ID, None, None), Some(Error::Stopped));
        assert_eq!(replicas.of_region(REGION).count(), 1);
    }
}
