//! Which points of a run are worth a fault. Pure.

use std::collections::BTreeMap;

use crate::outcome::injected::Point;

const APPLY: &str = "at Applied";

/// The events that show that a fill advances.
const PROGRESS: &[&str] = &["at BatchAcknowledged", "at IndexBackfilled", "at IndexComplete", "at ViewReady"];

/// A recovery lasts at least this long after its node is back, because the node still has to catch up.
const CATCH_UP_US: u64 = 100_000;

/// Whether each point is distinct: a node that dies there leaves something else behind than at its previous point.
///
/// A node's disk and its peers change only when it writes or sends. So the distinct points are both sides of a durable step and
/// the end of a send. The first apply after one of these counts too.
pub(crate) fn distinct(points: &[&Point]) -> Vec<bool> {
    let mut has_applied: BTreeMap<u64, bool> = BTreeMap::new();
    let is_distinct = |point: &&Point| {
        let what = point.what.as_str();
        if what == APPLY {
            return has_applied.insert(point.node, true) != Some(true);
        }
        let is_change = !what.starts_with("at ") && !what.starts_with("before sending");
        if is_change {
            has_applied.insert(point.node, false);
        }
        is_change
    };
    points.iter().map(is_distinct).collect()
}

/// The points of the recovery from a fault at the point `number`. The fault killed `victim`, or else it moved a leadership.
///
/// The recovery ends when the victim applies entries again or a new leader is elected, and the fill then advances or is over.
pub(crate) fn recovery(points: &[Point], number: u64, victim: Option<u64>) -> &[Point] {
    let after = &points[points.partition_point(|point| point.number <= number)..];
    let find = |from: usize, is_it: &dyn Fn(&Point) -> bool| Some(from + after[from..].iter().position(is_it)?);
    let back = match victim {
        Some(node) => find(0, &|point| point.node == node && point.what == "at NodeStarted")
            .and_then(|started| find(started, &|point| point.node == node && point.what == APPLY)),
        None => find(0, &|point| point.what == "at BecameLeader"),
    };
    let Some(back) = back else { return if victim.is_some() { after } else { &[] } };
    let caught_up = after[back].at_us + CATCH_UP_US;
    let is_end =
        |point: &Point| point.at_us >= caught_up && (!point.scene.in_fill || PROGRESS.contains(&point.what.as_str()));
    find(back, &is_end).map_or(after, |end| &after[..=end])
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::outcome::injected::Scene;

    /// Points of a fill, 60 ms apart.
    pub(in crate::search::explore) fn points(all: &[(u64, &str)]) -> Vec<Point> {
        let point = |(number, (node, what)): (u64, &(u64, &str))| Point {
            number,
            at_us: number * 60_000,
            node: *node,
            what: what.to_string(),
            scene: Scene { in_fill: true, regions: vec!["t/0".to_string()], states: Vec::new() },
        };
        (1..).zip(all).map(point).collect()
    }

    #[test]
    fn a_point_is_pruned_if_its_node_has_neither_written_nor_sent_since_its_last_one() {
        let all = points(&[
            (1, "before fsync of log segment"),
            (1, "after fsync of log segment"),
            (1, "at Durable"),
            (1, "before sending append answer"),
            (1, "after sending append answer"),
            (1, APPLY),
            (2, "after sending append request"),
            (1, APPLY),
            (2, APPLY),
        ]);
        let expected = [true, true, false, false, true, true, true, false, true];
        assert_eq!(distinct(&all.iter().collect::<Vec<_>>()), expected);
    }

    #[test]
    fn a_recovery_ends_when_the_victim_is_back_and_the_fill_advances() {
        let all = points(&[
            (1, APPLY),
            (2, "at BatchAcknowledged"),
            (1, "at NodeStarted"),
            (1, APPLY),
            (2, "at BatchAcknowledged"),
            (2, APPLY),
            (2, "at BatchAcknowledged"),
            (2, APPLY),
        ]);
        let numbers = |victim| recovery(&all, 1, victim).iter().map(|point| point.number).collect::<Vec<_>>();
        assert_eq!(numbers(Some(1)), [2, 3, 4, 5, 6, 7]);
        assert_eq!(numbers(Some(3)).len(), 7, "it never came back");
        assert!(numbers(None).is_empty(), "the transfer led to no election");
    }
}
