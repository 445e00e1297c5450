//! Plans leader transfers so that all nodes lead about as many regions. This is pure; the runner sends the requests.
//!
//! New tables get evenly spread leaders ([`place`](super::place())), but elections undo that: a restarted node leads
//! nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::health::ClusterHealth;
use crate::protocol::region::ReplicaStatus;
use crate::types::{NodeId, RegionId, ReplicaId};

/// A planned leader transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HandOver {
    /// The region.
    pub region: RegionId,
    /// The current leader's node.
    pub from: NodeId,
    /// The new leader.
    pub to: ReplicaId,
}

/// Transfers that even out the leaders, at most one for each of `regions`. `said` is the status of the reachable
/// replicas of all tables. A replica that lags by over `behind` entries is not chosen: the region would be leaderless
/// meanwhile. Nor is one that would hand over again.
pub(super) fn hand_overs(
    regions: &BTreeSet<RegionId>,
    said: &[ReplicaStatus],
    health: &ClusterHealth,
    behind: u64,
) -> Vec<HandOver> {
    let mut leads: BTreeMap<NodeId, u64> = said.iter().map(|replica| (replica.node, 0)).collect();
    let mut leaders: BTreeMap<RegionId, &ReplicaStatus> = BTreeMap::new();
    for leader in said.iter().filter(|replica| replica.is_leader) {
        // A deposed leader may not know it yet, so the highest term wins.
        let known = leaders.entry(leader.region).or_insert(leader);
        *known = if leader.term > known.term { leader } else { known };
    }
    leaders.values().for_each(|leader| *leads.entry(leader.node).or_default() += 1);
    // A leader that must stay still counts. Otherwise each change of its region would move other leaders there and
    // back.
    leaders.retain(|region, _| regions.contains(region));

    let applied = |replica: &ReplicaStatus| replica.applied.map_or(0, |applied| applied.index);
    let mut replicas: BTreeMap<RegionId, Vec<&ReplicaStatus>> = BTreeMap::new();
    said.iter().for_each(|replica| replicas.entry(replica.region).or_default().push(replica));
    let can_lead = |leader: &ReplicaStatus, heir: &ReplicaStatus| {
        heir.leader == Some((leader.replica, leader.node))
            && heir.damaged.is_none()
            && leader.voters.iter().all(|set| set.contains(&heir.replica))
            && applied(heir).saturating_add(behind) >= applied(leader)
            // A transfer to a stuck replica ends in an election, whose entry that replica then lacks.
            && heir.applied.map(|entry| entry.term) >= leader.applied.map(|entry| entry.term)
            && health.can_lead(heir.node, &leader.members.values().copied().collect())
    };

    for (region, heirs) in &mut replicas {
        heirs.retain(|heir| leaders.get(region).is_some_and(|leader| can_lead(leader, heir)));
    }

    // Greedily take the transfer across the largest difference.
    let mut found = Vec::new();
    loop {
        let pairs = leaders.values().flat_map(|leader| {
            let heirs = replicas[&leader.region].iter();
            heirs.map(|heir| (leads[&leader.node].saturating_sub(leads[&heir.node]), *leader, *heir))
        });
        let most = pairs.min_by_key(|(more, leader, heir)| (Reverse(*more), leader.region, heir.node));
        let Some((_, leader, heir)) = most.filter(|(more, ..)| *more >= 2) else { return found };
        *leads.entry(leader.node).or_default() -= 1;
        *leads.entry(heir.node).or_default() += 1;
        leaders.remove(&leader.region);
        found.push(HandOver { region: leader.region, from: leader.node, to: heir.replica });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LogId, TableId};

    /// Regions on the nodes 1 to 3, with the given leaders. The replica of region r on node n is 10 r + n.
    fn cluster(led_by: &[u64]) -> (BTreeSet<RegionId>, Vec<ReplicaStatus>) {
        let regions = (0..led_by.len() as u32).map(|number| RegionId::new(TableId(1), number)).collect();
        let id = |region: usize, node: u64| ReplicaId(region as u64 * 10 + node);
        let mut said = Vec::new();
        for (number, leader) in led_by.iter().enumerate() {
            let members: BTreeMap<ReplicaId, NodeId> = (1..=3).map(|node| (id(number, node), NodeId(node))).collect();
            said.extend((1..=3).map(|node| ReplicaStatus {
                region: RegionId::new(TableId(1), number as u32),
                replica: id(number, node),
                node: NodeId(node),
                is_leader: node == *leader,
                leader: Some((id(number, *leader), NodeId(*leader))),
                term: 1,
                applied: Some(LogId { term: 1, index: 50 }),
                voters: vec![members.keys().copied().collect()],
                members: members.clone(),
                ..ReplicaStatus::default()
            }));
        }
        (regions, said)
    }

    /// How many regions the nodes lead when all have handed over.
    fn after(led_by: &[u64], change: impl Fn(&mut ReplicaStatus)) -> [u64; 3] {
        let (regions, mut said) = cluster(led_by);
        said.iter_mut().for_each(change);
        let mut leads = [0; 3];
        led_by.iter().for_each(|node| leads[*node as usize - 1] += 1);
        for HandOver { from, to, .. } in hand_overs(&regions, &said, &ClusterHealth::default(), 5) {
            leads[from.0 as usize - 1] -= 1;
            leads[to.0 as usize % 10 - 1] += 1;
        }
        leads
    }

    #[test]
    fn nodes_lead_about_as_many_regions() {
        assert_eq!(after(&[1, 1, 1, 1, 1, 1], |_| {}), [2, 2, 2]);
        assert_eq!(after(&[1, 1, 1, 1, 1, 2, 2], |_| {}), [3, 2, 2]);
        assert_eq!(after(&[1, 1, 2, 3], |_| {}), [2, 1, 1], "that is even enough");
    }

    #[test]
    fn nobody_hands_over_to_who_cannot_lead() {
        let all_of_one = &[1, 1, 1, 1, 1, 1];
        let but = |change: fn(&mut ReplicaStatus)| {
            after(all_of_one, |replica| {
                if replica.node == NodeId(3) {
                    change(replica)
                }
            })
        };
        assert_eq!(but(|replica| replica.applied = Some(LogId { term: 1, index: 45 })), [2, 2, 2]);
        assert_eq!(but(|replica| replica.applied = Some(LogId { term: 1, index: 44 })), [3, 3, 0], "it is behind");
        assert_eq!(but(|replica| replica.applied = Some(LogId { term: 0, index: 49 })), [3, 3, 0], "it is stuck");
        assert_eq!(but(|replica| replica.damaged = Some("sst".into())), [3, 3, 0]);
        assert_eq!(but(|replica| replica.leader = None), [3, 3, 0], "it does not hear the leader");
        let has_no_vote = after(all_of_one, |replica| replica.voters[0].retain(|id| id.0 % 10 != 3));
        assert_eq!(has_no_vote, [3, 3, 0]);
        let (_, said) = cluster(all_of_one);
        assert_eq!(
            hand_overs(&BTreeSet::new(), &said, &ClusterHealth::default(), 5),
            [],
            "their members are being changed"
        );
    }

    #[test]
    fn a_region_whose_members_change_moves_no_other_leader() {
        let (mut regions, said) = cluster(&[1, 1, 2, 3]);
        regions.pop_last();
        assert_eq!(hand_overs(&regions, &said, &ClusterHealth::default(), 5), []);
    }

    #[test]
    fn the_leader_of_the_latest_term_counts() {
        let (regions, mut said) = cluster(&[1, 1, 2]);
        // Node 1 was deposed in the first region and has not heard of it.
        (said[1].is_leader, said[1].term) = (true, 2);
        let hands_over = HandOver { region: said[6].region, from: NodeId(2), to: ReplicaId(23) };
        assert_eq!(hand_overs(&regions, &said, &ClusterHealth::default(), 5), [hands_over]);
    }
}
