//! Decides from the nodes' inventories which regions have lost their majority, and which replica of each survives.
//! Pure.
//!
//! A recovery of meta takes each region's members from its newest open log. That log may be a former member's. It is
//! current if a majority of its voters is open, because each later change would be in one of their logs. Otherwise the
//! closed replicas are opened first, and no members are taken while *unheard* replicas may be the real majority.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::{Fate, Findings, FoundRegion, RegionDef, TableDef, Traces};
use crate::protocol::inventory::{Inventory, OpenReplica};
use crate::protocol::region::ReplicaStatus;
use crate::protocol::roster::Recoveries;
use crate::types::{LogId, NodeId, RegionId, ReplicaId, Sequence, TableId};

pub(super) struct Survey {
    stores: BTreeMap<NodeId, ReplicaId>,
    open: BTreeMap<RegionId, Vec<OpenReplica>>,
    closed: BTreeMap<(NodeId, RegionId), BTreeSet<ReplicaId>>,
    /// The replicas that an operator has closed. They can vote again.
    idle: BTreeSet<ReplicaId>,
    /// The replicas that their nodes are trying to open. They have no vote until then.
    opening: BTreeMap<ReplicaId, NodeId>,
    traces: Traces,
    /// What meta knows of earlier recoveries, if it has its majority.
    pub recoveries: Recoveries,
}

impl Survey {
    /// Of a node in `without`, only the open replicas count.
    pub(crate) fn new(inventories: BTreeMap<NodeId, Inventory>, without: &BTreeSet<NodeId>) -> Survey {
        let mut survey = Survey {
            stores: BTreeMap::new(),
            open: BTreeMap::new(),
            closed: BTreeMap::new(),
            idle: BTreeSet::new(),
            opening: BTreeMap::new(),
            traces: Traces::default(),
            recoveries: Recoveries::default(),
        };
        for (node, inventory) in inventories {
            survey.stores.insert(node, inventory.first);
            survey.traces.merge(&inventory.traces);
            for replica in inventory.open {
                survey.open.entry(replica.status.region).or_default().push(replica);
            }
            if !without.contains(&node) {
                for (replica, region) in inventory.closed {
                    survey.closed.entry((node, region)).or_default().insert(replica);
                    survey.idle.insert(replica);
                }
                survey.opening.extend(inventory.recovering.into_iter().map(|replica| (replica, node)));
            }
        }
        survey
    }

    /// The intact replica with the newest log. If all are damaged, the newest of those.
    pub(crate) fn best(&self, region: RegionId) -> Option<&OpenReplica> {
        self.with_entries(region).max_by_key(|one| (one.status.damaged.is_none(), one.last))
    }

    /// Whether the voters in the newest log can still elect a leader.
    pub(crate) fn has_majority(&self, region: RegionId) -> bool {
        self.has_majority_with(region, &self.idle)
    }

    pub(crate) fn replicas_of(&self, table: TableId) -> impl Iterator<Item = &ReplicaStatus> {
        self.open.values().flatten().map(|one| &one.status).filter(move |status| status.region.table() == table)
    }

    /// Whether the replica was placed after the survey, on a node that has answered.
    pub(crate) fn is_new(&self, replica: ReplicaId, node: NodeId) -> bool {
        let is_known = self.may_open(&replica) || self.traces.lost.contains(&replica);
        self.stores.get(&node).is_some_and(|first| *first <= replica) && !is_known
    }

    /// The fate of each region without a majority.
    pub(crate) fn losses(&self, tables: &[TableDef]) -> BTreeMap<RegionId, Fate> {
        let defs = regions_of(tables);
        let mut regions = BTreeSet::from_iter(defs.keys().copied());
        let is_meta_lost = !self.has_majority(RegionId::META);
        regions.extend(self.open.keys().filter(|region| is_meta_lost || self.recoveries.has_missed(region.table())));
        let fates = regions.into_iter().map(|region| (region, self.fate(region, defs.get(&region).copied())));
        fates.filter(|(_, fate)| *fate != Fate::Intact).collect()
    }

    /// Whether a replica that cannot open or read now may have rows that the recovery would lose.
    pub(crate) fn awaits_opening(&self, tables: &[TableDef]) -> bool {
        // It may belong to a table that the catalog has lost.
        if !self.has_majority(RegionId::META) && !self.opening.is_empty() {
            return true;
        }
        let is_newest_damaged =
            |region| self.newest(region).map(|one| one.last) > self.best(region).map(|one| one.last);
        self.losses(tables).into_keys().any(is_newest_damaged) || self.unopened_member(tables).is_some()
    }

    /// A region without a majority, and a node that is still trying to open a member of it.
    pub(crate) fn unopened_member(&self, tables: &[TableDef]) -> Option<(RegionId, NodeId)> {
        let defs = regions_of(tables);
        self.losses(tables).into_keys().find_map(|region| {
            let known = self.newest(region).map(|newest| &newest.status.members);
            let placed = defs.get(&region).map(|def| &def.replicas);
            let mut members = known.into_iter().chain(placed).flatten();
            members.find_map(|(replica, _)| Some((region, *self.opening.get(replica)?)))
        })
    }

    /// The open replicas among which a region without a majority has to choose. A closed replica is a rival too.
    pub(crate) fn rivals(&self, tables: &[TableDef]) -> Vec<&ReplicaStatus> {
        let has_choice = |region: &RegionId| {
            self.with_entries(*region).count() > 1 || self.closed.keys().any(|(_, closed)| closed == region)
        };
        let regions = self.losses(tables).into_keys().filter(has_choice);
        regions.flat_map(|region| self.with_entries(region)).map(|one| &one.status).collect()
    }

    /// A closed replica that may win against a damaged survivor with more rows. Only opening it would show its rows.
    pub(crate) fn closed_rival(&self, tables: &[TableDef]) -> Option<(NodeId, RegionId)> {
        let losses = self.losses(tables);
        self.closed.keys().copied().find(|(_, region)| {
            losses.contains_key(region) && self.best(*region).is_some_and(|best| best.status.damaged.is_some())
        })
    }

    /// The last entry of the region's survivor. It names the recovery.
    pub(crate) fn last_entry(&self, region: RegionId) -> LogId {
        self.best(region).and_then(|best| best.last).unwrap_or_default()
    }

    /// The closed replicas of the regions that may have lost their majority, or whose members are not known.
    pub(crate) fn worth_opening(&self, tables: &[TableDef]) -> Vec<(NodeId, RegionId)> {
        let defs = regions_of(tables);
        let is_in_doubt = |region: &RegionId| match defs.get(region) {
            _ if self.follows_logs(*region) => !self.has_open_majority(*region),
            Some(def) => self.fate(*region, Some(def)) != Fate::Intact,
            None => false,
        };
        self.closed.keys().copied().filter(|(_, region)| is_in_doubt(region)).collect()
    }

    /// A closed replica that keeps its region's majority only if an open log is current. Its own log may disprove that.
    pub(crate) fn closed_witness(&self, tables: &[TableDef]) -> Option<(NodeId, RegionId)> {
        self.worth_opening(tables).into_iter().find(|(_, region)| self.has_majority(*region))
    }

    /// A region whose unheard replicas may be a majority that no open log knows, and the nodes of those replicas.
    pub(crate) fn unheard_majority(&self, tables: &[TableDef]) -> Option<(RegionId, BTreeSet<NodeId>)> {
        let defs = regions_of(tables);
        let mut known = BTreeSet::from_iter(defs.values().flat_map(|def| def.replicas.keys()));
        known.extend(self.open.values().flatten().flat_map(|one| one.status.members.keys()));

        let regions = BTreeSet::from_iter(defs.keys().chain(self.open.keys()).copied());
        for region in regions {
            if !self.follows_logs(region) || self.has_open_majority(region) {
                continue;
            }
            let def = defs.get(&region);
            let logged = self.newest(region).map(|newest| &newest.status.members);
            let members = logged.into_iter().chain(def.map(|def| &def.replicas)).flatten();
            let mut nodes = BTreeSet::from_iter(members.clone().filter(|one| self.may_open(one.0)).map(|one| *one.1));
            if nodes.is_empty() {
                continue;
            }

            // The catalog may be newer than the log.
            let is_contradicted = def.is_some_and(|def| {
                let unheard = def.replicas.keys().filter(|id| self.may_open(id)).count();
                let is_decisive = 2 * unheard > def.replicas.len() || self.has_majority(region);
                is_decisive && self.open.contains_key(&region) && !self.has_voters_of(def)
            });

            // Both may have missed a move, which gives its replica a higher id. One that cannot open has no known
            // region.
            let last = members.map(|(id, _)| id).max();
            let closed = self.closed.iter().filter(|((_, of), _)| *of == region);
            let closed = closed.flat_map(|((node, _), replicas)| replicas.iter().map(move |id| (id, node)));
            let later = closed.chain(&self.opening).filter(|(id, _)| Some(*id) > last && !known.contains(id));
            let count = nodes.len();
            nodes.extend(later.map(|(_, node)| *node));
            if is_contradicted || nodes.len() > count {
                return Some((region, nodes));
            }
        }
        None
    }

    /// `tables` is the catalog. If meta has lost its majority, it may lack the newest changes.
    pub(crate) fn findings(&self, tables: &[TableDef], starts_empty: bool) -> Findings {
        let defs = regions_of(tables);
        let mut findings = Findings {
            stores: self.stores.clone(),
            idle: self.idle.iter().chain(self.opening.keys()).copied().collect(),
            starts_empty,
            ..Findings::default()
        };
        if self.has_majority(RegionId::META) {
            let all = defs.iter().map(|(id, def)| (*id, self.found(*id, Some(def))));
            findings.regions = all.filter(|(_, found)| found.fate != Fate::Intact).collect();
            self.add_missed(tables, &mut findings);
            return findings;
        }

        // The catalog may be stale, so it counts only where the newest log has the same voters.
        for id in self.open.keys() {
            let def = defs.get(id).copied().filter(|def| self.has_voters_of(def));
            findings.regions.insert(*id, self.found(*id, def));
        }
        findings.traces = self.traces.clone();
        let is_news = |found: &TableDef| {
            tables.iter().all(|known| known.id != found.id || known.schema.version < found.schema.version)
        };
        findings.traces.tables.retain(|_, found| is_news(found));
        findings.traces.origins.retain(|id, _| tables.iter().all(|known| known.id != *id));
        findings
    }

    /// Adds the tables and schemas that an earlier recovery of meta did not see.
    fn add_missed(&self, tables: &[TableDef], findings: &mut Findings) {
        if self.recoveries.lost_ids.is_empty() {
            return;
        }
        let is_missed = |table: TableId| self.recoveries.has_missed(table);
        for region in self.open.keys().filter(|region| is_missed(region.table())) {
            findings.regions.insert(*region, self.found(*region, None));
        }
        let is_newer = |found: &TableDef| {
            tables.iter().any(|known| known.id == found.id && known.schema.version < found.schema.version)
        };
        let known = regions_of(tables);
        let Traces { mut tables, mut origins, mut feeders, .. } = self.traces.clone();
        tables.retain(|id, found| is_missed(*id) || is_newer(found));
        for table in tables.values().filter(|table| is_missed(table.id) && table.view.is_none()) {
            for number in 0..table.partition.regions() {
                findings.regions.entry(RegionId::new(table.id, number as u32)).or_default();
            }
        }
        // A lost split may have given the table more regions.
        let has_split = |region: &&RegionId| {
            let table =
                tables.get(&region.table()).filter(|table| table.schema.split_regions() > Some(region.number()));
            table.is_some() && !known.contains_key(region)
        };
        findings.regions.extend(self.open.keys().filter(has_split).map(|region| (*region, self.found(*region, None))));
        origins.retain(|id, _| is_missed(*id));
        feeders.retain(|id, _| is_missed(*id));
        findings.traces = Traces { tables, origins, feeders, ..Traces::default() };
    }

    /// `def` is the region in a catalog that has lost nothing.
    pub(crate) fn fate(&self, region: RegionId, def: Option<&RegionDef>) -> Fate {
        // A replica that has left its group may still be open, while all members are closed.
        // A region whose members may still open is not given up either.
        let is_idle = |def: &RegionDef| {
            self.with_entries(region).all(|one| !def.replicas.contains_key(&one.status.replica))
                && 2 * def.replicas.keys().filter(|id| self.may_open(id)).count() > def.replicas.len()
        };
        // A majority that is being opened may have rows that the others lack. To give it up, the operator names its
        // nodes.
        let is_opening = |def: &RegionDef| {
            2 * def.replicas.keys().filter(|id| self.opening.contains_key(id)).count() > def.replicas.len()
        };
        match self.best(region) {
            _ if self.has_majority(region) || def.is_some_and(|def| is_idle(def) || is_opening(def)) => Fate::Intact,
            Some(best) => Fate::Survivor(best.status.replica),
            None => Fate::Lost,
        }
    }

    fn found(&self, region: RegionId, def: Option<&RegionDef>) -> FoundRegion {
        let open = self.open.get(&region).into_iter().flatten();
        let mut found = FoundRegion {
            fate: self.fate(region, def),
            replicas: open.clone().map(|one| (one.status.replica, one.status.node)).collect(),
            schema_version: self.best(region).map_or(0, |best| best.status.schema_version),
            may_have_rows: open.clone().any(|one| one.status.sequence > Sequence(0) || one.last > one.status.applied),
            voters: Vec::new(),
        };
        if let Some(newest) = self.newest(region) {
            found.voters.clone_from(&newest.status.voters);
            found.replicas.extend(&newest.status.members);
        }
        found
    }

    /// Whether the recovery takes the region's members from a log, because the catalog may lack them.
    fn follows_logs(&self, region: RegionId) -> bool {
        !self.has_majority(RegionId::META) || self.recoveries.has_missed(region.table())
    }

    fn may_open(&self, replica: &ReplicaId) -> bool {
        self.idle.contains(replica) || self.opening.contains_key(replica)
    }

    fn has_voters_of(&self, def: &RegionDef) -> bool {
        let is_same = |voters: &BTreeSet<ReplicaId>| voters.iter().eq(def.replicas.keys());
        self.newest(def.id).is_some_and(|newest| newest.status.voters.iter().all(is_same))
    }

    fn newest(&self, region: RegionId) -> Option<&OpenReplica> {
        self.with_entries(region).max_by_key(|one| one.last)
    }

    fn with_entries(&self, region: RegionId) -> impl Iterator<Item = &OpenReplica> {
        self.open.get(&region).into_iter().flatten().filter(|one| one.last.is_some() && !one.status.voters.is_empty())
    }

    fn has_open_majority(&self, region: RegionId) -> bool {
        self.has_majority_with(region, &BTreeSet::new())
    }

    /// Whether the open replicas and `others` are a majority of each set of voters in the newest log.
    fn has_majority_with(&self, region: RegionId, others: &BTreeSet<ReplicaId>) -> bool {
        let open = self.open.get(&region).map_or(&[][..], Vec::as_slice);
        let counts = |id: &&ReplicaId| others.contains(id) || open.iter().any(|one| one.status.replica == **id);
        let is_majority = |voters: &BTreeSet<ReplicaId>| 2 * voters.iter().filter(counts).count() > voters.len();
        self.newest(region).is_some_and(|newest| newest.status.voters.iter().all(is_majority))
    }
}

fn regions_of(tables: &[TableDef]) -> BTreeMap<RegionId, &RegionDef> {
    tables.iter().flat_map(|table| &table.regions).map(|def| (def.id, def)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId::META;

    /// Replica n is on node n.
    fn open(id: u64, voters: &[&[u64]], last: u64) -> (NodeId, Inventory) {
        let status = ReplicaStatus {
            region: REGION,
            replica: ReplicaId(id),
            node: NodeId(id),
            voters: voters.iter().map(|set| set.iter().copied().map(ReplicaId).collect()).collect(),
            ..ReplicaStatus::default()
        };
        let open = vec![OpenReplica { status, last: Some(LogId { term: 1, index: last }) }];
        (NodeId(id), Inventory { open, ..Inventory::default() })
    }

    fn fate<const N: usize>(inventories: [(NodeId, Inventory); N]) -> Fate {
        Survey::new(inventories.into(), &BTreeSet::new()).fate(REGION, None)
    }

    #[test]
    fn the_newest_membership_decides_whether_a_majority_is_left() {
        let (old, new): (&[u64], &[u64]) = (&[1, 3, 4], &[1, 2, 4]);
        assert_eq!(fate([open(3, &[old], 5), open(4, &[old], 6)]), Fate::Intact);
        assert_eq!(fate([open(3, &[old], 5), open(4, &[old, new], 6)]), Fate::Survivor(ReplicaId(4)));
        assert_eq!(fate([(NodeId(3), Inventory::default())]), Fate::Lost);
    }

    #[test]
    fn a_learner_can_survive_and_an_intact_replica_beats_a_newer_one() {
        let voters: &[u64] = &[1, 2, 3];
        assert_eq!(fate([open(3, &[voters], 5), open(4, &[voters], 9)]), Fate::Survivor(ReplicaId(4)));
        let mut damaged = open(4, &[voters], 9);
        damaged.1.open[0].status.damaged = Some("file".into());
        assert_eq!(fate([open(3, &[voters], 5), damaged]), Fate::Survivor(ReplicaId(3)));
    }

    #[test]
    fn a_closed_replica_counts_unless_its_node_is_named() {
        let closed = (NodeId(2), Inventory { closed: [(ReplicaId(2), REGION)].into(), ..Inventory::default() });
        let inventories = BTreeMap::from([closed, open(3, &[&[1, 2, 3]], 5)]);
        assert!(Survey::new(inventories.clone(), &[NodeId(1)].into()).has_majority(REGION));
        assert!(!Survey::new(inventories, &[NodeId(1), NodeId(2)].into()).has_majority(REGION));
    }
}
