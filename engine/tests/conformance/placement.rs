//! The order of placement that the manual promises. Scenarios that name a node rely on it, those of users too.
//! Stored data relies on it as well, because meta computes each placement again when it replays its log.

use std::collections::{BTreeMap, BTreeSet};

use engine::meta::{Load, emptiest, place};
use engine::types::{NodeId, ReplicaId, TableId};

const PROMISE: &str =
    "engine/docs/operations.md promises this order of placement, and both scenarios and stored data rely on it";

fn empty(nodes: u64) -> BTreeMap<NodeId, Load> {
    (1..=nodes).map(|node| (NodeId(node), Load::default())).collect()
}

/// The nodes of the first regions of a new cluster, each with its first leader in front.
fn placed(nodes: u64, regions: u32, replicas: usize) -> Vec<Vec<u64>> {
    let regions = place(TableId(1), regions, replicas, ReplicaId(1), &empty(nodes), &BTreeSet::new());
    regions.iter().map(|region| region.replicas.values().map(|node| node.0).collect()).collect()
}

#[test]
fn the_promised_order_of_placement_holds() {
    assert_eq!(placed(3, 3, 1), [[1], [2], [3]], "{PROMISE}");
    assert_eq!(placed(4, 3, 2), [[1, 2], [3, 4], [2, 1]], "{PROMISE}");
    assert_eq!(placed(3, 3, 3), [[1, 2, 3], [2, 1, 3], [3, 1, 2]], "{PROMISE}");
    assert_eq!(placed(5, 3, 3), [[1, 2, 3], [4, 5, 1], [2, 4, 3]], "{PROMISE}");
    assert_eq!(emptiest(&empty(5), |node| node.0 > 2), Some(NodeId(3)), "{PROMISE}");
}
