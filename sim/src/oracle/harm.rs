//! No step of the cluster gives up the last intact copy of a row. These are checks of the oracle `availability`. Pure.
//!
//! They do not ask why the engine acts. `copies` are the replicas of one region that the engine has not erased.
//!
//! Each replica that leaves its group or is erased is checked, and so is each entry that a recovery loses. An intact
//! copy of each row must remain, unless an [excuse](super::excuse) applies. A `DROP` gives up its table. `ADMIN RECOVER
//! .. ACCEPT DATA LOSS` gives up the replicas that its nodes have when it begins. The account calls these checks
//! `availability/last_copy`.

use engine::types::RegionId;

use super::availability::NAME;
use super::checks::{Checked, HELD};
use super::excuse;
use super::truth::Stored;
use super::{Loss, fail};

const REMOVED: &str = "the last intact copy of a region is removed";

/// The engine deletes `erased` for good. Another intact replica must have its entries.
pub(crate) fn check_erasure(region: RegionId, erased: &Stored, copies: &[Stored]) -> Checked {
    if !is_last(erased, copies) {
        return HELD;
    }
    let Stored { node, replica, .. } = erased;
    let evidence = format!("region {region}: {node} erases {replica}, and no intact replica has its rows");
    let skip = excuse::erasure(erased).or(excuse::emptying(erased));
    if skip.is_some() { Ok(skip) } else { fail(NAME, REMOVED, [evidence]) }
}

/// `leaver` has left its group. For each member, `findable` has a damaged file that the engine could have found first.
pub(crate) fn check_departure(
    region: RegionId,
    leaver: &Stored,
    copies: &[Stored],
    findable: Vec<Option<String>>,
) -> Checked {
    match findable.into_iter().collect::<Option<Vec<String>>>() {
        Some(files) if leaver.is_a_copy() && is_last(leaver, copies) => {
            let left = format!("region {region}: {} on {} has left", leaver.replica, leaver.node);
            fail(NAME, REMOVED, [left, format!("each member is damaged: {}", files.join(", "))])
        }
        _ => HELD,
    }
}

/// A recovery has lost an entry. No intact replica may have it.
pub(crate) fn check_loss(loss: &Loss, copies: &[Stored]) -> Checked {
    let holders = copies.iter().filter(|copy| loss.holders.contains(&(copy.node, copy.replica)));
    let survivors = holders.filter(|copy| excuse::erasure(copy).is_none());
    let Some((skip, node)) = survivors.map(|copy| (excuse::passing_over(copy), copy.node)).min() else {
        return HELD;
    };
    let evidence = format!("region {} has lost its entries from {} on, and {node} has them", loss.region, loss.first);
    if skip.is_some() { Ok(skip) } else { fail(NAME, "a recovery loses what a survivor has", [evidence]) }
}

/// Whether no other intact replica has its entries.
pub(crate) fn is_last(one: &Stored, copies: &[Stored]) -> bool {
    // The log ids after a recovery say nothing about the entries that it has lost.
    let covers = |other: &Stored| other.last >= one.applied && (other.has_lost_entries || !one.has_lost_entries);
    one.applied.is_some()
        && !copies.iter().any(|other| other.replica != one.replica && other.is_a_copy() && covers(other))
}

#[cfg(test)]
mod tests {
    use engine::types::{LogId, NodeId, ReplicaId};

    use super::*;
    use crate::facts::testing::FEEDER;
    use crate::outcome::account::Skip;

    fn copy(number: u64, term: u64) -> Stored {
        let (node, replica, last) = (NodeId(number), ReplicaId(number), Some(LogId { term, index: 9 }));
        Stored { node, replica, last, applied: last, has_files: true, ..Stored::default() }
    }

    fn message(checked: Checked) -> String {
        checked.unwrap_err().signature
    }

    #[test]
    fn only_an_intact_and_current_peer_allows_an_erasure() {
        let beside = |peer| check_erasure(FEEDER, &copy(1, 2), &[copy(1, 2), peer]);
        assert_eq!(beside(copy(2, 2)), HELD);
        for peer in
            [copy(2, 1), Stored { has_damaged_files: true, ..copy(2, 2) }, Stored { is_wiped: true, ..copy(2, 2) }]
        {
            assert_eq!(message(beside(peer)), "the last intact copy of a region is removed");
        }
    }

    #[test]
    fn a_recovered_region_is_no_copy_of_what_it_has_lost() {
        let survivor = Stored { has_lost_entries: true, ..copy(1, 2) };
        assert_eq!(message(check_erasure(FEEDER, &survivor, &[copy(2, 1_002)])), REMOVED);
    }

    #[test]
    fn an_intact_replica_does_not_leave_for_one_with_old_damage() {
        let copies = [copy(1, 2), Stored { has_damaged_files: true, ..copy(2, 2) }];
        let leave = |findable| check_departure(FEEDER, &copies[0], &copies, vec![findable]);
        assert_eq!(message(leave(Some("replicas/2/sst/1.parquet".into()))), REMOVED);
        assert_eq!(leave(None), HELD);
    }

    #[test]
    fn a_recovery_takes_the_entries_that_it_can_reach() {
        let loss =
            Loss { region: FEEDER, first: LogId { term: 2, index: 9 }, holders: vec![(NodeId(1), ReplicaId(1))] };
        let beside = |holder| check_loss(&loss, &[holder, copy(2, 1)]);
        assert_eq!(message(beside(copy(1, 2))), "a recovery loses what a survivor has");
        assert_eq!(beside(Stored { is_out_of_reach: true, ..copy(1, 2) }), Ok(Some(Skip::Damaged)));
        assert_eq!(beside(Stored { is_given_up: true, ..copy(1, 2) }), HELD);
    }
}
